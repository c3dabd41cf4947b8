//! Inserting and removing writes, both local and remote.

use alloc::boxed::Box;

use smallvec::SmallVec;

use super::counter::fold::subtotal_of;
use super::counter::marks::base_of;
use super::delta::died::DeadRun;
use super::map::Map;
use super::section::is_reserved;
use super::storage::apply_order::Applied;
use super::storage::journal::{Former, JournalUsage};
use super::storage::key_index::KeyPosition;
use super::storage::logs::LogSlot;
use super::storage::slab::{Held, WriteSlot};
use super::write;
use super::write::Write;
use crate::base::key_value::{Key, Policy};
use crate::base::origin::Origin;

/// What a new write does to the held writes of its key.
#[derive(Default)]
pub(super) struct Replaced {
    /// The slots of the writes that the new write replaces.
    pub(super) slots: SmallVec<WriteSlot, 2>,
    /// The log and version of each replaced write whose own record of what it replaced is not
    /// carried over by the new write. These count as garbage-collected.
    pub(super) collected: SmallVec<(LogSlot, u64), 2>,
    /// Whether the key keeps a concurrent write from another writer.
    concurrent: bool,
    /// Whether the key keeps several writes, not all of which merge. Only then can one of them lose
    /// or conflict, so an increment examines the subtotals of its counter only once.
    is_contested: bool,
}

impl Map {
    /// Merges a write that is later than every known version of its log.
    ///
    /// Does nothing if a held write replaces it. Otherwise stores it, drops the writes that it
    /// replaces, and raises their GC watermarks if their causal contexts are lost. Queues events if
    /// the key's value changes or the key has a concurrent write.
    pub(super) fn insert(&mut self, log: LogSlot, bytes: Box<[u8]>) {
        let key_pos = self.writes.find(write::key_of(&bytes));
        self.insert_at(key_pos, log, bytes, None);
    }

    /// Like [`insert`](Self::insert), with the result of the key lookup in `key_pos`. If the write
    /// is a copy of one from this node's earlier log, `moved` is the slot of the original, which is
    /// dropped. Returns the slot of the new write.
    pub(super) fn insert_at(
        &mut self,
        key_pos: Result<KeyPosition, KeyPosition>,
        log: LogSlot,
        bytes: Box<[u8]>,
        moved: Option<WriteSlot>,
    ) -> Option<WriteSlot> {
        let origin = self.logs.at(log)?.origin;
        let Some(write) = Write::parse(&bytes) else {
            debug_assert!(false, "a write is decoded before it is inserted");
            return None;
        };
        debug_assert!(write.version > self.frontier(origin), "the write is new");
        let version = write.version;
        let mut replaced = Replaced::default();
        if let Ok(key_pos) = key_pos {
            let first = self.writes.first(key_pos);
            let siblings = self.writes.siblings(first);
            let Some(found) = self.replaced_by((origin, log), &write, siblings, moved) else {
                self.record_death(DeadRun::single(origin, version));
                return None;
            };
            replaced = found;
            self.writes.count_revived_key(first);
        }
        let previous = self.changes.accepts(write.key).then(|| {
            let key = Key::new(write.key_text()).ok();
            let old = key_pos.ok().and_then(|key_pos| self.first_value(key_pos));
            let may_conflict = replaced.concurrent
                && replaced.is_contested
                && key_pos.is_ok_and(|it| self.can_conflict(self.writes.first(it), &write));
            (key, old, write.stamp, may_conflict)
        });
        self.section_watches.mark(write.key);
        let watched = self.before_change(write.key);
        let slot = self.hold(key_pos, log, bytes)?;
        self.mark_unstored(slot);
        if let Ok(key_pos) = key_pos {
            for slot in replaced.slots {
                self.unlink(key_pos, slot);
            }
        }
        for (log, version) in replaced.collected {
            self.record_collected(log, version);
        }
        if replaced.is_contested {
            self.record_hider(slot);
        }
        if self.merge.is_some() {
            // A new write is the first of its key.
            self.record_next_hider(slot);
            self.record_skipped_delta_changes(slot);
        }
        self.append_applied(Applied::Write(slot));
        self.after_change(watched);
        if let Some((Some(key), old, stamp, may_conflict)) = previous {
            let first = key_pos.map_or(slot, |key_pos| self.writes.first(key_pos));
            self.queue_write_events(key, first, old, (origin, stamp), may_conflict);
        }
        Some(slot)
    }

    /// Determines which of a key's existing writes, `siblings`, a new write replaces. `None` if one
    /// of them replaces the new write. The write in the slot `moved` counts as replaced.
    pub(super) fn replaced_by<'a>(
        &self,
        (origin, log): (Origin, LogSlot),
        write: &Write<'_>,
        siblings: impl Iterator<Item = (WriteSlot, &'a Held)>,
        moved: Option<WriteSlot>,
    ) -> Option<Replaced> {
        let mut replaced = Replaced::default();
        for (slot, held) in siblings {
            if Some(slot) == moved {
                replaced.slots.push(slot);
                continue;
            }
            let Some(other) = self.origin_of(held) else {
                continue;
            };
            let same = held.log == log && held.version == write.version;
            let held_write = held.write();
            // Only a reset replaces a reset (rule M29a).
            let is_dead = held_write.replaces(other, origin, write.version)
                && (!write.is_reset() || held_write.is_reset());
            if same || is_dead {
                return None;
            }
            if write.replaces(origin, other, held.version)
                && (!held_write.is_reset() || write.is_reset())
            {
                // The new write may lack the context of the one that it replaces, because it was
                // too long or because its writer had already collected that write. The context is
                // then lost, so the replaced write counts as collected here too (rule M2b).
                let carries = |(other, upto)| {
                    write.replaces(origin, other, upto) || self.rejects_origin(other)
                };
                if !held_write.replaced().all(carries) {
                    replaced.collected.push((held.log, held.version));
                }
                replaced.slots.push(slot);
            } else {
                replaced.concurrent |= held.log != log;
                replaced.is_contested |= [write.policy, held_write.policy] != [Policy::Merge; 2];
            }
        }
        Some(replaced)
    }

    /// Adds a write to the slab and all indexes except the apply order. `key_pos` is the result of
    /// the key lookup.
    pub(super) fn hold(
        &mut self,
        key_pos: Result<KeyPosition, KeyPosition>,
        log: LogSlot,
        bytes: Box<[u8]>,
    ) -> Option<WriteSlot> {
        let write = Write::parse(&bytes)?;
        #[cfg(feature = "unstable-hosting")]
        self.preserve(write.key);
        let (version, dies) = (write.version, write.dies_at());
        let (has_value, size) = (write.value.is_some(), bytes.len());
        self.has_had_merge_writes |= write.policy == Policy::Merge;
        self.has_had_counters = self.has_had_counters || self.is_of_counter(log, &write);
        if !is_reserved(write.key) {
            self.logs.mark_shared(log, version);
        }
        let (term, ttl_ms) = (write.checksum_term(), write.lifetime.unwrap_or(0));
        let slot = self.writes.insert(key_pos, bytes, log, version)?;
        self.journal.on_write(size);
        self.logs.hold(log);
        self.logs.toggle_checksum(log, term);
        if let Some(at) = dies {
            if has_value {
                self.expiries.insert((at, slot), size, ttl_ms);
            } else {
                self.garbage.add_tombstone(slot, self.writes.get(slot)?);
            }
        }
        Some(slot)
    }

    /// Whether a write is a fold or a subtotal, which may expire.
    fn is_of_counter(&self, log: LogSlot, write: &Write<'_>) -> bool {
        let has_base = || base_of(self.logs.at(log)?.origin, write);
        write.policy == Policy::Merge
            && (write.is_fold() || subtotal_of(write).is_some() || has_base().is_some())
    }

    /// Records a write or a log's advance as the latest applied change, and incrementally compacts
    /// the list of those changes.
    pub(super) fn append_applied(&mut self, applied: Applied) {
        self.append_entry(applied);
        for _ in 0..2 {
            let Some(oldest) = self.apply_order.compact_front() else {
                return;
            };
            self.record_former(oldest);
            self.append_entry(oldest);
        }
    }

    /// Adds an entry of the apply order to the journal, before it moves or changes.
    fn record_former(&mut self, applied: Applied) -> Option<()> {
        let (position, former) = match applied {
            Applied::Write(slot) => {
                let held = self.writes.get(slot)?;
                (
                    held.position,
                    Former::Moved(self.origin_of(held)?, held.version, slot),
                )
            }
            Applied::Frontier(log) => {
                let log = self.logs.at(log)?;
                (log.position, Former::Frontier(log.to_frontier()))
            }
        };
        self.journal.record(position, former);
        Some(())
    }

    /// Invalidates the live sets, checkpoints and snapshots. Call this when a log shrinks, or the
    /// pruned origins or the prune stamp change.
    pub(super) fn invalidate_earlier_states(&mut self) {
        self.died.invalidate_live_sets();
        self.journal.clear();
    }

    /// Sets whether a delta is being sent. Compacting the apply order would make it repeat writes.
    pub(crate) const fn defer_compaction(&mut self, is_deferred: bool) {
        self.apply_order.is_being_read = is_deferred;
    }

    /// Sets by how many the gaps in the apply order may outnumber its entries. Any value is safe;
    /// tests use small ones to compact small maps.
    pub const fn limit_gaps(&mut self, gaps: u8) {
        self.apply_order.spare_gaps = gaps;
    }

    /// What is kept for checkpoints and snapshots. O(journal).
    #[must_use]
    pub fn journal_usage(&self) -> JournalUsage {
        self.journal.usage()
    }

    fn append_entry(&mut self, applied: Applied) {
        let position = self.apply_order.push(applied);
        match applied {
            Applied::Write(slot) => self.writes.set_position(slot, position),
            Applied::Frontier(log) => {
                let before = self.logs.set_position(log, position);
                self.apply_order.vacate(before);
            }
        }
    }

    /// Raises the latest known version of a log, and records that in the apply order.
    pub(super) fn raise(&mut self, log: LogSlot, frontier: u64) {
        self.record_former(Applied::Frontier(log));
        if self.logs.raise(log, frontier) {
            self.append_applied(Applied::Frontier(log));
        }
    }

    /// Drops a write of the key at `key_pos`. Returns whether it was the key's last write.
    pub(super) fn unlink(&mut self, key_pos: KeyPosition, slot: WriteSlot) -> bool {
        #[cfg(feature = "unstable-hosting")]
        self.preserve_key_of(slot);
        let own = self.logs.slot(self.own);
        if let Some(held) = self.writes.get(slot)
            && Some(held.log) == own
        {
            self.unpushed.keep(held.version, &held.bytes);
        }
        self.drop_write(key_pos, slot)
    }

    /// Raises the GC watermark for a collected write. The record of what it replaced is lost, so a
    /// replica that has not seen the write needs the full list of live versions.
    pub(super) fn record_collected(&mut self, log: LogSlot, version: u64) {
        self.record_former(Applied::Frontier(log));
        if self.logs.raise_gc_watermark(log, version) {
            // The death itself is recorded when the write is dropped.
            self.died.next_epoch();
        }
    }

    /// Records dead versions for the deltas that are being sent (rule M6a).
    pub(super) fn record_death(&mut self, run: DeadRun) {
        self.died.record(run, self.writes());
    }

    fn drop_write(&mut self, key_pos: KeyPosition, slot: WriteSlot) -> bool {
        // Neither peers nor the store need to learn of a hidden write: they never saw it, or the
        // commit that hid it has accounted for it.
        let was_visible = !self.writes.is_hidden(slot);
        let Some((held, was_last)) = self.writes.remove(key_pos, slot) else {
            debug_assert!(false, "a write is dropped once");
            return false;
        };
        let origin = self.origin_of(&held);
        if was_visible && let Some(origin) = origin {
            self.record_death(DeadRun::single(origin, held.version));
            let (unstored, source) = self.unstored();
            unstored.record_removal(source, origin, held.version);
        }
        self.apply_order.vacate(held.position);
        self.logs.release(held.log);
        self.garbage.remove(slot, &held);
        let write = held.write();
        self.logs.toggle_checksum(held.log, write.checksum_term());
        if let (Some(at), Some(_)) = (write.dies_at(), write.value) {
            self.expiries.remove((at, slot), held.bytes.len());
        }
        if let Some(origin) = origin {
            let former = Former::Dropped(origin, held.version, held.bytes);
            self.journal.record(held.position, former);
        }
        was_last
    }

    /// Replaces the encoding of a stored write by one with a shorter causal context.
    pub(super) fn rewrite(&mut self, slot: WriteSlot, bytes: Box<[u8]>) {
        if let Some(held) = self.writes.get(slot)
            && let write = held.write()
            && let (Some(at), Some(_)) = (write.dies_at(), write.value)
        {
            self.expiries
                .resize((at, slot), held.bytes.len(), bytes.len());
        }
        self.writes.rewrite(slot, bytes);
        self.mark_unstored(slot);
    }

    /// Drops the write in a slot and raises its log's GC watermark, because the record of what it
    /// replaced is lost.
    pub(super) fn drop_collected(&mut self, slot: WriteSlot) {
        if let Some(held) = self.writes.get(slot) {
            let (log, version) = (held.log, held.version);
            self.record_collected_stamp(slot);
            self.discard(slot);
            self.record_collected(log, version);
        }
    }

    /// Records the stamp of a write that is dropped although peers may keep it as a tombstone.
    pub(super) fn record_collected_stamp(&mut self, slot: WriteSlot) {
        if let Some(held) = self.writes.get(slot)
            && let (Some(origin), write) = (self.origin_of(held), held.write())
            && write.dies_at().is_some()
            && !is_reserved(write.key)
        {
            self.logs.collected.record(origin, write.stamp);
        }
    }

    /// Drops the write in a slot and queues the resulting change event.
    pub(super) fn discard(&mut self, slot: WriteSlot) {
        let Some(key) = self.writes.get(slot).map(|held| held.key().to_vec()) else {
            return;
        };
        let Ok(key_pos) = self.writes.find(&key) else {
            debug_assert!(false, "the key of a held write is in the index");
            return;
        };
        let previous = self
            .changes
            .accepts(&key)
            .then(|| self.first_value(key_pos));
        let author = self
            .writes
            .get(slot)
            .and_then(|held| Some((self.origin_of(held)?, held.write().stamp)));
        if is_reserved(&key) && self.latest_of(slot).is_some() {
            self.section_watches.mark(&key);
        }
        let watched = self.before_change(&key);
        let gone = self.unlink(key_pos, slot);
        self.after_change(watched);
        if !gone {
            self.record_hider(self.writes.first(key_pos));
        }
        if let (Some(old), Some((origin, stamp))) = (previous, author) {
            let new = if gone {
                None
            } else {
                self.first_value(key_pos)
            };
            self.queue_value_change(&key, old, new, origin, stamp);
        }
    }
}
