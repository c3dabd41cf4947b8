//! The rule by which every stream yields to its executor.
//!
//! A stream with a backlog is always ready, so its consumer would keep the node and all other tasks
//! off its thread. The rule reads only the node's clock, so a simulated run repeats exactly.

use std::time::Duration;

use gossip_core::Instant;

/// How long a stream stays ready. A count alone would let a slow consumer block for seconds.
const MAX_SLICE: Duration = Duration::from_millis(1);

/// The items in a row, for a virtual clock, which stands still while a task runs.
const MAX_ITEMS_PER_SLICE: u32 = 128;

/// The polls of a stream since it last returned `Pending`.
#[derive(Debug, Default)]
pub(crate) struct TimeSlice {
    began: Option<Instant>,
    items: u32,
}

impl TimeSlice {
    /// Counts a poll, and returns whether it may take an item. The first of a slice always may.
    pub(crate) fn admit(&mut self, now: Instant) -> bool {
        self.items = self.items.saturating_add(1);
        let began = *self.began.get_or_insert(now);
        self.items <= MAX_ITEMS_PER_SLICE && now - began < MAX_SLICE
    }

    pub(crate) fn end(&mut self) {
        *self = Self::default();
    }
}
