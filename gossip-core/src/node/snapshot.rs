//! An owned copy of a member's state.

use alloc::collections::BTreeMap;
use alloc::string::String;
use core::net::SocketAddr;

use super::view::{Member, Status};
use crate::api::config::SettingsDigest;
use crate::base::identity::{Generation, Name, NodeId};
use crate::base::key_value::{Key, Value};
use crate::base::time::UnixTime;
use crate::protocol::failure::Heartbeats;

/// An owned snapshot of one member. Unlike [`Member`], it does not borrow the node, so it can be
/// stored or sent.
#[derive(Clone, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct MemberSnapshot {
    /// As [`Member::id`].
    pub id: NodeId,
    /// As [`Member::name`].
    pub name: Name,
    /// As [`Member::address`].
    pub address: SocketAddr,
    /// As [`Member::generation`].
    pub generation: Generation,
    /// As [`Member::status`].
    pub status: Status,
    /// As [`Member::datacenter`].
    pub datacenter: Option<String>,
    /// As [`Member::up_since`].
    #[cfg_attr(feature = "serde", serde(rename = "up_since_ms"))]
    pub up_since: Option<UnixTime>,
    /// As [`Member::is_bridge`].
    pub is_bridge: bool,
    /// As [`Member::frontier`].
    pub frontier: u64,
    /// As [`Member::heartbeat`].
    pub heartbeat: Option<u64>,
    /// As [`Member::heartbeats`].
    pub heartbeats: Option<Heartbeats>,
    /// As [`Member::state_bytes`].
    pub state_bytes: usize,
    /// As [`Node::phi`](crate::Node::phi).
    pub phi: Option<f64>,
    /// The number of valid votes against it, as listed by [`Node::votes`](crate::Node::votes).
    pub votes: usize,
    /// As [`Member::flaps`].
    pub flaps: u16,
    /// As [`Member::settings`].
    pub settings: SettingsDigest,
    /// As [`Member::attributes`], in the order of their keys.
    pub attributes: BTreeMap<Key, Value>,
}

impl MemberSnapshot {
    /// The member's id, as [`Member::id`].
    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.id
    }

    /// The value of an attribute. To compare it with text, as in `== Some("web")`, use
    /// [`MemberSnapshot::attribute_str`].
    #[must_use]
    pub fn attribute(&self, key: impl AsRef<str>) -> Option<&Value> {
        self.attributes.get(&Key::new(key.as_ref()).ok()?)
    }

    /// The value of an attribute as text. `None` if it is not set or not UTF-8.
    #[must_use]
    pub fn attribute_str(&self, key: impl AsRef<str>) -> Option<&str> {
        self.attribute(key)?.as_str()
    }
}

impl Member<'_> {
    /// Takes a snapshot of the member. O(size of its state).
    #[must_use]
    pub fn snapshot(&self) -> MemberSnapshot {
        let owned = |(key, value)| Some((Key::new(key).ok()?, Value::new(value).ok()?));
        let id = self.id();
        MemberSnapshot {
            id,
            name: self.name(),
            address: self.address(),
            generation: self.generation(),
            status: self.status(),
            datacenter: self.datacenter().map(Into::into),
            up_since: self.up_since(),
            is_bridge: self.is_bridge(),
            frontier: self.frontier(),
            heartbeat: self.heartbeat(),
            heartbeats: self.heartbeats(),
            state_bytes: self.state_bytes(),
            phi: self.node().phi(id),
            votes: self.node().votes(id).count(),
            flaps: self.flaps(),
            settings: self.settings(),
            attributes: self.attributes().filter_map(owned).collect(),
        }
    }
}
