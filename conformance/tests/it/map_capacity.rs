//! The shared map at and beyond `max_map`.

use std::assert_matches;

use conformance::sim::Durability;
use conformance::testkit::{Cluster, MINUTE, SECOND, key, value};
use gossip_core::{Command, CommandError, Event, Policy};

const MAX_MAP: u32 = 16 * 1024;

fn small(nodes: usize) -> Cluster {
    let options = Cluster::of(nodes).disks(Durability::Synced);
    options.config(|config| config.max_map = MAX_MAP).form()
}

/// Puts values of `bytes` until the map is full, and returns how many fit.
fn fill(cluster: &mut Cluster, node: usize, prefix: &str, bytes: usize) -> usize {
    let put = |n| Command::put(key(&format!("{prefix}/{n}")), value("x".repeat(bytes)));
    (0..10_000)
        .take_while(|n| cluster.ask(node, put(*n)).is_ok())
        .count()
}

/// Creates and deletes enough keys that a full map collects the tombstones written before.
fn add_tombstones(cluster: &mut Cluster, node: usize) {
    for n in 0..30 {
        let name = format!("session/{n:050}");
        cluster.put(node, &name, "x");
        cluster.delete(node, &name);
    }
}

#[test]
fn a_full_map_accepts_writes_that_replace_as_much_as_they_add() {
    let mut cluster = small(2);
    let sibling = |text: &str| Command::Put {
        key: key("siblings"),
        value: value(text),
        policy: Policy::KeepSiblings,
        lifetime: None,
    };
    let add = |by| Command::Add {
        key: key("counter"),
        by,
    };
    cluster.command(0, sibling("first"));
    cluster.command(1, sibling("second"));
    cluster.command(0, add(9));
    cluster.pass(5 * SECOND);
    fill(&mut cluster, 0, "large", 200);
    fill(&mut cluster, 0, "small", 1);
    cluster.pass(5 * SECOND);

    cluster.command(0, add(1));
    assert_eq!(cluster.node(0).count(&key("counter")), 10);
    let longer = Command::put(key("large/0"), value("y".repeat(400)));
    let refused = cluster.ask(0, longer);
    assert_matches!(refused, Err(CommandError::MapFull { .. }));
    // An overwrite by another node also has to name the write that it replaces.
    for (node, n) in [(0, 0), (1, 1), (1, 2), (1, 3), (1, 4), (1, 5)] {
        cluster.put(node, &format!("large/{n}"), "y".repeat(200));
    }
    cluster.pass(5 * SECOND);
    let resolve = Command::Resolve {
        key: key("siblings"),
        value: Some(value("both")),
    };
    cluster.command(0, resolve);
    cluster.put(0, "large/6", "short");
    cluster.pass(5 * SECOND);
    cluster.assert_all_read("siblings", &["both"]);
    cluster.assert_all_read("large/6", &["short"]);
}

#[test]
fn a_map_beyond_its_limit_accepts_a_shorter_value() {
    let mut cluster = small(2);
    cluster.cut_off([0]);
    fill(&mut cluster, 0, "a", 200);
    fill(&mut cluster, 1, "b", 200);
    cluster.heal();
    cluster.pass(MINUTE);
    cluster.put(0, "b/0", "short");
    cluster.pass(MINUTE);
    cluster.assert_all_read("b/0", &["short"]);
}

/// Node 0 collects its tombstone before it learns of a concurrent write that the tombstone hides
/// at the other nodes.
#[test]
fn replicas_read_the_same_after_one_of_them_collects_a_tombstone_early() {
    let mut cluster = small(3);
    cluster.put(0, "k", "first");
    cluster.pass(5 * SECOND);
    cluster.cut_off([1]);
    cluster.put(1, "k", "second");
    cluster.pass(SECOND);
    cluster.delete(0, "k");
    add_tombstones(&mut cluster, 0);
    cluster.pass(5 * SECOND);
    cluster.heal();
    cluster.cut_off([0]);
    cluster.pass(30 * SECOND);
    for n in 0.. {
        if cluster.node(0).metrics().map_tombstones_collected > 0 {
            break;
        }
        cluster.put(0, &format!("fill/{n}"), "x".repeat(200));
    }
    // Restart the tombstone's writer, so that its old incarnation is gone when the partition heals.
    cluster.restart(0);
    cluster.heal();
    cluster.pass(30 * SECOND);
    cluster.assert_maps_agree();
    let read = cluster.read(0, "k");
    assert_eq!(
        [cluster.read(1, "k"), cluster.read(2, "k")],
        [read.clone(), read]
    );
    cluster.delete(2, "k");
    cluster.pass(5 * SECOND);
    cluster.assert_all_read("k", &[]);
}

#[test]
#[ignore = "long"]
fn only_a_few_nodes_write_a_new_tombstone_to_free_a_hidden_value() {
    // Nodes that start together run their rounds together at first, and so all draw before the
    // first tombstone has spread.
    let mut cluster = Cluster::of(50).warm_up(60 * SECOND).form();
    cluster.put(0, "k", "first");
    cluster.pass(SECOND);
    cluster.isolate([1]);
    cluster.put(1, "k", "second");
    cluster.pass(SECOND / 10);
    cluster.delete(0, "k");
    cluster.heal();
    cluster.pass(15 * SECOND);
    for node in cluster.numbers() {
        let map = cluster.node(node).map();
        assert!(map.held().all(|(_, write)| write.value.is_none()));
        assert!(map.writes() <= 3, "{} tombstones", map.writes());
    }
}

/// Five isolated nodes fill their maps, so that together they exceed four times `max_map`.
fn overfull() -> (Cluster, usize) {
    let mut cluster = small(5);
    cluster.isolate(0..5);
    let keys = (0..5).map(|node| fill(&mut cluster, node, &format!("n{node}"), 500));
    let keys = keys.sum();
    cluster.pass(10 * SECOND);
    cluster.heal();
    cluster.pass(2 * MINUTE);
    (cluster, keys)
}

#[test]
#[ignore = "long"]
fn every_node_that_lacks_keys_reports_the_overflow_for_as_long_as_it_lasts() {
    let (mut cluster, keys) = overfull();
    for _ in 0..30 {
        cluster.pass(10 * SECOND);
        for node in 0..5 {
            assert!(cluster.node(node).entries("").count() < keys);
            assert!(cluster.node(node).metrics().map_overflow_peers > 0);
        }
    }
    let overflows = |event: &Event| matches!(event, Event::MapOverflow { .. });
    assert!((0..5).all(|node| cluster.has_emitted(node, overflows)));
    assert!(cluster.count_events(overflows) <= 5 * 8, "once a minute");
}

#[test]
#[ignore = "long"]
fn a_node_that_cannot_hold_the_map_does_not_report_that_it_is_synced() {
    let mut cluster = Cluster::of(2).seeds([0]).form();
    (0..200).for_each(|n| cluster.put(0, &format!("k{n}"), "x".repeat(500)));
    // Otherwise the newcomer may receive the writes as pushes, and so hold all of them.
    cluster.pass(SECOND);
    let mut config = cluster.config().clone();
    config.max_map = MAX_MAP;
    config.seeds = vec![cluster.node(0).member(cluster.id(0)).unwrap().address()];
    let newcomer = cluster.add_with("newcomer", config);
    cluster.start(newcomer);
    cluster.pass(3 * MINUTE);
    assert!(!cluster.node(newcomer).is_map_synced());
    (0..190).for_each(|n| cluster.delete(0, &format!("k{n}")));
    cluster.pass(3 * MINUTE);
    assert!(cluster.node(newcomer).is_map_synced());
    assert_eq!(cluster.node(newcomer).entries("").count(), 10);
    assert_eq!(cluster.node(newcomer).metrics().map_overflow_peers, 0);
}

#[test]
#[ignore = "long"]
fn an_overfull_cluster_converges_once_one_node_deletes_keys() {
    // Deletes reach a connected peer as pushes, and a disconnected one in a delta.
    for is_connected in [true, false] {
        let (mut cluster, keys) = overfull();
        if !is_connected {
            cluster.cut_off([0]);
        }
        let entries = cluster.node(0).entries("");
        let held: Vec<String> = entries.map(|(name, _)| name.to_owned()).collect();
        let deleted = &held[..held.len() / 2];
        deleted.iter().for_each(|name| cluster.delete(0, name));
        cluster.pass(MINUTE);
        cluster.heal();
        cluster.pass(3 * MINUTE);
        cluster.assert_maps_agree();
        for node in 0..5 {
            assert_eq!(cluster.node(node).entries("").count(), keys - deleted.len());
            assert_eq!(cluster.node(node).metrics().map_overflow_peers, 0);
        }
    }
}

#[test]
fn values_that_lost_a_conflict_do_not_fill_the_map() {
    let mut cluster = small(4);
    // 6 kB per node, so 24 kB with the losers.
    for (node, n) in (0..4).flat_map(|node| (0..20).map(move |n| (node, n))) {
        cluster.put(node, &format!("file/{n}"), format!("{node:0300}"));
    }
    cluster.pass(10 * SECOND);
    cluster.assert_maps_agree();
    let winner = cluster.read(0, "file/0");
    assert_eq!(winner.len(), 1);
    cluster.assert_all_read("file/0", &[&winner[0]]);
    for node in cluster.numbers() {
        let metrics = cluster.node(node).metrics();
        assert_eq!(metrics.map_loser_bytes, 0);
        assert!((6000..7000).contains(&metrics.map_bytes), "{metrics:?}");
        assert!(metrics.map_conflicts >= 20);
    }
    assert!(fill(&mut cluster, 0, "more", 300) > 20);
}

#[test]
fn a_few_values_that_lost_a_conflict_stay_but_do_not_count_against_the_limit() {
    let fitting = |writers: usize| {
        let mut cluster = small(2);
        (0..writers).for_each(|node| cluster.put(node, "k", "x".repeat(800)));
        cluster.pass(10 * SECOND);
        let has_loser = cluster.node(0).metrics().map_loser_bytes > 800;
        assert_eq!(has_loser, writers > 1);
        fill(&mut cluster, 0, "more", 100)
    };
    assert_eq!(fitting(2), fitting(1));
}
