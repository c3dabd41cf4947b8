//! Per-origin log metadata. Together, the frontiers form the replica's version vector.
//!
//! Invariants:
//! - A log's GC watermark (`floor`) is not above its frontier.
//! - The hash is the sum of the contributions of all frontiers.
//! - The index lists every log once, ordered by origin. The exception is an *unlisted* log, which
//!   is not part of the version vector and only names the origin of hidden writes.
//! - An empty log (`empty_since`) holds no write.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::activity::{Activity, Baseline, MIN_BASELINE_LOGS};
use super::collected_stamps::CollectedStamps;
use crate::base::fingerprint::CHECKS_LOGS;
use crate::base::growth::reserve_more;
use crate::base::origin::Origin;
use crate::base::time::UnixTime;
use crate::model::member_log::table_hash::HashKey;

/// How far a replica knows one writer's log, and how far it has garbage-collected it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Frontier {
    /// The writer of the log.
    pub origin: Origin,
    /// The latest known version. All versions up to it have been seen, and those that are not held
    /// have been replaced or garbage-collected.
    pub frontier: u64,
    /// The GC watermark: tombstones up to this version may have been collected.
    pub floor: u64,
}

/// The metadata of one writer's log. The writes themselves are indexed by key.
#[derive(Clone, Debug)]
pub(crate) struct OriginLog {
    pub(crate) origin: Origin,
    pub(crate) frontier: u64,
    pub(crate) floor: u64,
    /// The latest version that may have changed a shared key. Later ones are member state. It
    /// exceeds the frontier while writes are being applied.
    shared: u64,
    /// The number of held writes, including tombstones.
    pub(crate) held: u32,
    /// Whether the log is in `Logs::index`, and so part of the version vector.
    is_listed: bool,
    /// The position in the replica's sequence of applied changes at which this log's latest version
    /// last rose, or 0.
    pub(crate) position: u64,
    is_empty: bool,
    /// For an empty log, the halves of [`empty_since`](Self::empty_since). For any other, its
    /// [`fingerprints`](Self::fingerprints). Separate fields would exceed the memory budget of a log
    /// (rule M13).
    words: [u32; 2],
    /// Pairs (version, position in the apply order): all later versions were applied after that
    /// position. They let a delta skip what the peer already knows.
    marks: SmallVec<(u64, u64), 1>,
}

/// The maximum number of (version, position) checkpoints per log. Older ones are spaced further
/// apart.
const MAX_LOG_MARKS: usize = 32;

/// A delta scans at most this many times the positions since the first write that its peer lacks.
const MAX_SCAN_FACTOR: u64 = 4;

impl OriginLog {
    fn new(origin: Origin) -> Self {
        Self {
            origin,
            frontier: 0,
            floor: 0,
            shared: 0,
            held: 0,
            is_listed: false,
            position: 0,
            is_empty: false,
            words: [0; 2],
            marks: SmallVec::new(),
        }
    }

    /// When the log was found to have lost its writer and to hold no writes.
    pub(crate) fn empty_since(&self) -> Option<UnixTime> {
        let [low, high] = self.words;
        let millis = u64::from(high) << 32 | u64::from(low);
        self.is_empty.then_some(UnixTime::from_millis(millis))
    }

    /// The fingerprint of the write at the frontier, or 0 if it is unknown, and the XOR of the
    /// fingerprints of the permanent values (rule M28).
    pub(crate) const fn fingerprints(&self) -> [u32; 2] {
        if self.is_empty { [0; 2] } else { self.words }
    }

    /// The frontier, without the member state at the end of the log.
    pub(crate) fn shared_frontier(&self) -> u64 {
        self.shared.min(self.frontier)
    }

    /// The log's wire form.
    pub(crate) const fn to_frontier(&self) -> Frontier {
        Frontier {
            origin: self.origin,
            frontier: self.frontier,
            floor: self.floor,
        }
    }

    /// A position in the apply order that precedes every write above `version`.
    pub(crate) fn applied_after(&self, version: u64) -> u64 {
        let above = self.marks.partition_point(|(upto, _)| *upto <= version);
        let mark = above.checked_sub(1).and_then(|at| self.marks.get(at));
        mark.map_or(0, |(_, position)| *position)
    }

    /// Records that all versions not known yet are applied after `position`, the latest in the
    /// apply order. Call this before the log's latest version rises.
    fn mark(&mut self, position: u64) {
        debug_assert!(
            self.marks
                .last()
                .is_none_or(|(frontier, at)| *frontier < self.frontier && *at <= position),
            "a frontier has risen since the last mark"
        );
        if self.marks.len() >= MAX_LOG_MARKS {
            self.thin_marks(position);
        }
        self.marks.push((self.frontier, position));
    }

    /// Spaces the marks geometrically by their age in the apply order. Their versions would not do:
    /// other logs can have any number of writes between two versions of this one.
    fn thin_marks(&mut self, latest: u64) {
        let age = |(_, at): &(u64, u64)| latest.saturating_sub(*at).saturating_add(1);
        let mut kept = 0_usize;
        while let Some([before, _, after, ..]) = self.marks.get(kept..) {
            if age(before) <= age(after).saturating_mul(MAX_SCAN_FACTOR) {
                self.marks.remove(kept.saturating_add(1));
            } else {
                kept = kept.saturating_add(1);
            }
        }
        // Only a mark that is a billion positions old can be in excess.
        if self.marks.len() >= MAX_LOG_MARKS {
            self.marks.remove(1);
        }
    }
}

/// A log's index in `Logs`, which is stable while the log exists.
pub(crate) type LogSlot = u32;

/// The metadata of every writer's log, which together forms the replica's version vector.
#[derive(Clone, Debug)]
pub(crate) struct Logs {
    logs: Vec<OriginLog>,
    /// Slots whose logs have been removed.
    free: Vec<LogSlot>,
    /// The slots of the logs in the version vector, ordered by writer.
    index: Vec<LogSlot>,
    hash_key: HashKey,
    hash: u128,
    /// How often a shared frontier has risen. `None` until a shared key is written.
    shared_revision: Option<u64>,
    /// The number of logs that have lost their writer and hold no writes.
    empty: usize,
    /// The logs that have changed since the last store batch. `None` without a store.
    touched: Option<BTreeSet<Origin>>,
    /// `None` while the vector is short, and until the next round after it has mostly changed.
    activity: Option<Activity>,
    pub(crate) collected: CollectedStamps,
}

impl Logs {
    pub(crate) const fn new(hash_key: HashKey) -> Self {
        Self {
            logs: Vec::new(),
            free: Vec::new(),
            collected: CollectedStamps::new(),
            index: Vec::new(),
            hash_key,
            hash: 0,
            shared_revision: None,
            empty: 0,
            touched: None,
            activity: None,
        }
    }

    /// Starts tracking changed logs.
    pub(crate) fn start_tracking(&mut self) {
        self.touched = Some(BTreeSet::new());
    }

    /// Takes the logs that were created, changed or removed since the last call.
    pub(crate) fn take_touched(&mut self) -> BTreeSet<Origin> {
        self.touched
            .as_mut()
            .map(core::mem::take)
            .unwrap_or_default()
    }

    /// Records that a log must be stored again.
    pub(crate) fn touch(&mut self, origin: Origin) {
        // Compiled out without the feature.
        if cfg!(feature = "store")
            && let Some(touched) = &mut self.touched
        {
            touched.insert(origin);
        }
    }

    pub(crate) const fn activity(&self) -> Option<&Activity> {
        self.activity.as_ref()
    }

    /// Ages the active logs, or begins to track them.
    pub(crate) fn on_round(&mut self) {
        let activity = self.activity.take();
        if self.len() >= MIN_BASELINE_LOGS {
            let current =
                || -> Baseline { self.iter().map(|it| (it.origin, it.frontier)).collect() };
            let mut activity = activity.unwrap_or_else(|| Activity::new(current()));
            activity.on_round(current);
            self.activity = Some(activity);
        }
    }

    /// Makes a log active without a change, unless too many are. It need not exist.
    pub(crate) fn activate(&mut self, origin: Origin) {
        if self.activity().is_some_and(Activity::is_sparse) {
            let frontier = self.frontier(origin);
            self.record_activity(origin, frontier, frontier);
        }
    }

    fn record_activity(&mut self, origin: Origin, before: u64, frontier: u64) {
        if let Some(activity) = &mut self.activity {
            activity.record(origin, before, frontier);
        }
        self.activity.take_if(|it| it.len() > it.baseline().len());
    }

    pub(crate) fn len(&self) -> usize {
        self.index.len()
    }

    /// The number of logs that have lost their writer and hold no writes.
    pub(crate) const fn empty(&self) -> usize {
        self.empty
    }

    /// The hash of the version vector.
    pub(crate) const fn hash(&self) -> u128 {
        self.hash
    }

    /// The term that one log, known up to version `frontier`, adds to the version vector's hash.
    pub(crate) fn contribution(&self, origin: Origin, frontier: u64) -> u128 {
        self.hash_key
            .contribution(origin.id, origin.generation, frontier)
    }

    pub(crate) fn slot(&self, origin: Origin) -> Option<LogSlot> {
        let at = self.find(origin).ok()?;
        self.index.get(at).copied()
    }

    /// Binary-searches the index for a writer.
    fn find(&self, origin: Origin) -> Result<usize, usize> {
        let of = |slot: LogSlot| self.at(slot).map(|log| log.origin);
        self.index
            .binary_search_by(|slot| of(*slot).cmp(&Some(origin)))
    }

    pub(crate) fn get(&self, origin: Origin) -> Option<&OriginLog> {
        self.at(self.slot(origin)?)
    }

    /// The log in a slot. Slots come from [`slot`](Self::slot) and [`ensure`](Self::ensure).
    pub(crate) fn at(&self, slot: LogSlot) -> Option<&OriginLog> {
        let log = self.logs.get(usize::try_from(slot).ok()?);
        debug_assert!(log.is_some(), "a slot is made with its log");
        log
    }

    fn at_mut(&mut self, slot: LogSlot) -> Option<&mut OriginLog> {
        let log = self.logs.get_mut(usize::try_from(slot).ok()?);
        debug_assert!(log.is_some(), "a slot is made with its log");
        log
    }

    /// The latest known version of a writer's log, or 0 if there is no such log.
    pub(crate) fn frontier(&self, origin: Origin) -> u64 {
        self.get(origin).map_or(0, |log| log.frontier)
    }

    /// The slot of a writer's log, which is created if necessary. `None` if there are too many.
    pub(crate) fn ensure(&mut self, origin: Origin) -> Option<LogSlot> {
        if let Some(slot) = self.slot(origin) {
            return Some(slot);
        }
        let slot = self.allocate(origin)?;
        self.list(slot);
        Some(slot)
    }

    /// Creates a log that is not part of the version vector yet. The caller must
    /// [release](Self::release) it once, whether or not it has [listed](Self::list) it. `None` if
    /// there are too many logs.
    pub(crate) fn reserve(&mut self, origin: Origin) -> Option<LogSlot> {
        let slot = self.allocate(origin)?;
        self.hold(slot);
        Some(slot)
    }

    fn allocate(&mut self, origin: Origin) -> Option<LogSlot> {
        let log = OriginLog::new(origin);
        let slot = match self.free.pop() {
            Some(slot) => {
                *self.at_mut(slot)? = log;
                slot
            }
            None => {
                let slot = LogSlot::try_from(self.logs.len()).ok()?;
                reserve_more(&mut self.logs, 1);
                self.logs.push(log);
                slot
            }
        };
        Some(slot)
    }

    /// Adds a log that was only reserved so far to the version vector.
    pub(crate) fn list(&mut self, slot: LogSlot) {
        let Some(log) = self.at_mut(slot) else { return };
        log.is_listed = true;
        let origin = log.origin;
        let Err(index) = self.find(origin) else {
            debug_assert!(false, "an origin has one listed log");
            return;
        };
        reserve_more(&mut self.index, 1);
        self.index.insert(index, slot);
        self.touch(origin);
    }

    /// Records that a log's next writes are applied after `position`. Call this before applying
    /// them and before raising the log's latest version.
    pub(crate) fn mark(&mut self, slot: LogSlot, position: u64) {
        if let Some(log) = self.at_mut(slot) {
            log.mark(position);
        }
    }

    /// Changes whenever a [shared frontier](OriginLog::shared_frontier) rises.
    pub(crate) fn shared_revision(&self) -> u64 {
        self.shared_revision.unwrap_or(0)
    }

    /// Records a write of a shared key. Call this before raising the log's latest version.
    pub(crate) fn mark_shared(&mut self, slot: LogSlot, version: u64) {
        self.shared_revision.get_or_insert(0);
        if let Some(log) = self.at_mut(slot) {
            log.shared = log.shared.max(version);
        }
    }

    /// Records a GC watermark from a peer or a store, before the log's latest version rises. In a
    /// map with shared keys, the collected versions that this process never saw may be their deletes.
    pub(crate) fn mark_unseen(&mut self, slot: LogSlot, floor: u64) {
        if self.shared_revision.is_some() && self.at(slot).is_some_and(|it| it.frontier < floor) {
            self.mark_shared(slot, floor);
        }
    }

    /// Raises the latest known version of a log and updates the hash. Returns whether it rose.
    pub(crate) fn raise(&mut self, slot: LogSlot, frontier: u64) -> bool {
        let Some(log) = self.at(slot) else {
            return false;
        };
        if frontier <= log.frontier {
            return false;
        }
        let (origin, before) = (log.origin, log.frontier);
        if before < log.shared {
            self.shared_revision = self.shared_revision.map(|it| it.wrapping_add(1));
        }
        self.move_frontier(slot, (origin, before), frontier);
        true
    }

    fn move_frontier(&mut self, slot: LogSlot, (origin, before): (Origin, u64), frontier: u64) {
        self.hash = self
            .hash
            .wrapping_sub(self.contribution(origin, before))
            .wrapping_add(self.contribution(origin, frontier));
        if let Some(log) = self.at_mut(slot) {
            log.frontier = frontier;
        }
        self.touch(origin);
        self.set_tip(slot, 0);
        self.record_activity(origin, before, frontier);
    }

    /// Takes back the versions above `frontier`, none of which is held (rule M28c).
    pub(crate) fn truncate(&mut self, slot: LogSlot, frontier: u64) {
        if let Some(log) = self.at_mut(slot).filter(|log| log.frontier > frontier) {
            (log.floor, log.shared) = (log.floor.min(frontier), log.shared.min(frontier));
            log.marks.retain(|(version, _)| *version < frontier);
            let before = (log.origin, log.frontier);
            self.move_frontier(slot, before, frontier);
            // The log awaits the other branch, so it no longer counts as empty.
            self.hold(slot);
            self.release(slot);
        }
    }

    /// Records the fingerprint of the write at a log's frontier.
    pub(crate) fn set_tip(&mut self, slot: LogSlot, fingerprint: u32) {
        if CHECKS_LOGS && let Some(log) = self.at_mut(slot).filter(|log| !log.is_empty) {
            let [tip, _] = &mut log.words;
            *tip = fingerprint;
        }
    }

    /// Adds a held write to the checksum of its log, or removes it again.
    pub(crate) fn toggle_checksum(&mut self, slot: LogSlot, term: u32) {
        if CHECKS_LOGS && let Some(log) = self.at_mut(slot) {
            let [_, checksum] = &mut log.words;
            *checksum ^= term;
        }
    }

    /// Raises the version up to which a log may have been garbage-collected. Returns whether it
    /// rose. While writes are being applied, it may exceed the log's latest version, which rises
    /// after them.
    pub(crate) fn raise_gc_watermark(&mut self, slot: LogSlot, floor: u64) -> bool {
        let Some(log) = self.at_mut(slot) else {
            return false;
        };
        let (origin, rises) = (log.origin, floor > log.floor);
        log.floor = log.floor.max(floor);
        if rises {
            // This is all that is known of the writes that a peer or an earlier process collected.
            self.collected.record(origin, origin.generation.stamp());
            self.touch(origin);
        }
        rises
    }

    /// Records the position in the apply order at which a log's latest version has just risen.
    /// Returns the previous position, or 0.
    pub(crate) fn set_position(&mut self, slot: LogSlot, position: u64) -> u64 {
        self.at_mut(slot).map_or(0, |log| {
            debug_assert!(log.position < position, "positions only rise");
            core::mem::replace(&mut log.position, position)
        })
    }

    /// Counts one more held write, so the log is no longer empty.
    pub(crate) fn hold(&mut self, slot: LogSlot) {
        let Some(log) = self.at_mut(slot) else {
            return;
        };
        log.held = log.held.saturating_add(1);
        let origin = log.origin;
        if core::mem::take(&mut log.is_empty) {
            log.words = [0; 2];
            debug_assert!(self.empty > 0, "every empty log is counted");
            self.empty = self.empty.saturating_sub(1);
            self.touch(origin);
        }
    }

    /// Counts one held write less. A log outside the version vector is freed with its last write.
    pub(crate) fn release(&mut self, slot: LogSlot) {
        if let Some(log) = self.at_mut(slot) {
            debug_assert!(log.held > 0, "every held write is counted");
            log.held = log.held.saturating_sub(1);
            if log.held == 0 && !log.is_listed {
                self.free.push(slot);
            }
        }
    }

    /// Marks a log that has lost its writer as empty, if it holds no writes.
    pub(crate) fn close(&mut self, origin: Origin, wall: UnixTime) {
        let Some(slot) = self.slot(origin) else {
            return;
        };
        if let Some(log) = self.at_mut(slot)
            && log.held == 0
            && !log.is_empty
        {
            let [a, b, c, d, high @ ..] = wall.as_millis().to_le_bytes();
            (log.is_empty, log.words) = (true, [[a, b, c, d], high].map(u32::from_le_bytes));
            // Only the frontier is left to send, and it was applied after the last mark.
            if let [_, .., (_, position)] = *log.marks.as_slice() {
                log.marks = SmallVec::inline([(0, position)]);
            }
            self.empty = self.empty.saturating_add(1);
            self.touch(origin);
        }
    }

    /// Removes a log that holds no visible write.
    pub(crate) fn remove(&mut self, origin: Origin) -> Option<OriginLog> {
        let slot = self.index.remove(self.find(origin).ok()?);
        self.at_mut(slot)?.is_listed = false;
        let log = self.at(slot)?.clone();
        if log.is_empty {
            debug_assert!(self.empty > 0, "every empty log is counted");
            self.empty = self.empty.saturating_sub(1);
        }
        self.hash = self
            .hash
            .wrapping_sub(self.contribution(origin, log.frontier));
        self.record_activity(origin, log.frontier, 0);
        self.collected.remove(origin);
        if log.held == 0 {
            self.free.push(slot);
        }
        self.touch(origin);
        Some(log)
    }

    /// All logs in the version vector, ordered by writer.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &OriginLog> {
        self.index.iter().filter_map(|slot| self.at(*slot))
    }

    /// The logs after a writer, in order.
    pub(crate) fn after(&self, origin: Option<Origin>) -> impl Iterator<Item = &OriginLog> {
        let start = origin.map_or(0, |origin| match self.find(origin) {
            Ok(at) => at.saturating_add(1),
            Err(at) => at,
        });
        let after = self.index.get(start..).unwrap_or_default();
        after.iter().filter_map(|slot| self.at(*slot))
    }

    /// Checks the invariants of this module. O(n).
    #[cfg(test)]
    pub(crate) fn check(&self) {
        let sum = |sum: u128, log: &OriginLog| {
            sum.wrapping_add(self.contribution(log.origin, log.frontier))
        };
        assert_eq!(self.iter().fold(0, sum), self.hash);
        assert!(self.iter().is_sorted_by(|a, b| a.origin < b.origin));
        let unlisted = self
            .logs
            .iter()
            .filter(|log| !log.is_listed && log.held > 0);
        let used = self.index.len() + unlisted.count();
        assert_eq!(used + self.free.len(), self.logs.len());
        let is_empty = |log: &&OriginLog| log.is_empty;
        assert_eq!(self.iter().filter(is_empty).count(), self.empty);
        assert!(self.iter().filter(is_empty).all(|log| log.held == 0));
        for log in self.iter() {
            assert!(log.floor <= log.frontier, "{log:?}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hlc::Stamp;
    use crate::base::identity::{Generation, NodeId};

    fn origin(id: u64) -> Origin {
        Origin {
            id: NodeId::from_u64(id),
            generation: Generation::new(Stamp::from_bits(id)),
        }
    }

    #[test]
    fn removing_a_log_restores_the_hash_and_frees_its_slot() {
        let mut logs = Logs::new(HashKey::of("test"));
        let first = logs.ensure(origin(1)).unwrap();
        logs.raise(first, 7);
        let hash = logs.hash();
        let second = logs.ensure(origin(2)).unwrap();
        assert!(logs.raise(second, 3) && !logs.raise(second, 2));
        logs.close(origin(2), UnixTime::from_millis(9));
        assert_eq!((logs.len(), logs.empty()), (2, 1));
        logs.check();
        assert_eq!(logs.remove(origin(2)).unwrap().frontier, 3);
        assert_eq!((logs.hash(), logs.empty()), (hash, 0));
        assert_eq!(logs.ensure(origin(3)), Some(second));
        assert_eq!(logs.frontier(origin(3)), 0);
        logs.check();
    }

    #[test]
    fn a_log_that_holds_a_write_again_is_not_empty() {
        let mut logs = Logs::new(HashKey::of("test"));
        let slot = logs.ensure(origin(1)).unwrap();
        logs.close(origin(1), UnixTime::from_millis(9));
        logs.hold(slot);
        assert_eq!(logs.empty(), 0);
        logs.close(origin(1), UnixTime::from_millis(10));
        assert_eq!(logs.empty(), 0, "it holds a write");
        logs.release(slot);
        logs.check();
    }

    #[test]
    fn the_recorded_apply_position_never_skips_an_unknown_version() {
        let mut logs = Logs::new(HashKey::of("test"));
        let slot = logs.ensure(origin(1)).unwrap();
        for version in 1..=1000 {
            logs.mark(slot, version * 10);
            logs.raise(slot, version);
        }
        let log = logs.get(origin(1)).unwrap();
        assert!(log.marks.len() <= MAX_LOG_MARKS);
        for known in 0..1000 {
            // Version `known + 1` was applied after position `(known + 1) * 10`.
            assert!(log.applied_after(known) <= (known + 1) * 10);
        }
        assert_eq!(log.applied_after(999), 10_000);
    }

    #[test]
    fn a_delta_scans_in_proportion_to_what_the_peer_lacks() {
        for (earlier, by_others) in [(500, 0), (50_000, 0), (100, 500_000)] {
            for lacking in [1, 30, 50, 1000] {
                let mut logs = Logs::new(HashKey::of("test"));
                let slot = logs.ensure(origin(1)).unwrap();
                for version in 0..earlier + lacking {
                    logs.mark(
                        slot,
                        version + if version < earlier { 0 } else { by_others },
                    );
                    logs.raise(slot, version + 1);
                }
                let start = logs.at(slot).unwrap().applied_after(earlier);
                let scanned = earlier + by_others + lacking - start;
                assert!(
                    scanned <= 4 * lacking,
                    "{scanned} for {lacking} after {earlier}"
                );
            }
        }
    }
}
