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
//! | `Format` | format version, names, peak size, whether the map was synced, and hashes of the keys and seeds | rejecting the store of another node or cluster; expiry |
//! | `Stamp` | the latest stamp | monotonic generations and stamps, even if the clock went back |
//! | `Attributes` | the attributes set by the application | advertising them from the start |
//! | `Member`, by id | the member's address | finding the cluster if no seed responds |
//! | `Pruned` | the prune stamp and pruned origins | not resurrecting deleted keys |
//! | `Log`, by origin | the frontier and GC watermark | the same |
//! | `Write`, by origin and version | the write | the map's content |

mod segment;

use alloc::string::String;
use alloc::vec::Vec;

use crate::api::config::ConfigError;
use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, NodeId};
use crate::base::origin::Origin;
use segment::{KeyBytes, Segment, Update};

/// The format of the records. Those of formats 1 and 2 are a subset, and need no migration.
pub(crate) const FORMAT: u8 = 3;

/// A set of changes to a node's store, which must be applied atomically.
///
/// Batches must be applied in order. A caller that cannot store one yet may keep it and
/// [append](Self::append) the next. The result stays within a small multiple of the node's state.
#[derive(Clone, Debug, Default)]
pub struct StoreBatch {
    /// The changes, in pieces of bounded size, so that a batch can grow or be joined with another
    /// without moving them.
    segments: Vec<Segment>,
    /// The order of the changes from `settle` until the next change, and otherwise empty. Sorting
    /// the changes themselves would copy a batch that may hold the whole map.
    sorted: Vec<Position>,
    len: usize,
    /// The number of changes that remained after the batch was last compacted by `settle`.
    settled: usize,
    /// The total size of the new values.
    bytes: usize,
    /// The value of `bytes` after the batch was last compacted.
    settled_bytes: usize,
}

/// The index of a segment, and of a change in it.
type Position = (u32, u16);

fn segment_index((segment, _): Position) -> usize {
    usize::try_from(segment).unwrap_or(usize::MAX)
}

impl PartialEq for StoreBatch {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for StoreBatch {}

/// The number of changes by which a batch may grow, beyond doubling, before it is compacted.
const BATCH_SLACK_CHANGES: usize = 65_536;
/// The same for the bytes of its values.
const BATCH_SLACK_BYTES: usize = 32 << 20;

impl StoreBatch {
    /// The changes in order: each is a key of at most 25 bytes with its new value, or `None` for a
    /// removal. If a key occurs twice, the later change wins.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], Option<&[u8]>)> {
        let sorted = self.sorted.iter().filter_map(|at| self.get(*at));
        // `sorted` is empty or complete, so only one of the two is read.
        let changes = sorted.chain(self.segments.iter().flat_map(Segment::iter));
        let mut changes = changes.map(|(key, update)| (key.as_slice(), update.value()));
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
    /// changes, and moves a few pointers for every further 64 KiB.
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
            self.sorted.clear();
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
        self.sort();
        let mut has_discarded = false;
        for (rank, at) in self.sorted.iter().enumerate() {
            let next = self.sorted.get(rank.saturating_add(1));
            let is_obsolete = self.get(*at).is_some_and(|(key, update)| {
                next.is_some_and(|next| self.key(*next) == key.as_slice())
                    || update.value().is_none() && is_absent(key)
            });
            if is_obsolete && let Some(segment) = self.segments.get_mut(segment_index(*at)) {
                segment.discard(at.1.into());
                has_discarded = true;
            }
        }
        if has_discarded {
            self.segments.iter_mut().for_each(Segment::sweep);
            self.segments.retain(|segment| segment.len() > 0);
            self.len = self.segments.iter().map(Segment::len).sum();
            self.bytes = self.segments.iter().map(Segment::bytes).sum();
            self.sort();
        }
        (self.settled, self.settled_bytes) = (self.len, self.bytes);
    }

    /// Fills `sorted`. The changes of one key keep their order.
    fn sort(&mut self) {
        self.sorted = Vec::new();
        let mut sorted = Vec::with_capacity(self.len);
        for (number, segment) in (0..).zip(&self.segments) {
            sorted.extend((0..).take(segment.len()).map(|index| (number, index)));
        }
        sorted.sort_by_key(|at| self.key(*at));
        self.sorted = sorted;
    }

    fn key(&self, at: Position) -> &[u8] {
        let segment = self.segments.get(segment_index(at));
        segment.map_or(&[], |segment| segment.key(at.1.into()))
    }

    fn get(&self, at: Position) -> Option<(&KeyBytes, Update<'_>)> {
        self.segments.get(segment_index(at))?.get(at.1.into())
    }

    /// Drops up to a few thousand changes. Returns whether there were any.
    pub(crate) fn drop_segment(&mut self) -> bool {
        self.sorted.clear();
        let segment = self.segments.pop();
        let changes = segment.as_ref().map_or(0, Segment::len);
        let bytes = segment.as_ref().map_or(0, Segment::bytes);
        self.len = self.len.saturating_sub(changes);
        self.bytes = self.bytes.saturating_sub(bytes);
        segment.is_some()
    }

    pub(crate) fn put(&mut self, key: RecordKey, value: &[u8]) {
        self.push(key.encode(), Update::Copy(value));
    }

    /// As [`put`](Self::put), without copying the value.
    pub(crate) fn put_shared(&mut self, key: RecordKey, value: &segment::SharedBytes) {
        self.push(key.encode(), Update::Share(value));
    }

    pub(crate) fn remove(&mut self, key: RecordKey) {
        self.push(key.encode(), Update::Remove);
    }

    fn push(&mut self, key: KeyBytes, update: Update<'_>) {
        self.sorted.clear();
        match self.segments.last_mut() {
            Some(last) if last.fits(update) => last.push(key, update),
            full => {
                full.into_iter().for_each(Segment::shrink);
                let mut next = Segment::default();
                next.push(key, update);
                self.segments.push(next);
            }
        }
        self.bytes = self.bytes.saturating_add(update.bytes());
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
    /// The store has data and last ran with keys, but none of those keys and none of its seeds is
    /// configured. If it is another cluster's, its values would replace those of this one.
    ///
    /// The store is unchanged. To keep it, set [`Config::former_key`](crate::Config::former_key).
    #[error(
        "the store's cluster was last seen with other keys and other seeds: if this is still the same cluster, keep it by setting `former_key` to `Some({key:#010x})` in the node's config\nif the node has moved to another cluster, discard the store by deleting its file"
    )]
    #[non_exhaustive]
    OtherCluster {
        /// The fingerprint of a key that the store last ran with.
        key: u32,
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

/// The reason why a store was not closed cleanly.
///
/// If several apply, this is the first in the order of the variants.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CloseError {
    /// The file was removed, replaced or emptied while it was open. The next start finds none of
    /// the writes, not even the acknowledged ones.
    #[error("the store file was removed or replaced while in use")]
    Removed,
    /// The last commit failed with this error. Its changes, which were never acknowledged, may be
    /// lost.
    #[error("the last changes could not be stored: {0}")]
    Commit(String),
    /// The last checkpoint failed with this error. The journal still holds every write, and
    /// the next start applies it.
    #[error("the journal was not emptied: {0}")]
    Checkpoint(String),
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;

    use super::*;

    fn owned((key, value): (&[u8], Option<&[u8]>)) -> (Vec<u8>, Option<Vec<u8>>) {
        (key.to_vec(), value.map(<[u8]>::to_vec))
    }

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
    fn settling_keeps_the_last_change_of_each_key_at_any_size() {
        let (mut batch, mut expected) = (StoreBatch::default(), BTreeMap::new());
        for round in 0..6_u8 {
            let mut later = StoreBatch::default();
            let lengths = [65_535, 0, 65_536, 1].into_iter().chain((0..90).cycle());
            for (n, len) in (0..[2500, 1][usize::from(round % 2)]).zip(lengths) {
                let key = RecordKey::Member(NodeId::from_u64((n * 7 + u64::from(round)) % 2300));
                let value = (n % 5 != 4).then(|| alloc::vec![round; len]);
                match &value {
                    Some(value) => later.put(key, value),
                    None => later.remove(key),
                }
                expected.insert(key.encode().to_vec(), value);
            }
            batch.chain(later);
            let applied: BTreeMap<_, _> = batch.iter().map(owned).collect();
            assert!(applied == expected, "round {round}");
            batch.settle();
            assert!(
                batch.iter().map(owned).eq(expected.clone()),
                "round {round}"
            );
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
