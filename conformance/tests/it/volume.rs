//! The short form of `simulate volume`.

use conformance::sim::with_seed_offset;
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

#[test]
#[ignore = "long"]
fn requests_keep_their_guarantees_under_every_fault() {
    assert_passes_every_fault(&encrypted(short(Workload::Requests)));
}

#[test]
#[ignore = "long"]
fn a_lost_answer_is_sent_again_at_the_full_rate() {
    // The last quarter of the answers has 1,000 bytes each.
    assert_passes(&Soak::new(Workload::Requests, 1, 80_000));
}

#[test]
#[ignore = "long"]
fn a_request_gets_its_own_answer_although_the_random_stream_repeats() {
    // With these seeds, the busiest requester's generator repeats a 32-bit value within 500 draws.
    // If tickets were plain draws, a request would get the cached answer of an earlier one.
    for seed in [2719, 3061, 3102, 13_517] {
        let mut soak = Soak::new(Workload::Requests, seed, 5000);
        soak.operations_per_ms = 2;
        with_seed_offset(0, || assert_passes(&soak));
    }
}
