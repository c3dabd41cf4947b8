//! A steady estimate of how far the peers' clocks are from the local one, for TTLs (rule M4).
//!
//! A sample is as old as its datagram, which may have waited through a pause or in a queue. A peer's
//! clock can therefore seem earlier than it is, but never later. The estimate rises at once, and
//! falls only if all medians have been lower for a while.

use crate::base::time::Instant;
use crate::context::Env;

/// How long all medians must be below the estimate before it falls.
const FALL_INTERVALS: u32 = 30;

/// Whose clocks an estimate stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Basis {
    /// The only peer, which may be the wrong one of the two.
    LonePeer,
    /// Enough peers to outvote the local clock.
    Majority,
}

/// The estimate since the local clock was last set.
#[derive(Debug, Default)]
pub(super) struct SteadyOffset {
    /// The peers' time less the local one, in milliseconds.
    estimate: Option<(i64, Basis)>,
    /// Since when all medians have been lower, and the highest of them.
    lower: Option<(Instant, i64)>,
}

impl SteadyOffset {
    /// `None` until enough peers have been sampled.
    pub(super) const fn get(&self) -> Option<(i64, Basis)> {
        self.estimate
    }

    pub(super) fn on_median(&mut self, env: &Env, median: i64, basis: Basis) {
        let earlier = match self.estimate {
            // One peer must not move the clock while the others restart.
            Some((_, Basis::Majority)) if basis == Basis::LonePeer => return,
            Some((earlier, former)) if former == basis => earlier,
            _ => median,
        };
        let (since, highest) = self.lower.take().unwrap_or((env.now, median));
        let highest = highest.max(median);
        if median >= earlier {
            self.estimate = Some((median, basis));
        } else if env.now - since >= env.intervals(FALL_INTERVALS) {
            self.estimate = Some((highest, basis));
        } else {
            self.lower = Some((since, highest));
        }
    }
}
