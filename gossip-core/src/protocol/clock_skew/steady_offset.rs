//! A steady estimate of how far the cluster's time is from the local clock, for TTLs (rule M4).
//!
//! A sample is as old as its datagram, which may have waited through a pause or in a queue. A peer's
//! clock can therefore seem earlier than it is, but never later. The estimate follows each median at
//! once, except further below the local clock: that takes lower medians for a while.

use crate::base::time::Instant;
use crate::context::Env;

/// How long all medians must be lower before the estimate falls below the local clock.
const FALL_INTERVALS: u32 = 30;

/// How long an estimate lasts unless it is renewed. That spans the restart of a peer.
const MAX_AGE_INTERVALS: u32 = 60;

/// Whose clocks an estimate stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Basis {
    /// The only peer, which may be the wrong one of the two.
    LonePeer,
    /// Enough peers to outvote the local clock.
    Majority,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Estimate {
    /// The cluster's time less the local one.
    pub(super) offset_ms: i64,
    pub(super) basis: Basis,
    /// When a median of that basis was last taken.
    renewed: Instant,
}

/// The estimate since the local clock was last set.
#[derive(Debug, Default)]
pub(super) struct SteadyOffset {
    estimate: Option<Estimate>,
    /// Since when all medians have been lower, and the highest of them.
    lower: Option<(Instant, i64)>,
}

impl SteadyOffset {
    /// `None` unless enough peers have been sampled recently.
    pub(super) fn get(&self, env: &Env) -> Option<Estimate> {
        let is_recent = |it: &Estimate| env.now - it.renewed <= env.intervals(MAX_AGE_INTERVALS);
        self.estimate.filter(is_recent)
    }

    pub(super) fn on_median(&mut self, env: &Env, median: i64, basis: Basis) {
        // One peer must not move the clock while the others restart.
        let is_majority = |it: Estimate| it.basis == Basis::Majority;
        if basis == Basis::LonePeer && self.get(env).is_some_and(is_majority) {
            return;
        }
        // An estimate that has lapsed during a pause still shows that the queued samples are old.
        let floor = self.estimate.map_or(median, |it| it.offset_ms.min(0));
        let (since, highest) = self.lower.take().unwrap_or((env.now, median));
        let highest = highest.max(median);
        let offset_ms = if median >= floor {
            median
        } else if env.now - since >= env.intervals(FALL_INTERVALS) {
            highest
        } else {
            self.lower = Some((since, highest));
            floor
        };
        self.estimate = Some(Estimate {
            offset_ms,
            basis,
            renewed: env.now,
        });
    }
}
