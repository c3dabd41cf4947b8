//! The time by which TTLs begin and end, from the estimate of the cluster's time (rule M4).

use core::time::Duration;

use super::ClockSkew;
use super::steady_offset::Basis;
use crate::base::identity::NodeId;
use crate::base::time::{MAX_NETWORK_DELAY, UnixTime};
use crate::context::{Effects, Env, Members};

/// A clock that is behind the peers' by at most this much decides expiry by itself.
const TOLERATED_LAG: Duration = Duration::from_millis(250);

impl ClockSkew {
    /// Updates the estimate after a sample of `peer`.
    pub(super) fn update_steady_offset(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        (peer, wall): (NodeId, UnixTime),
    ) {
        if self.has_differing_sample(env) {
            self.inquiry.on_differing_sample();
        }
        let Some((median, basis)) = self.median(env, members) else {
            return;
        };
        // A nearby peer says nothing about the link to the others.
        let is_peer_behind = wall.saturating_add(MAX_NETWORK_DELAY) < env.clock.wall(env.now);
        if lag_of(median) > MAX_NETWORK_DELAY && is_peer_behind && members.table.is_live(peer) {
            self.delay.start(env, effects, peer);
        }
        self.on_median(env, median, basis);
    }

    /// Passes a median on, unless a slow link may explain it.
    fn on_median(&mut self, env: &Env, median: i64, basis: Basis) {
        if lag_of(median) <= MAX_NETWORK_DELAY || self.delay.has_passed(env) {
            self.steady.on_median(env, median, basis);
        } else {
            self.steady.on_doubtful_median();
        }
    }

    /// Asks the voters for their clocks while the local one is in doubt. Call this at the end of
    /// each input.
    pub(crate) fn review_inquiry(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        if !self.inquiry.is_open() {
            return;
        }
        if self.inquiry.is_overdue(env) {
            return self.inquiry.end();
        }
        let is_known = match self.steady.get(env).map(|it| it.basis) {
            Some(Basis::Majority) => return self.inquiry.end(),
            Some(Basis::LonePeer { .. }) => self.voters.count(env, members) < 2,
            None => false,
        };
        if is_known || !self.has_differing_sample(env) {
            return self.inquiry.suspend();
        }
        for voter in self.voters.iter(env, members) {
            if self.inquiry.asks(env, voter) {
                effects.begin_exchange_with(env, members, voter);
            }
        }
    }

    /// Whether a peer's clock differs from the local one, and the voters that can tell which is
    /// right have been asked. TTLs may be off by the difference until then.
    pub(crate) const fn awaits_voters(&self) -> bool {
        self.inquiry.is_waiting()
    }

    /// The median of all clocks less the local one, in milliseconds, if a majority is known.
    fn median(&self, env: &Env, members: &Members) -> Option<(i64, Basis)> {
        let voters = self.voters.count(env, members);
        // A step may have been a sleep, after which old datagrams are still queued.
        let samples = self.samples.since_step(env.config.interval);
        let offsets = samples.offsets_with_own(env.now, env.clock.wall(env.now));
        if offsets.len().saturating_mul(2) <= voters.saturating_add(1) {
            return None;
        }
        match *offsets.as_slice() {
            [earlier, later] => {
                let has_third_member = members.table.len() > 2;
                let lead_ms = if has_third_member {
                    later.unsigned_abs()
                } else {
                    0
                };
                Some((earlier, Basis::LonePeer { lead_ms }))
            }
            [_, _, _, ..] => {
                // Both halves of a tie must choose alike. The later clock shortens no TTL.
                let median = offsets.get(offsets.len().div_euclid(2))?;
                Some((*median, Basis::Majority))
            }
            [] | [_] => None,
        }
    }

    /// Handles a pong, which may show that the link is not slow. Returns whether it was awaited.
    pub(crate) fn on_pong(
        &mut self,
        env: &Env,
        members: &Members,
        from: NodeId,
        token: u32,
    ) -> bool {
        let was_awaited = self.delay.on_pong(env, from, token);
        if was_awaited
            && self.awaits_voters()
            && let Some((median, basis)) = self.median(env, members)
        {
            self.on_median(env, median, basis);
        }
        was_awaited
    }

    /// The time at which a TTL begins (rule M4).
    ///
    /// While a third member is away, that is the later of the two clocks. The peer may still read by
    /// the former majority's time, and the next majority may confirm either clock.
    pub(crate) fn ttl_start(&self, env: &Env) -> UnixTime {
        let time = self.corrected_time(env);
        let Some(Basis::LonePeer { lead_ms }) = self.steady.get(env).map(|it| it.basis) else {
            return time;
        };
        let lead = Duration::from_millis(lead_ms);
        if lead > TOLERATED_LAG && lead <= env.config.max_clock_skew {
            time.saturating_add(lead)
        } else {
            time
        }
    }

    /// The local time, unless a majority outvotes it within the allowed skew.
    fn corrected_time(&self, env: &Env) -> UnixTime {
        let own = env.clock.wall(env.now);
        let estimate = self.steady.get(env);
        let Some(estimate) = estimate.filter(|it| it.basis == Basis::Majority) else {
            return own;
        };
        let offset = estimate.offset_ms;
        // Samples are as old as their datagrams, so a correct clock seems to be ahead.
        let tolerance = if offset < 0 {
            MAX_NETWORK_DELAY
        } else {
            TOLERATED_LAG
        };
        let distance = Duration::from_millis(offset.unsigned_abs());
        if distance > tolerance && distance <= env.config.max_clock_skew {
            UnixTime::from_millis(own.as_millis().saturating_add_signed(offset))
        } else {
            own
        }
    }

    /// The time by which reads decide expiry (rule M4): the corrected local one, or that of the peers
    /// if it is earlier.
    pub(crate) fn expiry_time(&self, env: &Env, members: &Members) -> UnixTime {
        let own = env.clock.wall(env.now);
        let peers = match self.steady.get(env).map(|it| it.offset_ms) {
            Some(offset) => UnixTime::from_millis(own.as_millis().saturating_add_signed(offset)),
            None => self.cluster_time(env, members),
        };
        if peers.saturating_add(MAX_NETWORK_DELAY) < own {
            peers
        } else {
            self.corrected_time(env)
        }
    }

    /// Whether the time of TTLs has changed from a majority's to the earlier of two clocks.
    pub(crate) fn has_lost_majority(&self) -> bool {
        self.steady.has_lost_majority()
    }
}

/// By how much a median is before the local clock.
fn lag_of(median: i64) -> Duration {
    Duration::from_millis(median.min(0).unsigned_abs())
}
