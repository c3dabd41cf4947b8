//! Scheduling of the steps of the map's long operations.

use alloc::vec::Vec;
use core::hint::black_box;
use core::time::Duration;

use crate::base::time::Instant;

/// The pause between two steps, during which the runtime's lock on the node is free for the
/// application.
const STEP_PAUSE: Duration = Duration::from_millis(1);

/// The schedule of steps.
///
/// The node reads no clock, so it does not know when a step has ended. It asks to be called again
/// immediately, and measures the pause from that call. Otherwise a step that takes longer than
/// `STEP_PAUSE` would be followed by the next without a pause.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Stepping {
    /// The last step has just run, or none has.
    #[default]
    Idle,
    /// The pause starts with the next call, which is due at this time.
    Ready(Instant),
    /// The next step is due at this time.
    Resting(Instant),
}

impl Stepping {
    /// When to call [`is_due`](Self::is_due) next, if there is work. `now` is the time of the last
    /// input.
    pub(super) fn deadline(self, now: Instant) -> Instant {
        match self {
            Self::Idle => now.saturating_add(Duration::from_nanos(1)),
            Self::Ready(at) | Self::Resting(at) => at,
        }
    }

    /// Fixes the deadline. Call this only if there is work.
    pub(super) fn schedule(&mut self, now: Instant) {
        if let Self::Idle = self {
            *self = Self::Ready(self.deadline(now));
        }
    }

    /// Whether a step runs now.
    pub(super) fn is_due(&mut self, now: Instant) -> bool {
        match *self {
            Self::Idle | Self::Ready(_) => *self = Self::Resting(now.saturating_add(STEP_PAUSE)),
            Self::Resting(until) if until <= now => *self = Self::Idle,
            Self::Resting(_) => {}
        }
        matches!(self, Self::Idle)
    }
}

/// Makes the allocator finish the work that a step has deferred to it.
///
/// glibc coalesces small freed blocks only at the next large allocation, all at once. After a
/// million values have expired, that would stall some later call for a tenth of a second.
pub(super) fn settle_allocator() {
    drop(black_box(Vec::<u8>::with_capacity(4096)));
}
