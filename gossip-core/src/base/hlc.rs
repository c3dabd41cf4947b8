//! A hybrid logical clock (Kulkarni et al., *Logical Physical Clocks*, 2014), whose timestamps
//! follow the wall clock but never decrease.
//!
//! A [`Stamp`] packs 48 bits of Unix milliseconds above a 16-bit counter, so stamps compare as
//! integers.
//!
//! # Invariant
//!
//! Every stamp that a [`HybridClock`] issues is greater than all that it has issued or observed,
//! even if the wall clock stalls or steps back. The only exception is [`HybridClock::reset`], which
//! recovers from a wrong wall clock whose stamps peers reject.

use core::fmt;
use core::time::Duration;

use crate::base::time::{Instant, UnixTime};

const COUNTER_BITS: u32 = 16;
const MAX_MILLIS: u64 = (1 << 48) - 1;

/// A hybrid logical clock (HLC) timestamp: 48 bits of Unix milliseconds, then a 16-bit counter.
///
/// The range ends in the year 10889. The default, [`Stamp::ZERO`], is less than any issued stamp.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stamp(u64);

impl Stamp {
    /// Less than every stamp that a clock issues.
    pub const ZERO: Self = Self(0);

    /// The first stamp of a millisecond. Times beyond 48 bits saturate.
    #[must_use]
    pub fn at(time: UnixTime) -> Self {
        Self(time.as_millis().min(MAX_MILLIS) << COUNTER_BITS)
    }

    /// The stamp with this bit pattern.
    #[must_use]
    pub const fn from_bits(bits: u64) -> Self {
        Self(bits)
    }

    /// The bit pattern: milliseconds in the upper 48 bits, the counter below.
    #[must_use]
    pub const fn to_bits(self) -> u64 {
        self.0
    }

    /// The wall-clock part.
    #[must_use]
    pub const fn time(self) -> UnixTime {
        UnixTime::from_millis(self.0 >> COUNTER_BITS)
    }

    /// The counter part, which orders the stamps of one millisecond.
    #[must_use]
    pub const fn counter(self) -> u16 {
        let [low, high, ..] = self.0.to_le_bytes();
        u16::from_le_bytes([low, high])
    }

    /// The next greater stamp. The counter carries into the milliseconds. Saturates.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// The next smaller stamp. Saturates.
    pub(crate) const fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.time().as_millis(), self.counter())
    }
}

/// A stamp is more than `max_clock_skew` ahead of the local wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TooFarAhead {
    /// How far ahead it is.
    pub(crate) ahead: Duration,
}

/// The wall clock, extrapolated from its last reading with the monotonic clock.
#[derive(Clone, Debug)]
pub(crate) struct WallClock {
    base: UnixTime,
    base_at: Instant,
    max_skew: Duration,
}

impl WallClock {
    pub(crate) fn new(now: Instant, wall: UnixTime, max_skew: Duration) -> Self {
        Self {
            base: wall,
            base_at: now,
            max_skew,
        }
    }

    /// Updates the wall clock. Later stamps still exceed those already issued.
    pub(crate) fn set(&mut self, now: Instant, wall: UnixTime) {
        self.base = wall;
        self.base_at = now;
    }

    /// The current wall-clock time.
    pub(crate) fn wall(&self, now: Instant) -> UnixTime {
        self.base.saturating_add(now - self.base_at)
    }

    /// When the millisecond began that the wall clock shows at `now`.
    #[cfg(feature = "map")]
    pub(crate) fn start_of_millisecond(&self, now: Instant) -> Instant {
        self.base_at + Duration::from_millis(crate::base::time::millis(now - self.base_at))
    }

    /// The greatest stamp that is accepted from a peer.
    pub(crate) fn limit(&self, now: Instant) -> Stamp {
        Stamp::at(self.wall(now).saturating_add(self.max_skew))
    }
}

/// Issues increasing stamps. See the [module](self).
#[derive(Clone, Debug, Default)]
pub(crate) struct HybridClock {
    last: Stamp,
}

impl HybridClock {
    /// Issues the first stamp of a process. `counter` must differ between starts, because two
    /// processes may start within the same millisecond or the same tick of a coarse clock.
    pub(crate) fn start(&mut self, clock: &WallClock, now: Instant, counter: u16) -> Stamp {
        debug_assert_eq!(self.last, Stamp::ZERO, "this is the first");
        self.last = Stamp(Stamp::at(clock.wall(now)).to_bits() | u64::from(counter));
        self.last
    }

    /// Continues after the last stamp of an earlier process. If that process's wall clock was
    /// ahead, this clock has [run ahead](Self::ran_ahead) too.
    #[cfg(feature = "store")]
    pub(crate) fn resume(&mut self, last: Stamp) {
        self.last = self.last.max(last);
    }

    /// The stamp that [`tick`](Self::tick) would issue.
    pub(crate) fn next(&self, clock: &WallClock, now: Instant) -> Stamp {
        Stamp::at(clock.wall(now)).max(self.last.next())
    }

    /// Issues a stamp that is greater than all earlier ones.
    pub(crate) fn tick(&mut self, clock: &WallClock, now: Instant) -> Stamp {
        let before = self.last;
        self.last = self.next(clock, now);
        // Stamps repeat only if the wall clock has reached the year 10889.
        debug_assert!(self.last > before || before.to_bits() == u64::MAX);
        self.last
    }

    /// Like [`tick`](Self::tick), but skips `count` stamps, which is less than a millisecond.
    pub(crate) fn tick_after(&mut self, clock: &WallClock, now: Instant, count: u16) -> Stamp {
        self.last = Stamp(self.tick(clock, now).0.saturating_add(count.into()));
        self.last
    }

    /// Whether the latest stamp is more than `max_clock_skew` ahead of the wall clock, which means
    /// that the wall clock was ahead and has been corrected.
    pub(crate) fn ran_ahead(&self, clock: &WallClock, now: Instant) -> bool {
        self.last > clock.limit(now)
    }

    /// Resets to the wall clock. Later stamps may be less than those issued or observed before.
    pub(crate) fn reset(&mut self, clock: &WallClock, now: Instant) {
        self.last = Stamp::at(clock.wall(now));
    }

    /// Observes a peer's stamp, so that later stamps exceed it. Rejects one that is too far in the
    /// future, which would drag this clock along.
    pub(crate) fn observe(
        &mut self,
        clock: &WallClock,
        now: Instant,
        stamp: Stamp,
    ) -> Result<(), TooFarAhead> {
        let wall = clock.wall(now).as_millis();
        let ahead = Duration::from_millis(stamp.time().as_millis().saturating_sub(wall));
        if ahead > clock.max_skew {
            return Err(TooFarAhead { ahead });
        }
        self.last = self.last.max(stamp);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SKEW: Duration = Duration::from_mins(1);

    fn clock(millis: u64) -> (WallClock, HybridClock) {
        let wall = WallClock::new(Instant::ORIGIN, UnixTime::from_millis(millis), SKEW);
        (wall, HybridClock::default())
    }

    #[test]
    fn stamps_increase_if_the_wall_clock_stalls_or_steps_back() {
        let (mut wall, mut clock) = clock(1_000);
        let first = clock.tick(&wall, Instant::ORIGIN);
        let second = clock.tick(&wall, Instant::ORIGIN);
        wall.set(Instant::ORIGIN, UnixTime::from_millis(10));
        let third = clock.tick(&wall, Instant::ORIGIN);
        assert!(first < second && second < third);
        assert_eq!(third.time().as_millis(), 1_000);
    }

    #[test]
    fn a_stamp_is_greater_than_those_observed() {
        let (wall, mut clock) = clock(1_000);
        let seen = Stamp::at(UnixTime::from_millis(5_000));
        clock.observe(&wall, Instant::ORIGIN, seen).unwrap();
        assert!(clock.tick(&wall, Instant::ORIGIN) > seen);
    }

    #[test]
    fn a_stamp_from_the_far_future_is_refused_and_changes_nothing() {
        let (wall, mut clock) = clock(1_000);
        let far = Stamp::at(UnixTime::from_millis(1_000 + 60_001));
        let refused = clock.observe(&wall, Instant::ORIGIN, far).unwrap_err();
        assert_eq!(refused.ahead, Duration::from_millis(60_001));
        assert!(clock.tick(&wall, Instant::ORIGIN) < far);
        assert!(
            clock
                .observe(&wall, Instant::ORIGIN, Stamp::from_bits(u64::MAX))
                .is_err()
        );
    }

    #[test]
    fn the_counter_carries_into_the_milliseconds() {
        let last_of_its_millisecond = Stamp::from_bits((7 << 16) | 0xffff);
        assert_eq!(
            last_of_its_millisecond.next(),
            Stamp::at(UnixTime::from_millis(8))
        );
        assert_eq!(
            Stamp::from_bits(u64::MAX).next(),
            Stamp::from_bits(u64::MAX)
        );
    }
}
