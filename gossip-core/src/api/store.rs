//! Persistence of a node's state across restarts.
//!
//! A node does no I/O. It returns the changes to store
//! ([`Node::poll_store`](crate::Node::poll_store)), and restarts from the stored records
//! ([`Node::restore`](crate::Node::restore)). A store is any map from bytes to bytes that applies a
//! [`StoreBatch`] atomically: an embedded database, a journalled file or a page of flash.
//!
//! # Any earlier state is valid
//!
//! A store may lose its latest batches, as an unsynced disk does. What remains is an earlier state
//! of the node, which then restarts as if it had been disconnected since, and catches up through
//! anti-entropy. It never writes under the generation of an earlier incarnation, so it cannot reuse
//! the dot of a write that it has lost but its peers have seen.
//!
//! # Records
//!
//! | Key | Value | Purpose |
//! |---|---|---|
//! | `Format` | format version, names, outdated members and peak size | rejecting another node's store; capabilities; expiry |
//! | `Stamp` | the latest stamp | monotonic generations and stamps, even if the clock went back |
//! | `Attributes` | the attributes set by the application | advertising them from the start |
//! | `Member`, by id | the member's address | finding the cluster if no seed responds |
//! | `Pruned` | the prune stamp and pruned origins | not resurrecting deleted keys |
//! | `Log`, by origin | the frontier and GC watermark | the same |
//! | `Write`, by origin and version | the write | the map's content |

use alloc::string::String;
use alloc::vec::Vec;
use core::mem::take;
use core::ops::Range;

use crate::api::config::ConfigError;
use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, NodeId};
use crate::base::origin::Origin;

/// The format of a store that has never held a long key or a large value. Release 0.2.0 reads it.
pub(crate) const BASE_FORMAT: u8 = 1;

/// The format that allows long keys and large values. Release 0.3.0 reads it.
pub(crate) const EXTENDED_FORMAT: u8 = 2;

/// The latest format, which a store has while it holds member state.
pub(crate) const FORMAT: u8 = 3;

/// A set of changes to a node's store, which must be applied atomically.
///
/// Batches must be applied in order. A caller that cannot store one yet may keep it and
/// [append](Self::append) the next. The result stays within a small multiple of the node's state.
#[derive(Clone, Debug, Default)]
pub struct StoreBatch {
    /// The changes, in pieces of bounded size, so that a batch can grow or be joined with another
    /// without moving them.
    segments: Vec<BatchSegment>,
    len: usize,
    /// The number of changes that remained after the batch was last compacted by `settle`.
    settled: usize,
    /// The total size of the new values.
    bytes: usize,
    /// The value of `bytes` after the batch was last compacted.
    settled_bytes: usize,
}

/// Consecutive changes of a batch.
#[derive(Clone, Debug, Default)]
struct BatchSegment {
    changes: Vec<Change>,
    /// The concatenated new values. An allocation per value would dominate the cost of a batch.
    values: Vec<u8>,
}

/// The number of changes at which a `BatchSegment` is full.
const MAX_SEGMENT_CHANGES: usize = 4096;
/// The bytes of values at which a `BatchSegment` is full.
const MAX_SEGMENT_BYTES: usize = 256 * 1024;

impl BatchSegment {
    fn iter(&self) -> impl Iterator<Item = (&KeyBytes, Option<&[u8]>)> {
        let value = |at: &Range<usize>| self.values.get(at.clone()).unwrap_or_default();
        (self.changes.iter()).map(move |(key, at)| (key, at.as_ref().map(value)))
    }

    const fn is_full(&self) -> bool {
        self.changes.len() >= MAX_SEGMENT_CHANGES || self.values.len() >= MAX_SEGMENT_BYTES
    }
}

impl PartialEq for StoreBatch {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for StoreBatch {}

/// A key and the range of its new value, or `None` for a removal.
type Change = (KeyBytes, Option<Range<usize>>);

/// An encoded key. The longest has a kind and three numbers.
type KeyBytes = heapless::Vec<u8, 25>;

/// The number of changes by which a batch may grow, beyond doubling, before it is compacted.
const BATCH_SLACK_CHANGES: usize = 65_536;
/// The same for the bytes of its values.
const BATCH_SLACK_BYTES: usize = 32 << 20;

impl StoreBatch {
    /// The changes in order: each is a key of at most 25 bytes with its new value, or `None` for a
    /// removal. If a key occurs twice, the later change wins.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], Option<&[u8]>)> {
        let changes = self.segments.iter().flat_map(BatchSegment::iter);
        let mut changes = changes.map(|(key, value)| (key.as_slice(), value));
        (0..self.len).map(move |_| changes.next().unwrap_or_default())
    }

    /// The number of changes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no changes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Appends the next batch, so that both are stored as one.
    ///
    /// It [compacts](Self::settle) the result whenever that has doubled in length. If such a pause
    /// is too long, for example under the node's lock, use [`chain`](Self::chain).
    pub fn append(&mut self, later: Self) {
        let was_empty = self.is_empty();
        self.chain(later);
        if !was_empty && self.should_settle() {
            self.settle();
        }
    }

    /// Appends the next batch without compacting the result. It copies at most a few thousand
    /// changes, and moves one pointer for every few thousand more.
    ///
    /// To bound memory, call [`settle`](Self::settle) when [`should_settle`](Self::should_settle)
    /// returns `true`.
    pub fn chain(&mut self, mut later: Self) {
        if self.is_empty() {
            *self = later;
        } else if let [only] = later.segments.as_slice() {
            only.iter()
                .for_each(|(key, value)| self.push(key.clone(), value));
        } else {
            self.len = self.len.saturating_add(later.len);
            self.bytes = self.bytes.saturating_add(later.bytes);
            self.segments.append(&mut later.segments);
        }
    }

    /// Whether the batch has grown enough since it was last [compacted](Self::settle) to do so
    /// again.
    #[must_use]
    pub const fn should_settle(&self) -> bool {
        let max_changes = self
            .settled
            .saturating_mul(2)
            .saturating_add(BATCH_SLACK_CHANGES);
        let max_bytes = self
            .settled_bytes
            .saturating_mul(2)
            .saturating_add(BATCH_SLACK_BYTES);
        self.len > max_changes || self.bytes > max_bytes
    }

    /// The total size of the new values.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Compacts the batch: keeps only the last change of each key, and sorts by key. O(n log n).
    pub fn settle(&mut self) {
        self.settle_without(|_| false);
    }

    /// Compacts the batch, and also drops removals of keys that are absent from the store.
    pub(crate) fn settle_without(&mut self, is_absent: impl Fn(&[u8]) -> bool) {
        let unsettled = take(self);
        let mut changes: Vec<_> = unsettled
            .segments
            .iter()
            .flat_map(BatchSegment::iter)
            .collect();
        changes.sort_by_key(|(key, _)| *key);
        for of_key in changes.chunk_by(|(one, _), (other, _)| one == other) {
            match of_key.last() {
                Some((key, None)) if is_absent(key) => {}
                Some((key, value)) => self.push((*key).clone(), *value),
                None => {}
            }
        }
        (self.settled, self.settled_bytes) = (self.len, self.bytes);
    }

    /// Drops the last few thousand changes. Returns whether there were any.
    pub(crate) fn drop_segment(&mut self) -> bool {
        let segment = self.segments.pop();
        let changes = segment.as_ref().map_or(0, |segment| segment.changes.len());
        let bytes = segment.as_ref().map_or(0, |segment| segment.values.len());
        self.len = self.len.saturating_sub(changes);
        self.bytes = self.bytes.saturating_sub(bytes);
        segment.is_some()
    }

    pub(crate) fn put(&mut self, key: RecordKey, value: &[u8]) {
        self.push(key.encode(), Some(value));
    }

    pub(crate) fn remove(&mut self, key: RecordKey) {
        self.push(key.encode(), None);
    }

    fn push(&mut self, key: KeyBytes, value: Option<&[u8]>) {
        if self.segments.last().is_none_or(BatchSegment::is_full) {
            self.segments.push(BatchSegment::default());
        }
        let Some(BatchSegment { changes, values }) = self.segments.last_mut() else {
            return;
        };
        let at = value.map(|value| {
            let begin = values.len();
            values.extend_from_slice(value);
            begin..values.len()
        });
        changes.push((key, at));
        self.bytes = self.bytes.saturating_add(value.map_or(0, <[u8]>::len));
        self.len = self.len.saturating_add(1);
    }
}

/// Why a node cannot be restored from its store.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// The configuration is invalid, regardless of the store.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The store has this newer format, from a later version of this library.
    #[error(
        "the store has format {0}, but this version reads only up to {FORMAT}: run a newer version, or start with an empty store"
    )]
    Later(u8),
    /// The store belongs to another node, or to another cluster.
    #[error(
        "the store belongs to node {name:?} of cluster {cluster:?}: check the node and cluster names, or give this node its own store"
    )]
    Foreign {
        /// The node that wrote it.
        name: String,
        /// That node's cluster.
        cluster: String,
    },
    /// A record is malformed or contradicts another. The map can still be fetched from peers,
    /// unless all of them have stopped.
    #[error(
        "the store is damaged: restore it from a backup, or start with an empty store and resync from the cluster"
    )]
    Damaged,
}

/// A stored record is malformed or contradicts another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Damaged;

impl From<Damaged> for RestoreError {
    fn from(_: Damaged) -> Self {
        Self::Damaged
    }
}

/// The key of a stored record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordKey {
    Format,
    Stamp,
    Attributes,
    Member(NodeId),
    Pruned,
    Log(Origin),
    Write(Origin, u64),
}

impl RecordKey {
    /// Encodes the kind in one byte and each number in eight big-endian bytes, so that one writer's
    /// writes are adjacent and sorted by version.
    fn encode(self) -> KeyBytes {
        let of = |origin: Origin| (origin.id.as_u64(), origin.generation.stamp().to_bits());
        let (kind, numbers): (u8, &[u64]) = match self {
            Self::Format => (0, &[]),
            Self::Stamp => (1, &[]),
            Self::Attributes => (2, &[]),
            Self::Member(id) => (3, &[id.as_u64()]),
            Self::Pruned => (4, &[]),
            Self::Log(origin) => (5, &[of(origin).0, of(origin).1]),
            Self::Write(origin, version) => (6, &[of(origin).0, of(origin).1, version]),
        };
        let mut key = KeyBytes::new();
        let mut fits = key.push(kind).is_ok();
        for number in numbers {
            fits &= key.extend_from_slice(&number.to_be_bytes()).is_ok();
        }
        debug_assert!(fits, "three numbers are the most");
        key
    }

    /// Decodes a key. `None` if it is not valid in this format.
    pub(crate) fn decode(key: &[u8]) -> Option<Self> {
        let (kind, numbers) = key.split_first()?;
        let (numbers, rest) = numbers.as_chunks::<8>();
        let numbers: Vec<u64> = numbers
            .iter()
            .map(|bytes| u64::from_be_bytes(*bytes))
            .collect();
        let origin = |id, generation| Origin {
            id: NodeId::from_u64(id),
            generation: Generation::new(Stamp::from_bits(generation)),
        };
        let key = match (kind, &*numbers) {
            (0, []) => Self::Format,
            (1, []) => Self::Stamp,
            (2, []) => Self::Attributes,
            (3, [id]) => Self::Member(NodeId::from_u64(*id)),
            (4, []) => Self::Pruned,
            (5, [id, generation]) => Self::Log(origin(*id, *generation)),
            (6, [id, generation, version]) => Self::Write(origin(*id, *generation), *version),
            _ => return None,
        };
        rest.is_empty().then_some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_read_as_it_was_written() {
        let origin = Origin {
            id: NodeId::from_u64(7),
            generation: Generation::new(Stamp::from_bits(u64::MAX)),
        };
        for key in [
            RecordKey::Format,
            RecordKey::Stamp,
            RecordKey::Attributes,
            RecordKey::Member(origin.id),
            RecordKey::Pruned,
            RecordKey::Log(origin),
            RecordKey::Write(origin, 300),
        ] {
            let bytes = key.encode();
            assert!(bytes.len() <= 25);
            assert_eq!(RecordKey::decode(&bytes), Some(key));
            assert_eq!(RecordKey::decode(&bytes[..bytes.len() - 1]), None);
        }
        assert_eq!(RecordKey::decode(&[9]), None);
    }

    #[test]
    fn a_batch_of_overwritten_large_values_is_compacted() {
        let (mut batch, value) = (StoreBatch::default(), alloc::vec![1; 1 << 20]);
        for _ in 0..100 {
            let mut later = StoreBatch::default();
            later.put(RecordKey::Stamp, &value);
            batch.append(later);
            assert!(batch.len() <= 34, "{}", batch.len());
        }
    }

    #[test]
    fn the_later_batch_wins() {
        let mut batch = StoreBatch::default();
        batch.put(RecordKey::Stamp, &[1]);
        batch.remove(RecordKey::Pruned);
        let mut later = StoreBatch::default();
        later.put(RecordKey::Stamp, &[2]);
        batch.append(later);
        assert_eq!(batch.len(), 3);
        batch.settle();
        let records: Vec<_> = batch.iter().collect();
        assert_eq!(records, [(&[1][..], Some(&[2][..])), (&[4], None)]);
    }
}
