//! Builds JSON objects and lines.

use std::io;
use std::time::SystemTime;

use serde::Serialize;
use serde_json::{Value, json};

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
    match text.is_ascii() && !text.contains('\x7f') {
        true => text,
        false => escaped(&text),
    }
}

/// One line of JSON, with its line break. It is measured first, because a growing buffer of many
/// megabytes would leave its earlier copies in the heap.
pub(crate) fn exact_line(value: &impl Serialize) -> String {
    struct Length(usize);

    impl io::Write for Length {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    // Keys, values and members always serialise, and neither writer can fail.
    let mut length = Length("\n".len());
    let _ = serde_json::to_writer(&mut length, value);
    let mut line = Vec::with_capacity(length.0);
    let _ = serde_json::to_writer(&mut line, value);
    line.push(b'\n');
    String::from_utf8(line).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exact_line_has_no_spare_capacity() {
        let value = json!({ "a\n": "é".repeat(1000), "b": [1, null] });
        let line = exact_line(&value);
        assert_eq!(
            (line.capacity(), &line),
            (line.len(), &format!("{value}\n"))
        );
    }
}
