//! Decides which map writes must wake the event loop.
//!
//! The node collects writes for a moment before it pushes them. A write needs no wake-up if the
//! loop wakes by then anyway. Under a sustained stream the loop wakes periodically instead, so that
//! writers make no system calls and each turn sends one larger batch.

use std::time::Duration;

use gossip_core::Instant;

/// The longest time that a write waits for a turn, and the period of turns under a stream. It
/// exceeds the node's batching delay, so that the push is due in the turn that follows a write.
pub(crate) const COALESCING_PERIOD: Duration = Duration::from_millis(3);

/// The writes per period from which a stream counts as sustained.
const MIN_SUSTAINED_WRITES: u32 = 8;

#[derive(Debug, Default)]
pub(crate) struct Coalescer {
    /// When the event loop wakes by itself.
    next_turn: Option<Instant>,
    /// The end of the period in which `writes` are counted.
    period_end: Option<Instant>,
    writes: u32,
    is_sustained: bool,
    /// Whether a write has arrived since the current turn began.
    has_new_write: bool,
}

impl Coalescer {
    /// Counts a write, after which the node's next timer is `timer`. Returns whether the write can
    /// wait for the turn that is already planned.
    pub(crate) fn on_write(&mut self, now: Instant, timer: Option<Instant>) -> bool {
        self.writes = self.writes.saturating_add(1);
        self.has_new_write = true;
        self.next_turn.is_some_and(|turn| {
            let is_in_time = self.is_sustained || timer.is_some_and(|timer| turn <= timer);
            is_in_time && turn <= now + COALESCING_PERIOD
        })
    }

    /// Whether the event loop wakes by itself no later than `deadline`.
    pub(crate) fn has_turn_by(&self, deadline: Instant) -> bool {
        self.next_turn.is_some_and(|turn| turn <= deadline)
    }

    pub(crate) const fn begin_turn(&mut self) {
        self.has_new_write = false;
    }

    /// Plans the next turn, at `deadline` or earlier.
    pub(crate) fn plan(&mut self, now: Instant, deadline: Option<Instant>) -> Option<Instant> {
        let period_end = now + COALESCING_PERIOD;
        if self.period_end.is_none_or(|end| end <= now) {
            self.is_sustained = std::mem::take(&mut self.writes) >= MIN_SUSTAINED_WRITES;
            self.period_end = Some(period_end);
        }
        // A write cannot rely on the node's timer, because a read may have run it in the meantime.
        let periodic = (self.is_sustained || self.has_new_write).then_some(period_end);
        self.next_turn = deadline.into_iter().chain(periodic).min();
        self.next_turn
    }
}
