//! Capabilities: the parts of the protocol that a member supports, and how it advertises them
//! (rule U1).
//!
//! An advertised set has two bytes of flags, and then the protocol level. Missing bytes are zero.

use core::fmt;

use super::fingerprint::CHECKS_LOGS;

/// A part of the protocol that not every member supports.
///
/// Every member advertises its capabilities. A command that needs one fails with
/// [`CommandError::MissingCapability`](crate::CommandError::MissingCapability) while a member that
/// it concerns lacks it. Each depends on a cargo feature, or on the release.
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
    /// The member answers queries, and understands the refusal of its own.
    QueryRefusals,
    /// The member replicates the shared map and member state. No command needs it on other members.
    Map,
    /// The member receives broadcasts outside the member logs.
    BroadcastChannel,
    /// The member runs release 0.12.0 or later. Nodes refuse to work with an older one.
    Protocol,
    /// The member receives requests and answers that exceed a datagram.
    LargeRequests,
}

/// The protocol level of a node with a map. Raise it with each change that a peer must know about.
/// Level 2 concerns only the map, so other nodes keep the lowest one.
const PROTOCOL_LEVEL: u8 = 2;

/// The lowest level that is not refused (rule U1e). Releases before 0.12.0 have level 0.
const MIN_PROTOCOL_LEVEL: u8 = 1;

/// The length of this build's set.
const OWN_SET_BYTES: usize = 3;

// The flags of the first byte. Bits are never reassigned: `0x04` and `0x40` are retired.
const MESSAGES_BIT: u8 = 0x01;
const QUERIES_BIT: u8 = 0x02;
const MAP_BIT: u8 = 0x08;
const CHANNEL_BIT: u8 = 0x10;
/// Always set. Release 0.12.0 refuses a member that has neither this nor [`SUPPORTED_BIT`].
const DECLARED_BIT: u8 = 0x20;
/// The member acknowledges the datagrams of a flow.
pub(crate) const FLOWS_BIT: u8 = 0x80;

// The flags of the second byte. `0x01`, `0x04` and `0x08` are retired.
/// The member checks logs for forks.
const CHECKS_BIT: u8 = 0x02;
/// Set with [`MAP_BIT`]. Release 0.12.0 refuses a member that has a map without it.
const SUPPORTED_BIT: u8 = 0x10;
/// The member knows `Request` and `QueryProgress`. With [`FLOWS_BIT`], it also knows their parts.
const REQUESTS_BIT: u8 = 0x20;
/// The member's settings allow compression.
#[cfg(feature = "compression")]
const COMPRESSION_BIT: u8 = 0x40;
/// The member's buffers hold large datagrams.
#[cfg(feature = "map")]
const LARGE_DATAGRAMS_BIT: u8 = 0x80;

/// Whether the byte at `index` of an advertised set has this bit.
fn has_bit(set: &[u8], index: usize, bit: u8) -> bool {
    set.get(index).is_some_and(|byte| byte & bit != 0)
}

/// The protocol level in an advertised set.
fn level(set: &[u8]) -> u8 {
    set.get(2).copied().unwrap_or(0)
}

/// Whether a member with this advertised set resolves races of folds that expire (rule M26f).
#[cfg(feature = "map")]
pub(crate) fn has_expiring_folds(set: &[u8]) -> bool {
    level(set) >= 2
}

/// Whether a member with this advertised set knows `Request` (rule Q4b).
#[cfg(feature = "queries")]
pub(crate) fn knows_requests(set: &[u8]) -> bool {
    has_bit(set, 1, REQUESTS_BIT)
}

/// Whether a member with this advertised set takes part in compression (rule W12a).
#[cfg(feature = "compression")]
pub(crate) fn has_compression(set: &[u8]) -> bool {
    has_bit(set, 1, COMPRESSION_BIT)
}

/// Adds compression to this build's set.
#[cfg(feature = "compression")]
pub(crate) const fn with_compression(
    [first, second, level]: [u8; OWN_SET_BYTES],
) -> [u8; OWN_SET_BYTES] {
    [first, second | COMPRESSION_BIT, level]
}

/// Whether a member with this advertised set checks logs for forks (rule M28).
#[cfg(feature = "map")]
pub(crate) fn has_log_checks(set: &[u8]) -> bool {
    has_bit(set, 1, CHECKS_BIT)
}

/// Whether a member with this advertised set receives large datagrams (rule W8b).
#[cfg(feature = "map")]
pub(crate) fn accepts_large_datagrams(set: &[u8]) -> bool {
    has_bit(set, 1, LARGE_DATAGRAMS_BIT)
}

/// Adds large datagrams to this node's set. `None` if it is that of a node without a map.
#[cfg(feature = "map")]
pub(crate) fn with_large_datagrams(set: &[u8]) -> Option<[u8; OWN_SET_BYTES]> {
    let [first, second, level] = set.try_into().ok()?;
    let extended = [first, second | LARGE_DATAGRAMS_BIT, level];
    Capability::Map.is_in(set).then_some(extended)
}

impl Capability {
    /// All capabilities that this version knows.
    pub const ALL: &[Self] = &[
        Self::Messages,
        Self::QueryRefusals,
        Self::Map,
        Self::BroadcastChannel,
        Self::Protocol,
        Self::LargeRequests,
    ];

    /// Whether this build sets its flag.
    const fn is_built(self) -> bool {
        match self {
            Self::Messages => cfg!(feature = "messages"),
            Self::QueryRefusals => cfg!(feature = "queries"),
            Self::Map => cfg!(feature = "map"),
            Self::BroadcastChannel => cfg!(feature = "broadcast-channel"),
            Self::Protocol => true,
            Self::LargeRequests => cfg!(feature = "queries"),
        }
    }

    /// Whether an advertised set contains it. Unknown bits are ignored.
    pub(crate) fn is_in(self, set: &[u8]) -> bool {
        match self {
            Self::Messages => has_bit(set, 0, MESSAGES_BIT),
            Self::QueryRefusals => has_bit(set, 0, QUERIES_BIT),
            Self::Map => has_bit(set, 0, MAP_BIT),
            Self::BroadcastChannel => has_bit(set, 0, CHANNEL_BIT),
            Self::Protocol => level(set) >= MIN_PROTOCOL_LEVEL,
            Self::LargeRequests => has_bit(set, 1, REQUESTS_BIT) && has_bit(set, 0, FLOWS_BIT),
        }
    }

    /// What to do about a member that lacks it.
    #[must_use]
    pub const fn remedy(self) -> &'static str {
        match self {
            Self::Messages => "build it with the `messages` feature",
            Self::QueryRefusals => "build it with the `queries` feature",
            Self::Map => "build it with the `map` feature",
            Self::BroadcastChannel => {
                "build it with the `broadcast-channel` feature, or send fewer broadcasts"
            }
            Self::Protocol => "upgrade it to 0.12.0 first",
            Self::LargeRequests => {
                "upgrade it to 0.13.0 with the `queries` and `map` features, or send at most 1024 bytes"
            }
        }
    }

    /// The set of a node with the capabilities that `has` selects.
    pub(crate) fn set_of(has: impl Fn(Self) -> bool) -> [u8; OWN_SET_BYTES] {
        let mut first = DECLARED_BIT;
        let mut second = 0;
        if has(Self::Messages) {
            first |= MESSAGES_BIT;
        }
        if has(Self::QueryRefusals) {
            first |= QUERIES_BIT;
        }
        if has(Self::QueryRefusals) && has(Self::LargeRequests) {
            second |= REQUESTS_BIT;
        }
        if has(Self::BroadcastChannel) {
            first |= CHANNEL_BIT;
        }
        if has(Self::Map) {
            first |= MAP_BIT | FLOWS_BIT;
            second |= SUPPORTED_BIT;
        }
        if has(Self::Map) && CHECKS_LOGS {
            second |= CHECKS_BIT;
        }
        if !has(Self::Protocol) {
            [first, second, 0]
        } else if has(Self::Map) {
            [first, second, PROTOCOL_LEVEL]
        } else {
            [first, second, MIN_PROTOCOL_LEVEL]
        }
    }

    /// The set that this build advertises.
    pub(crate) fn own_set() -> [u8; OWN_SET_BYTES] {
        Self::set_of(Self::is_built)
    }
}

impl fmt::Display for Capability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Messages => "direct messages",
            Self::QueryRefusals => "queries",
            Self::Map => "the shared map",
            Self::BroadcastChannel => "the broadcast channel",
            Self::Protocol => "the protocol of 0.12.0 and later",
            Self::LargeRequests => "large requests",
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
    #[cfg(any(
        test,
        feature = "queries",
        feature = "messages",
        feature = "broadcast-channel"
    ))]
    pub(crate) fn new(name: &str) -> Self {
        let (kept, _) = name.split_at(name.floor_char_boundary(MEMBER_NAME_BYTES));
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
        let own = Capability::own_set();
        for capability in Capability::ALL {
            assert_eq!(capability.is_in(&own), capability.is_built());
        }
    }

    #[test]
    fn only_releases_before_0_12_0_lack_the_protocol() {
        // The last three are a node of 0.11.0, and devices of that release.
        let refused: [&[u8]; 6] = [
            &[],
            &[0x1f],
            &[0xff, 0xff, 0],
            &[0xff, 0x1f],
            &[0x20],
            &[0x73],
        ];
        for set in refused {
            assert!(!Capability::Protocol.is_in(set), "{set:02x?}");
        }
        let accepted: [&[u8]; 3] = [&[0xff, 0x1f, 1], &[0xff, 0xdf, 9, 9], &[0x20, 0, 1]];
        for set in accepted {
            assert!(Capability::Protocol.is_in(set), "{set:02x?}");
        }
    }

    /// Without `0x20` in the first byte or `0x10` in the second, release 0.12.0 would refuse a node.
    #[test]
    fn the_flags_are_those_that_0_12_0_expects() {
        let checks = if CHECKS_LOGS { CHECKS_BIT } else { 0 };
        assert_eq!(Capability::set_of(|_| true), [0xbb, 0x30 | checks, 2]);
        let device = Capability::set_of(|it| it == Capability::Protocol);
        assert_eq!(device, [0x20, 0, 1]);
    }

    #[test]
    fn a_long_name_is_truncated_between_characters() {
        assert_eq!(MemberName::new("db-1").to_string(), "db-1");
        let name = MemberName::new(&"é".repeat(100));
        assert_eq!(name.to_string(), "é".repeat(31) + "…");
    }
}
