//! A replica's changes since the last store batch.
//!
//! A change is first recorded by slot, which is cheap and coalesces repeated writes. Every few
//! thousand changes are encoded as records, which bounds the work per call. The records of a delta
//! are staged separately until it commits, so a batch never contains a partial delta.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem::take;

use super::Map;
use super::budget::{Budget, write_cost};
use super::slab::WriteSlot;
use crate::base::origin::Origin;
use records::Records;

/// The writes to add to or remove from the store. Without a store, nothing is recorded.
#[derive(Clone, Debug, Default)]
pub(super) struct Unstored {
    is_noting: bool,
    /// The changes that are already encoded.
    encoded: Records,
    /// The writes dropped since the last encoding that may be in the store or in `encoded`.
    gone: Vec<(Origin, u64)>,
    /// The slots changed since the last encoding. May contain duplicates and free slots.
    slots: Vec<WriteSlot>,
    /// The changes of the delta that is being merged.
    staged: Records,
    /// The stored frontier of each log. The store has no write beyond it.
    pub(super) frontiers: BTreeMap<Origin, u64>,
    /// The stored revision of the pruned origins, and the stored value of `owes_marker`.
    pub(super) pruned: (u64, bool),
}

/// The encoded changes are compacted when they exceed this many per slab slot, plus [`UNSTORED_SLACK_CHANGES`].
/// Compaction takes O(n log n), and happens only if the caller has stopped polling.
const MAX_CHANGES_PER_SLOT: usize = 4;
const UNSTORED_SLACK_CHANGES: usize = 65_536;

impl Unstored {
    /// Starts tracking changes against an up-to-date store.
    pub(super) fn begin(frontiers: BTreeMap<Origin, u64>, pruned: (u64, bool)) -> Self {
        Self {
            is_noting: true,
            frontiers,
            pruned,
            ..Self::default()
        }
    }

    /// Constantly `false` without the feature, so that tracking is compiled out.
    const fn is_noting(&self) -> bool {
        cfg!(feature = "store") && self.is_noting
    }

    /// Takes the encoded changes.
    #[cfg(feature = "store")]
    pub(super) fn take_encoded(&mut self) -> crate::api::store::StoreBatch {
        take(&mut self.encoded).0
    }
}

/// Whether a store with these frontiers may hold a write.
fn may_hold(frontiers: &BTreeMap<Origin, u64>, origin: Origin, version: u64) -> bool {
    frontiers.get(&origin) >= Some(&version)
}

impl Map {
    /// Records that a visible write is new, or has lost its value or part of its context.
    pub(super) fn note_unstored(&mut self, slot: WriteSlot) {
        if self.unstored.is_noting() {
            self.unstored.slots.push(slot);
            self.limit_unstored();
        }
    }

    /// Records that a visible write was dropped.
    pub(super) fn note_gone(&mut self, origin: Origin, version: u64) {
        let unstored = &mut self.unstored;
        if unstored.is_noting()
            && (may_hold(&unstored.frontiers, origin, version) || unstored.encoded.len() > 0)
        {
            unstored.gone.push((origin, version));
            self.limit_unstored();
        }
    }

    /// Encodes the recorded changes if they exceed what one step should handle.
    fn limit_unstored(&mut self) {
        let max = self.step.div_euclid(write_cost(0));
        let Unstored { slots, gone, .. } = &mut self.unstored;
        if slots.len().saturating_add(gone.len()) > max.saturating_mul(2) {
            slots.sort_unstable();
            slots.dedup();
            if slots.len().saturating_add(gone.len()) > max {
                self.encode_unstored();
                self.compact_unstored();
            }
        }
    }

    /// Encodes the recorded changes.
    pub(super) fn encode_unstored(&mut self) {
        for (origin, version) in take(&mut self.unstored.gone) {
            self.unstored.encoded.set(origin, version, None);
        }
        let mut slots = take(&mut self.unstored.slots);
        slots.sort_unstable();
        slots.dedup();
        for slot in slots {
            if let Some(held) = self.slab.get_visible(slot)
                && let Some(origin) = self.origin_of(held)
            {
                (self.unstored.encoded).set(origin, held.version, Some(&held.bytes));
            }
        }
    }

    fn compact_unstored(&mut self) {
        let slots = usize::try_from(self.slab.end()).unwrap_or(usize::MAX);
        let max = slots.saturating_mul(MAX_CHANGES_PER_SLOT);
        let unstored = &mut self.unstored;
        if unstored.encoded.len() > max.saturating_add(UNSTORED_SLACK_CHANGES) {
            let is_absent = |origin, version| !may_hold(&unstored.frontiers, origin, version);
            unstored.encoded.compact(is_absent);
        }
    }

    /// Stages the insertion of a write by the delta that is being merged.
    pub(super) fn stage_write(&mut self, slot: WriteSlot) {
        if self.unstored.is_noting()
            && let Some(held) = self.slab.get(slot)
            && let Some(origin) = self.origin_of(held)
        {
            (self.unstored.staged).set(origin, held.version, Some(&held.bytes));
        }
    }

    /// Stages the removal of a write by the delta that is being merged.
    pub(super) fn stage_removal(&mut self, slot: WriteSlot) {
        if self.unstored.is_noting()
            && let Some(held) = self.slab.get(slot)
            && let Some(origin) = self.origin_of(held)
        {
            self.unstored.staged.set(origin, held.version, None);
        }
    }

    /// Appends the staged changes to all earlier ones. Call this before the slab switches versions.
    pub(super) fn commit_staged(&mut self) {
        if self.unstored.staged.len() > 0 {
            self.encode_unstored();
            self.compact_unstored();
            let staged = take(&mut self.unstored.staged);
            self.unstored.encoded.chain(staged);
        }
    }

    /// Frees the changes of an aborted merge. Returns whether all are freed.
    pub(super) fn free_staged(&mut self, budget: &mut Budget) -> bool {
        while budget.is_left() && self.unstored.staged.drop_segment() {
            budget.spend(write_cost(256 * 1024));
        }
        self.unstored.staged.len() == 0
    }
}

#[cfg(feature = "store")]
mod records {
    use crate::api::store::{RecordKey, StoreBatch};
    use crate::base::origin::Origin;

    /// Changes of `Write` records, in order.
    #[derive(Clone, Debug, Default)]
    pub(super) struct Records(pub(super) StoreBatch);

    impl Records {
        pub(super) fn len(&self) -> usize {
            self.0.len()
        }

        pub(super) fn set(&mut self, origin: Origin, version: u64, write: Option<&[u8]>) {
            let key = RecordKey::Write(origin, version);
            match write {
                Some(write) => self.0.put(key, write),
                None => self.0.remove(key),
            }
        }

        pub(super) fn chain(&mut self, later: Self) {
            self.0.chain(later.0);
        }

        pub(super) fn drop_segment(&mut self) -> bool {
            self.0.drop_segment()
        }

        /// Keeps only the last change of each write, and drops removals of writes that are absent
        /// from the store.
        pub(super) fn compact(&mut self, is_absent: impl Fn(Origin, u64) -> bool) {
            self.0.settle_without(|key| match RecordKey::decode(key) {
                Some(RecordKey::Write(origin, version)) => is_absent(origin, version),
                _ => false,
            });
        }
    }
}

/// A stub for builds without the `store` feature.
#[cfg(not(feature = "store"))]
mod records {
    use crate::base::origin::Origin;

    #[derive(Clone, Debug, Default)]
    pub(super) struct Records;

    impl Records {
        pub(super) const fn len(&self) -> usize {
            0
        }

        pub(super) const fn set(&mut self, _: Origin, _: u64, _: Option<&[u8]>) {}

        pub(super) const fn chain(&mut self, _: Self) {}

        pub(super) const fn drop_segment(&mut self) -> bool {
            false
        }

        pub(super) fn compact(&mut self, _: impl Fn(Origin, u64) -> bool) {}
    }
}
