//! Parses the tables of `docs/ENCODING.md` and updates its generated blocks.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::string::{String, ToString};
use std::vec::Vec;
use std::{env, format, fs};

use serde_json::Value;

use super::trace::Part;

/// The path of a file in this package.
pub(super) fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name)
}

pub(super) fn read(name: &str) -> String {
    fs::read_to_string(path(name)).unwrap_or_default()
}

/// Asserts that a file contains exactly this text, or writes it if `GOSSIP_WRITE` is set.
pub(crate) fn assert_holds(name: &str, text: &str) {
    if env::var_os("GOSSIP_WRITE").is_some() {
        // Replace it atomically, because another test may be reading it.
        let new = path(&format!("{name}.new"));
        fs::write(&new, text).unwrap();
        fs::rename(new, path(name)).unwrap();
    }
    let is = read(name);
    let mut lines = is.lines().zip(text.lines()).zip(1..);
    if let Some(((is, should), line)) = lines.find(|((is, should), _)| is != should) {
        panic!(
            "{name} differs from the code. Line {line} is\n{is}\nand should be\n{should}\n\
             If the change is intended: GOSSIP_WRITE=1 cargo test -p gossip-core --all-features --lib -- spec_tests vectors"
        );
    }
    assert_eq!(is.len(), text.len(), "{name} has the wrong length");
}

/// The rows of the first table below each heading.
pub(super) fn tables(page: &str) -> BTreeMap<String, Vec<Vec<String>>> {
    let mut tables: BTreeMap<String, Vec<Vec<String>>> = BTreeMap::new();
    let (mut heading, mut is_code, mut rows) = (String::new(), false, 0);
    for line in page.lines() {
        is_code ^= line.starts_with("```");
        if is_code {
            continue;
        }
        if line.starts_with('#') {
            heading = line.trim_start_matches(['#', ' ']).to_string();
            rows = 0;
        } else if let Some(row) = line.strip_prefix('|').filter(|_| rows != usize::MAX) {
            rows += 1;
            // Skip the header row and the separator.
            if rows > 2 {
                let cells = row.split('|').map(|cell| cell.trim().replace('`', ""));
                let table = tables.entry(heading.clone()).or_default();
                table.push(cells.collect());
            }
        } else if rows > 0 {
            rows = usize::MAX;
        }
    }
    tables
}

/// Replaces the content of the code block that starts with "```text NAME".
pub(super) fn put_block(page: &mut String, name: &str, text: &str) {
    let fence = format!("```text {name}\n");
    let begin = page
        .find(&fence)
        .map(|at| at + fence.len())
        .unwrap_or_else(|| panic!("the page has no block {name}"));
    let end = begin + page[begin..].find("```").unwrap();
    page.replace_range(begin..end, text);
}

/// The encoding of each type according to the code: one row per field or variant.
pub(super) fn definitions<'a>(
    parts: impl Iterator<Item = &'a Part>,
) -> BTreeMap<String, Vec<Vec<String>>> {
    let mut found: BTreeMap<String, BTreeMap<usize, Vec<String>>> = BTreeMap::new();
    for part in parts {
        collect(part, &mut found);
    }
    let rows = |rows: BTreeMap<usize, Vec<String>>| rows.into_values().collect();
    found
        .into_iter()
        .map(|(name, found)| (name, rows(found)))
        .collect()
}

/// Whether a cell contains an absent optional field, whose encoding is therefore unknown.
fn has_gap(cell: &str) -> bool {
    cell.split(", ").any(|field| field.ends_with("optional"))
}

fn collect(part: &Part, found: &mut BTreeMap<String, BTreeMap<usize, Vec<String>>>) {
    part.parts.iter().for_each(|part| collect(part, found));
    let is_type = part
        .encoding
        .starts_with(|first: char| first.is_uppercase());
    if !is_type {
        return;
    }
    let rows = found.entry(part.encoding.clone()).or_default();
    let mut record = |at: usize, row: Vec<String>| {
        // An absent field does not show its encoding.
        let is_shown = |row: &Vec<String>| !row.last().is_some_and(|cell| has_gap(cell));
        match rows.get(&at).filter(|row| is_shown(row)) {
            None => drop(rows.insert(at, row)),
            Some(known) if is_shown(&row) => assert_eq!(*known, row, "in {}", part.encoding),
            Some(_) => {}
        }
    };
    let fields = part.parts.iter().filter(|part| !part.bytes.is_empty());
    if let Some((number, variant)) = part.variant {
        let followed_by: Vec<String> = fields
            .skip(1)
            .map(|field| {
                format!("{} {}", field.name, field.encoding)
                    .trim()
                    .to_string()
            })
            .collect();
        let row = [number.to_string(), variant.into(), followed_by.join(", ")];
        return record(number.try_into().unwrap(), row.into());
    }
    for (at, field) in fields.enumerate() {
        record(at, [field.name.clone(), field.encoding.clone()].into());
    }
}

/// Renders JSON with sorted keys, because key order depends on the features of the build.
pub(super) fn json(value: &Value) -> String {
    let mut value = value.clone();
    value.sort_all_objects();
    value.to_string()
}

/// Renders a file of test vectors as JSON, one vector per line.
pub(crate) fn lines(about: &str, lists: &[(&str, Vec<Value>)]) -> String {
    let mut text = format!("{{\n\"about\": {}", Value::from(about));
    for (name, vectors) in lists {
        let vectors: Vec<String> = vectors.iter().map(json).collect();
        text += &format!(",\n\"{name}\": [\n{}\n]", vectors.join(",\n"));
    }
    text + "\n}\n"
}
