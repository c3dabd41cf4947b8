//! Decoding of the values that are nested inside byte fields.

use std::string::{String, ToString};
use std::vec::Vec;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::trace::{Part, hex, trace};
use crate::base::codec;
use crate::base::hlc::Stamp;
use crate::base::identity::Generation;
use crate::base::origin::Origin;
use crate::model::member_log::attribute::{
    ADDRESS, BRIDGE, DATACENTER, Declared, MEMBER_TOMBSTONE, NAME, SETTINGS, STATUS, VOTES,
    decode_address, decode_settings, decode_up, decode_votes,
};
use crate::model::member_log::broadcast;
use crate::model::member_log::broadcast::Body;
use crate::model::member_log::entry::Entry;
use crate::model::replica::Write;

/// Decodes a sequence of values of one type, up to the last byte.
pub(super) fn sequence<'a, T: Serialize + Deserialize<'a>>(mut bytes: &'a [u8]) -> Vec<Part> {
    let mut parts = Vec::new();
    while !bytes.is_empty() {
        let (value, rest) = codec::take::<T>(bytes).unwrap();
        parts.push(trace(&value));
        bytes = rest;
    }
    parts
}

/// Splits a byte field into its nested parts, if it has any. `of` is the containing type, and
/// `before` are the preceding fields.
pub(super) fn nested(of: &str, before: &[Part], part: Part) -> Part {
    let kind = before.first().and_then(|kind| kind.value.as_str());
    let inside = match (of, &*part.name) {
        ("Delta", "entries") => sequence::<Entry<'_>>(content(&part)),
        ("Run", "writes") => sequence::<&[u8]>(content(&part))
            .into_iter()
            .map(|write| {
                let inside = trace(&Write::decode(content(&write)).unwrap());
                holding_one(write, inside)
            })
            .collect(),
        ("Write", "context") => dots(content(&part)),
        ("LiveSegment", "runs") => sequence::<(u64, u64)>(content(&part)),
        ("Item", "") if matches!(kind, Some("Clock" | "Prove" | "Beat")) => {
            let number = number(content(&part));
            return holding_one(part, number);
        }
        _ => return part,
    };
    holding(part, inside)
}

fn dots(bytes: &[u8]) -> Vec<Part> {
    let mut rest = bytes;
    let mut parts = Vec::new();
    while !rest.is_empty() {
        let ((origin, version), after): ((Origin, u64), _) = codec::take(rest).unwrap();
        let dot = [
            trace(&origin).named("origin"),
            trace(&version).named("version"),
        ];
        parts.push(Part::of("Dot", dot.into()));
        rest = after;
    }
    parts
}

/// The content of a length-prefixed field.
fn content(part: &Part) -> &[u8] {
    let (content, rest) = codec::take::<&[u8]>(&part.bytes).unwrap();
    assert!(rest.is_empty());
    content
}

/// A fixed-length number.
pub(super) fn number(bytes: &[u8]) -> Part {
    let highest_first: Vec<u8> = bytes.iter().rev().copied().collect();
    let encoding = std::format!("fixed {}", bytes.len());
    Part::raw(&encoding, bytes).with_value(hex(&highest_first).into())
}

/// A byte field that holds one nested value, and takes that value as its own.
fn holding_one(part: Part, inside: Part) -> Part {
    let value = inside.value.clone();
    holding(part, [inside].into()).with_value(value)
}

/// A byte field that holds a list.
fn holding(part: Part, inside: Vec<Part>) -> Part {
    let length = part.bytes.len() - content(&part).len();
    let length = Part::raw("varint 32", &part.bytes[..length])
        .with_value(content(&part).len().into())
        .named("length");
    let value = inside.iter().map(|part| part.value.clone()).collect();
    let parts: Vec<Part> = [length].into_iter().chain(inside).collect();
    assert_eq!(Part::list("", parts.clone()).bytes, part.bytes);
    Part {
        parts,
        value,
        ..part
    }
}

/// The meaning of a log entry, as JSON.
pub(super) fn describe(key: &[u8], value: Option<&[u8]>) -> Value {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).to_string();
    let Some(value) = value else {
        return json!({ "deleted": text(key) });
    };
    let generation_hex = |generation: Generation| hex(&generation.stamp().to_bits().to_be_bytes());
    match key {
        ADDRESS => json!({ "address": decode_address(value).unwrap().to_string() }),
        NAME => json!({ "name": text(value) }),
        STATUS => {
            let status = std::format!("{:?}", Declared::decode(value)).to_lowercase();
            match decode_up(value) {
                Some(since) => json!({ "status": status, "since": since.as_millis() }),
                None => json!({ "status": status }),
            }
        }
        DATACENTER => json!({ "datacenter": text(value) }),
        VOTES => {
            let votes: Value = decode_votes(value).map(|vote| trace(&vote).value).collect();
            json!({ "votes": votes })
        }
        MEMBER_TOMBSTONE => json!({ "removed": true }),
        BRIDGE => json!({ "bridge": true }),
        SETTINGS => {
            let (neighbours, digest) = decode_settings(value).unwrap();
            json!({ "neighbours": neighbours, "settings": hex(&digest.to_bytes()) })
        }
        broadcast::EXPIRY_MARKER => {
            json!({ "broadcasts_over": sequence::<broadcast::BroadcastNumber>(value)[0].value })
        }
        _ => match (broadcast::number(key), Body::decode(value)) {
            (Some(number), Some(body)) => json!({
                "broadcast": number,
                "incarnation_start": generation_hex(body.incarnation_start),
                "until": body.until,
                "name": body.name,
                "payload": text(body.payload),
            }),
            _ => json!({ "attribute": text(key), "value": text(value) }),
        },
    }
}

/// The stamp with these milliseconds and this counter.
pub(super) fn stamp(millis: u64, counter: u16) -> Stamp {
    Stamp::from_bits(millis << 16 | u64::from(counter))
}
