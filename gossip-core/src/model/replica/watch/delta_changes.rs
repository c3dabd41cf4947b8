//! The change events of a delta, held back until the delta commits.
//!
//! Only the keys are recorded. Their values are read just before and after the commit, so the
//! events are correct even if the application writes the same keys during the merge.

use alloc::boxed::Box;
use alloc::vec::Vec;

use smallvec::SmallVec;

use super::change_queue::{DroppedValue, MapChange, large_bytes};
use crate::base::key_value::{Key, Value};
use crate::base::origin::{Origin, Version};
use crate::model::replica::delta::merge::{DeltaChanges, Effect, KeyChange, MergePhase};
use crate::model::replica::map::Map;
use crate::model::replica::section::is_reserved;
use crate::model::replica::storage::slab::{Held, WriteSlot};
use crate::model::replica::write::Write;

impl Map {
    /// Limits change events to keys with one of these prefixes, or lifts the limit if there is
    /// none.
    pub(crate) fn filter_changes(&mut self, prefixes: Vec<Key>) {
        if let Some(merge) = &mut self.merge {
            // The delta may have skipped keys that the new filter covers.
            merge.changes.has_overflowed |= self.changes.is_filtered();
        }
        self.changes.set_prefixes(prefixes);
    }

    /// Records that the delta inserts or drops the write in `slot`, so that the commit can emit a
    /// change event. `first` heads the list of its key's writes.
    pub(in crate::model::replica) fn record_delta_change(
        &mut self,
        changes: &mut DeltaChanges,
        first: WriteSlot,
        slot: WriteSlot,
        effect: Effect,
    ) {
        let Some(held) = self.writes.get(slot) else {
            return;
        };
        if let Some(key) = self.watches.covered(held.key()) {
            self.watches.stage(&key);
        }
        let has_value = |(_, held): (_, &Held)| held.write().value.is_some();
        if is_reserved(held.key()) {
            if self.writes.linked(first).any(has_value) {
                self.section_watches.stage(held.key());
            }
            return;
        }
        if changes.has_overflowed
            || !self.changes.covers(held.key())
            || !self.writes.linked(first).any(has_value)
            || !changes.has_capacity(self.changes.capacity(), self.large_bytes_of(first))
        {
            return;
        }
        let write = held.write();
        if let (Ok(key), Some(origin)) = (Key::new(write.key_text()), self.origin_of(held)) {
            let (rank, cause) = (changes.keys.len(), (effect, write.stamp, origin));
            let change = changes.keys.entry(key).or_insert(KeyChange {
                rank,
                cause,
                may_conflict: false,
            });
            change.cause = cause.max(change.cause);
            change.may_conflict |= effect == Effect::Inserts && self.can_conflict(first, &write);
        }
    }

    /// Records the delta's writes of a key that has just been written during the merge. If the key
    /// had no value before, they were skipped, but a tombstone among them may now win over one.
    pub(in crate::model::replica) fn record_skipped_delta_changes(&mut self, first: WriteSlot) {
        let Some(mut merge) = self.merge.take_if(|merge| merge.phase != MergePhase::Sweep) else {
            return;
        };
        let pending: SmallVec<WriteSlot, 2> = (self.writes.linked(first))
            .map(|(slot, _)| slot)
            .filter(|slot| self.writes.is_hidden(*slot))
            .collect();
        let is_recorded = |slot: &WriteSlot| {
            let held = self.writes.get(*slot);
            let key = held.and_then(|held| Key::new(held.write().key_text()).ok());
            key.is_some_and(|key| merge.changes.keys.contains_key(&key))
        };
        if !pending.first().is_some_and(is_recorded) {
            for slot in pending {
                self.record_delta_change(&mut merge.changes, first, slot, Effect::Inserts);
            }
        }
        self.merge = Some(merge);
    }

    /// The size of the large values among a key's writes, visible or hidden.
    pub(in crate::model::replica) fn large_bytes_of(&self, first: WriteSlot) -> usize {
        (self.writes.linked(first))
            .filter_map(|(_, held)| held.write().value.map(large_bytes))
            .fold(0, usize::saturating_add)
    }

    /// Records a value that is dropped although no node is known to have replaced it.
    pub(in crate::model::replica) fn record_lost_value(
        &self,
        changes: &mut DeltaChanges,
        origin: Origin,
        write: &Write<'_>,
    ) {
        let Some(value) = write.value.filter(|_| !is_reserved(write.key)) else {
            return;
        };
        changes.dropped.record(self.changes.capacity(), || {
            let key = Key::new(write.key_text()).ok()?;
            let dropped = Version {
                writer: origin.id,
                stamp: write.stamp,
                value: Value::new(value).ok(),
            };
            Some(Box::new(DroppedValue { key, dropped }))
        });
    }

    /// Makes the delta's insertions and removals visible, and queues the resulting change events.
    pub(in crate::model::replica) fn commit_slab(&mut self, mut changes: DeltaChanges) {
        self.changes
            .push_dropped(core::mem::take(&mut changes.dropped));
        let staged = self.watches.take_staged();
        let watched = self.before_changes(&staged);
        self.commit_with_events(changes);
        self.section_watches.commit_delta();
        self.after_change(watched);
    }

    fn commit_with_events(&mut self, changes: DeltaChanges) {
        if changes.has_overflowed {
            self.writes.commit();
            if self.changes.is_open() {
                self.changes.push(MapChange::Lagged);
            }
            return;
        }
        let mut keys: Vec<_> = (changes.keys.into_iter())
            .filter_map(|(key, change)| {
                let key_pos = self.writes.find(key.as_str().as_bytes());
                let key_pos = key_pos.ok()?;
                Some((change, key, key_pos, self.first_value(key_pos)))
            })
            .collect();
        keys.sort_unstable_by_key(|(change, ..)| change.rank);
        self.writes.commit();
        for (change, key, key_pos, old) in keys {
            let (effect, stamp, origin) = change.cause;
            if effect == Effect::Inserts {
                let first = self.writes.first(key_pos);
                let concurrent = change.may_conflict && self.writes.linked(first).nth(1).is_some();
                self.queue_write_events(key, first, old, (origin, stamp), concurrent);
            } else {
                let new = self.first_value(key_pos);
                self.queue_value_change(key.as_str().as_bytes(), old, new, origin, stamp);
            }
        }
    }
}
