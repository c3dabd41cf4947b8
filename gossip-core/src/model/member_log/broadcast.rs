//! Application broadcasts, stored as entries of their sender's log.
//!
//! Each broadcast's key is derived from its number, so broadcasts do not overwrite each other. The
//! sender expires them with an *expiry marker*: one entry that overwrites all broadcasts up to a
//! number, and that the next marker overwrites in turn. Expired broadcasts therefore leave no
//! tombstones.

use alloc::vec::Vec;

use postcard::from_bytes;
use serde::{Deserialize, Serialize};

use super::entry::{Entries, Entry};
use crate::base::identity::Generation;
use crate::base::{codec, fixed};

/// The first byte of a broadcast's key. Its number follows.
const BROADCAST_KEY_PREFIX: u8 = 5;
/// The key of the expiry marker, whose value is the number of the last expired broadcast.
pub(crate) const EXPIRY_MARKER: &[u8] = &[6];

/// The longest remaining TTL of a broadcast in milliseconds: the maximum `broadcast_ttl`.
pub(crate) const MAX_BROADCAST_TTL_MILLIS: u32 = 3_600_000;

/// The key of the broadcast with this number.
pub(crate) fn key(number: u64) -> [u8; 9] {
    let [a, b, c, d, e, f, g, h] = number.to_be_bytes();
    [BROADCAST_KEY_PREFIX, a, b, c, d, e, f, g, h]
}

/// The broadcast number in a key, or `None` if it is not a broadcast's key.
pub(crate) fn number(key: &[u8]) -> Option<u64> {
    match key {
        [BROADCAST_KEY_PREFIX, number @ ..] => Some(u64::from_be_bytes(number.try_into().ok()?)),
        _ => None,
    }
}

/// Identifies a broadcast among those of its sender. The default precedes every broadcast.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BroadcastNumber {
    /// The generation at which the sender's process started. Numbering continues if the process
    /// raises its generation.
    #[serde(with = "fixed")]
    pub(crate) incarnation_start: Generation,
    pub(crate) number: u64,
}

impl BroadcastNumber {
    /// Encodes the value of the marker that expires all broadcasts up to this one.
    pub(crate) fn encode(&self) -> Vec<u8> {
        encoded(self)
    }
}

/// The last expired broadcast, if the entry is an expiry marker.
pub(crate) fn over(entry: &Entry<'_>) -> Option<BroadcastNumber> {
    let value = entry.value.filter(|_| entry.key == EXPIRY_MARKER)?;
    from_bytes(value).ok()
}

/// The latest broadcast that these entries mention, expired or not.
pub(crate) fn latest(entries: Entries<'_>) -> BroadcastNumber {
    let mentioned = |entry: Entry<'_>| {
        over(&entry).or_else(|| {
            let number = number(entry.key)?;
            let incarnation_start = Body::decode(entry.value?)?.incarnation_start;
            Some(BroadcastNumber {
                incarnation_start,
                number,
            })
        })
    };
    entries
        .filter_map(mentioned)
        .fold(BroadcastNumber::default(), |latest, mentioned| {
            let same_process = mentioned.incarnation_start == latest.incarnation_start;
            if same_process && mentioned.number <= latest.number {
                latest
            } else {
                mentioned
            }
        })
}

/// The content of a broadcast.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Body<'a> {
    /// See [`BroadcastNumber::incarnation_start`].
    #[serde(with = "fixed")]
    pub(crate) incarnation_start: Generation,
    /// The expiry time in Unix milliseconds, by the sender's clock.
    pub(crate) until: u64,
    /// The topic.
    #[serde(borrow)]
    pub(crate) name: &'a str,
    pub(crate) payload: &'a [u8],
}

impl<'a> Body<'a> {
    pub(crate) fn encode(&self) -> Vec<u8> {
        encoded(self)
    }

    pub(crate) fn decode(value: &'a [u8]) -> Option<Self> {
        from_bytes(value).ok()
    }
}

/// The state of a sender's stream on the broadcast channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ChannelMarker {
    /// See [`BroadcastNumber::incarnation_start`].
    #[serde(with = "fixed")]
    pub(crate) incarnation_start: Generation,
    /// The number up to which the sender has dropped its broadcasts.
    pub(crate) dropped: u64,
    /// The number of the last broadcast.
    pub(crate) last: u64,
    /// The sender's `broadcast_ttl`.
    pub(crate) ttl_millis: u32,
}

impl ChannelMarker {
    #[cfg(feature = "broadcast-channel")]
    pub(crate) fn encode(&self) -> Vec<u8> {
        encoded(self)
    }

    /// Decodes a valid marker. Further bytes are left to later versions.
    pub(crate) fn decode(value: &[u8]) -> Option<Self> {
        let marker: Self = from_bytes(value).ok()?;
        let is_valid =
            marker.dropped <= marker.last && marker.ttl_millis <= MAX_BROADCAST_TTL_MILLIS;
        is_valid.then_some(marker)
    }
}

fn encoded(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::append(&mut bytes, value);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hlc::Stamp;

    #[test]
    fn keys_and_bodies_are_read_back() {
        for n in [0, 1, 0x1234, u64::MAX] {
            assert_eq!(number(&key(n)), Some(n));
        }
        for other in [
            &[BROADCAST_KEY_PREFIX][..],
            &[BROADCAST_KEY_PREFIX, 1],
            b"key",
            EXPIRY_MARKER,
            b"",
        ] {
            assert_eq!(number(other), None);
        }
        let body = Body {
            incarnation_start: Generation::new(Stamp::from_bits(7 << 40)),
            until: 1_767_225_600_000,
            name: "deploy",
            payload: b"v5",
        };
        let bytes = body.encode();
        assert_eq!(Body::decode(&bytes), Some(body));
        assert_eq!(Body::decode(&bytes[..bytes.len() - 1]), None);
        assert_eq!(Body::decode(b""), None);
    }

    #[test]
    fn the_latest_broadcast_is_found_even_if_expired() {
        let incarnation_start = Generation::new(Stamp::from_bits(9));
        let body = Body {
            incarnation_start,
            until: 1,
            name: "x",
            payload: b"",
        };
        let mut entries = Vec::new();
        let mut append = |version, key: &[u8], value: &[u8]| {
            let value = Some(value);
            Entry {
                version,
                age: 0,
                key,
                value,
            }
            .append_to(&mut entries);
            latest(Entries::new(&entries))
        };
        assert_eq!(append(1, b"a", b"1"), BroadcastNumber::default());
        let numbered = |number| BroadcastNumber {
            incarnation_start,
            number,
        };
        assert_eq!(append(2, &key(7), &body.encode()), numbered(7));
        assert_eq!(append(3, &key(8), &body.encode()), numbered(8));
        assert_eq!(append(4, EXPIRY_MARKER, &numbered(7).encode()), numbered(8));
        assert_eq!(append(5, EXPIRY_MARKER, &numbered(9).encode()), numbered(9));
        assert_eq!(append(6, &key(10), b"nonsense"), numbered(9));
    }
}
