//! Keys and values of the map and of member state, from arguments and from JSON.
//!
//! The library's errors also name the smaller limits of attributes, which do not apply here.

use std::fmt::{self, Formatter};

use data_encoding::{BASE64, HEXLOWER_PERMISSIVE};
use gossip_mio::gossip_core::{Key, KeyError, MAX_MAP_KEY, MAX_MAP_VALUE, Value, ValueError};
use serde::Deserialize;
use serde::de::{Deserializer, Error, IgnoredAny, MapAccess, Visitor};

/// What a JSON value of another type should have been.
const EXPECTED_VALUE: &str = "a string (put it in quotes), or an object with hex or base64";

/// Why well-formed JSON is not a valid write, in the form `problem: remedy`.
///
/// It is returned beside serde's errors, which can only carry text.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    TooLarge(String),
}

pub(crate) fn key(text: &str) -> Result<Key, String> {
    Key::new(text).map_err(|error| match error {
        KeyError::Empty => format!("the key is empty: use 1 to {MAX_MAP_KEY} bytes"),
        KeyError::TooLong(size) => {
            format!("the key is {size} bytes long: shorten it to at most {MAX_MAP_KEY}")
        }
        other => other.to_string(),
    })
}

pub(crate) fn value(bytes: impl Into<Vec<u8>>) -> Result<Value, String> {
    Value::new(bytes).map_err(|ValueError(size)| {
        format!("the value is too large at {size} bytes: shorten it to at most {MAX_MAP_VALUE}")
    })
}

/// A key in JSON.
#[derive(Debug)]
pub(crate) struct JsonKey(pub(crate) Result<Key, WriteError>);

impl<'de> Deserialize<'de> for JsonKey {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = String::deserialize(from)?;
        Ok(Self(key(&text).map_err(WriteError::Invalid)))
    }
}

/// A value in JSON. Unlike [`Value`], it refuses input of another type without buffering it.
#[derive(Debug)]
pub(crate) struct JsonValue(pub(crate) Result<Value, WriteError>);

impl<'de> Deserialize<'de> for JsonValue {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let bytes = from.deserialize_any(BytesVisitor)?;
        let checked = bytes.and_then(|bytes| value(bytes).map_err(WriteError::TooLarge));
        Ok(Self(checked))
    }
}

/// Whether the sender of an unknown field probably expects it to make a value expire.
pub(crate) fn looks_like_ttl(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    ["ttl", "lifetime", "expir"]
        .iter()
        .any(|start| name.starts_with(start))
}

struct BytesVisitor;

impl<'de> Visitor<'de> for BytesVisitor {
    type Value = Result<Vec<u8>, WriteError>;

    fn expecting(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(EXPECTED_VALUE)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        Ok(Ok(text.into()))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        let mut has_ttl = false;
        while let Some(name) = fields.next_key::<String>()? {
            let (encoding, remedy) = match name.as_str() {
                "hex" => (HEXLOWER_PERMISSIVE, "use pairs of hexadecimal digits"),
                "base64" => (BASE64, "use the standard alphabet, with padding"),
                _ => {
                    let is_set = fields.next_value::<Option<IgnoredAny>>()?.is_some();
                    has_ttl |= is_set && looks_like_ttl(&name);
                    continue;
                }
            };
            let Some(text) = fields.next_value::<Option<String>>()? else {
                continue;
            };
            // `hex` overrides `base64`, in either order.
            if name == "hex" || found.is_none() {
                let invalid =
                    |_| WriteError::Invalid(format!("the {name} value is invalid: {remedy}"));
                found = Some(encoding.decode(text.as_bytes()).map_err(invalid));
            }
        }
        if has_ttl {
            let sentence = "the TTL is inside the value: put ttl_s next to the key";
            return Ok(Err(WriteError::Invalid(sentence.to_owned())));
        }
        found.ok_or_else(|| Error::custom(format_args!("expected {EXPECTED_VALUE}")))
    }
}
