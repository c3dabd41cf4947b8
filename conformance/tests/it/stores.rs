//! Clusters whose nodes persist their state.

use conformance::sim::Durability;
use conformance::testkit::{Cluster, MILLI, MINUTE, SECOND};
use gossip_core::{Command, Config};

fn formed(nodes: usize) -> Cluster {
    let options = Cluster::of(nodes).seeds([0]).disks(Durability::Synced);
    options.config(|config| config.gc_grace = MINUTE).form()
}

#[test]
fn a_full_cluster_crash_restores_the_map_without_deleted_keys() {
    let mut cluster = formed(5);
    for key in 0..50 {
        cluster.put(key % 5, &format!("key {key}"), "first");
    }
    cluster.pass(SECOND);
    for key in 0..50 {
        match key % 3 {
            0 => cluster.delete(key % 4, &format!("key {key}")),
            1 => cluster.put(key % 4, &format!("key {key}"), "second"),
            _ => {}
        }
    }
    cluster.set(3, "role", "database");
    // The last write has not reached any other node.
    cluster.put(4, "last", "word");
    for node in 0..5 {
        cluster.crash(node);
    }
    cluster.pass(2 * MINUTE);
    for node in [3, 1, 0, 4, 2] {
        cluster.start(node);
        cluster.pass(200 * MILLI);
    }
    cluster.pass(3 * SECOND);
    for key in 0..50 {
        let expected: &[&str] = match key % 3 {
            0 => &[],
            1 => &["second"],
            _ => &["first"],
        };
        cluster.assert_all_read(&format!("key {key}"), expected);
    }
    cluster.assert_all_read("last", &["word"]);
    let role = cluster.attribute(0, 3, "role");
    assert_eq!(role.as_deref(), Some("database"));
    cluster.assert_maps_agree();
}

/// A delete covers only the writes that its node knows, which is why adapters report whether the
/// key existed.
#[test]
fn a_node_that_lost_its_state_cannot_delete_a_key_that_it_has_not_resynced() {
    let mut cluster = Cluster::of(2).seeds([0]).form();
    cluster.put(0, "key", "value");
    cluster.pass(SECOND);
    cluster.cut_off([1]);
    cluster.restart(1);
    cluster.delete(1, "key");
    cluster.heal();
    cluster.pass(3 * SECOND);
    cluster.assert_all_read("key", &["value"]);
}

#[test]
fn stored_peers_let_nodes_reconnect_without_their_only_seed() {
    let mut cluster = formed(5);
    for node in 0..5 {
        cluster.crash(node);
    }
    cluster.pass(MINUTE);
    for node in 1..5 {
        cluster.start(node);
    }
    cluster.pass(3 * SECOND);
    assert!(cluster.is_whole(&[1, 2, 3, 4]));
}

/// The node has no seeds and no store, and starts last, so the first attempts to contact it fail.
#[test]
#[ignore = "long"]
fn after_a_full_outage_a_node_without_seeds_or_store_is_found_within_three_rounds() {
    for seed in 0..200 {
        let mut cluster = Cluster::of(4)
            .seed(seed)
            .seeds([0])
            .disks(Durability::Synced)
            .form();
        let storeless = cluster.add_with("forgetful", Config::default());
        cluster.start(storeless);
        let address = cluster
            .node(storeless)
            .member(cluster.id(storeless))
            .unwrap()
            .address();
        cluster.command(
            0,
            Command::SetSeeds {
                seeds: vec![address],
            },
        );
        let all = [0, 1, 2, 3, storeless];
        cluster.until(MINUTE, |cluster| cluster.is_whole(&all));
        cluster.pass(MINUTE);
        for node in all {
            cluster.crash(node);
        }
        cluster.pass(SECOND);
        for node in all {
            cluster.start(node);
            cluster.pass(50 * MILLI);
        }
        let took = cluster.until(MINUTE, |cluster| cluster.is_whole(&all));
        assert!(took <= 3 * SECOND, "seed {seed}: {took:?}");
    }
}
