//! Folding the counter subtotals of departed writers.

use core::time::Duration;

use conformance::sim::Durability;
use conformance::sim::network::Bandwidth;
use conformance::testkit::{Cluster, MINUTE, SECOND, key};
use gossip_core::{Command, Event};

/// Long enough for a subtotal to settle, and for a member's turn after that.
const SETTLING: Duration = Duration::from_secs(70);

/// A cluster with one counter, whose epochs last a minute.
struct Fleet {
    cluster: Cluster,
    total: i64,
}

impl Fleet {
    fn new(nodes: usize) -> Self {
        let options = Cluster::of(nodes).disks(Durability::Synced);
        let options = options.config(|config| {
            config.remove_after = 3 * MINUTE;
            config.gc_grace = 8 * MINUTE;
            config.max_tombstones = 128;
        });
        let mut fleet = Self {
            cluster: options.form(),
            total: 0,
        };
        (0..nodes).for_each(|node| fleet.add(node));
        fleet.cluster.pass(SECOND);
        fleet
    }

    /// Adds different amounts, so that a lost subtotal and a duplicate do not cancel out.
    fn add(&mut self, node: usize) {
        let (key, by) = (key("hits"), 1 + self.total % 997);
        self.cluster.command(node, Command::Add { key, by });
        self.total += by;
    }

    /// Restarts nodes from their stores. Each new process adds to the counter.
    fn deploy(&mut self, nodes: &[usize], times: usize) {
        for _ in 0..times {
            for &node in nodes {
                self.cluster.restart(node);
                self.add(node);
            }
            self.cluster.pass(5 * SECOND);
        }
    }

    fn values(&self, node: usize) -> usize {
        self.cluster.node(node).siblings(&key("hits")).len()
    }

    fn folds(&self, node: usize) -> usize {
        let writes = self.cluster.node(node).map().held();
        writes.filter(|(_, write)| write.is_fold()).count()
    }

    #[track_caller]
    fn assert_exact(&mut self) {
        self.cluster.heal();
        for _ in 0..2 {
            self.cluster.pass(MINUTE);
            for node in self.cluster.numbers() {
                assert_eq!(self.cluster.node(node).count(&key("hits")), self.total);
            }
        }
    }
}

#[test]
#[ignore = "long"]
fn a_counter_stops_growing_with_restarts_and_folds_emit_no_event() {
    let mut fleet = Fleet::new(2);
    let mut sizes = Vec::new();
    for _ in 0..2 {
        fleet.deploy(&[1], 40);
        fleet.cluster.take_events();
        fleet.cluster.pass(5 * MINUTE);
        let is_change =
            |it: &Event| matches!(it, Event::MapChanged { .. } | Event::Conflict { .. });
        assert_eq!(fleet.cluster.count_events(is_change), 0);
        sizes.push(fleet.cluster.node(0).map().bytes());
    }
    // Eighty subtotals take 1,800 bytes, and their summands 900.
    assert!(sizes.iter().all(|size| *size < 400), "{sizes:?}");
    fleet.assert_exact();
}

#[test]
#[ignore = "long"]
fn a_removed_writer_that_returns_continues_from_its_folded_subtotal() {
    let mut fleet = Fleet::new(4);
    fleet.cluster.isolate([3]);
    fleet.cluster.pass(5 * MINUTE);
    fleet.deploy(&[1], 10);
    fleet.cluster.pass(SETTLING);
    let writer = fleet.cluster.node(3).map().own();
    assert!((fleet.cluster.node(0).map().summand(b"hits", writer)).is_some());
    fleet.assert_exact();
    fleet.add(3);
    fleet.assert_exact();
}

#[test]
#[ignore = "long"]
fn a_subtotal_from_a_stale_store_counts_once_after_many_epochs() {
    let mut fleet = Fleet::new(4);
    let writer = fleet.cluster.node(3).map().own();
    fleet.cluster.isolate([3]);
    fleet.add(3);
    fleet.cluster.crash(3);
    fleet.deploy(&[1], 120);
    assert!((fleet.cluster.node(0).map().summand(b"hits", writer)).is_some());
    fleet.cluster.start(3);
    fleet.deploy(&[3], 10);
    fleet.cluster.pass(SETTLING);
    fleet.assert_exact();
    fleet.cluster.pass(3 * MINUTE);
    assert!(fleet.values(3) < 14, "{}", fleet.values(3));
}

#[test]
#[ignore = "long"]
fn both_sides_of_a_partition_keep_their_increments_through_deployments() {
    for (nodes, has_fold) in [(4, false), (4, true), (7, false), (7, true)] {
        let mut fleet = Fleet::new(nodes);
        if has_fold {
            fleet.deploy(&[0, 2], 10);
            fleet.cluster.pass(SETTLING);
            assert_eq!(fleet.folds(1), 1);
        }
        fleet.cluster.cut_off([0, 1]);
        // This outlasts both `remove_after` and `gc_grace`.
        for _ in 0..26 {
            fleet.deploy(&[0, 2], 3);
            fleet.cluster.pass(15 * SECOND);
        }
        fleet.assert_exact();
    }
}

#[test]
#[ignore = "long"]
fn a_cluster_that_has_lost_most_members_for_good_folds_again() {
    let mut fleet = Fleet::new(6);
    fleet.deploy(&[1], 10);
    fleet.cluster.pass(SETTLING);
    (2..6).for_each(|node| fleet.cluster.crash(node));
    fleet.deploy(&[1], 110);
    assert!(fleet.values(0) > 110);
    fleet.deploy(&[1], 30);
    fleet.cluster.pass(SETTLING);
    assert!(fleet.values(0) < 20, "{}", fleet.values(0));
    assert_eq!(fleet.cluster.node(0).count(&key("hits")), fleet.total);
}

/// The members are up again long before the map has crossed the slow link.
#[test]
#[ignore = "long"]
fn a_node_that_returns_does_not_fold_before_it_has_the_newer_folds() {
    let mut fleet = Fleet::new(7);
    fleet.deploy(&[1], 10);
    fleet.cluster.pass(SETTLING);
    fleet.cluster.cut_off([5, 6]);
    fleet.deploy(&[6], 12);
    fleet.deploy(&[1], 120);
    for number in 0..20 {
        fleet.cluster.put(0, &format!("bulk/{number}"), [0; 50_000]);
    }
    for node in [5, 6] {
        fleet
            .cluster
            .set_bandwidth(node, Bandwidth::symmetric(10_000));
    }
    fleet.cluster.heal();
    fleet.cluster.pass(5 * MINUTE);
    fleet.assert_exact();
}

#[test]
#[ignore = "long"]
fn a_minority_that_restarts_as_a_whole_does_not_fold() {
    let mut fleet = Fleet::new(7);
    // Both sides would choose this ended writer as their anchor.
    fleet.deploy(&[0], 1);
    fleet.cluster.cut_off([0, 1]);
    fleet.deploy(&[0, 1], 5);
    fleet.deploy(&[2], 120);
    assert_eq!((fleet.folds(0), fleet.folds(2)), (0, 1));
    fleet.assert_exact();
}

#[test]
#[ignore = "long"]
fn a_cluster_that_scales_in_gracefully_keeps_folding() {
    let mut fleet = Fleet::new(5);
    fleet.deploy(&[1], 10);
    fleet.cluster.pass(SETTLING);
    (2..5).for_each(|node| fleet.cluster.leave(node));
    fleet.deploy(&[1], 10);
    fleet.cluster.pass(SETTLING);
    assert!(fleet.values(0) < 12, "{}", fleet.values(0));
}

#[test]
#[ignore = "long"]
fn a_concurrent_fold_neither_undoes_a_delete_nor_extends_it() {
    let mut fleet = Fleet::new(4);
    // A member that is down keeps these subtotals unfolded until they are older than `remove_after`.
    fleet.cluster.crash(3);
    fleet.deploy(&[1], 10);
    fleet.cluster.pass(2 * MINUTE);
    assert_eq!(fleet.folds(0), 0);
    fleet.cluster.isolate([2]);
    fleet.cluster.delete(2, "hits");
    fleet.total = 0;
    fleet.add(2);
    fleet.deploy(&[0], 10);
    fleet.cluster.pass(SETTLING);
    assert_eq!(fleet.folds(0), 1);
    fleet.cluster.start(3);
    fleet.assert_exact();
}
