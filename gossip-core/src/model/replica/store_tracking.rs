//! Recording and encoding a replica's [unstored](super::unstored) changes.

use alloc::collections::BTreeMap;
use core::mem::take;

use super::budget::{Budget, write_cost};
use super::map::Map;
use super::slab::WriteSlot;
use super::unstored::Unstored;
use super::write::is_large;
use crate::base::origin::Origin;

/// The queued store changes are compacted when they exceed this many per write slot, plus
/// [`UNSTORED_SLACK_CHANGES`]. Compaction takes O(n log n), and happens only if the caller has
/// stopped calling `poll_store`.
const MAX_CHANGES_PER_SLOT: usize = 4;
const UNSTORED_SLACK_CHANGES: usize = 65_536;

/// They are also compacted when their values exceed twice the size of the map by this much.
const UNSTORED_SLACK_BYTES: usize = 32 << 20;

/// The size at which pending large writes are encoded, which bounds what one call copies.
const MAX_UNENCODED_LARGE_BYTES: usize = 4 << 20;

/// Whether a store may hold a write, given the latest stored version of each log.
fn may_hold(frontiers: &BTreeMap<Origin, u64>, origin: Origin, version: u64) -> bool {
    frontiers.get(&origin) >= Some(&version)
}

impl Map {
    /// Whether the replica holds a write with a long key or a large value, which release 0.2.0
    /// cannot decode.
    #[must_use]
    pub const fn has_extended_writes(&self) -> bool {
        self.slab.has_extended()
    }

    /// Records that a write must be saved to the store, because it is new or has lost its value or
    /// part of its causal context.
    pub(super) fn mark_unstored(&mut self, slot: WriteSlot) {
        if self.unstored.is_tracking() {
            let bytes = self.slab.get(slot).map_or(0, |held| held.bytes.len());
            if is_large(bytes) {
                self.unstored.large_bytes = self.unstored.large_bytes.saturating_add(bytes);
            }
            self.unstored.slots.push(slot);
            self.limit_unstored();
        }
    }

    /// Records that a dropped write must be removed from the store, if it may be there.
    pub(super) fn record_removal(&mut self, origin: Origin, version: u64) {
        let unstored = &mut self.unstored;
        if unstored.is_tracking()
            && (may_hold(&unstored.frontiers, origin, version) || unstored.encoded.len() > 0)
        {
            unstored.gone.push((origin, version));
            self.limit_unstored();
        }
    }

    /// Encodes the pending changes as store records once they exceed what one step should handle.
    fn limit_unstored(&mut self) {
        if self.unstored.large_bytes > MAX_UNENCODED_LARGE_BYTES {
            self.encode_unstored();
            self.compact_unstored();
        }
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

    /// Encodes the pending writes and removals as store records.
    pub(super) fn encode_unstored(&mut self) {
        self.unstored.large_bytes = 0;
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
        let max_bytes = self.slab.all_bytes().saturating_mul(2);
        let unstored = &mut self.unstored;
        if unstored.encoded.len() > max.saturating_add(UNSTORED_SLACK_CHANGES)
            || unstored.encoded.bytes() > max_bytes.saturating_add(UNSTORED_SLACK_BYTES)
        {
            let is_absent = |origin, version| !may_hold(&unstored.frontiers, origin, version);
            unstored.encoded.compact(is_absent);
        }
    }

    /// Records for the store that the delta being merged inserts a write. The record is held back
    /// until the delta commits.
    pub(super) fn stage_write(&mut self, slot: WriteSlot) {
        if self.unstored.is_tracking()
            && let Some(held) = self.slab.get(slot)
            && let Some(origin) = self.origin_of(held)
        {
            (self.unstored.staged).set(origin, held.version, Some(&held.bytes));
        }
    }

    /// Records for the store that the delta being merged removes a write. The record is held back
    /// until the delta commits.
    pub(super) fn stage_removal(&mut self, slot: WriteSlot) {
        if self.unstored.is_tracking()
            && let Some(held) = self.slab.get(slot)
            && let Some(origin) = self.origin_of(held)
        {
            self.unstored.staged.set(origin, held.version, None);
        }
    }

    /// Queues the store records that were held back during a delta's merge for the next store
    /// batch, after all earlier changes. Call this just before the delta's writes become visible.
    pub(super) fn commit_staged(&mut self) {
        if self.unstored.staged.len() > 0 {
            self.encode_unstored();
            self.compact_unstored();
            let staged = take(&mut self.unstored.staged);
            self.unstored.encoded.chain(staged);
        }
    }

    /// Discards, within `budget`, the store records of an aborted merge. Returns whether none
    /// remain.
    pub(super) fn free_staged(&mut self, budget: &mut Budget) -> bool {
        while budget.has_remaining() && self.unstored.staged.drop_segment() {
            budget.spend(write_cost(256 * 1024));
        }
        self.unstored.staged.len() == 0
    }
}
