//! Runs schedules and counts their failures.

use std::fmt;

use super::{Flaw, Missing, Schedule};

/// Failure statistics over many schedules.
#[derive(Clone, Debug, Default)]
pub struct Score {
    /// The number of schedules run.
    pub schedules: u64,
    /// For each kind of failure, the seeds of all schedules that showed it, and the first of those
    /// schedules, shrunk.
    pub failures: std::collections::BTreeMap<Flaw, (Vec<u64>, Schedule)>,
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
                let (seeds, _) =
                    entry.or_insert_with(|| (Vec::new(), schedule.shrink(missing, failure)));
                seeds.push(schedule.seed);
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
        let failed: usize = self.failures.values().map(|(seeds, _)| seeds.len()).sum();
        write!(f, "{} schedules, {failed} failed", self.schedules)?;
        for (failure, (seeds, first)) in &self.failures {
            let times = seeds.len();
            write!(f, "\n{times} {failure}, seeds {seeds:?}, first:\n{first}")?;
            if let Some(account) = first.account() {
                write!(f, "\n{account}")?;
            }
        }
        Ok(())
    }
}
