//! Runs a test under many schedules, and checks that its runs repeat.

use std::env;

use xxhash_rust::xxh3::xxh3_64;

use super::context::runtime_advice;
use super::schedule::random_input;
use crate::report::{Run, Test, fail, present, recorded, replay};

/// One passing run in this many is repeated. Every failing run is.
const REPEAT_PERIOD: u64 = 8;

/// How often [`assert_repeats`] repeats. A single coin toss goes unnoticed in 1 of 256 calls.
const REPEATS: usize = 8;

/// Runs a test under `runs` random fault schedules, which are the same every time. The test passes
/// its input to [`fuzz`](super::fuzz), and checks the cluster that this returns.
///
/// | Variable | Effect |
/// |---|---|
/// | `SIMULATION_RUNS` | Overrides `runs` |
/// | `SIMULATION_SEED` | The seed of the first schedule, by default 0. Each run adds 1 |
/// | `GOSSIP_SEED_OFFSET` | Runs the same schedules with [other draws](crate::sim::seed_offset()) |
/// | `SIMULATION_REPLAY` | Runs only this input, from a failure report |
/// | `SIMULATION_SVG` | Writes the timeline of a failure or a replay to this file |
///
/// ```
/// use conformance::service::{Handle, Simulation, explore, fuzz, note};
///
/// explore(2, |input| {
///     let client = |node: Handle, byte| async move {
///         note(format!("put: {:?}", node.map().put("key", [byte])));
///     };
///     let cluster = fuzz(input, Simulation::of(2), |_| async {}, client);
///     assert_eq!(cluster.handle(0).map().get("key"), cluster.handle(1).map().get("key"));
/// });
/// ```
///
/// # Panics
/// If the test panics. The schedule is then shrunk, and the message has its timeline and the command
/// that replays it. Also if a variable is invalid, or a run differs when it is repeated, so the test
/// must keep no state between runs.
#[track_caller]
pub fn explore(runs: u64, test: impl Fn(&[u8])) {
    if replay(&test) {
        return;
    }
    let first = variable("SIMULATION_SEED").unwrap_or(0);
    for run in 0..variable("SIMULATION_RUNS").unwrap_or(runs) {
        let repeats = usize::from(run.is_multiple_of(REPEAT_PERIOD));
        check(&random_input(first.wrapping_add(run)), repeats, &test);
    }
}

/// Runs a test like [`explore`], but with one given input. Call it in a fuzz target, or in a
/// regression test.
///
/// # Panics
/// As [`explore`].
#[track_caller]
pub fn explain(input: &[u8], test: impl Fn(&[u8])) {
    if !replay(&test) {
        let repeats = usize::from(xxh3_64(input).is_multiple_of(REPEAT_PERIOD));
        check(input, repeats, &test);
    }
}

/// Runs a test that scripts its own [`Simulation`](super::Simulation) nine times, and compares the
/// datagrams and the timelines of the runs.
///
/// # Panics
/// If the test panics, or with the first difference between two runs.
#[track_caller]
pub fn assert_repeats(test: impl Fn()) {
    let run = repeat(&[], REPEATS, &|_| test());
    if let Some(failure) = &run.failure {
        panic!("{failure}\n\n{}", present(&run.timeline));
    }
}

#[track_caller]
fn variable(name: &str) -> Option<u64> {
    let text = env::var_os(name)?;
    let number = text.to_str().and_then(|it| it.parse().ok());
    assert!(number.is_some(), "{name} must be a number, not {text:?}");
    number
}

#[track_caller]
fn check(input: &[u8], repeats: usize, test: Test<'_>) {
    let run = repeat(input, repeats, test);
    if run.failure.is_some() {
        fail(input, run, test);
    }
}

#[track_caller]
fn repeat(input: &[u8], repeats: usize, test: Test<'_>) -> Run {
    if let Some(advice) = runtime_advice() {
        panic!("{advice}");
    }
    let first = recorded(input, test);
    for _ in 0..repeats.max(usize::from(first.failure.is_some())) {
        let second = recorded(input, test);
        let Some(difference) = difference(&first, &second) else {
            continue;
        };
        let shown = if second.failure.is_some() {
            second
        } else {
            first
        };
        let failure = shown
            .failure
            .map(|it| format!("One run also failed: {it}\n\n"));
        panic!(
            "the run differs when it is repeated: {difference}\n\n\
             Add `biased;` to each tokio::select!, iterate over a BTreeMap instead of a HashMap, \
             take the time from the handle, seed random numbers, and keep no state between runs.\
             \n\n{}{}",
            failure.unwrap_or_default(),
            present(&shown.timeline),
        );
    }
    first
}

/// Describes the earliest difference between two runs.
fn difference(one: &Run, other: &Run) -> Option<String> {
    let entries = mismatch(&one.timeline.entries, &other.timeline.entries).and_then(|pair| {
        let at = pair.iter().flatten().map(|it| it.at).min()?;
        let [one, other] = pair.map(|it| it.map_or("nothing".to_owned(), ToString::to_string));
        Some((at, format!("\n  first:  {one}\n  second: {other}")))
    });
    let datagrams = mismatch(&one.datagrams, &other.datagrams).and_then(|pair| {
        let (at, sender, _) = pair.into_iter().flatten().min_by_key(|it| it.0)?;
        Some((*at, format!("{sender} sends a different datagram at {at}s")))
    });
    let earliest = entries.into_iter().chain(datagrams).min_by_key(|it| it.0);
    let verdict = || (!one.fails_like(other)).then(|| "another assertion fails".to_owned());
    earliest.map(|it| it.1).or_else(verdict)
}

fn mismatch<I: IntoIterator<Item: PartialEq>>(one: I, other: I) -> Option<[Option<I::Item>; 2]> {
    let (mut one, mut other) = (one.into_iter(), other.into_iter());
    loop {
        match [one.next(), other.next()] {
            [None, None] => return None,
            [one, other] if one == other => {}
            pair => return Some(pair),
        }
    }
}
