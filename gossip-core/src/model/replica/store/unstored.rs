//! A replica's changes since the last store batch.
//!
//! A change is first recorded by slot, which is cheap and coalesces repeated writes. Every few
//! thousand changes are encoded as records, which bounds the work per call. The records of a delta
//! are staged separately until it commits, so a batch never contains a partial delta.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem::take;

use crate::base::origin::Origin;
use crate::model::replica::budget::{Budget, write_cost};
use crate::model::replica::storage::logs::Logs;
use crate::model::replica::storage::slab::{Held, Slab, WriteSlot};
use crate::model::replica::write::is_large;
use records::Records;

/// The queued store changes are compacted when they exceed this many per write slot, plus
/// [`UNSTORED_SLACK_CHANGES`]. Compaction takes O(n log n), and happens only if the caller has
/// stopped calling `poll_store`.
const MAX_CHANGES_PER_SLOT: usize = 4;
const UNSTORED_SLACK_CHANGES: usize = 65_536;

/// They are also compacted when their values exceed twice the size of the map by this much.
const UNSTORED_SLACK_BYTES: usize = 32 << 20;

/// The size at which pending large writes are encoded, and so count as a backlog.
const MAX_UNENCODED_LARGE_BYTES: usize = 4 << 20;

/// Whether a store may hold a write, given the latest stored version of each log.
fn may_hold(frontiers: &BTreeMap<Origin, u64>, origin: Origin, version: u64) -> bool {
    frontiers.get(&origin) >= Some(&version)
}

/// The state of the replica from which changes are encoded.
#[derive(Clone, Copy)]
pub(crate) struct Source<'a> {
    slab: &'a Slab,
    logs: &'a Logs,
    /// The budget of one step, which limits the changes that are not encoded yet.
    step: usize,
}

impl<'a> Source<'a> {
    pub(crate) const fn new(slab: &'a Slab, logs: &'a Logs, step: usize) -> Self {
        Self { slab, logs, step }
    }

    fn origin_of(self, held: &Held) -> Option<Origin> {
        self.logs.at(held.log).map(|log| log.origin)
    }
}

/// The writes to add to or remove from the store. Without a store, nothing is recorded.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unstored {
    is_tracking: bool,
    /// The changes that are already encoded as store records.
    encoded: Records,
    /// The writes dropped since the last encoding that may be in the store or in `encoded`.
    gone: Vec<(Origin, u64)>,
    /// The slots changed since the last encoding. May contain duplicates and free slots.
    slots: Vec<WriteSlot>,
    /// The size of the large writes that were put into those slots.
    large_bytes: usize,
    /// The store records of the delta that is being merged, held back until it commits.
    staged: Records,
    /// The latest version of each log according to the store, which has no write beyond it.
    frontiers: BTreeMap<Origin, u64>,
    /// The values of `PrunedOrigins::revision` and `owes_marker` when they were last stored.
    pruned: (u64, bool),
}

impl Unstored {
    /// Starts tracking changes against an up-to-date store.
    pub(crate) fn begin(frontiers: BTreeMap<Origin, u64>, pruned: (u64, bool)) -> Self {
        Self {
            is_tracking: true,
            frontiers,
            pruned,
            ..Self::default()
        }
    }

    /// Whether changes are recorded. Always `false` without the `store` feature, so that tracking
    /// is compiled out.
    pub(crate) const fn is_tracking(&self) -> bool {
        cfg!(feature = "store") && self.is_tracking
    }

    /// Takes the changes of writes, as store records.
    #[cfg(feature = "store")]
    pub(super) fn take_records(&mut self, source: Source<'_>) -> crate::api::store::StoreBatch {
        self.encode(source);
        take(&mut self.encoded).0
    }

    /// Records that the store has a log up to `frontier`, or with `None` that it has no such log.
    pub(super) fn on_log_stored(&mut self, origin: Origin, frontier: Option<u64>) {
        match frontier {
            Some(frontier) => self.frontiers.insert(origin, frontier),
            None => self.frontiers.remove(&origin),
        };
    }

    /// Records the state of the pruned origins as stored. Returns whether it has changed.
    pub(super) fn update_pruned(&mut self, pruned: (u64, bool)) -> bool {
        core::mem::replace(&mut self.pruned, pruned) != pruned
    }

    #[cfg(feature = "store")]
    pub(crate) const fn encoded_bytes(&self) -> usize {
        self.encoded.bytes()
    }

    /// Records that a write must be saved to the store, because it is new or has lost its value or
    /// part of its causal context.
    pub(crate) fn record_write(&mut self, source: Source<'_>, slot: WriteSlot) {
        if self.is_tracking() {
            let bytes = source.slab.get(slot).map_or(0, |held| held.bytes.len());
            if is_large(bytes) {
                self.large_bytes = self.large_bytes.saturating_add(bytes);
            }
            self.slots.push(slot);
            self.limit(source);
        }
    }

    /// Records that a dropped write must be removed from the store, if it may be there.
    pub(crate) fn record_removal(&mut self, source: Source<'_>, origin: Origin, version: u64) {
        if self.is_tracking()
            && (may_hold(&self.frontiers, origin, version) || self.encoded.len() > 0)
        {
            self.gone.push((origin, version));
            self.limit(source);
        }
    }

    /// Encodes the pending changes as store records once they exceed what one step should handle.
    fn limit(&mut self, source: Source<'_>) {
        if self.large_bytes > MAX_UNENCODED_LARGE_BYTES {
            self.encode(source);
            self.compact(source);
        }
        let max = source.step.div_euclid(write_cost(0));
        let Self { slots, gone, .. } = self;
        if slots.len().saturating_add(gone.len()) > max.saturating_mul(2) {
            slots.sort_unstable();
            slots.dedup();
            if slots.len().saturating_add(gone.len()) > max {
                self.encode(source);
                self.compact(source);
            }
        }
    }

    /// Encodes the pending writes and removals as store records.
    fn encode(&mut self, source: Source<'_>) {
        self.large_bytes = 0;
        for (origin, version) in take(&mut self.gone) {
            self.encoded.set(origin, version, None);
        }
        let mut slots = take(&mut self.slots);
        slots.sort_unstable();
        slots.dedup();
        for slot in slots {
            if let Some(held) = source.slab.get_visible(slot)
                && let Some(origin) = source.origin_of(held)
            {
                self.encoded.set(origin, held.version, Some(&held.bytes));
            }
        }
    }

    fn compact(&mut self, source: Source<'_>) {
        let slots = usize::try_from(source.slab.end()).unwrap_or(usize::MAX);
        let max = slots.saturating_mul(MAX_CHANGES_PER_SLOT);
        let max_bytes = source.slab.all_bytes().saturating_mul(2);
        if self.encoded.len() > max.saturating_add(UNSTORED_SLACK_CHANGES)
            || self.encoded.bytes() > max_bytes.saturating_add(UNSTORED_SLACK_BYTES)
        {
            let is_absent = |origin, version| !may_hold(&self.frontiers, origin, version);
            self.encoded.compact(is_absent);
        }
    }

    /// Records for the store that the delta being merged inserts a write. The record is held back
    /// until the delta commits.
    pub(crate) fn stage_write(&mut self, source: Source<'_>, slot: WriteSlot) {
        if self.is_tracking()
            && let Some(held) = source.slab.get(slot)
            && let Some(origin) = source.origin_of(held)
        {
            self.staged.set(origin, held.version, Some(&held.bytes));
        }
    }

    /// Records for the store that the delta being merged removes a write. The record is held back
    /// until the delta commits.
    pub(crate) fn stage_removal(&mut self, source: Source<'_>, slot: WriteSlot) {
        if self.is_tracking()
            && let Some(held) = source.slab.get(slot)
            && let Some(origin) = source.origin_of(held)
        {
            self.staged.set(origin, held.version, None);
        }
    }

    /// Queues the store records that were held back during a delta's merge for the next store
    /// batch, after all earlier changes. Call this just before the delta's writes become visible.
    pub(crate) fn commit_staged(&mut self, source: Source<'_>) {
        if self.staged.len() > 0 {
            self.encode(source);
            self.compact(source);
            let staged = take(&mut self.staged);
            self.encoded.chain(staged);
        }
    }

    /// Discards, within `budget`, the store records of an aborted merge. Returns whether none
    /// remain.
    pub(crate) fn free_staged(&mut self, budget: &mut Budget) -> bool {
        while budget.has_remaining() && self.staged.drop_segment() {
            budget.spend(write_cost(256 * 1024));
        }
        self.staged.len() == 0
    }
}

#[cfg(feature = "store")]
mod records {
    use crate::api::store::{RecordKey, StoreBatch};
    use crate::base::origin::Origin;
    use crate::model::replica::storage::write_bytes::WriteBytes;

    /// An ordered list of writes to put into or remove from the store.
    #[derive(Clone, Debug, Default)]
    pub(crate) struct Records(pub(super) StoreBatch);

    impl Records {
        pub(crate) fn len(&self) -> usize {
            self.0.len()
        }

        pub(crate) const fn bytes(&self) -> usize {
            self.0.bytes()
        }

        pub(crate) fn set(&mut self, origin: Origin, version: u64, write: Option<&WriteBytes>) {
            let key = RecordKey::Write(origin, version);
            match write {
                Some(WriteBytes::Large(write)) => self.0.put_shared(key, write),
                Some(write) => self.0.put(key, write),
                None => self.0.remove(key),
            }
        }

        pub(crate) fn chain(&mut self, later: Self) {
            self.0.chain(later.0);
        }

        pub(crate) fn drop_segment(&mut self) -> bool {
            self.0.drop_segment()
        }

        /// Keeps only the last change of each write, and drops removals of writes that are absent
        /// from the store.
        pub(crate) fn compact(&mut self, is_absent: impl Fn(Origin, u64) -> bool) {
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
    use crate::model::replica::storage::write_bytes::WriteBytes;

    #[derive(Clone, Debug, Default)]
    pub(crate) struct Records;

    impl Records {
        pub(crate) const fn len(&self) -> usize {
            0
        }

        pub(crate) const fn bytes(&self) -> usize {
            0
        }

        pub(crate) const fn set(&mut self, _: Origin, _: u64, _: Option<&WriteBytes>) {}

        pub(crate) const fn chain(&mut self, _: Self) {}

        pub(crate) const fn drop_segment(&mut self) -> bool {
            false
        }

        pub(crate) fn compact(&mut self, _: impl Fn(Origin, u64) -> bool) {}
    }
}
