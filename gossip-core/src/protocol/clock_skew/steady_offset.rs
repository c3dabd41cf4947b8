//! A steady estimate of how far the cluster's time is from the local clock, for TTLs (rule M4).
//!
//! A sample is as old as its datagram, which may have waited through a pause or in a queue. A peer's
//! clock can therefore seem earlier than it is, but never later. The estimate follows each median at
//! once, except further below the local clock: that takes lower medians for a while.

use crate::base::time::Instant;
use crate::context::Env;

/// How long all medians must be lower before the estimate falls below the local clock.
const FALL_INTERVALS: u32 = 30;

/// How long an estimate outlasts the peers that it stands for. That spans a restart.
const MAX_AGE_INTERVALS: u32 = 60;

/// Whose clocks an estimate stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Basis {
    /// The only peer, which may be the wrong one of the two.
    LonePeer {
        /// How far the peer's clock is ahead, if a third member could confirm it. Otherwise zero.
        lead_ms: u64,
    },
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

impl Estimate {
    fn is_recent(&self, env: &Env) -> bool {
        env.now - self.renewed <= env.intervals(MAX_AGE_INTERVALS)
    }
}

/// The estimate since the local clock last stepped.
#[derive(Debug, Default)]
pub(super) struct SteadyOffset {
    estimate: Option<Estimate>,
    /// Since when all medians have been lower, and the highest of them.
    lower: Option<(Instant, i64)>,
    has_had_majority: bool,
}

impl SteadyOffset {
    /// `None` until enough peers have been sampled, and once the only peer is gone. The offset from
    /// a majority still holds for a node that is cut off.
    pub(super) fn get(&self, env: &Env) -> Option<Estimate> {
        self.estimate
            .filter(|it| it.basis == Basis::Majority || it.is_recent(env))
    }

    /// Whether one peer has taken the place of a majority.
    pub(super) fn has_lost_majority(&self) -> bool {
        self.has_had_majority && self.estimate.is_some_and(|it| it.basis != Basis::Majority)
    }

    /// Restarts the wait for lower medians.
    pub(super) const fn on_doubtful_median(&mut self) {
        self.lower = None;
    }

    pub(super) fn on_median(&mut self, env: &Env, median: i64, basis: Basis) {
        // One peer must not move the clock while the others restart.
        let is_majority = |it: Estimate| it.basis == Basis::Majority && it.is_recent(env);
        if basis != Basis::Majority && self.estimate.is_some_and(is_majority) {
            return;
        }
        let is_first_majority = basis == Basis::Majority && !self.has_had_majority;
        self.has_had_majority |= basis == Basis::Majority;
        let floor = match self.estimate {
            Some(estimate) if !is_first_majority => estimate.offset_ms.min(0),
            _ => median,
        };
        let (since, highest) = self.lower.unwrap_or((env.now, median));
        let highest = highest.max(median);
        self.lower = (median < floor).then_some((since, highest));
        let offset_ms = if median >= floor {
            median
        } else if env.now - since >= env.intervals(FALL_INTERVALS) {
            self.lower = None;
            highest
        } else {
            floor
        };
        self.estimate = Some(Estimate {
            offset_ms,
            basis,
            renewed: env.now,
        });
    }
}
