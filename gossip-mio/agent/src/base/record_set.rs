//! The records of an import, packed so that they take about as much memory as they would count
//! against `max_map`.

use std::hash::{BuildHasher, RandomState};
use std::io::BufRead;

use gossip_mio::gossip_core::{Key, Policy, Value};
use hashbrown::HashTable;
use serde::{Deserialize, Serialize};

use super::arena::Arena;
use super::records::{BadLine, Expiry, IfCut, Record, RecordReader, now_ms};

/// The bytes of a stored write besides its key, value and variable-length integers.
const WRITE_FIXED_BYTES: usize = 13;

/// More than the size of any encoded [`Header`].
const MAX_HEADER_BYTES: usize = 80;

/// The hash tables over which the keys are spread. A table is copied when it grows, so a single one
/// would need twice its final size.
const KEY_TABLES: usize = 16;

/// The size and the limit of the map that receives an import, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct MapSize {
    pub(crate) used: usize,
    pub(crate) max: usize,
}

/// Why an import cannot be read.
#[derive(Debug)]
pub(crate) enum ReadError {
    Invalid(BadLine),
    TooLarge(BadLine),
}

/// The offset of a record in its set. `MAX_IMPORT_BYTES` keeps it within 32 bits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position(u32);

/// The fields of a record besides the bytes of its key, value and receipts.
#[derive(Serialize, Deserialize)]
struct Header {
    line: usize,
    value_bytes: usize,
    receipt_bytes: usize,
    policy: Policy,
    counter: Option<i64>,
    expiry: Expiry,
    is_sibling: bool,
}

/// Valid records without repeated keys, in the order of their lines.
#[derive(Default)]
pub(crate) struct RecordSet {
    /// For each record: the key's length in two bytes, the key, a [`Header`] and the value.
    packed: Arena,
    /// Each sibling line after the first line of its key, sorted.
    siblings: Vec<(Position, Position)>,
    /// A sign that the input is incomplete, which does not prevent the import.
    pub(crate) warning: Option<&'static str>,
}

impl RecordSet {
    /// Reads an import, and stops at the first line that is invalid or cannot fit in the map.
    pub(crate) fn read(
        input: impl BufRead,
        map: MapSize,
        if_cut: IfCut,
        mut on_line: impl FnMut(usize),
    ) -> Result<Self, ReadError> {
        // Overwrites may exceed the limit by an eighth, and a replica can already be beyond it.
        let max_live = map.used.max(map.max).saturating_add(map.max / 8);
        // Expired lines are not written. A replica may hold four times `max_map` after a partition,
        // so no export is larger.
        let max_total = map.max.saturating_mul(4);
        let (mut set, mut live, mut total) = (Self::default(), 0, 0);
        let mut tables = [const { HashTable::new() }; KEY_TABLES];
        let hasher = RandomState::new();
        let mut reader = RecordReader::new(input, if_cut);
        while let Some(record) = reader.read().map_err(ReadError::Invalid)? {
            let (line, key) = (record.line, record.key.as_str().as_bytes());
            let bad = |sentence| BadLine { line, sentence };
            let bytes = key.len() + record.value.len() + WRITE_FIXED_BYTES;
            total += bytes + record.receipts.len();
            if !record.expiry.has_passed(now_ms()) {
                live += bytes;
            }
            if live > max_live || total > max_total {
                return Err(ReadError::TooLarge(bad(format!(
                    "the import is larger than the map's limit of {} bytes: raise max_map on every node",
                    map.max
                ))));
            }
            let no_memory = || {
                let sentence = "there is not enough memory: split the input into several imports";
                ReadError::TooLarge(bad(sentence.to_owned()))
            };
            let position = set.push(&record).ok_or_else(no_memory)?;
            let key_at = |at: &Position| set.split_key(*at).map(|(key, _)| key);
            let hash = hasher.hash_one(Some(key));
            // A table itself uses the highest and the lowest bits.
            let [_, _, middle, ..] = hash.to_be_bytes();
            #[expect(clippy::indexing_slicing, reason = "the remainder is below the length")]
            let first_lines = &mut tables[usize::from(middle) % KEY_TABLES];
            let first = first_lines.find(hash, |at| key_at(at) == Some(key));
            match (first.copied(), record.is_sibling) {
                (None, false) => {
                    let rehash = |at: &Position| hasher.hash_one(key_at(at));
                    (first_lines.try_reserve(1, rehash)).map_err(|_| no_memory())?;
                    first_lines.insert_unique(hash, position, rehash);
                }
                (Some(first), true) => {
                    set.siblings.try_reserve(1).map_err(|_| no_memory())?;
                    set.siblings.push((first, position));
                }
                (Some(first), false) => {
                    let first = set.get(first).map_or(0, |first| first.line);
                    return Err(ReadError::Invalid(bad(format!(
                        "the key is already on line {first}: remove one of the two lines"
                    ))));
                }
                (None, true) => {
                    let sentence = "this sibling has no earlier line with its key: remove the field sibling to import it";
                    return Err(ReadError::Invalid(bad(sentence.to_owned())));
                }
            }
            on_line(line);
        }
        set.warning = reader
            .lacks_start()
            .then_some("the export lacks its first line: unless you filtered it, export again");
        set.siblings.sort_unstable();
        Ok(set)
    }

    /// Appends a record. `None` if memory is exhausted.
    fn push(&mut self, record: &Record) -> Option<Position> {
        let header = Header {
            line: record.line,
            value_bytes: record.value.len(),
            receipt_bytes: record.receipts.len(),
            policy: record.policy,
            counter: record.counter,
            expiry: record.expiry,
            is_sibling: record.is_sibling,
        };
        let mut buffer = [0; MAX_HEADER_BYTES];
        let header = &*postcard::to_slice(&header, &mut buffer).ok()?;
        let key = record.key.as_str().as_bytes();
        let key_bytes = u16::try_from(key.len()).ok()?.to_le_bytes();
        let parts = [
            key_bytes.as_slice(),
            key,
            header,
            record.value.as_bytes(),
            &record.receipts,
        ];
        let start = self.packed.push(&parts).ok()?;
        u32::try_from(start).ok().map(Position)
    }

    /// The key of a record, and the bytes after it.
    fn split_key(&self, at: Position) -> Option<(&[u8], &[u8])> {
        let bytes = self.packed.get(usize::try_from(at.0).ok()?)?;
        let (length, rest) = bytes.split_first_chunk()?;
        rest.split_at_checked(u16::from_le_bytes(*length).into())
    }

    /// A record and the position of the next. `None` at the end.
    fn unpack(&self, at: Position) -> Option<(Record, Position)> {
        let (key, after_key) = self.split_key(at)?;
        let (header, rest) = postcard::take_from_bytes::<Header>(after_key).ok()?;
        let (value, rest) = rest.split_at_checked(header.value_bytes)?;
        let (receipts, rest) = rest.split_at_checked(header.receipt_bytes)?;
        let record = Record {
            receipts: receipts.to_vec(),
            line: header.line,
            key: Key::new(std::str::from_utf8(key).ok()?).ok()?,
            value: Value::new(value).ok()?,
            policy: header.policy,
            counter: header.counter,
            expiry: header.expiry,
            is_sibling: header.is_sibling,
        };
        let bytes = size_of::<u16>() + key.len() + after_key.len() - rest.len();
        let next = at.0.checked_add(u32::try_from(bytes).ok()?)?;
        Some((record, Position(next)))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.packed.size() == 0
    }

    pub(crate) fn get(&self, at: Position) -> Option<Record> {
        self.unpack(at).map(|(record, _)| record)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Position, Record)> {
        let mut at = Position(0);
        std::iter::from_fn(move || {
            let (record, next) = self.unpack(at)?;
            Some((std::mem::replace(&mut at, next), record))
        })
    }

    /// The sibling lines of the key whose first line is at `first`.
    pub(crate) fn siblings(
        &self,
        first: Position,
    ) -> impl Iterator<Item = (Position, Record)> + Clone {
        let start = self.siblings.partition_point(|(of, _)| *of < first);
        (self.siblings.iter().skip(start))
            .take_while(move |(of, _)| *of == first)
            .filter_map(|(_, at)| Some((*at, self.get(*at)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::bulk_json;
    use crate::base::records::RecordLine;

    const MAX_MAP: usize = 20_000;

    fn read(text: &str, used: usize) -> Result<RecordSet, ReadError> {
        RecordSet::read(
            text.as_bytes(),
            MapSize { used, max: MAX_MAP },
            IfCut::Refuse,
            |_| {},
        )
    }

    /// Lines that count 20 bytes each.
    fn lines(count: usize, more: &str) -> String {
        let line = |n| format!("{{\"key\":\"{n:07}\",\"value\":\"\"{more}}}\n");
        (0..count).map(line).collect()
    }

    #[test]
    fn short_keys_take_little_more_than_their_share_of_the_map() {
        let set = read(&lines(1000, ""), 0).unwrap();
        assert_eq!(set.iter().count(), 1000);
        assert!(set.packed.size() <= MAX_MAP);
    }

    #[test]
    fn only_lines_that_the_map_would_hold_count_against_its_limit() {
        let refused_at = |text: String, used| match read(&text, used) {
            Err(ReadError::TooLarge(bad)) => bad.line,
            _ => 0,
        };
        assert_eq!(refused_at(lines(5000, ""), 0), 1126);
        assert_eq!(refused_at(lines(5000, ""), 3 * MAX_MAP), 3126);
        let expired = lines(5000, r#","expires_ms":1000000000000"#);
        assert_eq!(refused_at(expired, 0), 4001);
    }

    #[test]
    fn every_field_survives_packing() {
        let lines = [
            r#"{"key":"é","value":{"hex":"00ff"},"policy":"keep_siblings","ttl_s":1.5}"#,
            r#"{"key":"n","counter":-9223372036854775808,"expires_ms":18446744073709551615}"#,
            r#"{"key":"é","value":"","sibling":true}"#,
        ];
        let set = read(&lines.join("\n"), 0).unwrap();
        let text = |(_, record)| {
            let mut json = Vec::new();
            bulk_json::to_writer(&mut json, &RecordLine::from(record)).unwrap();
            String::from_utf8(json).unwrap()
        };
        assert_eq!(set.iter().map(text).collect::<Vec<_>>(), lines);
    }
}
