//! Change events of the map.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::slab::WriteSlot;
use super::{Map, Write};
use crate::base::hlc::Stamp;
use crate::base::identity::NodeId;
use crate::base::key_value::{Key, Policy, Value};
use crate::base::origin::{MAX_CONFLICT_VERSIONS, Origin, Version};

/// An event returned by [`Map::poll_change`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MapChange {
    /// The value of a key has changed.
    Value(Box<ValueChange>),
    /// A key has concurrent writes.
    Conflict(Box<Conflict>),
    /// A value was dropped because a peer had pruned and forgotten its log.
    Dropped(Box<DroppedValue>),
    /// The queue overflowed and changes were lost.
    Lagged,
}

/// A change of the value that `get` returns for a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ValueChange {
    /// The key.
    pub key: Key,
    /// The previous value.
    pub old: Option<Value>,
    /// The new value.
    pub new: Option<Value>,
    /// The node whose write caused the change, by being applied or by dying.
    pub writer: NodeId,
    /// The stamp of that write.
    pub stamp: Stamp,
}

/// Concurrent writes of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Conflict {
    /// The key.
    pub key: Key,
    /// The current siblings, newest first, at most [`MAX_CONFLICT_VERSIONS`].
    pub standing: Vec<Version>,
    /// The last-write-wins losers, newest first, at most [`MAX_CONFLICT_VERSIONS`].
    pub lost: Vec<Version>,
}

/// A value that was dropped although no node is known to have replaced it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DroppedValue {
    /// The key.
    pub key: Key,
    /// The value and its writer.
    pub dropped: Version,
}

/// A bounded queue of changes.
///
/// On overflow, [`MapChange::Lagged`] replaces its contents. The queue then counts as full until
/// the application has polled that marker, so that no events are built only to be discarded.
#[derive(Clone, Debug)]
pub(super) struct ChangeQueue {
    queue: VecDeque<MapChange>,
    capacity: usize,
}

impl ChangeQueue {
    pub(super) const fn new(capacity: usize) -> Self {
        Self {
            queue: VecDeque::new(),
            capacity,
        }
    }

    pub(super) const fn capacity(&self) -> usize {
        self.capacity
    }

    /// Whether the queue accepts changes. If not, callers can skip building them.
    pub(super) fn is_open(&self) -> bool {
        self.queue.len() < self.capacity
    }

    pub(super) fn push(&mut self, change: MapChange) {
        if self.is_open() {
            self.queue.push_back(change);
        }
        if !self.is_open() {
            self.queue.clear();
            self.queue.resize(self.capacity.max(1), MapChange::Lagged);
        }
    }

    pub(super) fn pop(&mut self) -> Option<MapChange> {
        let change = self.queue.pop_front();
        if change == Some(MapChange::Lagged) {
            self.queue.clear();
        }
        change
    }
}

impl Map {
    /// Returns the next queued change.
    pub fn poll_change(&mut self) -> Option<MapChange> {
        self.changes.pop()
    }

    /// Queues the events for a new write. `first` is the first write of its key, `old` is the
    /// previous value, and `concurrent` is whether the write has siblings from other origins.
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
        let latest = self.latest_of(first);
        let is_part = latest.is_some_and(|reading| reading.policy == Policy::Merge);
        let new = latest.and_then(|reading| Value::new(reading.value).ok());
        // A counter's sum can change even if its latest part equals the previous one.
        if is_part || old != new {
            self.push_change(key, old, new, origin, stamp);
        }
    }

    /// Queues a value change, unless `old` equals `new`.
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
            && old != new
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

    /// Builds a key's conflict event from its newest winners and losers. `None` if all siblings are
    /// tombstones or all use `Policy::Merge`.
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

/// One of the writes of a key.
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

/// The newest `MAX_CONFLICT_VERSIONS` siblings, newest first.
#[derive(Default)]
struct NewestSiblings<'a>(heapless::Vec<Sibling<'a>, MAX_CONFLICT_VERSIONS>);

impl<'a> NewestSiblings<'a> {
    fn add(&mut self, sibling: Sibling<'a>) {
        let place = self.0.partition_point(|held| held.at() > sibling.at());
        if self.0.is_full() && place < MAX_CONFLICT_VERSIONS {
            self.0.pop();
        }
        // Fails only if the list is full of newer siblings.
        let _ = self.0.insert(place, sibling);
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

#[cfg(test)]
mod tests {
    use super::*;

    fn change(n: u64) -> MapChange {
        MapChange::Value(Box::new(ValueChange {
            key: Key::new("key").unwrap(),
            old: None,
            new: None,
            writer: NodeId::from_u64(n),
            stamp: Stamp::ZERO,
        }))
    }

    #[test]
    fn overflow_yields_one_lagged_marker_and_reopens_after_poll() {
        let mut queue = ChangeQueue::new(3);
        (1..=2).for_each(|n| queue.push(change(n)));
        assert!(queue.is_open());
        queue.push(change(3));
        assert!(!queue.is_open());
        assert_eq!(queue.pop(), Some(MapChange::Lagged));
        assert_eq!(queue.pop(), None);
        queue.push(change(4));
        assert_eq!(queue.pop(), Some(change(4)));
    }

    #[test]
    fn a_zero_capacity_queue_yields_only_lagged() {
        let mut queue = ChangeQueue::new(0);
        queue.push(change(1));
        assert_eq!(queue.pop(), Some(MapChange::Lagged));
        assert_eq!(queue.pop(), None);
    }
}
