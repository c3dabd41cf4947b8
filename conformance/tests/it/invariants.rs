//! Shows that each world-level check fails when the cluster is in a state that violates it.
//!
//! The invariants' own unit tests use handmade views. Here, real nodes are put into states that
//! would be wrong on a healthy network.

use core::time::Duration;

use conformance::invariant::Violation;
use conformance::sim::network::Delay;
use conformance::sim::{Time, World};
use conformance::testkit::{Cluster, MILLI, SECOND};

fn found(cluster: &Cluster, wanted: fn(&Violation) -> bool) -> bool {
    cluster
        .world
        .check_quiescence()
        .iter()
        .any(|finding| wanted(&finding.violation))
}

#[test]
fn running_members_that_are_marked_down_are_caught() {
    let mut cluster = Cluster::of(5).form();
    cluster.cut_off([4]);
    cluster.pass(20 * SECOND);
    assert!(found(&cluster, |v| matches!(
        v,
        Violation::WrongVerdict { .. }
    )));
    assert!(found(&cluster, |v| matches!(
        v,
        Violation::ViewsDiffer { .. }
    )));
}

#[test]
fn an_unreplicated_write_is_caught() {
    let mut cluster = Cluster::of(5).form();
    cluster.cut_off([4]);
    cluster.set(0, "k", "new");
    assert!(found(&cluster, |v| matches!(
        v,
        Violation::LostWrite { .. }
    )));
    assert!(found(&cluster, |v| matches!(
        v,
        Violation::HashesDiffer { .. }
    )));
}

#[test]
fn an_unreplicated_delete_is_caught() {
    let mut cluster = Cluster::of(5).form();
    cluster.set(0, "k", "old");
    cluster.pass(5 * SECOND);
    cluster.assert_converged();
    cluster.cut_off([4]);
    cluster.unset(0, "k");
    cluster.pass(5 * SECOND);
    assert!(found(&cluster, |v| matches!(
        v,
        Violation::Resurrected { .. }
    )));
}

#[test]
fn an_undetected_crash_is_caught() {
    let mut cluster = Cluster::of(5).form();
    cluster.crash(4);
    assert!(found(&cluster, |v| matches!(
        v,
        Violation::MissedVerdict { .. }
    )));
    cluster.pass(20 * SECOND);
    cluster.assert_converged();
}

#[test]
fn an_unnoticed_restart_is_caught() {
    let mut cluster = Cluster::of(5).form();
    cluster.crash(4);
    cluster.pass(20 * SECOND);
    cluster.cut_off([4]);
    cluster.start(4);
    assert!(found(&cluster, |v| matches!(v, Violation::OldLife { .. })));
    assert!(found(&cluster, |v| matches!(v, Violation::Missing { .. })));
}

#[test]
fn an_unnoticed_leave_is_caught() {
    let mut cluster = Cluster::of(5).form();
    cluster.cut_off([4]);
    cluster.leave(4);
    cluster.pass(1500 * MILLI);
    assert!(found(&cluster, |v| matches!(
        v,
        Violation::MissedFarewell { .. }
    )));
}

#[test]
fn an_empty_world_has_no_violations() {
    let mut world = World::new(1, Delay::constant(Duration::ZERO));
    world.run_until(Time::from_secs(1));
    assert_eq!(world.check_quiescence(), []);
    assert_eq!(world.findings(), []);
}
