//! Keys, values and conflict policies, with their limits.

use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt;
use core::hash::{Hash, Hasher};

/// The maximum length in bytes of an attribute key or a topic. Map keys may be longer: see
/// [`MAX_MAP_KEY`].
pub const MAX_KEY: usize = 64;

/// The maximum length in bytes of an attribute value or a payload. With its key and framing, it
/// fits a 1400-byte datagram, which avoids IP fragmentation. Map values, and requests to one member
/// and their answers, may be larger: see [`MAX_MAP_VALUE`].
pub const MAX_VALUE: usize = 1024;

/// The start of the attributes by which a host offers topics. The value is its weight.
#[cfg(feature = "store")]
#[cfg_attr(
    not(feature = "unstable-hosting"),
    allow(unreachable_pub, reason = "exported by `hosting`")
)]
pub const OFFER_PREFIX: &str = "gossip/serves/";

/// The maximum length of a map key in bytes.
pub const MAX_MAP_KEY: usize = 512;

/// The maximum length in bytes of a map value, and of a request to one member or its answer.
pub const MAX_MAP_VALUE: usize = 1 << 20;

/// An attribute key, map key or topic: 1 to [`MAX_MAP_KEY`] bytes of UTF-8 without control
/// characters. Commands reject an attribute key or a topic of more than [`MAX_KEY`] bytes.
///
/// A key of up to [`MAX_KEY`] bytes does not allocate.
#[derive(Clone)]
pub struct Key(KeyText);

#[derive(Clone)]
enum KeyText {
    Short(heapless::String<MAX_KEY, u8>),
    Long(Arc<str>),
}

const _: () = assert!(size_of::<Key>() <= 72, "most events hold a key");

/// Whether the bytes are UTF-8 without control characters.
pub(crate) fn is_printable(key: &[u8]) -> bool {
    key.iter().all(|byte| (b' '..=b'~').contains(byte))
        || core::str::from_utf8(key).is_ok_and(|key| !key.chars().any(char::is_control))
}

impl Key {
    /// Parses a key.
    ///
    /// # Errors
    /// [`KeyError`] says which rule the text breaks.
    pub fn new(text: &str) -> Result<Self, KeyError> {
        if text.is_empty() {
            return Err(KeyError::Empty);
        }
        if !is_printable(text.as_bytes()) {
            return Err(KeyError::Control);
        }
        match heapless::String::try_from(text) {
            Ok(short) => Ok(Self(KeyText::Short(short))),
            Err(_) if text.len() <= MAX_MAP_KEY => Ok(Self(KeyText::Long(text.into()))),
            Err(_) => Err(KeyError::TooLong(text.len())),
        }
    }

    /// Parses an attribute key or a topic.
    pub(crate) fn short(text: &str) -> Option<Self> {
        Self::parse_short(text).ok()
    }

    /// Like [`Key::short`], but says which rule the text breaks.
    pub(crate) fn parse_short(text: &str) -> Result<Self, KeyError> {
        match text.len() > MAX_KEY {
            true => Err(KeyError::TooLong(text.len())),
            false => Self::new(text),
        }
    }

    /// Whether the key is longer than [`MAX_KEY`].
    pub(crate) const fn is_long(&self) -> bool {
        matches!(self.0, KeyText::Long(_))
    }

    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        match &self.0 {
            KeyText::Short(text) => text,
            KeyText::Long(text) => text,
        }
    }
}

/// Implements equality, ordering and hashing through a view, so that they do not depend on the
/// representation.
macro_rules! identify_by {
    ($own:ty, $view:ident) => {
        impl PartialEq for $own {
            fn eq(&self, other: &Self) -> bool {
                self.$view() == other.$view()
            }
        }

        impl Eq for $own {}

        impl PartialOrd for $own {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl Ord for $own {
            fn cmp(&self, other: &Self) -> Ordering {
                self.$view().cmp(other.$view())
            }
        }

        impl Hash for $own {
            fn hash<H: Hasher>(&self, state: &mut H) {
                self.$view().hash(state);
            }
        }
    };
}

identify_by!(Key, as_str);
identify_by!(Value, as_bytes);

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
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
    #[error("the key is empty: use 1 to {MAX_KEY} bytes, or up to {MAX_MAP_KEY} in the map")]
    Empty,
    /// The text is too long.
    #[error(
        "the key is {0} bytes long: shorten it to at most {MAX_KEY}, or {MAX_MAP_KEY} in the map"
    )]
    TooLong(usize),
    /// The text holds a control character.
    #[error("the key contains a control character: use printable text")]
    Control,
}

/// An attribute value, map value or payload: up to [`MAX_MAP_VALUE`] opaque bytes. Only the map, a
/// request to one member and its answer take more than [`MAX_VALUE`] bytes.
///
/// Clones of a value larger than [`MAX_VALUE`] share its bytes.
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
    bytes: ValueBytes,
    /// Whether the value was read from a counter. Not part of the value's identity.
    is_counter: bool,
}

#[derive(Clone)]
enum ValueBytes {
    Small(Box<[u8]>),
    /// Boxed twice, because a thin pointer keeps the enum as small as the other variant.
    Large(Arc<Box<[u8]>>),
}

const _: () = assert!(size_of::<Option<Value>>() <= 24, "most events hold a value");

impl ValueBytes {
    fn new(bytes: Box<[u8]>) -> Self {
        match bytes.len() > MAX_VALUE {
            true => Self::Large(Arc::new(bytes)),
            false => Self::Small(bytes),
        }
    }
}

impl Default for ValueBytes {
    fn default() -> Self {
        Self::Small(Box::default())
    }
}

impl Value {
    /// Creates a value from bytes.
    ///
    /// # Errors
    /// [`ValueError`] if there are more than [`MAX_MAP_VALUE`] bytes.
    pub fn new(bytes: impl Into<Vec<u8>>) -> Result<Self, ValueError> {
        let bytes = bytes.into();
        if bytes.len() > MAX_MAP_VALUE {
            return Err(ValueError(bytes.len()));
        }
        Ok(Self {
            bytes: ValueBytes::new(bytes.into()),
            is_counter: false,
        })
    }

    /// Copies an attribute value or a payload.
    pub(crate) fn small(bytes: &[u8]) -> Option<Self> {
        (bytes.len() <= MAX_VALUE).then(|| Self::new(bytes).ok())?
    }

    /// Whether the value is larger than [`MAX_VALUE`].
    pub(crate) const fn is_large(&self) -> bool {
        matches!(self.bytes, ValueBytes::Large(_))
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
        Self {
            bytes: ValueBytes::new(bytes),
            is_counter: total.is_some(),
        }
    }

    /// The bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        match &self.bytes {
            ValueBytes::Small(bytes) => bytes,
            ValueBytes::Large(bytes) => bytes,
        }
    }

    /// Converts the value into its bytes.
    #[must_use]
    pub fn into_bytes(self) -> Vec<u8> {
        match self.bytes {
            ValueBytes::Small(bytes) => bytes.into(),
            ValueBytes::Large(bytes) => Arc::unwrap_or_clone(bytes).into(),
        }
    }

    /// The text, or `None` if the bytes are not UTF-8.
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        core::str::from_utf8(self.as_bytes()).ok()
    }

    /// The length in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.as_bytes().len()
    }

    /// Whether the value has no bytes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.as_bytes().is_empty()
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
        self.is_counter.then(|| parse_count(self.as_bytes()))?
    }
}

/// Parses a counter's total or subtotal.
pub(crate) fn parse_count(bytes: &[u8]) -> Option<i64> {
    core::str::from_utf8(bytes).ok()?.parse().ok()
}

/// The bytes as text, with U+FFFD for invalid UTF-8. Nothing is escaped, so use `Debug` to log a
/// value from another node.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&String::from_utf8_lossy(self.as_bytes()))
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.as_bytes().escape_ascii())
    }
}

/// A value has too many bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the value is {0} bytes long: shorten it to at most {MAX_MAP_VALUE} in the map, a request or an answer, and to {MAX_VALUE} elsewhere"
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
    /// keys with a common prefix form an add-wins set. Counters use this policy too (see
    /// `Command::Add`): an integer that was put counts as the start value once a node adds to the
    /// key.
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
        assert_eq!(Key::new(&"k".repeat(513)), Err(KeyError::TooLong(513)));
        assert_eq!(Key::new(""), Err(KeyError::Empty));
        assert_eq!(Key::new("a\u{7}"), Err(KeyError::Control));
        let over = MAX_MAP_VALUE + 1;
        assert_eq!(Value::new(alloc::vec![0; over]), Err(ValueError(over)));
        assert_eq!(Key::short(&"k".repeat(65)), None);
        assert_eq!(Value::small(&[0; 1025]), None);
        assert_eq!(Value::small(&[0; 1024]).unwrap().len(), 1024);
    }

    #[test]
    fn long_and_short_keys_sort_as_text() {
        let texts = ["a".repeat(64), "a".repeat(512), "b".into(), "c".repeat(65)];
        let keys = texts.each_ref().map(|text| Key::new(text).unwrap());
        assert!(keys.is_sorted());
        assert_eq!(keys, texts);
        assert_eq!(keys.map(|key| key.is_long()), [false, true, false, true]);
    }

    #[test]
    fn clones_of_a_large_value_share_its_bytes() {
        let value = Value::new(alloc::vec![7; MAX_MAP_VALUE]).unwrap();
        let clone = value.clone();
        assert_eq!(clone.as_bytes().as_ptr(), value.as_bytes().as_ptr());
        assert_eq!(clone.into_bytes(), value.into_bytes());
    }
}
