//! A fixed sample of random schedules over shared map replicas. The `map` binary runs any number.
//! With any one rule disabled, some schedule must fail.

use conformance::map::{
    BATCHES, Budget, CHECKPOINTS, CheckpointCoverage, EARLY_GC, EXPIRY, FOLDS, MEMBER_STATE,
    Missing, RECLAIM, RELAY, REPAIR, REVERTS, STEPS, STORE, Score, explore, play,
};

const SCHEDULES: u64 = 1_500;

/// The first seed of each kind of schedule.
const KINDS: [u64; 12] = [
    1,
    REPAIR,
    EARLY_GC,
    STORE,
    EXPIRY,
    STEPS,
    BATCHES,
    RECLAIM,
    MEMBER_STATE,
    RELAY,
    REVERTS,
    FOLDS,
];

#[test]
#[ignore = "long"]
fn replicas_converge_without_losing_or_resurrecting_writes() {
    for seed in KINDS {
        let tally = Score::of(seed, SCHEDULES, Missing::Nothing, true);
        assert!(
            tally.failures.is_empty(),
            "{tally}\ncargo run --release -p gossip-conformance --bin map -- --seed {seed} --schedules {SCHEDULES}"
        );
    }
}

#[test]
#[ignore = "long"]
fn freeing_losers_and_collecting_part_of_the_tombstones_is_safe() {
    let score = Score::of(RECLAIM, 15, Missing::Nothing, true);
    assert!(score.failures.is_empty(), "{score}");
}

#[test]
#[ignore = "long"]
fn folding_changes_no_total() {
    let score = Score::of(FOLDS, 40, Missing::Nothing, true);
    assert!(score.failures.is_empty(), "{score}");
}

#[test]
#[ignore = "long"]
fn deltas_that_end_at_checkpoints_are_safe() {
    for kind in KINDS {
        let mut seen = CheckpointCoverage::default();
        for seed in (CHECKPOINTS + kind..).take(200) {
            assert_eq!(seen.play(seed), None, "seed {seed}");
        }
        let counts = [seen.steps, seen.steps_with_live_sets, seen.evictions];
        assert!(!counts.contains(&0), "from seed {kind}: {seen:?}");
        // The other kinds write too little to reach these cases often.
        if (BATCHES..=RELAY).contains(&kind) {
            assert!(
                seen.steps_after_compaction > 0 && seen.fallbacks > 0,
                "from seed {kind}: {seen:?}"
            );
        }
    }
}

/// Rare schedules, grouped by the rule that they exercise.
#[test]
#[ignore = "long"]
fn schedules_that_once_failed_pass() {
    for seed in [
        // Fragments of different writes are not combined.
        23_466,
        // A write may replace a value of a batch through an inherited context alone.
        MEMBER_STATE + 12_477,
        // Writes that a forgotten log had replaced stay deleted everywhere.
        116_598,
        145_937,
        290_403,
        // The writes of a refused log do not escape their deletes.
        4_399,
        // A write does not conceal that its writer has collected a delete.
        2_632_623,
        // A rebuilt live set raises the GC watermarks that the delta has already sent.
        3_348_307,
        // Superseding a tombstone deletes neither later writes, nor writes of the same millisecond,
        // nor kept siblings.
        50_000_083,
        60_345_673,
        400_332_479,
        // Unpushed writes are dropped with the own log when a peer has pruned it.
        EXPIRY + 71_140,
        // A forgotten origin is not accepted again through a peer's older record of it.
        STEPS + 92_806,
        // A batch's value is replaced by a later write of its own writer.
        BATCHES + 36_278,
        BATCHES + 64_996,
        // A delta from a snapshot does not carry what the sender wrote afterwards.
        BATCHES + 42_566,
        // The repair of mixed branches ends, although one has replaced a write of an earlier log.
        REVERTS + 2_021,
        REVERTS + 2_229,
        // Other rare interleavings.
        151_410,
        606_308,
        979_703,
        REPAIR + 2_343,
        REPAIR + 2_968,
        REPAIR + 10_001_964,
        REPAIR + 10_005_830,
    ] {
        assert_eq!(play(seed, Missing::Nothing), None, "seed {seed}");
    }
}

/// Each rule has seeds that pass with all rules enabled. At least one must fail without that rule.
#[test]
#[ignore = "long"]
fn disabling_any_rule_makes_a_schedule_fail() {
    for (missing, seeds) in SEEDS {
        let fails = seeds.iter().any(|seed| play(*seed, missing).is_some());
        assert!(fails, "without {} nothing failed", missing.name());
        for seed in seeds {
            assert_eq!(play(*seed, Missing::Nothing), None, "seed {seed}");
        }
    }
}

const SEEDS: [(Missing, &[u64]); 12] = [
    (Missing::Lists, &[109, REPAIR + 155]),
    (Missing::AllOrigins, &[122, REPAIR + 155]),
    (Missing::Contexts, &[37, REPAIR + 108]),
    (Missing::Atomic, &[16, REPAIR + 40]),
    (Missing::Causal, &[21_506, REPAIR + 24_145]),
    (Missing::Gaps, &[46, REPAIR + 194]),
    (Missing::Names, &[122, REPAIR + 9_217]),
    (Missing::Graves, &[457, REPAIR + 221]),
    (Missing::Deaths, &[RELAY + 18]),
    (Missing::Batches, &[STORE + 46]),
    (Missing::Lives, &[STORE + 11]),
    (Missing::Batches, &[BATCHES, BATCHES + 1, BATCHES + 15]),
];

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
