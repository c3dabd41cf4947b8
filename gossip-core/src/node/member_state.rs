//! The read API for member state.

use alloc::collections::BTreeMap;
use core::net::SocketAddr;

use super::view::{Member, Status};
use crate::base::identity::{Generation, Name, NodeId};
use crate::base::key_value::{Key, Value};
use crate::model::replica::{OwnState, Reading, Section};

/// The member to which some [state](crate::member_state) belongs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct StateOwner {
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
}

impl From<Member<'_>> for StateOwner {
    fn from(member: Member<'_>) -> Self {
        Self {
            id: member.id(),
            name: member.name(),
            address: member.address(),
            generation: member.generation(),
            status: member.status(),
        }
    }
}

/// An owned copy of one member's state under a prefix, at one instant.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StateSnapshot {
    /// The member.
    pub owner: StateOwner,
    /// Its keys, including the prefix, and their values.
    pub entries: BTreeMap<Key, Value>,
}

impl StateSnapshot {
    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: impl AsRef<str>) -> Option<&Value> {
        self.entries.get(&Key::new(key.as_ref()).ok()?)
    }
}

impl<'a> Member<'a> {
    /// The section that readers see (rule O3).
    pub(super) fn section(&self) -> Option<Section> {
        let map = self.node().shared_map.map();
        let section = map.section_of(self.id(), self.generation());
        section.filter(|_| self.status() != Status::Left)
    }

    /// The value of a key in the member's [state](crate::member_state). O(log keys).
    #[must_use]
    pub fn state(&self, key: &str) -> Option<Reading<'a>> {
        (self.node().shared_map.map()).section_value(self.section()?, key)
    }

    /// The keys of the member's state that start with `prefix`, in order, with their values.
    pub fn state_entries(
        &self,
        prefix: &str,
    ) -> impl Iterator<Item = (&'a str, Reading<'a>)> + use<'a> {
        let map = self.node().shared_map.map();
        let entries = self.section().map(|it| map.section_entries(it, prefix));
        entries.into_iter().flatten()
    }

    /// The size of the member's [state](crate::member_state), as its owner counts it against
    /// [`Config::max_member_state`](crate::Config::max_member_state): keys, values and 48 bytes per
    /// key. O(keys) for another member, while this node keeps a running total.
    ///
    /// [`Member::state_bytes`] measures the attributes instead.
    #[must_use]
    pub fn member_state_bytes(&self) -> usize {
        let node = self.node();
        if self.id() == node.id() && self.status() != Status::Left {
            return node.shared_map.own_state_bytes(&node.env);
        }
        let entries = self.state_entries("");
        entries
            .map(|(key, it)| OwnState::counted_bytes(key, it.value))
            .sum()
    }

    /// An owned copy of [`Member::state_entries`].
    #[must_use]
    pub fn state_snapshot(&self, prefix: &str) -> StateSnapshot {
        let entries = (self.state_entries(prefix))
            .filter_map(|(key, reading)| Some((Key::new(key).ok()?, reading.to_value())));
        StateSnapshot {
            owner: (*self).into(),
            entries: entries.collect(),
        }
    }
}
