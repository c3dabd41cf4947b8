//! A buffer of recent write batches, for causal delivery and for repair.
//!
//! Datagrams are lost and reordered, so a batch often arrives before one of its dependencies. Such
//! an *early* batch is buffered, and applied as soon as its last dependency arrives. Applied
//! batches are also kept for a while, so that a peer can request exactly the ones that it missed.
//!
//! Applying a batch late or twice is equivalent to network delay or duplication, so this module
//! adds no rule to those of the [map](super).
//!
//! # Invariants
//!
//! - Every early batch waits for one unknown version, under which `waits` lists it.
//! - `bytes` is the size of all batches, at most [`MAX_RECENT_BATCH_BYTES`]; `early_bytes` that of
//!   the early ones.
//! - `order` lists every batch that is not early exactly once.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Bound;

use serde::{Deserialize, Serialize};

use super::run::{Pushed, Run};
use crate::base::codec;
use crate::base::identity::{Generation, NodeId};
use crate::base::origin::Origin;
use crate::model::replica::delta::codec::EncodedItems;
use crate::model::replica::map::Map;

/// The maximum size of all batches, including overhead: half a second's worth under a flood of
/// writes, and many seconds' worth under normal load.
const MAX_RECENT_BATCH_BYTES: usize = 1 << 20;

/// The maximum size of the batches that wait for a dependency.
const MAX_EARLY_BATCH_BYTES: usize = MAX_RECENT_BATCH_BYTES >> 1;

/// The maximum number of writers for which the latest version advertised by peers is tracked.
const MAX_ADVERTISED_ORIGINS: usize = 256;

/// The number of rounds for which an applied batch is kept: longer than a peer needs to detect the
/// loss and request it.
pub(crate) const RECENT_BATCH_ROUNDS: u32 = 5;

/// The number of rounds for which a batch may wait for a dependency. After that, a delta delivers
/// its writes.
pub(crate) const EARLY_BATCH_ROUNDS: u32 = 16;

/// The number of a writer's latest batches that are searched for gaps.
const GAP_SAMPLE_BATCHES: usize = 32;

/// The memory overhead of a batch, in bytes.
const BATCH_OVERHEAD_BYTES: usize = 224;

/// The additional overhead of a batch that waits for a dependency, including the state of its
/// repair request.
const EARLY_BATCH_OVERHEAD_BYTES: usize = 160;

/// A batch's writer and last version.
type BatchId = (Origin, u64);

/// The `Origin` that sorts before all others, for use as a range bound.
const MIN_ORIGIN: Origin = Origin {
    id: NodeId::from_u64(0),
    generation: Generation::ZERO,
};

/// The id of a write: its writer, and its version in that writer's log.
type Dot = (Origin, u64);

/// Recent write batches: early ones that wait for a dependency, and applied ones that peers may
/// request. Uses at most 1 MiB.
#[derive(Clone, Debug, Default)]
pub struct RecentBatches {
    batches: BTreeMap<BatchId, RecentBatch>,
    /// The applied batches, oldest first.
    order: VecDeque<BatchId>,
    /// Each batch that cannot be applied yet, ordered by the version that it waits for.
    waits: BTreeSet<(Dot, BatchId)>,
    /// For each writer, the latest version that peers have advertised, if this replica lacks it.
    advertised: BTreeMap<Origin, u64>,
    bytes: usize,
    early_bytes: usize,
    round: u32,
}

/// The bit in `RecentBatch::trees` for the first dissemination tree, on which every batch is sent.
const FIRST_TREE: u8 = 1;

#[derive(Clone, Debug)]
struct RecentBatch {
    after: u64,
    writes: Arc<[u8]>,
    /// A bit set of the dissemination trees on which the batch has been forwarded.
    trees: u8,
    /// Whether the batch has yet to arrive through the first dissemination tree, on which every
    /// batch is sent.
    missed_first_tree: bool,
    /// The round in which the batch arrived.
    round: u32,
    waits_for: Option<Dot>,
}

/// The result of receiving a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchOutcome {
    /// The result of applying the batch to the map.
    pub pushed: Pushed,
    /// Whether the batch arrived for the first time on this dissemination tree, so that it may be
    /// forwarded.
    pub is_first: bool,
    /// Whether the batch arrived for the first time by any route.
    pub is_new: bool,
}

/// A range of missing versions of one writer: `(after, upto]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wanted {
    /// The writer whose versions are missing.
    pub origin: Origin,
    /// The exclusive lower bound.
    pub after: u64,
    /// The inclusive upper bound.
    pub upto: u64,
}

/// Decodes a repair request. `None` if it is malformed or contains an empty range.
#[must_use]
pub fn read_wanted(bytes: &[u8]) -> Option<EncodedItems<'_, Wanted>> {
    EncodedItems::read(bytes, |wanted: &Wanted| wanted.after < wanted.upto)
}

/// Encodes as many ranges of a repair request as fit. Returns the length.
pub fn write_wanted(wanted: &[Wanted], buffer: &mut [u8]) -> usize {
    let mut writer = codec::Writer::new(buffer);
    let _ = wanted.iter().all(|wanted| writer.put(wanted));
    writer.len()
}

impl RecentBatches {
    /// Applies a valid batch and the batches that it unblocks, or buffers it if a dependency is
    /// missing. `tree` is the push tree on which it arrived.
    pub fn take(&mut self, map: &mut Map, batch: &Run<'_>, tree: Option<u8>) -> BatchOutcome {
        let bit = tree.map_or(0, |tree| 1_u8.checked_shl(u32::from(tree)).unwrap_or(0));
        let id = (batch.origin, batch.upto);
        // The replica may have lost an applied batch, if its log was pruned and forgotten.
        let is_settled = map.known(batch.origin) >= batch.upto;
        let known = self.batches.get_mut(&id);
        let is_replacement = known.is_some();
        if let Some(known) = known
            && known.after <= batch.after
            && (is_settled || known.waits_for.is_some())
        {
            let is_first = known.trees & bit == 0 && bit != 0;
            known.trees |= bit;
            known.missed_first_tree &= bit != FIRST_TREE;
            let pushed = known.waits_for.map_or(Pushed::Known, |(origin, version)| {
                Pushed::Early(origin, version)
            });
            return BatchOutcome {
                pushed,
                is_first,
                is_new: false,
            };
        }
        let before = map.known(batch.origin);
        let pushed = map.apply_push(batch);
        let has_risen = map.known(batch.origin) > before;
        let waits_for = match pushed {
            Pushed::Early(origin, version) => Some((origin, version)),
            Pushed::Applied | Pushed::Known => None,
            Pushed::Refused | Pushed::Own => {
                return BatchOutcome {
                    pushed,
                    is_first: false,
                    is_new: false,
                };
            }
        };
        if is_replacement {
            self.drop_replaced(id);
        }
        let is_kept = self.keep(id, batch.after, batch.writes.into(), bit, waits_for);
        if has_risen && !self.waits.is_empty() {
            self.release(map, batch.origin);
        }
        BatchOutcome {
            pushed,
            is_first: is_kept && bit != 0,
            is_new: is_kept && pushed != Pushed::Known,
        }
    }

    /// Marks a batch as forwarded on a dissemination tree on which it did not arrive.
    pub(crate) fn mark_forwarded(&mut self, origin: Origin, upto: u64, tree: u8) {
        if let Some(batch) = self.batches.get_mut(&(origin, upto)) {
            batch.trees |= 1_u8.checked_shl(u32::from(tree)).unwrap_or(0);
        }
    }

    /// Stores a locally written batch. Returns its bytes, which several messages can share.
    pub fn keep_own(&mut self, batch: &Run<'_>) -> Arc<[u8]> {
        let writes: Arc<[u8]> = batch.writes.into();
        let id = (batch.origin, batch.upto);
        self.drop_replaced(id);
        self.keep(id, batch.after, Arc::clone(&writes), u8::MAX, None);
        writes
    }

    /// Drops a batch that a longer one with the same last version replaces.
    fn drop_replaced(&mut self, id: BatchId) {
        if self.batches.contains_key(&id) {
            self.order.retain(|other| *other != id);
            self.drop_batch(id);
        }
    }

    /// Stores a new batch, evicting the oldest applied ones if necessary. Returns whether it fit.
    fn keep(
        &mut self,
        id: BatchId,
        after: u64,
        writes: Arc<[u8]>,
        trees: u8,
        waits_for: Option<Dot>,
    ) -> bool {
        let is_early = waits_for.is_some();
        let size = size(&writes, is_early);
        if is_early && self.early_bytes.saturating_add(size) > MAX_EARLY_BATCH_BYTES {
            return false;
        }
        while self.bytes.saturating_add(size) > MAX_RECENT_BATCH_BYTES {
            let Some(oldest) = self.order.pop_front() else {
                return false;
            };
            self.drop_batch(oldest);
        }
        match waits_for {
            Some(dot) => {
                self.waits.insert((dot, id));
                self.early_bytes = self.early_bytes.saturating_add(size);
            }
            None => self.order.push_back(id),
        }
        self.bytes = self.bytes.saturating_add(size);
        let batch = RecentBatch {
            after,
            writes,
            trees,
            missed_first_tree: trees & FIRST_TREE == 0,
            round: self.round,
            waits_for,
        };
        self.batches.insert(id, batch);
        true
    }

    fn drop_batch(&mut self, id: BatchId) {
        let Some(batch) = self.batches.remove(&id) else {
            return;
        };
        let size = size(&batch.writes, batch.waits_for.is_some());
        self.bytes = self.bytes.saturating_sub(size);
        if let Some(dot) = batch.waits_for {
            self.waits.remove(&(dot, id));
            self.early_bytes = self.early_bytes.saturating_sub(size);
        }
    }

    /// Applies, transitively, the batches that were waiting for new versions of the writer `risen`.
    fn release(&mut self, map: &mut Map, risen: Origin) {
        let mut risen = Vec::from([risen]);
        while let Some(origin) = risen.pop() {
            let known = map.known(origin);
            while let Some(id) = self.first_waiting(origin, known) {
                if self.retry_early(map, id) {
                    risen.push(id.0);
                }
            }
        }
    }

    /// The first batch that waits for a version of `origin` up to `upto`.
    fn first_waiting(&self, origin: Origin, upto: u64) -> Option<BatchId> {
        let next = self.waits.range(((origin, 0), (MIN_ORIGIN, 0))..).next();
        let (dot, id) = *next?;
        (dot <= (origin, upto)).then_some(id)
    }

    /// Retries a batch that was waiting for a dependency. Returns whether any of it was applied. A
    /// remainder that is still blocked waits for its next dependency.
    fn retry_early(&mut self, map: &mut Map, id: BatchId) -> bool {
        let Some(batch) = self.batches.get_mut(&id) else {
            debug_assert!(false, "a run that waits is kept");
            return false;
        };
        if let Some(dot) = batch.waits_for.take() {
            self.waits.remove(&(dot, id));
        }
        let before = map.known(id.0);
        let pushed = map.apply_push(&batch.to_run(id));
        if let Pushed::Early(origin, version) = pushed {
            batch.waits_for = Some((origin, version));
            self.waits.insert(((origin, version), id));
        } else {
            let size = size(&batch.writes, true);
            self.early_bytes = self.early_bytes.saturating_sub(size);
            self.bytes = self.bytes.saturating_sub(EARLY_BATCH_OVERHEAD_BYTES);
            self.order.push_back(id);
        }
        map.known(id.0) > before
    }

    /// Retries all batches that wait for a dependency. Call this after any other change to the
    /// replica, such as a delta.
    pub fn release_all(&mut self, map: &mut Map) {
        let waiting: Vec<BatchId> = self.waits.iter().map(|(_, id)| *id).collect();
        for id in waiting {
            // An earlier retry may have released it.
            if self
                .batches
                .get(&id)
                .is_some_and(|batch| batch.waits_for.is_some())
                && self.retry_early(map, id)
            {
                self.release(map, id.0);
            }
        }
    }

    /// Records that a peer knows a writer's log up to version `upto`. Returns whether this replica
    /// should request missing writes.
    pub fn record_advertised(&mut self, map: &Map, origin: Origin, upto: u64) -> bool {
        if map.known(origin) >= upto || origin == map.own() || map.rejects_origin(origin) {
            return false;
        }
        if self.advertised.len() >= MAX_ADVERTISED_ORIGINS && !self.advertised.contains_key(&origin)
        {
            return false;
        }
        let advertised = self.advertised.entry(origin).or_default();
        *advertised = upto.max(*advertised);
        !self.batches.contains_key(&(origin, upto))
    }

    /// The highest missing version that a peer has advertised for a writer.
    pub(crate) fn highest_advertised(&self, origin: Origin) -> Option<u64> {
        self.advertised.get(&origin).copied()
    }

    /// Forgets the version that peers advertised for a writer, because none could supply the
    /// writes.
    pub(crate) fn forget_advertised(&mut self, origin: Origin) {
        self.advertised.remove(&origin);
    }

    /// The version ranges that are known to exist but are neither applied nor buffered.
    pub fn missing(&mut self, map: &Map) -> Vec<Wanted> {
        self.advertised
            .retain(|origin, upto| map.known(*origin) < *upto && !map.rejects_origin(*origin));
        let mut upto: BTreeMap<Origin, u64> = self.advertised.clone();
        for ((origin, version), _) in &self.waits {
            let advertised = upto.entry(*origin).or_default();
            *advertised = (*advertised).max(*version);
        }
        let mut missing = Vec::new();
        for (origin, upto) in upto {
            let mut known = map.known(origin);
            let from = known.saturating_add(1);
            for ((_, last), batch) in self.batches.range((origin, from)..=(origin, u64::MAX)) {
                if known >= upto {
                    break;
                }
                let hole = batch.after.min(upto);
                if known < hole {
                    missing.push(Wanted {
                        origin,
                        after: known,
                        upto: hole,
                    });
                }
                known = known.max(*last);
            }
            if known < upto {
                missing.push(Wanted {
                    origin,
                    after: known,
                    upto,
                });
            }
        }
        missing
    }

    /// The buffered batches that contain any of the wanted versions.
    pub fn holding(&self, wanted: Wanted) -> impl Iterator<Item = Run<'_>> {
        let from = wanted.after.saturating_add(1);
        self.batches
            .range((wanted.origin, from)..=(wanted.origin, u64::MAX))
            .take_while(move |(_, batch)| batch.after < wanted.upto)
            .map(|(id, batch)| batch.to_run(*id))
    }

    /// Whether a writer's latest early batches have at most one gap between them, and more would fit.
    /// They then take effect as soon as the versions before them arrive.
    pub(crate) fn is_buffering(&self, origin: Origin) -> bool {
        let latest = self.batches.range((origin, 0)..=(origin, u64::MAX)).rev();
        let early = latest
            .take(GAP_SAMPLE_BATCHES)
            .take_while(|(_, it)| it.waits_for.is_some());
        let pairs = early.clone().zip(early.skip(1));
        let gaps = pairs.filter(|((_, next), ((_, upto), _))| *upto < next.after);
        self.early_bytes < MAX_EARLY_BATCH_BYTES - MAX_EARLY_BATCH_BYTES / 8 && gaps.count() <= 1
    }

    /// Whether a range begins before an applied batch that is about to expire.
    pub(crate) fn has_expired(&self, wanted: Wanted) -> bool {
        let mut of_writer = self
            .batches
            .range((wanted.origin, 0)..=(wanted.origin, u64::MAX));
        of_writer.next().is_some_and(|(_, oldest)| {
            wanted.after < oldest.after
                && oldest.waits_for.is_none()
                && self.round.wrapping_sub(oldest.round) >= RECENT_BATCH_ROUNDS
        })
    }

    /// Whether the buffered batches contain exactly the wanted versions, and depend only on writers
    /// in the version vector of `map`, so that a peer can apply them.
    #[must_use]
    pub fn cover(&self, map: &Map, wanted: Wanted) -> bool {
        let mut covered = wanted.after;
        for batch in self.holding(wanted) {
            if batch.after > covered
                || batch.upto > wanted.upto
                || !map.has_logs_in_contexts(&batch)
            {
                return false;
            }
            covered = batch.upto.max(covered);
        }
        covered >= wanted.upto
    }

    /// The batch that ends at `upto`.
    #[must_use]
    pub(crate) fn get(&self, origin: Origin, upto: u64) -> Option<Run<'_>> {
        let id = (origin, upto);
        self.batches.get(&id).map(|batch| batch.to_run(id))
    }

    /// The bytes of the batch that ends at `upto`, which several messages can share.
    #[must_use]
    pub(crate) fn share(&self, origin: Origin, upto: u64) -> Option<Arc<[u8]>> {
        self.batches
            .get(&(origin, upto))
            .map(|batch| Arc::clone(&batch.writes))
    }

    /// The writer and last version of each applied batch, newest first.
    pub(crate) fn latest(&self) -> impl Iterator<Item = (Origin, u64)> {
        self.order.iter().rev().copied()
    }

    /// The id of the latest applied batch of the first writer that sorts after `after`.
    #[must_use]
    pub(crate) fn last_of_next(&self, after: Option<Origin>) -> Option<(Origin, u64)> {
        let applied =
            |(id, batch): (&BatchId, &RecentBatch)| batch.waits_for.is_none().then_some(*id);
        let from = after.map_or((MIN_ORIGIN, 0), |origin| (origin, u64::MAX));
        let rest = self
            .batches
            .range((Bound::Excluded(from), Bound::Unbounded));
        let (next, _) = rest.filter_map(applied).next()?;
        let of_next = self.batches.range((next, 0)..=(next, u64::MAX));
        of_next.filter_map(applied).next_back()
    }

    /// Whether any batch waits for a dependency.
    #[cfg(test)]
    pub(in crate::model::replica) fn has_early(&self) -> bool {
        !self.waits.is_empty()
    }

    /// The size of all batches, including overhead.
    #[cfg(test)]
    pub(in crate::model::replica) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The size of the batches that wait for a dependency.
    #[cfg(test)]
    pub(in crate::model::replica) const fn early_bytes(&self) -> usize {
        self.early_bytes
    }

    /// Starts a round: drops old batches and retries those that wait for a dependency, because the
    /// replica may have forgotten the writers that they wait for.
    ///
    /// Returns whether any batch from two rounds ago failed to arrive through the first push tree.
    /// Those from the last round may still do so.
    pub fn begin_round(&mut self, map: &mut Map) -> bool {
        let before = self.round.wrapping_sub(1);
        let missed_tree = |batch: &RecentBatch| batch.round == before && batch.missed_first_tree;
        let any_missed_tree = self.batches.values().any(missed_tree);
        self.round = self.round.wrapping_add(1);
        let old: Vec<BatchId> = self
            .batches
            .iter()
            .filter(|(_, batch)| {
                let max_age = if batch.waits_for.is_some() {
                    EARLY_BATCH_ROUNDS
                } else {
                    RECENT_BATCH_ROUNDS
                };
                self.round.wrapping_sub(batch.round) > max_age
            })
            .map(|(id, _)| *id)
            .collect();
        for (origin, upto) in old {
            let was_early = map.known(origin) < upto;
            self.drop_batch((origin, upto));
            // Its dependency never arrived. If nodes kept requesting the batch, they would fetch it
            // from each other forever.
            if was_early
                && self
                    .advertised
                    .get(&origin)
                    .is_some_and(|advertised| *advertised <= upto)
            {
                self.advertised.remove(&origin);
            }
        }
        self.order.retain(|id| self.batches.contains_key(id));
        if self.order.is_empty() {
            self.order = VecDeque::new();
        }
        self.release_all(map);
        any_missed_tree
    }

    /// Checks the invariants.
    #[cfg(test)]
    pub(in crate::model::replica) fn check(&self, map: &Map) {
        let size = |batch: &RecentBatch| size(&batch.writes, batch.waits_for.is_some());
        assert_eq!(self.bytes, self.batches.values().map(size).sum::<usize>());
        let early = self
            .batches
            .iter()
            .filter(|(_, batch)| batch.waits_for.is_some());
        let waits: BTreeSet<_> = early
            .clone()
            .map(|(id, batch)| (batch.waits_for.unwrap(), *id))
            .collect();
        assert_eq!(waits, self.waits);
        assert_eq!(
            self.early_bytes,
            early.map(|(_, batch)| size(batch)).sum::<usize>()
        );
        assert!(
            waits
                .iter()
                .all(|((origin, version), _)| map.known(*origin) < *version)
        );
        assert!(self.bytes <= MAX_RECENT_BATCH_BYTES);
    }
}

/// The memory usage of a batch, in bytes.
fn size(writes: &[u8], is_early: bool) -> usize {
    let extra = if is_early {
        EARLY_BATCH_OVERHEAD_BYTES
    } else {
        0
    };
    let batch = writes.len().saturating_add(BATCH_OVERHEAD_BYTES);
    batch.saturating_add(extra)
}

impl RecentBatch {
    fn to_run(&self, (origin, upto): BatchId) -> Run<'_> {
        Run {
            origin,
            after: self.after,
            upto,
            writes: &self.writes,
        }
    }
}
