//! The clock by which TTLs begin and end (rule M4).
//!
//! # Invariants
//!
//! - A timer is set no later than the next expiry, so that a value is hidden at once.
//! - A write with a TTL is stamped with the time at which that begins. The hybrid clock would add the
//!   lead of the fastest peer.
//! - Consecutive local writes have different stamps, unless they are one atomic batch (rule M24a).

use core::time::Duration;

use crate::base::hlc::Stamp;
use crate::base::time::{Instant, UnixTime};
use crate::context::{Effects, Env, Members, Timer};
use crate::model::replica::Map;
use crate::protocol::clock_skew::ClockSkew;

/// The clock stalls rather than step back by this much or less. Estimates of the peers' clocks vary
/// with the network's delay, which must not make a value reappear.
const MAX_STALL_MS: u64 = 2000;

/// Hides values when they expire, and stamps the writes that have a TTL.
#[derive(Debug, Default)]
pub(crate) struct ExpiryClock {
    /// What this clock adds to the wall clock, in milliseconds.
    offset_ms: i64,
    /// By how much a TTL begins later than this clock's time, while it is unknown which is right.
    lag_ms: u64,
    /// Whether the clock stalls for any step back within the allowed skew. Two nodes follow the
    /// earlier of their clocks, but what has expired by a majority's must not reappear.
    has_lost_majority: bool,
    /// Whether the wall clock or a peer's clock has been read since the last tick.
    is_stale: bool,
    /// The expiry for which the timer is set.
    awaited: Option<UnixTime>,
    /// The stamp of the latest local write.
    last_stamp: Stamp,
    /// The latest stamp that this clock has issued instead of the hybrid one.
    last_issued: Stamp,
}

impl ExpiryClock {
    /// The time by which reads decide expiry.
    pub(crate) fn time(&self, env: &Env, map: &Map, now: Instant) -> UnixTime {
        let wall = env.clock.wall(now).as_millis();
        let now = wall.saturating_add_signed(self.offset_ms);
        let last = map.time().as_millis();
        let is_stalled = now < last && self.may_stall(env, last.saturating_sub(now));
        UnixTime::from_millis(if is_stalled { last } else { now })
    }

    fn may_stall(&self, env: &Env, step_ms: u64) -> bool {
        step_ms <= MAX_STALL_MS || (self.has_lost_majority && is_within_skew(env, step_ms))
    }

    /// The milliseconds from this clock's time to the start of a TTL.
    pub(crate) fn lag_ms(&self, env: &Env, map: &Map) -> u64 {
        self.lag_ms.saturating_sub(self.stall_ms(env, map))
    }

    /// By how much this clock is later than it would be if it could step back.
    pub(crate) fn stall_ms(&self, env: &Env, map: &Map) -> u64 {
        let wall = env.clock.wall(env.now).as_millis();
        let time = self.time(env, map, env.now).as_millis();
        time.saturating_sub(wall.saturating_add_signed(self.offset_ms))
    }

    pub(crate) const fn on_clock_reading(&mut self) {
        self.is_stale = true;
    }

    /// Whether [`tick`](Self::tick) has anything to do before the next round. O(1).
    pub(crate) fn is_due(&self, env: &Env, effects: &Effects, map: &Map) -> bool {
        let is_reached = |at| at <= env.now;
        self.is_stale
            || map.next_expiry() != self.awaited
            || (self.awaited.is_some() && effects.timers.get(Timer::Expiry).is_none_or(is_reached))
    }

    /// Hides the values that have expired, and sets the timer for the next one.
    pub(crate) fn tick(
        &mut self,
        env: &Env,
        members: &Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
        map: &mut Map,
    ) {
        let wall = env.clock.wall(env.now).as_millis();
        let time = clocks.expiry_time(env, members).as_millis();
        self.offset_ms = time.wrapping_sub(wall).cast_signed();
        let lag_ms = clocks.ttl_start(env).as_millis().saturating_sub(time);
        self.lag_ms = if is_within_skew(env, lag_ms) {
            lag_ms
        } else {
            0
        };
        self.has_lost_majority = clocks.has_lost_majority();
        self.is_stale = false;
        map.tick(self.time(env, map, env.now));
        self.awaited = map.next_expiry();
        let due = self.awaited.map(|at| {
            let left = Duration::from_millis(at.as_millis().saturating_sub(time));
            env.clock.start_of_millisecond(env.now) + left
        });
        // Time ends at some point, and no timer may be due after a timeout has been handled.
        let due = due.filter(|due| *due > env.now);
        effects.timers.set(Timer::Expiry, due);
    }

    /// The stamp of the next write, `lead_ms` after this clock's time. That is the `hybrid` one if it
    /// has this time.
    pub(crate) fn next_stamp(&self, env: &Env, map: &Map, hybrid: Stamp, lead_ms: u64) -> Stamp {
        let now = self.time(env, map, env.now).as_millis();
        let time = now.saturating_add(lead_ms);
        let hybrid_ms = hybrid.time().as_millis();
        if time == hybrid_ms || !is_within_skew(env, time.abs_diff(hybrid_ms)) {
            return hybrid;
        }
        let mut stamp = Stamp::at(UnixTime::from_millis(time));
        if self.last_issued.time() == stamp.time() {
            stamp = self.last_issued.next();
        }
        if stamp == self.last_stamp {
            stamp = stamp.next();
        }
        stamp
    }

    /// Records the stamp of a local write.
    pub(crate) fn on_write(&mut self, stamp: Stamp, hybrid: Stamp) {
        self.last_stamp = stamp;
        if stamp != hybrid {
            self.last_issued = stamp;
        }
    }
}

/// Beyond the allowed skew, either of two clocks may be the wrong one.
fn is_within_skew(env: &Env, distance_ms: u64) -> bool {
    Duration::from_millis(distance_ms) <= env.config.max_clock_skew
}
