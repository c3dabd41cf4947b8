//! Builds the JSON objects of responses and events, and displays their fields.

use std::time::SystemTime;

use serde_json::{Value, json};

use crate::base::parse;
use crate::output::printable::{plain, plain_bytes};
use crate::output::report::wall;

/// Prepends the wall-clock `time` field that every response object starts with.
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

/// A JSON value as escaped text.
pub(crate) fn display_value(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => plain(text),
        Value::Object(binary) => {
            let digits = binary.get("hex").and_then(Value::as_str);
            let bytes = digits.and_then(|digits| parse::hex(digits.as_bytes()));
            plain_bytes(&bytes.unwrap_or_default())
        }
        Value::Array(items) => items
            .iter()
            .map(display_value)
            .collect::<Vec<_>>()
            .join(", "),
        other => other.to_string(),
    }
}
