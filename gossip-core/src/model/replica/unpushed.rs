//! The queue of local writes that wait to be [pushed](super::push).

use alloc::boxed::Box;
use alloc::collections::VecDeque;

use super::slab::WriteSlot;
use super::write::{Replaces, Write};
use crate::base::hlc::Stamp;

/// Local writes that have not been pushed yet, with consecutive versions.
///
/// A write is pushed even if it has died since. A batch that omitted it could be applied only
/// together with its replacement, which may come from another writer.
///
/// The queue consists of *units*: single writes and whole atomic batches. A unit is never split.
#[derive(Clone, Debug, Default)]
pub(super) struct Unpushed {
    pub(super) writes: VecDeque<Queued>,
    /// The number of writes that were never pushed, and that peers must get through anti-entropy.
    pub(super) skipped: u64,
    /// The number of writes at which the queue overflows, if above [`MIN_UNPUSHED_LIMIT`].
    pub(super) limit: usize,
    /// The size of the copies of dropped writes.
    copied_bytes: usize,
    /// The stamp of the last write that was queued.
    last: Option<BatchStamp>,
}

/// An entry of the queue.
#[derive(Clone, Debug)]
pub(super) struct Queued {
    pub(super) version: u64,
    pub(super) write: UnpushedWrite,
    /// Whether the write belongs to the same atomic batch as its predecessor.
    continues: bool,
}

/// The stamp by which consecutive writes are recognised as one atomic batch (rule M24).
#[derive(Clone, Copy, Debug)]
pub(super) struct BatchStamp(Option<Stamp>);

impl BatchStamp {
    /// Tombstones that supersede hidden values borrow their stamps (rule M16), so unrelated ones
    /// can have the same. They are never part of a batch.
    pub(super) fn of(write: &Write<'_>) -> Self {
        Self((write.replaces == Replaces::Own).then_some(write.stamp))
    }

    /// Whether a write with this stamp belongs to the same atomic batch as its predecessor.
    pub(super) fn continues(self, previous: Self) -> bool {
        self.0.is_some() && self.0 == previous.0
    }
}

/// A queued write: its slot in the map, or a copy if the map has dropped it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum UnpushedWrite {
    Held(WriteSlot),
    /// The encoding of a write that the map has dropped since it was queued.
    Dead(Box<[u8]>),
    /// A dropped write that did not fit the limits on copies, or one that must travel in a delta.
    /// Its unit cannot be pushed.
    Lost,
}

/// The lowest number of unpushed writes at which the queue overflows, leaving all of them to
/// anti-entropy. The last atomic batch may extend beyond the limit.
pub(crate) const MIN_UNPUSHED_LIMIT: usize = 4096;

/// The maximum total size of the copies of dropped writes.
const MAX_TOTAL_COPIED_BYTES: usize = MIN_UNPUSHED_LIMIT * MAX_COPIED_BYTES;

/// The maximum size of a dropped write of which the queue keeps a copy.
const MAX_COPIED_BYTES: usize = 2048;

impl Unpushed {
    /// Queues the local write with the next version for pushing.
    pub(super) fn add(&mut self, version: u64, slot: WriteSlot, stamp: BatchStamp) {
        debug_assert!(
            (self.writes.back()).is_none_or(|last| last.version.checked_add(1) == Some(version)),
            "versions are consecutive"
        );
        let continues = (self.last.replace(stamp)).is_some_and(|last| stamp.continues(last));
        if !continues && self.writes.len() >= self.limit.max(MIN_UNPUSHED_LIMIT) {
            self.skip(self.writes.len());
        }
        self.writes.push_back(Queued {
            version,
            write: UnpushedWrite::Held(slot),
            continues,
        });
    }

    /// Leaves the last queued write to deltas.
    pub(super) fn withhold_last(&mut self) {
        if let Some(last) = self.writes.back_mut() {
            last.write = UnpushedWrite::Lost;
        }
    }

    /// The index after the last write of the unit that starts at `start`.
    pub(super) fn end_of_unit(&self, start: usize) -> usize {
        let mut end = start.saturating_add(1);
        while (self.writes.get(end)).is_some_and(|next| next.continues) {
            end = end.saturating_add(1);
        }
        end.min(self.writes.len())
    }

    /// Removes the first `count` writes without pushing them. Peers get them through anti-entropy.
    pub(super) fn skip(&mut self, count: usize) {
        let skipped = count.min(self.writes.len());
        self.remove(skipped);
        self.skipped = (self.skipped).saturating_add(u64::try_from(skipped).unwrap_or(u64::MAX));
    }

    /// Removes the first `count` writes. Returns the version of the last one.
    pub(super) fn remove(&mut self, count: usize) -> Option<u64> {
        let mut last = None;
        for queued in self.writes.drain(..count.min(self.writes.len())) {
            if let UnpushedWrite::Dead(bytes) = queued.write {
                self.copied_bytes = self.copied_bytes.saturating_sub(bytes.len());
            }
            last = Some(queued.version);
        }
        if self.writes.is_empty() {
            self.writes.shrink_to(MIN_UNPUSHED_LIMIT);
        }
        last
    }

    /// Copies a write that is about to be dropped, if it is queued.
    pub(super) fn keep(&mut self, version: u64, bytes: &[u8]) {
        let first = self.writes.front().map_or(u64::MAX, |first| first.version);
        let index = version.checked_sub(first);
        let index = index.and_then(|index| usize::try_from(index).ok());
        if let Some(Queued { write, .. }) = index.and_then(|index| self.writes.get_mut(index))
            && *write != UnpushedWrite::Lost
        {
            debug_assert!(matches!(write, UnpushedWrite::Held(_)), "a write dies once");
            let total = self.copied_bytes.saturating_add(bytes.len());
            *write = if bytes.len() <= MAX_COPIED_BYTES && total <= MAX_TOTAL_COPIED_BYTES {
                self.copied_bytes = total;
                UnpushedWrite::Dead(bytes.into())
            } else {
                UnpushedWrite::Lost
            };
        }
    }
}
