//! Scheduling of the map's long operations, which run in slices of bounded work (rule M5b).

use alloc::vec::Vec;
use core::hint::black_box;
use core::time::Duration;

use crate::base::time::{Instant, nanos};

/// The pause between two slices, during which the runtime's lock on the node is free for the
/// application.
const WORK_PAUSE: Duration = Duration::from_millis(1);

/// A call runs one more slice for each such time by which it is late. That is several times what a
/// slice takes, so the slices add only a fraction to the delay that the loop already has.
const LATENESS_PER_SLICE: Duration = Duration::from_millis(8);
/// The maximum number of such slices, which a loop with ten iterations a second reaches.
const MAX_EXTRA_SLICES: u64 = 12;

/// The schedule of slices.
///
/// The node reads no clock, so it does not know when a slice has ended. It asks to be called again
/// immediately, and measures the pause from that call. Otherwise a slice that takes longer than
/// `WORK_PAUSE` would be followed by the next without a pause.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum WorkSchedule {
    /// The last slice has just run, or none has.
    #[default]
    Idle,
    /// The pause starts with the next call, which is due at this time.
    Ready(Instant),
    /// The next slice is due at this time.
    Resting(Instant),
}

impl WorkSchedule {
    /// When to call [`take_due`](Self::take_due) next, if there is work. `now` is the time of the last
    /// input.
    pub(super) fn deadline(self, now: Instant) -> Instant {
        match self {
            Self::Idle => now + Duration::from_nanos(1),
            Self::Ready(at) | Self::Resting(at) => at,
        }
    }

    /// Fixes the deadline. Call this only if there is work.
    pub(super) fn schedule(&mut self, now: Instant) {
        if let Self::Idle = self {
            *self = Self::Ready(self.deadline(now));
        }
    }

    /// The number of slices that run now. Lateness is measured from the end of the pause, so that
    /// slow slices cannot cause more of them.
    pub(super) fn take_due(&mut self, now: Instant) -> u64 {
        match *self {
            Self::Idle | Self::Ready(_) => *self = Self::Resting(now + WORK_PAUSE),
            Self::Resting(until) if until <= now => {
                *self = Self::Idle;
                let extra = nanos(now - until).div_euclid(nanos(LATENESS_PER_SLICE));
                return extra.min(MAX_EXTRA_SLICES).saturating_add(1);
            }
            Self::Resting(_) => {}
        }
        0
    }
}

/// Makes the allocator finish the work that a slice has deferred to it.
///
/// glibc coalesces small freed blocks only at the next large allocation, all at once. After a
/// million values have expired, that would stall some later call for a tenth of a second.
pub(super) fn settle_allocator() {
    if cfg!(all(target_os = "linux", target_env = "gnu")) {
        drop(black_box(Vec::<u8>::with_capacity(4096)));
    }
}
