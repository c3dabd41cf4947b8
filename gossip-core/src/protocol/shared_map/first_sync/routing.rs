//! Connects the initial sync to the messages and the rounds of the map.

use super::witness::Witness;
use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::context::{Effects, Env, MapOutgoing, Members, Outgoing, Receiver};
use crate::model::replica::{ChunkHead, DeltaPiece, VectorItem, Write};
use crate::protocol::local::readiness::MapSync;
use crate::protocol::shared_map::machine::SharedMap;
use crate::protocol::shared_map::transfer::sending::summary_of;
use crate::protocol::shared_map::transfer::sources::Purpose;
use crate::wire::datagram::Datagram;
use crate::wire::message::Item;

impl SharedMap {
    /// Whether this node has its cluster's map.
    pub(crate) const fn is_synced(&self) -> bool {
        self.first_sync.is_synced()
    }

    /// Whether the initial sync has ended only because there was no member to sync with.
    #[cfg(feature = "unstable-hosting")]
    pub(crate) const fn has_synced_alone(&self) -> bool {
        self.first_sync.has_synced_alone()
    }

    /// The state of the initial sync, for readiness.
    pub(crate) const fn sync_progress(&self) -> MapSync {
        self.first_sync.progress()
    }

    /// The members that the initial sync waits for and that cannot deliver their maps.
    pub(crate) fn missing_holders(&self) -> &[NodeId] {
        self.first_sync.missing()
    }

    /// Starts the initial sync once this node has joined.
    pub(crate) fn on_joined(&mut self) {
        self.first_sync.begin(&mut self.map);
    }

    /// Declares the map synced, whatever is missing.
    pub(crate) fn mark_synced(&mut self) {
        self.first_sync.force();
    }

    /// Handles a change to a member's log.
    pub(crate) fn on_member_changed(&mut self, members: &Members, id: NodeId) {
        if let Some(record) = members.table.get(id) {
            self.first_sync.on_member(members, record, &mut self.map);
        }
    }

    /// Ends the initial sync, or requests what it lacks. Call this at the end of each input.
    pub(crate) fn review_sync(&mut self, env: &Env, members: &mut Members, effects: &mut Effects) {
        if let Some(peer) = self.receiving.take_applied() {
            self.first_sync.on_delta(peer);
            if !self.is_synced() && self.map.abridged_len().is_none() {
                // Until its next round, a newcomer would otherwise send whole vectors.
                self.map.age_logs();
            }
        }
        // The cluster rejects writes from the future, so a node that has its map cannot wait for
        // them.
        if let Some(peer) = self.receiving.take_skewed()
            && self.map.has_basis()
        {
            self.first_sync.on_covered(peer);
        }
        if (self.first_sync).prefer_own_datacenter(env, &members.table, &self.map) {
            // A remote seed may have answered before this node knew its neighbours.
            let is_remote = |id| !members.table.share_datacenter(env.own_id, id);
            (self.receiving.sources).yield_to_local(env, usize::MAX, is_remote);
        }
        (self.first_sync).review(env, members, effects, &mut self.map);
        (self.first_sync).publish_witness(env, members, effects, &self.map);
        if !self.is_synced()
            && !self.map.is_busy()
            && self.receiving.admits(env, Purpose::AntiEntropy)
        {
            for member in self
                .first_sync
                .poll_sources(env, members, effects, &self.map)
            {
                self.request_delta(env, members, effects, member);
            }
        } else {
            self.first_sync.on_busy();
        }
    }

    /// Runs a round of the initial sync.
    pub(in super::super) fn on_sync_round(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
    ) {
        // If writes fill this node's link, the awaited members never get a turn to send a delta.
        // Their version vectors show when the deltas of others have covered them (rule M12b).
        if self.receiving.is_busy() {
            for peer in (self.first_sync).peers_without_target(env, &members.table, &self.map) {
                let to = Receiver::Member(peer);
                effects.send(Outgoing::Map(MapOutgoing::VectorRequest { to }));
            }
        }
        let is_idle =
            !self.receiving.is_busy() && !self.map.is_busy() && self.overflow_peers() == 0;
        (self.first_sync).on_round(members, &mut self.map, is_idle);
    }

    /// Records what a SYN shows about its sender's map.
    pub(in super::super) fn observe_digest(
        &mut self,
        members: &Members,
        peer: Origin,
        syn: &Datagram<'_>,
    ) {
        if !self.first_sync.needs_evidence() {
            return;
        }
        let hash = summary_of(syn.found.map).hash;
        if hash == 0 || hash == self.map.summary().hash {
            return self.first_sync.on_equal_digest(peer);
        }
        let mut frontiers = syn.items.filter_map(|item| match item {
            Item::MapTold(VectorItem::Frontier(origin, version)) => Some((origin, version)),
            _ => None,
        });
        let lacked = frontiers.find(|dot| self.map.lacks(*dot));
        (self.first_sync).on_holder(members, peer, Some(hash), lacked);
    }

    /// Records what a chunk shows about its sender's map.
    pub(in super::super) fn observe_chunk(
        &mut self,
        members: &Members,
        peer: Origin,
        chunk: &[u8],
    ) {
        if !self.first_sync.needs_evidence() {
            return;
        }
        let Some((head, pieces)) = ChunkHead::with_pieces(chunk) else {
            return;
        };
        // The empty delta of a peer without a basis must not delay the requests to others.
        if !head.end.is_complete() {
            self.first_sync.on_transfer(peer);
        }
        let writes = pieces.filter_map(|piece| match piece {
            DeltaPiece::Write {
                origin,
                offset: 0,
                bytes,
                ..
            } => Some(((origin, Write::version_in(bytes)?), bytes)),
            _ => None,
        });
        for (dot, bytes) in writes.filter(|(dot, _)| self.map.lacks(*dot)) {
            self.first_sync.on_holder(members, peer, None, Some(dot));
            if Write::has_shared_key(bytes) {
                let witness = Witness { holder: peer, dot };
                return self.first_sync.on_witness(members, &self.map, witness);
            }
        }
    }
}
