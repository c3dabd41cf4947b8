//! A fixed sample of random schedules over shared map replicas. The `map` binary runs any number.
//! With any one rule disabled, some schedule must fail.

use conformance::map::{
    Budget, CheckpointCoverage, Feature, Missing, Schedule, Score, Workload, explore,
};

use crate::regressions;

const SCHEDULES: u64 = 18_000;

fn assert_all_pass(schedules: impl Iterator<Item = Schedule>) {
    let score = Score::of(schedules, Missing::Nothing, true);
    assert!(score.failures.is_empty(), "{score}");
}

fn drawn() -> impl Iterator<Item = Schedule> {
    (1..=SCHEDULES).map(Schedule::draw)
}

#[test]
#[ignore = "long"]
fn replicas_converge_without_losing_or_resurrecting_writes() {
    assert_all_pass(drawn());
}

#[test]
#[ignore = "long"]
fn freeing_losers_and_collecting_part_of_the_tombstones_is_safe() {
    let reclaiming = drawn().filter(|it| it.features.contains(&Feature::Reclaim));
    assert_all_pass(reclaiming.take(15));
}

#[test]
#[ignore = "long"]
fn folding_changes_no_total() {
    assert_all_pass(regressions::schedules("folding"));
}

#[test]
#[ignore = "long"]
fn deltas_that_end_at_checkpoints_are_safe() {
    for (workload, count) in [
        (Workload::Writes, 2000),
        (Workload::Folds, 200),
        (Workload::Reverts, 200),
    ] {
        let mut seen = CheckpointCoverage::default();
        for mut schedule in drawn().filter(|it| it.workload == workload).take(count) {
            schedule.features.insert(Feature::Checkpoints);
            assert_eq!(seen.play(&schedule), None, "{schedule}");
        }
        let counts = [seen.steps, seen.steps_with_live_sets, seen.evictions];
        assert!(!counts.contains(&0), "{workload:?}: {seen:?}");
        // The other workloads write too little to reach these cases often.
        if workload == Workload::Writes {
            assert!(
                seen.steps_after_compaction > 0 && seen.fallbacks > 0,
                "{seen:?}"
            );
        }
    }
}

#[test]
#[ignore = "long"]
fn counters_and_expiry_are_exact_on_whole_nodes() {
    assert_all_pass(regressions::schedules("nodes-"));
    assert_all_pass((1..=200).map(|seed| Schedule::draw_with(seed, Some(Workload::Nodes))));
}

/// Replay a file with `map --replay FILE`.
#[test]
#[ignore = "long"]
fn schedules_that_once_failed_pass() {
    assert_all_pass(regressions::schedules(""));
}

/// Each rule has schedules that pass with all rules enabled. At least one must fail without it.
#[test]
#[ignore = "long"]
fn disabling_any_rule_makes_a_schedule_fail() {
    let files = Missing::ALL.map(|missing| (missing, missing.name()));
    for (missing, name) in files
        .into_iter()
        .chain([(Missing::Batches, "atomic-batches")])
    {
        let prefix = format!("without-{name}.");
        let fails = regressions::schedules(&prefix).any(|it| it.play(missing).is_some());
        assert!(fails, "without {name} nothing failed");
        assert_all_pass(regressions::schedules(&prefix));
    }
}

#[test]
#[ignore = "long"]
fn a_failing_schedule_is_printed_as_a_shorter_one_that_still_fails() {
    let writes = drawn().filter(|it| it.workload == Workload::Writes);
    let score = Score::of(writes, Missing::Lists, true);
    let (flaw, (_, shrunk)) = score.failures.first_key_value().unwrap();
    let mut read = Schedule::parse_lines(&shrunk.to_string())
        .unwrap()
        .remove(0);
    assert_eq!(read.play(Missing::Lists), Some(*flaw));
    read.max_steps = Some(read.max_steps.unwrap() - 1);
    assert_ne!(read.play(Missing::Lists), Some(*flaw));
}

/// Explores every state that three replicas reach with one write, delete, collection and crash, and
/// any deltas in between. `map --explore` takes larger budgets.
#[test]
#[ignore = "long"]
fn every_state_reachable_with_a_small_budget_is_correct() {
    let budget = Budget {
        writes: 1,
        deletes: 1,
        collections: 1,
        crashes: 1,
        burials: 0,
    };
    let explored = explore(budget, Missing::Nothing);
    assert_eq!(explored.failure, None, "{explored:?}");
    assert_eq!(explored.states, 10_548);
    let explored = explore(budget, Missing::Lists);
    assert!(explored.failure.is_some(), "without lists nothing failed");
}
