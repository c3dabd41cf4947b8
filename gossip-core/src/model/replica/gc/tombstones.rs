//! The index of tombstones, in the order in which they are collected.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use crate::api::batch::MAX_BATCH_OPERATIONS;
use crate::model::replica::storage::slab::{Held, WriteSlot};

/// The entry of a delete or an erased value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Tombstone {
    /// The Unix millisecond at which the grace period starts.
    since: u64,
    /// A hash of the log and the stamp, which makes the deletes of an atomic batch adjacent. A
    /// collision only causes unrelated tombstones to be collected together.
    batch: u32,
    slot: WriteSlot,
}

impl Tombstone {
    /// The entry of the write in a slot, unless it has a value.
    pub(crate) fn of(slot: WriteSlot, held: &Held) -> Option<Self> {
        let write = held.write();
        let since = write.dies_at().filter(|_| write.value.is_none())?;
        let [a, b, c, d, ..] = write.stamp.to_bits().to_le_bytes();
        let log = held.log.wrapping_mul(0x9e37_79b9);
        let batch = u32::from_le_bytes([a, b, c, d]).wrapping_add(log);
        Some(Self { since, batch, slot })
    }

    const fn is_same_batch(&self, other: &Self) -> bool {
        self.since == other.since && self.batch == other.batch
    }
}

/// The tombstones of one atomic batch, or a single one.
pub(crate) struct Deletes(RangeInclusive<Tombstone>);

/// The held writes without a value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tombstones(BTreeSet<Tombstone>);

impl Tombstones {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Lists the write in a slot, unless it has a value.
    pub(crate) fn insert(&mut self, slot: WriteSlot, held: &Held) {
        self.0.extend(Tombstone::of(slot, held));
    }

    /// Removes the entry of a write that is dropped, if it has one.
    pub(crate) fn remove(&mut self, slot: WriteSlot, held: &Held) {
        let was_listed = Tombstone::of(slot, held).is_none_or(|entry| self.0.remove(&entry));
        debug_assert!(was_listed, "every tombstone is listed");
    }

    /// Whether a tombstone dates from `due` (Unix milliseconds) or earlier.
    pub(super) fn has_due(&self, due: u64) -> bool {
        self.0.first().is_some_and(|oldest| oldest.since <= due)
    }

    /// The slots of the tombstones that date from `due` or earlier, oldest first.
    pub(crate) fn due(&self, due: u64) -> impl Iterator<Item = WriteSlot> {
        self.0
            .iter()
            .take_while(move |it| it.since <= due)
            .map(|it| it.slot)
    }

    /// The oldest batches that date from `due` or earlier, and start within the first `max`
    /// tombstones.
    pub(super) fn oldest_batches(&self, due: u64, max: usize) -> Vec<Deletes> {
        let oldest = self.0.iter().take(max);
        let oldest: Vec<_> = oldest.take_while(|it| it.since <= due).copied().collect();
        let mut batches = Vec::new();
        for entries in oldest.chunk_by(Tombstone::is_same_batch) {
            match entries.first().and_then(|first| self.whole_batch(*first)) {
                Some(batch) => batches.push(batch),
                None => batches.extend(entries.iter().map(|entry| Deletes(*entry..=*entry))),
            }
        }
        batches
    }

    /// The tombstones that were written in one atomic batch with `entry`.
    pub(super) fn batch_of(&self, entry: Tombstone) -> Deletes {
        self.whole_batch(entry).unwrap_or(Deletes(entry..=entry))
    }

    /// `None` if more tombstones share the stamp than a batch can have. They are then handled one
    /// by one, so that a peer cannot make a step arbitrarily long.
    fn whole_batch(&self, entry: Tombstone) -> Option<Deletes> {
        let [first, last] = [0, WriteSlot::MAX].map(|slot| Tombstone { slot, ..entry });
        let excess = self.0.range(first..=last).nth(MAX_BATCH_OPERATIONS);
        excess.is_none().then_some(Deletes(first..=last))
    }

    /// The slots of those tombstones of a batch that are still held.
    pub(crate) fn slots(&self, batch: Deletes) -> impl Iterator<Item = WriteSlot> {
        self.0.range(batch.0).map(|entry| entry.slot)
    }
}
