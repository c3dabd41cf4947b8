//! Capabilities: the optional parts of the protocol that a member supports.

use core::fmt;

use super::fingerprint::CHECKS_LOGS;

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
    /// The member replicates map keys longer than [`MAX_KEY`](crate::MAX_KEY) and map values larger
    /// than [`MAX_VALUE`](crate::MAX_VALUE).
    LargeWrites,
    /// The member applies a batch of map writes atomically.
    Batches,
    /// The member receives broadcasts outside the member logs.
    BroadcastChannel,
    /// The member replicates the state of all members.
    MemberState,
}

/// The bit of an advertised set by which a member declares that it has no shared map, unless it
/// also has [`Capability::Batches`]. The bit then stands for [`Capability::MemberState`]. Either
/// way, the member lacks no capability of the map, which is all that release 0.3.0 concludes.
const NO_MAP_BIT: u8 = 0x20;

/// The bit by which a member declares that it decodes the ends of broadcast streams. It is not a
/// [`Capability`], because no command needs it.
pub(crate) const STREAM_ENDS_BIT: u8 = 0x40;

/// The bit by which a member declares that it acknowledges the datagrams of a flow.
pub(crate) const FLOWS_BIT: u8 = 0x80;

/// The bit of the second byte by which a member declares that it combines the folds of a counter.
const FOLDS_BIT: u8 = 0x01;

/// The bit of the second byte by which a member declares that it checks logs for forks.
const CHECKS_BIT: u8 = 0x02;

/// The bit of the second byte by which a member declares that it accepts deltas in steps.
const STEPS_BIT: u8 = 0x04;

/// Whether a member with this advertised set accepts deltas in steps (rule M6e).
#[cfg(feature = "map")]
pub(crate) fn accepts_steps(set: &[u8]) -> bool {
    set.get(1).is_some_and(|byte| byte & STEPS_BIT != 0)
}

/// The bit of the second byte by which a member declares that it decodes the lateness in a flow's
/// acknowledgement.
const LATENESS_BIT: u8 = 0x08;

/// Whether a member with this advertised set decodes the lateness in an acknowledgement (rule J2).
#[cfg(feature = "map")]
pub(crate) fn reads_lateness(set: &[u8]) -> bool {
    set.get(1).is_some_and(|byte| byte & LATENESS_BIT != 0)
}

/// The bit of the second byte by which a member declares that it waits for its turn for a delta.
const TURNS_BIT: u8 = 0x10;

/// Whether a member with this advertised set accepts `Turn::Wait` for a delta (rule M6f).
#[cfg(feature = "map")]
pub(crate) fn takes_turns(set: &[u8]) -> bool {
    set.get(1).is_some_and(|byte| byte & TURNS_BIT != 0)
}

/// Whether a member with this advertised set runs a release that renews votes (rule F16). Turns came
/// with the same release. A member without a map need not advertise them.
pub(crate) fn knows_renewals(set: &[u8]) -> bool {
    set.get(1).is_some_and(|byte| byte & TURNS_BIT != 0)
        || Capability::LargeWrites.is_omitted_from(set)
}

/// The bit of the second byte by which a member declares that its queries have exact outcomes.
const EXACT_QUERIES_BIT: u8 = 0x20;

/// Whether a member with this advertised set follows rule Q7a. Release 0.11.0 does not.
#[cfg(feature = "queries")]
pub(crate) fn has_exact_queries(set: &[u8]) -> bool {
    set.get(1).is_some_and(|byte| byte & EXACT_QUERIES_BIT != 0)
}

/// The bit of the second byte by which a member declares that it takes part in compression. Unlike
/// the others, it depends on the member's settings.
#[cfg(feature = "compression")]
const COMPRESSION_BIT: u8 = 0x40;

/// Whether a member with this advertised set takes part in compression (rule W12a).
#[cfg(feature = "compression")]
pub(crate) fn has_compression(set: &[u8]) -> bool {
    set.get(1).is_some_and(|byte| byte & COMPRESSION_BIT != 0)
}

/// Adds compression to this build's set.
#[cfg(feature = "compression")]
pub(crate) const fn with_compression([first, second]: [u8; 2]) -> [u8; 2] {
    [first, second | COMPRESSION_BIT]
}

/// Whether a member with this advertised set checks logs for forks (rule M28).
#[cfg(feature = "map")]
pub(crate) fn has_log_checks(set: &[u8]) -> bool {
    set.get(1).is_some_and(|byte| byte & CHECKS_BIT != 0)
}

/// The bit of the second byte by which a member declares that it receives large datagrams. It
/// depends on the caller's buffers, so it is not in the set of a build.
#[cfg(feature = "map")]
const LARGE_DATAGRAMS_BIT: u8 = 0x80;

/// Whether a member with this advertised set receives large datagrams (rule W8b).
#[cfg(feature = "map")]
pub(crate) fn accepts_large_datagrams(set: &[u8]) -> bool {
    set.get(1)
        .is_some_and(|byte| byte & LARGE_DATAGRAMS_BIT != 0)
}

/// Adds large datagrams to this node's set. `None` if it is that of a node without a map.
#[cfg(feature = "map")]
pub(crate) const fn with_large_datagrams(set: &[u8]) -> Option<[u8; OWN_SET_BYTES]> {
    match *set {
        [first, second] => Some([first, second | LARGE_DATAGRAMS_BIT]),
        _ => None,
    }
}

/// The length of this build's set, which has no trailing zero byte.
const OWN_SET_BYTES: usize = if cfg!(any(feature = "map", feature = "queries")) {
    2
} else {
    1
};

/// Whether a member with this advertised set combines the folds of a counter (rule M26f).
pub(crate) fn reads_folds(set: &[u8]) -> bool {
    set.get(1).is_some_and(|byte| byte & FOLDS_BIT != 0)
}

impl Capability {
    /// All capabilities that this version knows.
    pub const ALL: &[Self] = &[
        Self::Messages,
        Self::QueryRefusals,
        Self::LargeWrites,
        Self::Batches,
        Self::BroadcastChannel,
        Self::MemberState,
    ];

    /// Its bit in the first byte of an advertised set. Bits are never reassigned.
    const fn bit(self) -> u8 {
        match self {
            Self::Messages => 0x01,
            Self::QueryRefusals => 0x02,
            Self::LargeWrites => 0x04,
            Self::Batches => 0x08,
            Self::BroadcastChannel => 0x10,
            Self::MemberState => NO_MAP_BIT,
        }
    }

    /// Whether this build supports it.
    const fn is_built(self) -> bool {
        match self {
            Self::Messages => cfg!(feature = "messages"),
            Self::QueryRefusals => cfg!(feature = "queries"),
            Self::LargeWrites | Self::Batches | Self::MemberState => cfg!(feature = "map"),
            Self::BroadcastChannel => cfg!(feature = "broadcast-channel"),
        }
    }

    /// Whether an advertised set contains it. Missing bytes are zero, and unknown bits are ignored.
    pub(crate) fn is_in(self, set: &[u8]) -> bool {
        set.first().is_some_and(|byte| byte & self.bit() != 0)
            && (self != Self::MemberState || Self::Batches.is_in(set))
    }

    /// Whether an advertised set shows a build without the cargo feature that provides it. A member
    /// that lacks a capability of the map may still have an earlier release's map.
    pub(crate) fn is_omitted_from(self, set: &[u8]) -> bool {
        let is_outdated = CapabilitySet::lacking_in(set)
            .intersection(CapabilitySet::OF_MAP)
            .contains(self);
        !self.is_in(set) && !is_outdated
    }

    /// The set of a build without the cargo features that provide these capabilities.
    #[cfg(feature = "unstable")]
    pub(crate) fn set_without(omitted: &[Self]) -> alloc::vec::Vec<u8> {
        let [mut first, mut second] = Self::own_set();
        for capability in omitted {
            first &= !match capability {
                Self::Messages | Self::QueryRefusals => capability.bit(),
                Self::BroadcastChannel => capability.bit() | STREAM_ENDS_BIT,
                Self::LargeWrites | Self::Batches | Self::MemberState => {
                    Self::LargeWrites.bit() | Self::Batches.bit() | FLOWS_BIT
                }
            };
        }
        if !Self::Batches.is_in(&[first]) {
            second &= EXACT_QUERIES_BIT;
        }
        if !Self::QueryRefusals.is_in(&[first]) {
            second &= !EXACT_QUERIES_BIT;
        }
        let second = (second != 0).then_some(second);
        core::iter::once(first).chain(second).collect()
    }

    /// The set that this build advertises.
    pub(crate) fn own_set() -> [u8; OWN_SET_BYTES] {
        let built = Self::ALL.iter().filter(|it| it.is_built());
        let declared = if cfg!(feature = "map") {
            FLOWS_BIT
        } else {
            NO_MAP_BIT
        };
        let ends = if cfg!(feature = "broadcast-channel") {
            STREAM_ENDS_BIT
        } else {
            0
        };
        let first = built.fold(declared | ends, |byte, it| byte | it.bit());
        let mut second = 0;
        if cfg!(feature = "map") {
            second |= FOLDS_BIT | STEPS_BIT | LATENESS_BIT | TURNS_BIT;
        }
        if CHECKS_LOGS {
            second |= CHECKS_BIT;
        }
        if cfg!(feature = "queries") {
            second |= EXACT_QUERIES_BIT;
        }
        core::array::from_fn(|at| if at == 0 { first } else { second })
    }
}

/// A set of capabilities.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CapabilitySet(u8);

impl CapabilitySet {
    pub(crate) const EMPTY: Self = Self(0);

    /// The capabilities whose use leaves writes in the map, which a member that is away finds on
    /// its return.
    pub(crate) const OF_MAP: Self = Self(
        Capability::LargeWrites.bit() | Capability::Batches.bit() | Capability::MemberState.bit(),
    );

    /// What a member with this advertised set lacks. One without a map needs no map capability.
    pub(crate) fn lacking_in(advertised: &[u8]) -> Self {
        let byte = advertised.first().copied().unwrap_or(0);
        let exempt = match byte & NO_MAP_BIT {
            0 => 0,
            _ => Self::OF_MAP.0,
        };
        Self(!(byte | exempt))
    }

    pub(crate) const fn contains(self, capability: Capability) -> bool {
        self.0 & capability.bit() != 0
    }

    pub(crate) const fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub(crate) const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Records that a capability is in use.
    #[cfg(any(feature = "map", feature = "broadcast-channel"))]
    pub(crate) const fn mark_in_use(&mut self, capability: Capability) {
        self.0 |= capability.bit();
    }
}

impl fmt::Display for Capability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Messages => "direct messages",
            Self::QueryRefusals => "query refusals",
            Self::LargeWrites => "map keys over 64 bytes or values over 1024 bytes",
            Self::Batches => "atomic batches",
            Self::BroadcastChannel => "the broadcast channel",
            Self::MemberState => "member state",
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
        feature = "map",
        feature = "store",
        feature = "messages",
        feature = "broadcast-channel"
    ))]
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
        let own = Capability::own_set();
        for capability in Capability::ALL {
            assert_eq!(capability.is_in(&own), capability.is_built());
        }
    }

    #[test]
    fn a_member_without_a_map_lacks_no_map_capability() {
        let lacking = CapabilitySet::lacking_in(&[NO_MAP_BIT]);
        assert!(!lacking.contains(Capability::LargeWrites));
        assert!(!lacking.contains(Capability::Batches));
        assert!(!lacking.contains(Capability::MemberState));
        assert!(!Capability::MemberState.is_in(&[NO_MAP_BIT]));
        assert!(lacking.contains(Capability::BroadcastChannel));
        assert!(CapabilitySet::lacking_in(&[]).contains(Capability::LargeWrites));
    }

    #[test]
    fn a_long_name_is_truncated_between_characters() {
        assert_eq!(MemberName::new("db-1").to_string(), "db-1");
        let name = MemberName::new(&"é".repeat(100));
        assert_eq!(name.to_string(), "é".repeat(31) + "…");
    }
}
