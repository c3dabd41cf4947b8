use std::vec::Vec;

use proptest::prelude::*;

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const MODELS: [PhiModel; 3] = [PhiModel::StudentT, PhiModel::Normal, PhiModel::Exponential];

fn detector(model: PhiModel, acceptable_pause: f64) -> Detector {
    Detector::new(model, 64, 6.0, 8.0, SECOND, 0.1, acceptable_pause)
}

/// The defaults of `Config::lan()`.
fn lan(model: PhiModel) -> Detector {
    detector(model, 1.4)
}

fn window(intervals: impl IntoIterator<Item = Duration>) -> Window {
    let mut window = Window::new(64);
    for interval in intervals {
        window.push(interval);
    }
    window
}

/// The window after heartbeats at these milliseconds.
fn observed(heartbeats: &[u64]) -> Window {
    window(
        heartbeats
            .windows(2)
            .map(|pair| Duration::from_millis(pair[1] - pair[0])),
    )
}

/// The conviction deadlines in seconds after the first 0, 1, 2, ... of these intervals in
/// milliseconds.
fn deadlines(detector: &Detector, intervals: &[u64]) -> Vec<f64> {
    (0..=intervals.len())
        .map(|seen| {
            let seen = intervals[..seen].iter().copied();
            let window = window(seen.map(Duration::from_millis));
            detector.thresholds(&window).convict.as_secs_f64()
        })
        .collect()
}

const STABLE: [u64; 10] = [0, 1000, 2000, 3000, 4000, 5000, 6000, 7000, 8000, 9000];
const VARIABLE: [u64; 9] = [0, 1200, 2800, 3500, 5100, 6800, 7300, 9000, 10_500];

#[test]
fn the_same_heartbeat_gap_marks_a_member_down_only_on_a_stable_link() {
    let detector = detector(PhiModel::StudentT, 0.0);
    let stable = observed(&STABLE);
    let variable = observed(&VARIABLE);
    assert_eq!((stable.len(), stable.mean()), (9, 1.0));
    assert_eq!((variable.len(), variable.mean()), (8, 1.3125));

    let phi = |window, millis| detector.phi(window, Duration::from_millis(millis));
    for (window, now, last, expected, dead) in [
        (&stable, 11_000, 9_000, 5.2, false),
        (&stable, 13_000, 9_000, 8.9, true),
        (&variable, 15_000, 10_500, 3.7, false),
        (&stable, 13_500, 9_000, 9.4, true),
    ] {
        let silence = now - last;
        let phi = phi(window, silence);
        assert!((phi - expected).abs() <= 0.05, "{silence} ms: {phi}");
        let overdue = detector.thresholds(window).convict <= Duration::from_millis(silence);
        assert_eq!(overdue, dead, "{silence} ms: {phi}");
    }
}

#[test]
fn normal_model_gives_much_higher_phi() {
    let detector = detector(PhiModel::Normal, 0.0);
    let phi = detector.phi(&observed(&STABLE), Duration::from_secs(2));
    assert!(phi > 20.0, "{phi}");
}

#[test]
fn before_the_first_sample_the_prior_decides() {
    for (model, suspect, convict) in [(PhiModel::StudentT, 3.9, 4.4), (PhiModel::Normal, 4.9, 5.4)]
    {
        let (detector, empty) = (lan(model), Window::new(64));
        let (s, c) = (
            detector.thresholds(&empty).suspect.as_secs_f64(),
            detector.thresholds(&empty).convict.as_secs_f64(),
        );
        assert!((s - suspect).abs() < 0.1, "{model:?}: suspect {s}");
        assert!((c - convict).abs() < 0.1, "{model:?}: convict {c}");
    }
}

#[test]
fn the_failure_deadline_never_grows_while_heartbeats_are_regular() {
    for model in MODELS {
        let deadlines = deadlines(&lan(model), &[1000; 64]);
        for (n, pair) in deadlines.windows(2).enumerate() {
            assert!(pair[1] <= pair[0] + 1e-9, "{model:?} at {n}: {pair:?}");
        }
        let last = deadlines[64];
        if model != PhiModel::Exponential {
            assert!((2.9..3.2).contains(&last), "{model:?}: {last}");
        }
    }
}

#[test]
fn the_first_samples_take_over_from_the_prior_without_a_jump() {
    // The link jitters by half its interval. The deadline may follow the samples. But the eighth
    // sample, which ends the prior, moves the deadline no more than a typical one before it.
    let intervals: Vec<u64> = VARIABLE.windows(2).map(|p| p[1] - p[0]).collect();
    let deadlines = deadlines(&lan(PhiModel::StudentT), &intervals);
    let steps: Vec<f64> = deadlines.windows(2).map(|p| p[1] - p[0]).collect();
    let largest = steps[..7].iter().copied().fold(0.0, f64::max);
    assert!(steps[7].abs() <= largest, "{deadlines:?}");
}

#[test]
fn one_lost_heartbeat_causes_no_suspicion() {
    for model in MODELS {
        let detector = lan(model);
        for n in 0..=64 {
            let window = window(core::iter::repeat_n(SECOND, n));
            let silence = Duration::from_millis(2300);
            assert!(detector.phi(&window, silence) < 6.0, "{model:?} {n}");
            assert!(detector.thresholds(&window).suspect > silence);
        }
    }
}

#[test]
fn phi_is_near_zero_within_the_acceptable_pause() {
    for model in MODELS {
        let phi = lan(model).phi(&window([SECOND; 20]), Duration::from_millis(1400));
        assert!((0.0..1e-6).contains(&phi), "{model:?}: {phi}");
    }
}

#[test]
fn the_prior_ends_when_a_small_window_is_full() {
    for model in MODELS {
        let expected = lan(model).thresholds(&window([SECOND; 8])).convict;
        for capacity in 4..8 {
            let detector = Detector::new(model, capacity, 6.0, 8.0, SECOND, 0.1, 1.4);
            let mut window = Window::new(capacity);
            (0..capacity).for_each(|_| window.push(SECOND));
            let deadline = detector.thresholds(&window).convict;
            assert_eq!(deadline, expected, "{model:?} with {capacity} samples");
        }
    }
}

#[test]
fn a_small_window_has_the_margin_of_eight_samples() {
    let detector = Detector::new(PhiModel::StudentT, 4, 6.0, 8.0, SECOND, 0.1, 1.4);
    let mut window = Window::new(4);
    for _ in 0..10 {
        window.push(SECOND);
    }
    assert_eq!(window.len(), 4);
    let deadline = detector.thresholds(&window).convict.as_secs_f64();
    assert!((4.39..4.41).contains(&deadline), "{deadline}");
}

/// A detector of any valid configuration, with its two thresholds and an empty window.
fn any_detector() -> impl Strategy<Value = (Detector, f64, f64, Window)> {
    (
        prop::sample::select(&MODELS[..]),
        4..=64_u8,
        1.0..16.0,
        0.0..=1.0,
        10..=60_000_u64,
        0.01..=1.0,
        0.0..=60.0,
    )
        .prop_map(
            |(model, window, convict, part, interval, deviation_floor, pause)| {
                let suspect = 1.0 + part * (convict - 1.0);
                let interval = Duration::from_millis(interval);
                let detector = Detector::new(
                    model,
                    window,
                    suspect,
                    convict,
                    interval,
                    deviation_floor,
                    pause,
                );
                (detector, suspect, convict, Window::new(window))
            },
        )
}

fn any_intervals(max: usize) -> impl Strategy<Value = Vec<Duration>> {
    let interval = (1..200_000_u64).prop_map(Duration::from_millis);
    prop::collection::vec(interval, 0..=max)
}

proptest! {
    #[test]
    fn phi_at_a_deadline_is_its_threshold_unless_capped(
        (detector, suspect, convict, mut window) in any_detector(),
        intervals in any_intervals(80),
    ) {
        intervals.into_iter().for_each(|interval| window.push(interval));
        let longest = detector.pause + detector.max_silence(&detector.estimate(&window));
        for (silence, phi_there) in [
            (detector.thresholds(&window).suspect, suspect),
            (detector.thresholds(&window).convict, convict),
        ] {
            let phi = detector.phi(&window, silence);
            if silence.as_secs_f64() < longest - 1e-9 {
                // A deadline is rounded to a nanosecond.
                prop_assert!((phi - phi_there).abs() < 1e-4, "{phi} for {phi_there}");
            } else {
                prop_assert!(phi < phi_there + 1e-4, "{phi} for {phi_there}");
            }
        }
    }

    #[test]
    fn regular_sample_never_delays_the_deadline_under_the_prior(
        model in prop::sample::select(&MODELS[..]),
        intervals in any_intervals(7),
    ) {
        let detector = lan(model);
        let mut window = window(intervals);
        let before = detector.thresholds(&window).convict;
        window.push(SECOND);
        let after = detector.thresholds(&window).convict;
        prop_assert!(after <= before, "{before:?} {after:?}");
    }
}

#[test]
fn a_higher_threshold_waits_longer_in_every_model() {
    for model in [PhiModel::StudentT, PhiModel::Normal, PhiModel::Exponential] {
        for (samples, jitter) in [(0, 0), (64, 0), (20, 800), (64, 800)] {
            let mut window = Window::new(64);
            for millis in [1000 - jitter, 1000 + jitter]
                .into_iter()
                .cycle()
                .take(samples)
            {
                window.push(Duration::from_millis(millis));
            }
            let waits = [6.0, 8.0, 12.0].map(|phi| {
                let detector = Detector::new(model, 64, 6.0, phi, Duration::from_secs(1), 0.1, 1.4);
                detector.thresholds(&window).convict
            });
            assert!(
                waits.is_sorted_by(|one, next| one.mul_f64(1.02) < *next),
                "{model:?}, {samples} samples: {waits:?}"
            );
        }
    }
}
