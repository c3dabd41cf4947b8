//! Deadlines that no guarantee states.
//!
//! Safety and promised liveness must hold in every run. These deadlines only describe the usual
//! speed, which an unlucky run may miss. A run therefore records the time that it took as a ratio
//! to each deadline, and a sweep is judged by the percentiles of those ratios.

use core::fmt;
use core::time::Duration;
use std::collections::BTreeMap;

use crate::num::amount;
use crate::stats::Sample;

/// The percentiles that a sweep must meet, each with its maximum ratio.
const GATES: [(usize, f64); 2] = [(95, 1.0), (99, 2.0)];

/// The sampling error that a gate allows, in standard deviations.
const MAX_DEVIATIONS: f64 = 3.0;

/// A deadline that no guarantee states.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Deadline {
    /// A connected node gets the values that its members hold.
    CatchUp,
    /// Each write of a sustained load reaches all nodes.
    WriteLatency,
    /// Nine in ten pushed writes reach all nodes.
    PushLatency,
    /// All nodes report a crash.
    CrashDetection,
    /// No node reports a dead member as up any more, once all others have marked it down.
    VerdictSpread,
    /// Every node answers a query.
    RollCall,
}

impl Deadline {
    /// The multiple of a deadline at which a single run fails.
    pub const MAX_RATIO: u32 = 5;
}

/// The worst ratio of one run to each deadline that applied to it. A ratio above 1 is a miss.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Timings(BTreeMap<Deadline, f64>);

impl Timings {
    /// The worst ratio to a deadline, or `None` if it did not apply.
    #[must_use]
    pub fn ratio(&self, deadline: Deadline) -> Option<f64> {
        self.0.get(&deadline).copied()
    }

    /// The deadlines that applied, each with its worst ratio.
    pub fn ratios(&self) -> impl Iterator<Item = (Deadline, f64)> + '_ {
        self.0.iter().map(|(deadline, ratio)| (*deadline, *ratio))
    }

    pub(crate) fn record(&mut self, deadline: Deadline, taken: Duration, allowed: Duration) {
        self.raise(deadline, taken.div_duration_f64(allowed));
    }

    #[cfg(feature = "tools")]
    pub(crate) fn merge(&mut self, other: &Self) {
        for (deadline, ratio) in other.ratios() {
            self.raise(deadline, ratio);
        }
    }

    fn raise(&mut self, deadline: Deadline, ratio: f64) {
        let worst = self.0.entry(deadline).or_default();
        *worst = worst.max(ratio);
    }
}

/// The [`Timings`] of many seeds. It displays as a table of percentiles.
#[derive(Clone, Debug, Default)]
pub struct SweepTimings(BTreeMap<Deadline, Vec<(u64, f64)>>);

/// A percentile that a sweep has missed.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct MissedPercentile {
    /// The deadline.
    pub deadline: Deadline,
    /// The percentile, such as 95.
    pub percentile: usize,
    /// The maximum ratio at that percentile.
    pub max_ratio: f64,
    /// The seeds that exceed that ratio.
    pub seeds: Vec<u64>,
}

impl SweepTimings {
    /// Adds the run of a seed.
    pub fn add(&mut self, seed: u64, timings: &Timings) {
        for (deadline, ratio) in timings.ratios() {
            self.0.entry(deadline).or_default().push((seed, ratio));
        }
    }

    /// The percentiles that are missed by more than the sampling error. Empty if the sweep passes.
    #[must_use]
    pub fn check(&self) -> Vec<MissedPercentile> {
        let mut missed = Vec::new();
        for (deadline, runs) in &self.0 {
            for (percentile, max_ratio) in GATES {
                let slow = runs.iter().filter(|(_, ratio)| *ratio > max_ratio);
                let seeds: Vec<u64> = slow.map(|(seed, _)| *seed).collect();
                if amount(seeds.len()) > max_outliers(runs.len(), percentile) {
                    missed.push(MissedPercentile {
                        deadline: *deadline,
                        percentile,
                        max_ratio,
                        seeds,
                    });
                }
            }
        }
        missed
    }
}

/// The number of runs that may lie beyond a percentile, by the binomial distribution. The plain p99
/// of 20 runs would be their maximum, so one unlucky seed would fail a short sweep.
fn max_outliers(runs: usize, percentile: usize) -> f64 {
    let within = amount(percentile) / 100.0;
    let expected = amount(runs) * (1.0 - within);
    (expected + MAX_DEVIATIONS * (expected * within).sqrt()).ceil()
}

impl fmt::Display for Deadline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::CatchUp => "catch-up",
            Self::WriteLatency => "write latency",
            Self::PushLatency => "push latency",
            Self::CrashDetection => "crash detection",
            Self::VerdictSpread => "verdict spread",
            Self::RollCall => "roll call",
        })
    }
}

impl fmt::Display for SweepTimings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.0.is_empty() {
            f.write_str("time / deadline    runs   p50   p95   p99   max  slowest seed\n")?;
        }
        for (deadline, runs) in &self.0 {
            write!(f, "  {deadline:<15}{:>6}", runs.len())?;
            let sample: Sample = runs.iter().map(|(_, ratio)| *ratio).collect();
            for percentile in [50, 95, 99, 100] {
                write!(f, " {:>5.2}", sample.percentile(percentile).unwrap_or(0.0))?;
            }
            match runs.iter().max_by(|one, other| one.1.total_cmp(&other.1)) {
                Some((seed, ratio)) if *ratio > 0.0 => writeln!(f, "  {seed}")?,
                _ => writeln!(f)?,
            }
        }
        Ok(())
    }
}

impl fmt::Display for MissedPercentile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the p{} of {} exceeds {:.1} times its deadline; slow seeds:",
            self.percentile, self.deadline, self.max_ratio
        )?;
        self.seeds.iter().try_for_each(|seed| write!(f, " {seed}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testkit::SECOND;

    /// The percentiles that a sweep misses if `slow` of its runs have this ratio.
    fn missed(runs: u64, slow: u64, ratio: f64) -> Vec<usize> {
        let mut sweep = SweepTimings::default();
        for seed in 0..runs {
            let mut timings = Timings::default();
            if seed < slow {
                timings.record(Deadline::CatchUp, SECOND.mul_f64(ratio), SECOND);
            }
            timings.record(Deadline::CatchUp, SECOND, SECOND);
            sweep.add(seed, &timings);
        }
        sweep.check().iter().map(|it| it.percentile).collect()
    }

    #[test]
    fn one_slow_seed_fails_no_sweep() {
        assert!((1..100).all(|runs| missed(runs, 1, 4.9).is_empty()));
    }

    #[test]
    fn a_sweep_fails_once_its_slow_seeds_exceed_the_sampling_error() {
        for (runs, allowed, ratio, percentile) in [
            (20, 4, 1.1, 95),
            (20, 2, 2.1, 99),
            (1000, 71, 1.1, 95),
            (1000, 20, 2.1, 99),
        ] {
            assert!(missed(runs, allowed, ratio).is_empty());
            assert_eq!(missed(runs, allowed + 1, ratio), [percentile]);
        }
    }
}
