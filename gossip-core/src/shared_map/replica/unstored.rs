//! What a replica has changed since its store was last updated.
//!
//! A change is first noted by slot, which is cheap and merges repeated writes. Once there are a few
//! thousand, they are encoded as records, so that no call has to encode more than that. The records of
//! a delta are staged apart until the delta commits: a batch never contains part of one.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem::take;

use super::Map;
use super::budget::{Budget, write_cost};
use super::logs::Origin;
use super::slab::WriteSlot;
use records::Records;

/// The writes that the store lacks, or has and should not. Without a store nothing is noted.
#[derive(Clone, Debug, Default)]
pub(super) struct Unstored {
    is_noting: bool,
    /// The earlier changes.
    encoded: Records,
    /// The writes that have gone since then and that the store may get or have.
    gone: Vec<(Origin, u64)>,
    /// The slots of writes that are new or have changed since then. Some may be listed twice, or be free.
    slots: Vec<WriteSlot>,
    /// The changes of the delta that is being merged.
    staged: Records,
    /// How far the store knows each log. It has no write beyond that.
    pub(super) frontiers: BTreeMap<Origin, u64>,
    /// The number of the state of the pruned origins, and whether a marker is owed, as the store has them.
    pub(super) pruned: (u64, bool),
}

/// The encoded changes are compacted when they exceed this many per slot of the slab, plus [`SLACK`].
/// Compaction takes O(n log n), and only a caller that has stopped polling lets it come to that.
const MAX_CHANGES_PER_SLOT: usize = 4;
const SLACK: usize = 65_536;

impl Unstored {
    /// What a store lacks that has all of a replica: nothing yet.
    pub(super) fn begin(frontiers: BTreeMap<Origin, u64>, pruned: (u64, bool)) -> Self {
        Self {
            is_noting: true,
            frontiers,
            pruned,
            ..Self::default()
        }
    }

    /// So that a build without the feature has nothing of this.
    const fn is_noting(&self) -> bool {
        cfg!(feature = "store") && self.is_noting
    }

    /// Takes the encoded changes.
    #[cfg(feature = "store")]
    pub(super) fn take_encoded(&mut self) -> crate::store::StoreBatch {
        take(&mut self.encoded).0
    }
}

/// Whether a store with these frontiers may hold a write.
fn may_hold(frontiers: &BTreeMap<Origin, u64>, origin: Origin, version: u64) -> bool {
    frontiers.get(&origin) >= Some(&version)
}

impl Map {
    /// A visible write is new, or has lost its value or a part of its context.
    pub(super) fn note_unstored(&mut self, slot: WriteSlot) {
        if self.unstored.is_noting() {
            self.unstored.slots.push(slot);
            self.limit_unstored();
        }
    }

    /// A visible write is not held any more.
    pub(super) fn note_gone(&mut self, origin: Origin, version: u64) {
        let unstored = &mut self.unstored;
        if unstored.is_noting()
            && (may_hold(&unstored.frontiers, origin, version) || unstored.encoded.len() > 0)
        {
            unstored.gone.push((origin, version));
            self.limit_unstored();
        }
    }

    /// Encodes the noted changes if they are more than a step should handle.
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

    /// Encodes the noted changes.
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
        if unstored.encoded.len() > max.saturating_add(SLACK) {
            let is_absent = |origin, version| !may_hold(&unstored.frontiers, origin, version);
            unstored.encoded.compact(is_absent);
        }
    }

    /// The delta that is being merged inserts the write in a slot.
    pub(super) fn stage_write(&mut self, slot: WriteSlot) {
        if self.unstored.is_noting()
            && let Some(held) = self.slab.get(slot)
            && let Some(origin) = self.origin_of(held)
        {
            (self.unstored.staged).set(origin, held.version, Some(&held.bytes));
        }
    }

    /// The delta that is being merged drops the write in a slot.
    pub(super) fn stage_removal(&mut self, slot: WriteSlot) {
        if self.unstored.is_noting()
            && let Some(held) = self.slab.get(slot)
            && let Some(origin) = self.origin_of(held)
        {
            self.unstored.staged.set(origin, held.version, None);
        }
    }

    /// The delta commits: its changes follow all earlier ones. Call it before the slab switches versions.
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
    use super::Origin;
    use crate::store::{RecordKey, StoreBatch};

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

        /// Keeps the last change of each write, unless it removes one that `is_absent` from the store.
        pub(super) fn compact(&mut self, is_absent: impl Fn(Origin, u64) -> bool) {
            self.0.settle_without(|key| match RecordKey::decode(key) {
                Some(RecordKey::Write(origin, version)) => is_absent(origin, version),
                _ => false,
            });
        }
    }
}

/// Without the `store` feature nothing is noted, so there are no records.
#[cfg(not(feature = "store"))]
mod records {
    use super::Origin;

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
