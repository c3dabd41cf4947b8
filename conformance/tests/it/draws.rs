//! Repeats a scenario with other random draws.

use std::fmt::Display;

use conformance::sim::{seed_offset, with_seed_offset};

/// The number of hits or misses that decides among nine runs.
const MAJORITY: u64 = 5;

/// The results of `count` runs. The first has the draws of a single run.
pub(super) fn each_draw<T>(count: u64, run: impl Fn() -> T) -> impl Iterator<Item = T> {
    // Consecutive offsets must not share their further runs.
    (0..count).map(move |draw| with_seed_offset(seed_offset() ^ (draw << 20), &run))
}

/// Checks a bound that holds for a typical run, but is not promised for all. One hit can be luck, so
/// the first two runs must both meet it. Otherwise the majority of nine runs decides.
#[track_caller]
pub(super) fn usually(run: impl Fn() -> Result<(), String>) {
    if let Err(misses) = judge(each_draw(2 * MAJORITY - 1, run)) {
        panic!("{}", misses.join("\n"));
    }
}

/// The verdict of [`usually`]. It takes no more results than it needs.
fn judge(results: impl Iterator<Item = Result<(), String>>) -> Result<(), Vec<String>> {
    let mut hits = 0;
    let mut misses = Vec::new();
    for result in results {
        match result {
            Ok(()) => hits += 1,
            Err(miss) => misses.push(miss),
        }
        let needed = if misses.is_empty() { 2 } else { MAJORITY };
        if hits == needed {
            return Ok(());
        }
        if u64::try_from(misses.len()) == Ok(MAJORITY) {
            break;
        }
    }
    Err(misses)
}

/// An error with this text, unless the bound holds.
pub(super) fn check(holds: bool, text: impl Display) -> Result<(), String> {
    holds.ok_or_else(|| text.to_string())
}

#[test]
fn a_bound_usually_holds_after_two_hits_at_once_or_five_of_nine() {
    // Each `+` is a hit. The verdict must fall with the last run, and no earlier.
    for (runs, passes) in [
        ("++", true),
        ("+-----", false),
        ("-----", false),
        ("-++----", false),
        ("+-++++", true),
        ("----+++++", true),
        ("+-+-+-+--", false),
    ] {
        let padded = format!("{runs}?");
        let mut rest = padded.chars();
        let verdict = judge(rest.by_ref().map(|it| check(it == '+', it)));
        assert_eq!((verdict.is_ok(), rest.as_str()), (passes, "?"), "{runs}");
    }
}
