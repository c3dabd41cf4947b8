//! Builds JSON objects and lines.

use std::time::SystemTime;

use serde::Serialize;
use serde_json::{Value, json};

use crate::base::invisible::is_plain_ascii;
use crate::output::printable::escaped;
use crate::output::report::wall;

/// Prepends the wall-clock `time` field that every event starts with.
pub(crate) fn timed(fields: Value) -> Value {
    joined(json!({ "time": wall(SystemTime::now()) }), fields)
}

/// Merges the fields of two objects.
pub(crate) fn joined(first: Value, second: Value) -> Value {
    let objects = [first, second].into_iter();
    let fields = objects.filter_map(|one| match one {
        Value::Object(fields) => Some(fields),
        _ => None,
    });
    Value::Object(fields.flatten().collect())
}

/// One line of JSON, with its line break and without invisible characters.
pub(crate) fn json_line(value: &impl Serialize) -> Vec<u8> {
    // The types of the API always serialise.
    let mut line = into_escaped(serde_json::to_string(value).unwrap_or_default()).into_bytes();
    line.push(b'\n');
    line
}

/// Escapes the invisible characters of a JSON text. ASCII needs no copy.
pub(crate) fn into_escaped(text: String) -> String {
    match is_plain_ascii(text.as_bytes()) {
        true => text,
        false => escaped(&text),
    }
}
