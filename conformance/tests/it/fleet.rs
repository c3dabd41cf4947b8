//! Fleets without an operator. Replay a seed with
//! `simulate swarm --fleet --seeds 1 --seed N --trace`.

use conformance::invariant::SweepTimings;
use conformance::swarm::{Procedure, ProcedureKind, Recording};

fn assert_all_pass(fleets: impl Iterator<Item = Procedure>) {
    let mut timings = SweepTimings::default();
    let failures = fleets.filter_map(|fleet| {
        let outcome = fleet.run(Recording::Off);
        timings.add(fleet.seed(), &outcome.timings);
        let findings = fleet.describe(&outcome);
        (!findings.is_empty()).then(|| format!("seed {}:\n{findings}", fleet.seed()))
    });
    let failures: Vec<String> = failures.collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert_eq!(timings.check(), [], "\n{timings}");
}

#[test]
#[ignore = "long"]
fn pods_become_ready_and_writable_whoever_has_died() {
    let fleets = || (1..=40).map(Procedure::draw_fleet);
    for kind in [ProcedureKind::Fleet, ProcedureKind::FleetWithoutMap] {
        assert!(fleets().any(|fleet| fleet.kind() == kind), "{kind}");
    }
    assert_all_pass(fleets());
}

#[cfg(feature = "encryption")]
#[test]
#[ignore = "long"]
fn pods_become_ready_and_writable_in_encrypted_clusters() {
    assert_all_pass((1000..1020).map(|seed| Procedure::draw_fleet(seed).encrypted()));
}

#[test]
#[ignore = "long"]
fn a_fleet_is_deterministic_with_and_without_recording() {
    let fleet = Procedure::draw_fleet(3);
    let recorded = fleet.run(Recording::On);
    assert_eq!(fleet.run(Recording::Off).trace, recorded.trace);
    assert!(!recorded.lines.is_empty());
}
