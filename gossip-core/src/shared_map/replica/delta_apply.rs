//! How a whole delta takes effect: dropped writes, new writes, frontiers, floors and the prune stamp
//! together.
//!
//! A merge runs in [steps](super::work), and changes what readers and the store see in exactly one:
//!
//! 1. *Prepare.* New writes enter the [slab](super::slab) hidden, and writes to drop are marked doomed.
//!    Local writes go on against the visible version, so they are concurrent with the delta.
//! 2. *Commit.* The slab switches versions, the version vector rises, and the change events and store
//!    records of the delta are released. O(logs + capacity of the change queue).
//! 3. *Sweep.* The writes that are now hidden are freed.
//!
//! An aborted merge skips the commit, so the sweep frees the new writes instead.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::Map;
use super::apply_order::Applied;
use super::budget::{Budget, LOOKUP, SCAN, write_cost};
use super::chunk::ChunkEnd;
use super::delta_changes::{DeltaChanges, Effect};
use super::delta_receiver::ChunkOutcome;
use super::key_index::KeyPlace;
use super::live_set::{LiveSet, LiveSetPart};
use super::logs::{LogSlot, Origin, OriginLog};
use super::paged::Paged;
use super::reopen::OwnLog;
use super::slab::WriteSlot;
use super::write::Write;
use crate::hlc::Stamp;
use crate::identity::Generation;

/// A delta of which everything has arrived.
#[derive(Clone, Debug, Default)]
pub(super) struct ReceivedDelta {
    /// Whether the sender told its live set.
    pub(super) has_live_set: bool,
    pub(super) live_set: Paged<LiveSetPart>,
    pub(super) writes: Paged<(Origin, Box<[u8]>)>,
    pub(super) claims: BTreeMap<Origin, Claim>,
    pub(super) prune_stamp: Generation,
    /// Bytes of the writes.
    pub(super) bytes: usize,
}

impl ReceivedDelta {
    /// Frees what grows with the map. Returns whether all of that is freed.
    pub(super) fn free(&mut self, budget: &mut Budget) -> bool {
        budget.free(|| self.writes.pop()) && budget.free(|| self.live_set.pop())
    }
}

/// How far a delta claims to tell an origin.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim {
    pub(super) frontier: u64,
    pub(super) floor: u64,
}

/// What a merge does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    IndexLiveSet,
    /// Dooms the writes that the live set does not list, from this slot on.
    DoomUnlisted(WriteSlot),
    InsertWrites,
    Sweep,
}

/// A delta that is being merged.
#[derive(Clone, Debug)]
pub(super) struct Merge {
    phase: Phase,
    /// What is left of the delta.
    delta: ReceivedDelta,
    end: ChunkEnd,
    /// The most bytes of writes with a value that the merge may grow the map to.
    limit: usize,
    /// As in [`ChunkOutcome::Applied`].
    latest: Stamp,
    /// Empty if the delta has none.
    live_set: LiveSet,
    /// How far the own log was known at the start. The delta cannot have seen later local writes.
    own_known: u64,
    /// The latest position in the apply order at the start.
    position: u64,
    /// The logs whose frontiers rise. The merge [holds](super::logs::Logs::hold) each once, and those
    /// that are new stay unlisted until the commit.
    rising: BTreeMap<Origin, LogSlot>,
    /// The floors that rise because writes are dropped.
    floors: BTreeMap<LogSlot, u64>,
    changes: DeltaChanges,
    /// How many writes were new.
    merged: u64,
    is_contested: bool,
    /// The replica takes over the effects of a log that it does not keep.
    owes_marker: bool,
    dropped_any: bool,
}

impl Merge {
    /// Whether the sender may have pruned and forgotten an origin.
    fn is_forgotten(&self, origin: Origin) -> bool {
        let live_set = &self.live_set;
        let is_unknown = !live_set.has_log(origin) && live_set.pruned_upto(origin) == 0;
        self.delta.has_live_set && is_unknown && origin.generation <= self.delta.prune_stamp
    }

    /// Whether the sender has pruned an origin at or above this version.
    fn is_pruned(&self, origin: Origin, version: u64) -> bool {
        let live_set = &self.live_set;
        self.delta.has_live_set
            && !live_set.has_log(origin)
            && version <= live_set.pruned_upto(origin)
    }

    /// Whether the merge holds a log.
    #[cfg(test)]
    pub(super) fn holds(&self, origin: Origin) -> bool {
        self.rising.contains_key(&origin)
    }

    fn raise_floor(&mut self, log: LogSlot, version: u64) {
        let floor = self.floors.entry(log).or_default();
        *floor = version.max(*floor);
    }
}

impl Map {
    /// Whether a delta was made for a replica that knew nothing, so that it has no live set, and this
    /// replica has learned something since and would need one.
    pub(super) fn has_outgrown(&self, delta: &ReceivedDelta) -> bool {
        let is_below = |(origin, claim): (&Origin, &Claim)| self.frontier(*origin) < claim.floor;
        !delta.has_live_set && self.writes() > 0 && delta.claims.iter().any(is_below)
    }

    /// Starts to merge a delta. [`Map::work`] does the steps. `limit` is [`ApplyLimits::bytes`].
    ///
    /// [`ApplyLimits::bytes`]: super::ApplyLimits::bytes
    pub(super) fn begin_merge(
        &mut self,
        delta: ReceivedDelta,
        latest: Stamp,
        end: ChunkEnd,
        limit: usize,
    ) {
        debug_assert!(!self.is_busy(), "a busy replica accepts no chunk");
        self.merge = Some(Box::new(Merge {
            phase: Phase::IndexLiveSet,
            delta,
            end,
            limit,
            latest,
            live_set: LiveSet::default(),
            own_known: self.known(self.own),
            position: self.apply_order.latest(),
            rising: BTreeMap::new(),
            floors: BTreeMap::new(),
            changes: DeltaChanges::default(),
            merged: 0,
            is_contested: false,
            owes_marker: false,
            dropped_any: false,
        }));
    }

    /// Continues the merge, if there is one. Returns the outcome in the step that decides it.
    pub(super) fn continue_merge(&mut self, budget: &mut Budget) -> Option<ChunkOutcome> {
        let mut merge = self.merge.take()?;
        let mut outcome = None;
        while budget.is_left() {
            match merge.phase {
                Phase::IndexLiveSet => match merge.delta.live_set.pop() {
                    Some(part) if merge.delta.has_live_set => merge.live_set.add(&part, budget),
                    // Only a forged delta has parts of a live set without a number.
                    Some(_) => budget.spend(LOOKUP),
                    None => self.accept_claims(&mut merge),
                },
                Phase::DoomUnlisted(slot) if slot < self.slab.end() => {
                    merge.phase = Phase::DoomUnlisted(slot.saturating_add(1));
                    self.doom_if_unlisted(&mut merge, slot, budget);
                }
                Phase::DoomUnlisted(_) => merge.phase = Phase::InsertWrites,
                Phase::InsertWrites => match merge.delta.writes.pop() {
                    Some((origin, bytes)) => {
                        budget.spend(write_cost(bytes.len()));
                        self.insert_hidden(&mut merge, origin, bytes);
                    }
                    None if self.would_overflow(merge.limit) => {
                        self.abort(&mut merge);
                        outcome = Some(ChunkOutcome::TooLarge);
                    }
                    None => outcome = Some(self.commit(&mut merge)),
                },
                Phase::Sweep => {
                    if self.free_hidden(&mut merge, budget) {
                        return outcome;
                    }
                }
            }
        }
        self.merge = Some(merge);
        outcome
    }

    /// Abandons the merge, unless it has committed. A delta is made for one own log.
    pub(super) fn abort_merge(&mut self) {
        if let Some(mut merge) = self.merge.take() {
            if merge.phase != Phase::Sweep {
                self.abort(&mut merge);
            }
            self.merge = Some(merge);
        }
    }

    fn abort(&mut self, merge: &mut Merge) {
        merge.phase = Phase::Sweep;
        for log in core::mem::take(&mut merge.rising).into_values() {
            self.logs.release(log);
        }
        self.slab.abort();
        self.doomed_keys = 0;
    }

    /// Whether the commit would grow the values beyond `limit`. A delta that deletes or replaces at least
    /// as much as it adds is accepted at any size, so an overfull map can shrink. Tombstones do not
    /// count, since a full map collects them at once.
    fn would_overflow(&self, limit: usize) -> bool {
        let now = self.bytes().saturating_sub(self.dead_bytes());
        self.slab.next_value_bytes() > limit.max(now)
    }

    /// Decides which claims count, and finds a log for each that raises a frontier.
    fn accept_claims(&mut self, merge: &mut Merge) {
        let own = self.own;
        let mut claims = core::mem::take(&mut merge.delta.claims);
        // A peer that knows more of the own log than this replica has written, even if only that nothing
        // of it lives, knows it from another process.
        let claimed = claims.get(&own).map_or(0, |own| own.frontier);
        let listed = merge.live_set.known(own);
        merge.is_contested = merge.own_known < claimed.max(listed);
        // What a refused log has replaced is dead at the peer and may live at others. This replica takes
        // over the first without the second, so it owes a marker.
        let is_refused = |origin: Origin| self.refuses(origin) || merge.is_forgotten(origin);
        let owes_marker = claims.keys().any(|origin| is_refused(*origin));
        claims.retain(|origin, claim| {
            // The sender may have pruned a log after it sent the claim.
            let is_gone = merge.is_pruned(*origin, claim.frontier.max(self.frontier(*origin)));
            *origin != own
                && !is_refused(*origin)
                && !self.is_pruned(*origin, claim.frontier)
                && !is_gone
        });
        merge.owes_marker = owes_marker;
        for (origin, claim) in &mut claims {
            if claim.frontier <= self.known(*origin) {
                continue;
            }
            claim.floor = claim.floor.max(merge.live_set.pruned_upto(*origin));
            let listed = self.logs.slot(*origin).inspect(|log| self.logs.hold(*log));
            if let Some(log) = listed.or_else(|| self.logs.reserve(*origin)) {
                merge.rising.insert(*origin, log);
            }
        }
        merge.delta.claims = claims;
        merge.phase = match merge.delta.has_live_set {
            true => Phase::DoomUnlisted(0),
            false => Phase::InsertWrites,
        };
    }

    /// Dooms the write in a slot if the peer knew it and does not list it, or has forgotten its log.
    /// Leaves the own log alone if it is contested.
    fn doom_if_unlisted(&mut self, merge: &mut Merge, slot: WriteSlot, budget: &mut Budget) {
        budget.spend(SCAN);
        let Some(held) = self.slab.get(slot) else {
            return;
        };
        let Some(origin) = self.origin_of(held) else {
            return;
        };
        budget.spend(LOOKUP);
        if merge.is_contested && origin == self.own {
            return;
        }
        if !merge.live_set.is_dead(origin, held.version) {
            if origin == self.own || !merge.is_forgotten(origin) {
                return;
            }
            merge.changes.note_lost(self, origin, &held.write());
        }
        budget.spend(write_cost(0));
        // Nothing here says any more what the write had replaced, so it counts as collected.
        merge.raise_floor(held.log, held.version);
        merge.dropped_any = true;
        let Ok(place) = self.key_index.find(&self.slab, held.key()) else {
            debug_assert!(false, "the key of a held write is in the index");
            return;
        };
        let first = self.key_index.first(place);
        merge.changes.note(self, first, slot, Effect::Drops);
        self.drop_at_commit(place, slot);
        if self.slab.next_siblings(first).next().is_none() {
            self.doomed_keys = self.doomed_keys.saturating_add(1);
        }
        self.note_if_hiding_next(first);
    }

    /// Removes a write from the next version.
    fn drop_at_commit(&mut self, place: KeyPlace, slot: WriteSlot) {
        self.stage_removal(slot);
        if self.slab.is_hidden(slot) {
            self.unlink(place, slot);
        } else {
            self.slab.doom(slot);
        }
    }

    /// Adds a write of the delta to the next version, if it is new and within the claims.
    fn insert_hidden(&mut self, merge: &mut Merge, origin: Origin, bytes: Box<[u8]>) -> Option<()> {
        let write = postcard::from_bytes::<Write<'_>>(&bytes).ok();
        debug_assert!(write.is_some(), "the receiver has decoded every write");
        let (write, log) = (write?, *merge.rising.get(&origin)?);
        let (version, claimed) = (write.version, merge.delta.claims.get(&origin)?.frontier);
        let is_news = version > self.known(origin) && version <= claimed;
        let is_dead = merge.live_set.is_dead(origin, version);
        if !is_news || is_dead {
            return None;
        }
        merge.merged = merge.merged.saturating_add(1);
        let place = self.key_index.find(&self.slab, write.key);
        let mut replaced = None;
        if let Ok(place) = place {
            let first = self.key_index.first(place);
            // Only a contested log has versions that the peer's contexts name and this replica wrote
            // during the merge. Those are other writes.
            let siblings = self.slab.next_siblings(first).filter(|(_, held)| {
                held.version <= merge.own_known || self.origin_of(held) != Some(self.own)
            });
            replaced = Some(self.replaced_by((origin, log), &write, siblings, None)?);
            if self.slab.next_siblings(first).next().is_none() {
                self.doomed_keys = self.doomed_keys.saturating_sub(1);
            }
        }
        let slot = self.hold(place, log, bytes)?;
        self.slab.hide(slot);
        self.stage_write(slot);
        merge.changes.note(self, slot, slot, Effect::Inserts);
        if let (Ok(place), Some(replaced)) = (place, replaced) {
            for slot in replaced.slots {
                self.drop_at_commit(place, slot);
            }
            for (log, version) in replaced.collected {
                merge.raise_floor(log, version);
            }
            self.note_if_hiding_next(slot);
        } else {
            self.hidden_keys = self.hidden_keys.saturating_add(1);
        }
        self.append_applied(Applied::Write(slot));
        Some(())
    }

    /// Keeps the key counts right before a visible write joins the writes from `first` on.
    pub(super) fn count_revived_key(&mut self, first: WriteSlot) {
        if self.hidden_keys > 0 && self.slab.siblings(first).next().is_none() {
            self.hidden_keys = self.hidden_keys.saturating_sub(1);
        }
        if self.doomed_keys > 0 && self.slab.next_siblings(first).next().is_none() {
            self.doomed_keys = self.doomed_keys.saturating_sub(1);
        }
    }

    /// Makes the delta take effect.
    fn commit(&mut self, merge: &mut Merge) -> ChunkOutcome {
        let before = self.summary();
        merge.phase = Phase::Sweep;
        self.commit_staged();
        self.commit_slab(core::mem::take(&mut merge.changes));
        self.hidden_keys = core::mem::take(&mut self.doomed_keys);
        self.merged = self.merged.saturating_add(merge.merged);
        // What a delta leaves out as dead was never here, so it is not noted when it dies.
        self.unnoted = self.unnoted.saturating_add(1);
        for (origin, log) in core::mem::take(&mut merge.rising) {
            if self.logs.slot(origin).is_none() {
                self.logs.list(log);
                self.unprune(origin, log);
            }
            self.logs.mark(log, merge.position);
            self.logs.release(log);
        }
        for (log, version) in core::mem::take(&mut merge.floors) {
            self.note_collected(log, version);
        }
        let mut standing = self.remove_unlisted_logs(merge);
        if merge.is_contested {
            standing = OwnLog::Contested;
        }
        self.raise_claimed(&merge.delta.claims, merge.delta.prune_stamp);
        self.owes_marker |= merge.owes_marker && (merge.dropped_any || self.summary() != before);
        if self.owes_marker && standing == OwnLog::Sound {
            if self.is_outdated() {
                standing = OwnLog::Pruned;
            } else {
                self.write_prune_marker();
            }
        }
        self.is_synced |= merge.end == ChunkEnd::Synced;
        ChunkOutcome::Applied {
            latest: merge.latest,
            own: standing,
        }
    }

    /// Takes out of the vector the logs that have left the peer's. Returns how the own log stands.
    fn remove_unlisted_logs(&mut self, merge: &mut Merge) -> OwnLog {
        let mut standing = OwnLog::Sound;
        if !merge.delta.has_live_set {
            return standing;
        }
        let (own, is_contested) = (self.own, merge.is_contested);
        let is_spared = |origin: Origin| is_contested && origin == own;
        let is_gone = |log: &&OriginLog| {
            merge.is_forgotten(log.origin) || merge.is_pruned(log.origin, log.frontier)
        };
        let gone: Vec<Origin> = (self.logs.iter())
            .filter(is_gone)
            .map(|log| log.origin)
            .filter(|origin| !is_spared(*origin) && !merge.delta.claims.contains_key(origin))
            .collect();
        merge.dropped_any |= !gone.is_empty();
        for origin in gone {
            if !merge.is_forgotten(origin) {
                self.prune_log(origin);
            } else if origin == own {
                standing = OwnLog::Pruned;
            } else {
                merge.owes_marker = true;
                self.remove_log(origin);
            }
        }
        for (origin, upto) in merge.live_set.pruned_origins() {
            // This replica may have forgotten a later record of a refused origin. With the peer's, it
            // would accept the versions in between again, although they are dead.
            if self.logs.slot(origin).is_none() && !is_spared(origin) && !self.refuses(origin) {
                self.pruned_origins.insert(origin, upto);
            }
        }
        standing
    }

    /// Raises frontiers, floors and the prune stamp to what a delta claims.
    fn raise_claimed(&mut self, claims: &BTreeMap<Origin, Claim>, prune_stamp: Generation) {
        let mut collected = false;
        for (origin, claim) in claims {
            if let Some(log) = self.logs.slot(*origin) {
                self.raise(log, claim.frontier);
                let floor = claim.floor.min(claim.frontier);
                collected |= self.logs.raise_floor(log, floor);
            }
        }
        collected |= self.pruned_origins.raise(prune_stamp);
        if collected {
            self.begin_epoch();
        }
    }

    /// Frees hidden writes and the rest of the merge. Returns whether everything is freed.
    fn free_hidden(&mut self, merge: &mut Merge, budget: &mut Budget) -> bool {
        while let Some(slot) = self.slab.first_hidden() {
            if !budget.is_left() {
                return false;
            }
            budget.spend(write_cost(0));
            let key = self.slab.get(slot).map(|held| held.key());
            let Some(Ok(place)) = key.map(|key| self.key_index.find(&self.slab, key)) else {
                debug_assert!(false, "the key of a held write is in the index");
                return true;
            };
            if self.unlink(place, slot) {
                self.hidden_keys = self.hidden_keys.saturating_sub(1);
            }
        }
        merge.delta.free(budget) && merge.live_set.free(budget) && self.free_staged(budget)
    }
}
