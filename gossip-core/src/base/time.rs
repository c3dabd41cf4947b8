//! Monotonic and wall-clock time, both supplied by the caller.
//!
//! A node reads no clock. [`Instant`] is the caller's monotonic time, measured from an origin of
//! its choice. [`UnixTime`] is the wall clock, which is used for timestamps. Arithmetic on both
//! saturates, so no input can cause an overflow.
//!
//! On bare metal the arithmetic is not inlined: its hundreds of uses would take several kB of flash.

use core::ops::{Add, AddAssign, Sub, SubAssign};
use core::time::Duration;

/// A monotonic time, in nanoseconds since an arbitrary origin.
///
/// The origin must stay the same for the lifetime of a [`Node`](crate::Node). The range is 584
/// years. The operators `+` and `-` saturate and never panic:
///
/// ```
/// use core::time::Duration;
/// use gossip_core::Instant;
///
/// let later = Instant::ORIGIN + Duration::from_secs(2);
/// assert_eq!(later - Instant::ORIGIN, Duration::from_secs(2));
/// assert_eq!(Instant::ORIGIN - later, Duration::ZERO);
/// assert_eq!(later - Duration::MAX, Instant::ORIGIN);
/// assert_eq!(later + Duration::MAX, Instant::from_nanos(u64::MAX));
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(u64);

impl Instant {
    /// The origin, or time zero.
    pub const ORIGIN: Self = Self(0);

    /// The point `nanos` nanoseconds after the origin.
    #[must_use]
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// The point `since_origin` after the origin. Saturates after 584 years.
    #[must_use]
    pub fn from_origin(since_origin: Duration) -> Self {
        Self(nanos(since_origin))
    }

    /// Nanoseconds since the origin.
    #[must_use]
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// The time from `earlier` to `self`, or zero if `earlier` is later.
    #[must_use]
    #[cfg_attr(target_os = "none", inline(never))]
    pub const fn saturating_since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// The point `by` later. Saturates at the maximum.
    #[must_use]
    #[cfg_attr(target_os = "none", inline(never))]
    pub fn saturating_add(self, by: Duration) -> Self {
        Self(self.0.saturating_add(nanos(by)))
    }

    /// The point `by` earlier. Saturates at the origin.
    #[must_use]
    #[cfg_attr(target_os = "none", inline(never))]
    pub fn saturating_sub(self, by: Duration) -> Self {
        Self(self.0.saturating_sub(nanos(by)))
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    #[inline]
    fn add(self, by: Duration) -> Self {
        self.saturating_add(by)
    }
}

impl AddAssign<Duration> for Instant {
    #[inline]
    fn add_assign(&mut self, by: Duration) {
        *self = self.saturating_add(by);
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    #[inline]
    fn sub(self, by: Duration) -> Self {
        self.saturating_sub(by)
    }
}

impl SubAssign<Duration> for Instant {
    #[inline]
    fn sub_assign(&mut self, by: Duration) {
        *self = self.saturating_sub(by);
    }
}

impl Sub for Instant {
    type Output = Duration;

    #[inline]
    fn sub(self, earlier: Self) -> Duration {
        self.saturating_since(earlier)
    }
}

/// Divides a duration by `parts`.
#[cfg_attr(target_os = "none", inline(never))]
pub fn part(whole: Duration, parts: u32) -> Duration {
    debug_assert!(parts > 0);
    whole.checked_div(parts).unwrap_or_default()
}

/// A duration in nanoseconds. Saturates at 584 years, because 128-bit arithmetic takes much code on
/// embedded targets.
#[cfg_attr(target_os = "none", inline(never))]
pub fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// A duration in whole milliseconds. Saturates.
#[cfg_attr(target_os = "none", inline(never))]
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The start of the year 2000. An earlier time is an uptime, or a clock that was never set.
pub(crate) const MIN_SET_CLOCK: UnixTime = UnixTime::from_millis(946_684_800_000);

/// The maximum expected delay of a datagram. Clocks that differ by less may still agree.
pub(crate) const MAX_NETWORK_DELAY: Duration = Duration::from_secs(2);

/// Wall-clock time: milliseconds since 1970-01-01 00:00 UTC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UnixTime(u64);

impl UnixTime {
    /// The point `millis` milliseconds after the epoch.
    #[must_use]
    pub const fn from_millis(millis: u64) -> Self {
        Self(millis)
    }

    /// Milliseconds since the epoch.
    #[must_use]
    pub const fn as_millis(self) -> u64 {
        self.0
    }

    /// Encodes the milliseconds in six little-endian bytes. Saturates in the year 10889.
    pub(crate) fn to_bytes(self) -> [u8; 6] {
        let [a, b, c, d, e, f, ..] = self.0.min((1 << 48) - 1).to_le_bytes();
        [a, b, c, d, e, f]
    }

    /// Decodes what [`to_bytes`](Self::to_bytes) wrote.
    pub(crate) const fn from_bytes([a, b, c, d, e, f]: [u8; 6]) -> Self {
        Self(u64::from_le_bytes([a, b, c, d, e, f, 0, 0]))
    }

    /// The point `by` later. Saturates.
    #[must_use]
    #[cfg_attr(target_os = "none", inline(never))]
    pub fn saturating_add(self, by: Duration) -> Self {
        Self(self.0.saturating_add(millis(by)))
    }
}

#[cfg(feature = "std")]
impl From<std::time::SystemTime> for UnixTime {
    /// A time before the epoch becomes the epoch.
    fn from(time: std::time::SystemTime) -> Self {
        let since = time
            .duration_since(std::time::UNIX_EPOCH)
            .unwrap_or_default();
        Self(millis(since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arithmetic_saturates_at_both_ends() {
        let end = Instant::from_nanos(u64::MAX);
        assert_eq!(end.saturating_add(Duration::MAX), end);
        assert_eq!(
            Instant::ORIGIN.saturating_sub(Duration::from_secs(1)),
            Instant::ORIGIN
        );
        assert_eq!(Instant::ORIGIN.saturating_since(end), Duration::ZERO);
        assert_eq!(
            end.saturating_since(Instant::ORIGIN),
            Duration::from_nanos(u64::MAX)
        );
        assert_eq!(
            UnixTime::from_millis(1)
                .saturating_add(Duration::MAX)
                .as_millis(),
            u64::MAX
        );
    }
}
