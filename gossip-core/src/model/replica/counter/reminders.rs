//! Keeps the effect of a reset beyond its collection (rule M29d).

use alloc::vec::Vec;
use core::time::Duration;

use super::marks::{DeleteReceipt, HOUR_MS, Remainder, receipts_in};
use super::resets::Receipts;
use super::writer::fingerprint;
use crate::base::hlc::Stamp;
use crate::base::origin::Origin;
use crate::model::replica::map::Map;
use crate::model::replica::storage::slab::WriteSlot;
use crate::model::replica::write::{DotList, Replaces, Write};

/// What must be written before a reset goes.
struct Renewal {
    key: Vec<u8>,
    /// The stamp of the reset.
    stamp: Stamp,
    /// The subtotals of which its receipts leave nothing.
    deleted: DotList,
    /// The receipts that leave a part of a subtotal, or change what a fold counts.
    receipts: Receipts,
}

impl Map {
    /// Saves what is still needed of the tombstone in `slot`. Returns whether it may be collected.
    pub(in crate::model::replica) fn renew_receipts(&mut self, slot: WriteSlot) -> bool {
        let Some(renewal) = self.renewal_of(slot) else {
            return true;
        };
        if self.is_outdated() {
            return false;
        }
        // The new writes must be younger than the reset, and not yet due.
        let next_millisecond = self.wall.saturating_add(Duration::from_millis(1));
        let stamp = Stamp::at(next_millisecond).max(renewal.stamp.next());
        if !renewal.deleted.is_empty() {
            // This has no receipts, so it does not replace the resets of those writers.
            self.append_merge_delete(stamp, &renewal.key, Replaces::Context, &renewal.deleted);
        }
        if !renewal.receipts.is_empty() {
            let marks = renewal.receipts.marks().collect();
            self.append_merge_delete(stamp, &renewal.key, Replaces::Context, &marks);
        }
        true
    }

    /// Whether collecting a reminder would only repeat it, although it is less than an hour old.
    /// That frees no memory, and would never end while memory is short.
    pub(in crate::model::replica) fn is_needed_young_reminder(&self, slot: WriteSlot) -> bool {
        self.renewal_of(slot).is_some_and(|renewal| {
            let written = renewal.stamp.time().as_millis();
            !renewal.receipts.is_empty() && self.wall.as_millis().saturating_sub(written) < HOUR_MS
        })
    }

    /// `None` unless the write in `slot` is a reset that reduces a held subtotal or fold, with a
    /// receipt that no younger reset has.
    fn renewal_of(&self, slot: WriteSlot) -> Option<Renewal> {
        let reset = Some(self.writes.get(slot)?.write()).filter(Write::is_reset)?;
        let first = self.first_of(reset.key)?;
        // Another replica may rely on this reset, so this one must not rely on an older one.
        let younger = self.resets_of(first).filter(|it| it.stamp > reset.stamp);
        let elsewhere: Receipts = younger.flat_map(|it| receipts_in(it.context)).collect();
        let needed = receipts_in(reset.context).filter(|it| !elsewhere.includes(it));
        let needed: Receipts = needed.collect();

        let deleted = self.context_of(first, Replaces::Context, |origin, write| {
            needed.remainder(origin, write) == Remainder::Nothing
        });
        let reduced = self.partly_deleted(first, &needed).map(fingerprint);
        let mut receipts: Vec<_> = reduced.filter_map(|it| needed.of_writer(it)).collect();
        for fold in self.folds_of(first).filter(|it| !self.is_intact(first, it)) {
            // The next pass repairs it, and needs no receipts after that.
            let anchor = fold.head().anchor;
            let is_concerned = |it: &DeleteReceipt| {
                [anchor, fold.writer].contains(&it.writer) || fold.lists(it.writer)
            };
            receipts.extend(needed.iter().filter(is_concerned));
        }
        let receipts = Receipts::from_iter(receipts);
        (!deleted.is_empty() || !receipts.is_empty()).then(|| Renewal {
            key: reset.key.to_vec(),
            stamp: reset.stamp,
            deleted,
            receipts,
        })
    }

    /// The writers of whose subtotals these receipts leave a part.
    fn partly_deleted(
        &self,
        first: WriteSlot,
        receipts: &Receipts,
    ) -> impl Iterator<Item = Origin> {
        self.writes_of(first).filter_map(|(origin, write)| {
            matches!(receipts.remainder(origin, &write), Remainder::After(..)).then_some(origin)
        })
    }
}
