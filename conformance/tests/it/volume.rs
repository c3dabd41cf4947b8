//! The short form of `simulate volume`.

use conformance::volume::{Outcome, Soak, Workload};
use gossip_core::SecretKey;

/// A run that is just long enough for every kind of fault.
fn short(workload: Workload) -> Soak {
    let mut soak = Soak::new(workload, 1, 160_000);
    soak.operations_per_ms = 1;
    soak
}

fn encrypted(mut soak: Soak) -> Soak {
    soak.config.keys = vec![SecretKey::new([7; 32])];
    soak
}

fn assert_passes(soak: &Soak) -> Outcome {
    let outcome = soak.run();
    assert!(outcome.violations.is_empty(), "\n{outcome}");
    assert_eq!(outcome.count("operations"), Some(soak.operations));
    outcome
}

fn assert_passes_every_fault(soak: &Soak) {
    let outcome = assert_passes(soak);
    for fault in ["crashes", "partitions", "replacements", "cut_links"] {
        assert_ne!(outcome.count(fault).unwrap(), 0, "{fault}");
    }
}

#[test]
#[ignore = "long"]
fn messages_keep_their_guarantees_under_every_fault() {
    assert_passes_every_fault(&encrypted(short(Workload::Messages)));
}

#[test]
#[ignore = "long"]
fn broadcasts_keep_their_guarantees_under_every_fault() {
    assert_passes_every_fault(&short(Workload::Broadcasts));
}

#[test]
#[ignore = "long"]
fn puts_keep_their_guarantees_under_every_fault() {
    assert_passes_every_fault(&short(Workload::Puts));
}

#[test]
#[ignore = "long"]
fn increments_keep_their_guarantees_under_every_fault() {
    assert_passes_every_fault(&short(Workload::Increments));
}
