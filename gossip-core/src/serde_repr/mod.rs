//! The serde representation of the public types, behind the `serde` feature.
//!
//! It is meant to be read by people, by programs in other languages and by later versions. It is
//! independent of the wire format, which `wire` defines.
//!
//! | Data | Representation |
//! |---|---|
//! | ids, generations, stamps, digests, addresses | their `Display` text |
//! | names, keys | a string |
//! | values | a string if they are UTF-8, otherwise `{"hex": "00ff"}` |
//! | durations | seconds with microsecond precision, in a field ending in `_s` |
//! | wall-clock times | Unix milliseconds, in a field ending in `_ms` |
//! | events, commands | an object with a snake-case tag under `event` or `command` |
//!
//! Configuration is written by people, and has its own representation in `gossip-net`.

mod admission;
#[cfg(test)]
mod tests;

use alloc::string::String;
use alloc::vec::Vec;

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use serde::de::{Deserialize, Deserializer, Error};
use serde::ser::{Serialize, Serializer};

use crate::api::config::SettingsDigest;
use crate::api::event::ClockDeviation;
use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, Name, NodeId};
use crate::base::key_value::{Key, Value};
use crate::base::query_id::{AnswerToken, Ticket};
use crate::base::seconds;
use crate::base::time::UnixTime;
use crate::node::Member;

impl Serialize for Name {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Name {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Self::new(&text).map_err(D::Error::custom)
    }
}

impl Serialize for Key {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Key {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Self::new(&text).map_err(D::Error::custom)
    }
}

impl Serialize for NodeId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for NodeId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let bytes = from_hex(&text).and_then(|bytes| bytes.try_into().ok());
        let id = bytes.map(|bytes| Self::from_u64(u64::from_be_bytes(bytes)));
        id.ok_or_else(|| D::Error::custom("a node id must be 16 hexadecimal digits"))
    }
}

/// Serialises as the requester's id, a dash, and the ticket in hexadecimal.
impl Serialize for AnswerToken {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let ticket = HEXLOWER.encode(&self.ticket.0);
        serializer.collect_str(&format_args!("{}-{ticket}", self.asker))
    }
}

impl<'de> Deserialize<'de> for AnswerToken {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let parts = text.split_once('-').and_then(|(requester, ticket)| {
            let requester = from_hex(requester)?.try_into().ok()?;
            Some((requester, from_hex(ticket)?.try_into().ok()?))
        });
        let (requester, ticket) =
            parts.ok_or_else(|| D::Error::custom("a token must be copied from the query event"))?;
        Ok(Self {
            asker: NodeId::from_u64(u64::from_be_bytes(requester)),
            ticket: Ticket(ticket),
        })
    }
}

impl Serialize for SettingsDigest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for SettingsDigest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let bytes = from_hex(&text).and_then(|bytes| <[u8; 4]>::try_from(bytes).ok());
        let digest = bytes.map(|[a, b, c, d]| Self::from_bytes([d, c, b, a]));
        digest.ok_or_else(|| D::Error::custom("a settings digest must be 8 hexadecimal digits"))
    }
}

impl Serialize for Stamp {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Stamp {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        read_stamp(&text).ok_or_else(|| {
            D::Error::custom(
                "a timestamp must be milliseconds and a counter, such as 1767225600000.0",
            )
        })
    }
}

fn read_stamp(text: &str) -> Option<Stamp> {
    let (millis, counter) = text.split_once('.')?;
    let millis: u64 = millis.parse().ok()?;
    let counter: u16 = counter.parse().ok()?;
    let first = Stamp::at(UnixTime::from_millis(millis));
    // `Stamp::at` saturates times beyond 48 bits.
    let is_legal = first.time().as_millis() == millis;
    is_legal.then(|| Stamp::from_bits(first.to_bits() | u64::from(counter)))
}

impl Serialize for Generation {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.stamp().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Generation {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Stamp::deserialize(deserializer).map(Self::new)
    }
}

impl Serialize for UnixTime {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(self.as_millis())
    }
}

impl<'de> Deserialize<'de> for UnixTime {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        u64::deserialize(deserializer).map(Self::from_millis)
    }
}

/// Serialises as seconds: positive if the clock is ahead, negative if it is behind.
impl Serialize for ClockDeviation {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_f64(match self {
            Self::Ahead(by) => by.as_secs_f64(),
            Self::Behind(by) => -by.as_secs_f64(),
        })
    }
}

impl<'de> Deserialize<'de> for ClockDeviation {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let ahead = f64::deserialize(deserializer)?;
        let by = seconds::read(ahead.abs()).map_err(D::Error::custom)?;
        Ok(match ahead.is_sign_negative() {
            true => Self::Behind(by),
            false => Self::Ahead(by),
        })
    }
}

/// The representation of a value that is not UTF-8.
#[derive(serde::Serialize)]
struct Binary {
    hex: String,
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()
}

/// Serialises bytes in the same way as a [`Value`].
pub(crate) fn value<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    match core::str::from_utf8(bytes) {
        Ok(text) => serializer.serialize_str(text),
        Err(_) => {
            let hex = HEXLOWER.encode(bytes);
            Binary { hex }.serialize(serializer)
        }
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        value(self.as_bytes(), serializer)
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(serde::Deserialize)]
        #[serde(
            untagged,
            expecting = "expected a string in quotes, or a table with the bytes under `hex`"
        )]
        enum Form {
            Text(String),
            Binary { hex: String },
        }
        let bytes = match Form::deserialize(deserializer)? {
            Form::Text(text) => text.into_bytes(),
            Form::Binary { hex } => from_hex(&hex).ok_or_else(|| {
                D::Error::custom("a `hex` value must be pairs of hexadecimal digits")
            })?,
        };
        Self::new(bytes).map_err(D::Error::custom)
    }
}

/// Serialises as its [snapshot](Member::snapshot).
impl Serialize for Member<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.snapshot().serialize(serializer)
    }
}
