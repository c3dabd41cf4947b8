//! The `auto` transport.

use gossip_core::{Config, SecretKey};
use gossip_net::transport::connection_pool::Action;

use super::world::{AUTO, MILLISECOND, SECOND, TCP, UDP, World, address};

fn block_and_recover(seed: u64, size: usize) {
    for (incoming, outgoing) in [(true, true), (true, false), (false, true)] {
        let mut world = World::new(seed, &vec![AUTO; size]);
        if seed.is_multiple_of(2) {
            let mut config = Config::lan();
            config.keys = vec![SecretKey::new([7; 32])];
            world
                .hosts
                .iter_mut()
                .for_each(|it| it.config = Some(config.clone()));
        }
        let mut world = world.form();
        let pause = u32::try_from(world.network.below(1000)).unwrap();
        world.pass(pause * MILLISECOND);
        world.block_udp(3, incoming, outgoing);
        world.pass(10 * SECOND);
        world.replicate(3, "out", 3 * SECOND);
        world.replicate(4, "in", 3 * SECOND);
        assert!(world.statistics(3).fallback_peers >= 8);
        world.block_udp(3, false, false);
        world.pass(20 * SECOND);
        world.assert_nobody_was_down();
        assert_eq!(world.total(|it| it.fallback_peers + it.outbound), 0);
        let reports = [Action::FellBack(address(3)), Action::Recovered(address(3))];
        let others = world
            .hosts
            .iter()
            .enumerate()
            .filter(|(index, _)| *index != 3);
        let reporters: Vec<_> = others.filter(|(_, it)| !it.reports.is_empty()).collect();
        assert!(reporters.len() >= 8);
        for (_, host) in reporters {
            assert_eq!(host.reports, reports);
        }
    }
}

#[test]
#[ignore = "long"]
fn blocking_udp_for_one_node_marks_nobody_down() {
    (1..=2).for_each(|seed| block_and_recover(seed, 10));
}

#[test]
#[ignore = "long"]
fn blocking_udp_marks_nobody_down_at_any_moment() {
    (3..=12).for_each(|seed| block_and_recover(seed, 10));
    block_and_recover(21, 40);
}

#[test]
#[ignore = "long"]
fn a_cluster_forms_without_udp_and_detects_a_crash_as_fast() {
    let detection_time = |mode, is_blocked, is_silent| {
        let mut world = World::new(4, &[mode; 6]);
        for host in &mut world.hosts {
            crate::short_pause(host.config.insert(Config::lan()));
        }
        (0..6).for_each(|host| world.block_udp(host, is_blocked, is_blocked));
        let mut world = world.form();
        world.replicate(2, "key", SECOND);
        // Detection is slower over any transport until the loss rate has been measured.
        world.pass(30 * SECOND);
        world.assert_nobody_was_down();
        world.link(5).is_cut = is_silent;
        world.kill(5);
        let time = world.until(4 * SECOND, "the crash is detected", World::is_whole);
        println!("{mode:?}, UDP blocked: {is_blocked}, black hole: {is_silent}: {time:?}");
        world.link(5).is_cut = false;
        world.start(5);
        world.until(4 * SECOND, "the node returns", World::is_whole);
        time
    };
    let over_udp = detection_time(UDP, false, false);
    for (mode, is_blocked) in [(AUTO, false), (AUTO, true), (TCP, true)] {
        for is_silent in [false, true] {
            // The crash falls at another point of the heartbeat interval in each run.
            assert!(detection_time(mode, is_blocked, is_silent) <= over_udp + SECOND);
        }
    }
}

#[test]
#[ignore = "long"]
fn a_healthy_auto_cluster_holds_no_connections() {
    let mut world = World::new(5, &[AUTO; 20]).form();
    let dialed = world.total(|it| it.dialed);
    world.pass(20 * SECOND);
    assert_eq!(world.total(|it| it.dialed), dialed);
    for write in 0..40 {
        world.replicate(write % 20, &format!("key{write}"), SECOND);
        world.pass(250 * MILLISECOND);
        assert!(world.total(|it| it.outbound) <= 5);
    }
    world.pass(SECOND);
    assert_eq!(world.total(|it| it.outbound + it.fallbacks), 0);
}

#[test]
fn udp_nodes_receive_no_probes() {
    let mut world = World::new(6, &[AUTO, UDP, AUTO, UDP, AUTO, UDP]).form();
    // Heartbeats of a member that a node has not met yet count as dropped.
    let invalid = |world: &World| {
        let dropped = world.nodes().map(|node| node.metrics().dropped);
        dropped.map(|it| it.total() - it.unrecognised).sum::<u64>()
    };
    world.network.udp_loss_percent = 20;
    world.pass(30 * SECOND);
    assert!(world.total(|it| it.connect_failures) > 0, "checks have run");
    assert_eq!(invalid(&world), 0);

    // A node that has fallen back is replaced by one that has only UDP.
    world.network.udp_loss_percent = 0;
    world.block_udp(2, true, true);
    world.pass(5 * SECOND);
    assert_eq!(world.statistics(0).fallback_peers, 1);
    world.block_udp(2, false, false);
    world.hosts[2].mode = UDP;
    world.start(2);
    world.pass(10 * SECOND);
    let before = invalid(&world);
    world.pass(30 * SECOND);
    assert!(world.is_whole());
    assert_eq!(
        (invalid(&world), world.total(|it| it.fallback_peers)),
        (before, 0)
    );
}

#[test]
#[ignore = "long"]
fn auto_nodes_work_with_tcp_nodes() {
    for modes in [[AUTO, TCP], [TCP, AUTO]] {
        let mut world = World::new(7, &modes.repeat(3)).form();
        (0..6).for_each(|host| world.replicate(host, &format!("key{host}"), SECOND));
        world.pass(40 * SECOND);
        world.assert_nobody_was_down();
        assert_eq!(world.total(|it| it.fallbacks), 9);
        assert_eq!(world.total(|it| it.fallback_peers), 9);
    }
}

#[test]
#[ignore = "long"]
fn intermittent_udp_does_not_make_the_transport_flap() {
    let mut world = World::new(8, &[AUTO; 3]).form();
    for _ in 0..20 {
        world.block_udp(1, true, true);
        world.pass(5 * SECOND);
        world.block_udp(1, false, false);
        world.pass(8 * SECOND);
    }
    assert!((1..=3).contains(&world.statistics(0).fallbacks));
    assert_eq!(world.statistics(0).fallback_peers, 1);
    world.until(60 * SECOND, "UDP is used again", |it| {
        it.total(|it| it.fallback_peers) == 0
    });
    world.assert_nobody_was_down();
}
