//! Builds the line of a watch from pieces that other watches can share.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use gossip_mio::gossip_core::{Key, Value};
use serde::Serialize;

use crate::api::data::ChangedEntry;
use crate::http::backlog::{Backlog, Line, MAX_UNSHARED_BYTES};
use crate::output::json::json_line;

/// The average size of a piece's source.
const PIECE_BYTES: u64 = 32 << 10;

const TAIL: &[u8] = b"]}\n";

/// The length that stands for a deleted value.
const DELETED: usize = usize::MAX;

/// The JSON object `fields`, which must not be empty, with the further field `entries`.
pub(super) fn entry_line(
    backlog: &Arc<Backlog>,
    fields: &impl Serialize,
    entries: impl IntoIterator<Item = (Key, Option<Value>)>,
) -> Line {
    let mut head = json_line(fields);
    head.truncate(head.len().saturating_sub("}\n".len()));
    head.extend_from_slice(b",\"entries\":");
    let sources = pack(entries);
    if sources.iter().map(|it| it.len()).sum::<usize>() <= MAX_UNSHARED_BYTES {
        let text = sources
            .iter()
            .map(|it| render(it))
            .collect::<Vec<_>>()
            .concat();
        if text.len() <= MAX_UNSHARED_BYTES {
            return [&head, &text, TAIL].concat().into();
        }
    }
    backlog.line((head, TAIL), sources, render)
}

/// Each source is the byte that precedes its JSON, and then keys and values with their lengths.
fn pack(entries: impl IntoIterator<Item = (Key, Option<Value>)>) -> Vec<Arc<[u8]>> {
    let (mut sources, mut source, mut is_full) = (Vec::new(), vec![b'['], false);
    for (key, value) in entries {
        if is_full {
            sources.push(Arc::from(source.as_slice()));
            source.clear();
            source.push(b',');
        }
        let start = source.len();
        for field in [
            Some(key.as_str().as_bytes()),
            value.as_ref().map(Value::as_bytes),
        ] {
            source.extend_from_slice(&field.map_or(DELETED, <[u8]>::len).to_ne_bytes());
            source.extend_from_slice(field.unwrap_or_default());
        }
        // A boundary depends only on its own entry, so a write leaves the other pieces unchanged.
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(key.as_str());
        is_full = hash % PIECE_BYTES < u64::try_from(source.len() - start).unwrap_or(u64::MAX);
    }
    sources.push(source.into());
    sources
}

/// Takes a key or value. Returns `None` for a deleted value, and at the end.
fn take_field<'a>(source: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = source.split_first_chunk()?;
    *source = rest;
    source.split_off(..usize::from_ne_bytes(*length))
}

fn render(mut source: &[u8]) -> Vec<u8> {
    let mut text = source.split_off(..1).unwrap_or_default().to_vec();
    while let Some(key) = take_field(&mut source) {
        let key = String::from_utf8_lossy(key);
        let value = take_field(&mut source).and_then(|bytes| Value::new(bytes).ok());
        text.extend_from_slice(json_line(&ChangedEntry { key, value }).trim_ascii_end());
        if !source.is_empty() {
            text.push(b',');
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(number: usize) -> (Key, Option<Value>) {
        let values = [
            None,
            Some(vec![]),
            Some(vec![0xff; 99]),
            Some("\"é\u{202e}\n".into()),
        ];
        let value = values[number % 4].clone().map(|it| Value::new(it).unwrap());
        (Key::new(&format!("k{number}")).unwrap(), value)
    }

    #[test]
    fn the_pieces_add_up_to_the_json_of_the_entries() {
        for count in [0, 1, 4, 5000] {
            let entries = (0..count).map(entry);
            let text: Vec<_> = pack(entries.clone())
                .iter()
                .flat_map(|it| render(it))
                .chain(*b"]\n")
                .collect();
            let whole: Vec<_> = entries
                .map(|(key, value)| ChangedEntry { key, value })
                .collect();
            assert!(text == json_line(&whole), "{count}");
        }
    }

    #[test]
    fn a_deleted_key_changes_one_piece() {
        let (old, new) = (pack((0..20_000).map(entry)), pack((1..20_000).map(entry)));
        assert!(new.len() > 5);
        assert_eq!(new.iter().filter(|it| !old.contains(it)).count(), 1);
    }
}
