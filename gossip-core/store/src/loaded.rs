//! The records of a store between opening it and restoring its node.

use crate::database::Record;

const CHUNK_BYTES: usize = 64 << 10;

/// Records in chunks, which are freed as the node reads them. Two vectors per record would take
/// more memory than a small record takes in the map.
#[derive(Debug, Default)]
pub(crate) struct Loaded(Vec<Chunk>);

#[derive(Debug)]
struct Chunk {
    /// The length of each key and its value.
    lengths: Vec<(usize, usize)>,
    bytes: Vec<u8>,
}

impl Loaded {
    pub(crate) fn push(&mut self, key: &[u8], value: &[u8]) {
        let len = key.len() + value.len();
        if (self.0.last()).is_none_or(|last| last.bytes.len() + len > CHUNK_BYTES) {
            if let Some(full) = self.0.last_mut() {
                full.lengths.shrink_to_fit();
                full.bytes.shrink_to_fit();
            }
            self.0.push(Chunk {
                lengths: Vec::new(),
                bytes: Vec::with_capacity(len.max(CHUNK_BYTES)),
            });
        }
        if let Some(Chunk { lengths, bytes }) = self.0.last_mut() {
            lengths.push((key.len(), value.len()));
            bytes.extend_from_slice(key);
            bytes.extend_from_slice(value);
        }
    }

    pub(crate) fn into_records(self) -> impl Iterator<Item = Record> {
        self.0.into_iter().flat_map(|Chunk { lengths, bytes }| {
            let mut end = 0;
            let mut take = move |len| {
                end += len;
                bytes.get(end - len..end).unwrap_or_default().to_vec()
            };
            (lengths.into_iter()).map(move |(key, value)| (take(key), take(value)))
        })
    }
}
