//! The index of tombstones, in the order in which they are collected.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use smallvec::SmallVec;

use crate::api::batch::MAX_BATCH_OPERATIONS;
use crate::model::replica::storage::slab::{Held, WriteSlot};
use crate::model::replica::write::Replaces;

/// Why a write has no value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The application has deleted its key.
    Delete,
    /// Its TTL has passed, or it covers a value that has lost a conflict (rule M16).
    Expiry,
    /// The application has deleted its counter (rule M29a).
    Reset,
    /// It repeats the receipts of a reset or an export (rules M29d, M29e).
    Reminder,
}

impl Kind {
    pub(super) const ALL: [Self; 4] = [Self::Expiry, Self::Delete, Self::Reset, Self::Reminder];

    fn of(held: &Held) -> Self {
        let write = held.write();
        if write.lifetime.is_some() {
            Self::Expiry
        } else if !write.is_reset() {
            Self::Delete
        } else if write.replaces == Replaces::Own {
            Self::Reset
        } else {
            Self::Reminder
        }
    }
}

/// The entry of a delete or an erased value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Tombstone {
    /// The Unix millisecond at which the grace period starts.
    since: u64,
    /// A hash of the log and the stamp, which makes the deletes of an atomic batch adjacent. A
    /// collision only causes unrelated tombstones to be collected together.
    batch: u32,
    slot: WriteSlot,
}

impl Tombstone {
    /// The entry of the write in a slot, unless it has a value.
    fn of(slot: WriteSlot, held: &Held) -> Option<Self> {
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
pub(crate) struct Deletes(Kind, RangeInclusive<Tombstone>);

/// The held writes without a value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tombstones {
    deletes: BTreeSet<Tombstone>,
    expiries: BTreeSet<Tombstone>,
    resets: BTreeSet<Tombstone>,
    reminders: BTreeSet<Tombstone>,
}

impl Tombstones {
    const fn index(&self, kind: Kind) -> &BTreeSet<Tombstone> {
        match kind {
            Kind::Delete => &self.deletes,
            Kind::Expiry => &self.expiries,
            Kind::Reset => &self.resets,
            Kind::Reminder => &self.reminders,
        }
    }

    fn index_of(&mut self, held: &Held) -> &mut BTreeSet<Tombstone> {
        match Kind::of(held) {
            Kind::Delete => &mut self.deletes,
            Kind::Expiry => &mut self.expiries,
            Kind::Reset => &mut self.resets,
            Kind::Reminder => &mut self.reminders,
        }
    }

    pub(super) fn len(&self) -> usize {
        Kind::ALL.iter().map(|kind| self.index(*kind).len()).sum()
    }

    /// Lists the write in a slot, unless it has a value.
    pub(crate) fn insert(&mut self, slot: WriteSlot, held: &Held) {
        if let Some(entry) = Tombstone::of(slot, held) {
            self.index_of(held).insert(entry);
        }
    }

    /// Removes the entry of a write that is dropped, if it has one.
    pub(crate) fn remove(&mut self, slot: WriteSlot, held: &Held) {
        let entry = Tombstone::of(slot, held);
        let was_listed = entry.is_none_or(|entry| self.index_of(held).remove(&entry));
        debug_assert!(was_listed, "every tombstone is listed");
    }

    /// Whether a tombstone dates from `due` (Unix milliseconds) or earlier.
    pub(super) fn has_due(&self, kind: Kind, due: u64) -> bool {
        self.oldest(kind, due).next().is_some()
    }

    /// The slots of the tombstones that date from `due` or earlier.
    pub(crate) fn due(&self, due: u64) -> impl Iterator<Item = WriteSlot> {
        let entries = Kind::ALL.into_iter();
        let entries = entries.flat_map(move |kind| self.oldest(kind, due));
        entries.map(|it| it.slot)
    }

    fn oldest(&self, kind: Kind, due: u64) -> impl Iterator<Item = Tombstone> {
        let entries = self.index(kind).iter().copied();
        entries.take_while(move |it| it.since <= due)
    }

    /// The batches that start within the first `max` tombstones from `due` or earlier.
    pub(super) fn due_batches(&self, kind: Kind, due: u64, max: usize) -> Vec<Deletes> {
        let mut batches = Vec::new();
        let oldest: Vec<_> = self.oldest(kind, due).take(max).collect();
        for entries in oldest.chunk_by(Tombstone::is_same_batch) {
            self.add_batch(&mut batches, kind, entries);
        }
        batches
    }

    /// The batches that start within the `max` tombstones that are the first to go if memory is
    /// short (rule M14a). The oldest go first, but deletes only while they outnumber expiries, and
    /// the tombstones of counters only while they outnumber both. A stream of one kind would
    /// otherwise displace all of the next. Reminders go only up to the first that `is_kept`.
    pub(super) fn excess_batches(
        &self,
        max: usize,
        is_kept: impl Fn(WriteSlot) -> bool,
    ) -> Vec<Deletes> {
        let [mut expiries, mut deletes, mut resets, mut reminders] =
            Kind::ALL.map(|kind| self.index(kind).iter().copied().peekable());
        let (mut batches, mut left) = (Vec::new(), max);
        while left > 0 {
            let of_values = deletes.len().saturating_add(expiries.len());
            let are_counters_most = resets.len().saturating_add(reminders.len()) > of_values;
            let is_reminder_next = are_counters_most
                && reminders.peek().is_some_and(|reminder| {
                    resets.peek().is_none_or(|it| reminder < it) && !is_kept(reminder.slot)
                });
            let is_delete_older = deletes.peek() < expiries.peek() || expiries.len() == 0;
            let (kind, index) = if is_reminder_next {
                (Kind::Reminder, &mut reminders)
            } else if are_counters_most && resets.len() > 0 {
                (Kind::Reset, &mut resets)
            } else if is_delete_older && deletes.len() > expiries.len() {
                (Kind::Delete, &mut deletes)
            } else {
                (Kind::Expiry, &mut expiries)
            };
            let Some(first) = index.peek().copied() else {
                break;
            };
            let batch = core::iter::from_fn(|| index.next_if(|it| it.is_same_batch(&first)));
            let entries: SmallVec<Tombstone, 4> = batch.take(left).collect();
            left = left.saturating_sub(entries.len());
            self.add_batch(&mut batches, kind, &entries);
        }
        batches
    }

    /// Adds the batch to which `entries` belong.
    fn add_batch(&self, batches: &mut Vec<Deletes>, kind: Kind, entries: &[Tombstone]) {
        match entries.first().and_then(|it| self.whole_batch(kind, *it)) {
            Some(batch) => batches.push(batch),
            None => batches.extend(entries.iter().map(|it| Deletes(kind, *it..=*it))),
        }
    }

    /// The tombstones that were written in one atomic batch with the write in `slot`. `None` if
    /// that has a value.
    pub(super) fn batch_of(&self, slot: WriteSlot, held: &Held) -> Option<Deletes> {
        let (kind, entry) = (Kind::of(held), Tombstone::of(slot, held)?);
        let batch = self.whole_batch(kind, entry);
        Some(batch.unwrap_or(Deletes(kind, entry..=entry)))
    }

    /// `None` if more tombstones share the stamp than a batch can have. They are then handled one
    /// by one, so that a peer cannot make a step arbitrarily long.
    fn whole_batch(&self, kind: Kind, entry: Tombstone) -> Option<Deletes> {
        let [first, last] = [0, WriteSlot::MAX].map(|slot| Tombstone { slot, ..entry });
        let mut batch = self.index(kind).range(first..=last);
        let excess = batch.nth(MAX_BATCH_OPERATIONS);
        excess.is_none().then_some(Deletes(kind, first..=last))
    }

    /// The slots of those tombstones of a batch that are still held.
    pub(crate) fn slots(&self, Deletes(kind, range): Deletes) -> impl Iterator<Item = WriteSlot> {
        self.index(kind).range(range).map(|entry| entry.slot)
    }
}
