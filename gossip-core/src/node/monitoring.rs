//! The read API for metrics, the failure detector and replication.

use alloc::vec::Vec;

use super::machine::Node;
use super::view::Vote;
use crate::api::metrics::Metrics;
#[cfg(feature = "map")]
use crate::api::transfer::Transfer;
use crate::base::identity::{Generation, NodeId};
#[cfg(any(all(test, feature = "map"), feature = "unstable"))]
use crate::model::replica::Map;

/// # Monitoring
impl Node {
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
            map_waiting_peers: gauge(self.shared_map.uplink().uploads().waiting_len()),
            #[cfg(feature = "map")]
            map_uplink_full: self
                .shared_map
                .uplink()
                .uploads()
                .is_full(self.env.now)
                .into(),
            #[cfg(feature = "map")]
            map_push_overload: self.shared_map.uplink().is_overloaded(self.env.now).into(),
            #[cfg(feature = "map")]
            map_pushes_thinned: self.outbox.thinned(),
            #[cfg(feature = "map")]
            map_tombstones_collected: self.shared_map.map().collected(),
            #[cfg(feature = "broadcast-channel")]
            broadcast_bytes: gauge(self.channel.bytes()),
            ..self.effects.metrics
        }
    }

    /// Whether this node has lost contact with every other member
    /// ([`Event::Isolated`](crate::Event::Isolated)), which usually means that it is partitioned
    /// itself.
    #[must_use]
    pub const fn is_isolated(&self) -> bool {
        self.failure.is_isolated()
    }

    /// Whether this node has lost a member, even if it still withholds the verdict (rule F29).
    pub(crate) fn is_cut_off_from(&self, id: NodeId) -> bool {
        id != self.env.own_id && (self.is_isolated() || self.failure.is_verdict_withheld(id))
    }

    /// Whether this node encrypts the datagrams that it sends.
    #[must_use]
    pub fn is_encrypting(&self) -> bool {
        #[cfg(feature = "encryption")]
        return self.framing.keyring.seals();
        #[cfg(not(feature = "encryption"))]
        false
    }

    /// The number of members that this node has lost since all members stopped answering it,
    /// including those that it has yet to mark down. Any answer resets it to zero.
    ///
    /// A node that is cut off loses its peers a few at a time, so this shows the cut before
    /// [`is_isolated`](Self::is_isolated) does. O(members) while a member is down.
    #[must_use]
    pub fn unwitnessed_losses(&self) -> usize {
        self.failure.unwitnessed_losses(&self.env, &self.members)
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
            .votes_against(&self.env, &self.members, id)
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
}

#[cfg(feature = "map")]
impl Node {
    /// Whether this process has synced with its cluster's map: it is [ready](Self::readiness), or
    /// was until it began to leave.
    ///
    /// It becomes true with [`Event::MapSynced`](crate::Event::MapSynced). A node that has started
    /// a cluster and then finds an older one is not synced until it has that cluster's map.
    #[must_use]
    pub const fn is_map_synced(&self) -> bool {
        self.local.was_ready() && self.shared_map.is_synced()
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

    /// The member at which this node waits for its turn to fetch a long delta, because that member's
    /// uplink is busy with other peers. `None` while a long delta is being received.
    #[must_use]
    pub fn map_awaited_source(&self) -> Option<NodeId> {
        self.shared_map.awaited_source(self.env.now)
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
    #[cfg(any(test, feature = "unstable-hosting"))]
    pub(crate) const fn shared_keys_hash(&self) -> u64 {
        self.shared_map.map().shared_hash()
    }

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
}
