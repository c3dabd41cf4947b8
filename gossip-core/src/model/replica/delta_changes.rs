//! The change events of a delta, held back until the delta commits.
//!
//! Only the keys are recorded. Their values are read just before and after the commit, so the
//! events are correct even if the application writes the same keys during the merge.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::changes::{DroppedValue, MapChange};
use super::slab::{Held, WriteSlot};
use super::{Map, Write};
use crate::base::hlc::Stamp;
use crate::base::key_value::{Key, Value};
use crate::base::origin::{Origin, Version};

/// What a delta does with a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    Drops,
    Inserts,
}

/// The write to which a key's change is attributed: the latest that the delta inserts, or else the
/// latest that it drops.
type Cause = (Effect, Stamp, Origin);

/// The keys that a delta may change, up to the capacity of the change queue.
#[derive(Clone, Debug, Default)]
pub(super) struct DeltaChanges {
    /// Each key with its rank in the order of the delta.
    keys: BTreeMap<Key, (usize, Cause)>,
    dropped: Vec<MapChange>,
    has_overflowed: bool,
}

impl DeltaChanges {
    /// Whether one more event fits. Records an overflow otherwise.
    fn make_room(&mut self, map: &Map) -> bool {
        if self.keys.len().saturating_add(self.dropped.len()) >= map.changes.capacity() {
            self.has_overflowed = true;
        }
        !self.has_overflowed
    }

    /// Records that the delta inserts or drops the write in `slot`. `first` is the first write of
    /// its key.
    pub(super) fn note(&mut self, map: &Map, first: WriteSlot, slot: WriteSlot, effect: Effect) {
        let has_value = |(_, held): (_, &Held)| held.write().value.is_some();
        if self.has_overflowed || !map.slab.linked(first).any(has_value) || !self.make_room(map) {
            return;
        }
        let Some(held) = map.slab.get(slot) else {
            return;
        };
        let write = held.write();
        if let (Ok(key), Some(origin)) = (Key::new(write.key_text()), map.origin_of(held)) {
            let (rank, cause) = (self.keys.len(), (effect, write.stamp, origin));
            let (_, known) = self.keys.entry(key).or_insert((rank, cause));
            *known = cause.max(*known);
        }
    }

    /// Records a value that is dropped although no node is known to have replaced it.
    pub(super) fn note_lost(&mut self, map: &Map, origin: Origin, write: &Write<'_>) {
        if write.value.is_some()
            && let Ok(key) = Key::new(write.key_text())
            && self.make_room(map)
        {
            let dropped = Version {
                writer: origin.id,
                stamp: write.stamp,
                value: write.value.and_then(|value| Value::new(value).ok()),
            };
            let value = Box::new(DroppedValue { key, dropped });
            self.dropped.push(MapChange::Dropped(value));
        }
    }
}

impl Map {
    /// Switches the slab to its next version, and queues the events for what that changes.
    pub(super) fn commit_slab(&mut self, changes: DeltaChanges) {
        if changes.has_overflowed {
            self.slab.commit();
            if self.changes.is_open() {
                self.changes.push(MapChange::Lagged);
            }
            return;
        }
        let mut keys: Vec<_> = (changes.keys.into_iter())
            .filter_map(|(key, (rank, cause))| {
                let place = self.key_index.find(&self.slab, key.as_str().as_bytes());
                let place = place.ok()?;
                Some((rank, key, place, self.first_value(place), cause))
            })
            .collect();
        keys.sort_unstable_by_key(|(rank, ..)| *rank);
        self.slab.commit();
        for (_, key, place, old, (effect, stamp, origin)) in keys {
            if effect == Effect::Inserts {
                let first = self.key_index.first(place);
                let concurrent = self.writes_of(first).any(|(other, _)| other != origin);
                self.queue_write_events(key, first, old, (origin, stamp), concurrent);
            } else {
                let new = self.first_value(place);
                self.queue_value_change(key.as_str().as_bytes(), old, new, origin, stamp);
            }
        }
        for change in changes.dropped {
            self.changes.push(change);
        }
    }
}
