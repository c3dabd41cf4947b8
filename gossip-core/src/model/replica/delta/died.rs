//! The dots of the writes that died recently.
//!
//! A live set is a snapshot, and writes keep dying while it is being sent. The sender lists their
//! dots after the live set instead of rebuilding it. Otherwise a delta would never complete under
//! continuous writes.
//!
//! # Invariant
//!
//! Every write that this replica drops, that is dead on arrival, or that a merged delta omits is
//! recorded before the next chunk is built. Otherwise [`RecentDeaths::unrecorded`] rises.

use alloc::collections::{BTreeMap, VecDeque};

use crate::base::origin::Origin;

/// The number of runs that even a small map remembers.
const MIN_RECORDED_RUNS: usize = 1024;

/// A large map tracks one death per this many writes. A live set takes about two bytes per write,
/// so rebuilding it after more deaths costs less than sending the writes that caused them.
pub(super) const WRITES_PER_TRACKED_DEATH: usize = 16;

/// The number of runs that a map with this many writes remembers.
fn capacity(writes: usize) -> usize {
    MIN_RECORDED_RUNS.max(writes.div_euclid(WRITES_PER_TRACKED_DEATH))
}

/// Consecutive dead versions of one writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DeadRun {
    pub(super) origin: Origin,
    pub(super) first: u64,
    pub(super) last: u64,
}

impl DeadRun {
    pub(crate) const fn single(origin: Origin, version: u64) -> Self {
        Self {
            origin,
            first: version,
            last: version,
        }
    }
}

/// The versions that a merge leaves dead if it commits: the writes that it drops, and the versions
/// that it adds to a log without a write.
#[derive(Clone, Debug)]
pub(super) struct StagedDeaths {
    /// The first version of each run, by writer and last version. The runs are disjoint.
    runs: BTreeMap<(Origin, u64), u64>,
    capacity: usize,
    has_overflowed: bool,
}

impl StagedDeaths {
    /// `writes` is the size of the map.
    pub(super) fn new(writes: usize) -> Self {
        Self {
            runs: BTreeMap::new(),
            capacity: capacity(writes),
            has_overflowed: false,
        }
    }

    pub(super) fn add(&mut self, run: DeadRun) {
        self.has_overflowed |= self.runs.len() >= self.capacity;
        if !self.has_overflowed {
            self.runs.insert((run.origin, run.last), run.first);
        }
    }

    /// Removes a version for which the delta has a live write.
    pub(super) fn spare(&mut self, origin: Origin, version: u64) {
        if self.has_overflowed {
            return;
        }
        let next = self.runs.range_mut((origin, version)..).next();
        let Some((&(_, last), start)) =
            next.filter(|((of, _), first)| *of == origin && **first <= version)
        else {
            return;
        };
        let first = core::mem::replace(start, version.saturating_add(1));
        if version == last {
            self.runs.remove(&(origin, last));
        }
        if first < version {
            let last = version.saturating_sub(1);
            self.add(DeadRun {
                origin,
                first,
                last,
            });
        }
    }

    /// Whether there were too many runs to track, so that the remaining ones mean nothing.
    pub(super) const fn has_overflowed(&self) -> bool {
        self.has_overflowed
    }

    pub(super) fn pop(&mut self) -> Option<DeadRun> {
        let ((origin, last), first) = self.runs.pop_first()?;
        Some(DeadRun {
            origin,
            first,
            last,
        })
    }
}

/// The versions that have died most recently, oldest first, and counts of the changes that this
/// list does not show.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecentDeaths {
    runs: VecDeque<DeadRun>,
    /// The number of older entries that have been evicted.
    before: u64,
    unrecorded: u64,
    epoch: u64,
}

impl RecentDeaths {
    /// A count that rises whenever writes die without being recorded. This invalidates the lists of
    /// live versions that were built earlier.
    pub(super) const fn unrecorded(&self) -> u64 {
        self.unrecorded
    }

    pub(super) const fn count_unrecorded(&mut self) {
        self.unrecorded = self.unrecorded.saturating_add(1);
    }

    /// A count that rises whenever a GC watermark or the prune stamp does. A peer that did not need
    /// the list of live versions in an earlier epoch may need it now.
    pub(super) const fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Makes every outgoing delta transfer decide again whether its peer needs the list of live
    /// versions.
    pub(crate) const fn next_epoch(&mut self) {
        self.epoch = self.epoch.saturating_add(1);
    }

    /// Starts an epoch and invalidates the existing lists of live versions. Call this when the
    /// pruned origins or the prune stamp change, which no list of deaths can express.
    pub(crate) const fn invalidate_live_sets(&mut self) {
        self.next_epoch();
        self.count_unrecorded();
    }

    /// Records a run. `writes` is the size of the map.
    pub(crate) fn record(&mut self, run: DeadRun, writes: usize) {
        let capacity = capacity(writes);
        let excess = self.runs.len().saturating_add(1).saturating_sub(capacity);
        self.runs.drain(..excess);
        self.before = (self.before).saturating_add(u64::try_from(excess).unwrap_or(u64::MAX));
        if self.runs.capacity() > capacity.saturating_mul(2) {
            self.runs.shrink_to(capacity);
        }
        self.runs.push_back(run);
    }

    /// The number of runs ever recorded, including evicted entries.
    pub(crate) fn count(&self) -> u64 {
        let kept = u64::try_from(self.runs.len()).unwrap_or(u64::MAX);
        self.before.saturating_add(kept)
    }

    /// The runs recorded after the first `count`. `None` if some of them have been evicted.
    pub(crate) fn after(&self, count: u64) -> Option<impl Iterator<Item = DeadRun>> {
        let known = count.checked_sub(self.before)?;
        let known = usize::try_from(known).unwrap_or(usize::MAX);
        Some(self.runs.iter().skip(known).copied())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hlc::Stamp;
    use crate::base::identity::{Generation, NodeId};
    use std::vec::Vec;

    #[test]
    fn recently_dropped_writes_can_be_listed_until_they_are_evicted() {
        let origin = Origin {
            id: NodeId::from_u64(1),
            generation: Generation::new(Stamp::from_bits(1)),
        };
        let mut died = RecentDeaths::default();
        let max = u64::try_from(MIN_RECORDED_RUNS).unwrap();
        for version in 1..=max + 10 {
            died.record(DeadRun::single(origin, version), 0);
        }
        assert_eq!(died.count(), max + 10);
        assert!(died.after(9).is_none());
        let all = died.after(10).map(Iterator::count);
        assert_eq!(all, Some(MIN_RECORDED_RUNS));
        let last: Vec<_> = died.after(max + 9).into_iter().flatten().collect();
        assert_eq!(last, [DeadRun::single(origin, max + 10)]);
        assert_eq!(died.after(max + 10).map(Iterator::count), Some(0));
    }
}
