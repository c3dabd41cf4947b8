//! The standard conversions and comparisons of keys, names, values and ids.
//!
//! Each type has a single `AsRef` target, so that `as_ref()` needs no type annotation. None
//! implements `Borrow<str>`, because `keys.filter(|key| set.contains(key))` would stop compiling.

use alloc::string::String;
use alloc::vec::Vec;
use core::str::FromStr;

use super::identity::{Name, NameError, NodeId, NodeIdError};
use super::key_value::{Key, KeyError, Value, ValueError};

/// Implements `PartialEq` in both directions between `$own` and each `$other`, as `$common`.
macro_rules! compare_as {
    ($common:ty: $own:ty, $($other:ty),+) => {$(
        impl PartialEq<$other> for $own {
            fn eq(&self, other: &$other) -> bool {
                AsRef::<$common>::as_ref(self) == AsRef::<$common>::as_ref(other)
            }
        }

        impl PartialEq<$own> for $other {
            fn eq(&self, other: &$own) -> bool {
                other == self
            }
        }
    )+};
}

/// Implements the conversions of a validated string.
macro_rules! text_conversions {
    ($own:ty, $error:ty) => {
        impl FromStr for $own {
            type Err = $error;

            fn from_str(text: &str) -> Result<Self, $error> {
                Self::new(text)
            }
        }

        impl TryFrom<&str> for $own {
            type Error = $error;

            fn try_from(text: &str) -> Result<Self, $error> {
                Self::new(text)
            }
        }

        impl TryFrom<String> for $own {
            type Error = $error;

            fn try_from(text: String) -> Result<Self, $error> {
                Self::new(&text)
            }
        }

        impl From<$own> for String {
            fn from(text: $own) -> Self {
                text.as_str().into()
            }
        }

        impl AsRef<str> for $own {
            fn as_ref(&self) -> &str {
                self.as_str()
            }
        }

        compare_as!(str: $own, str, &str, String);
    };
}

text_conversions!(Key, KeyError);
text_conversions!(Name, NameError);

/// Implements `TryFrom` for `Value`.
macro_rules! value_from {
    ($($source:ty),+) => {$(
        impl TryFrom<$source> for Value {
            type Error = ValueError;

            fn try_from(bytes: $source) -> Result<Self, ValueError> {
                Self::new(bytes)
            }
        }
    )+};
}

value_from!(&str, String, &[u8], Vec<u8>);
compare_as!([u8]: Value, str, &str, String, [u8], &[u8], Vec<u8>);

impl<const N: usize> TryFrom<&[u8; N]> for Value {
    type Error = ValueError;

    fn try_from(bytes: &[u8; N]) -> Result<Self, ValueError> {
        Self::new(bytes)
    }
}

impl<const N: usize> PartialEq<[u8; N]> for Value {
    fn eq(&self, other: &[u8; N]) -> bool {
        self.as_bytes() == other
    }
}

impl<const N: usize> PartialEq<&[u8; N]> for Value {
    fn eq(&self, other: &&[u8; N]) -> bool {
        self.as_bytes() == *other
    }
}

impl FromStr for Value {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        Self::new(text)
    }
}

impl AsRef<[u8]> for Value {
    fn as_ref(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl From<Value> for Vec<u8> {
    fn from(value: Value) -> Self {
        value.into_bytes()
    }
}

impl From<&Value> for Vec<u8> {
    fn from(value: &Value) -> Self {
        value.as_bytes().into()
    }
}

/// Parses the 16 hexadecimal digits that `Display` writes. [`NodeId::of`] gives the id of a name.
impl FromStr for NodeId {
    type Err = NodeIdError;

    fn from_str(text: &str) -> Result<Self, NodeIdError> {
        let mut bytes = [0; 8];
        decode_hex(text, &mut bytes).ok_or(NodeIdError)?;
        Ok(Self::from_u64(u64::from_be_bytes(bytes)))
    }
}

impl From<u64> for NodeId {
    fn from(id: u64) -> Self {
        Self::from_u64(id)
    }
}

impl From<NodeId> for u64 {
    fn from(id: NodeId) -> Self {
        id.as_u64()
    }
}

/// Fills `bytes` from exactly twice as many hexadecimal digits. Leaves no copy on the heap, so it
/// can decode a secret.
pub(crate) fn decode_hex(text: &str, bytes: &mut [u8]) -> Option<()> {
    let mut digits = text.chars().map(|digit| digit.to_digit(16));
    for byte in bytes {
        let (high, low) = (digits.next()??, digits.next()??);
        *byte = u8::try_from((high << 4) | low).ok()?;
    }
    digits.next().is_none().then_some(())
}

#[cfg(test)]
mod tests {
    use std::string::ToString;

    use super::*;
    use crate::base::key_value::{MAX_MAP_KEY, MAX_MAP_VALUE};

    #[test]
    fn conversions_validate_their_input() {
        assert_eq!("".parse::<Key>(), Err(KeyError::Empty));
        assert_eq!(Name::try_from("a\n"), Err(NameError::Control));
        let long = "k".repeat(MAX_MAP_KEY + 1);
        assert_eq!(Key::try_from(long), Err(KeyError::TooLong(MAX_MAP_KEY + 1)));
        let long = "v".repeat(MAX_MAP_VALUE + 1);
        assert_eq!(long.parse::<Value>(), Err(ValueError(MAX_MAP_VALUE + 1)));
        assert_eq!(Value::try_from(long), Err(ValueError(MAX_MAP_VALUE + 1)));
        assert_eq!(String::from(Key::try_from("k").unwrap()), "k");
        assert_eq!(Vec::from(Value::try_from(b"v").unwrap()), b"v");
    }

    #[test]
    fn keys_and_values_compare_with_text_and_bytes() {
        let (key, value) = (Key::new("k").unwrap(), Value::new("v").unwrap());
        assert_eq!(key, "k");
        assert_eq!("k", key);
        assert_ne!(key, "K");
        assert_eq!(value, "v");
        assert_eq!(value, b"v");
        assert_eq!(value, *b"v");
        assert_ne!(value, b"w");
        assert_ne!(&b"vv"[..], value);
    }

    #[test]
    fn a_node_id_parses_from_exactly_its_display_form() {
        for id in [0, 0x0123_4567_89ab_cdef, u64::MAX].map(NodeId::from) {
            assert_eq!(id.to_string().parse(), Ok(id));
        }
        let invalid = [
            "",
            "web-1",
            "+123456789abcdef",
            "0123456789abcdef0",
            "é123456789abcde",
        ];
        for text in invalid {
            assert_eq!(text.parse::<NodeId>(), Err(NodeIdError), "{text}");
        }
    }
}
