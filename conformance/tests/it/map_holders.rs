//! Which holders of data a syncing node waits for, and what ends each wait.

use std::time::Duration;

use conformance::sim::Durability;
use conformance::sim::network::{Bandwidth, Delay, Effect, Scope};
use conformance::testkit::{Cluster, MILLI, MINUTE, SECOND, hosts};
use gossip_core::{Command, Event, Readiness, Status};

/// Enough keys that a transfer takes many round trips.
const KEYS: usize = 400;

/// A cluster whose first node has no seeds and is the seed of the others, as in the README. Its
/// first `nodes` run and hold the keys.
fn cluster(nodes: usize, seed: u64, disks: Option<Durability>) -> Cluster {
    let mut options = Cluster::of(nodes).spare(3).seeds([0]).seed(seed);
    if let Some(durability) = disks {
        options = options.disks(durability);
    }
    let options = options.delay(Delay::uniform(40 * MILLI, 50 * MILLI));
    let options = options.each(|number, config| config.seeds.retain(|_| number > 0));
    let mut cluster = options.form();
    write(&mut cluster, 0, "key");
    cluster.until(MINUTE, |it| (0..nodes).all(|n| keys(it, n) == KEYS));
    // Otherwise newcomers receive the writes as recent batches.
    cluster.pass(10 * SECOND);
    cluster
}

fn write(cluster: &mut Cluster, number: usize, prefix: &str) {
    (0..KEYS).for_each(|n| cluster.put(number, &format!("{prefix}/{n}"), [7; 1000]));
}

fn keys(cluster: &Cluster, number: usize) -> usize {
    cluster.node(number).map().keys()
}

fn is_ready(cluster: &Cluster, number: usize) -> bool {
    cluster.node(number).readiness().is_ready()
}

/// Runs until `holds`, which is checked more often than any datagram can cross the network.
fn run_until(cluster: &mut Cluster, holds: impl Fn(&Cluster) -> bool) {
    let deadline = cluster.now() + MINUTE;
    while !holds(cluster) {
        assert!(cluster.now() < deadline, "timed out");
        cluster.pass(5 * MILLI);
    }
}

/// Runs until a node is ready and sees `members` members as up. Returns its number of keys.
fn keys_when_ready(cluster: &mut Cluster, number: usize, members: usize) -> usize {
    run_until(cluster, |cluster| {
        let all = cluster.node(number).members();
        all.filter(|it| it.status() == Status::Up).count() >= members && is_ready(cluster, number)
    });
    keys(cluster, number)
}

/// Starts newcomers, and runs until each is in the middle of its transfer.
fn start_transfers(cluster: &mut Cluster, newcomers: &[usize]) {
    newcomers.iter().for_each(|number| cluster.start(*number));
    run_until(cluster, |cluster| {
        newcomers.iter().all(|number| {
            let node = cluster.node(*number);
            node.metrics().bytes_in > 30_000 && node.members().count() > newcomers.len()
        })
    });
    assert!(newcomers.iter().all(|number| keys(cluster, *number) == 0));
}

fn assert_unready_for(cluster: &mut Cluster, time: Duration, numbers: &[usize]) {
    for _ in 0..time.as_secs() {
        cluster.pass(SECOND);
        for number in numbers {
            assert!(!is_ready(cluster, *number), "node {number}");
            assert!(!cluster.node(*number).is_map_synced(), "node {number}");
        }
    }
}

#[test]
#[ignore = "long"]
fn a_rolling_restart_that_waits_for_readiness_keeps_the_map() {
    for nodes in [2, 3] {
        let mut cluster = cluster(nodes, 1, None);
        for number in 0..nodes {
            cluster.restart(number);
            assert_eq!(keys_when_ready(&mut cluster, number, nodes), KEYS);
        }
    }
}

#[test]
#[ignore = "long"]
fn nodes_that_formed_a_cluster_of_their_own_wait_for_the_older_one() {
    for seed in 1..=3 {
        let mut cluster = cluster(2, seed, None);
        cluster.isolate([1]);
        cluster.restart(0);
        cluster.start(2);
        assert_eq!(keys_when_ready(&mut cluster, 2, 2), 0);
        cluster.heal();
        let first = usize::try_from(seed % 2 * 2).unwrap();
        assert_eq!(keys_when_ready(&mut cluster, first, 3), KEYS, "seed {seed}");
    }
}

#[test]
#[ignore = "long"]
fn newcomers_wait_for_a_paused_holder_without_a_timeout() {
    let mut cluster = cluster(1, 1, None);
    start_transfers(&mut cluster, &[1, 2]);
    cluster.pause(0);
    assert_unready_for(&mut cluster, 2 * MINUTE, &[1, 2]);
    let holder = cluster.id(0);
    for number in [1, 2] {
        assert_eq!(cluster.node(number).missing_map_holders(), [holder]);
    }
    let stalls = |event: &Event| matches!(event, Event::MapSyncStalled { id, .. } if *id == holder);
    assert_eq!(cluster.count_events(stalls), 2, "once per newcomer");

    cluster.resume(0);
    for number in [1, 2] {
        assert_eq!(keys_when_ready(&mut cluster, number, 1), KEYS);
        assert!(cluster.node(number).missing_map_holders().is_empty());
    }
}

#[test]
fn recent_batches_do_not_make_a_newcomer_ready_with_part_of_the_map() {
    let mut cluster = Cluster::of(1).spare(1).seeds([0]).form();
    cluster.put(0, "witness", "small");
    cluster.pass(100 * MILLI);
    cluster.put(0, "large", vec![7; 100_000]);
    // Repair can deliver the first write, but no chunk of a delta arrives.
    cluster.disturb(Scope::Everywhere, Effect::Longer(600));
    cluster.start(1);
    cluster.pass(3 * SECOND);
    cluster.crash(0);
    assert_unready_for(&mut cluster, MINUTE, &[1]);
    assert_eq!(cluster.node(1).missing_map_holders(), [cluster.id(0)]);
}

/// Starts a further node whose only seed is another one.
fn join_through(
    cluster: &mut Cluster,
    name: &str,
    seed: usize,
    timeout: Option<Duration>,
) -> usize {
    let mut config = cluster.config().clone();
    config.seeds = vec![
        cluster
            .node(seed)
            .member(cluster.id(seed))
            .unwrap()
            .address(),
    ];
    config.sync_timeout = timeout;
    let number = cluster.add_with(name, config);
    cluster.start(number);
    number
}

#[test]
#[ignore = "long"]
fn a_newcomer_stays_unready_while_its_peers_wait_for_a_crashed_map_holder() {
    for marked in 0..3 {
        let mut cluster = cluster(1, 1, None);
        start_transfers(&mut cluster, &[1, 2]);
        cluster.crash(0);
        let waiting = [1, 2, join_through(&mut cluster, "late", 1, None)];
        assert_unready_for(&mut cluster, 2 * MINUTE, &waiting);
        for number in waiting {
            assert_eq!(cluster.node(number).missing_map_holders(), [cluster.id(0)]);
        }

        cluster.command(waiting[marked], Command::MarkSynced);
        assert_eq!(cluster.node(waiting[marked]).readiness(), Readiness::Ready);
        cluster.until(10 * SECOND, |it| {
            waiting.iter().all(|number| is_ready(it, *number))
        });
    }
}

#[test]
fn the_wait_for_a_holder_outlasts_its_log_and_the_nodes_that_saw_it() {
    let mut cluster = cluster(1, 1, None);
    start_transfers(&mut cluster, &[1]);
    cluster.restart(0);
    cluster.pass(10 * SECOND);
    cluster.crash(1);
    cluster.start(2);
    assert_unready_for(&mut cluster, MINUTE, &[0, 2]);
    assert_eq!(cluster.node(2).missing_map_holders(), [cluster.id(0)]);
}

#[test]
#[ignore = "long"]
fn the_sync_timeout_bounds_the_wait_and_a_late_holder_is_merged() {
    let mut cluster = cluster(1, 1, None);
    let waiting = ["a", "b"].map(|name| join_through(&mut cluster, name, 0, Some(MINUTE)));
    run_until(&mut cluster, |it| {
        waiting.iter().all(|n| it.node(*n).members().count() == 3)
    });
    cluster.pause(0);
    assert_unready_for(&mut cluster, MINUTE, &waiting);
    cluster.until(20 * SECOND, |it| {
        waiting.iter().all(|number| is_ready(it, *number))
    });
    cluster.resume(0);
    run_until(&mut cluster, |it| {
        assert!(waiting.iter().all(|number| is_ready(it, *number)));
        waiting.iter().all(|number| keys(it, *number) == KEYS)
    });
}

#[test]
fn the_sync_timeout_starts_again_if_the_holder_has_returned() {
    let mut cluster = cluster(1, 1, None);
    cluster.set_bandwidth(0, Bandwidth::asymmetric(5000, 1_000_000));
    let waiting = join_through(&mut cluster, "a", 0, Some(20 * SECOND));
    for _ in 0..2 {
        assert_unready_for(&mut cluster, 15 * SECOND, &[waiting]);
        cluster.pause(0);
        assert_unready_for(&mut cluster, 18 * SECOND, &[waiting]);
        assert_eq!(cluster.node(waiting).missing_map_holders(), [cluster.id(0)]);
        cluster.resume(0);
    }
}

#[test]
#[ignore = "long"]
fn a_first_node_is_ready_again_if_its_first_peer_dies_with_unsent_keys() {
    let mut cluster = cluster(1, 1, None);
    cluster.set_bandwidth(1, Bandwidth::asymmetric(20_000, 1_000_000));
    cluster.start(1);
    write(&mut cluster, 1, "early");
    cluster.pass(8 * SECOND);
    assert!(!is_ready(&cluster, 0));
    cluster.crash(1);
    cluster.until(20 * SECOND, |it| is_ready(it, 0));
}

#[test]
#[ignore = "long"]
fn a_write_that_died_with_its_writer_does_not_block_a_newcomer() {
    let mut cluster = cluster(2, 1, None);
    cluster.set_bandwidth(1, Bandwidth::asymmetric(20_000, 1_000_000));
    cluster.put(1, "last", vec![7; 900_000]);
    cluster.start(2);
    assert_unready_for(&mut cluster, 15 * SECOND, &[2]);
    cluster.crash(1);
    cluster.until(10 * SECOND, |it| is_ready(it, 2));
    assert_eq!(cluster.node(2).map_hash(), cluster.node(0).map_hash());
}

#[test]
fn the_state_of_a_dead_member_does_not_block_a_newcomer() {
    for (newcomers, restarts) in [(&[1][..], false), (&[1, 2], false), (&[1, 2], true)] {
        let options = Cluster::of(1).spare(2).seeds([0]);
        let mut cluster = options.delay(Delay::uniform(40 * MILLI, 50 * MILLI)).form();
        cluster.put_state(0, "shards", vec![7; 900_000]);
        start_transfers(&mut cluster, newcomers);
        match restarts {
            true => cluster.restart(0),
            false => cluster.crash(0),
        }
        cluster.until(15 * SECOND, |it| {
            newcomers.iter().all(|number| is_ready(it, *number))
        });
    }
}

#[test]
#[ignore = "long"]
fn an_old_crash_does_not_block_the_replacements_of_a_cluster_without_keys() {
    for delay in [100, 300, 500, 700] {
        let mut cluster = Cluster::of(3).spare(2).seeds(0..5).form();
        cluster.crash(2);
        cluster.pass(20 * SECOND);
        (0..2).for_each(|number| cluster.command(number, Command::Leave));
        cluster.pass(delay * MILLI);
        (3..5).for_each(|number| cluster.start(number));
        cluster.until(15 * SECOND, |it| (3..5).all(|number| is_ready(it, number)));
    }
}

#[test]
#[ignore = "long"]
fn a_holder_that_returns_ends_the_wait_only_if_it_has_its_data() {
    for disks in [None, Some(Durability::Synced)] {
        let mut cluster = cluster(1, 1, disks);
        start_transfers(&mut cluster, &[1]);
        cluster.restart(0);
        if disks.is_some() {
            assert_eq!(keys_when_ready(&mut cluster, 1, 2), KEYS);
            continue;
        }
        cluster.pass(10 * SECOND);
        // New writes do not make up for the lost ones.
        cluster.put(0, "new", "value");
        assert_unready_for(&mut cluster, MINUTE, &[0, 1]);
        for number in [0, 1] {
            assert_eq!(cluster.node(number).missing_map_holders(), [cluster.id(0)]);
        }
    }
}

#[test]
#[ignore = "long"]
fn a_newcomer_waits_for_writes_that_its_source_has_not_received() {
    for seed in 1..=2 {
        let mut cluster = cluster(2, seed, None);
        cluster.break_link(0, 1);
        write(&mut cluster, 1, "recent");
        cluster.start(2);
        assert_eq!(keys_when_ready(&mut cluster, 2, 1), 2 * KEYS, "seed {seed}");
    }
}

#[test]
#[ignore = "long"]
fn a_newcomer_waits_for_a_live_member_whose_chunks_are_lost() {
    for (members, seed) in [(2, 1), (8, 1), (8, 6)] {
        println!("{members} members, seed {seed}");
        let mut cluster = cluster(members, seed, None);
        // The holder's digests begin with a write that the newcomer can get elsewhere.
        cluster.put(1, "first", "value");
        cluster.pass(10 * SECOND);
        cluster.disturb(Scope::From(hosts([1])), Effect::Longer(400));
        cluster.put(1, "last", vec![7; 20_000]);
        cluster.start(members);
        for _ in 0..30 {
            cluster.put(0, "busy", "value");
            assert_unready_for(&mut cluster, SECOND, &[members]);
        }
        cluster.heal();
        assert_eq!(keys_when_ready(&mut cluster, members, 1), KEYS + 3);
    }
}

#[test]
#[ignore = "long"]
fn a_member_that_died_long_ago_does_not_delay_a_newcomer() {
    let mut cluster = cluster(3, 1, None);
    cluster.crash(1);
    cluster.pass(20 * SECOND);
    let began = cluster.now();
    cluster.start(3);
    assert_eq!(keys_when_ready(&mut cluster, 3, 3), KEYS);
    assert!(cluster.now() < began + 8 * SECOND);
    let stalls = |event: &Event| matches!(event, Event::MapSyncStalled { .. });
    assert_eq!(cluster.count_events(stalls), 0);
}

#[test]
#[ignore = "long"]
fn the_first_node_stays_ready_while_others_join() {
    let mut cluster = cluster(1, 1, None);
    for number in 1..=3 {
        cluster.start(number);
        run_until(&mut cluster, |cluster| {
            assert!(is_ready(cluster, 0));
            is_ready(cluster, number)
        });
    }
}

#[test]
fn the_override_makes_a_node_ready_whose_seeds_do_not_answer() {
    let mut cluster = Cluster::of(0).spare(2).seeds([0]).start();
    cluster.start(1);
    cluster.command(1, Command::MarkSynced);
    assert_eq!(cluster.node(1).readiness(), Readiness::Joining);
    cluster.pass(10 * SECOND);
    assert_eq!(cluster.node(1).readiness(), Readiness::Ready);
}
