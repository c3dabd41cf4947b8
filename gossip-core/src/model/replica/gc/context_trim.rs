//! The schedule of the pass that strips forgotten writers from the causal contexts of all writes.

use crate::model::replica::storage::slab::WriteSlot;

/// The number of removed logs that triggers a pass to strip their writers from the causal contexts
/// of all writes.
const PRUNED_LOGS_PER_TRIM: usize = 64;

/// The progress of the pass.
#[derive(Clone, Debug, Default)]
pub(crate) struct ContextTrim {
    /// The number of logs removed since the last pass started.
    removed_logs: usize,
    /// The slot at which the pass continues. `None` if none is running.
    next: Option<WriteSlot>,
}

impl ContextTrim {
    pub(crate) const fn is_running(&self) -> bool {
        self.next.is_some()
    }

    /// Counts a removed log, and starts a pass if there are enough.
    pub(super) const fn on_log_removed(&mut self) {
        self.removed_logs = self.removed_logs.saturating_add(1);
        if self.removed_logs >= PRUNED_LOGS_PER_TRIM {
            self.removed_logs = 0;
            self.next = Some(0);
        }
    }

    /// Takes the next slot to examine, in a slab of `end` slots.
    pub(super) fn next_slot(&mut self, end: WriteSlot) -> Option<WriteSlot> {
        let slot = self.next?;
        self.next = slot.checked_add(1).filter(|next| *next < end);
        Some(slot)
    }
}
