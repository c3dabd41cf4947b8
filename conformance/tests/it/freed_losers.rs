//! A node returns with a value that a loser had replaced, after that loser was freed (rule M15).

use conformance::testkit::{Cluster, SECOND, key};
use gossip_core::Event;

/// Node 1 writes a value and node 4 leaves with it. `loser` replaces it in isolation, while the
/// others overwrite and delete it. All saw the value, so node 4 has no conflict to report.
fn assert_replaced_value_is_no_conflict(mut cluster: Cluster, loser: usize) {
    cluster.put(1, "lease", "replaced");
    cluster.pass(2 * SECOND);
    cluster.cut_off([4]);
    cluster.cut_off([loser]);
    cluster.put(loser, "lease", "loser");
    // The context of the delete is too short to name the replaced value.
    for writer in [2, 3, 5, 6] {
        cluster.pass(2 * SECOND);
        cluster.put(writer, "lease", "overwritten");
    }
    cluster.pass(2 * SECOND);
    cluster.delete(2, "lease");
    cluster.pass(2 * SECOND);
    cluster.heal();
    cluster.cut_off([4]);
    cluster.pass(25 * SECOND);
    cluster.heal();
    cluster.pass(30 * SECOND);
    assert!(cluster.node(4).get(&key("lease")).is_none());
    let mut events = cluster.events().iter().filter(|it| it.by == 4);
    assert!(!events.any(|it| matches!(it.event, Event::Conflict { .. })));
}

#[test]
fn a_value_that_the_later_of_two_losers_has_replaced_is_no_conflict() {
    let mut cluster = Cluster::of(7).form();
    cluster.cut_off([0]);
    cluster.put(0, "lease", "earlier loser");
    cluster.pass(SECOND);
    assert_replaced_value_is_no_conflict(cluster, 1);
}

#[test]
fn a_value_that_a_loser_of_another_writer_has_replaced_is_no_conflict() {
    assert_replaced_value_is_no_conflict(Cluster::of(7).form(), 0);
}
