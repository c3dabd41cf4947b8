//! Deletes that remove exactly the increments that they have seen (rules M29 to M29e).
//!
//! A subtotal that is concurrent with a delete includes increments that the delete has seen. The
//! delete therefore has a receipt for each subtotal that it replaces, and readers subtract it.
//!
//! # Invariants
//!
//! - Only a reset replaces a reset, and it inherits the recent receipts.
//! - A receipt that still reduces a held subtotal outlives its reset, in a [reminder](super::reminders).

use alloc::vec::Vec;
use core::cmp::Reverse;

use super::fold::{Fingerprint, Fold, fingerprint};
use super::marks::{
    DeleteReceipt, HOUR_MS, Part, Progress, ReceiptLimits, Remainder, hour_of, receipts_in,
};
use crate::base::hlc::Stamp;
use crate::base::key_value::{Key, Policy};
use crate::base::origin::Origin;
use crate::base::time::millis;
use crate::model::replica::local::put::Put;
use crate::model::replica::map::Map;
use crate::model::replica::storage::slab::WriteSlot;
use crate::model::replica::write::{CausalContext, DotList, Replaces, Write};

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

    pub(super) fn remainder_of(&self, writer: Origin, part: Part) -> Remainder {
        let receipt = self.of_writer(fingerprint(writer));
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
        Part::of(writer, write).map_or(Remainder::Whole, |it| self.remainder_of(writer, it))
    }

    fn marks(&self) -> impl Iterator<Item = (Origin, u64)> {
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

    /// The receipts of a delete that is made in this hour (rule M29a).
    fn observed(&self, first: WriteSlot, hour: u16, limits: ReceiptLimits) -> Receipts {
        let (mut replaced, mut others) = (Vec::new(), Vec::new());
        for (origin, write) in self.writes_of(first) {
            if let Some(part) = Part::of(origin, &write) {
                let (writer, seen) = (fingerprint(origin), part.progress());
                replaced.push(DeleteReceipt { writer, seen, hour });
            } else if let Some(fold) = Fold::of(&write) {
                // Only subtotals whose value is their gross sum are folded.
                others.extend(fold.receipts().into_iter().map(|it| DeleteReceipt {
                    writer: it.writer,
                    seen: Progress {
                        version: it.version,
                        gross: it.value,
                    },
                    hour,
                }));
            }
        }
        let replaced = Receipts::from_iter(replaced);
        // Hours are counted at their boundaries, so a receipt may seem one older than it is.
        let max_age = millis(limits.max_age).div_ceil(HOUR_MS);
        let mut inherited = self.receipts_of(first).0;
        inherited.retain(|it| {
            u64::from(it.age(hour)) <= max_age || replaced.of_writer(it.writer).is_some()
        });
        others.extend(inherited);
        let mut others = Receipts::from_iter(others).0;
        others.retain(|it| !replaced.includes(it));
        others.sort_unstable_by_key(|it| (it.age(hour), it.writer));
        others.truncate(limits.max_count);
        replaced.0.into_iter().chain(others).collect()
    }

    /// Writes a reset if the key whose writes start at `first` is a counter. Returns its version.
    pub(in crate::model::replica) fn reset_counter(
        &mut self,
        stamp: Stamp,
        first: WriteSlot,
    ) -> Option<u64> {
        if !self.has_had_merge_writes {
            return None;
        }
        let mut writes = self.writes_of(first);
        if !writes.any(|(origin, write)| self.needs_receipt(origin, &write)) {
            return None;
        }
        drop(writes);
        let receipts = self.observed(first, hour_of(stamp.time()), self.receipt_limits);
        let mut dots = self.context_of(first, Replaces::Own, |_, _| true);
        dots.extend(receipts.marks());
        let key = self.writes.get(first)?.key().to_vec();
        Some(self.append_merge_delete(stamp, &key, Replaces::Own, &dots))
    }

    /// Whether a concurrent increment can include this write. The first increment of a node includes
    /// the start value that it has put.
    fn needs_receipt(&self, origin: Origin, write: &Write<'_>) -> bool {
        let Some(part) = Part::of(origin, write) else {
            return write.is_fold();
        };
        let is_subtotal = write.lifetime.is_none() || part.base.is_some();
        is_subtotal || origin != self.own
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

    /// Writes a reminder: a reset that replaces nothing.
    pub(super) fn remind(&mut self, stamp: Stamp, key: &[u8], receipts: &Receipts) -> u64 {
        self.append_merge_delete(stamp, key, Replaces::Context, &receipts.marks().collect())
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
    /// Does nothing if the replica already has all of that. Returns the version that it has written.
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
        self.move_retiring_key(key);
        Some(self.remind(stamp, key, &receipts.collect()))
    }
}

/// Whether these bytes can be the result of [`Map::export_receipts`].
#[must_use]
pub(crate) fn are_receipts(bytes: &[u8]) -> bool {
    let marks: Vec<_> = receipts_in(bytes).map(DeleteReceipt::to_mark).collect();
    CausalContext::encode(&marks) == bytes
}
