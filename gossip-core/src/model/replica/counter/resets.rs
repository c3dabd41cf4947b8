//! Deletes that remove exactly the increments that they have seen (rules M29 to M29e).
//!
//! A subtotal that is concurrent with a delete includes increments that the delete has seen. The
//! delete therefore has a receipt for each subtotal that it replaces, and readers subtract it.
//!
//! # Invariants
//!
//! - Only a reset replaces a reset, and it inherits the recent receipts.
//! - A receipt that still reduces a held subtotal outlives its reset, in a [reminder](super::reminders).

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::cmp::Reverse;

use super::fold::Fold;
use super::marks::{
    DeleteReceipt, HOUR_MS, Part, ReceiptLimits, Remainder, ended_in, ended_mark, hour_of,
    receipts_in,
};
use super::writer::{Fingerprint, fingerprint};
use crate::base::hlc::Stamp;
use crate::base::key_value::{Key, Policy};
use crate::base::origin::Origin;
use crate::base::time::millis;
use crate::model::replica::local::put::Put;
use crate::model::replica::map::Map;
use crate::model::replica::storage::slab::WriteSlot;
use crate::model::replica::write::{CausalContext, DotList, Replaces, Write};

/// How many ended expiries a reset takes over from earlier ones. A counter may be deleted many times
/// within its TTL.
const MAX_INHERITED_EXPIRIES: usize = 8;

/// The latest receipt of each writer, sorted by writer.
#[derive(Debug, Default)]
pub(in crate::model::replica) struct Receipts(Vec<DeleteReceipt>);

impl FromIterator<DeleteReceipt> for Receipts {
    fn from_iter<I: IntoIterator<Item = DeleteReceipt>>(receipts: I) -> Self {
        let mut receipts: Vec<_> = receipts.into_iter().collect();
        receipts.sort_unstable_by_key(|it| (it.writer, Reverse(*it)));
        receipts.dedup_by_key(|it| it.writer);
        Self(receipts)
    }
}

impl Receipts {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn of_writer(&self, writer: Fingerprint) -> Option<DeleteReceipt> {
        let at = self.0.binary_search_by_key(&writer, |it| it.writer).ok()?;
        self.0.get(at).copied()
    }

    /// Whether it has this receipt, or a later one of the same writer.
    pub(super) fn includes(&self, receipt: &DeleteReceipt) -> bool {
        self.of_writer(receipt.writer)
            .is_some_and(|it| it.seen.version >= receipt.seen.version)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = DeleteReceipt> {
        self.0.iter().copied()
    }

    pub(super) fn remainder_of(&self, writer: Fingerprint, part: Part) -> Remainder {
        let receipt = self.of_writer(writer);
        receipt.map_or(Remainder::Whole, |it| part.remainder(it.seen))
    }

    /// What the receipts leave of a write. They concern only the parts of a counter.
    pub(in crate::model::replica) fn remainder(
        &self,
        writer: Origin,
        write: &Write<'_>,
    ) -> Remainder {
        if self.is_empty() {
            return Remainder::Whole;
        }
        let part = Part::of(writer, write);
        part.map_or(Remainder::Whole, |it| {
            self.remainder_of(fingerprint(writer), it)
        })
    }

    /// Adds the `earlier` receipts that are within the limits, or that go beyond one of these.
    fn inherit(mut self, earlier: Self, hour: u16, limits: ReceiptLimits) -> Self {
        // Hours are counted at their boundaries, so a receipt may seem one older than it is.
        let max_age = millis(limits.max_age).div_ceil(HOUR_MS);
        let mut inherited = earlier.0;
        inherited.retain(|it| match self.of_writer(it.writer) {
            Some(_) => !self.includes(it),
            None => u64::from(it.age(hour)) <= max_age,
        });
        inherited.sort_unstable_by_key(|it| (it.age(hour), it.writer));
        inherited.truncate(limits.max_count);
        self.0.append(&mut inherited);
        self.0.into_iter().collect()
    }

    pub(super) fn marks(&self) -> impl Iterator<Item = (Origin, u64)> {
        self.0.iter().map(|it| it.to_mark())
    }
}

impl Map {
    /// Sets which receipts a delete inherits. By default it inherits all.
    pub const fn set_receipt_limits(&mut self, limits: ReceiptLimits) {
        self.receipt_limits = limits;
    }

    /// The resets of the key whose writes start at `first`.
    pub(in crate::model::replica) fn resets_of(
        &self,
        first: WriteSlot,
    ) -> impl Iterator<Item = Write<'_>> {
        let siblings = self.writes.siblings(first);
        let tombstones = siblings.filter(|(slot, _)| self.writes.is_tombstone(*slot));
        let tombstones = tombstones.map(|(_, held)| held.write());
        tombstones.filter(Write::is_reset)
    }

    /// The receipts of the key whose writes start at `first`.
    pub(in crate::model::replica) fn receipts_of(&self, first: WriteSlot) -> Receipts {
        let resets = self.resets_of(first);
        resets.flat_map(|it| receipts_in(it.context)).collect()
    }

    /// The expiries that the resets of a key have ended (rule M30).
    pub(super) fn ended_expiries(&self, first: WriteSlot) -> impl Iterator<Item = u64> {
        self.resets_of(first).flat_map(|it| ended_in(it.context))
    }

    /// The expiries that a delete ends, or inherits.
    fn expiries_to_end(&self, first: WriteSlot) -> BTreeSet<u64> {
        let mut ended: BTreeSet<u64> = self.ended_expiries(first).collect();
        while ended.len() > MAX_INHERITED_EXPIRIES {
            ended.pop_first();
        }
        let values = self.writes_of(first).filter(|(_, it)| it.value.is_some());
        ended.extend(values.filter_map(|(_, it)| it.dies_at()));
        ended
    }

    /// The receipts of a delete that is made in this hour (rule M29a).
    fn observed(&self, first: WriteSlot, hour: u16, limits: ReceiptLimits) -> Receipts {
        let receipt = |writer, part: Part| DeleteReceipt {
            writer,
            seen: part.progress(),
            hour,
        };
        let mut replaced = Vec::new();
        for (origin, write) in self.writes_of(first) {
            if let Some(part) = Part::of(origin, &write) {
                replaced.push(receipt(fingerprint(origin), part));
            } else if let Some(fold) = Fold::of(origin, &write) {
                if fold.expiry.is_some() {
                    // Release 0.12.0 reads it as a start value.
                    replaced.push(receipt(fold.writer, fold.part()));
                }
                let folded = fold.summands().into_iter();
                replaced.extend(folded.map(|it| receipt(it.writer, it.part)));
            }
        }
        let replaced = Receipts::from_iter(replaced);
        replaced.inherit(self.receipts_of(first), hour, limits)
    }

    /// Writes a reset before `put`, if the key whose writes start at `first` is a counter. Returns
    /// its version.
    pub(in crate::model::replica) fn reset_counter(
        &mut self,
        stamp: Stamp,
        first: WriteSlot,
        put: Put<'_>,
    ) -> Option<u64> {
        if !self.has_had_merge_writes {
            return None;
        }
        // A peer can get the first value before another writer's reset, and so still hold the
        // counter. Later values would repeat the receipts with every change of the writer.
        let can_conflict = put.value.is_some()
            && put.policy != Policy::Merge
            && (self.writes_of(first)).all(|(_, it)| it.policy == Policy::Merge);
        let needs_reset = self.writes_of(first).any(|(origin, write)| {
            let can_overtake = can_conflict && origin != self.own && write.is_reset();
            can_overtake || self.needs_receipt(origin, &write)
        });
        if !needs_reset {
            return None;
        }
        let receipts = self.observed(first, hour_of(stamp.time()), self.receipt_limits);
        let mut dots = self.context_of(first, Replaces::Own, |_, _| true);
        dots.extend(receipts.marks());
        let ended = self.expiries_to_end(first);
        dots.extend(ended.into_iter().map(ended_mark));
        let key = self.writes.get(first)?.key().to_vec();
        Some(self.append_merge_delete(stamp, &key, Replaces::Own, &dots))
    }

    /// Whether a concurrent increment can include this write. The first increment of a node includes
    /// the start value that it has put. That of any other node may take over its expiry.
    fn needs_receipt(&self, origin: Origin, write: &Write<'_>) -> bool {
        let Some(part) = Part::of(origin, write) else {
            return write.is_fold();
        };
        let is_subtotal = write.lifetime.is_none() || part.base.is_some();
        is_subtotal || origin != self.own || write.dies_at().is_some()
    }

    pub(super) fn append_merge_delete(
        &mut self,
        stamp: Stamp,
        key: &[u8],
        replaces: Replaces,
        dots: &DotList,
    ) -> u64 {
        let key = (key, self.writes.find(key));
        self.append(stamp, key, Put::delete(Policy::Merge), replaces, dots, None)
    }

    /// The receipts that a delete of a counter would have, for an export. Empty if there are none.
    #[must_use]
    pub(crate) fn export_receipts(&self, key: &Key) -> Vec<u8> {
        let Some(first) = self.first_of(key.as_str().as_bytes()) else {
            return Vec::new();
        };
        let observed = self
            .observed(first, hour_of(self.wall), self.receipt_limits)
            .0;
        // Without the time, exports of the same map are equal.
        let marks = (observed.into_iter()).map(|it| DeleteReceipt { hour: 0, ..it }.to_mark());
        CausalContext::encode(&marks.collect::<Vec<_>>())
    }

    /// Whether an export has seen increments of a counter that this replica has not.
    #[must_use]
    pub(crate) fn lacks_receipts(&self, key: &Key, exported: &[u8]) -> bool {
        let first = self.first_of(key.as_str().as_bytes());
        let known =
            first.map(|first| self.observed(first, hour_of(self.wall), ReceiptLimits::UNLIMITED));
        let known = known.unwrap_or_default();
        receipts_in(exported).any(|it| !known.includes(&it))
    }

    /// Removes from a counter what an export has seen, now and whenever it arrives (rule M29e).
    /// Does nothing if the replica already has all of that. Otherwise it replaces the key's earlier
    /// reminders, and returns the version that it has written.
    pub(crate) fn import_receipts(
        &mut self,
        stamp: Stamp,
        key: &Key,
        exported: &[u8],
    ) -> Option<u64> {
        if !self.lacks_receipts(key, exported) {
            return None;
        }
        let (key, hour) = (key.as_str().as_bytes(), hour_of(stamp.time()));
        let receipts = receipts_in(exported).map(|it| DeleteReceipt { hour, ..it });
        let mut receipts: Receipts = receipts.collect();
        self.move_retiring_key(key);
        let mut dots = DotList::new();
        if let Some(first) = self.first_of(key) {
            // The dot of a reminder also covers the earlier resets of its writer.
            let earlier = self.receipts_of(first);
            let ended: BTreeSet<u64> = self.ended_expiries(first).collect();
            // These are still in use, however old they are.
            let observed = self.observed(first, hour, ReceiptLimits::NONE);
            let used = earlier
                .iter()
                .filter(|it| observed.of_writer(it.writer).is_some());
            receipts = receipts.iter().chain(used).collect();
            receipts = receipts.inherit(earlier, hour, self.receipt_limits);
            dots = self.context_of(first, Replaces::Context, |_, it| is_reminder(it));
            dots.extend(ended.into_iter().map(ended_mark));
        }
        dots.extend(receipts.marks());
        Some(self.append_merge_delete(stamp, key, Replaces::Context, &dots))
    }
}

fn is_reminder(write: &Write<'_>) -> bool {
    write.is_reset() && write.replaces == Replaces::Context
}

/// Whether these bytes can be the result of [`Map::export_receipts`].
#[must_use]
pub(crate) fn are_receipts(bytes: &[u8]) -> bool {
    let marks: Vec<_> = receipts_in(bytes).map(DeleteReceipt::to_mark).collect();
    CausalContext::encode(&marks) == bytes
}
