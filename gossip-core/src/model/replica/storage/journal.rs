//! What has left the [apply order](super::apply_order), so that an earlier state can still be sent.
//!
//! The state at a position consists of the entries up to it that are still in the apply order, and
//! of those that the journal has recorded since. A [`Checkpoint`] marks such a state.
//!
//! # Invariant
//!
//! An entry that a checkpoint or a snapshot may need is recorded before it changes. Any change that
//! entries cannot express, such as the removal of a log, [clears](Journal::clear) the journal.
//!
//! Erasing an expired value and trimming a context are not recorded. Each replica does both by
//! itself, so they are valid in the earlier states too.

use alloc::collections::VecDeque;
use alloc::sync::{Arc, Weak};

use super::logs::Frontier;
use super::slab::WriteSlot;
use super::write_bytes::WriteBytes;
use crate::base::origin::Origin;

/// The size at which the journal evicts entries without waiting for [`Journal::trim`].
pub(crate) const MAX_JOURNAL_BYTES: usize = 32 << 20;

/// What a position of the apply order held. Writes are named by their writer and version.
#[derive(Clone, Debug)]
pub(crate) enum Former {
    Dropped(Origin, u64, WriteBytes),
    /// A write that compaction has moved. It is still in its slot, or is dropped by a later entry.
    Moved(Origin, u64, WriteSlot),
    Frontier(Frontier),
}

impl Former {
    fn size(&self) -> usize {
        let heap = match self {
            Self::Dropped(.., bytes) => bytes.len(),
            Self::Moved(..) | Self::Frontier(_) => 0,
        };
        size_of::<(u64, Self)>().saturating_add(heap)
    }
}

/// A state of the replica between two operations.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Checkpoint {
    /// The latest position of the apply order.
    pub(crate) position: u64,
    /// The journal's [`count`](Journal::count).
    pub(crate) recorded: u64,
}

/// What a map keeps so that it can send its earlier states.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct JournalUsage {
    /// The number of earlier states at which a delta can end.
    pub checkpoints: usize,
    /// The size of the changes since the oldest state.
    pub bytes: usize,
    /// How many of these changes are moves of a write by compaction.
    pub moved_writes: usize,
}

/// See the [module](self).
#[derive(Clone, Debug, Default)]
pub(crate) struct Journal {
    /// Positions and what they held, in the order of the changes.
    entries: VecDeque<(u64, Former)>,
    evicted: u64,
    bytes: usize,
    /// Oldest first. All entries since the first are present.
    checkpoints: VecDeque<Checkpoint>,
    /// The size of the writes since the last checkpoint.
    written_bytes: usize,
    /// The latest position that a checkpoint or a snapshot needed at the last `trim`, or 0.
    horizon: u64,
    /// Shared with the snapshots that were taken since, which have only read access to the map.
    new_readers: Arc<()>,
}

impl Journal {
    /// Makes the journal record every change while the result exists.
    pub(crate) fn subscribe(&self) -> Weak<()> {
        // A strong reference could not be told from that of a clone of the map.
        Arc::downgrade(&self.new_readers)
    }

    /// Records the content of a position that is about to change.
    pub(crate) fn record(&mut self, position: u64, former: Former) {
        let is_needed = match former {
            // It may have moved here from a position below the horizon.
            Former::Dropped(..) => self.horizon > 0,
            Former::Moved(..) | Former::Frontier(_) => position <= self.horizon,
        };
        let has_new_readers = Arc::weak_count(&self.new_readers) > 0;
        if self.horizon == 0 && !has_new_readers {
            // A program that takes no checkpoints never calls `trim`.
            self.free();
        } else if position > 0 && (is_needed || has_new_readers) {
            self.bytes = self.bytes.saturating_add(former.size());
            self.entries.push_back((position, former));
            while self.bytes > MAX_JOURNAL_BYTES {
                self.evict_entry();
            }
        }
    }

    fn evict_entry(&mut self) {
        let size = self.entries.pop_front().map_or(0, |(_, it)| it.size());
        debug_assert!((1..=self.bytes).contains(&size), "every entry is counted");
        self.bytes = self.bytes.saturating_sub(size);
        self.evicted = self.evicted.saturating_add(1);
        while (self.checkpoints.front()).is_some_and(|it| it.recorded < self.evicted) {
            self.checkpoints.pop_front();
        }
    }

    /// The number of entries ever recorded.
    pub(crate) fn count(&self) -> u64 {
        let kept = u64::try_from(self.entries.len()).unwrap_or(u64::MAX);
        self.evicted.saturating_add(kept)
    }

    /// The entries after the first `count`. `None` if some of them are gone.
    pub(crate) fn after(&self, count: u64) -> Option<impl Iterator<Item = &(u64, Former)> + Clone> {
        let known = usize::try_from(count.checked_sub(self.evicted)?).ok()?;
        (known <= self.entries.len()).then(|| self.entries.range(known..))
    }

    pub(crate) const fn checkpoints(&self) -> &VecDeque<Checkpoint> {
        &self.checkpoints
    }

    pub(crate) fn usage(&self) -> JournalUsage {
        let moved = (self.entries.iter()).filter(|(_, it)| matches!(it, Former::Moved(..)));
        JournalUsage {
            checkpoints: self.checkpoints.len(),
            bytes: self.bytes,
            moved_writes: moved.count(),
        }
    }

    pub(crate) const fn on_write(&mut self, bytes: usize) {
        self.written_bytes = self.written_bytes.saturating_add(bytes);
    }

    /// Marks the current state, if `spacing` bytes have been written since the last checkpoint.
    pub(crate) fn checkpoint(&mut self, position: u64, spacing: usize) {
        if self.written_bytes >= spacing.max(1) {
            let recorded = self.count();
            self.checkpoints
                .push_back(Checkpoint { position, recorded });
            self.written_bytes = 0;
        }
    }

    /// Drops the oldest checkpoints beyond `max_bytes`, and the entries that no checkpoint needs.
    /// All snapshots must have read them. `horizon` is the latest position of any snapshot.
    pub(crate) fn trim(&mut self, max_bytes: usize, horizon: u64) {
        while let Some(first) = self.checkpoints.front() {
            let marks = size_of::<Checkpoint>().saturating_mul(self.checkpoints.len());
            if self.evicted < first.recorded {
                self.evict_entry();
            } else if self.bytes.saturating_add(marks) > max_bytes {
                self.checkpoints.pop_front();
            } else {
                break;
            }
        }
        if self.checkpoints.is_empty() {
            self.free();
        } else if self.entries.capacity() > self.entries.len().saturating_mul(4) {
            self.entries.shrink_to(self.entries.len().saturating_mul(2));
        }
        self.horizon = (self.checkpoints.back()).map_or(horizon, |it| it.position.max(horizon));
    }

    fn free(&mut self) {
        (self.evicted, self.bytes) = (self.count(), 0);
        (self.entries, self.checkpoints) = (VecDeque::new(), VecDeque::new());
    }

    /// Invalidates all checkpoints and snapshots.
    pub(crate) fn clear(&mut self) {
        self.free();
        // Even a snapshot that has read every entry now finds one missing.
        self.evicted = self.evicted.saturating_add(1);
    }
}
