//! A node that hears no member withholds its verdicts, but learns in time that it is cut off (rule
//! F29).

use std::collections::BTreeSet;
use std::time::Duration;

use conformance::sim::network::{Delay, Effect, Scope};
use conformance::testkit::{Cluster, MILLI, SECOND, hosts};
use gossip_core::split::{Advice, Split, Strategy};
use gossip_core::{Config, Event, Instant, SecretKey, Status};

use super::short_pause;
use super::tolerance::detection;
use super::topologies::Routes;

/// Clusters of several shapes, plain and encrypted, at different times between two heartbeats. The
/// shape `[5, 5]` has gateways, with and without a firewall.
fn clusters(config: &Config) -> impl Iterator<Item = (String, Cluster)> {
    let shapes: [&[usize]; 7] = [&[3], &[4], &[10], &[30], &[2, 1], &[6, 6], &[5, 5]];
    let runs = shapes.into_iter().cycle().zip(0..28_u32);
    let open = runs.map(|(sites, seed)| (sites, seed, Routes::Open));
    let firewalled = (28..32).map(|seed| (&[5, 5][..], seed, Routes::Firewall));
    open.chain(firewalled).map(|(sites, seed, routes)| {
        let gateways: &[usize] = if sites == [5, 5] { &[0, 1, 2, 3] } else { &[] };
        let keys = Vec::from_iter((seed % 2 == 1).then(|| SecretKey::new([7; 32])));
        let options = Cluster::of(sites.iter().sum())
            .config(|it| it.clone_from(config))
            .config(|it| it.keys.clone_from(&keys))
            .seeds([0, 1])
            .datacenters(sites)
            .seed(seed.into())
            .warm_up(config.interval * 70);
        let cluster = routes.with_gateways(options, gateways).form();
        (format!("{sites:?}, {routes:?}, seed {seed}"), cluster)
    })
}

fn with_short_pause() -> Config {
    let mut config = Config::lan();
    short_pause(&mut config);
    config
}

fn stall(cluster: &mut Cluster, time: Duration) {
    cluster.disturb(Scope::Everywhere, Effect::Cut);
    cluster.pass(time);
    cluster.heal();
}

#[test]
#[ignore = "long"]
fn a_stall_of_up_to_six_seconds_marks_no_member_down() {
    for config in [Config::lan(), Config::low_traffic()] {
        for (name, mut cluster) in clusters(&config) {
            for (time, gap) in [(2500, 70), (3000, 70), (6000, 2), (6000, 1), (4000, 20)] {
                stall(&mut cluster, time * MILLI);
                cluster.pass(gap * config.interval);
                // Stalls add up for a member that is not heard between them.
                cluster.until(3 * config.interval, |it| it.show(|_, _| Status::Up).is_ok());
                assert_eq!(cluster.downs(), BTreeSet::new(), "{name}: {time} ms");
            }
            assert!(cluster.numbers().all(|it| !cluster.node(it).is_isolated()));
            cluster.assert_converged();
        }
    }
}

#[test]
#[ignore = "long"]
fn a_node_whose_only_neighbour_is_its_bridge_outlasts_a_stall() {
    Routes::each(|routes| {
        for seed in 0..10 {
            let options = Cluster::of(4).datacenters(&[2, 2]).seeds([0, 1]).seed(seed);
            let mut cluster = routes.with_gateways(options, &[0, 1]).form();
            stall(&mut cluster, 6 * SECOND);
            cluster.pass(20 * SECOND);
            assert_eq!(cluster.downs(), BTreeSet::new(), "seed {seed}");
        }
    });
}

#[test]
#[ignore = "long"]
fn a_stall_may_begin_and_end_unevenly() {
    for (name, mut cluster) in clusters(&Config::lan()) {
        let nodes = cluster.numbers().count();
        let step = SECOND / u32::try_from(nodes).unwrap();
        for number in 0..nodes {
            cluster.isolate([number]);
            cluster.pass(step);
        }
        cluster.pass(3 * SECOND);
        for number in 1..=nodes {
            cluster.heal();
            cluster.isolate(number..nodes);
            cluster.pass(2 * step);
        }
        cluster.pass(20 * SECOND);
        assert_eq!(cluster.downs(), BTreeSet::new(), "{name}");
    }
}

#[test]
#[ignore = "long"]
fn a_briefly_unplugged_node_marks_no_member_down() {
    for (name, mut cluster) in clusters(&Config::lan()) {
        cluster.isolate([2]);
        cluster.pass(5500 * MILLI);
        cluster.heal();
        cluster.pass(20 * SECOND);
        assert!(cluster.downs().iter().all(|it| it.1 == 2), "{name}");
        assert!(
            cluster.has_emitted(2, |it| *it == Event::ReportedDown),
            "{name}"
        );
    }
}

#[test]
#[ignore = "long"]
fn isolation_and_split_advice_do_not_wait_for_the_down_events() {
    for (name, mut cluster) in clusters(&with_short_pause()) {
        let node = cluster.numbers().last().unwrap();
        let mut split = Split::new(Strategy::KeepMajority, 2 * SECOND);
        cluster.isolate([node]);
        let isolated = cluster.until(7 * SECOND, |it| it.node(node).is_isolated());
        assert!(cluster.node(node).unwitnessed_losses() > 0, "{name}");
        for tenths in 0..200 {
            let advice = split.review(Instant::from_origin(cluster.now()), cluster.node(node));
            let expected = if tenths < 20 {
                Advice::Wait
            } else {
                Advice::Stop
            };
            assert_eq!(advice, expected, "{name}");
            if isolated + tenths * 100 * MILLI > 12 * SECOND {
                assert!(cluster.is_whole(&[node]), "{name}");
            }
            cluster.pass(100 * MILLI);
        }
        assert!(
            !cluster.has_emitted(node, |it| *it == Event::Rejoined),
            "{name}"
        );
    }
}

#[test]
#[ignore = "long"]
fn a_flapping_neighbour_does_not_delay_isolation() {
    for seed in 0..10 {
        let mut cluster = Cluster::of(5)
            .config(short_pause)
            .seed(seed)
            .warm_up(70 * SECOND)
            .form();
        for _ in 0..4 {
            cluster.pause(1);
            cluster.pass(8 * SECOND);
            cluster.resume(1);
            cluster.pass(70 * SECOND);
        }
        cluster.isolate([0]);
        cluster.until(4 * SECOND, |it| it.node(0).is_isolated());
    }
}

#[test]
#[ignore = "long"]
fn repeated_outages_stop_causing_verdicts() {
    for nodes in [3, 6, 12] {
        let mut cluster = Cluster::of(nodes)
            .config(short_pause)
            .warm_up(70 * SECOND)
            .form();
        let downs = [(); 6].map(|()| {
            stall(&mut cluster, 10 * SECOND);
            cluster.pass(10 * SECOND);
            cluster.count_events(|it| matches!(it, Event::MemberDown { .. }))
        });
        assert!(downs[0] > 0 && downs[2] == downs[5], "{downs:?}");
        assert!(detection(&mut cluster, &[2]) < 4 * SECOND);
    }
}

/// Neither hears a neighbour, and each seems to vouch for the members that it observes.
#[test]
#[ignore = "long"]
fn two_distant_nodes_behind_one_cut_are_advised_in_time() {
    let mut cluster = Cluster::of(40).config(short_pause).form();
    let pair = [0, 25].map(|at| cluster.ring()[at]);
    let mut split = Split::new(Strategy::KeepMajority, 10 * SECOND);
    cluster.cut_off(pair);
    let mut advice = Advice::GoOn;
    for _ in 0..160 {
        cluster.pass(100 * MILLI);
        advice = split.review(Instant::from_origin(cluster.now()), cluster.node(pair[0]));
    }
    assert_eq!(advice, Advice::Stop);
    assert_eq!(cluster.count_events(|it| *it == Event::Isolated), 0);
}

#[test]
#[ignore = "long"]
fn repeated_stalls_do_not_hide_a_crash() {
    for (name, mut cluster) in clusters(&Config::lan()) {
        // The two survivors of three would be a pair.
        if cluster.numbers().count() > 3 {
            cluster.crash(2);
            for _ in 0..3 {
                stall(&mut cluster, 4 * SECOND);
                cluster.pass(2 * SECOND);
            }
            assert_eq!(cluster.status(0, 2), Some(Status::Down), "{name}");
            assert!(cluster.downs().iter().all(|it| it.1 == 2), "{name}");
        }
    }
}

#[test]
#[ignore = "long"]
fn a_crash_after_a_stall_is_detected_in_the_usual_time() {
    for (name, mut cluster) in clusters(&with_short_pause()) {
        stall(&mut cluster, 4 * SECOND);
        cluster.pass(1500 * MILLI);
        assert!(detection(&mut cluster, &[2]) < 4 * SECOND, "{name}");
    }
}

#[test]
#[ignore = "long"]
fn the_crash_of_all_neighbours_is_no_stall() {
    let mut cluster = Cluster::of(30)
        .config(short_pause)
        .warm_up(70 * SECOND)
        .form();
    let observers = cluster.node(0).observers(cluster.id(0));
    let victims: Vec<_> = observers.iter().map(|id| cluster.number(*id)).collect();
    assert!(detection(&mut cluster, &victims) < 5 * SECOND);
    assert!(!cluster.has_emitted(0, |it| *it == Event::Isolated));
}

#[test]
fn the_survivor_of_a_pair_does_not_wait() {
    let mut cluster = Cluster::of(2).config(short_pause).form();
    assert!(detection(&mut cluster, &[1]) < 4 * SECOND);
}

#[test]
#[ignore = "long"]
fn a_node_that_cannot_receive_stops_proving_that_it_can() {
    for (pause, limit) in [(1.4, 5000), (3.5, 7000)] {
        for seed in 0..10 {
            let options = Cluster::of(10).config(|it| it.acceptable_pause = pause);
            let mut cluster = options.seed(seed).warm_up(70 * SECOND).form();
            cluster.disturb(Scope::To(hosts([9])), Effect::Cut);
            cluster.until(limit * MILLI, |it| it.is_whole(&Vec::from_iter(0..9)));
        }
    }
}

#[test]
#[ignore = "long"]
fn a_member_that_receives_nothing_for_four_seconds_stays_up() {
    let late = Effect::Delay(Delay::constant(4 * SECOND));
    for (count, effect) in [
        (2, Effect::Cut),
        (3, late),
        (3, Effect::Cut),
        (10, Effect::Cut),
    ] {
        for phase in 0..10 {
            let warm_up = 70 * SECOND + phase * 100 * MILLI;
            let options = Cluster::of(count).seed(phase.into());
            let mut cluster = options.warm_up(warm_up).form();
            cluster.disturb(Scope::To(hosts([1])), effect.clone());
            cluster.pass(4 * SECOND);
            cluster.heal();
            cluster.pass(10 * SECOND);
            assert_eq!(cluster.downs(), [].into(), "{count} members, phase {phase}");
        }
    }
}
