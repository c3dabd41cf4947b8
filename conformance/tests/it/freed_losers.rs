//! A node returns with a value that a loser had replaced, after that loser was freed (rule M15).

use std::time::Duration;

use conformance::testkit::{Cluster, MINUTE, SECOND, key, value};
use gossip_core::{Command, Event, Policy};

/// Node 1 writes a value and node 4 leaves with it. `loser` replaces it in isolation, while the
/// others overwrite and delete it. All saw the value, so node 4 has no conflict to report.
fn assert_replaced_value_is_no_conflict(mut cluster: Cluster, loser: usize, ttl: Option<Duration>) {
    cluster.put(1, "lease", "replaced");
    cluster.pass(2 * SECOND);
    cluster.cut_off([4]);
    cluster.cut_off([loser]);
    let put = Command::Put {
        key: key("lease"),
        value: value("loser"),
        policy: Policy::LastWriteWins,
        lifetime: ttl,
    };
    cluster.command(loser, put);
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
#[ignore = "long"]
fn a_value_that_the_later_of_two_losers_has_replaced_is_no_conflict() {
    let mut cluster = Cluster::of(7).form();
    cluster.cut_off([0]);
    cluster.put(0, "lease", "earlier loser");
    cluster.pass(SECOND);
    assert_replaced_value_is_no_conflict(cluster, 1, None);
}

#[test]
fn a_value_that_a_loser_of_another_writer_has_replaced_is_no_conflict() {
    assert_replaced_value_is_no_conflict(Cluster::of(7).form(), 0, None);
}

#[test]
#[ignore = "long"]
fn a_later_value_that_a_loser_with_a_ttl_has_replaced_is_no_conflict() {
    let mut cluster = Cluster::of(7).form();
    cluster.set_clock(1, 30_000);
    cluster.pass(10 * SECOND);
    assert_replaced_value_is_no_conflict(cluster, 0, Some(60 * MINUTE));
}
