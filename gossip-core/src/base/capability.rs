//! Capabilities: the optional parts of the protocol that a member supports.

use core::fmt;

/// A part of the protocol that older releases, or builds without a cargo feature, do not support.
///
/// Every member advertises its capabilities. A command that needs one fails with
/// [`CommandError::MissingCapability`](crate::CommandError::MissingCapability) while a member that
/// it concerns lacks it. Version 0.2.0 has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
#[non_exhaustive]
pub enum Capability {
    /// The member receives direct messages.
    Messages,
    /// The member understands an overloaded responder's refusal of its query.
    QueryRefusals,
}

impl Capability {
    /// All capabilities that this version knows.
    pub const ALL: &[Self] = &[Self::Messages, Self::QueryRefusals];

    /// The index of its byte in an advertised set, and its mask there. Bits are never reassigned.
    const fn position(self) -> (usize, u8) {
        match self {
            Self::Messages => (0, 0b01),
            Self::QueryRefusals => (0, 0b10),
        }
    }

    /// Whether this build supports it.
    const fn is_built(self) -> bool {
        match self {
            Self::Messages => cfg!(feature = "messages"),
            Self::QueryRefusals => cfg!(feature = "queries"),
        }
    }

    /// Whether an advertised set contains it. Missing bytes are zero, and unknown bits are ignored.
    pub(crate) fn is_in(self, set: &[u8]) -> bool {
        let (index, mask) = self.position();
        set.get(index).is_some_and(|byte| byte & mask != 0)
    }

    /// The set that this build advertises, or `None` if it is empty.
    pub(crate) fn own_set() -> Option<[u8; 1]> {
        let built = Self::ALL.iter().filter(|it| it.is_built());
        let byte = built.fold(0, |byte, it| byte | it.position().1);
        (byte != 0).then_some([byte])
    }
}

impl fmt::Display for Capability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Messages => "direct messages",
            Self::QueryRefusals => "query refusals",
        })
    }
}

/// The bytes of a name that a [`MemberName`] keeps.
const MEMBER_NAME_BYTES: usize = 63;

/// A member's name inside a [`CommandError`](crate::CommandError), which is `Copy`.
///
/// It keeps up to 63 bytes. A longer name is displayed with a trailing `…`.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct MemberName {
    bytes: [u8; MEMBER_NAME_BYTES],
    len: u8,
    is_truncated: bool,
}

impl MemberName {
    #[cfg(any(test, feature = "messages"))]
    pub(crate) fn new(name: &str) -> Self {
        let mut ends = (0..=MEMBER_NAME_BYTES).rev();
        let kept = ends.find_map(|end| name.get(..end)).unwrap_or_default();
        let mut bytes = [0; MEMBER_NAME_BYTES];
        for (to, from) in bytes.iter_mut().zip(kept.bytes()) {
            *to = from;
        }
        Self {
            bytes,
            len: u8::try_from(kept.len()).unwrap_or(0),
            is_truncated: kept.len() < name.len(),
        }
    }

    /// The name, or its beginning if it is longer than 63 bytes.
    #[must_use]
    pub fn as_str(&self) -> &str {
        let bytes = self.bytes.get(..usize::from(self.len)).unwrap_or_default();
        core::str::from_utf8(bytes).unwrap_or_default()
    }
}

impl fmt::Display for MemberName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ellipsis = if self.is_truncated { "…" } else { "" };
        write!(f, "{}{ellipsis}", self.as_str())
    }
}

impl fmt::Debug for MemberName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

#[cfg(test)]
mod tests {
    use std::string::ToString;

    use super::*;

    #[test]
    fn a_set_may_be_shorter_or_longer_than_this_version_knows() {
        assert!(!Capability::Messages.is_in(&[]));
        assert!(!Capability::Messages.is_in(&[0xfe, 0xff]));
        assert!(Capability::Messages.is_in(&[0x81, 0xff]));
        let own = Capability::own_set().unwrap_or_default();
        for capability in Capability::ALL {
            assert_eq!(capability.is_in(&own), capability.is_built());
        }
    }

    #[test]
    fn a_long_name_is_truncated_between_characters() {
        assert_eq!(MemberName::new("db-1").to_string(), "db-1");
        let name = MemberName::new(&"é".repeat(100));
        assert_eq!(name.to_string(), "é".repeat(31) + "…");
    }
}
