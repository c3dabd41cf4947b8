//! Change events of the map, and the bounded queue that holds them.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::base::hlc::Stamp;
use crate::base::identity::NodeId;
use crate::base::key_value::{Key, MAX_VALUE, Value};
use crate::base::origin::Version;
use crate::model::replica::section::is_reserved;

/// The maximum total size of the values above [`MAX_VALUE`] that are copied for change events: in
/// the queue, and in the step that commits a delta. The number of events bounds smaller values.
pub(crate) const MAX_LARGE_CHANGE_BYTES: usize = 32 << 20;

/// How much a value counts towards [`MAX_LARGE_CHANGE_BYTES`].
pub(crate) const fn large_bytes(value: &[u8]) -> usize {
    if value.len() > MAX_VALUE {
        value.len()
    } else {
        0
    }
}

/// An event returned by [`Map::poll_change`](super::super::Map::poll_change).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MapChange {
    /// The value of a key has changed.
    Value(Box<ValueChange>),
    /// A key has concurrent writes.
    Conflict(Box<Conflict>),
    /// A value was dropped because a peer had removed its writer's log and kept no record of it.
    Dropped(Box<DroppedValue>),
    /// The queue overflowed and changes were lost.
    Lagged,
    /// This many further values were dropped, for which the queue had no room.
    DroppedSummary(u64),
}

impl MapChange {
    fn large_bytes(&self) -> usize {
        let size =
            |value: &Option<Value>| value.as_ref().map_or(0, |of| large_bytes(of.as_bytes()));
        match self {
            Self::Value(change) => size(&change.old).saturating_add(size(&change.new)),
            Self::Conflict(conflict) => (conflict.standing.iter().chain(&conflict.lost))
                .map(|version| size(&version.value))
                .fold(0, usize::saturating_add),
            Self::Dropped(value) => size(&value.dropped.value),
            Self::Lagged | Self::DroppedSummary(_) => 0,
        }
    }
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
    /// The node whose write caused the change, by being applied, dropped or expiring.
    pub writer: NodeId,
    /// The timestamp of the write that caused the change.
    pub stamp: Stamp,
}

/// Concurrent writes of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Conflict {
    /// The key.
    pub key: Key,
    /// The concurrent writes that have not lost to another one, newest first, at most
    /// [`MAX_CONFLICT_VERSIONS`](super::super::MAX_CONFLICT_VERSIONS).
    pub standing: Vec<Version>,
    /// The last-write-wins losers, newest first, at most
    /// [`MAX_CONFLICT_VERSIONS`](super::super::MAX_CONFLICT_VERSIONS).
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

/// Reports of dropped values. Those beyond the limits are counted, so none goes unreported.
#[derive(Clone, Debug, Default)]
pub(crate) struct DropReports {
    listed: VecDeque<Box<DroppedValue>>,
    /// The total size of the large values in `listed`.
    large_bytes: usize,
    unlisted: u64,
}

impl DropReports {
    /// Records a dropped value. `report` is called only if fewer than `capacity` are listed.
    pub(crate) fn record(
        &mut self,
        capacity: usize,
        report: impl FnOnce() -> Option<Box<DroppedValue>>,
    ) {
        let has_room = self.listed.len() < capacity && self.large_bytes < MAX_LARGE_CHANGE_BYTES;
        let Some(report) = has_room.then(report).flatten() else {
            self.unlisted = self.unlisted.saturating_add(1);
            return;
        };
        let bytes = (report.dropped.value.as_ref()).map_or(0, |it| large_bytes(it.as_bytes()));
        self.large_bytes = self.large_bytes.saturating_add(bytes);
        self.listed.push_back(report);
    }

    fn pop(&mut self) -> Option<MapChange> {
        let Some(report) = self.listed.pop_front() else {
            let unlisted = core::mem::take(self).unlisted;
            return (unlisted > 0).then_some(MapChange::DroppedSummary(unlisted));
        };
        let change = MapChange::Dropped(report);
        self.large_bytes = self.large_bytes.saturating_sub(change.large_bytes());
        Some(change)
    }
}

/// A bounded queue of changes.
///
/// On overflow, [`MapChange::Lagged`] replaces its contents. The queue then counts as full until
/// the application has polled that marker, so that no events are built only to be discarded.
/// Reports of dropped values are kept apart and follow the other changes, because reading the map
/// again cannot make up for them.
#[derive(Clone, Debug)]
pub(crate) struct ChangeQueue {
    queue: VecDeque<MapChange>,
    capacity: usize,
    /// The total size of the large values in the queue.
    large_bytes: usize,
    /// The key prefixes whose changes are queued. Empty means all keys.
    prefixes: Vec<Key>,
    dropped: DropReports,
}

impl ChangeQueue {
    pub(crate) fn new(capacity: usize) -> Self {
        Self {
            queue: VecDeque::new(),
            capacity,
            large_bytes: 0,
            prefixes: Vec::new(),
            dropped: DropReports::default(),
        }
    }

    pub(crate) const fn capacity(&self) -> usize {
        self.capacity
    }

    /// Whether the queue accepts changes. If not, callers can skip building them.
    pub(crate) fn is_open(&self) -> bool {
        self.queue.len() < self.capacity
    }

    /// Whether the queue accepts changes of this key.
    pub(crate) fn accepts(&self, key: &[u8]) -> bool {
        self.is_open() && self.covers(key)
    }

    pub(super) fn set_prefixes(&mut self, prefixes: Vec<Key>) {
        self.prefixes = prefixes;
    }

    /// Whether only some keys' changes are queued.
    pub(crate) const fn is_filtered(&self) -> bool {
        !self.prefixes.is_empty()
    }

    /// Whether a key passes the filter. Those of member state never do.
    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        let is_prefix = |prefix: &Key| key.starts_with(prefix.as_str().as_bytes());
        !is_reserved(key) && (!self.is_filtered() || self.prefixes.iter().any(is_prefix))
    }

    /// Queues reports of dropped values, whatever the filter.
    pub(super) fn push_dropped(&mut self, reports: DropReports) {
        self.dropped.unlisted = self.dropped.unlisted.saturating_add(reports.unlisted);
        for report in reports.listed {
            self.dropped.record(self.capacity, || Some(report));
        }
    }

    /// Queues a change if its key passes the filter. Lag always does.
    pub(crate) fn push(&mut self, change: MapChange) {
        let key = match &change {
            MapChange::Value(changed) => Some(&changed.key),
            MapChange::Conflict(conflict) => Some(&conflict.key),
            MapChange::Dropped(_) | MapChange::DroppedSummary(_) | MapChange::Lagged => None,
        };
        if key.is_some_and(|key| !self.covers(key.as_str().as_bytes())) {
            return;
        }
        if self.is_open() {
            self.large_bytes = self.large_bytes.saturating_add(change.large_bytes());
            self.queue.push_back(change);
        }
        if !self.is_open() || self.large_bytes > MAX_LARGE_CHANGE_BYTES {
            self.large_bytes = 0;
            self.queue.clear();
            self.queue.resize(self.capacity.max(1), MapChange::Lagged);
        }
    }

    /// Takes back the last change, if the same batch has made it to the same key.
    pub(super) fn retract(
        &mut self,
        key: &Key,
        writer: NodeId,
        stamp: Stamp,
    ) -> Option<ValueChange> {
        let MapChange::Value(last) = self.queue.back()? else {
            return None;
        };
        if last.stamp != stamp || last.writer != writer || last.key != *key {
            return None;
        }
        let change = self.queue.pop_back()?;
        self.large_bytes = self.large_bytes.saturating_sub(change.large_bytes());
        match change {
            MapChange::Value(change) => Some(*change),
            _ => None,
        }
    }

    pub(crate) fn pop(&mut self) -> Option<MapChange> {
        let change = self.queue.pop_front();
        let bytes = change.as_ref().map_or(0, MapChange::large_bytes);
        self.large_bytes = self.large_bytes.saturating_sub(bytes);
        if change == Some(MapChange::Lagged) {
            self.large_bytes = 0;
            self.queue.clear();
        }
        change.or_else(|| self.dropped.pop())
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
