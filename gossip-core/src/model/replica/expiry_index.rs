//! The index of values with a TTL. [`expiry`](super::expiry) sweeps it.

use alloc::collections::{BTreeMap, BTreeSet};

use super::slab::WriteSlot;

/// Position of a value in the index: its expiry in Unix milliseconds, and its slot.
pub(super) type Position = (u64, WriteSlot);

/// Uptime in seconds at which a value will have been held for its whole TTL.
pub(super) type Deadline = u32;

/// The placeholder deadline of a value that no expiry pass has seen yet. Writes are inserted
/// without a clock reading, and the reading of the last pass is too early if the process was paused
/// since.
pub(super) const UNSCHEDULED: Deadline = 0;

/// Index of the held writes that have both a TTL and a value.
#[derive(Clone, Debug, Default)]
pub(super) struct Expiries {
    pub(super) by_expiry: BTreeMap<Position, Deadline>,
    pub(super) by_deadline: BTreeSet<(Deadline, WriteSlot)>,
    /// The boundary in the index before which values count as expired. It follows the wall clock
    /// that reads use, in bounded steps.
    pub(super) cursor: Position,
    /// The total size of the expired values: those before `cursor`.
    pub(super) expired_bytes: usize,
}

impl Expiries {
    pub(super) fn insert(&mut self, position: Position, bytes: usize) {
        self.by_expiry.insert(position, UNSCHEDULED);
        self.by_deadline.insert((UNSCHEDULED, position.1));
        self.resize(position, 0, bytes);
    }

    pub(super) fn remove(&mut self, position: Position, bytes: usize) {
        let deadline = self.by_expiry.remove(&position);
        debug_assert!(deadline.is_some(), "every TTL value is indexed");
        if let Some(deadline) = deadline {
            self.by_deadline.remove(&(deadline, position.1));
            self.resize(position, bytes, 0);
        }
    }

    /// Records that the encoding of an indexed write has changed its length.
    pub(super) fn resize(&mut self, position: Position, old: usize, new: usize) {
        if position < self.cursor {
            self.expired_bytes = self.expired_bytes.saturating_sub(old).saturating_add(new);
        }
    }
}
