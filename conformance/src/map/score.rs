//! Runs schedules and counts their failures.

use std::fmt;

use super::{Flaw, Missing, Schedule};

/// Failure statistics over many schedules.
#[derive(Clone, Debug, Default)]
pub struct Score {
    /// The number of schedules run.
    pub schedules: u64,
    /// For each kind of failure, its count and the first schedule that showed it, shrunk.
    pub failures: std::collections::BTreeMap<Flaw, (u64, Schedule)>,
}

impl Score {
    /// Runs the schedules. With `until_failure`, stops at the first failure.
    #[must_use]
    pub fn of(
        schedules: impl IntoIterator<Item = Schedule>,
        missing: Missing,
        until_failure: bool,
    ) -> Self {
        let mut tally = Self::default();
        for schedule in schedules {
            tally.schedules += 1;
            if let Some(failure) = schedule.play(missing) {
                let entry = tally.failures.entry(failure);
                entry
                    .or_insert_with(|| (0, schedule.shrink(missing, failure)))
                    .0 += 1;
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
        let failed: u64 = self.failures.values().map(|(times, _)| times).sum();
        write!(f, "{} schedules, {failed} failed", self.schedules)?;
        for (failure, (times, first)) in &self.failures {
            write!(f, "\n{times} {failure}, first:\n{first}")?;
            if let Some(account) = first.account() {
                write!(f, "\n{account}")?;
            }
        }
        Ok(())
    }
}
