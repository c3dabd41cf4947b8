//! A snapshot of a node's shared map, as plain data that a test can forge.

use std::collections::BTreeSet;

use gossip_core::replica::{Origin, ReplicaSummary, Section, Write};
use gossip_core::{Key, Node, NodeId, Policy, Stamp};

use super::MapViolation;
use crate::invariant::{COUNTER_PREFIX, Violation};

/// One node's map at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MapView {
    /// The node.
    pub viewer: NodeId,
    /// The writer identity (node id and generation) of its own writes.
    pub own: Origin,
    /// The hash of its version vector, and the generation up to which it rejects unknown writers.
    pub summary: ReplicaSummary,
    /// The latest version that it has of each writer's log.
    pub frontiers: Vec<(Origin, u64)>,
    /// Every write that it holds, except those of member state and of the counters that have
    /// an invariant of their own.
    pub held: Vec<Held>,
    /// The concurrent values of each key, newest first, sorted by key.
    pub read: Vec<(String, Vec<Vec<u8>>)>,
}

/// A write that a replica holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    /// The key.
    pub key: String,
    /// The writer.
    pub origin: Origin,
    /// The version in the writer's log.
    pub version: u64,
    /// The timestamp, by the writer's clock.
    pub stamp: Stamp,
    /// The policy for concurrent writes.
    pub policy: Policy,
    /// The TTL, in milliseconds after `stamp`.
    pub lifetime: Option<u64>,
    /// The value, or `None` for a tombstone.
    pub value: Option<Vec<u8>>,
}

impl Held {
    /// The write's unique id.
    #[must_use]
    pub(crate) const fn dot(&self) -> (Origin, u64) {
        (self.origin, self.version)
    }

    /// The writes that a node holds for a key.
    #[must_use]
    pub(crate) fn of(node: &Node, key: &Key) -> Vec<Self> {
        let key = key.as_str().as_bytes();
        let held = node.map().held().filter(|(_, write)| write.key == key);
        held.map(|(origin, write)| Self::new(origin, &write))
            .collect()
    }

    fn new(origin: Origin, write: &Write<'_>) -> Self {
        Self {
            key: String::from_utf8_lossy(write.key).into_owned(),
            origin,
            version: write.version,
            stamp: write.stamp,
            policy: write.policy,
            lifetime: write.lifetime,
            value: write.value.map(<[u8]>::to_vec),
        }
    }

    pub(super) fn entry(&self) -> Option<(String, Vec<u8>)> {
        Some((self.key.clone(), self.value.clone()?))
    }
}

impl MapView {
    /// Takes a snapshot of a node's map.
    #[must_use]
    pub(crate) fn of(node: &Node) -> Self {
        let map = node.map();
        let read = |(key, _): (&str, _)| {
            let parsed = Key::new(key).ok()?;
            if key.starts_with(COUNTER_PREFIX) {
                let total = node.count(&parsed).to_string();
                return Some((key.to_owned(), vec![total.into_bytes()]));
            }
            let siblings = node.siblings(&parsed);
            let values = siblings.iter().map(|reading| reading.value.to_vec());
            Some((key.to_owned(), values.collect()))
        };
        Self {
            viewer: node.id(),
            own: map.own(),
            summary: map.summary(),
            frontiers: map
                .frontiers()
                .map(|log| (log.origin, log.frontier))
                .collect(),
            held: map
                .held()
                .filter(|(_, write)| Section::split(write.key).is_none())
                .filter(|(_, write)| !write.key.starts_with(COUNTER_PREFIX.as_bytes()))
                .map(|(origin, write)| Held::new(origin, &write))
                .collect(),
            read: node.entries("").filter_map(read).collect(),
        }
    }

    /// The total of each counter. Computed from the siblings, so that it does not depend on the
    /// summation under test.
    pub(super) fn totals(&self) -> impl Iterator<Item = (&String, i64)> {
        let merged = self.held.iter().filter(|held| held.policy == Policy::Merge);
        let merged: BTreeSet<_> = merged
            .filter_map(|held| Some((&held.key, held.value.as_ref()?)))
            .collect();
        self.read.iter().filter_map(move |(key, values)| {
            let subtotal = |value| {
                let (_, value) = merged.get(&(key, value))?;
                let subtotal: i64 = str::from_utf8(value).ok()?.parse().ok()?;
                Some(i128::from(subtotal))
            };
            let sum = values.iter().map(subtotal).sum::<Option<i128>>()?;
            let total = i64::try_from(sum.clamp(i64::MIN.into(), i64::MAX.into())).ok()?;
            // Only an addition writes a merged integer without a TTL.
            let is_added = |held: &Held| {
                let is_read = held.value.as_ref().is_some_and(|it| values.contains(it));
                held.key == *key && held.lifetime.is_none() && is_read
            };
            self.held.iter().any(is_added).then_some((key, total))
        })
    }

    /// The maximum number of writes that the replica may hold: two per key and writer, namely the
    /// writer's latest write and a tombstone that deletes other writers' losing values. Each value
    /// that arrives later needs another such tombstone, whose stamp derives from it (rule M15).
    pub(super) fn limit(&self) -> usize {
        let cover = |it: &Held| (it.value.is_none() && it.lifetime.is_some()).then_some(it.stamp);
        let mut writes: Vec<_> = (self.held.iter())
            .map(|held| ((&held.key, held.origin), cover(held)))
            .collect();
        writes.sort_unstable();
        writes.dedup();
        let by_writer = writes.chunk_by(|one, next| one.0 == next.0);
        by_writer.map(|distinct| distinct.len().max(2)).sum()
    }

    /// The values that a read of a key returns, newest first.
    pub(super) fn reads(&self, key: &str) -> &[Vec<u8>] {
        let found = self.read.iter().find(|(read, _)| read == key);
        found.map_or(&[], |(_, values)| values)
    }

    /// Every value that is read, with its key.
    pub(super) fn values(&self) -> impl Iterator<Item = (String, Vec<u8>)> {
        let of_key = |(key, values): &(String, Vec<Vec<u8>>)| {
            let key = key.clone();
            let values = values.clone().into_iter();
            values.map(move |value| (key.clone(), value))
        };
        self.read.iter().flat_map(of_key)
    }

    /// Checks that two live nodes know the same writes and read the same values. Call this once the
    /// cluster has converged.
    #[must_use]
    pub(crate) fn compare(&self, other: &Self) -> Option<Violation> {
        let viewer = other.viewer;
        if self.summary != other.summary {
            return Some(MapViolation::Differs { other: viewer }.into());
        }
        let absent = |read: &&(String, Vec<Vec<u8>>), view: &Self| !view.read.contains(read);
        let mut ours = self.read.iter().filter(|read| absent(read, other));
        let mut theirs = other.read.iter().filter(|read| absent(read, self));
        let (key, _) = ours.next().or_else(|| theirs.next())?;
        let key = key.clone();
        Some(MapViolation::ReadsDiffer { other: viewer, key }.into())
    }
}
