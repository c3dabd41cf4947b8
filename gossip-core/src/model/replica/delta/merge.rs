//! The state of a delta that is being merged. [`delta_apply`](super::apply) advances it.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::chunk::ChunkEnd;
use super::died::StagedDeaths;
use super::live_set::{LiveSet, LiveSetPart};
use crate::base::hlc::Stamp;
use crate::base::identity::Generation;
use crate::base::key_value::Key;
use crate::base::origin::Origin;
use crate::model::replica::budget::{Budget, free_cost};
use crate::model::replica::storage::logs::LogSlot;
use crate::model::replica::storage::paged::Paged;
use crate::model::replica::storage::slab::WriteSlot;
use crate::model::replica::watch::change_queue::{DropReports, MAX_LARGE_CHANGE_BYTES};

/// A fully received delta.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReceivedDelta {
    /// Whether the delta lists the versions that its sender still holds.
    pub(super) has_live_set: bool,
    pub(crate) live_set: Paged<LiveSetPart>,
    pub(crate) writes: Paged<(Origin, Box<[u8]>)>,
    pub(crate) frontiers: BTreeMap<Origin, DeltaFrontier>,
    pub(crate) prune_stamp: Generation,
    /// The total size of `writes`.
    pub(crate) bytes: usize,
}

/// The number of staged writes that are loaded into the cache together.
const PREFETCHED_WRITES: usize = 16;

impl ReceivedDelta {
    /// Reads both ends of the next few writes, so that their cache misses overlap. A large delta has
    /// left the cache by the time it is merged. Call this once per merged write.
    pub(super) fn prefetch(&self) {
        if self.writes.len().is_multiple_of(PREFETCHED_WRITES) {
            for (_, bytes) in self.writes.first_page().take(PREFETCHED_WRITES) {
                core::hint::black_box((bytes.first().copied(), bytes.last().copied()));
            }
        }
    }

    /// Frees, within `budget`, the data whose size grows with the map. Returns whether all is
    /// freed.
    pub(crate) fn free(&mut self, budget: &mut Budget) -> bool {
        while budget.has_remaining()
            && let Some((_, bytes)) = self.writes.pop()
        {
            budget.spend(free_cost(bytes.len()));
        }
        budget.free(|| self.live_set.pop())
    }
}

/// The latest version and GC watermark that a delta declares for one writer's log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeltaFrontier {
    pub(crate) frontier: u64,
    pub(crate) floor: u64,
}

/// What a merge does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MergePhase {
    IndexLiveSet,
    /// Marks the writes that the sender no longer holds to be dropped, from this slot on.
    DoomUnlisted(WriteSlot),
    InsertWrites,
    Sweep,
}

/// A delta that is being merged.
#[derive(Clone, Debug)]
pub(crate) struct Merge {
    pub(crate) phase: MergePhase,
    /// The part of the delta that is not merged yet.
    pub(crate) delta: ReceivedDelta,
    pub(crate) end: ChunkEnd,
    /// The maximum size to which the merge may grow the writes that have a value.
    pub(crate) limit: usize,
    /// The delta's greatest timestamp that is not in the future, as reported in
    /// [`ChunkOutcome::Applied`](super::super::ChunkOutcome::Applied).
    pub(crate) latest: Stamp,
    /// The versions that the sender still holds. Empty if the delta does not list them.
    pub(crate) live_set: LiveSet,
    /// The latest version of this replica's own log when the merge started. The delta cannot have
    /// seen later local writes.
    pub(super) own_known: u64,
    /// The position of the replica's latest applied change when the merge started.
    pub(crate) position: u64,
    /// The logs that gain new versions. The merge [holds](super::super::storage::logs::Logs::hold)
    /// each once, and new ones stay out of the version vector until the commit.
    pub(super) rising: BTreeMap<Origin, LogSlot>,
    /// The fingerprints of the writes at their new frontiers.
    pub(super) tips: Vec<(LogSlot, u32)>,
    /// The GC watermarks that rise because writes are dropped.
    pub(super) gc_watermarks: BTreeMap<LogSlot, u64>,
    pub(super) deaths: StagedDeaths,
    /// Whether the sweep records `deaths`, because they are complete and have taken effect.
    pub(super) records_deaths: bool,
    pub(crate) changes: DeltaChanges,
    /// The number of new writes.
    pub(crate) merged: u64,
    /// This node's earlier logs, each with the version above which its writes are rewritten if the
    /// peer has forgotten it.
    pub(super) rescued: Vec<(Origin, u64)>,
    pub(super) is_contested: bool,
    /// Whether the replica adopts the effects of a log that it does not keep, which it must
    /// announce with an empty version in its own log (a prune marker).
    pub(crate) owes_marker: bool,
    pub(super) dropped_any: bool,
}

impl Merge {
    /// Whether a version of a forgotten log is kept for a rewrite (rule M23a).
    pub(super) fn rescues(&self, origin: Origin, version: u64) -> bool {
        (self.rescued.iter()).any(|(log, after)| *log == origin && version > *after)
    }

    /// Whether the delta's sender may have removed a writer's log and kept no record of it.
    pub(super) fn is_forgotten(&self, origin: Origin) -> bool {
        let live_set = &self.live_set;
        let is_unknown = !live_set.has_log(origin) && live_set.pruned_upto(origin) == 0;
        self.delta.has_live_set && is_unknown && origin.generation <= self.delta.prune_stamp
    }

    /// Whether the delta's sender has removed a writer's log, and recorded it as ending at or after
    /// `version`.
    pub(super) fn is_pruned(&self, origin: Origin, version: u64) -> bool {
        let live_set = &self.live_set;
        self.delta.has_live_set
            && !live_set.has_log(origin)
            && version <= live_set.pruned_upto(origin)
    }

    /// Whether the merge adds versions to this writer's log, and so counts as one of its holders.
    #[cfg(test)]
    pub(crate) fn holds(&self, origin: Origin) -> bool {
        self.rising.contains_key(&origin)
    }

    pub(crate) fn raise_gc_watermark(&mut self, log: LogSlot, version: u64) {
        let floor = self.gc_watermarks.entry(log).or_default();
        *floor = version.max(*floor);
    }
}

/// What a delta does with a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Effect {
    Drops,
    Inserts,
}

/// The write to which a key's change is attributed: the latest that the delta inserts, or else the
/// latest that it drops.
type Cause = (Effect, Stamp, Origin);

/// What a delta does with a key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyChange {
    /// Its position in the order of the delta.
    pub(crate) rank: usize,
    pub(crate) cause: Cause,
    /// Whether it gains a write that can be a party to a conflict.
    pub(crate) may_conflict: bool,
}

/// The keys that a delta may change, up to the capacity of the change queue.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeltaChanges {
    pub(crate) keys: BTreeMap<Key, KeyChange>,
    pub(crate) dropped: DropReports,
    /// The size of the large values that the events will copy.
    large_bytes: usize,
    pub(crate) has_overflowed: bool,
}

impl DeltaChanges {
    /// Whether one more event fits, with this many bytes of large values. Records an overflow
    /// otherwise.
    pub(crate) fn has_capacity(&mut self, capacity: usize, large_bytes: usize) -> bool {
        self.large_bytes = self.large_bytes.saturating_add(large_bytes);
        if self.keys.len() >= capacity || self.large_bytes > MAX_LARGE_CHANGE_BYTES {
            self.has_overflowed = true;
        }
        !self.has_overflowed
    }
}
