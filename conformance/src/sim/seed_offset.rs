//! The seed offset, which repeats a scenario with other random draws.

use core::cell::Cell;
use std::env;
use std::ffi::OsStr;

const VARIABLE: &str = "GOSSIP_SEED_OFFSET";

thread_local! {
    /// `None` until the thread has read the variable.
    static OFFSET: Cell<Option<u64>> = const { Cell::new(None) };
}

/// The value of the environment variable `GOSSIP_SEED_OFFSET`, or 0 if it is unset or empty.
///
/// The offset changes what nodes, networks and disks draw from their seed, such as peers, delays
/// and lost datagrams. It leaves the scenario alone: the plan of a swarm seed and the steps of a
/// fuzz input stay the same.
///
/// Each thread prints an offset other than 0 once, so it appears in the output of a failed test.
///
/// # Panics
/// If the variable is not a whole number below 2⁶⁴.
#[must_use]
pub fn seed_offset() -> u64 {
    OFFSET.get().unwrap_or_else(|| {
        let text = env::var_os(VARIABLE).unwrap_or_default();
        let Some(offset) = parse(&text) else {
            panic!("{VARIABLE} must be a whole number from 0 to 2^64 - 1, not {text:?}");
        };
        if offset != 0 {
            eprintln!("note: to repeat this run, set {VARIABLE}={offset}");
        }
        OFFSET.set(Some(offset));
        offset
    })
}

/// Runs `test` with this [offset](seed_offset) instead of the environment's. Other threads are not
/// affected.
///
/// Pass 0 if a test needs one particular run, for example because it compares a recorded result.
///
/// ```
/// use conformance::sim::with_seed_offset;
/// use conformance::testkit::Cluster;
///
/// let trace = || Cluster::of(3).form().world.trace_hash();
/// assert_eq!(with_seed_offset(0, trace), with_seed_offset(0, trace));
/// assert_ne!(with_seed_offset(0, trace), with_seed_offset(1, trace));
/// ```
pub fn with_seed_offset<T>(offset: u64, test: impl FnOnce() -> T) -> T {
    /// Restores the previous offset, also after a panic.
    struct Restore(Option<u64>);
    impl Drop for Restore {
        fn drop(&mut self) {
            OFFSET.set(self.0);
        }
    }
    let _restore = Restore(OFFSET.replace(Some(offset)));
    test()
}

/// Applies the offset to a seed. It goes into the upper half, because tests count their seeds up
/// from small numbers, and two offsets should not share a run.
pub(crate) fn apply(seed: u64) -> u64 {
    seed ^ seed_offset().rotate_left(32)
}

/// The assignment that a shell command needs to repeat the current run, with a trailing space.
#[cfg(any(feature = "service", feature = "tools"))]
pub(crate) fn assignment() -> String {
    match seed_offset() {
        0 => String::new(),
        offset => format!("{VARIABLE}={offset} "),
    }
}

fn parse(text: &OsStr) -> Option<u64> {
    match text.to_str()?.trim() {
        "" => Some(0),
        digits => digits.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_numbers_are_offsets() {
        let parsed = ["", "0", " 17\r", "-1", "1.5", "new"].map(|it| parse(OsStr::new(it)));
        assert_eq!(parsed, [Some(0), Some(0), Some(17), None, None, None]);
    }

    #[test]
    fn an_override_ends_with_its_test_even_if_that_panics() {
        with_seed_offset(5, || {
            let outcome = std::panic::catch_unwind(|| with_seed_offset(0, || panic!("expected")));
            assert!(outcome.is_err());
            assert_eq!(assignment(), "GOSSIP_SEED_OFFSET=5 ");
        });
    }
}
