//! Views: what the application may look at, read-only.

use alloc::vec::Vec;
use core::fmt;
use core::net::{Ipv4Addr, SocketAddr};

use super::Node;
use crate::command::Key;
use crate::config::SettingsDigest;
use crate::failure::Heartbeats;
use crate::identity::{Generation, Name, NodeId};
use crate::local::Standing;
use crate::local::agreement::{Agreement, agreement};
use crate::local::broadcast::{Broadcast, held};
#[cfg(feature = "map")]
use crate::map::Reading;
use crate::membership::ring::Liveness;
use crate::membership::{Condition, Record, Told};
use crate::metrics::Metrics;
#[cfg(any(all(test, feature = "map"), feature = "unstable"))]
use crate::shared_map::replica::Map;
use crate::state::attribute::{Declared, user_key};
use crate::state::entry::Entry;
use crate::time::UnixTime;

/// The status of a member in the view of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
pub enum Status {
    /// The member learns the table and has not announced itself yet, or this node has yet to make sure that the member
    /// lives. [`Event::MemberUp`](crate::Event::MemberUp) tells when it is up.
    Joining,
    /// The member is alive, as far as is known.
    Up,
    /// The member is up by verdict, but has been silent towards this node for suspiciously long.
    Suspect,
    /// The member announces its departure.
    Leaving,
    /// The member has announced that it left.
    Left,
    /// The member is down by verdict.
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

/// A vote: an observer finds a member silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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

    /// Its id.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.record.id
    }

    /// Its name, which is hashed into the id.
    #[must_use]
    pub fn name(&self) -> Name {
        self.record.display_name()
    }

    /// Its address. A member that has published no usable address has the unspecified one.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.record
            .address()
            .unwrap_or(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), 0))
    }

    /// Its generation.
    #[must_use]
    pub const fn generation(&self) -> Generation {
        self.record.log.generation()
    }

    /// Its datacenter, if it names one.
    #[must_use]
    pub fn datacenter(&self) -> Option<&'a str> {
        self.record.datacenter()
    }

    /// Its status in this node's view.
    ///
    /// It agrees with what the events have told: [`Event::MemberUp`](crate::Event::MemberUp) comes when a member turns from
    /// `Joining` or `Down` to `Up`, and each end has its event, too. So whoever looks at the views after each event about a
    /// member has seen every change.
    #[must_use]
    pub fn status(&self) -> Status {
        match (self.record.condition, self.record.declared()) {
            (Condition::Down, _) => Status::Down,
            (Condition::Left | Condition::Removed, _) | (_, Declared::Left) => Status::Left,
            (_, Declared::Up) if self.is_unproven() => Status::Joining,
            _ if self
                .node
                .failure
                .observation(self.record.id)
                .is_some_and(|seen| seen.is_suspect() || seen.is_silent()) =>
            {
                Status::Suspect
            }
            (_, Declared::Joining) => Status::Joining,
            (_, Declared::Up) => Status::Up,
            (_, Declared::Leaving) => Status::Leaving,
        }
    }

    /// Whether all that speaks for the member is its log, which says for ever that it is up.
    fn is_unproven(&self) -> bool {
        self.record.told != Told::Up && self.record.id != self.node.context.own
    }

    /// When it joined the cluster in its present life. `None` unless it says that it is up.
    ///
    /// All nodes that know the member read the same, and a member that [raises its generation](Generation) without a
    /// restart keeps it. It is the time by the clocks of the members that it knew then, not by its own. So the least of
    /// these times, and of equal ones the least id, is the oldest member for everybody: see
    /// [`split::oldest`](crate::split::oldest).
    #[must_use]
    pub fn up_since(&self) -> Option<UnixTime> {
        self.record.up_since()
    }

    /// Whether it is a bridge, by what this node knows: one of the members of its datacenter that talk to
    /// other datacenters. With a single datacenter this says nothing.
    #[must_use]
    pub fn is_bridge(&self) -> bool {
        let bridges = self.node.context.table.datacenters().bridges();
        bridges.contains(Liveness::Live, self.record.id)
    }

    /// The version up to which this node knows its log.
    #[must_use]
    pub const fn frontier(&self) -> u64 {
        self.record.log.frontier()
    }

    /// Its heartbeat counter, if it is a ring neighbour of this node, or this node itself. Other members
    /// send this node no heartbeats.
    #[must_use]
    pub fn heartbeat(&self) -> Option<u64> {
        if self.record.id == self.node.context.own {
            return Some(self.node.failure.beats());
        }
        self.node.failure.observation(self.record.id)?.counter()
    }

    /// What this node has measured of its heartbeats, if it is a ring neighbour of this node. The silence lasts until the
    /// latest input of the node, as that of [`Node::phi`].
    #[must_use]
    pub fn heartbeats(&self) -> Option<Heartbeats> {
        let node = self.node;
        node.failure.heartbeats(node.context.now, self.record.id)
    }

    /// Bytes of its state, as `max_state` counts them. O(1).
    #[must_use]
    pub fn state_bytes(&self) -> usize {
        self.record.log.size()
    }

    /// How often it went down and came up again under the same generation.
    #[must_use]
    pub const fn flaps(&self) -> u16 {
        self.record.flaps
    }

    /// The digest of the settings that all members need the same, as the member was configured.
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
        crate::local::settings::mismatch(&self.node.context, &self.record.log).is_some()
    }

    /// Its attributes, in the order in which they were written. O(size of its state).
    pub fn attributes(&self) -> impl Iterator<Item = (&'a str, &'a [u8])> + use<'a> {
        self.record
            .log
            .entries()
            .filter_map(|entry| Some((user_key(entry.key)?, entry.value?)))
    }

    /// Its broadcasts that have not expired, in the order in which it wrote them. They include those that
    /// were told already, in case [`Event::Lagged`](crate::Event::Lagged) took their place.
    /// O(size of its state).
    pub fn broadcasts(&self) -> impl Iterator<Item = Broadcast<'a>> + use<'a> {
        held(self.record).map(|(_, broadcast)| broadcast)
    }

    /// One of its attributes. O(size of its state).
    #[must_use]
    pub fn attribute(&self, key: &Key) -> Option<&'a [u8]> {
        self.record.log.get(key.as_str().as_bytes())
    }

    /// The version that its latest write of an attribute has in its log: of two writes the later one has the greater version.
    /// `None` as for [`Member::written`]. O(size of its state).
    #[must_use]
    pub fn version(&self, key: &Key) -> Option<u64> {
        Some(self.entry(key)?.version)
    }

    fn entry(&self, key: &Key) -> Option<Entry<'a>> {
        let mut entries = self.record.log.entries();
        entries.find(|entry| entry.key == key.as_str().as_bytes())
    }

    /// When it wrote one of its attributes, or deleted it, by its own clock. `None` for one that it never had, and for a
    /// deletion that is forgotten. O(size of its state).
    #[must_use]
    pub fn written(&self, key: &Key) -> Option<UnixTime> {
        let entry = self.entry(key)?;
        let began = self.record.log.generation().stamp().time();
        Some(UnixTime::from_millis(
            began.as_millis().saturating_add(entry.age),
        ))
    }
}

impl Node {
    /// This node's id.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.context.own
    }

    /// This node's generation. It rises when peers remember a greater one.
    #[must_use]
    pub const fn generation(&self) -> Generation {
        self.context.generation
    }

    /// How far this node has come.
    #[must_use]
    pub const fn standing(&self) -> Standing {
        self.local.standing()
    }

    /// Whether this node finds every other member down ([`Event::Isolated`](crate::Event::Isolated)). Most likely it is cut
    /// off itself.
    #[must_use]
    pub const fn is_isolated(&self) -> bool {
        self.failure.is_isolated()
    }

    /// The seeds that this node asks now.
    #[must_use]
    pub fn seeds(&self) -> &[SocketAddr] {
        &self.context.config.seeds
    }

    /// All members in the order of their ids. They include this node, but no member that was removed.
    pub fn members(&self) -> impl Iterator<Item = Member<'_>> {
        self.context
            .table
            .iter()
            .filter(|record| record.condition != Condition::Removed)
            .map(|record| Member { node: self, record })
    }

    /// One member. O(1).
    #[must_use]
    pub fn member(&self, id: NodeId) -> Option<Member<'_>> {
        let record = self.context.table.get(id)?;
        (record.condition != Condition::Removed).then_some(Member { node: self, record })
    }

    /// The current phi of a ring neighbour: `-log10` of the probability that its next message
    /// comes even later than now. `None` for members that this node does not observe.
    ///
    /// Now is the time of the latest input. To look at a phi that climbs, feed the time with
    /// [`Node::handle_timeout`] first.
    #[must_use]
    pub fn phi(&self, id: NodeId) -> Option<f64> {
        self.failure.phi(self.context.now, id)
    }

    /// The valid votes against a member, including that of this node.
    pub fn votes(&self, id: NodeId) -> impl Iterator<Item = Vote> + '_ {
        let record = self.context.table.get(id);
        let generation = record.map_or(Generation::ZERO, |record| record.log.generation());
        let vote = move |observer| Vote {
            observer,
            subject: id,
            generation,
        };
        let own = self
            .failure
            .observes_silence(id)
            .then(|| vote(self.context.own));
        let others = self.failure.votes().valid_against(record, self.context.now);
        own.into_iter()
            .chain(others.map(move |cast| vote(cast.observer)))
    }

    /// The members whose votes about a member count, by what this node knows: its neighbours on the ring, which hear its
    /// heartbeats. In the order of their ids. Nobody observes a member that is unknown here.
    #[must_use]
    pub fn observers(&self, id: NodeId) -> Vec<NodeId> {
        match self.member(id) {
            Some(_) => self.failure.observers(&self.context, id).to_vec(),
            None => Vec::new(),
        }
    }

    /// The 128-bit hash over the table. Two nodes that know the same have the same hash.
    #[must_use]
    pub const fn table_hash(&self) -> u128 {
        self.context.table.hash()
    }

    /// Counters and gauges.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        let gauge = |n: usize| u64::try_from(n).unwrap_or(u64::MAX);
        Metrics {
            staging_dropped: self.sync.dropped(),
            outbox_dropped: self.outbox.dropped(),
            events_lost: self.events.lost(),
            index_collisions: self.context.table.collisions(),
            members: gauge(self.context.table.len()),
            live: gauge(self.context.table.live_len()),
            down: gauge(self.context.table.down_len()),
            state_bytes: gauge(self.context.table.state_bytes()),
            clock_ahead_ms: self.context.clock_ahead(),
            narrow_paths: gauge(self.context.paths.narrow()),
            #[cfg(feature = "map")]
            map_bytes: gauge(self.shared_map.live_bytes()),
            #[cfg(feature = "map")]
            map_keys: gauge(self.shared_map.map().keys()),
            #[cfg(feature = "map")]
            map_dead_bytes: gauge(self.shared_map.dead_bytes()),
            #[cfg(feature = "map")]
            map_overflow_peers: gauge(self.shared_map.overflow_peers()),
            #[cfg(feature = "map")]
            map_tombstones_collected: self.shared_map.map().collected(),
            ..self.context.metrics
        }
    }

    /// What the live members show of an attribute. O(size of all live members' state).
    #[must_use]
    pub fn agreement(&self, key: &Key) -> Agreement {
        agreement(&self.context, self.local.standing(), key)
    }

    /// Whether all live members show the same value of an attribute, or none shows any. A node that has not
    /// joined yet or is leaving says no. O(1) if the attribute is watched
    /// ([`Command::Watch`](crate::Command::Watch)), otherwise as [`Node::agreement`].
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

    /// Whether this node has once had the whole shared map since it started: see [`Event::MapSynced`](crate::Event::MapSynced).
    #[must_use]
    pub const fn is_map_synced(&self) -> bool {
        self.shared_map.is_synced()
    }

    /// The 128-bit hash over the shared map. Two nodes whose maps hold the same have the same hash.
    #[must_use]
    pub const fn map_hash(&self) -> u128 {
        self.shared_map.map().summary().hash
    }

    /// What is read under a key of the shared map: the latest value where there are several. `None` if the key was deleted,
    /// if its value has expired, or if this node has never heard of it: [`Node::is_deleted`] tells which.
    #[must_use]
    pub fn get(&self, key: &Key) -> Option<Reading<'_>> {
        self.shared_map.map().get(key.as_str().as_bytes())
    }

    /// Whether a key of the shared map had a value that was deleted or has expired, as far as this node knows. `false` for a
    /// key that has a value.
    ///
    /// Nodes remember that for `gc_grace` (10 days by default), and for less where it takes the room of values. Who joins
    /// meanwhile is told. After that the key is as one that never was. Where that is not enough, write a value that means
    /// "gone" instead of deleting the key.
    #[must_use]
    pub fn is_deleted(&self, key: &Key) -> bool {
        self.shared_map.map().is_deleted(key.as_str().as_bytes())
    }

    /// Whether any value is held under a key, read or not.
    #[cfg(feature = "std")]
    pub(crate) fn holds_value(&self, key: &Key) -> bool {
        let policy = self.shared_map.map().held_policy(key.as_str().as_bytes());
        policy.is_some()
    }

    /// The sum of all that was added under a key of the shared map by [`Command::Add`](crate::Command::Add). 0 if nothing
    /// was, or if the key holds something else.
    #[must_use]
    pub fn count(&self, key: &Key) -> i64 {
        let count = self.shared_map.map().count(key.as_str().as_bytes());
        count.unwrap_or(0)
    }

    /// All values that are read under a key of the shared map, the latest first.
    #[must_use]
    pub fn siblings(&self, key: &Key) -> Vec<Reading<'_>> {
        let siblings = self.shared_map.map().siblings(key.as_str().as_bytes());
        siblings.into_vec()
    }

    /// The keys of the shared map that begin with `prefix`, in order, with what is read under each.
    pub fn entries<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, Reading<'a>)> + 'a {
        self.entries_after(prefix, "")
    }

    /// As [`Node::entries`], from the first key behind `after` on. So a large map can be read a page at a time: give the
    /// last key of each page to get the next one. Finding the place is O(log keys).
    pub fn entries_after<'a>(
        &'a self,
        prefix: &'a str,
        after: &'a str,
    ) -> impl Iterator<Item = (&'a str, Reading<'a>)> + 'a {
        let map = self.shared_map.map();
        map.prefix_after(prefix.as_bytes(), after.as_bytes())
    }

    /// As [`Node::entries_after`], and also the keys in between that have no value.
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
