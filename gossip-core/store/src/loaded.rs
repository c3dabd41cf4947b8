//! The records of a store between opening it and restoring its node.

use std::collections::BTreeMap;

use crate::database::{Change, Record};

const CHUNK_BYTES: usize = 64 << 10;

/// What [`Store::inspect`](crate::Store::inspect) or [`Store::scan`](crate::Store::scan) finds in a
/// file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Inspection<R = Vec<(Vec<u8>, Vec<u8>)>> {
    /// The keys and values, as [`Store::read`](crate::Store::read) returns them.
    pub records: R,
    /// Whether the store was left without being closed, as after a crash. The records include
    /// those of the journal, so nothing is lost.
    pub has_open_journal: bool,
}

/// Records in chunks, which are freed as the node reads them. Two vectors per record would take
/// more memory than a small record takes in the map.
#[derive(Debug, Default)]
pub(crate) struct Loaded {
    /// The records of the tree, sorted by key.
    chunks: Vec<Chunk>,
    /// The changes of the journal.
    amendments: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
}

#[derive(Debug)]
struct Chunk {
    /// The length of each key and its value.
    lengths: Vec<(usize, usize)>,
    bytes: Vec<u8>,
}

impl Loaded {
    pub(crate) fn push(&mut self, key: &[u8], value: &[u8]) {
        let len = key.len() + value.len();
        if (self.chunks.last()).is_none_or(|last| last.bytes.len() + len > CHUNK_BYTES) {
            if let Some(full) = self.chunks.last_mut() {
                full.lengths.shrink_to_fit();
                full.bytes.shrink_to_fit();
            }
            self.chunks.push(Chunk {
                lengths: Vec::new(),
                bytes: Vec::with_capacity(len.max(CHUNK_BYTES)),
            });
        }
        if let Some(Chunk { lengths, bytes }) = self.chunks.last_mut() {
            lengths.push((key.len(), value.len()));
            bytes.extend_from_slice(key);
            bytes.extend_from_slice(value);
        }
    }

    /// Applies changes in order.
    pub(crate) fn amend<'a>(&mut self, changes: impl Iterator<Item = Change<'a>>) {
        let owned = changes.map(|(key, value)| (key.to_vec(), value.map(<[u8]>::to_vec)));
        self.amendments.extend(owned);
    }

    /// The records, sorted by key.
    pub(crate) fn into_records(self) -> impl Iterator<Item = Record> {
        let stored = self.chunks.into_iter().flat_map(Chunk::into_records);
        let (mut stored, mut amendments) =
            (stored.peekable(), self.amendments.into_iter().peekable());
        let merged = std::iter::from_fn(move || {
            let is_due = |(key, _): &(Vec<u8>, _)| stored.peek().is_none_or(|next| *key <= next.0);
            let Some((key, value)) = amendments.next_if(is_due) else {
                return stored.next().map(Some);
            };
            stored.next_if(|replaced| replaced.0 == key);
            Some(value.map(|value| (key, value)))
        });
        merged.flatten()
    }
}

impl Chunk {
    fn into_records(self) -> impl Iterator<Item = Record> {
        let (Self { lengths, bytes }, mut end) = (self, 0);
        let mut take = move |len| {
            end += len;
            bytes.get(end - len..end).unwrap_or_default().to_vec()
        };
        (lengths.into_iter()).map(move |(key, value)| (take(key), take(value)))
    }
}
