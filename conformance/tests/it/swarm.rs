//! A few dozen random trials, and the saved ones. `simulate swarm` runs any number.

use core::time::Duration;

use conformance::invariant::{Deadline, SweepTimings, Timings};
use conformance::sim::HostId;
use conformance::swarm::{Liveness, Recording, Trial, What};

use crate::regressions;

fn run(trial: &Trial) -> Timings {
    let (outcome, timings) = trial.run_timed(Recording::Off);
    if let Some(failure) = outcome.failure {
        panic!("{trial}\n{}", failure.describe(trial));
    }
    timings
}

/// Many saved trials show their bug as a narrowly missed deadline, so no miss is tolerated.
fn assert_saved_pass(prefix: &str) {
    for trial in regressions::load::<Trial>("trials", prefix) {
        for (deadline, ratio) in run(&trial).ratios() {
            assert!(ratio <= 1.0, "{trial}\n{deadline}: ratio {ratio}");
        }
    }
}

/// Runs drawn trials, and checks the percentiles of their deadlines too.
fn sweep(trials: impl Iterator<Item = Trial>) {
    let mut timings = SweepTimings::default();
    for trial in trials {
        timings.add(trial.seed, &run(&trial));
    }
    assert_eq!(timings.check(), [], "\n{timings}");
}

/// The drawn trials that have every check. Their seeds differ from those of the plain sweep.
fn bounded_trials() -> impl Iterator<Item = Trial> {
    let trials = (1000..).map(Trial::draw);
    trials.filter(|it| it.liveness == Liveness::Bounded)
}

fn describe_failure(trial: &Trial) -> String {
    let failure = trial.run(Recording::Off).failure;
    failure.map(|it| it.describe(trial)).unwrap_or_default()
}

/// Replay one with `simulate swarm --replay FILE`.
#[test]
#[ignore = "long"]
fn saved_trials_pass() {
    assert_saved_pass("");
}

/// Replay one with `simulate swarm --seeds 1 --seed N`.
#[test]
#[ignore = "long"]
fn random_clusters_converge_under_random_faults() {
    sweep((1..=40).map(Trial::draw));
}

#[test]
#[ignore = "long"]
fn invariants_hold_behind_gateways() {
    let trials = bounded_trials().filter(|it| it.topology.has_firewall());
    sweep(trials.take(15));
}

/// The member restarts with a clock that is weeks behind, so its new generation is the earlier one.
#[test]
#[ignore = "long"]
fn a_member_behind_gateways_outlives_the_tombstone_of_a_later_generation() {
    assert_saved_pass("a-member-outlives-the-tombstone");
}

/// A newcomer learns that a member is down, and is paused before it votes. Meanwhile the only voter
/// restarts.
#[test]
fn a_down_member_is_not_reported_up_when_its_only_voter_restarts() {
    assert_saved_pass("a-down-member-is-not-reported-up");
}

#[cfg(feature = "encryption")]
#[test]
#[ignore = "long"]
fn random_encrypted_clusters_converge() {
    sweep((101..=125).map(Trial::draw).map(Trial::encrypted));
}

#[test]
#[ignore = "long"]
fn invariants_hold_when_hosts_sleep() {
    let small = bounded_trials().filter(|it| it.hosts <= 4);
    sweep(small.filter(has_sleep).take(4));
}

fn has_sleep(trial: &Trial) -> bool {
    trial.episodes.iter().any(|episode| match episode.what {
        What::Pause(paused) => {
            let mut hosts = (0..).map(HostId::new).zip(&trial.host_settings);
            hosts.any(|(host, own)| host == paused && own.sleeps)
        }
        _ => false,
    })
}

#[test]
#[ignore = "long"]
fn member_state_is_read_whole_and_ends_with_its_owner() {
    let has_state = |trial: &Trial| {
        let mut episodes = trial.episodes.iter();
        episodes.any(|it| matches!(it.what, What::State(..)))
    };
    sweep(bounded_trials().filter(has_state).take(10));
}

#[test]
#[ignore = "long"]
fn a_trial_is_deterministic_with_and_without_recording() {
    for trial in [3, 7].map(Trial::draw) {
        let once = trial.run(Recording::Off);
        let again = trial.run(Recording::On);
        assert_eq!(once.trace, again.trace);
        assert_eq!(once.steps, again.steps);
        assert!(!again.lines.is_empty());
    }
}

/// The trials with a sustained write load that has a push latency bound.
fn trials_with_pushed_streams() -> impl Iterator<Item = Trial> {
    bounded_trials().filter(|it| it.sustained.as_ref().is_some_and(|s| s.soon.is_some()))
}

#[test]
#[ignore = "long"]
fn random_clusters_keep_up_with_streams_of_writes() {
    sweep(trials_with_pushed_streams().take(6));
}

#[test]
#[ignore = "long"]
fn a_late_crash_detection_is_caught() {
    let mut trial = regressions::load::<Trial>("trials", "views-converge-1.")
        .next()
        .unwrap();
    let ratio = run(&trial).ratio(Deadline::CrashDetection).unwrap();
    let crash = trial.last_death.as_mut().unwrap();
    crash.bound = crash.bound.mul_f64(ratio / 2.0);
    assert!(run(&trial).ratio(Deadline::CrashDetection) > Some(1.0));

    trial.last_death.as_mut().unwrap().bound /= Deadline::MAX_RATIO;
    assert!(describe_failure(&trial).contains("has not reported"));
}

#[test]
#[ignore = "long"]
fn crashes_are_detected_while_observers_are_impaired() {
    sweep(bounded_trials().filter(Trial::has_impairments).take(20));
}

#[test]
#[ignore = "long"]
fn a_crash_that_no_impaired_observer_votes_on_is_caught() {
    let mut trial = bounded_trials().find(Trial::has_impairments).unwrap();
    trial.config.acceptable_pause = 60.0;
    trial.config.trust_refusals = false;
    assert!(describe_failure(&trial).contains("has not reported"));
}

#[test]
#[ignore = "long"]
fn late_writes_are_caught() {
    let mut saved = regressions::load::<Trial>("trials", "writes-are-read-in-time-840049");
    let mut trial = saved.next().unwrap();
    trial.sustained.as_mut().unwrap().soon = Some(Duration::ZERO);
    assert!(describe_failure(&trial).contains("p90 replication latency"));
    trial.sustained.as_mut().unwrap().bound = Duration::ZERO;
    assert!(describe_failure(&trial).contains("has not read a write"));
}

/// Three of five nodes crash, and one survivor leaves and rejoins. The other survivor lists a
/// crashed member as up, because the only vote against it came from the rejoined node's previous
/// incarnation.
#[test]
#[ignore = "long"]
fn a_crashed_member_is_not_reported_up_by_its_only_voter_after_a_rejoin() {
    assert_saved_pass("a-rejoined-voter");
}
