//! Keys, values and conflict policies, with their limits.

use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt;
use core::hash::{Hash, Hasher};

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
///
/// ```
/// use gossip_core::Value;
///
/// let value: Value = "db".parse()?;
/// assert_eq!(value, "db");
/// assert_eq!(value.as_str(), Some("db"));
/// assert_eq!(value.into_bytes(), b"db");
/// # Ok::<(), gossip_core::ValueError>(())
/// ```
#[derive(Clone, Default)]
pub struct Value {
    bytes: Box<[u8]>,
    /// Whether the value was read from a counter. Not part of the value's identity.
    is_counter: bool,
}

impl Value {
    /// Creates a value from bytes.
    ///
    /// # Errors
    /// [`ValueError`] if there are more than [`MAX_VALUE`] bytes.
    pub fn new(bytes: impl Into<Vec<u8>>) -> Result<Self, ValueError> {
        let bytes = bytes.into();
        if bytes.len() > MAX_VALUE {
            return Err(ValueError(bytes.len()));
        }
        Ok(Self {
            bytes: bytes.into(),
            is_counter: false,
        })
    }

    /// A value read from the map, whose length was checked when it was written or received.
    pub(crate) fn from_map(bytes: &[u8], total: Option<i64>) -> Self {
        let bytes = match total {
            // A lone number keeps its spelling, because an application may have written "007".
            Some(total) if parse_count(bytes) != Some(total) => {
                total.to_string().into_bytes().into()
            }
            _ => bytes.into(),
        };
        let is_counter = total.is_some();
        Self { bytes, is_counter }
    }

    /// The bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Converts the value into its bytes.
    #[must_use]
    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes.into()
    }

    /// The text, or `None` if the bytes are not UTF-8.
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        core::str::from_utf8(&self.bytes).ok()
    }

    /// The length in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Whether the value has no bytes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// The total, if this value comes from a read or an
    /// [`Event::MapChanged`](crate::Event::MapChanged) of a [counter](crate::Command::Add). `None`
    /// for any other value, even if it is a number.
    ///
    /// The bytes of such a value are the total in decimal. Comparing, hashing, serialising and
    /// writing a value use only its bytes.
    #[must_use]
    #[doc(alias = "is_counter")]
    pub fn as_counter(&self) -> Option<i64> {
        self.is_counter.then(|| parse_count(&self.bytes))?
    }
}

/// Parses a counter's total or subtotal.
pub(crate) fn parse_count(bytes: &[u8]) -> Option<i64> {
    core::str::from_utf8(bytes).ok()?.parse().ok()
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl Eq for Value {}

impl PartialOrd for Value {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Value {
    fn cmp(&self, other: &Self) -> Ordering {
        self.bytes.cmp(&other.bytes)
    }
}

impl Hash for Value {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.bytes.hash(state);
    }
}

/// The bytes as text, with U+FFFD for invalid UTF-8. Nothing is escaped, so use `Debug` to log a
/// value from another node.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&String::from_utf8_lossy(&self.bytes))
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.bytes.escape_ascii())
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
    /// keys with a common prefix form an add-wins set. Counters use this policy (see
    /// `Command::Add`), so a key whose values are all decimal integers reads as their sum.
    Merge,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_value_equals_the_same_plain_bytes() {
        let (counter, plain) = (Value::from_map(b"5", Some(15)), Value::new("15").unwrap());
        assert_eq!((counter.as_counter(), plain.as_counter()), (Some(15), None));
        assert_eq!(counter.cmp(&plain), Ordering::Equal);
        assert!(std::collections::HashSet::from([counter]).contains(&plain));
        assert_eq!(Value::from_map(b"007", Some(7)), "007");
    }

    #[test]
    fn a_binary_value_has_only_lossy_text() {
        let value = Value::new(b"a\xff").unwrap();
        assert_eq!((value.as_str(), value.len()), (None, 2));
        assert_eq!(value.to_string(), "a\u{fffd}");
    }

    #[test]
    fn invalid_keys_and_values_are_rejected() {
        assert_eq!(Key::new(&"k".repeat(65)), Err(KeyError::TooLong(65)));
        assert_eq!(Key::new(""), Err(KeyError::Empty));
        assert_eq!(Key::new("a\u{7}"), Err(KeyError::Control));
        assert_eq!(Value::new([0; 1025]), Err(ValueError(1025)));
        assert_eq!(Value::new([0; 1024]).unwrap().as_bytes().len(), 1024);
    }
}
