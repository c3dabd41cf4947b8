//! A steady estimate of how far the cluster's time is from the local clock, for TTLs (rule M4).
//!
//! A sample is as old as its datagram, which may have waited through a pause or in a queue. A peer's
//! clock can therefore seem earlier than it is, but never later. The estimate follows each median at
//! once, except further below the local clock: that takes lower medians for a while.

use core::time::Duration;

use super::samples::MAX_NETWORK_DELAY;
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

impl Estimate {
    fn is_recent(&self, env: &Env) -> bool {
        env.now - self.renewed <= env.intervals(MAX_AGE_INTERVALS)
    }
}

/// The estimate since the local clock was last set.
#[derive(Debug, Default)]
pub(super) struct SteadyOffset {
    estimate: Option<Estimate>,
    /// Since when all medians have been lower, and the highest of them.
    lower: Option<(Instant, i64)>,
}

impl SteadyOffset {
    /// `None` until enough peers have been sampled, and once the only peer is gone. The offset from
    /// a majority still holds for a node that is cut off.
    pub(super) fn get(&self, env: &Env) -> Option<Estimate> {
        self.estimate
            .filter(|it| it.basis == Basis::Majority || it.is_recent(env))
    }

    /// Restarts the wait for lower medians.
    pub(super) const fn on_doubtful_median(&mut self) {
        self.lower = None;
    }

    pub(super) fn on_median(&mut self, env: &Env, median: i64, basis: Basis) {
        match basis {
            Basis::LonePeer => self.on_lone_peer(env, median),
            Basis::Majority => self.follow(env, median, basis, env.now),
        }
    }

    fn on_lone_peer(&mut self, env: &Env, peer_ms: i64) {
        let disagrees = Duration::from_millis(peer_ms.unsigned_abs()) > MAX_NETWORK_DELAY;
        match self.estimate.filter(|it| it.basis == Basis::Majority) {
            // One peer must not move the clock while the others restart.
            Some(last) if last.is_recent(env) => {}
            // The last majority has shown which of the two clocks is right.
            Some(last) if disagrees => {
                let is_peer_right =
                    last.offset_ms.abs_diff(peer_ms) < last.offset_ms.unsigned_abs();
                let offset_ms = if is_peer_right { peer_ms } else { 0 };
                self.follow(env, offset_ms, Basis::Majority, last.renewed);
            }
            _ => self.follow(env, peer_ms.min(0), Basis::LonePeer, env.now),
        }
    }

    fn follow(&mut self, env: &Env, median: i64, basis: Basis, renewed: Instant) {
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
            renewed,
        });
    }
}
