//! Keeps the effect of a reset beyond its collection (rule M29d).

use alloc::vec::Vec;
use core::time::Duration;

use super::fold::fingerprint;
use super::marks::{HOUR_MS, Remainder, receipts_in};
use super::resets::Receipts;
use crate::base::hlc::Stamp;
use crate::base::origin::Origin;
use crate::model::replica::map::Map;
use crate::model::replica::storage::slab::WriteSlot;
use crate::model::replica::write::{DotList, Replaces, Write};

/// Why a tombstone is collected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::model::replica) enum Collection {
    Due,
    /// Memory is short.
    Early,
}

/// What must be written before a reset goes.
struct Renewal {
    key: Vec<u8>,
    /// The stamp of the reset.
    stamp: Stamp,
    /// The subtotals of which its receipts leave nothing.
    deleted: DotList,
    /// The receipts that leave a part of a subtotal.
    receipts: Receipts,
}

impl Map {
    /// Saves what is still needed of the tombstone in `slot`. Returns whether it may be collected.
    pub(in crate::model::replica) fn renew_receipts(
        &mut self,
        slot: WriteSlot,
        collection: Collection,
    ) -> bool {
        let Some(renewal) = self.renewal_of(slot, collection) else {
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
            self.remind(stamp, &renewal.key, &renewal.receipts);
        }
        true
    }

    /// `None` unless the write in `slot` is a reset that reduces a held subtotal, with a receipt
    /// that no younger reset has.
    fn renewal_of(&self, slot: WriteSlot, collection: Collection) -> Option<Renewal> {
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
        let age_ms = (self.wall.as_millis()).saturating_sub(reset.stamp.time().as_millis());
        let is_young_reminder = reset.replaces == Replaces::Context && age_ms < HOUR_MS;
        // Renewing these too would free no memory.
        let receipts = if collection == Collection::Early && is_young_reminder {
            Receipts::default()
        } else {
            let reduced = self.partly_deleted(first, &needed);
            reduced
                .filter_map(|it| needed.of_writer(fingerprint(it)))
                .collect()
        };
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
