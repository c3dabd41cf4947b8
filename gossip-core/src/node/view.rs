//! The read API of a node.

#[cfg(feature = "map")]
use alloc::vec::Vec;
use core::fmt;
use core::net::{Ipv4Addr, SocketAddr};

use super::machine::Node;
use crate::api::config::SettingsDigest;
use crate::base::identity::{Generation, Name, NodeId};
use crate::base::key_value::Key;
use crate::base::time::UnixTime;
use crate::model::member_log::attribute::{Declared, user_key};
use crate::model::member_log::entry::Entry;
use crate::model::membership::ring::Liveness;
use crate::model::membership::{MemberState, Record, Reported};
#[cfg(feature = "map")]
use crate::model::replica::Reading;
use crate::protocol::failure::Heartbeats;
use crate::protocol::local::Standing;
use crate::protocol::local::broadcast::{Broadcast, held};

/// The status of a member in the view of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
pub enum Status {
    /// The member is still joining, or this node has not yet confirmed that it is alive.
    /// [`Event::MemberUp`](crate::Event::MemberUp) is emitted when it is up.
    Joining,
    /// The member is alive, as far as is known.
    Up,
    /// The member is not down, but this node has not heard from it for suspiciously long.
    Suspect,
    /// The member is announcing its departure.
    Leaving,
    /// The member has left gracefully.
    Left,
    /// A majority of the nodes whose evidence about the member counts finds it unresponsive.
    Down,
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Joining => "joining",
            Self::Up => "up",
            Self::Suspect => "suspect",
            Self::Leaving => "leaving",
            Self::Left => "left",
            Self::Down => "down",
        })
    }
}

/// An observer's statement that a member is unresponsive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Vote {
    /// The member that cast the vote.
    pub observer: NodeId,
    /// The member that it is against.
    pub subject: NodeId,
    /// The subject's generation.
    pub generation: Generation,
}

/// What a node knows of one member, which may be the node itself.
#[derive(Clone, Copy, Debug)]
pub struct Member<'a> {
    node: &'a Node,
    record: &'a Record,
}

impl<'a> Member<'a> {
    pub(super) const fn node(&self) -> &'a Node {
        self.node
    }

    /// The member's id.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.record.id()
    }

    /// The member's name, from which its id is derived.
    #[must_use]
    pub fn name(&self) -> Name {
        self.record.display_name()
    }

    /// The member's address, or the unspecified address if it has published no usable one.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.record
            .address()
            .unwrap_or(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), 0))
    }

    /// The member's generation.
    #[must_use]
    pub const fn generation(&self) -> Generation {
        self.record.log().generation()
    }

    /// The member's datacenter, if it has one.
    #[must_use]
    pub fn datacenter(&self) -> Option<&'a str> {
        self.record.datacenter()
    }

    /// The member's status in this node's view.
    ///
    /// The status is consistent with the events: [`Event::MemberUp`](crate::Event::MemberUp) is
    /// emitted when it changes from `Joining` or `Down` to `Up`, and failures and departures have
    /// events too. An application that reads it after each member event sees every change.
    #[must_use]
    pub fn status(&self) -> Status {
        match (self.record.state(), self.record.declared()) {
            (MemberState::Down, _) => Status::Down,
            (MemberState::Left | MemberState::Removed, _) | (_, Declared::Left) => Status::Left,
            (_, Declared::Up) if self.is_unproven() => Status::Joining,
            _ if self
                .node
                .failure
                .observation(self.record.id())
                .is_some_and(|seen| seen.is_suspect() || seen.is_silent()) =>
            {
                Status::Suspect
            }
            (_, Declared::Joining) => Status::Joining,
            (_, Declared::Up) => Status::Up,
            (_, Declared::Leaving) => Status::Leaving,
        }
    }

    /// Whether the member has not been reported as up. Its log alone is no evidence, since it still
    /// says `Up` after a crash.
    fn is_unproven(&self) -> bool {
        self.record.reported() != Reported::Up && self.record.id() != self.node.env.own_id
    }

    /// When the member's current incarnation joined the cluster. `None` unless it declares itself
    /// up.
    ///
    /// The value is the same on all nodes, and does not change when the member [raises its
    /// generation](Generation) without a restart. It is later than that of the members that it
    /// knew then, even if its clock is behind by up to
    /// [`max_clock_skew`](crate::Config::max_clock_skew). All nodes therefore agree that the
    /// oldest member is the one with the earliest time, with ties broken by id: see
    /// [`split::oldest`](crate::split::oldest).
    #[must_use]
    pub fn up_since(&self) -> Option<UnixTime> {
        self.record.up_since()
    }

    /// Whether the member is a bridge in this node's view: one that communicates with other
    /// datacenters. Meaningless with a single datacenter.
    #[must_use]
    pub fn is_bridge(&self) -> bool {
        let bridges = self.node.members.table.datacenters().bridges();
        bridges.contains(Liveness::Live, self.record.id())
    }

    /// Whether the member's datacenter has a live designated bridge, and the member is not one. It
    /// then needs no route to other datacenters, so queries and direct messages from there may not
    /// reach it.
    #[must_use]
    pub fn is_behind_bridge(&self) -> bool {
        let datacenters = self.node.members.table.datacenters();
        !datacenters.may_cross(self.record.datacenter_id(), self.record.id())
    }

    /// The version up to which this node knows the member's log.
    #[must_use]
    pub const fn frontier(&self) -> u64 {
        self.record.log().frontier()
    }

    /// The member's heartbeat counter, if it is this node or a ring neighbour. Other members send
    /// no heartbeats to this node.
    #[must_use]
    pub fn heartbeat(&self) -> Option<u64> {
        if self.record.id() == self.node.env.own_id {
            return Some(self.node.failure.beats());
        }
        self.node.failure.observation(self.record.id())?.counter()
    }

    /// The member's heartbeat statistics, if it is a ring neighbour. As for [`Node::phi`], the
    /// silence is measured up to the node's latest input.
    #[must_use]
    pub fn heartbeats(&self) -> Option<Heartbeats> {
        let node = self.node;
        node.failure.heartbeats(node.env.now, self.record.id())
    }

    /// The size of the member's state in bytes, including tombstones and the protocol's own entries.
    #[must_use]
    pub fn state_bytes(&self) -> usize {
        self.record.log().size()
    }

    /// How many times the member went down and came up again under the same generation.
    #[must_use]
    pub const fn flaps(&self) -> u16 {
        self.record.flaps()
    }

    /// The member's digest of the settings that must match on all nodes.
    #[must_use]
    pub fn settings(&self) -> SettingsDigest {
        let settings = self.record.settings();
        settings.map(|(_, digest)| digest).unwrap_or_default()
    }

    /// Whether the member is known to differ from this node in a [setting that must
    /// match](crate::Config#settings-that-must-match-on-all-nodes). Unlike
    /// [`settings`](Self::settings), this covers `max_members` and `admit`.
    #[must_use]
    pub fn settings_differ(&self) -> bool {
        crate::protocol::local::settings::mismatch(
            &self.node.env,
            &self.node.members,
            self.record.log(),
        )
        .is_some()
    }

    /// The member's attributes, in the order in which they were written. O(size of its state).
    pub fn attributes(&self) -> impl Iterator<Item = (&'a str, &'a [u8])> + use<'a> {
        self.record
            .log()
            .entries()
            .filter_map(|entry| Some((user_key(entry.key)?, entry.value?)))
    }

    /// The member's broadcasts that this node retains, in order: the unexpired ones that fit
    /// [`Config::broadcast_buffer`](crate::Config::broadcast_buffer). They include those already
    /// emitted, so they can be recovered after [`Event::Lagged`](crate::Event::Lagged). O(size of
    /// its state + broadcasts).
    pub fn broadcasts(&self) -> impl Iterator<Item = Broadcast<'a>> + use<'a> {
        let broadcasts = held(self.record).map(|(_, broadcast)| broadcast);
        #[cfg(feature = "broadcast-channel")]
        let broadcasts = self.with_channel(broadcasts);
        broadcasts
    }

    /// The broadcasts in the member's log. For tests; exempt from the compatibility promise.
    #[cfg(feature = "unstable")]
    #[doc(hidden)]
    pub fn logged_broadcasts(&self) -> impl Iterator<Item = Broadcast<'a>> + use<'a> {
        held(self.record).map(|(_, broadcast)| broadcast)
    }

    /// The value of one attribute. O(size of the member's state).
    #[must_use]
    pub fn attribute(&self, key: &Key) -> Option<&'a [u8]> {
        self.record.log().get(key.as_str().as_bytes())
    }

    /// The version of the member's latest write of an attribute. Later writes have greater
    /// versions. `None` as for [`Member::written`]. O(size of its state).
    #[must_use]
    pub fn version(&self, key: &Key) -> Option<u64> {
        Some(self.entry(key)?.version)
    }

    fn entry(&self, key: &Key) -> Option<Entry<'a>> {
        let mut entries = self.record.log().entries();
        entries.find(|entry| entry.key == key.as_str().as_bytes())
    }

    /// When the member last set or deleted an attribute, by its own clock. `None` if it never had
    /// the attribute, or the tombstone has been collected. O(size of its state).
    #[must_use]
    pub fn written(&self, key: &Key) -> Option<UnixTime> {
        let entry = self.entry(key)?;
        let started_at = self.record.log().generation().stamp().time();
        Some(UnixTime::from_millis(
            started_at.as_millis().saturating_add(entry.age),
        ))
    }
}

/// # Members
///
/// To publish an attribute, pass [`Command::Set`](crate::Command::Set) to [`Node::handle_command`].
impl Node {
    /// All members in id order, including this node and excluding removed members.
    pub fn members(&self) -> impl Iterator<Item = Member<'_>> {
        self.members
            .table
            .iter()
            .filter(|record| record.state() != MemberState::Removed)
            .map(|record| Member { node: self, record })
    }

    /// One member. O(1).
    #[must_use]
    pub fn member(&self, id: NodeId) -> Option<Member<'_>> {
        let record = self.members.table.get(id)?;
        (record.state() != MemberState::Removed).then_some(Member { node: self, record })
    }

    /// This node's id.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.env.own_id
    }

    /// This node's name.
    #[must_use]
    pub fn name(&self) -> Name {
        let own = self.members.table.get(self.env.own_id);
        own.map_or_else(Name::placeholder, Record::display_name)
    }

    /// A logger for this node's store. Not covered by the compatibility promise.
    #[cfg(feature = "tracing")]
    #[doc(hidden)]
    #[must_use]
    pub fn store_logger(&self) -> crate::base::logging::Logger {
        self.effects.logger.sibling()
    }

    /// This node's generation. It is raised if peers know a greater one.
    #[must_use]
    pub const fn generation(&self) -> Generation {
        self.env.generation
    }

    /// This node's lifecycle state. To decide whether to serve, prefer [`Node::readiness`].
    #[must_use]
    pub const fn standing(&self) -> Standing {
        self.local.standing()
    }

    /// The address of the older node that has this node's name, if this node has stopped for that
    /// reason. See [`Event::IdentityConflict`](crate::Event::IdentityConflict).
    #[must_use]
    pub fn name_taken_by(&self) -> Option<SocketAddr> {
        self.local.name_taken_by()
    }

    /// The current seeds.
    #[must_use]
    pub fn seeds(&self) -> &[SocketAddr] {
        &self.env.config.seeds
    }

    /// The current admission list.
    #[must_use]
    pub const fn admission(&self) -> &crate::Admission {
        &self.env.config.admit
    }
}

/// # The shared map
///
/// To write, pass [`Command::put`](crate::Command::put) or another map command to
/// [`Node::handle_command`].
#[cfg(feature = "map")]
impl Node {
    /// The value of a key in the shared map, or the latest one if there are several. `None` if the
    /// key was deleted, has expired or is unknown; [`Node::is_deleted`] distinguishes the last
    /// case.
    ///
    /// A counter's total is not stored, so it cannot be borrowed: read it with [`Reading::total`]
    /// or [`Reading::to_value`].
    #[must_use]
    pub fn get(&self, key: &Key) -> Option<Reading<'_>> {
        self.shared_map.map().get(key.as_str().as_bytes())
    }

    /// The keys of the shared map that start with `prefix`, in order, with their values.
    pub fn entries<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, Reading<'a>)> + 'a {
        self.entries_after(prefix, "")
    }

    /// Like [`Node::entries`], but starts at the first key after `after`. To page through a large
    /// map, pass the last key of the previous page. Seeking is O(log keys).
    pub fn entries_after<'a>(
        &'a self,
        prefix: &'a str,
        after: &'a str,
    ) -> impl Iterator<Item = (&'a str, Reading<'a>)> + 'a {
        let map = self.shared_map.map();
        map.prefix_after(prefix.as_bytes(), after.as_bytes())
    }

    /// Whether a key of the shared map was deleted or has expired, as far as this node knows.
    /// `false` for a key that has a value.
    ///
    /// Tombstones are replicated, also to new members, and kept for `gc_grace` (10 days by
    /// default), or less if values need the space. After that the key appears never to have
    /// existed. For a permanent record, write a marker value instead of deleting the key.
    #[must_use]
    pub fn is_deleted(&self, key: &Key) -> bool {
        self.shared_map.map().is_deleted(key.as_str().as_bytes())
    }

    /// The time until a value of the shared map expires, by this node's wall clock. `None` if it has
    /// no TTL.
    #[must_use]
    #[doc(alias = "ttl", alias = "lifetime")]
    pub fn remaining_ttl(&self, reading: &Reading<'_>) -> Option<core::time::Duration> {
        let now = self.expiry_time().as_millis();
        let left = reading.expires_at?.as_millis().saturating_sub(now);
        Some(core::time::Duration::from_millis(left))
    }

    /// Whether any value is stored under a key, visible or not.
    #[cfg(feature = "map")]
    pub(crate) fn holds_value(&self, key: &Key) -> bool {
        let policy = self.shared_map.map().held_policy(key.as_str().as_bytes());
        policy.is_some()
    }

    /// The value of a counter in the shared map: the sum of all
    /// [`Command::Add`](crate::Command::Add) operations on the key, and of the integers that were
    /// put with [`Policy::Merge`](crate::Policy::Merge). 0 if the key has no value, or any other.
    #[must_use]
    pub fn count(&self, key: &Key) -> i64 {
        let count = self.shared_map.map().count(key.as_str().as_bytes());
        count.unwrap_or(0)
    }

    /// All visible values of a key in the shared map, the latest first. For a counter, these are
    /// the subtotals of its writers, and one sum for those that have departed.
    #[must_use]
    pub fn siblings(&self, key: &Key) -> Vec<Reading<'_>> {
        let siblings = self.shared_map.map().siblings(key.as_str().as_bytes());
        siblings.into_vec()
    }
}
