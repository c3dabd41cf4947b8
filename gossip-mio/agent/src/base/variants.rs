//! The names of an enum's variants, as serde reads them.

use std::fmt::Display;

use serde::de::value::MapDeserializer;
use serde::de::{self, DeserializeOwned};

/// The names that the field `tag` can have in the internally tagged enum `T`.
pub(super) fn names<T: DeserializeOwned>(tag: &str) -> &'static [&'static str] {
    // Serde reveals them only to the error for an unknown one.
    let unknown = MapDeserializer::new([(tag, "")].into_iter());
    match T::deserialize(unknown) {
        Ok(_) => &[],
        Err(Expected(names)) => names,
    }
}

#[derive(Debug, thiserror::Error)]
#[error("expected one of {0:?}")]
struct Expected(&'static [&'static str]);

impl de::Error for Expected {
    fn custom<T: Display>(_message: T) -> Self {
        Self(&[])
    }

    fn unknown_variant(_variant: &str, expected: &'static [&'static str]) -> Self {
        Self(expected)
    }
}
