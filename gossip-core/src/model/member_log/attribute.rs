//! The protocol's keys in a member's log, and the encodings of their values.
//!
//! A key whose first byte is below 0x20 belongs to the protocol, and any other to the application.
//! A node stores and forwards keys that it does not know, because the frontier covers them too.

use core::net::{IpAddr, SocketAddr};

use postcard::{take_from_bytes, to_slice};
use serde::{Deserialize, Serialize};

use super::entry::Entries;
use crate::api::config::SettingsDigest;
use crate::base::fixed;
use crate::base::identity::{Generation, NodeId};
use crate::base::key_value::MAX_VALUE;
use crate::base::time::UnixTime;

/// The address at which peers reach the member.
pub(crate) const ADDRESS: &[u8] = &[0];
/// The member's name.
pub(crate) const NAME: &[u8] = &[1];
/// The member's [`Declared`] status.
pub(crate) const STATUS: &[u8] = &[2];
/// The member's datacenter.
pub(crate) const DATACENTER: &[u8] = &[3];
/// The member's votes against members that it observes.
pub(crate) const VOTES: &[u8] = &[4];
// Keys 5 and 6 are defined in `broadcast`.
/// The only entry of a member tombstone. Its age records when the member was removed.
pub(crate) const MEMBER_TOMBSTONE: &[u8] = &[7];
/// Marks the member as configured to gossip with other datacenters on behalf of its own.
pub(crate) const BRIDGE: &[u8] = &[8];

/// The member's neighbour count (one byte) and settings digest (four bytes). Absent if it uses the
/// default settings.
pub(crate) const SETTINGS: &[u8] = &[9];

/// The digest of `max_members` and `admit`, in four bytes. Without this entry they are unknown.
pub(crate) const MEMBERSHIP_SETTINGS: &[u8] = &[10];

/// The member's capabilities, and its protocol level.
pub(crate) const CAPABILITIES: &[u8] = &[11];

/// The member's network coordinate. Absent unless it has opted in.
pub(crate) const COORDINATE: &[u8] = &[12];

/// The state of the member's stream on the broadcast channel. Absent until it has used the channel.
pub(crate) const CHANNEL_MARKER: &[u8] = &[14];

// Key 16 is reserved: release 0.11.0 wrote it, and the log of a refused member is kept.

/// The dot of a write of a shared key, followed by its holder unless that is this member.
pub(crate) const MAP_WITNESS: &[u8] = &[17];

/// The hashes of the seeds that the member looks for in every round.
pub(crate) const SEED_DUTY: &[u8] = &[18];

/// The key as text, or `None` if it is not an application key.
pub(crate) fn user_key(key: &[u8]) -> Option<&str> {
    core::str::from_utf8(key)
        .ok()
        .filter(|text| !text.chars().any(char::is_control))
}

/// The status of a leaving member that still answers the queries that it has.
const DRAINING: u8 = 4;

/// The status that a member declares for itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Declared {
    /// It is fetching the member table.
    #[default]
    Joining,
    /// It is a full member.
    Up,
    /// It is about to leave.
    Leaving,
    /// It has left.
    Left,
}

impl Declared {
    pub(crate) const fn encode(self) -> &'static [u8] {
        match self {
            Self::Joining => &[0],
            Self::Up => &[1],
            Self::Leaving => &[2],
            Self::Left => &[3],
        }
    }

    /// Decodes a status. An unknown status from a later release counts as `Up`.
    pub(crate) const fn decode(value: &[u8]) -> Self {
        match value {
            [0, ..] | [] => Self::Joining,
            [2 | DRAINING, ..] => Self::Leaving,
            [3, ..] => Self::Left,
            _ => Self::Up,
        }
    }
}

/// What became of a removed member, as far as the node that removed it knew.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// The member had no map, or its log had not arrived.
    Unknown,
    /// It had left.
    Left,
    /// It was down.
    Lost,
}

impl Fate {
    /// The value of the member tombstone.
    pub(super) const fn encode(self) -> &'static [u8] {
        match self {
            Self::Unknown => &[],
            Self::Left => &[1],
            Self::Lost => &[2],
        }
    }

    #[cfg(feature = "map")]
    pub(super) const fn decode(value: &[u8]) -> Self {
        match value {
            [1, ..] => Self::Left,
            [2, ..] => Self::Lost,
            _ => Self::Unknown,
        }
    }
}

/// Encodes the `Up` status, followed by the time at which the member came up, in six bytes.
pub(crate) fn encode_up(since: UnixTime) -> [u8; 7] {
    let [a, b, c, d, e, f] = since.to_bytes();
    let status = Declared::Up.encode().first().copied();
    [status.unwrap_or_default(), a, b, c, d, e, f]
}

/// Encodes the draining status. It keeps the time, by which members are ordered.
pub(crate) fn encode_draining(up_since: UnixTime) -> [u8; 7] {
    let [_, a, b, c, d, e, f] = encode_up(up_since);
    [DRAINING, a, b, c, d, e, f]
}

/// Whether a status is that of a leaving member that still answers the queries that it has.
#[cfg(feature = "queries")]
pub(crate) const fn is_draining(status: &[u8]) -> bool {
    matches!(status, [DRAINING, ..])
}

/// Decodes the time at which a member reports that it came up.
pub(crate) fn decode_up(status: &[u8]) -> Option<UnixTime> {
    let is_up = Declared::decode(status) == Declared::Up;
    let since = status.get(1..).and_then(<[u8]>::first_chunk);
    since
        .filter(|_| is_up)
        .map(|since| UnixTime::from_bytes(*since))
}

/// Encodes the settings that a member advertises.
pub(crate) fn encode_settings(neighbours: u8, digest: SettingsDigest) -> [u8; 5] {
    let [a, b, c, d] = digest.to_bytes();
    [neighbours, a, b, c, d]
}

/// Decodes what [`encode_settings`] wrote, ignoring bytes that a later release may append.
pub(crate) const fn decode_settings(value: &[u8]) -> Option<(u8, SettingsDigest)> {
    match value {
        [neighbours, a, b, c, d, ..] => {
            Some((*neighbours, SettingsDigest::from_bytes([*a, *b, *c, *d])))
        }
        _ => None,
    }
}

/// Encodes an address as its IP octets followed by its port.
pub(crate) fn encode_address(address: SocketAddr) -> heapless::Vec<u8, 18> {
    let mut bytes = heapless::Vec::new();
    let ip = match address.ip() {
        IpAddr::V4(ip) => bytes.extend_from_slice(&ip.octets()),
        IpAddr::V6(ip) => bytes.extend_from_slice(&ip.octets()),
    };
    let port = bytes.extend_from_slice(&address.port().to_be_bytes());
    debug_assert!(ip.is_ok() && port.is_ok(), "16 + 2 bytes fit");
    bytes
}

/// Decodes what [`encode_address`] wrote.
pub(crate) fn decode_address(value: &[u8]) -> Option<SocketAddr> {
    let (ip, port) = value.split_last_chunk::<2>()?;
    let ip = match ip.len() {
        4 => IpAddr::from(<[u8; 4]>::try_from(ip).ok()?),
        16 => IpAddr::from(<[u8; 16]>::try_from(ip).ok()?),
        _ => return None,
    };
    Some(SocketAddr::new(ip, u16::from_be_bytes(*port)))
}

/// The last address in these encoded entries.
pub(crate) fn last_address(entries: &[u8]) -> Option<SocketAddr> {
    let addresses = Entries::new(entries).filter(|entry| entry.key == ADDRESS);
    decode_address(addresses.last()?.value?)
}

/// A published vote: its author's statement that a member does not respond.
///
/// The vote is void once that member has a newer generation or a log version above `frontier`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PublishedVote {
    #[serde(with = "fixed")]
    pub(crate) subject: NodeId,
    #[serde(with = "fixed")]
    pub(crate) generation: Generation,
    /// The latest version of the subject's log that the author knew when it voted.
    pub(crate) frontier: u64,
    /// The time of the vote, in milliseconds since the author's generation began.
    pub(crate) age: u64,
}

/// The maximum number of failure votes that one member can publish, which exceeds the number of its
/// ring neighbours. Further votes are ignored.
pub(crate) const MAX_VOTES: usize = 32;

/// The last byte of each vote, which is currently unused.
const VOTE_RESERVED_BYTE: bool = false;

/// The memory overhead of a held vote in bytes, in addition to its entry in the author's log.
pub(crate) const HELD_VOTE_BYTES: usize = 5 * 8;

/// The tombstones in a log may take `max_state` bytes divided by this, even if attributes fill
/// `max_state`.
pub(crate) const LOG_TOMBSTONE_DIVISOR: usize = 16;

/// The bytes beyond `max_state` that are reserved for protocol entries.
const PROTOCOL_RESERVE_BYTES: usize = 2 * MAX_VALUE;

/// The maximum size of a log that peers accept, in bytes: attributes, recent tombstones and
/// protocol entries (rule T4a).
pub(crate) fn max_log_bytes(max_state: u32) -> usize {
    let max_state = usize::try_from(max_state).unwrap_or(usize::MAX);
    let dead = max_state.div_euclid(LOG_TOMBSTONE_DIVISOR);
    max_state
        .saturating_add(dead)
        .saturating_add(PROTOCOL_RESERVE_BYTES)
}

/// Encodes votes in order: at most [`MAX_VOTES`], and only as many as fit in `limit` bytes.
pub(crate) fn encode_votes<'a>(
    votes: impl Iterator<Item = &'a PublishedVote>,
    limit: usize,
) -> alloc::vec::Vec<u8> {
    let mut value = alloc::vec![0; limit.min(MAX_VALUE)];
    let mut len = 0_usize;
    for vote in votes.take(MAX_VOTES) {
        let Some(free) = value.get_mut(len..) else {
            break;
        };
        let Ok(written) = to_slice(&(vote, VOTE_RESERVED_BYTE), free) else {
            break;
        };
        len = len.saturating_add(written.len());
    }
    value.truncate(len);
    value
}

/// Decodes what [`encode_votes`] wrote. Stops at the first malformed vote.
pub(crate) fn decode_votes(mut value: &[u8]) -> impl Iterator<Item = PublishedVote> + '_ {
    core::iter::from_fn(move || {
        let ((vote, _), rest) = take_from_bytes::<(_, bool)>(value).ok()?;
        value = rest;
        Some(vote)
    })
    .take(MAX_VOTES)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hlc::Stamp;
    use std::vec::Vec;

    #[test]
    fn addresses_of_both_families_are_read_back() {
        for text in ["127.0.0.1:7946", "[2001:db8::1]:65535"] {
            let address = text.parse().unwrap();
            assert_eq!(decode_address(&encode_address(address)), Some(address));
        }
        assert_eq!(decode_address(b""), None);
        assert_eq!(decode_address(b"12345"), None);
    }

    #[test]
    fn statuses_are_read_back() {
        for status in [
            Declared::Joining,
            Declared::Up,
            Declared::Leaving,
            Declared::Left,
        ] {
            assert_eq!(Declared::decode(status.encode()), status);
        }
        assert_eq!(Declared::decode(&[9]), Declared::Up);
        let since = UnixTime::from_millis(1_767_225_600_123);
        assert_eq!(decode_up(&encode_up(since)), Some(since));
        assert_eq!(decode_up(Declared::Up.encode()), None);
        assert_eq!(decode_up(&[2, 1, 1, 1, 1, 1, 1]), None);
    }

    #[test]
    fn votes_are_read_back_up_to_their_bound() {
        let vote = |n: u64| PublishedVote {
            subject: NodeId::from_u64(n),
            generation: Generation::new(Stamp::from_bits(u64::MAX)),
            frontier: u64::from(u32::MAX),
            age: 1 << 35,
        };
        let many: Vec<_> = (0..100).map(vote).collect();
        let value = encode_votes(many.iter(), usize::MAX);
        assert!(value.len() <= MAX_VALUE);
        assert_eq!(decode_votes(&value).collect::<Vec<_>>(), many[..MAX_VOTES]);
        assert_eq!(decode_votes(&value[..5]).count(), 0);
    }

    #[test]
    fn protocol_keys_are_not_user_keys() {
        for key in [
            ADDRESS,
            NAME,
            STATUS,
            DATACENTER,
            VOTES,
            BRIDGE,
            &[0x1f],
            b"a\n",
            &[0xff],
        ] {
            assert_eq!(user_key(key), None);
        }
        assert_eq!(user_key("rôle".as_bytes()), Some("rôle"));
    }
}
