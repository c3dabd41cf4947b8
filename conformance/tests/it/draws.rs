//! Repeats a scenario with other random draws.

use std::fmt::Display;

use conformance::sim::{seed_offset, with_seed_offset};

/// The results of `count` runs. The first has the draws of a single run.
pub(super) fn each_draw<T>(count: u64, run: impl Fn() -> T) -> impl Iterator<Item = T> {
    // Consecutive offsets must not share their further runs.
    (0..count).map(move |draw| with_seed_offset(seed_offset() ^ (draw << 20), &run))
}

/// Checks a bound that holds for a typical run, but is not promised for all. If the first run misses
/// it, the median of nine runs decides. Most tests therefore run only once.
#[track_caller]
pub(super) fn usually(run: impl Fn() -> Result<(), String>) {
    let (mut hits, mut misses) = (0, Vec::new());
    for result in each_draw(9, run) {
        match result {
            Ok(()) if misses.is_empty() || hits == 4 => return,
            Ok(()) => hits += 1,
            Err(miss) => misses.push(miss),
        }
        assert!(misses.len() < 5, "{}", misses.join("\n"));
    }
}

/// An error with this text, unless the bound holds.
pub(super) fn check(holds: bool, text: impl Display) -> Result<(), String> {
    holds.ok_or_else(|| text.to_string())
}
