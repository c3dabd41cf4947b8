//! Learns which versions other members hold, for the [hand-over](super::hand_over) and for
//! [replication waits](super::replication_waits) (rule M25).

use super::replication_waits::ReplicationWait;
use crate::api::command::CommandError;
use crate::base::identity::{Generation, NodeId};
use crate::base::origin::Origin;
use crate::context::{Effects, Env, MapOutgoing, Members, Outgoing, Receiver};
use crate::model::membership::Record;
use crate::model::replica::{Pull, ReplicaSummary, VectorItem, VersionVector};
use crate::protocol::flow::Flows;
use crate::protocol::local::departure::Holding;
use crate::protocol::shared_map::machine::SharedMap;
use crate::protocol::shared_map::transfer::sending::summary_of;
use crate::wire::datagram::Datagram;
use crate::wire::message::Item;

/// The hash in a request for a peer's version vector. No vector has it, so a peer of any release
/// finds its own insufficient to explain it, and responds with all of it, or with an abridged one
/// if the request allows that.
const VECTOR_REQUEST_HASH: u128 = u128::MAX;

/// Whether a delta request is a request for this node's version vector.
pub(crate) fn is_vector_request(pull: &Pull) -> bool {
    pull.hash == VECTOR_REQUEST_HASH.to_le_bytes()
}

/// The item by which a leaving node says that its request confirms nothing, because its status may
/// not have arrived. It is encoded as the absence of a log that never exists.
pub(crate) const fn leaving_mark(id: NodeId) -> VectorItem {
    VectorItem::Frontier(
        Origin {
            id,
            generation: Generation::ZERO,
        },
        0,
    )
}

impl SharedMap {
    /// The header of a request for a peer's version vector.
    pub(in super::super) fn vector_request(&self) -> Pull {
        let hash = VECTOR_REQUEST_HASH;
        let summary = self.map.summary();
        ReplicaSummary { hash, ..summary }.to_pull(false)
    }

    /// Asks some of the members whose confirmation is missing for their version vectors. A hand-over
    /// leaves out those that are being sent a delta, since the requests would only slow it down.
    pub(crate) fn request_vectors(
        &self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        flows: &Flows,
    ) {
        let peers = match self.hand_over.is_pending(env, members, &self.map) {
            true => {
                let mut peers = self.hand_over.peers_to_ask(env, members, effects);
                peers.retain(|peer| !flows.has_delta_for(*peer));
                if peers.is_empty() && self.map.state_bytes() > 0 {
                    // The deltas may hold only member state, which is not worth waiting for.
                    peers = self.hand_over.silent_peers(env, members, effects);
                }
                peers
            }
            false => (self.waits).peers_to_ask(env, members, effects, &self.map),
        };
        for peer in peers {
            let to = Receiver::Member(peer);
            effects.send(Outgoing::Map(MapOutgoing::VectorRequest { to }));
        }
    }

    /// Handles a SYN with this node's member table hash, which proves that this node knows whether
    /// its sender is leaving.
    pub(crate) fn on_matching_syn(&mut self, members: &Members, datagram: &Datagram<'_>) {
        let summary = summary_of(datagram.found.map);
        let frontiers = datagram.items.filter_map(|item| match item {
            Item::MapTold(advertised) => Some(advertised),
            _ => None,
        });
        self.on_peer_vector(members, datagram.sender, summary.hash, frontiers);
    }

    /// Handles the hash of a peer's version vector, and the entries that came with it.
    pub(in super::super) fn on_peer_vector(
        &mut self,
        members: &Members,
        peer: Origin,
        hash: u128,
        advertised: impl Iterator<Item = VectorItem>,
    ) {
        let is_equal = hash == self.map.summary().hash;
        if is_equal {
            self.hand_over.on_equal_map(&self.map, peer.id);
        }
        if !self.awaits_confirmation(members, peer) {
            return;
        }
        if is_equal {
            self.confirm_all(members, peer, &VersionVector::of(&self.map));
        }
        for item in advertised {
            if matches!(item, VectorItem::Complete(..)) {
                self.hand_over.on_whole_vector(peer.id);
            }
            if let VectorItem::Frontier(origin, upto) = item
                && self.map.frontier(origin) > 0
            {
                self.hand_over.record(members, peer, origin, upto);
                self.waits.record(&self.map, peer, origin, upto);
            }
        }
    }

    /// Handles a peer's version vector that has been reconstructed from an abridged one.
    pub(in super::super) fn on_abridged_vector(
        &mut self,
        members: &Members,
        peer: Origin,
        vector: &VersionVector,
    ) {
        if self.awaits_confirmation(members, peer) {
            self.hand_over.on_whole_vector(peer.id);
            // An equal hash has confirmed everything already.
            if vector.hash() != self.map.summary().hash {
                self.confirm_all(members, peer, vector);
            }
        }
    }

    fn awaits_confirmation(&self, members: &Members, peer: Origin) -> bool {
        (self.hand_over.is_active() || !self.waits.is_empty()) && members.table.is_staying(peer)
    }

    fn confirm_all(&mut self, members: &Members, peer: Origin, vector: &VersionVector) {
        self.hand_over.record_all(members, &self.map, peer, vector);
        self.waits.record_all(&self.map, peer, vector);
    }

    /// Makes everything that the map holds now part of the hand-over.
    pub(crate) fn begin_hand_over(&mut self) {
        self.hand_over.begin(&self.map);
    }

    pub(crate) fn end_hand_over(&mut self) {
        self.hand_over.end();
    }

    /// What the hand-over still waits for, if anything.
    pub(crate) fn unconfirmed(&self, env: &Env, members: &Members) -> Option<Holding<'_>> {
        let first = Origin {
            id: env.own_id,
            generation: env.incarnation_start,
        };
        let is_pending = self.hand_over.is_pending(env, members, &self.map);
        is_pending.then(|| Holding {
            is_new: self
                .map
                .logs_since(first)
                .any(|log| log.shared_frontier() > 0),
            accepts: Record::has_map,
            copies: self.hand_over.copies(&self.map),
        })
    }

    /// # Errors
    /// [`CommandError::TooManyWaits`].
    pub(crate) fn begin_replication_wait(
        &mut self,
        peers: usize,
    ) -> Result<ReplicationWait, CommandError> {
        self.waits.begin(&self.map, peers)
    }

    pub(crate) fn end_replication_wait(&mut self, wait: ReplicationWait) {
        self.waits.end(wait);
    }

    pub(crate) fn has_replication_waits(&self) -> bool {
        !self.waits.is_empty()
    }

    pub(crate) fn replicas(&self, env: &Env, members: &Members, wait: &ReplicationWait) -> usize {
        self.waits.replicas(env, members, &self.map, wait)
    }
}
