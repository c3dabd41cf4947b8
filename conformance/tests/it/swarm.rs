//! A few dozen random clusters and the regression seeds. `simulate swarm` runs any number.

use core::time::Duration;

use conformance::invariant::Deadline;
use conformance::swarm::{Exploration, Plan, Recording, Trial};

const SEEDS: u64 = 40;

/// Regression seeds of `Plan::draw_milder` without streams of writes, by the property they guard.
const MILD_WITHOUT_STREAMS: [(&str, &[u64]); 4] = [
    (
        "removed members stay removed",
        &[709, 6808, 9457, 13_592, 15_003, 920_136],
    ),
    (
        "exchanges of many datagrams complete",
        &[13_198, 15_428, 20_485],
    ),
    ("values that expire together cause one event", &[1693]),
    ("a stale datagram does not end a map delta", &[3215]),
];

/// Regression seeds of `Plan::draw_milder`.
const MILD: [(&str, &[u64]); 7] = [
    (
        "an isolated datacenter causes no storm",
        &[9_000_911, 9_001_436],
    ),
    (
        "missing log entries and members are fetched",
        &[550, 9_002_250],
    ),
    ("every suspicion ends with an event", &[321_817, 9_801_811]),
    (
        "views settle with broken links",
        &[691, 1066, 1361, 2212, 303_701],
    ),
    (
        "dead members are reported down, never up",
        &[520, 608, 773, 301_431, 304_798],
    ),
    ("broadcasts survive wrong clocks", &[1107, 30_777, 30_798]),
    (
        "a corrected clock takes effect at once",
        &[3713, 312_499, 313_249],
    ),
];

/// Regression seeds of `Plan::draw`.
const BASE: [(&str, &[u64]); 7] = [
    (
        "membership recovers from wrong clocks",
        &[93, 701_768, 2_007_594, 3_001_211],
    ),
    (
        "writes with future stamps are not lost",
        &[165, 600_920, 702_928, 800_295, 901_963],
    ),
    (
        "replaced values stay replaced when clocks jump",
        &[
            400_310, 401_001, 403_281, 601_185, 602_307, 603_957, 1_001_167, 1_002_643,
        ],
    ),
    (
        "broadcasts survive wrong clocks",
        &[603_667, 901_711, 940_718, 942_450],
    ),
    (
        "dead members are never reported up",
        &[
            820_004, 831_395, 900_328, 920_923, 1_000_529, 1_002_224, 1_002_763,
        ],
    ),
    (
        "crashes are reported in time",
        &[1_003_020, 2_005_613, 3_000_837],
    ),
    (
        "writes are read in time",
        &[430_496, 600_808, 840_049, 901_540, 1_003_464, 2_000_075],
    ),
];

/// Regression seeds of `Trial::draw_on_plain_network`.
const TRIALS: [(&str, &[u64]); 4] = [
    ("one wrong clock erases no TTL value", &[4, 21, 23, 42, 102]),
    (
        "early tombstone collection keeps reads equal",
        &[32, 48, 116, 166],
    ),
    (
        "overfull maps are reported, and merge once there is space",
        &[80, 221],
    ),
    (
        "a clock that is ahead at the start loses no broadcast",
        &[779],
    ),
];

/// Regression seeds of `Trial::draw`.
const NETWORKS: [(&str, &[u64]); 3] = [
    ("queries are answered while a NAT rebinds quickly", &[213]),
    ("two per-peer NATs cause no storm of challenges", &[568]),
    (
        "dropped deltas cause no storm of requests",
        &[1_798_940_007],
    ),
];

fn seeds(groups: &[(&str, &'static [u64])]) -> Vec<u64> {
    groups
        .iter()
        .flat_map(|(_, seeds)| *seeds)
        .copied()
        .collect()
}

fn run(plan: &Plan, recording: Recording) -> Exploration {
    Trial::from(plan.clone()).run(recording)
}

/// Many regression seeds show their bug as a narrowly missed deadline, so no miss is tolerated.
fn assert_all_pass<T: Into<Trial>>(trials: impl IntoIterator<Item = T>) {
    for trial in trials.into_iter().map(T::into) {
        let (outcome, timings) = trial.run_timed(Recording::Off);
        if let Some(failure) = outcome.failure {
            panic!("{trial}\n{}", failure.describe(&trial.plan));
        }
        for (deadline, ratio) in timings.ratios() {
            assert!(ratio <= 1.0, "{trial}\n{deadline}: ratio {ratio}");
        }
    }
}

/// Replay one with `simulate swarm --base --seeds 1 --seed N`.
#[test]
#[ignore = "long"]
fn random_clusters_converge_under_random_faults() {
    assert_all_pass((1..=SEEDS).chain(seeds(&BASE)).map(Plan::draw));
    assert_all_pass(seeds(&MILD).into_iter().map(Plan::draw_milder));
    let plans = seeds(&MILD_WITHOUT_STREAMS)
        .into_iter()
        .map(Plan::draw_milder);
    assert_all_pass(plans.map(|plan| plan.without_many_writes()));
}

/// Replay one with `simulate swarm --seeds 1 --seed N`.
#[test]
#[ignore = "long"]
fn invariants_hold_with_extreme_settings_full_maps_and_wrong_clocks() {
    assert_all_pass((1..=SEEDS / 2).chain(seeds(&NETWORKS)).map(Trial::draw));
    assert_all_pass(seeds(&TRIALS).into_iter().map(Trial::draw_on_plain_network));
}

/// Replay one with `simulate swarm --topologies --seeds 1 --seed N`. Seeds from 60,000 on draw every
/// dimension of a trial.
#[test]
#[ignore = "long"]
fn invariants_hold_in_the_topologies_of_the_manual() {
    assert_all_pass((60_000..60_030).map(Trial::draw_with_topology));
}

/// The member restarts with a clock that is weeks behind, so its new generation is the earlier one.
#[test]
#[ignore = "long"]
fn a_member_behind_gateways_outlives_the_tombstone_of_a_later_generation() {
    assert_all_pass([Trial::draw_with_topology(1_799_301_199)]);
}

#[cfg(feature = "encryption")]
#[test]
#[ignore = "long"]
fn random_encrypted_clusters_converge() {
    let regressions = seeds(&[
        (
            "a datagram for an earlier generation is no answer",
            &[81, 127, 208, 252, 372],
        ),
        ("the clock of a removed member is forgotten", &[257]),
        ("probes wait for slow answers", &[1066]),
    ]);
    assert_all_pass(
        (1..=20)
            .chain(regressions)
            .map(Plan::draw)
            .map(Plan::encrypted),
    );
    assert_all_pass((21..=25).map(Trial::draw).map(Trial::encrypted));
    // A node that is not a bridge follows its bridge when the bridge withdraws or loses a vote.
    assert_all_pass([Trial::draw(1964).encrypted()]);
    // A covering tombstone exposes no part of the batch that has won.
    assert_all_pass([Trial::draw(20_149).encrypted()]);
    // Neither a window of four samples nor overtaken heartbeats delay crash detection.
    assert_all_pass([Trial::draw(31_382).encrypted()]);
}

#[test]
#[ignore = "long"]
fn invariants_hold_when_hosts_sleep() {
    use conformance::sim::{Action, HostId};

    let has_sleep = |trial: &Trial| {
        let script = trial.plan.script();
        let pauses = |n| {
            script
                .iter()
                .any(|(_, it)| *it == Action::Pause(HostId::new(n)))
        };
        (0..)
            .zip(&trial.hosts)
            .any(|(n, it)| it.sleeps && pauses(n))
    };
    let small = (40_000..41_000)
        .map(Trial::draw)
        .map(Trial::with_full_builds)
        .filter(|it| it.plan.hosts <= 4);
    let trials: Vec<_> = small.filter(has_sleep).take(4).collect();
    assert_eq!(trials.len(), 4);
    assert_all_pass(trials);
}

#[test]
#[ignore = "long"]
fn member_state_is_read_whole_and_ends_with_its_owner() {
    assert_all_pass((30_000..30_010).map(Trial::draw));
    // A delete also reaches the replicas that still read a value which the owner has erased.
    assert_all_pass([30_479, 30_540].map(Trial::draw));
}

#[test]
#[ignore = "long"]
fn a_plan_is_deterministic_with_and_without_recording() {
    for seed in [3, 7] {
        let plan = Plan::draw(seed);
        let once = run(&plan, Recording::Off);
        let again = run(&plan, Recording::On);
        assert_eq!(once.trace, again.trace);
        assert_eq!(once.steps, again.steps);
        assert!(!again.lines.is_empty());
    }
}

/// The plans with a sustained write load that has a push latency bound.
fn plans_with_pushed_streams() -> impl Iterator<Item = Plan> {
    let plans = (1..).map(Plan::draw);
    plans.filter(|plan| plan.sustained.as_ref().is_some_and(|s| s.soon.is_some()))
}

#[test]
#[ignore = "long"]
fn random_clusters_keep_up_with_streams_of_writes() {
    assert_all_pass(plans_with_pushed_streams().take(6));
}

#[test]
#[ignore = "long"]
fn a_late_crash_detection_is_caught() {
    let mut plan = Plan::draw(1);
    let (_, timings) = Trial::from(plan.clone()).run_timed(Recording::Off);
    let ratio = timings.ratio(Deadline::CrashDetection).unwrap();
    let crash = plan.last_death.as_mut().expect("all have one");
    crash.bound = crash.bound.mul_f64(ratio / 2.0);
    let (outcome, timings) = Trial::from(plan.clone()).run_timed(Recording::Off);
    assert_eq!(outcome.failure, None);
    assert!(timings.ratio(Deadline::CrashDetection) > Some(1.0));

    plan.last_death.as_mut().expect("all have one").bound /= Deadline::MAX_RATIO;
    let failure = run(&plan, Recording::Off).failure;
    let failure = failure.map(|failure| failure.describe(&plan));
    assert!(failure.is_some_and(|words| words.contains("has not reported")));
}

#[test]
#[ignore = "long"]
fn crashes_are_detected_while_observers_are_impaired() {
    assert_all_pass((50_000..50_200).step_by(10).map(Trial::draw));
    // A node refuses the logs of the observers, and pausing members keep raising its loss estimate.
    assert_all_pass([Trial::draw(1_798_923_560)]);
}

#[test]
#[ignore = "long"]
fn a_crash_that_no_impaired_observer_votes_on_is_caught() {
    let mut trial = Trial::draw(50_000);
    trial.plan.config.acceptable_pause = 60.0;
    let failure = trial.run(Recording::Off).failure;
    let failure = failure.map(|failure| failure.describe(&trial.plan));
    assert!(failure.is_some_and(|words| words.contains("has not reported")));
}

#[test]
#[ignore = "long"]
fn late_writes_are_caught() {
    let mut plan = plans_with_pushed_streams()
        .next()
        .expect("some plan has one");
    let fails = |plan: &Plan| {
        let failure = run(plan, Recording::Off).failure;
        failure
            .map(|failure| failure.describe(plan))
            .unwrap_or_default()
    };
    let sustained = plan.sustained.as_mut().expect("the plan has a write load");
    sustained.soon = Some(Duration::ZERO);
    assert!(fails(&plan).contains("p90 replication latency"));
    let sustained = plan.sustained.as_mut().expect("the plan has a write load");
    sustained.bound = Duration::ZERO;
    assert!(fails(&plan).contains("has not read a write"));
}

/// Three of five nodes crash, and one survivor leaves and rejoins. The other survivor lists a
/// crashed member as up, because the only vote against it came from the rejoined node's previous
/// incarnation.
#[test]
#[ignore = "long"]
fn a_crashed_member_is_not_reported_up_by_its_only_voter_after_a_rejoin() {
    assert_all_pass([Plan::draw_milder(1529).only(&[13, 4])]);
}

/// A node hears a restarted member of its dead datacenter before it learns of the restart.
#[test]
#[ignore = "long"]
fn a_restarted_member_does_not_vouch_for_others_with_its_previous_uptime() {
    assert_all_pass([Trial::draw(1_798_628_959_001_787)
        .without_sleep()
        .with_full_builds()]);
}

#[test]
#[ignore = "long"]
fn a_delete_counts_as_the_last_write_although_a_covering_tombstone_follows_it() {
    assert_all_pass([Trial::draw(1_798_631_607_001_552)
        .without_sleep()
        .with_full_builds()]);
}
