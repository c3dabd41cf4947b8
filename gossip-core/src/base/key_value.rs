//! Keys, values and conflict policies, with their limits.

use alloc::vec::Vec;
use core::fmt;

/// The maximum length of a [`Key`] in bytes.
pub const MAX_KEY: usize = 64;

/// The maximum length of a [`Value`] in bytes. With its key and framing, a value fits a 1400-byte
/// datagram, which avoids IP fragmentation.
pub const MAX_VALUE: usize = 1024;

/// An attribute key, map key or topic: 1 to [`MAX_KEY`] bytes of UTF-8 without control characters.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(heapless::String<MAX_KEY>);

impl Key {
    /// Parses a key.
    ///
    /// # Errors
    /// [`KeyError`] says which rule the text breaks.
    pub fn new(text: &str) -> Result<Self, KeyError> {
        if text.is_empty() {
            return Err(KeyError::Empty);
        }
        if text.chars().any(char::is_control) {
            return Err(KeyError::Control);
        }
        heapless::String::try_from(text)
            .map(Self)
            .map_err(|_| KeyError::TooLong(text.len()))
    }

    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

/// Why a text is not a [`Key`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// The text is empty.
    #[error("the key is empty: use 1 to {MAX_KEY} bytes")]
    Empty,
    /// The text is too long.
    #[error("the key is {0} bytes long: shorten it to at most {MAX_KEY}")]
    TooLong(usize),
    /// The text holds a control character.
    #[error("the key contains a control character: use printable text")]
    Control,
}

/// An attribute value, map value or payload: up to [`MAX_VALUE`] opaque bytes.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Value(Vec<u8>);

impl Value {
    /// Creates a value from bytes.
    ///
    /// # Errors
    /// [`ValueError`] if there are more than [`MAX_VALUE`] bytes.
    pub fn new(bytes: impl Into<Vec<u8>>) -> Result<Self, ValueError> {
        let bytes = bytes.into();
        if bytes.len() > MAX_VALUE {
            Err(ValueError(bytes.len()))
        } else {
            Ok(Self(bytes))
        }
    }

    /// The bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0.escape_ascii())
    }
}

/// A value has more than [`MAX_VALUE`] bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the value is {0} bytes long: shorten it to at most {MAX_VALUE}, or store a reference to the data"
)]
pub struct ValueError(pub usize);

/// How concurrent writes to one map key are resolved. Writes are concurrent if neither writer had
/// seen the other's write. Each write carries its own policy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
#[non_exhaustive]
pub enum Policy {
    /// The write with the latest timestamp wins. The writer's id breaks ties.
    #[default]
    LastWriteWins,
    /// All concurrent writes are kept as siblings until `Command::Resolve` replaces them. If the
    /// policies differ, the siblings are all writes with this policy plus the latest of the others.
    KeepSiblings,
    /// All concurrent writes are kept without a conflict: no event reports one, and the next write
    /// needs no `Command::Resolve`. A delete removes only the writes that its node has seen, so
    /// keys with a common prefix form an add-wins set. Counters use this policy; see
    /// `Command::Add`.
    Merge,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_keys_and_values_are_rejected() {
        assert_eq!(Key::new(&"k".repeat(65)), Err(KeyError::TooLong(65)));
        assert_eq!(Key::new(""), Err(KeyError::Empty));
        assert_eq!(Key::new("a\u{7}"), Err(KeyError::Control));
        assert_eq!(Value::new([0; 1025]), Err(ValueError(1025)));
        assert_eq!(Value::new([0; 1024]).unwrap().as_bytes().len(), 1024);
    }
}
