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
//! - `bytes` is the size of all batches, at most [`MAX_RECENT_BATCH_BYTES`]; `early_bytes` that of the early
//!   ones.
//! - `order` lists every batch that is not early exactly once.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Bound;

use serde::{Deserialize, Serialize};

use super::delta_codec::EncodedItems;
use super::map::Map;
use super::push::{Pushed, Run};
use crate::base::codec;
use crate::base::identity::{Generation, NodeId};
use crate::base::origin::Origin;

/// The maximum size of all batches, including overhead: half a second's worth under a flood of
/// writes, and many seconds' worth under normal load.
const MAX_RECENT_BATCH_BYTES: usize = 1 << 20;

/// The maximum size of the early batches.
const MAX_EARLY_BATCH_BYTES: usize = MAX_RECENT_BATCH_BYTES >> 1;

/// The maximum number of origins for which advertised frontiers are tracked.
const MAX_ADVERTISED_ORIGINS: usize = 256;

/// The number of rounds for which an applied batch is kept: longer than a peer needs to detect the
/// loss and request it.
const RECENT_BATCH_ROUNDS: u32 = 5;

/// The number of rounds for which an early batch is kept. After that, a delta delivers its writes.
const EARLY_BATCH_ROUNDS: u32 = 16;

/// The memory overhead of a batch, in bytes.
const BATCH_OVERHEAD_BYTES: usize = 224;

/// The additional overhead of an early batch, including the state of its repair request.
const EARLY_BATCH_OVERHEAD_BYTES: usize = 160;

/// A batch's origin and last version.
type RunId = (Origin, u64);

/// The least origin in sort order.
const MIN_ORIGIN: Origin = Origin {
    id: NodeId::from_u64(0),
    generation: Generation::ZERO,
};

/// A version of an origin.
type Dot = (Origin, u64);

/// Recent write batches: early ones that wait for a dependency, and applied ones that peers may
/// request. Uses at most 1 MiB.
#[derive(Clone, Debug, Default)]
pub struct RecentRuns {
    runs: BTreeMap<RunId, RecentRun>,
    /// The applied batches, oldest first.
    order: VecDeque<RunId>,
    /// The dependency of each early batch.
    waits: BTreeSet<(Dot, RunId)>,
    /// Frontiers that peers have advertised and that are ahead of the local ones.
    told: BTreeMap<Origin, u64>,
    bytes: usize,
    early_bytes: usize,
    round: u32,
}

/// The bit of the first tree.
const FIRST_TREE: u8 = 1;

#[derive(Clone, Debug)]
struct RecentRun {
    after: u64,
    writes: Arc<[u8]>,
    /// A bit set of the push trees on which it has been forwarded.
    trees: u8,
    /// Whether it has yet to arrive through the first tree, on which every batch is sent.
    missed_first_tree: bool,
    /// The round in which it arrived.
    round: u32,
    waits_for: Option<Dot>,
}

/// The result of receiving a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Taken {
    /// The result of applying it.
    pub pushed: Pushed,
    /// Whether this is its first arrival on this tree, so that it may be forwarded.
    pub is_first: bool,
    /// Whether this is its first arrival by any route.
    pub is_new: bool,
}

/// A range of missing versions of one origin: `(after, upto]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wanted {
    /// The origin.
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

impl RecentRuns {
    /// Applies a valid batch and the batches that it unblocks, or buffers it if it is early. `tree`
    /// is the push tree on which it arrived.
    pub fn take(&mut self, map: &mut Map, run: &Run<'_>, tree: Option<u8>) -> Taken {
        let bit = tree.map_or(0, |tree| 1_u8.checked_shl(u32::from(tree)).unwrap_or(0));
        let id = (run.origin, run.upto);
        // The replica may have lost an applied batch, if its log was pruned and forgotten.
        let is_settled = map.known(run.origin) >= run.upto;
        if let Some(known) = self.runs.get_mut(&id)
            && known.after <= run.after
            && (is_settled || known.waits_for.is_some())
        {
            let is_first = known.trees & bit == 0 && bit != 0;
            known.trees |= bit;
            known.missed_first_tree &= bit != FIRST_TREE;
            let pushed = known.waits_for.map_or(Pushed::Known, |(origin, version)| {
                Pushed::Early(origin, version)
            });
            return Taken {
                pushed,
                is_first,
                is_new: false,
            };
        }
        let before = map.known(run.origin);
        let pushed = map.apply_push(run);
        let has_risen = map.known(run.origin) > before;
        let waits_for = match pushed {
            Pushed::Early(origin, version) => Some((origin, version)),
            Pushed::Applied | Pushed::Known => None,
            Pushed::Refused | Pushed::Own => {
                return Taken {
                    pushed,
                    is_first: false,
                    is_new: false,
                };
            }
        };
        let is_kept = self.keep(id, run.after, run.writes.into(), bit, waits_for);
        if has_risen {
            self.release(map, run.origin);
        }
        Taken {
            pushed,
            is_first: is_kept && bit != 0,
            is_new: is_kept && pushed != Pushed::Known,
        }
    }

    /// Marks a batch as forwarded on a tree on which it did not arrive.
    pub fn note_served(&mut self, origin: Origin, upto: u64, tree: u8) {
        if let Some(run) = self.runs.get_mut(&(origin, upto)) {
            run.trees |= 1_u8.checked_shl(u32::from(tree)).unwrap_or(0);
        }
    }

    /// Stores a locally written batch. Returns its bytes, which several messages can share.
    pub fn keep_own(&mut self, run: &Run<'_>) -> Arc<[u8]> {
        let writes: Arc<[u8]> = run.writes.into();
        let id = (run.origin, run.upto);
        self.keep(id, run.after, Arc::clone(&writes), u8::MAX, None);
        writes
    }

    /// Stores a batch, evicting the oldest applied ones if necessary. Returns whether it fit.
    fn keep(
        &mut self,
        id: RunId,
        after: u64,
        writes: Arc<[u8]>,
        trees: u8,
        waits_for: Option<Dot>,
    ) -> bool {
        if self.runs.contains_key(&id) {
            // A longer batch with the same last version replaces it.
            self.order.retain(|other| *other != id);
            self.drop_run(id);
        }
        let is_early = waits_for.is_some();
        let size = size(&writes, is_early);
        if is_early && self.early_bytes.saturating_add(size) > MAX_EARLY_BATCH_BYTES {
            return false;
        }
        while self.bytes.saturating_add(size) > MAX_RECENT_BATCH_BYTES {
            let Some(oldest) = self.order.pop_front() else {
                return false;
            };
            self.drop_run(oldest);
        }
        match waits_for {
            Some(dot) => {
                self.waits.insert((dot, id));
                self.early_bytes = self.early_bytes.saturating_add(size);
            }
            None => self.order.push_back(id),
        }
        self.bytes = self.bytes.saturating_add(size);
        let run = RecentRun {
            after,
            writes,
            trees,
            missed_first_tree: trees & FIRST_TREE == 0,
            round: self.round,
            waits_for,
        };
        self.runs.insert(id, run);
        true
    }

    fn drop_run(&mut self, id: RunId) {
        let Some(run) = self.runs.remove(&id) else {
            return;
        };
        let size = size(&run.writes, run.waits_for.is_some());
        self.bytes = self.bytes.saturating_sub(size);
        if let Some(dot) = run.waits_for {
            self.waits.remove(&(dot, id));
            self.early_bytes = self.early_bytes.saturating_sub(size);
        }
    }

    /// Applies, transitively, the batches that were waiting for an origin's frontier to advance.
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
    fn first_waiting(&self, origin: Origin, upto: u64) -> Option<RunId> {
        let next = self.waits.range(((origin, 0), (MIN_ORIGIN, 0))..).next();
        let (dot, id) = *next?;
        (dot <= (origin, upto)).then_some(id)
    }

    /// Retries an early batch. Returns whether any of it was applied. A remainder that is still
    /// early waits for its next dependency.
    fn retry_early(&mut self, map: &mut Map, id: RunId) -> bool {
        let Some(run) = self.runs.get_mut(&id) else {
            debug_assert!(false, "a run that waits is kept");
            return false;
        };
        if let Some(dot) = run.waits_for.take() {
            self.waits.remove(&(dot, id));
        }
        let before = map.known(id.0);
        let pushed = map.apply_push(&run.to_run(id));
        if let Pushed::Early(origin, version) = pushed {
            run.waits_for = Some((origin, version));
            self.waits.insert(((origin, version), id));
        } else {
            let size = size(&run.writes, true);
            self.early_bytes = self.early_bytes.saturating_sub(size);
            self.bytes = self.bytes.saturating_sub(EARLY_BATCH_OVERHEAD_BYTES);
            self.order.push_back(id);
        }
        map.known(id.0) > before
    }

    /// Retries all early batches. Call this after any other change to the replica, such as a delta.
    pub fn release_all(&mut self, map: &mut Map) {
        let waiting: Vec<RunId> = self.waits.iter().map(|(_, id)| *id).collect();
        for id in waiting {
            // An earlier retry may have released it.
            if self
                .runs
                .get(&id)
                .is_some_and(|run| run.waits_for.is_some())
                && self.retry_early(map, id)
            {
                self.release(map, id.0);
            }
        }
    }

    /// Records a frontier that a peer has advertised. Returns whether this replica lacks writes
    /// below it.
    pub fn note_told(&mut self, map: &Map, origin: Origin, upto: u64) -> bool {
        if map.known(origin) >= upto || origin == map.own() || map.rejects_origin(origin) {
            return false;
        }
        if self.told.len() >= MAX_ADVERTISED_ORIGINS && !self.told.contains_key(&origin) {
            return false;
        }
        let told = self.told.entry(origin).or_default();
        *told = upto.max(*told);
        !self.runs.contains_key(&(origin, upto))
    }

    /// Forgets an origin's advertised frontier, because no peer could supply the writes.
    pub fn forget_told(&mut self, origin: Origin) {
        self.told.remove(&origin);
    }

    /// The version ranges that are known to exist but are neither applied nor buffered.
    pub fn missing(&mut self, map: &Map) -> Vec<Wanted> {
        self.told
            .retain(|origin, upto| map.known(*origin) < *upto && !map.rejects_origin(*origin));
        let mut upto: BTreeMap<Origin, u64> = self.told.clone();
        for ((origin, version), _) in &self.waits {
            let told = upto.entry(*origin).or_default();
            *told = (*told).max(*version);
        }
        let mut missing = Vec::new();
        for (origin, upto) in upto {
            let mut known = map.known(origin);
            let from = known.saturating_add(1);
            for ((_, last), run) in self.runs.range((origin, from)..=(origin, u64::MAX)) {
                if known >= upto {
                    break;
                }
                let hole = run.after.min(upto);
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

    /// The batches that overlap a range.
    pub fn holding(&self, wanted: Wanted) -> impl Iterator<Item = Run<'_>> {
        let from = wanted.after.saturating_add(1);
        self.runs
            .range((wanted.origin, from)..=(wanted.origin, u64::MAX))
            .take_while(move |(_, run)| run.after < wanted.upto)
            .map(|(id, run)| run.to_run(*id))
    }

    /// Whether the batches cover a range exactly, and their contexts name only origins in the
    /// version vector of `map`, so that a peer can apply them.
    #[must_use]
    pub fn cover(&self, map: &Map, wanted: Wanted) -> bool {
        let mut covered = wanted.after;
        for run in self.holding(wanted) {
            if run.after > covered || run.upto > wanted.upto || !map.has_logs_in_contexts(&run) {
                return false;
            }
            covered = run.upto.max(covered);
        }
        covered >= wanted.upto
    }

    /// The batch that ends at `upto`.
    #[must_use]
    pub fn get(&self, origin: Origin, upto: u64) -> Option<Run<'_>> {
        let id = (origin, upto);
        self.runs.get(&id).map(|run| run.to_run(id))
    }

    /// The bytes of the batch that ends at `upto`, which several messages can share.
    #[must_use]
    pub fn share(&self, origin: Origin, upto: u64) -> Option<Arc<[u8]>> {
        self.runs
            .get(&(origin, upto))
            .map(|run| Arc::clone(&run.writes))
    }

    /// The origin and last version of each applied batch, newest first.
    pub fn latest(&self) -> impl Iterator<Item = (Origin, u64)> {
        self.order.iter().rev().copied()
    }

    /// The origin and last version of the last applied batch of the next origin after `after`.
    #[must_use]
    pub fn last_of_next(&self, after: Option<Origin>) -> Option<(Origin, u64)> {
        let applied = |(id, run): (&RunId, &RecentRun)| run.waits_for.is_none().then_some(*id);
        let from = after.map_or((MIN_ORIGIN, 0), |origin| (origin, u64::MAX));
        let rest = self.runs.range((Bound::Excluded(from), Bound::Unbounded));
        let (next, _) = rest.filter_map(applied).next()?;
        let of_next = self.runs.range((next, 0)..=(next, u64::MAX));
        of_next.filter_map(applied).next_back()
    }

    /// Whether any batch is early.
    #[cfg(test)]
    pub(super) fn has_early(&self) -> bool {
        !self.waits.is_empty()
    }

    /// The size of all batches, including overhead.
    #[cfg(test)]
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The size of the early batches.
    #[cfg(test)]
    pub(super) const fn early_bytes(&self) -> usize {
        self.early_bytes
    }

    /// Starts a round: drops old batches and retries early ones, because the replica may have
    /// forgotten the origins that they wait for.
    ///
    /// Returns whether any batch from two rounds ago failed to arrive through the first tree. Those
    /// from the last round may still do so.
    pub fn begin_round(&mut self, map: &mut Map) -> bool {
        let before = self.round.wrapping_sub(1);
        let astray = |run: &RecentRun| run.round == before && run.missed_first_tree;
        let have_strayed = self.runs.values().any(astray);
        self.round = self.round.wrapping_add(1);
        let old: Vec<RunId> = self
            .runs
            .iter()
            .filter(|(_, run)| {
                let stays = if run.waits_for.is_some() {
                    EARLY_BATCH_ROUNDS
                } else {
                    RECENT_BATCH_ROUNDS
                };
                self.round.wrapping_sub(run.round) > stays
            })
            .map(|(id, _)| *id)
            .collect();
        for (origin, upto) in old {
            let was_early = map.known(origin) < upto;
            self.drop_run((origin, upto));
            // Its dependency never arrived. If nodes kept requesting the batch, they would fetch it
            // from each other forever.
            if was_early && self.told.get(&origin).is_some_and(|told| *told <= upto) {
                self.told.remove(&origin);
            }
        }
        self.order.retain(|id| self.runs.contains_key(id));
        if self.order.is_empty() {
            self.order = VecDeque::new();
        }
        self.release_all(map);
        have_strayed
    }

    /// Checks the invariants.
    #[cfg(test)]
    pub(super) fn check(&self, map: &Map) {
        let size = |run: &RecentRun| size(&run.writes, run.waits_for.is_some());
        assert_eq!(self.bytes, self.runs.values().map(size).sum::<usize>());
        let early = self.runs.iter().filter(|(_, run)| run.waits_for.is_some());
        let waits: BTreeSet<_> = early
            .clone()
            .map(|(id, run)| (run.waits_for.unwrap(), *id))
            .collect();
        assert_eq!(waits, self.waits);
        assert_eq!(
            self.early_bytes,
            early.map(|(_, run)| size(run)).sum::<usize>()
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
    let beside = if is_early {
        EARLY_BATCH_OVERHEAD_BYTES
    } else {
        0
    };
    let run = writes.len().saturating_add(BATCH_OVERHEAD_BYTES);
    run.saturating_add(beside)
}

impl RecentRun {
    fn to_run(&self, (origin, upto): RunId) -> Run<'_> {
        Run {
            origin,
            after: self.after,
            upto,
            writes: &self.writes,
        }
    }
}
