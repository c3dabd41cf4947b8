//! Deriving change events from the writes that a replica applies and drops.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::change_queue::{Conflict, MapChange, ValueChange};
use super::map::Map;
use super::slab::WriteSlot;
use super::write::Write;
use crate::base::hlc::Stamp;
use crate::base::key_value::{Key, Policy, Value};
use crate::base::origin::{MAX_CONFLICT_VERSIONS, Origin, Version};

impl Map {
    /// Returns the next queued change.
    pub fn poll_change(&mut self) -> Option<MapChange> {
        self.changes.pop()
    }

    /// Queues the events for a new write. `first` heads the list of its key's writes, `old` is the
    /// previous value, and `concurrent` is whether the key also has writes from other writers.
    pub(super) fn queue_write_events(
        &mut self,
        key: Key,
        first: WriteSlot,
        old: Option<Value>,
        (origin, stamp): (Origin, Stamp),
        concurrent: bool,
    ) {
        if concurrent && let Some(conflict) = self.conflict(&key, first) {
            self.changes.push(MapChange::Conflict(Box::new(conflict)));
        }
        let new = self.latest_of(first).map(|reading| reading.to_value());
        if differs(old.as_ref(), new.as_ref()) {
            self.push_change(key, old, new, origin, stamp);
        }
    }

    /// Queues a value change, unless the key reads as before.
    pub(super) fn queue_value_change(
        &mut self,
        key: &[u8],
        old: Option<Value>,
        new: Option<Value>,
        origin: Origin,
        stamp: Stamp,
    ) {
        let key = core::str::from_utf8(key).ok().map(Key::new);
        if let Some(Ok(key)) = key
            && differs(old.as_ref(), new.as_ref())
        {
            self.push_change(key, old, new, origin, stamp);
        }
    }

    fn push_change(
        &mut self,
        key: Key,
        old: Option<Value>,
        new: Option<Value>,
        origin: Origin,
        stamp: Stamp,
    ) {
        self.changes.push(MapChange::Value(Box::new(ValueChange {
            key,
            old,
            new,
            writer: origin.id,
            stamp,
        })));
    }

    /// Builds a key's conflict event from its newest winners and losers. `None` if the key's
    /// concurrent writes are all tombstones or all use `Policy::Merge`.
    fn conflict(&self, key: &Key, first: WriteSlot) -> Option<Conflict> {
        let mut standing = NewestSiblings::default();
        let mut lost = NewestSiblings::default();
        let mut winner: Option<Sibling<'_>> = None;
        let (mut has_value, mut is_conflict) = (false, false);
        for (origin, mut write) in self.writes_of(first) {
            if self.is_dead(&write) {
                write.value = None;
            }
            has_value |= write.value.is_some();
            is_conflict |= write.policy != Policy::Merge;
            let sibling = Sibling { origin, write };
            if write.policy != Policy::LastWriteWins {
                standing.add(sibling);
            } else if winner.is_none_or(|winner| winner.at() < sibling.at()) {
                winner
                    .replace(sibling)
                    .into_iter()
                    .for_each(|s| lost.add(s));
            } else {
                lost.add(sibling);
            }
        }
        winner.into_iter().for_each(|winner| standing.add(winner));
        (has_value && is_conflict).then(|| Conflict {
            key: key.clone(),
            standing: standing.versions(),
            lost: lost.versions(),
        })
    }
}

/// Whether a key reads differently: its bytes changed, or it became or ceased to be a counter.
fn differs(old: Option<&Value>, new: Option<&Value>) -> bool {
    old != new || old.and_then(Value::as_counter) != new.and_then(Value::as_counter)
}

/// One of the concurrent writes of a key, with its writer.
#[derive(Clone, Copy)]
struct Sibling<'a> {
    origin: Origin,
    write: Write<'a>,
}

impl Sibling<'_> {
    const fn at(&self) -> (Stamp, Origin) {
        (self.write.stamp, self.origin)
    }
}

/// The newest `MAX_CONFLICT_VERSIONS` concurrent writes of a key, newest first.
#[derive(Default)]
struct NewestSiblings<'a>(heapless::Vec<Sibling<'a>, MAX_CONFLICT_VERSIONS>);

impl<'a> NewestSiblings<'a> {
    fn add(&mut self, sibling: Sibling<'a>) {
        let index = self.0.partition_point(|held| held.at() > sibling.at());
        if self.0.is_full() && index < MAX_CONFLICT_VERSIONS {
            self.0.pop();
        }
        // Fails only if the list is full of newer siblings.
        let _ = self.0.insert(index, sibling);
    }

    fn versions(&self) -> Vec<Version> {
        let version = |sibling: &Sibling<'_>| Version {
            writer: sibling.origin.id,
            stamp: sibling.write.stamp,
            value: sibling.write.value.and_then(|value| Value::new(value).ok()),
        };
        self.0.iter().map(version).collect()
    }
}
