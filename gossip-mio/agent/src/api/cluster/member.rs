//! The responses that describe members.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use gossip_mio::gossip_core::{Key, MemberSnapshot, Name, NodeId, UnixTime};
use gossip_net::internal::float;
use serde::{Deserialize, Deserializer, Serialize};

use crate::output::table::{amount, binary_amount};

/// The share of a limit above which the tools warn.
const NEARLY_FULL: f64 = 0.8;

/// An element of `/v1/members` and `/v1/neighbours`, or the response of `/v1/members/NAME`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Member {
    #[serde(flatten)]
    pub(crate) snapshot: MemberSnapshot,
    pub(crate) since_ms: Option<u64>,
    #[serde(default)]
    pub(crate) lacks: Vec<String>,
    #[serde(default)]
    pub(crate) member_state: Usage,
    /// Present only with the parameter `near`, and null if there is no estimate.
    #[serde(default, deserialize_with = "present")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) estimated_rtt_ms: Option<Option<f64>>,
    /// Absent in lists.
    #[serde(flatten)]
    pub(crate) details: Option<MemberDetails>,
}

#[cfg(test)]
impl Member {
    /// A member as the oldest release sends it, with these fields replaced.
    pub(crate) fn example(fields: serde_json::Value) -> Self {
        let mut all = serde_json::json!({
            "id": "0000000000000001", "name": "a", "address": "10.0.0.1:7946", "generation": "1.0",
            "status": "up", "is_bridge": false, "frontier": 1, "state_bytes": 96, "votes": 0,
            "flaps": 0, "settings": "00c0ffee", "attributes": {},
        });
        let fields = fields.as_object().unwrap().clone();
        all.as_object_mut().unwrap().extend(fields);
        Self::deserialize(all).unwrap()
    }
}

/// Distinguishes a null field from an absent one.
fn present<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Option<f64>>, D::Error> {
    Option::deserialize(field).map(Some)
}

/// The additional fields of `/v1/members/NAME`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MemberDetails {
    pub(crate) source_address: Option<SocketAddr>,
    pub(crate) observers: Vec<Named>,
    pub(crate) voters: Vec<Named>,
    pub(crate) writes: BTreeMap<Key, AttributeWrite>,
    pub(crate) phi_suspect: Option<f64>,
}

/// The latest write to an attribute.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AttributeWrite {
    pub(crate) version: Option<u64>,
    pub(crate) written_ms: Option<UnixTime>,
}

/// A member's id, and its name if known.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Named {
    pub(crate) id: NodeId,
    pub(crate) name: Option<Name>,
}

/// A size, and its limit if that is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Usage {
    pub(crate) bytes: u64,
    pub(crate) limit_bytes: Option<u32>,
}

impl Usage {
    pub(crate) fn new(bytes: impl TryInto<u64>, limit_bytes: Option<u32>) -> Self {
        let bytes = bytes.try_into().unwrap_or(u64::MAX);
        Self { bytes, limit_bytes }
    }

    /// The share of the limit that is used.
    pub(crate) fn share(self) -> Option<f64> {
        Some(float(self.bytes) / f64::from(self.limit_bytes?.max(1)))
    }

    pub(crate) fn is_nearly_full(self) -> bool {
        self.share() > Some(NEARLY_FULL)
    }
}

/// Such as "1.5 MiB of 8 MiB". The units are those in which the limit is a round number.
impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let used = amount(float(self.bytes));
        match self.limit_bytes {
            Some(limit) if limit % 1024 == 0 && limit % 1000 != 0 => {
                let [used, limit] = [float(self.bytes), limit.into()].map(binary_amount);
                write!(f, "{used} of {limit}")
            }
            Some(limit) => write!(f, "{used} of {}", amount(limit.into())),
            None => f.write_str(&used),
        }
    }
}

/// A member that has member state.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StateOwner {
    pub(crate) id: NodeId,
    pub(crate) name: Name,
    #[serde(flatten)]
    pub(crate) usage: Usage,
}
