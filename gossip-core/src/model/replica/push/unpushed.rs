//! The queue of local writes that wait to be [pushed](super::run).

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::ops::Range;

use crate::base::codec;
use crate::base::hlc::Stamp;
use crate::base::memory_budget::MemoryBudget;
use crate::model::replica::overhead;
use crate::model::replica::storage::slab::{Slab, WriteSlot};
use crate::model::replica::write::{Replaces, Write};

/// Local writes that have not been pushed yet, with consecutive versions.
///
/// A write is pushed even if it has died since. A batch that omitted it could be applied only
/// together with its replacement, which may come from another writer.
///
/// The queue consists of *units*: single writes and whole atomic batches. A unit is never split.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unpushed {
    writes: VecDeque<Queued>,
    /// The number of writes that were never pushed, and that peers must get through anti-entropy.
    skipped: u64,
    /// The size of the writes that the owner has yet to take note of.
    pub(super) written_bytes: usize,
    /// The number of writes at which the queue overflows, if above [`MIN_UNPUSHED_LIMIT`].
    limit: usize,
    /// The size of the copies of dropped writes.
    copied_bytes: usize,
    /// The stamp of the last write that was queued.
    last: Option<BatchStamp>,
}

/// An entry of the queue.
#[derive(Clone, Debug)]
struct Queued {
    version: u64,
    write: UnpushedWrite,
    /// Whether the write belongs to the same atomic batch as its predecessor.
    continues: bool,
}

/// The stamp by which consecutive writes are recognised as one atomic batch (rule M24).
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchStamp(Option<Stamp>);

impl BatchStamp {
    /// Tombstones that supersede hidden values borrow their stamps (rule M16), so unrelated ones
    /// can have the same. They are never part of a batch.
    pub(crate) fn of(write: &Write<'_>) -> Self {
        Self((write.replaces == Replaces::Own).then_some(write.stamp))
    }

    /// Whether a write with this stamp belongs to the same atomic batch as its predecessor.
    pub(crate) fn continues(self, previous: Self) -> bool {
        self.0.is_some() && self.0 == previous.0
    }
}

/// A queued write: its slot in the map, or a copy if the map has dropped it.
#[derive(Clone, Debug, PartialEq, Eq)]
enum UnpushedWrite {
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
    pub(crate) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    pub(crate) const fn skipped(&self) -> u64 {
        self.skipped
    }

    pub(super) const fn set_limit(&mut self, writes: usize) {
        self.limit = writes;
    }

    /// Removes all writes without counting them as skipped.
    pub(crate) fn clear(&mut self) {
        self.remove(usize::MAX);
    }

    /// Counts a new write, unless it is too large to be pushed.
    pub(crate) const fn count(&mut self, bytes: usize) {
        if bytes <= MAX_COPIED_BYTES {
            self.written_bytes = self.written_bytes.saturating_add(bytes);
        }
    }

    /// Queues the local write with the next version for pushing.
    pub(crate) fn add(&mut self, version: u64, slot: WriteSlot, stamp: BatchStamp) {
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
    pub(crate) fn withhold_last(&mut self) {
        if let Some(last) = self.writes.back_mut() {
            last.write = UnpushedWrite::Lost;
        }
    }

    /// Moves the next writes into `buffer`: at most `target_bytes` of them, or one unit of at most
    /// `max_bytes`. Skips larger units. Returns the version before the first write and that of the
    /// last, or `None` if the queue is empty.
    pub(super) fn take_batch(
        &mut self,
        slab: &Slab,
        target_bytes: usize,
        max_bytes: usize,
        buffer: &mut Vec<u8>,
    ) -> Option<(u64, u64)> {
        loop {
            let after = self.writes.front()?.version.saturating_sub(1);
            let taken = self.encode_units(slab, target_bytes, max_bytes, buffer);
            if let Some(upto) = self.remove(taken) {
                return Some((after, upto));
            }
            self.skip(self.end_of_unit(0));
        }
    }

    /// Encodes as many whole units of the push queue as fit. Returns the number of their writes.
    fn encode_units(
        &self,
        slab: &Slab,
        target_bytes: usize,
        max_bytes: usize,
        buffer: &mut Vec<u8>,
    ) -> usize {
        buffer.clear();
        let mut overhead_bytes = overhead::LOG_OVERHEAD_BYTES;
        let mut taken = 0;
        while taken < self.writes.len() {
            let (end, len) = (self.end_of_unit(taken), buffer.len());
            let limit = if taken == 0 { max_bytes } else { target_bytes };
            let added = self.encode_unit(slab, taken..end, limit, buffer);
            overhead_bytes = overhead_bytes.saturating_add(added.unwrap_or(0));
            if added.is_none() || overhead_bytes > MemoryBudget::of(buffer.len()).left() {
                buffer.truncate(len);
                break;
            }
            taken = end;
        }
        taken
    }

    /// Appends queued writes to `buffer`, and returns their memory overhead. `None` if the buffer
    /// would exceed `limit`.
    fn encode_unit(
        &self,
        slab: &Slab,
        unit: Range<usize>,
        limit: usize,
        buffer: &mut Vec<u8>,
    ) -> Option<usize> {
        let mut overhead_bytes = 0_usize;
        for queued in self.writes.range(unit) {
            let bytes: &[u8] = match &queued.write {
                UnpushedWrite::Held(slot) => &slab.get(*slot)?.bytes,
                UnpushedWrite::Dead(bytes) => bytes,
                UnpushedWrite::Lost => return None,
            };
            if buffer.len().saturating_add(bytes.len()) > limit {
                return None;
            }
            let write = Write::parse(bytes);
            debug_assert_eq!(write.map(|write| write.version), Some(queued.version));
            codec::append(buffer, &bytes.len());
            buffer.extend_from_slice(bytes);
            overhead_bytes = overhead_bytes.saturating_add(overhead::of_write(write.as_ref()));
        }
        (buffer.len() <= limit).then_some(overhead_bytes)
    }

    /// The index after the last write of the unit that starts at `start`.
    fn end_of_unit(&self, start: usize) -> usize {
        let mut end = start.saturating_add(1);
        while (self.writes.get(end)).is_some_and(|next| next.continues) {
            end = end.saturating_add(1);
        }
        end.min(self.writes.len())
    }

    /// Removes the first `count` writes without pushing them. Peers get them through anti-entropy.
    pub(crate) fn skip(&mut self, count: usize) {
        let skipped = count.min(self.writes.len());
        self.remove(skipped);
        self.skipped = (self.skipped).saturating_add(u64::try_from(skipped).unwrap_or(u64::MAX));
    }

    /// Removes the first `count` writes. Returns the version of the last one.
    fn remove(&mut self, count: usize) -> Option<u64> {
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
    pub(crate) fn keep(&mut self, version: u64, bytes: &[u8]) {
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
