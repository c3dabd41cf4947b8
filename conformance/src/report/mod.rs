//! Explains a failing input: shrinks it by step, and prints its timeline and how to replay it.

mod capture;
mod svg;
#[cfg(test)]
mod tests;
mod thinning;
mod timeline;

use std::{env, fs, thread};

use crate::corpus;
pub(crate) use capture::{Recorder, Run, begin_step, capture, panic_message, record};
#[cfg(feature = "tools")]
pub(crate) use capture::{classify, is_recording, record_event};
pub(crate) use timeline::Kind;
use timeline::Timeline;

/// The variable that holds an input to run in place of all others, in hexadecimal.
const REPLAY: &str = "SIMULATION_REPLAY";
/// The variable that names the file for a timeline.
const SVG: &str = "SIMULATION_SVG";

/// The runs that shrinking may take.
const MAX_SHRINK_RUNS: usize = 400;

/// A test of one input, which panics if it fails.
pub(crate) type Test<'a> = &'a dyn Fn(&[u8]);

/// Runs the input of a fuzz target, and panics with a report if it fails.
#[track_caller]
#[cfg(any(test, feature = "tools"))]
pub(crate) fn check(input: &[u8], test: Test<'_>) {
    if !replay(test)
        && let Some(failure) = capture(None, || test(input)).failure
    {
        let mut run = recorded(input, test);
        run.failure.get_or_insert(failure);
        fail(input, run, test);
    }
}

pub(crate) fn recorded(input: &[u8], test: Test<'_>) -> Run {
    capture(Some(Recorder::default()), || test(input))
}

/// Runs the input that the environment names. Returns `false` if there is none.
#[track_caller]
pub(crate) fn replay(test: Test<'_>) -> bool {
    let Some(text) = env::var_os(REPLAY).filter(|text| !text.is_empty()) else {
        return false;
    };
    let Ok(mut inputs) = corpus::parse(&text.to_string_lossy()) else {
        panic!("{REPLAY} must be the hexadecimal digits from a failure report, not {text:?}");
    };
    let input = inputs.pop().map(|it| it.bytes).unwrap_or_default();
    let run = recorded(&input, test);
    if let Some(failure) = &run.failure {
        panic!("{failure}\n\n{}", present(&run.timeline));
    }
    eprintln!("{REPLAY}: the run passes\n\n{}", present(&run.timeline));
    true
}

/// Shrinks the input of a failed run, and panics with the report.
#[track_caller]
pub(crate) fn fail(input: &[u8], run: Run, test: Test<'_>) -> ! {
    let before = run.steps.len();
    let (input, run) = shrink(input.to_vec(), run, test);
    let failure = run.failure.map(|it| it.to_string()).unwrap_or_default();
    panic!(
        "{failure}\n\nShrunk from {before} steps to {}:\n\n{}\nReplay: {}\n",
        run.steps.len(),
        present(&run.timeline),
        replay_command(&input),
    );
}

/// Deletes ever shorter ranges of steps, as long as the test fails in the same way.
fn shrink(mut input: Vec<u8>, mut run: Run, test: Test<'_>) -> (Vec<u8>, Run) {
    let (mut length, mut first, mut has_shrunk) = (run.steps.len().div_ceil(2), 0, false);
    for _ in 0..MAX_SHRINK_RUNS {
        if first >= run.steps.len() {
            if run.steps.is_empty() || (length == 1 && !has_shrunk) {
                break;
            }
            (length, first, has_shrunk) = (length.div_ceil(2), 0, false);
        }
        let offset = |step: usize| {
            let unread = run.steps.get(step).copied().unwrap_or(0);
            input.len().saturating_sub(unread)
        };
        let mut candidate = input.clone();
        candidate.drain(offset(first)..offset(first + length).max(offset(first)));
        let outcome = recorded(&candidate, test);
        if candidate.len() < input.len() && outcome.fails_like(&run) {
            (input, run, has_shrunk) = (candidate, outcome, true);
        } else {
            first += length;
        }
    }
    (input, run)
}

/// Returns the text of a timeline, and writes its picture if the environment requests one.
pub(crate) fn present(timeline: &Timeline) -> String {
    let Some(path) = env::var_os(SVG) else {
        return format!("{timeline}\nSet {SVG}=timeline.svg for a picture.");
    };
    match fs::write(&path, svg::Svg(timeline).to_string()) {
        Ok(()) => format!("{timeline}\nWrote {}", path.display()),
        Err(error) => format!("{timeline}\nCannot write {}: {error}", path.display()),
    }
}

/// The shell command that runs the current test or program with only this input.
fn replay_command(input: &[u8]) -> String {
    let digits: String = input.iter().map(|byte| format!("{byte:02x}")).collect();
    let command = match thread::current().name() {
        // The test harness names each thread after its test.
        Some(test) if test != "main" => format!("cargo test {test} -- --include-ignored"),
        _ => {
            let words = env::args_os().map(|it| it.to_string_lossy().replace('\'', r"'\''"));
            Vec::from_iter(words.map(|word| format!("'{word}'"))).join(" ")
        }
    };
    let offset = crate::sim::seed_offset::assignment();
    format!("{offset}{REPLAY}={digits:0>2} {command}")
}
