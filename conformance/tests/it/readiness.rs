//! When the nodes of a cluster report that they are ready.

use conformance::sim::Durability;
use conformance::sim::network::{Delay, Effect, Scope};
use conformance::testkit::{Cluster, MILLI, MINUTE, SECOND};
use gossip_core::{Config, Event, Readiness, Status};

fn is_ready(number: usize) -> impl Fn(&Cluster) -> bool {
    move |cluster| cluster.node(number).readiness().is_ready()
}

fn write_keys(cluster: &mut Cluster, keys: usize) {
    for key in 0..keys {
        cluster.put(key % 3, &format!("key {key}"), [b'x'; 100]);
        cluster.pass(MILLI);
    }
    cluster.pass(5 * SECOND);
}

/// Runs until a node is ready, and returns the number of keys that it has at that moment.
fn keys_when_ready(cluster: &mut Cluster, number: usize) -> usize {
    for _ in 0..20_000 {
        if is_ready(number)(cluster) {
            return cluster.node(number).entries("key").count();
        }
        cluster.pass(MILLI);
    }
    panic!("{} after 20 s", cluster.node(number).readiness());
}

#[test]
fn a_node_that_cannot_join_is_not_ready() {
    let mistakes: &[fn(&mut Config)] = &[
        #[cfg(feature = "encryption")]
        |config| config.keys = vec![gossip_core::SecretKey::new([7; 32])],
        |config| config.cluster = "other".into(),
        |config| config.seeds[0].set_port(1),
    ];
    for mistake in mistakes {
        let options = Cluster::of(3).seeds([0]).each(|number, config| {
            if number == 2 {
                mistake(config);
            }
        });
        let mut cluster = options.start();
        for _ in 0..120 {
            cluster.pass(SECOND / 2);
            assert!(!cluster.node(2).readiness().has_joined());
        }
        assert_eq!(cluster.node(2).readiness(), Readiness::NoSeedAnswered);
        assert!(is_ready(0)(&cluster) && is_ready(1)(&cluster));
        assert!(!cluster.has_emitted(2, |event| matches!(event, Event::Joined { .. })));
        assert!(!cluster.has_emitted(2, |event| matches!(event, Event::MapSynced)));
        assert!(!cluster.node(2).is_map_synced() && !cluster.node(2).has_cluster_map());
    }
}

#[test]
#[ignore = "long"]
fn a_node_that_joins_late_is_ready_only_with_the_whole_map() {
    for (seed, keys) in [(1, 0), (2, 1), (3, 20), (4, 1000), (5, 1000)] {
        let mut cluster = Cluster::of(3).spare(2).seed(seed).form();
        write_keys(&mut cluster, keys);
        cluster.isolate([3, 4]);
        cluster.start(3);
        cluster.start(4);
        cluster.pass(MINUTE);
        assert_eq!(cluster.node(3).readiness(), Readiness::NoSeedAnswered);
        cluster.heal();
        assert_eq!(keys_when_ready(&mut cluster, 3), keys, "seed {seed}");
        assert_eq!(keys_when_ready(&mut cluster, 4), keys, "seed {seed}");
        let synced = cluster.count_events(|event| matches!(event, Event::MapSynced));
        assert_eq!(synced, 2, "once per newcomer");
    }
}

#[test]
#[ignore = "long"]
fn a_node_that_is_older_than_its_cluster_is_ready_only_with_the_whole_map() {
    let mut cluster = Cluster::of(0).spare(4).start();
    cluster.isolate([3]);
    cluster.start(3);
    cluster.pass(MINUTE);
    (0..3).for_each(|number| cluster.start(number));
    cluster.pass(10 * SECOND);
    write_keys(&mut cluster, 1000);
    cluster.heal();
    assert_eq!(keys_when_ready(&mut cluster, 3), 1000);
}

/// The waiting nodes have equal, empty maps, which must not count as being in sync.
#[test]
#[ignore = "long"]
fn nodes_that_wait_for_one_seed_do_not_confirm_each_other() {
    for seed in 1..=4 {
        let options = Cluster::of(3).spare(5).seeds([0]).seed(seed);
        let mut cluster = options.disks(Durability::Synced).form();
        write_keys(&mut cluster, 1000);
        (0..3).for_each(|number| cluster.crash(number));
        (3..8).for_each(|number| cluster.start(number));
        cluster.pass(10 * SECOND);
        if seed % 2 == 0 {
            cluster.disturb(Scope::Everywhere, Effect::Loss(0.3));
        }
        cluster.start(0);
        let begun = cluster.world.now();
        while !(3..8).all(|number| is_ready(number)(&cluster)) {
            cluster.pass(5 * MILLI);
            assert!(cluster.world.now() < begun + MINUTE, "seed {seed}");
            for number in (3..8).filter(|number| is_ready(*number)(&cluster)) {
                let keys = cluster.node(number).metrics().map_keys;
                assert_eq!(keys, 1000, "seed {seed}, node {number}");
            }
        }
    }
}

#[test]
fn a_ready_node_stays_ready_while_isolated_until_it_leaves() {
    let mut cluster = Cluster::of(3).form();
    cluster.cut_off([2]);
    cluster.until(MINUTE, |cluster| cluster.node(2).is_isolated());
    assert_eq!(cluster.node(2).readiness(), Readiness::Ready);
    cluster.leave(2);
    assert_eq!(cluster.node(2).readiness(), Readiness::Leaving);
}

#[test]
#[ignore = "long"]
fn a_restarted_first_seed_is_ready_only_with_the_whole_map() {
    let mut cluster = Cluster::of(3).form();
    write_keys(&mut cluster, 1000);
    cluster.restart(0);
    assert_eq!(keys_when_ready(&mut cluster, 0), 1000);
}

#[test]
#[ignore = "long"]
fn a_restarted_node_without_seeds_waits_for_its_cluster_to_call() {
    for nodes in [2, 3, 30] {
        for (has_left, seconds_away) in [(true, 0), (true, 2), (true, 70), (false, 0), (false, 600)]
        {
            let options = Cluster::of(nodes).seeds([0]).seed(seconds_away.into());
            let options = options.each(|number, config| {
                config.remove_after = 5 * MINUTE;
                if number == 0 {
                    config.seeds.clear();
                }
            });
            let mut cluster = options.form();
            cluster.put(1, "key", "value");
            cluster.pass(5 * SECOND);
            if has_left {
                cluster.leave(0);
                cluster.pass(2 * SECOND);
            }
            cluster.crash(0);
            cluster.pass(seconds_away * SECOND);
            cluster.start(0);
            let keys = keys_when_ready(&mut cluster, 0);
            assert_eq!(keys, 1, "{nodes} nodes, away for {seconds_away} s");
        }
    }
}

#[test]
#[ignore = "long"]
fn a_first_seed_without_seeds_is_called_in_time_after_every_restart() {
    let options = Cluster::of(12).seeds([0]).each(|number, config| {
        if number == 0 {
            config.seeds.clear();
        }
    });
    let mut cluster = options.form();
    cluster.put(1, "key", "value");
    for restart in 0..150 {
        cluster.pass(5 * SECOND);
        cluster.leave(0);
        cluster.pass(5 * SECOND);
        cluster.crash(0);
        cluster.start(0);
        assert_eq!(keys_when_ready(&mut cluster, 0), 1, "restart {restart}");
    }
}

#[test]
fn a_first_seed_whose_network_is_late_is_not_ready_alone() {
    let mut cluster = Cluster::of(3).seeds([0, 1, 2]).form();
    write_keys(&mut cluster, 20);
    cluster.isolate([0]);
    cluster.restart(0);
    cluster.pass(MINUTE);
    assert_eq!(cluster.node(0).readiness(), Readiness::NoSeedAnswered);
    cluster.heal();
    assert_eq!(keys_when_ready(&mut cluster, 0), 20);
}

#[test]
fn a_restored_node_has_its_cluster_s_map_only_if_that_was_synced() {
    let options = Cluster::of(3).spare(1).disks(Durability::Synced);
    let mut cluster = options.form();
    write_keys(&mut cluster, 20);
    cluster.isolate([2]);
    cluster.isolate([3]);
    cluster.start(3);
    cluster.put(3, "own", "value");
    cluster.pass(10 * SECOND);
    for (number, was_synced) in [(2, true), (3, false)].repeat(2) {
        cluster.restart(number);
        cluster.pass(10 * SECOND);
        assert!(!is_ready(number)(&cluster));
        assert_eq!(cluster.node(number).has_cluster_map(), was_synced);
    }
}

#[test]
fn after_a_full_outage_a_restored_node_needs_a_member_unless_it_may_start_a_cluster() {
    for first_has_seeds in [false, true] {
        let options = Cluster::of(3).seeds([0]).disks(Durability::Synced);
        let options = options.each(|number, config| {
            if number == 0 && !first_has_seeds {
                config.seeds.clear();
            }
        });
        let mut cluster = options.form();
        write_keys(&mut cluster, 20);
        (0..3).for_each(|number| cluster.crash(number));

        cluster.start(0);
        assert_eq!(cluster.node(0).readiness(), Readiness::Joining);
        assert_eq!(keys_when_ready(&mut cluster, 0), 20);
        cluster.crash(0);

        cluster.start(1);
        cluster.pass(MINUTE);
        assert_eq!(cluster.node(1).readiness(), Readiness::NoSeedAnswered);
        // Neither is a seed: they find each other through their stores.
        cluster.start(2);
        assert_eq!(keys_when_ready(&mut cluster, 2), 20);
        assert_eq!(keys_when_ready(&mut cluster, 1), 20);
    }
}

/// Dead members leave the survivors without observers that vouch for them.
#[test]
#[ignore = "long"]
fn a_ready_node_has_reported_the_members_that_it_has_heard() {
    let mut wrong = Vec::new();
    for (healthy, dead) in [(1, 1), (1, 3), (2, 2), (4, 20)] {
        for is_device in [false, true] {
            let clients = healthy + dead..healthy + dead + 10;
            let options = Cluster::of(clients.start).spare(clients.len()).seeds([0]);
            let options = options.devices(clients.clone().filter(|_| is_device));
            let mut cluster = options.delay(Delay::constant(MILLI)).form();
            for number in healthy..clients.start {
                cluster.crash(number);
                cluster.pass(5 * SECOND);
            }
            cluster.pass(30 * SECOND);
            for client in clients {
                cluster.start(client);
                keys_when_ready(&mut cluster, client);
                // A node without the map may be ready when it has heard only its seed.
                let heard = if is_device { 1 } else { healthy };
                if (0..heard).any(|it| cluster.status(client, it) != Some(Status::Up)) {
                    wrong.push((healthy, dead, is_device, client));
                }
                cluster.leave(client);
                cluster.pass(5 * SECOND);
            }
        }
    }
    assert_eq!(wrong, []);
}
