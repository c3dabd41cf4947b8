//! Lets one member fetch another datacenter's writes for its whole datacenter (rule D4a).
//!
//! All members of a datacenter lack the same remote writes, and share the link that brings them.
//! While the importer receives them, it sends notices, and the other members ask only each other.
//! Without notices, every member fetches for itself, so a failed importer loses nothing.

use core::time::Duration;

use crate::base::backoff::Backoff;
use crate::base::bounded::Bounded;
use crate::base::identity::NodeId;
use crate::base::time::{Instant, nanos, part};
use crate::context::Env;
use crate::model::membership::datacenter::DatacenterId;

/// The maximum number of datacenters that are tracked, in each role.
const MAX_IMPORTS: usize = 32;
/// The intervals for which a notice holds. It outlasts the loss of the next one.
pub(crate) const NOTICE_INTERVALS: u32 = 2;
/// The intervals from one bypass to the next. An importer whose own link is slow looks like a slow
/// link between the datacenters, until another bridge tries.
const IMPORT_BYPASS_INTERVALS: u32 = 16;

/// The intervals after which an importer that has resigned tries again.
const RESIGNED_INTERVALS: u32 = 300;
/// How much further behind an importer that has resigned may fall. It has paused the remote pushes,
/// so it lags by up to two rounds even beside a fast successor.
const TOLERATED_GROWTH_INTERVALS: u32 = 4;
/// The pause after a resignation that has not helped, starting from one period of bypasses.
const RESIGNATION_BACKOFF: Backoff = Backoff {
    attempts_per_doubling: 1,
    max_doublings: 5,
};

/// A datacenter from which the importer is receiving.
#[derive(Clone, Copy, Debug)]
struct Import {
    from: DatacenterId,
    since: Instant,
    until: Instant,
    slot: Option<BypassSlot>,
}

impl Import {
    /// Whether this node may fetch for itself, as one bridge does at the end of each period.
    fn may_bypass(&self, env: &Env) -> Option<bool> {
        let slot = self.slot?;
        let period = nanos(env.link_intervals(IMPORT_BYPASS_INTERVALS));
        let waited = nanos(env.now - self.since);
        let bypass = usize::try_from(waited.checked_div(period)?).ok()?;
        let remaining = period.saturating_sub(waited.checked_rem(period)?);
        Some(
            bypass.checked_rem(slot.bridges)? == slot.index
                && remaining <= nanos(env.link_intervals(NOTICE_INTERVALS)),
        )
    }
}

/// This node's place among the bridges that bypass the importer in rotation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BypassSlot {
    pub(crate) index: usize,
    pub(crate) bridges: usize,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Imports {
    awaited: Bounded<Import, MAX_IMPORTS>,
    /// As the importer: when the next notice about a datacenter may be sent.
    announced: Bounded<(DatacenterId, Instant), MAX_IMPORTS>,
    /// The last local member that fell behind this node, and when.
    slow_peer: Option<(NodeId, Instant)>,
    resigned_until: Instant,
    /// This node's own lag when it resigned. A full uplink also delays its acknowledgements.
    lag_at_resignation: Duration,
    /// The number of resignations that were withdrawn, and when the next may be.
    withdrawals: u32,
    next_resignation: Instant,
    /// The number of datacenters that had a live member in the last round.
    reachable: usize,
}

impl Imports {
    /// Records that a local member falls behind this node. Two at once point to this node's uplink.
    pub(crate) fn on_slow_peer(&mut self, env: &Env, peer: NodeId) {
        if let Some((other, at)) = self.slow_peer.replace((peer, env.now))
            && other != peer
            && env.now - at <= env.link_intervals(NOTICE_INTERVALS)
        {
            self.resign(env, Duration::ZERO);
        }
    }

    /// Leaves the imports to the next bridge, unless that has just failed.
    pub(crate) fn resign(&mut self, env: &Env, lag: Duration) {
        if self.next_resignation <= env.now {
            if !self.has_resigned(env.now) {
                self.lag_at_resignation = lag;
            }
            self.resigned_until = env.in_intervals(RESIGNED_INTERVALS);
        }
    }

    /// Withdraws a resignation under which this node falls further behind. The slow link is then
    /// that of its successor.
    pub(crate) fn on_own_lag(&mut self, env: &Env, lag: Duration) {
        self.lag_at_resignation = self.lag_at_resignation.min(lag);
        let growth = lag.saturating_sub(self.lag_at_resignation);
        if self.has_resigned(env.now) && growth > env.link_intervals(TOLERATED_GROWTH_INTERVALS) {
            let period = env.link_intervals(IMPORT_BYPASS_INTERVALS);
            let pause = RESIGNATION_BACKOFF.delay(period, self.withdrawals);
            self.resigned_until = Instant::ORIGIN;
            self.withdrawals = self.withdrawals.saturating_add(1);
            self.next_resignation = env.now + pause;
        }
    }

    /// Ends a resignation when a datacenter returns, because its backlog must cross only once. It may
    /// rest on no more than a brief local outage, and a slow uplink soon causes another.
    pub(crate) fn on_round(&mut self, reachable: usize) {
        if reachable > core::mem::replace(&mut self.reachable, reachable) {
            self.resigned_until = Instant::ORIGIN;
        }
    }

    /// Whether this node forwards too slowly to be the importer.
    pub(crate) fn has_resigned(&self, now: Instant) -> bool {
        now < self.resigned_until
    }

    /// Records that the importer is receiving from a datacenter.
    pub(crate) fn on_notice(&mut self, env: &Env, from: DatacenterId, slot: Option<BypassSlot>) {
        self.awaited.retain(|it| env.now < it.until);
        let known = self.awaited.take_first(|it| it.from == from);
        self.awaited.push(Import {
            from,
            slot,
            since: known.map_or(env.now, |it| it.since),
            until: env.now + env.link_intervals(NOTICE_INTERVALS),
        });
    }

    fn current(&self, now: Instant, from: DatacenterId) -> Option<&Import> {
        self.awaited
            .iter()
            .find(|it| it.from == from && now < it.until)
    }

    /// Whether the importer is receiving from a datacenter.
    pub(crate) fn is_running(&self, now: Instant, from: DatacenterId) -> bool {
        self.current(now, from).is_some()
    }

    /// Whether this node leaves a datacenter to the importer.
    pub(crate) fn awaits(&self, env: &Env, from: DatacenterId) -> bool {
        self.current(env.now, from)
            .is_some_and(|it| it.may_bypass(env) != Some(true))
    }

    /// Returns whether a notice about a datacenter is due, and counts it as sent.
    pub(crate) fn admit_notice(&mut self, env: &Env, from: DatacenterId) -> bool {
        self.announced.retain(|(_, next)| env.now < *next);
        let is_due = self.announced.iter().all(|(other, _)| *other != from);
        if is_due {
            let next = env.now + part(env.link_intervals(1), 2);
            self.announced.push((from, next));
        }
        is_due
    }
}
