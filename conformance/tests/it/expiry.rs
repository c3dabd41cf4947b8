//! TTL values under wrong clocks: a clock can hide a value, but it cannot erase one.

use std::time::Duration;

use conformance::sim::Durability;
use conformance::sim::network::Shape;
use conformance::testkit::{Cluster, MILLI, MINUTE, SECOND, host, key, value};
use gossip_core::{Command, Config, Event, Policy};

const HOUR_MS: i64 = 3_600_000;
const MAX_MAP: u32 = 16 * 1024;

fn with_stores(nodes: usize) -> Cluster {
    let options = Cluster::of(nodes).disks(Durability::Synced);
    options.config(|config| config.max_map = MAX_MAP).form()
}

fn put_with_ttl(name: &str, bytes: usize, ttl: Duration) -> Command {
    Command::Put {
        key: key(name),
        value: value("v".repeat(bytes)),
        policy: Policy::LastWriteWins,
        lifetime: Some(ttl),
    }
}

/// Puts TTL values until the map is full, and returns how many fit.
fn fill(cluster: &mut Cluster, node: usize, prefix: &str, ttl: Duration) -> usize {
    let put = |n| put_with_ttl(&format!("{prefix}/{n}"), 200, ttl);
    (0..1000)
        .take_while(|n| cluster.ask(node, put(*n)).is_ok())
        .count()
}

fn keys(cluster: &Cluster, node: usize, prefix: &str) -> usize {
    cluster.node(node).entries(prefix).count()
}

fn restart_with_clock(cluster: &mut Cluster, node: usize, ahead_ms: i64) {
    cluster.crash(node);
    cluster.set_clock(node, ahead_ms);
    cluster.start(node);
}

#[test]
#[ignore = "long"]
fn a_restart_with_a_fast_clock_erases_no_value() {
    for (nodes, isolated) in [(3, false), (3, true), (1, false)] {
        // The second offset also exceeds `gc_grace`.
        for ahead in [HOUR_MS, 30 * 24 * HOUR_MS] {
            let mut cluster = with_stores(nodes);
            cluster.command(0, put_with_ttl("k", 1, 30 * MINUTE));
            cluster.pass(5 * SECOND);
            let wrong = nodes - 1;
            if isolated {
                cluster.cut_off([wrong]);
            }
            restart_with_clock(&mut cluster, wrong, ahead);
            cluster.pass(20 * SECOND);
            cluster.set_clock(wrong, 0);
            cluster.heal();
            cluster.pass(MINUTE);
            cluster.assert_all_read("k", &["v"]);
            cluster.restart(wrong);
            cluster.pass(30 * MINUTE);
            cluster.assert_all_read("k", &[]);
        }
    }
}

#[test]
#[ignore = "long"]
fn an_isolated_node_with_a_fast_clock_reports_the_value_gone_and_then_back() {
    let mut cluster = with_stores(5);
    cluster.command(0, put_with_ttl("k", 1, 30 * MINUTE));
    cluster.pass(5 * SECOND);
    cluster.cut_off([4]);
    // Long enough for the node to forget the clocks of its peers.
    cluster.pass(11 * MINUTE);
    cluster.take_events();
    cluster.set_clock(4, HOUR_MS);
    cluster.pass(10 * SECOND);
    cluster.set_clock(4, 0);
    cluster.pass(10 * SECOND);
    let changes = cluster
        .events()
        .iter()
        .filter_map(|emitted| match &emitted.event {
            Event::MapChanged { old, new, .. } => Some((emitted.by, old.is_some(), new.is_some())),
            _ => None,
        });
    let changes: Vec<_> = changes.collect();
    assert_eq!(changes, [(4, true, false), (4, false, true)]);
    cluster.assert_all_read("k", &["v"]);
}

#[test]
#[ignore = "long"]
fn a_minority_of_fast_clocks_erases_nothing_from_a_full_map() {
    for (nodes, restart) in [(5, false), (5, true), (21, false)] {
        let options = Cluster::of(nodes).disks(Durability::Synced);
        // The minority removes the other members while it is cut off.
        let settings =
            |config: &mut Config| (config.max_map, config.remove_after) = (MAX_MAP, MINUTE);
        let mut cluster = options.config(settings).form();
        let wrong = nodes / 2 + 1..nodes;
        let count = fill(&mut cluster, 0, "kept", 30 * MINUTE);
        cluster.pass(10 * SECOND);
        cluster.cut_off(wrong.clone());
        for node in wrong.clone() {
            match restart {
                true => restart_with_clock(&mut cluster, node, HOUR_MS),
                false => cluster.set_clock(node, HOUR_MS),
            }
        }
        cluster.pass(11 * MINUTE);
        fill(&mut cluster, wrong.start, "more", MINUTE);
        cluster.pass(MINUTE);
        for node in wrong {
            let bytes = cluster.node(node).map().bytes();
            assert!(
                bytes <= usize::try_from(MAX_MAP * 3 / 2).unwrap(),
                "{bytes} bytes"
            );
            cluster.set_clock(node, 0);
        }
        cluster.heal();
        cluster.pass(2 * MINUTE);
        for node in 0..nodes {
            assert_eq!(keys(&cluster, node, "kept"), count, "n{node}");
        }
    }
}

#[test]
fn a_delete_is_not_undone_when_the_clock_that_hid_the_value_is_corrected() {
    let mut cluster = with_stores(3);
    cluster.command(0, put_with_ttl("k", 1, 30 * MINUTE));
    cluster.pass(5 * SECOND);
    cluster.cut_off([2]);
    restart_with_clock(&mut cluster, 2, HOUR_MS);
    cluster.pass(10 * SECOND);
    assert!(cluster.node(2).map().held_policy(b"k").is_some());
    cluster.delete(2, "k");
    cluster.set_clock(2, 0);
    cluster.heal();
    cluster.pass(MINUTE);
    cluster.assert_all_read("k", &[]);
}

#[test]
fn expired_values_are_erased_on_a_single_node_too() {
    for nodes in [1, 3] {
        let mut cluster = with_stores(nodes);
        fill(&mut cluster, 0, "k", 10 * SECOND);
        cluster.pass(15 * SECOND);
        for node in 0..nodes {
            let mut held = cluster.node(node).map().held();
            assert!(held.all(|(_, write)| write.value.is_none()));
        }
    }
}

/// No process lives for a whole TTL, so only wall clocks can show that the values have expired.
#[test]
#[ignore = "long"]
fn nodes_that_restart_more_often_than_values_expire_still_free_their_space() {
    for nodes in [1, 3, 25] {
        let mut cluster = with_stores(nodes);
        let mut counts = Vec::new();
        for batch in 0..5 {
            let prefix = format!("batch{batch}");
            let mut count = 0;
            // The space of expired values is freed between rounds.
            for part in 0..4 {
                count += fill(&mut cluster, 0, &format!("{prefix}/{part}"), 5 * MINUTE);
                cluster.pass(20 * SECOND);
            }
            counts.push(count);
            (0..nodes).for_each(|node| cluster.crash(node));
            cluster.pass(6 * MINUTE);
            (0..nodes).for_each(|node| cluster.start(node));
            cluster.pass(30 * SECOND);
            assert_eq!(cluster.node(0).metrics().map_bytes, 0);
        }
        assert!(counts.iter().all(|count| *count >= 65), "{counts:?}");
    }
}

#[test]
fn a_value_stamped_in_the_future_ends_while_its_writers_clock_is_still_ahead() {
    let mut cluster = with_stores(3);
    (0..3).for_each(|node| cluster.set_clock(node, 365 * 24 * HOUR_MS));
    cluster.pass(MINUTE);
    cluster.command(0, put_with_ttl("k", 1, 100 * SECOND));
    cluster.pass(SECOND);
    (1..3).for_each(|node| cluster.set_clock(node, 0));
    cluster.pass(110 * SECOND);
    cluster.set_clock(0, 0);
    cluster.pass(30 * SECOND);
    cluster.assert_all_read("k", &[]);
}

#[test]
fn a_store_full_of_expired_values_accepts_a_write_at_once() {
    let mut cluster = with_stores(1);
    fill(&mut cluster, 0, "old", MINUTE);
    cluster.pass(SECOND);
    cluster.crash(0);
    cluster.pass(2 * MINUTE);
    cluster.start(0);
    cluster.command(0, put_with_ttl("new", 1000, MINUTE));
    assert_eq!(keys(&cluster, 0, ""), 1);
}

/// The clock of node 2 is so far behind that it refuses all members, so its store lists none.
fn cut_off_without_members(has_seed_names: bool) -> (Cluster, usize) {
    let options = Cluster::of(2).spare(1).disks(Durability::Synced);
    // The spare node has only the common settings.
    let options = options.seeds(if has_seed_names { [2] } else { [0] });
    let options = options.config(|it| (it.max_map, it.seeds_to_come) = (MAX_MAP, has_seed_names));
    let first = Shape::default().addresses(host(0));
    let options = options.each(|_, it| (it.seeds, it.seeds_to_come) = (first.clone(), false));
    let mut cluster = options.form();
    cluster.set_clock(2, -HOUR_MS);
    cluster.start(2);
    let seeds = cluster.node(1).seeds().to_vec();
    cluster.command(2, Command::SetSeeds { seeds });
    cluster.pass(15 * SECOND);
    let count = fill(&mut cluster, 0, "kept", 30 * MINUTE);
    cluster.pass(5 * SECOND);
    assert_eq!(cluster.node(2).members().count(), 1);
    assert_eq!(keys(&cluster, 2, "kept"), count, "{has_seed_names}");
    cluster.cut_off([2]);
    (cluster, count)
}

#[test]
#[ignore = "long"]
fn a_node_that_has_refused_all_members_does_not_trust_its_own_restarts() {
    let (mut cluster, count) = cut_off_without_members(false);
    for _ in 0..70 {
        restart_with_clock(&mut cluster, 2, 11 * 24 * HOUR_MS);
        cluster.put(2, "k", "v");
        cluster.pass(2 * SECOND);
    }
    restart_with_clock(&mut cluster, 2, 0);
    cluster.heal();
    cluster.pass(2 * MINUTE);
    assert_eq!(keys(&cluster, 2, "kept"), count);
}

#[test]
#[ignore = "long"]
fn a_node_that_has_refused_all_members_is_not_its_own_majority() {
    for has_seed_names in [false, true] {
        let (mut cluster, count) = cut_off_without_members(has_seed_names);
        restart_with_clock(&mut cluster, 2, HOUR_MS);
        cluster.pass(5 * SECOND);
        assert!(fill(&mut cluster, 2, "more", MINUTE) > 0);
        cluster.pass(5 * SECOND);
        cluster.set_clock(2, 0);
        cluster.heal();
        cluster.pass(2 * MINUTE);
        assert_eq!(keys(&cluster, 2, "kept"), count, "{has_seed_names}");
    }
}

#[test]
fn a_majority_of_clocks_no_longer_counts_once_more_members_are_known() {
    let options = Cluster::of(2).spare(3).seeds([0]);
    let mut cluster = options.config(|it| it.max_map = MAX_MAP).form();
    let count = fill(&mut cluster, 0, "kept", 30 * MINUTE);
    cluster.pass(5 * SECOND);
    (0..2).for_each(|node| cluster.set_clock(node, HOUR_MS));
    cluster.pass(20 * SECOND);
    (2..5).for_each(|node| cluster.start(node));
    while cluster.node(0).members().count() < 5 {
        cluster.pass(MILLI);
    }
    cluster.cut_off([0]);
    assert!(fill(&mut cluster, 0, "more", MINUTE) > 0);
    (0..2).for_each(|node| cluster.set_clock(node, 0));
    cluster.heal();
    cluster.pass(20 * SECOND);
    assert_eq!(keys(&cluster, 0, "kept"), count);
}

/// Five nodes with a full map, of which the last two have been cut off and have removed the others.
fn split_for_good(ttl: Duration) -> (Cluster, usize) {
    let options = Cluster::of(5).disks(Durability::Synced);
    let settings = |config: &mut Config| (config.max_map, config.remove_after) = (MAX_MAP, MINUTE);
    let mut cluster = options.config(settings).form();
    let count = fill(&mut cluster, 0, "kept", ttl);
    cluster.pass(10 * SECOND);
    cluster.cut_off(3..5);
    cluster.pass(3 * MINUTE);
    assert_eq!(cluster.node(3).members().count(), 2);
    (cluster, count)
}

#[test]
#[ignore = "long"]
fn a_minority_that_has_removed_the_others_stays_a_minority_after_restarts() {
    let (mut cluster, count) = split_for_good(30 * MINUTE);
    for _ in 0..3 {
        (3..5).for_each(|node| restart_with_clock(&mut cluster, node, HOUR_MS));
        cluster.pass(30 * SECOND);
        fill(&mut cluster, 3, "more", MINUTE);
        cluster.pass(30 * SECOND);
    }
    (3..5).for_each(|node| cluster.set_clock(node, 0));
    cluster.heal();
    cluster.pass(2 * MINUTE);
    for node in 0..5 {
        assert_eq!(keys(&cluster, node, "kept"), count, "n{node}");
    }
}

#[test]
#[ignore = "long"]
fn a_cluster_that_has_shrunk_frees_expired_values_although_it_keeps_restarting() {
    let (mut cluster, count) = split_for_good(5 * MINUTE);
    (0..3).for_each(|node| cluster.crash(node));
    for _ in 0..20 {
        (3..5).for_each(|node| restart_with_clock(&mut cluster, node, 0));
        cluster.pass(30 * SECOND);
    }
    let mut written = 0;
    for part in 0..4 {
        written += fill(&mut cluster, 3, &format!("new/{part}"), 5 * MINUTE);
        cluster.pass(20 * SECOND);
    }
    assert!(written * 10 >= count * 9, "{written} of {count}");
}

#[test]
#[ignore = "long"]
fn clockless_devices_delay_the_erasure_after_a_restart_by_at_most_the_ttl() {
    let options = Cluster::of(3).spare(6).seeds([0, 1, 2]).devices(3..9);
    let options = options.disks(Durability::Synced);
    let mut cluster = options.config(|it| it.max_map = MAX_MAP).form();
    for device in 3..9 {
        cluster.set_clock(device, -1_750_000_000_000);
        cluster.start(device);
    }
    cluster.pass(10 * SECOND);
    let count = fill(&mut cluster, 0, "old", 20 * SECOND);
    cluster.pass(2 * SECOND);
    (0..3).for_each(|node| cluster.crash(node));
    cluster.pass(20 * SECOND);
    (0..3).for_each(|node| cluster.start(node));
    cluster.pass(26 * SECOND);
    assert_eq!(fill(&mut cluster, 0, "new", 20 * SECOND), count);
}
