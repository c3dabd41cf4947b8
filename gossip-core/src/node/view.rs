//! The read API of a node.

use alloc::vec::Vec;
use core::fmt;
use core::net::{Ipv4Addr, SocketAddr};

use super::machine::Node;
use crate::api::config::SettingsDigest;
use crate::api::metrics::Metrics;
#[cfg(feature = "map")]
use crate::api::transfer::Transfer;
use crate::base::identity::{Generation, Name, NodeId};
use crate::base::key_value::Key;
use crate::base::time::UnixTime;
use crate::model::member_log::attribute::{Declared, user_key};
use crate::model::member_log::entry::Entry;
use crate::model::membership::ring::Liveness;
use crate::model::membership::{MemberState, Record, Reported};
#[cfg(any(all(test, feature = "map"), feature = "unstable"))]
use crate::model::replica::Map;
#[cfg(feature = "map")]
use crate::model::replica::Reading;
use crate::protocol::failure::Heartbeats;
use crate::protocol::local::Standing;
use crate::protocol::local::agreement::{Agreement, agreement};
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
    /// generation](Generation) without a restart. It is based on the clocks of the members that it
    /// knew then, not on its own. All nodes therefore agree that the oldest member is the one with
    /// the earliest time, with ties broken by id: see [`split::oldest`](crate::split::oldest).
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

impl Node {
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

    /// This node's generation. It is raised if peers know a greater one.
    #[must_use]
    pub const fn generation(&self) -> Generation {
        self.env.generation
    }

    /// This node's lifecycle state.
    #[must_use]
    pub const fn standing(&self) -> Standing {
        self.local.standing()
    }

    /// Whether this node has marked every other member down
    /// ([`Event::Isolated`](crate::Event::Isolated)), which usually means that it is partitioned
    /// itself.
    #[must_use]
    pub const fn is_isolated(&self) -> bool {
        self.failure.is_isolated()
    }

    /// The number of members that this node has marked down since all members stopped answering it.
    /// Any answer resets it to zero.
    ///
    /// A node that is cut off marks its peers down a few at a time, so this shows the cut before
    /// [`is_isolated`](Self::is_isolated) does. O(members) while a member is down.
    #[must_use]
    pub fn unwitnessed_losses(&self) -> usize {
        self.failure.unwitnessed_losses(&self.env, &self.members)
    }

    /// The current seeds.
    #[must_use]
    pub fn seeds(&self) -> &[SocketAddr] {
        &self.env.config.seeds
    }

    /// The current gossip interval.
    #[cfg(feature = "std")]
    pub(crate) fn interval(&self) -> core::time::Duration {
        self.env.intervals(1)
    }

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

    /// The current phi of a ring neighbour: `-log10` of the probability that its next message
    /// arrives later than now. `None` for members that this node does not observe.
    ///
    /// "Now" is the time of the latest input. To get an up-to-date value, call
    /// [`Node::handle_timeout`] first.
    #[must_use]
    pub fn phi(&self, id: NodeId) -> Option<f64> {
        self.failure.phi(self.env.now, id)
    }

    /// The valid votes against a member, including that of this node.
    pub fn votes(&self, id: NodeId) -> impl Iterator<Item = Vote> + '_ {
        let record = self.members.table.get(id);
        let generation = record.map_or(Generation::ZERO, |record| record.log().generation());
        let vote = move |observer| Vote {
            observer,
            subject: id,
            generation,
        };
        let own = self
            .failure
            .observes_silence(id)
            .then(|| vote(self.env.own_id));
        let others = self.failure.votes().valid_against(record, self.env.now);
        own.into_iter()
            .chain(others.map(move |cast| vote(cast.observer)))
    }

    /// The members whose votes against a member count in this node's view: the ring neighbours that
    /// monitor its heartbeats. Sorted by id, and empty for an unknown member.
    #[must_use]
    pub fn observers(&self, id: NodeId) -> Vec<NodeId> {
        match self.member(id) {
            Some(_) => self
                .failure
                .observers(&self.env, &self.members, id)
                .to_vec(),
            None => Vec::new(),
        }
    }

    /// The 128-bit hash of the member table. Nodes with equal tables have equal hashes.
    #[must_use]
    pub const fn table_hash(&self) -> u128 {
        self.members.table.hash()
    }

    /// Counters and gauges.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        let gauge = |n: usize| u64::try_from(n).unwrap_or(u64::MAX);
        Metrics {
            staging_dropped: self.anti_entropy.dropped(),
            outbox_dropped: (self.effects.metrics.outbox_dropped)
                .saturating_add(self.outbox.dropped()),
            events_lost: self.events.lost(),
            #[cfg(feature = "compression")]
            compression_saved_bytes: self.shared_map.compression_saved_bytes(),
            index_collisions: self.members.table.collisions(),
            members: gauge(self.members.table.len()),
            live: gauge(self.members.table.live_len()),
            down: gauge(self.members.table.down_len()),
            state_bytes: gauge(self.members.table.state_bytes()),
            clock_ahead_ms: self.clocks.millis_ahead(&self.env, &self.members),
            narrow_paths: gauge(self.path_mtu.narrow()),
            #[cfg(feature = "map")]
            map_bytes: gauge(self.shared_map.live_bytes()),
            #[cfg(feature = "map")]
            map_keys: gauge(self.shared_map.map().keys()),
            #[cfg(feature = "map")]
            map_dead_bytes: gauge(self.shared_map.dead_bytes()),
            #[cfg(feature = "map")]
            map_writes: gauge(self.shared_map.map().writes()),
            #[cfg(feature = "map")]
            map_loser_bytes: gauge(self.shared_map.map().loser_bytes()),
            #[cfg(feature = "map")]
            map_member_state_bytes: gauge(self.shared_map.map().state_bytes()),
            #[cfg(feature = "map")]
            map_overflow_peers: gauge(self.shared_map.overflow_peers()),
            #[cfg(feature = "map")]
            map_lag_ms: u64::try_from(self.map_lag().as_millis()).unwrap_or(u64::MAX),
            #[cfg(feature = "map")]
            map_transfer_bytes: gauge(self.map_transfers().map(|it| it.bytes).sum()),
            #[cfg(feature = "map")]
            map_tombstones_collected: self.shared_map.map().collected(),
            #[cfg(feature = "broadcast-channel")]
            broadcast_bytes: gauge(self.channel.bytes()),
            ..self.effects.metrics
        }
    }

    /// The live members' values of an attribute. O(size of all live members' state).
    #[must_use]
    pub fn agreement(&self, key: &Key) -> Agreement {
        agreement(&self.env, &self.members, self.local.standing(), key)
    }

    /// Whether all live members publish the same value of an attribute, or none publishes any.
    /// False unless this node is up. O(1) if the attribute is watched
    /// ([`Command::Watch`](crate::Command::Watch)), otherwise as for [`Node::agreement`].
    #[must_use]
    pub fn has_agreement(&self, key: &Key) -> bool {
        let watched = self.local.is_agreed(key);
        watched.unwrap_or_else(|| self.agreement(key).is_reached())
    }
}

/// The shared map.
#[cfg(feature = "map")]
impl Node {
    /// This node's replica of the shared map.
    #[cfg(any(test, feature = "unstable"))]
    #[must_use]
    pub const fn map(&self) -> &Map {
        self.shared_map.map()
    }

    /// Sets the budget of one step of the map's long operations, as [`Map::limit_steps`] does.
    #[cfg(any(test, feature = "unstable"))]
    pub fn limit_map_steps(&mut self, units: usize) {
        self.shared_map.limit_steps(units);
    }

    /// Whether this node has the map of the members that it knows.
    ///
    /// It becomes true with [`Event::MapSynced`](crate::Event::MapSynced). If that happened before
    /// the node found its cluster, it is false again until the node has that cluster's map. It is
    /// true for a node whose seeds do not answer, so [`readiness`](Self::readiness) is the better
    /// check before serving.
    #[must_use]
    pub const fn is_map_synced(&self) -> bool {
        self.shared_map.is_synced()
    }

    /// Up to 16 absent members that held shared keys which this node lacks, while it reaches no
    /// ready member. See [`Event::MapSyncStalled`](crate::Event::MapSyncStalled).
    #[must_use]
    pub fn missing_map_holders(&self) -> &[NodeId] {
        self.shared_map.missing_holders()
    }

    /// The replication lag: for how long this node has known of map writes that it still lacks.
    /// It is updated once per interval, and does not affect [`readiness`](Self::readiness).
    ///
    /// A node that is cut off knows of no new writes, so zero does not prove that it is up to date.
    #[must_use]
    #[doc(alias = "behind", alias = "staleness")]
    pub const fn map_lag(&self) -> core::time::Duration {
        self.shared_map.lag()
    }

    /// The deltas of the shared map that this node is receiving.
    pub fn map_transfers(&self) -> impl Iterator<Item = Transfer> {
        self.shared_map.transfers(self.env.now)
    }

    /// The 128-bit hash of the shared map and all member state. It is equal on converged nodes.
    #[must_use]
    pub const fn map_hash(&self) -> u128 {
        self.shared_map.map().summary().hash
    }

    /// A hash of the writes that give the shared map's keys their values. It is equal on converged
    /// nodes, once both have erased the values that have expired. Unlike [`Node::map_hash`], it
    /// does not change with member state. O(1).
    #[must_use]
    pub const fn shared_keys_hash(&self) -> u64 {
        self.shared_map.map().shared_hash()
    }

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
    ///
    /// It is zero for a value that is due but still readable: values are hidden once per interval,
    /// and not before most peers' clocks agree.
    #[must_use]
    #[doc(alias = "ttl", alias = "lifetime")]
    pub fn remaining_ttl(&self, reading: &Reading<'_>) -> Option<core::time::Duration> {
        let now = self.env.clock.wall(self.env.now).as_millis();
        let left = reading.expires_at?.as_millis().saturating_sub(now);
        Some(core::time::Duration::from_millis(left))
    }

    /// The number of atomic batches written here or applied from pushes.
    #[cfg(feature = "std")]
    pub(crate) fn atomic_batches(&self) -> u64 {
        self.shared_map.map().atomic_batches()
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

    /// As [`Node::entries_after`], and also keys in between that have no value, except most
    /// deleted ones.
    #[cfg(feature = "std")]
    pub(crate) fn scan_after<'a>(
        &'a self,
        prefix: &'a str,
        after: &'a str,
    ) -> impl Iterator<Item = (&'a str, Option<Reading<'a>>)> + 'a {
        let map = self.shared_map.map();
        map.scan_after(prefix.as_bytes(), after.as_bytes())
    }
}
