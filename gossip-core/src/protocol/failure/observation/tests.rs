use super::*;
use crate::api::config::PhiModel;

const SECOND: Duration = Duration::from_secs(1);

fn detector() -> Detector {
    Detector::new(PhiModel::StudentT, 64, 6.0, 8.0, SECOND, 0.1, 1.4)
}

fn at(seconds: f64) -> Instant {
    Instant::from_origin(Duration::from_secs_f64(seconds))
}

/// An observation after `beats` heartbeats, one a second.
fn after(beats: u32) -> Observation {
    let id = NodeId::from_u64(1);
    let mut observation = Observation::new(id, Generation::ZERO, 64, &detector(), Instant::ORIGIN);
    for n in 0..beats {
        beat(&mut observation, f64::from(n), u64::from(n) + 1);
    }
    observation
}

/// Delivers a heartbeat, first as evidence of liveness and then as a sample.
fn beat(observation: &mut Observation, seconds: f64, counter: u64) -> (LivenessChange, Beat) {
    let change = observation.shows_hearing(at(seconds));
    (
        change,
        observation.heartbeat(at(seconds), counter, &detector()),
    )
}

/// When the member becomes suspect if it stays silent.
fn suspicion(observation: &Observation) -> Instant {
    observation.crosses(observation.thresholds.suspect)
}

/// Takes steps until none is due any more. Returns each step and its time.
fn run(observation: &mut Observation) -> std::vec::Vec<(Due, Instant)> {
    let mut log = std::vec::Vec::new();
    while let Some(now) = observation.deadline() {
        let due = observation.take_step(now, 5, false);
        log.push((due, now));
    }
    log
}

#[test]
fn a_silent_neighbour_is_suspected_probed_and_found_silent() {
    let mut observation = after(70);
    let log = run(&mut observation);
    let dues: std::vec::Vec<_> = log
        .iter()
        .map(|(due, _)| *due)
        .filter(|due| *due != Due::Nothing)
        .collect();
    assert_eq!(
        dues,
        [
            Due::Ping,
            Due::Suspected,
            Due::Ping,
            Due::Ping,
            Due::Ping,
            Due::Ping,
            Due::Silent
        ]
    );
    let silence = log.last().unwrap().1 - at(69.0);
    assert!(silence < Duration::from_millis(3600), "{silence:?}");
}

#[test]
fn a_jump_of_the_heartbeat_counter_is_not_counted_as_loss() {
    let mut observation = after(70);
    let silence = suspicion(&observation) - at(69.0);
    assert_eq!(beat(&mut observation, 69.5, u64::MAX).1, Beat::Jumped);
    assert_eq!(beat(&mut observation, 70.0, 71).1, Beat::Jumped);
    assert_eq!(beat(&mut observation, 71.0, 72).1, Beat::Counted(1));
    assert_eq!(observation.missing(at(72.0), Duration::from_secs(1)), 0);
    assert_eq!(
        suspicion(&observation) - at(71.0),
        silence,
        "it is not an interval sample"
    );
    assert_eq!(beat(&mut observation, 500.0, 501).1, Beat::Jumped);
    // A smaller forged jump also lasts only until the next heartbeat.
    assert_eq!(beat(&mut observation, 500.5, 501 + 62).1, Beat::Counted(62));
    assert_eq!(beat(&mut observation, 501.0, 502).1, Beat::Jumped);
    assert_eq!(observation.missing(at(502.0), Duration::from_secs(1)), 0);
}

#[test]
fn after_one_lost_heartbeat_the_member_is_pinged_and_not_suspected() {
    let mut observation = after(70);
    assert!(observation.deadline().unwrap() > at(70.3));
    assert_eq!(observation.take_step(at(70.5), 5, false), Due::Ping);
    assert_eq!(
        observation.take_step(at(71.1), 5, false),
        Due::Nothing,
        "it is pinged once"
    );
    observation.shows_hearing(at(71.1));
    assert!(observation.deadline().unwrap() > at(72.3));
}

#[test]
fn late_pings_are_sent_together_only_to_a_down_member() {
    for (is_down, pings) in [(false, 1), (true, 4)] {
        let mut observation = after(70);
        let suspected = suspicion(&observation);
        observation.take_step(suspected, 5, is_down);
        let due = observation.take_step(suspected, 5, is_down);
        assert_eq!(due, Due::Suspected);
        let late = suspected + 3 * SECOND;
        let steps: [Due; 6] = core::array::from_fn(|_| observation.take_step(late, 5, is_down));
        assert_eq!(steps.iter().filter(|due| **due == Due::Ping).count(), pings);
        assert_eq!(steps[5], Due::Nothing, "answers may come");
    }
}

#[test]
fn an_answer_ends_the_suspicion_and_is_not_sampled() {
    let mut observation = after(70);
    let suspected = suspicion(&observation);
    assert_eq!(observation.take_step(suspected, 5, false), Due::Ping);
    assert_eq!(observation.take_step(suspected, 5, false), Due::Suspected);
    assert_eq!(
        observation.shows_hearing(suspected),
        LivenessChange::Cleared
    );
    assert!(!observation.is_suspect());
    assert!(suspicion(&observation) > suspected);
}

#[test]
fn a_repeated_or_reordered_heartbeat_is_not_sampled() {
    let mut observation = after(70);
    for repeated in [70, 68] {
        assert_eq!(beat(&mut observation, 72.0, repeated).1, Beat::Repeated);
    }
    assert_eq!(beat(&mut observation, 72.0, 73).1, Beat::Counted(3));
}

#[test]
fn the_outage_of_a_recovered_member_is_not_sampled() {
    let mut observation = after(70);
    run(&mut observation);
    assert!(observation.is_silent());
    assert_eq!(
        beat(&mut observation, 500.0, 71),
        (LivenessChange::Revived, Beat::Counted(1))
    );
    beat(&mut observation, 501.0, 72);
    let detected = suspicion(&observation) - at(501.0);
    assert!(detected < 3 * SECOND, "{detected:?}");
}

/// Counting half a minute of heartbeats as lost would raise the loss tolerance by many intervals.
#[test]
fn heartbeats_that_are_missing_in_an_outage_do_not_count_as_lost() {
    let mut observation = after(70);
    let silence = |o: &Observation| o.crosses(o.thresholds.convict) - o.silent_from;
    let before = silence(&observation);
    run(&mut observation);
    assert!(observation.is_silent());
    let counted = (LivenessChange::Revived, Beat::Counted(1));
    assert_eq!(beat(&mut observation, 109.0, 110), counted);
    assert_eq!(silence(&observation), before);
    let counted = beat(&mut observation, 112.0, 113).1;
    assert_eq!(counted, Beat::Counted(3), "the next ones do");
}

/// Otherwise the loss estimate would grow without bound, until silence was no longer evidence.
#[test]
fn long_absence_of_heartbeats_is_not_loss() {
    let mut observation = after(70);
    let missing_at = |seconds: u32| {
        let now = at(f64::from(seconds));
        assert_eq!(observation.shows_hearing(now), LivenessChange::None);
        observation.missing(now, SECOND)
    };
    assert_eq!([73, 133, 134, 300].map(missing_at), [3, 63, 0, 0]);
}

#[test]
fn a_local_pause_does_not_count_as_the_neighbours_silence() {
    let mut observation = after(70);
    let before = observation.thresholds.convict;
    observation.skip_sample(at(100.0), SECOND);
    observation.discount_pause(at(100.0), Duration::from_secs(30), SECOND);
    assert!(
        suspicion(&observation) >= at(102.0),
        "the neighbour has time to be heard"
    );
    for (n, counter) in (71..=100).enumerate() {
        beat(
            &mut observation,
            100.0 + f64::from(u32::try_from(n).unwrap()) / 1000.0,
            counter,
        );
    }
    assert_eq!(
        observation.thresholds.convict, before,
        "heartbeats that had queued up are no samples"
    );
    beat(&mut observation, 101.0, 101);
    beat(&mut observation, 102.0, 102);
    assert!(suspicion(&observation) < at(105.5));
}

/// In a small cluster, a node that cannot receive keeps sending to every other node.
#[test]
fn one_way_traffic_delays_suspicion_temporarily() {
    let mut observation = after(70);
    observation.sends(at(71.0), at(60.0));
    assert_eq!(observation.silent_from, at(71.0));
    observation.sends(at(72.0), at(70.5));
    assert_eq!(
        observation.silent_from,
        at(71.0),
        "its last proof of reception is older"
    );
    observation.shows_hearing(at(73.0));
    observation.sends(at(74.0), at(70.5));
    assert_eq!(observation.silent_from, at(74.0));
}

#[test]
fn loss_is_tolerated_and_does_not_count_as_jitter() {
    let regular = after(70);
    let mut lossy = after(0);
    for n in (0..140_u32).filter(|n| n % 3 != 1) {
        beat(&mut lossy, f64::from(n), u64::from(n) + 1);
    }
    assert_eq!(lossy.thresholds.convict, regular.thresholds.convict);
    let silence = |o: &Observation| o.crosses(o.thresholds.convict) - o.silent_from;
    let more = silence(&lossy).saturating_sub(silence(&regular));
    // At 33 % loss, a run of four has a probability of about 1 %: 4.2 s, less the pause.
    assert!((2.6..2.9).contains(&more.as_secs_f64()), "{more:?}");
    let phi = |o: &Observation| o.phi(&detector(), o.silent_from + silence(o));
    assert!((phi(&lossy) - phi(&regular)).abs() < 1e-6);
}

#[test]
fn flapping_doubles_timeouts_temporarily() {
    let mut observation = after(70);
    let silence = |o: &Observation| suspicion(o) - o.silent_from;
    let plain = silence(&observation);
    let until = at(100.0);
    let damping = Damping {
        max_timeout: Duration::MAX,
        doublings: 2,
        shared_doublings: 2,
        until,
    };
    observation.damp(damping);
    assert_eq!(silence(&observation), plain.saturating_mul(4));
    observation.shows_hearing(until);
    assert_eq!(silence(&observation), plain);
    observation.damp(Damping {
        doublings: 40,
        shared_doublings: 40,
        until: at(1000.0),
        ..damping
    });
    assert_eq!(silence(&observation), plain.saturating_mul(4), "bounded");
    for (max_timeout, expected) in [(plain + SECOND, plain + SECOND), (SECOND, plain)] {
        observation.damp(Damping {
            until: at(1000.0),
            max_timeout,
            ..damping
        });
        assert_eq!(silence(&observation), expected);
    }
}

#[test]
fn failure_is_suspected_within_sixteen_intervals_on_any_link() {
    for (lost, seconds) in [(0, 8..9), (3, 12..16)] {
        let mut observation = after(0);
        let mut now = 0.0;
        for n in 1..200 {
            now += if n % 2 == 0 { 1.0 } else { 60.0 };
            beat(&mut observation, now, n * (lost + 1));
        }
        let silence = suspicion(&observation) - at(now);
        assert!(seconds.contains(&silence.as_secs()), "{silence:?}");
    }
}

#[test]
fn a_reciprocal_ping_leaves_the_usual_time_to_a_member_that_only_data_kept_alive() {
    let mut observation = after(100);
    for second in 100..120 {
        observation.sends(at(second.into()), at(90.0));
    }
    observation.on_reciprocal_ping(at(120.0));
    let Thresholds {
        overdue, suspect, ..
    } = observation.thresholds;
    assert_eq!(suspicion(&observation), at(120.0) - overdue + suspect);
}

#[test]
fn no_message_counts_after_a_reciprocal_ping_until_the_member_hears_again() {
    let mut observation = after(100);
    let usual = suspicion(&observation);
    observation.on_reciprocal_ping(at(100.0));
    observation.sends(at(100.0), at(90.0));
    assert_eq!(suspicion(&observation), usual);
    observation.shows_hearing(at(101.0));
    observation.sends(at(102.0), at(90.0));
    assert_eq!(suspicion(&observation), usual + 3 * SECOND);
}

#[test]
fn a_second_pause_counts_as_silence_but_leaves_time_for_a_ping() {
    let mut observation = after(100);
    for resumed in [104.0, 108.6] {
        observation.discount_pause(at(resumed), 4 * SECOND, SECOND);
        observation.skip_sample(at(resumed), SECOND);
    }
    assert_eq!(suspicion(&observation), at(108.6) + SECOND / 2);
}
