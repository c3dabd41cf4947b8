//! Operator procedures on slow links. Replay a seed with
//! `simulate swarm --procedures --seeds 1 --seed N --trace`.

use conformance::invariant::{Deadline, SweepTimings};
use conformance::swarm::{Procedure, ProcedureOutcome, Recording};

use crate::regressions;

fn saved(prefix: &str) -> impl Iterator<Item = Procedure> + use<> {
    regressions::load("procedures", prefix)
}

fn run(procedure: &Procedure) -> ProcedureOutcome {
    let outcome = procedure.run(Recording::Off);
    let failures = procedure.describe(&outcome);
    assert!(outcome.findings.is_empty(), "{procedure}\n{failures}");
    outcome
}

/// Runs a procedure that guards the speed of one mechanism. Unlike a random one, it must
/// meet the deadline itself, not only `Deadline::MAX_RATIO` times that.
fn run_in_time(procedure: &Procedure) {
    let ratio = run(procedure).timings.ratio(Deadline::CatchUp).unwrap();
    assert!(
        ratio <= 1.0,
        "{procedure}\ncatching up took {ratio:.2} times its deadline"
    );
}

/// Runs many seeds, and checks the percentiles of their deadlines too.
fn sweep(seeds: impl Iterator<Item = u64>) -> Vec<ProcedureOutcome> {
    let (mut outcomes, mut timings) = (Vec::new(), SweepTimings::default());
    for seed in seeds {
        let outcome = run(&Procedure::draw(seed));
        timings.add(seed, &outcome.timings);
        outcomes.push(outcome);
    }
    assert_eq!(timings.check(), [], "\n{timings}");
    outcomes
}

#[test]
#[ignore = "long"]
fn restarts_replacements_and_leaves_lose_no_write_and_finish() {
    let outcomes = sweep(1..=200);
    assert!(outcomes.iter().any(|it| it.successful_leaves > 0));
    assert!(outcomes.iter().any(|it| it.incomplete_leaves > 0));
}

#[test]
#[ignore = "long"]
fn restarted_seeds_are_never_ready_without_the_keys_of_their_cluster() {
    for seed in 1..=150 {
        run(&Procedure::draw_seed_restart(seed));
    }
}

/// Replay one with `simulate swarm --procedures --replay FILE`.
#[test]
#[ignore = "long"]
fn saved_procedures_pass() {
    for procedure in saved("") {
        run(&procedure);
    }
}

/// Each of these depends on one mechanism: a stream that misses the receiver's cursor, a delta that
/// has become mostly redundant, random loss on a long path, a dropped delta whose source is asked
/// again, compaction during a delta, a queue far longer than the probe timeout, a hand-over on a
/// saturated uplink, a fast source that loses datagrams, or a source that was paused.
#[test]
#[ignore = "long"]
fn procedures_that_strain_one_mechanism_finish_in_time() {
    for procedure in saved("one-mechanism-is-strained") {
        run_in_time(&procedure);
    }
}

#[cfg(feature = "encryption")]
#[test]
#[ignore = "long"]
fn procedures_lose_no_write_in_encrypted_clusters() {
    for seed in 1001..=1020 {
        run(&Procedure::draw(seed).encrypted());
    }
}

#[test]
fn a_procedure_is_deterministic_with_and_without_recording() {
    let procedure = Procedure::draw(2);
    let recorded = procedure.run(Recording::On);
    assert_eq!(run(&procedure).trace, recorded.trace);
    assert!(!recorded.lines.is_empty());
}

#[test]
#[ignore = "long"]
fn a_newcomer_on_a_slow_link_asks_one_source_at_a_time() {
    for procedure in saved("a-newcomer-asks-one-source") {
        run_in_time(&procedure);
    }
}

#[test]
#[ignore = "long"]
fn a_restarted_node_is_not_flooded_before_its_capabilities_are_known() {
    for procedure in saved("a-restarted-node-is-not-flooded") {
        run(&procedure);
    }
}

/// The writers push about ten times what their uplinks carry: twice over UDP, then over streams.
#[cfg(feature = "encryption")]
#[test]
#[ignore = "long"]
fn a_writer_that_floods_its_uplink_stays_up_and_its_replicas_advance() {
    for seed in [1_798_710_428, 1_798_710_476, 1_798_720_084] {
        run(&Procedure::draw_steady_writes(seed).encrypted());
    }
}

/// Two writers fetch from each other through stream queues of several seconds.
#[cfg(feature = "encryption")]
#[test]
#[ignore = "long"]
fn writers_that_flood_their_streams_read_each_others_writes() {
    let procedure = Procedure::draw_steady_writes(1_798_720_084).encrypted();
    for offset in [210, 212, 216, 225] {
        conformance::sim::with_seed_offset(offset, || run(&procedure));
    }
}

/// At 30 % loss, trials dismiss replicas in the middle of a step.
#[test]
#[ignore = "long"]
fn a_dismissed_replica_is_not_sent_its_whole_backlog_at_once() {
    let procedure = Procedure::draw_steady_writes(5);
    for offset in [2, 5, 6, 8] {
        conformance::sim::with_seed_offset(offset, || run(&procedure));
    }
}

/// Replay a seed with `simulate swarm --steady --seeds 1 --seed N --trace`.
#[test]
#[ignore = "long"]
fn replicas_keep_advancing_under_steady_writes_on_lossy_and_slow_links() {
    for seed in 1..=12 {
        run(&Procedure::draw_steady_writes(seed));
    }
    #[cfg(feature = "encryption")]
    // In the last three, a delta resumes after its session has lost its snapshot.
    for seed in (13..=16).chain([1051, 3059, 1_798_710_405]) {
        run(&Procedure::draw_steady_writes(seed).encrypted());
    }
}
