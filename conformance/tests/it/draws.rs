//! Repeats a scenario with other random draws.

use std::fmt::Display;

use conformance::sim::{seed_offset, with_seed_offset};

/// The results of `count` runs. The first has the draws of a single run.
pub(super) fn each_draw<T>(count: u64, run: impl Fn() -> T) -> impl Iterator<Item = T> {
    // Consecutive offsets must not share their further runs.
    (0..count).map(move |draw| with_seed_offset(seed_offset() ^ (draw << 20), &run))
}

/// Checks a bound that holds for a typical run, but is not promised for all. A run that misses it
/// is outvoted if the next four meet it at least three times, so most tests run only once.
#[track_caller]
pub(super) fn usually(run: impl Fn() -> Result<(), String>) {
    let mut results = each_draw(5, run);
    if let Some(Err(first)) = results.next() {
        let further = Vec::from_iter(results.filter_map(Result::err));
        assert!(further.len() <= 1, "{first}\n{}", further.join("\n"));
    }
}

/// An error with this text, unless the bound holds.
pub(super) fn check(holds: bool, text: impl Display) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| text.to_string())
}
