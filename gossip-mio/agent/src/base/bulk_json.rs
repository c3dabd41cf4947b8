//! Writes JSON with many or large binary values.
//!
//! serde_json searches every string for characters to escape. Hexadecimal has none, and the search
//! takes longer than the encoding. So a binary value reaches the formatter as bytes.

use std::io::{self, Write};

use data_encoding::HEXLOWER;
use gossip_mio::gossip_core::Value;
use serde::{Serialize, Serializer};
use serde_json::ser::Formatter;

/// Like [`serde_json::to_writer`], for a type that has a field with [`serialize_value`].
pub(crate) fn to_writer(out: impl Write, json: &impl Serialize) -> io::Result<()> {
    let mut serializer = serde_json::Serializer::with_formatter(out, HexFormatter);
    Ok(json.serialize(&mut serializer)?)
}

/// Serialises a value so that [`to_writer`] writes its usual JSON.
pub(super) fn serialize_value<S: Serializer>(
    value: &Option<Value>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let Some(bytes) = value.as_ref().map(Value::as_bytes) else {
        return serializer.serialize_none();
    };
    match str::from_utf8(bytes) {
        Ok(text) => serializer.serialize_str(text),
        Err(_) => serializer.collect_map([("hex", Bytes(bytes))]),
    }
}

struct Bytes<'a>(&'a [u8]);

impl Serialize for Bytes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

/// Compact JSON, with bytes as a string of hexadecimal digits.
struct HexFormatter;

impl Formatter for HexFormatter {
    fn write_byte_array<W: Write + ?Sized>(&mut self, out: &mut W, bytes: &[u8]) -> io::Result<()> {
        self.begin_string(out)?;
        self.write_string_fragment(out, &HEXLOWER.encode(bytes))?;
        self.end_string(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize)]
    struct Field(#[serde(serialize_with = "serialize_value")] Option<Value>);

    #[test]
    fn values_have_the_json_of_the_library() {
        let values = [vec![], "\"é\n".into(), vec![0xc3], (0..=255).collect()];
        let values = values.map(|bytes| Some(Value::new(bytes).unwrap()));
        for value in values.into_iter().chain([None]) {
            let expected = serde_json::to_string(&value).unwrap();
            let mut json = Vec::new();
            to_writer(&mut json, &Field(value)).unwrap();
            assert_eq!(String::from_utf8(json).unwrap(), expected);
        }
    }
}
