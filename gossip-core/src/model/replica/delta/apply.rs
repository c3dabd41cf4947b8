//! Merging a complete delta: drops, new writes, frontiers, GC watermarks and the prune stamp take
//! effect atomically.
//!
//! A merge runs in [steps](super::super::work), exactly one of which is visible to readers and the
//! store:
//!
//! 1. *Prepare.* New writes enter the [slab](super::super::storage::slab) hidden, and writes to drop are marked
//!    doomed. Local writes apply to the visible version, so they are concurrent with the delta.
//! 2. *Commit.* The slab switches versions, the version vector advances, and the delta's change
//!    events and store records are released. O(logs + capacity of the change queue).
//! 3. *Sweep.* The writes that are now hidden are freed, and the deaths are
//!    [recorded](super::died) for the deltas that this replica is sending.
//!
//! An aborted merge skips the commit, so the sweep frees the new writes instead.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::chunk::ChunkEnd;
use super::died::{DeadRun, StagedDeaths};
use super::live_set::LiveSet;
use super::merge::{DeltaChanges, DeltaFrontier, Effect, Merge, MergePhase, ReceivedDelta};
use super::receiver::ChunkOutcome;
use crate::base::fingerprint::CHECKS_LOGS;
use crate::base::hlc::Stamp;
use crate::base::identity::Generation;
use crate::base::origin::Origin;
use crate::model::replica::budget::{
    Budget, LOOKUP_COST, SCAN_COST, UNCOPIED_WRITE_COST, free_cost, write_cost,
};
use crate::model::replica::local::own_log::{OwnLog, Rewrite};
use crate::model::replica::map::Map;
use crate::model::replica::storage::apply_order::Applied;
use crate::model::replica::storage::key_index::KeyPosition;
use crate::model::replica::storage::logs::OriginLog;
use crate::model::replica::storage::slab::WriteSlot;
use crate::model::replica::write::Write;

impl Map {
    /// Whether a delta must be rejected because it does not list the sender's live versions. It was
    /// built for an empty replica, but this one has since gained writes, which the sender may have
    /// deleted and garbage-collected.
    pub(super) fn has_outgrown(&self, delta: &ReceivedDelta) -> bool {
        let is_below =
            |(origin, received): (&Origin, &DeltaFrontier)| self.frontier(*origin) < received.floor;
        !delta.has_live_set && self.writes() > 0 && delta.frontiers.iter().any(is_below)
    }

    /// Starts merging a delta. [`Map::work`] runs the steps. `limit` is the size to which the map's
    /// values may grow: see [`ApplyLimits::bytes`].
    ///
    /// [`ApplyLimits::bytes`]: super::super::ApplyLimits::bytes
    pub(in crate::model::replica) fn begin_merge(
        &mut self,
        delta: ReceivedDelta,
        latest: Stamp,
        end: ChunkEnd,
        limit: usize,
    ) {
        debug_assert!(!self.is_busy(), "a busy replica accepts no chunk");
        self.watches.begin_delta();
        self.section_watches.begin_delta();
        self.merge = Some(Box::new(Merge {
            phase: MergePhase::IndexLiveSet,
            delta,
            end,
            limit,
            latest,
            live_set: LiveSet::default(),
            own_known: self.known(self.own),
            position: self.apply_order.latest(),
            rising: BTreeMap::new(),
            tips: Vec::new(),
            rescued: Vec::new(),
            gc_watermarks: BTreeMap::new(),
            deaths: StagedDeaths::new(self.writes()),
            records_deaths: false,
            changes: DeltaChanges::default(),
            merged: 0,
            is_contested: false,
            owes_marker: false,
            dropped_any: false,
        }));
    }

    /// Continues the merge, if there is one. Returns the outcome in the step that decides it.
    pub(in crate::model::replica) fn continue_merge(
        &mut self,
        budget: &mut Budget,
    ) -> Option<ChunkOutcome> {
        let mut merge = self.merge.take()?;
        let mut outcome = None;
        while budget.has_remaining() {
            match merge.phase {
                MergePhase::IndexLiveSet => match merge.delta.live_set.pop() {
                    Some(part) if merge.delta.has_live_set => merge.live_set.add(&part, budget),
                    // Only a forged delta has live set parts but no live set number.
                    Some(_) => budget.spend(LOOKUP_COST),
                    None => {
                        self.accept_frontiers(&mut merge);
                        outcome = self.abort_if_forked(&mut merge);
                    }
                },
                MergePhase::DoomUnlisted(slot) if slot < self.writes.end() => {
                    merge.phase = MergePhase::DoomUnlisted(slot.saturating_add(1));
                    self.doom_if_unlisted(&mut merge, slot, budget);
                }
                MergePhase::DoomUnlisted(_) => merge.phase = MergePhase::InsertWrites,
                MergePhase::InsertWrites => match merge.delta.writes.pop() {
                    Some((origin, bytes)) => {
                        merge.delta.prefetch();
                        budget.spend(match self.unstored.is_tracking() {
                            true => write_cost(bytes.len()),
                            false => UNCOPIED_WRITE_COST,
                        });
                        self.insert_hidden(&mut merge, origin, bytes);
                    }
                    None if self.would_overflow(merge.limit) => {
                        self.abort(&mut merge);
                        outcome = Some(ChunkOutcome::TooLarge);
                    }
                    None => outcome = Some(self.commit(&mut merge)),
                },
                MergePhase::Sweep => {
                    if self.record_deaths(&mut merge, budget)
                        && self.free_hidden(&mut merge, budget)
                    {
                        return outcome;
                    }
                }
            }
        }
        self.merge = Some(merge);
        outcome
    }

    /// Abandons the merge unless it has committed. A delta is valid only for the generation of this
    /// node for which it was built.
    pub(in crate::model::replica) fn abort_merge(&mut self) {
        if let Some(mut merge) = self.merge.take() {
            if merge.phase != MergePhase::Sweep {
                self.abort(&mut merge);
            }
            self.merge = Some(merge);
        }
    }

    fn abort(&mut self, merge: &mut Merge) {
        merge.phase = MergePhase::Sweep;
        for log in core::mem::take(&mut merge.rising).into_values() {
            self.logs.release(log);
        }
        self.writes.abort();
    }

    /// Abandons a delta from the other branch of the own log. Its contexts and its live set would
    /// drop the local writes that have the same versions.
    fn abort_if_forked(&mut self, merge: &mut Merge) -> Option<ChunkOutcome> {
        let is_forked = merge.is_contested && self.frontier(self.own) > 0;
        if !is_forked || self.tail(self.own).is_none() {
            return None;
        }
        self.abort(merge);
        Some(ChunkOutcome::Applied {
            latest: merge.latest,
            own: OwnLog::Contested,
        })
    }

    /// Whether the commit would grow the values beyond `limit`. A delta that deletes or replaces at
    /// least as much as it adds is accepted at any size, so an overfull map can shrink. Tombstones
    /// do not count, because a full map collects them immediately.
    fn would_overflow(&self, limit: usize) -> bool {
        let now = self.bytes().saturating_sub(self.dead_bytes());
        self.writes.next_value_bytes() > limit.max(now)
    }

    /// Removes from the delta this replica's own log and the logs that either side has pruned.
    /// Finds or reserves a local log for each remaining one that has new versions, and starts the
    /// next phase.
    fn accept_frontiers(&mut self, merge: &mut Merge) {
        let own = self.own;
        let mut frontiers = core::mem::take(&mut merge.delta.frontiers);
        // If the peer knows more of the own log than this replica wrote, even as dead versions,
        // another process has written it.
        let delta_frontier = frontiers.get(&own).map_or(0, |own| own.frontier);
        let listed = merge.live_set.known(own);
        merge.is_contested = merge.own_known < delta_frontier.max(listed);
        self.unconfirm_if_forged(own, delta_frontier.max(listed));
        // Writes replaced by a rejected log are dead at the peer but may be live elsewhere. This
        // replica adopts those deaths without the log, so it owes a prune marker.
        let is_refused = |origin: Origin| self.rejects_origin(origin) || merge.is_forgotten(origin);
        let owes_marker = frontiers.keys().any(|origin| is_refused(*origin));
        frontiers.retain(|origin, received| {
            // The sender may have pruned a log after it sent the frontier.
            let is_gone = merge.is_pruned(*origin, received.frontier.max(self.frontier(*origin)));
            *origin != own
                && !is_refused(*origin)
                && !self.is_pruned(*origin, received.frontier)
                && !is_gone
        });
        merge.owes_marker = owes_marker;
        for (origin, received) in &mut frontiers {
            if received.frontier <= self.known(*origin) {
                continue;
            }
            received.floor = received.floor.max(merge.live_set.pruned_upto(*origin));
            let listed = self.logs.slot(*origin).inspect(|log| self.logs.hold(*log));
            if let Some(log) = listed.or_else(|| self.logs.reserve(*origin)) {
                merge.rising.insert(*origin, log);
                // A peer may hold a write that the delta omits, and that never arrives here.
                merge.deaths.add(DeadRun {
                    origin: *origin,
                    first: self.known(*origin).saturating_add(1),
                    last: received.frontier,
                });
            }
        }
        merge.delta.frontiers = frontiers;
        merge.rescued = self.rescuable_logs().collect();
        merge.phase = match merge.delta.has_live_set {
            true => MergePhase::DoomUnlisted(0),
            false => MergePhase::InsertWrites,
        };
    }

    /// Marks the write in a slot to be dropped at the commit, if the peer knew it and does not list
    /// it as live, or has forgotten its log. Spares this replica's own writes if another process
    /// has written to the same log.
    fn doom_if_unlisted(&mut self, merge: &mut Merge, slot: WriteSlot, budget: &mut Budget) {
        budget.spend(SCAN_COST);
        let Some(held) = self.writes.get(slot) else {
            return;
        };
        let Some(origin) = self.origin_of(held) else {
            return;
        };
        budget.spend(LOOKUP_COST);
        if merge.is_contested && origin == self.own {
            return;
        }
        if !merge.live_set.is_dead(origin, held.version) {
            if origin == self.own || !merge.is_forgotten(origin) {
                return;
            }
            if merge.rescues(origin, held.version)
                && !self.may_count_already(origin, &held.write(), &merge.delta)
            {
                return;
            }
            self.record_lost_value(&mut merge.changes, origin, &held.write());
        }
        budget.spend(write_cost(0));
        // The record of what the write replaced is lost, so it counts as collected.
        merge.raise_gc_watermark(held.log, held.version);
        merge.dropped_any = true;
        let Ok(key_pos) = self.writes.find(held.key()) else {
            debug_assert!(false, "the key of a held write is in the index");
            return;
        };
        let first = self.writes.first(key_pos);
        self.record_delta_change(&mut merge.changes, first, slot, Effect::Drops);
        self.record_collected_stamp(slot);
        self.drop_at_commit(merge, key_pos, slot);
        self.writes.count_doomed_key(first);
        self.record_next_hider(first);
    }

    /// Removes a write from the map as it will be after the commit.
    fn drop_at_commit(&mut self, merge: &mut Merge, key_pos: KeyPosition, slot: WriteSlot) {
        #[cfg(feature = "unstable-hosting")]
        self.preserve_key_of(slot);
        if let Some(held) = self.writes.get(slot)
            && let Some(origin) = self.origin_of(held)
        {
            merge.deaths.add(DeadRun::single(origin, held.version));
        }
        let (unstored, source) = self.unstored();
        unstored.stage_removal(source, slot);
        if self.writes.is_hidden(slot) {
            self.unlink(key_pos, slot);
        } else {
            self.writes.doom(slot);
        }
    }

    /// Inserts a write of the delta, invisible until the commit. Skips it if it is already known,
    /// dead, or above the latest version that the delta declares for its log.
    fn insert_hidden(&mut self, merge: &mut Merge, origin: Origin, bytes: Box<[u8]>) -> Option<()> {
        let write = Write::parse(&bytes);
        debug_assert!(write.is_some(), "the receiver has decoded every write");
        let (write, log) = (write?, *merge.rising.get(&origin)?);
        let (version, delta_frontier) =
            (write.version, merge.delta.frontiers.get(&origin)?.frontier);
        let is_new = version > self.known(origin) && version <= delta_frontier;
        if CHECKS_LOGS && version == delta_frontier {
            merge.tips.push((log, write.fingerprint()));
        }
        let is_dead = merge.live_set.is_dead(origin, version);
        if !is_new || is_dead {
            return None;
        }
        merge.merged = merge.merged.saturating_add(1);
        let key_pos = self.writes.find(write.key);
        let mut replaced = None;
        if let Ok(key_pos) = key_pos {
            let first = self.writes.first(key_pos);
            // The peer's contexts can cover versions written here during the merge only if the own
            // log is contested, and then they refer to different writes.
            let siblings = self.writes.next_siblings(first).filter(|(_, held)| {
                held.version <= merge.own_known || self.origin_of(held) != Some(self.own)
            });
            replaced = Some(self.replaced_by((origin, log), &write, siblings, None)?);
            self.writes.count_spared_key(first);
        }
        let slot = self.hold(key_pos, log, bytes)?;
        self.writes.hide(slot, key_pos.is_err());
        merge.deaths.spare(origin, version);
        let (unstored, source) = self.unstored();
        unstored.stage_write(source, slot);
        self.record_delta_change(&mut merge.changes, slot, slot, Effect::Inserts);
        if let (Ok(key_pos), Some(replaced)) = (key_pos, replaced) {
            for slot in replaced.slots {
                self.drop_at_commit(merge, key_pos, slot);
            }
            for (log, version) in replaced.collected {
                merge.raise_gc_watermark(log, version);
            }
            self.record_next_hider(slot);
        }
        self.append_applied(Applied::Write(slot));
        Some(())
    }

    /// Makes all changes of the merged delta visible at once, to readers and to the store.
    fn commit(&mut self, merge: &mut Merge) -> ChunkOutcome {
        let before = self.summary();
        merge.phase = MergePhase::Sweep;
        let (unstored, source) = self.unstored();
        unstored.commit_staged(source);
        self.commit_slab(core::mem::take(&mut merge.changes));
        self.count_merged(merge.merged);
        merge.records_deaths = !merge.deaths.has_overflowed();
        if !merge.records_deaths {
            self.died.count_unrecorded();
        }
        for (origin, log) in core::mem::take(&mut merge.rising) {
            if self.forked_log() == Some(origin) && self.frontier(origin) == 0 {
                // A write that only this replica holds may replace some of the log. Unless peers
                // drop that too, the repair would repeat for ever (rule M28d).
                self.pruned_origins.set_owes_marker(true);
            }
            if self.logs.slot(origin).is_none() {
                self.logs.list(log);
                self.unprune(origin, log);
            }
            self.logs.mark(log, merge.position);
            self.logs.release(log);
        }
        for (log, version) in core::mem::take(&mut merge.gc_watermarks) {
            self.record_collected(log, version);
        }
        let mut log_state = self.remove_unlisted_logs(merge);
        if merge.is_contested {
            (log_state, self.history.pending) = (OwnLog::Contested, None);
        }
        self.raise_to_delta(&merge.delta.frontiers, merge.delta.prune_stamp);
        for (log, tip) in core::mem::take(&mut merge.tips) {
            self.logs.set_tip(log, tip);
        }
        if merge.owes_marker && (merge.dropped_any || self.summary() != before) {
            self.pruned_origins.set_owes_marker(true);
        }
        if self.pruned_origins.owes_marker() && log_state == OwnLog::Sound {
            if self.is_outdated() {
                // Peers would reject a marker in this log, so it waits for the next generation.
                log_state = OwnLog::Pruned;
            } else {
                self.write_prune_marker();
            }
        }
        if merge.end == ChunkEnd::Synced {
            self.set_basis();
        }
        ChunkOutcome::Applied {
            latest: merge.latest,
            own: log_state,
        }
    }

    /// Removes the logs that the peer has pruned or forgotten. Returns `OwnLog::Pruned` if the peer
    /// has forgotten a log that this replica rewrites.
    fn remove_unlisted_logs(&mut self, merge: &mut Merge) -> OwnLog {
        let mut log_state = OwnLog::Sound;
        if !merge.delta.has_live_set {
            return log_state;
        }
        let (own, is_contested) = (self.own, merge.is_contested);
        let is_spared = |origin: Origin| is_contested && origin == own;
        let is_gone = |log: &&OriginLog| {
            // A peer that never had a log has not pruned it, even if it has no versions here.
            merge.is_forgotten(log.origin) || merge.is_pruned(log.origin, log.frontier.max(1))
        };
        let gone: Vec<Origin> = (self.logs.iter())
            .filter(is_gone)
            .map(|log| log.origin)
            .filter(|origin| !is_spared(*origin) && !merge.delta.frontiers.contains_key(origin))
            .collect();
        merge.dropped_any |= !gone.is_empty();
        for origin in gone {
            if !merge.is_forgotten(origin) {
                self.prune_log(origin);
            } else if origin == own || merge.rescues(origin, self.frontier(origin)) {
                // A checkpoint may precede the copies of a rewrite that the store has lost, so an
                // earlier log waits for a complete delta (rule M23a).
                if origin != own && merge.end == ChunkEnd::Step {
                    continue;
                }
                // One log moves at a time, the latest first. The others draw further deltas.
                self.history.pending = Some((origin, Rewrite::Forgotten));
                log_state = OwnLog::Pruned;
            } else {
                merge.owes_marker = true;
                self.remove_log(origin);
            }
        }
        for (origin, upto) in merge.live_set.pruned_origins() {
            // This replica may have forgotten a later record of a rejected origin. Adopting the
            // peer's record would make it accept the dead versions in between again.
            if self.logs.slot(origin).is_none()
                && !is_spared(origin)
                && !self.rejects_origin(origin)
            {
                if upto > self.pruned_origins.upto(origin) {
                    self.invalidate_earlier_states();
                }
                self.pruned_origins.insert(origin, upto);
            }
        }
        log_state
    }

    /// Raises each log's latest known version and GC watermark, and the generation up to which
    /// unknown writers are rejected, to the delta's values.
    fn raise_to_delta(
        &mut self,
        frontiers: &BTreeMap<Origin, DeltaFrontier>,
        prune_stamp: Generation,
    ) {
        for (origin, received) in frontiers {
            if let Some(log) = self.logs.slot(*origin) {
                self.logs.mark_unseen(log, received.floor);
                self.raise(log, received.frontier);
                let floor = received.floor.min(received.frontier);
                self.record_collected(log, floor);
            }
        }
        if self.pruned_origins.raise(prune_stamp) {
            self.invalidate_earlier_states();
        }
    }

    /// Records the deaths of a committed merge, or else frees them. Returns whether none is left.
    fn record_deaths(&mut self, merge: &mut Merge, budget: &mut Budget) -> bool {
        budget.free(|| {
            let run = merge.deaths.pop()?;
            if merge.records_deaths {
                self.record_death(run);
            }
            Some(run)
        })
    }

    /// Frees the writes that the commit or abort has left invisible, then the merge's own data.
    /// Returns whether everything is freed.
    fn free_hidden(&mut self, merge: &mut Merge, budget: &mut Budget) -> bool {
        while let Some(slot) = self.writes.first_hidden() {
            if !budget.has_remaining() {
                return false;
            }
            let bytes = self.writes.get(slot).map_or(0, |held| held.bytes.len());
            budget.spend(write_cost(0).max(free_cost(bytes)));
            let key = self.writes.get(slot).map(|held| held.key());
            let Some(Ok(key_pos)) = key.map(|key| self.writes.find(key)) else {
                debug_assert!(false, "the key of a held write is in the index");
                return true;
            };
            if self.unlink(key_pos, slot) {
                self.writes.count_freed_key();
            }
        }
        merge.delta.free(budget) && merge.live_set.free(budget) && self.unstored.free_staged(budget)
    }
}
