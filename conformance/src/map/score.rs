//! Runs a range of schedules and counts their failures.

use std::fmt;

use super::{Flaw, Missing, play};

/// Failure statistics over a range of seeds.
#[derive(Clone, Debug, Default)]
pub struct Score {
    /// The number of schedules run.
    pub schedules: u64,
    /// For each kind of failure, its count and the first seed that showed it.
    pub failures: std::collections::BTreeMap<Flaw, (u64, u64)>,
}

impl Score {
    /// Runs `count` seeds starting at `first`. With `until_failure`, stops at the first failure.
    #[must_use]
    pub fn of(first: u64, count: u64, missing: Missing, until_failure: bool) -> Self {
        let mut tally = Self::default();
        for seed in first..first.saturating_add(count) {
            tally.schedules += 1;
            if let Some(failure) = play(seed, missing) {
                tally.failures.entry(failure).or_insert((0, seed)).0 += 1;
                if until_failure {
                    break;
                }
            }
        }
        tally
    }
}

impl fmt::Display for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} schedules: ", self.schedules)?;
        if self.failures.is_empty() {
            return f.write_str("no failure");
        }
        for (n, (failure, (times, seed))) in self.failures.iter().enumerate() {
            let comma = if n == 0 { "" } else { ", " };
            write!(f, "{comma}{times} {failure} (first: seed {seed})")?;
        }
        Ok(())
    }
}
