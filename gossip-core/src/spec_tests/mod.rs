//! Tests that keep the specification in step with the code.
//!
//! `docs/ENCODING.md` specifies the encoding, and `vectors/` holds test vectors for other
//! implementations. These tests compare both with the code. After an intended change, regenerate
//! them:
//!
//! ```sh
//! GOSSIP_WRITE=1 cargo test -p gossip-core --all-features --lib -- spec_tests vectors
//! ```

mod conversation;
mod datagram;
pub(crate) mod document;
mod examples;
mod minimal;
mod nested;
mod trace;
mod vectors;

use core::fmt::Debug;
use std::format;
use std::string::{String, ToString};
use std::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::api::config::Config;
use crate::base::codec;
use crate::base::identity::MAX_NAME;
use crate::base::key_value::{MAX_KEY, MAX_VALUE};
use crate::model::member_log::attribute::{MAX_VOTES, decode_address};
use crate::model::membership::region::REGION_PARTS;
use crate::model::replica::Write;
use crate::protocol::anti_entropy::step::{LAST_EXCHANGE_STEP, MAX_STEP_DATAGRAMS};

use document::{assert_holds, definitions, put_block, read, tables};
use trace::Part;

const ENCODING: &str = "docs/ENCODING.md";

/// The first `cells` cells of each row.
fn first<'a>(rows: &'a [Vec<String>], cells: usize) -> Vec<&'a [String]> {
    let first = |row: &'a Vec<String>| row.get(..cells).unwrap_or(row);
    rows.iter().map(first).collect()
}

#[test]
fn the_encoding_tables_match_the_code() {
    let datagrams = examples::datagrams();
    let mut parts: Vec<Part> = datagrams
        .iter()
        .map(|(_, bytes)| datagram::datagram(bytes))
        .collect();
    parts.extend(examples::others());
    let page = read(ENCODING);
    let tables = tables(&page);
    let mut wrong = String::new();
    for (name, written) in definitions(parts.iter()) {
        let cells = written[0].len();
        let documented = tables.get(&format!("`{name}`"));
        let documented = documented
            .map(|rows| first(rows, cells))
            .unwrap_or_default();
        if documented != first(&written, cells) {
            wrong += &format!("{name} is written as\n");
            for row in &written {
                wrong += &format!("| {} |\n", row.join(" | "));
            }
        }
    }
    assert!(
        wrong.is_empty(),
        "{ENCODING} differs from the code:\n{wrong}"
    );
}

#[test]
fn the_encoding_examples_match_the_code() {
    let mut page = read(ENCODING);
    for (name, bytes) in examples::datagrams() {
        let text = datagram::dump(&datagram::datagram(&bytes));
        put_block(&mut page, name, &text);
    }
    assert_holds(ENCODING, &page);
}

#[test]
fn documented_limits_and_defaults_match_the_code() {
    let tables = tables(&read(ENCODING));
    let documented = |heading: &str| -> Vec<(String, String)> {
        let rows = tables[heading].iter();
        rows.map(|row| (row[0].clone(), row[1].clone())).collect()
    };
    let is = |rows: &[(&str, &dyn Debug)]| -> Vec<(String, String)> {
        let rows = rows.iter();
        rows.map(|(name, value)| (name.to_string(), format!("{value:?}")))
            .collect()
    };
    let limits = is(&[
        ("bytes of a name", &MAX_NAME),
        ("bytes of a key", &MAX_KEY),
        ("bytes of a value", &MAX_VALUE),
        ("votes in a list", &MAX_VOTES),
        ("steps of an exchange", &LAST_EXCHANGE_STEP),
        ("datagrams of a step", &MAX_STEP_DATAGRAMS),
        ("parts of a region", &REGION_PARTS),
    ]);
    assert_eq!(
        documented("Limits"),
        limits,
        "{ENCODING} differs from the code"
    );
    let config = Config::lan();
    let settings = is(&[
        ("cluster", &config.cluster),
        ("interval", &config.interval),
        ("fanout", &config.fanout),
        ("neighbours", &config.neighbours),
        ("push_fanout", &config.push_fanout),
        ("push_trees", &config.push_trees),
        ("bridges", &config.bridges),
        ("max_clock_skew", &config.max_clock_skew),
        ("remove_after", &config.remove_after),
        ("gc_grace", &config.gc_grace),
        ("forget_after", &config.forget_after),
        ("broadcast_ttl", &config.broadcast_ttl),
        ("max_datagram", &config.max_datagram),
        ("safe_datagram", &config.safe_datagram),
        ("max_state", &config.max_state),
        ("max_map", &config.max_map),
        ("max_members", &config.max_members),
        ("max_tombstones", &config.max_tombstones),
        ("phi_suspect", &config.phi_suspect),
        ("phi_convict", &config.phi_convict),
        ("window", &config.window),
        ("min_deviation", &config.min_deviation),
        ("acceptable_pause", &config.acceptable_pause),
    ]);
    assert_eq!(
        documented("Settings"),
        settings,
        "{ENCODING} differs from the code"
    );
}

/// A constant's value in the source, as the specification writes it: `Duration::from_millis(50)` is
/// "50 ms".
fn constant(file: &str, name: &str) -> Option<String> {
    let source = read(&format!("src/{file}"));
    let line = source
        .lines()
        .find(|line| line.contains(&format!("const {name}: ")))?;
    let value = line.split(" = ").nth(1)?.trim_end_matches(';');
    let value = value.replace("Duration::from_", "").replace(')', "");
    Some(match value.split_once('(') {
        Some(("millis", number)) => format!("{number} ms"),
        Some(("secs", number)) => format!("{number} s"),
        _ => value,
    })
}

#[test]
fn documented_timers_and_counts_match_the_code() {
    let tables = tables(&read(ENCODING));
    for row in &tables["Timers and counts"] {
        let (file, name) = row[2].split_once(' ').unwrap();
        let is = constant(file, name);
        assert_eq!(is.as_ref(), Some(&row[0]), "{ENCODING}: {name} in {file}");
    }
}

/// Skips a value with this encoding and returns the rest. `None` if the bytes do not start with
/// such a value.
fn behind<'a>(encoding: &str, bytes: &'a [u8]) -> Option<&'a [u8]> {
    fn rest<'a, T: Deserialize<'a> + Serialize>(bytes: &'a [u8]) -> Option<&'a [u8]> {
        codec::take::<T>(bytes).map(|(_, rest)| rest)
    }
    match encoding {
        "byte" => rest::<u8>(bytes),
        "8 bytes" => bytes.get(8..),
        "text" => rest::<&str>(bytes),
        "bytes" => rest::<&[u8]>(bytes),
        "varint 64" => rest::<u64>(bytes),
        "optional varint 64" => rest::<Option<u64>>(bytes),
        "X9" => decode_address(bytes).map(|_| &[][..]),
        "Write" => Write::decode(bytes).map(|_| &[][..]),
        other => panic!("{ENCODING} names {other}, which no record of the example has"),
    }
}

/// A store test restores a node from the same example.
#[test]
fn stored_records_match_the_documented_table() {
    let tables = tables(&read(ENCODING));
    let example = read("vectors/store-1.txt");
    assert!(!example.is_empty());
    for line in example.lines() {
        let (key, value) = line.split_once(' ').unwrap();
        let mut rows = tables["Stored records"].iter();
        let row = rows.find(|row| row[0].starts_with(&key[..2]));
        let row = row.unwrap_or_else(|| panic!("{ENCODING} has no record {key}"));
        let numbers = row[0].split(", ").count() - 1;
        assert_eq!(key.len(), 2 + 16 * numbers, "{ENCODING}: {row:?}");

        // Each field is followed by its encoding in parentheses.
        let fields = row[1].split('(').skip(1);
        let encodings = fields.map(|field| field.split([',', ')']).next().unwrap());
        let value = trace::unhex(value);
        let read = |bytes| {
            encodings
                .clone()
                .try_fold(bytes, |rest, encoding| behind(encoding, rest))
        };
        let mut rest = read(&*value);
        while row[1].starts_with("a list") && rest.is_some_and(|rest| !rest.is_empty()) {
            rest = rest.and_then(read);
        }
        assert_eq!(rest, Some(&[][..]), "{ENCODING}: {row:?} is not {line}");
    }
}
