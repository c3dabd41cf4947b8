//! Routes to the shared map. Without the `map` feature, `no_map` takes this file's place.

use super::machine::Node;
use crate::api::command::{Command, CommandError};
use crate::api::forecast::CapacityForecast;
use crate::base::key_value::{Key, Value};
use crate::base::memory_budget::MemoryBudget;
use crate::base::origin::Origin;
use crate::context::{Receiver, Timer};
use crate::model::membership::Audience;
use crate::protocol::anti_entropy::round::Demand;
use crate::protocol::flow::capabilities_of;
use crate::protocol::shared_map::{FlowAction, Incoming, Peer, check_write_size};
use crate::protocol::trust::{Action, Source};
use crate::wire::datagram::{Datagram, Encoder};

impl Node {
    /// Checks the size of a map write against `max_key` and `max_value`, without writing.
    ///
    /// # Errors
    /// The error that [`Command::Put`](crate::Command::Put) would return for that reason.
    pub fn check_map_write(&self, key: &Key, value: &Value) -> Result<(), CommandError> {
        check_write_size(&self.env, key, Some(value))
    }

    /// Checks that a [`Command::Put`] or [`Command::Add`] would fit in `max_map` after the commands
    /// in `forecast`, and adds it to them even if it would not. Nothing is written, and other
    /// commands are ignored.
    ///
    /// The result holds if each command has a different key, they are issued in the same order, and
    /// nothing else changes the map meanwhile.
    ///
    /// # Errors
    ///
    /// [`CommandError::MapFull`] if the command would not fit.
    pub fn check_map_capacity(
        &self,
        forecast: &mut CapacityForecast,
        command: &Command,
    ) -> Result<(), CommandError> {
        let stamp = self.effects.hlc.next(&self.env.clock, self.env.now);
        self.shared_map
            .forecast(&self.env, &self.members, stamp, forecast, command)
    }

    /// The time at which a TTL would begin. It is later than [`Node::expiry_time`] if the peers'
    /// clocks are earlier, but do not outvote this node's.
    #[doc(hidden)]
    #[must_use]
    pub fn ttl_start(&self) -> crate::UnixTime {
        self.shared_map.ttl_start(&self.env)
    }

    /// How long [`Node::expiry_time`] will still stand still, instead of stepping back.
    #[cfg(feature = "unstable")]
    #[must_use]
    pub fn expiry_stall(&self) -> core::time::Duration {
        self.shared_map.expiry_stall(&self.env)
    }

    /// The time by which reads decide expiry: the wall clock, corrected by the clocks of the peers.
    #[doc(hidden)]
    #[must_use]
    pub fn expiry_time(&self) -> crate::UnixTime {
        self.shared_map.expiry_time(&self.env, self.env.now)
    }

    /// What an export of a counter needs beside its total, so that a restore counts each increment
    /// once. See [`Command::ImportReceipts`]. Empty if there is nothing.
    #[doc(hidden)]
    #[must_use]
    pub fn counter_receipts(&self, key: &Key) -> alloc::vec::Vec<u8> {
        self.shared_map.map().export_receipts(key)
    }

    /// Whether [`Command::ImportReceipts`] would write anything.
    #[doc(hidden)]
    #[must_use]
    pub fn lacks_counter_receipts(&self, key: &Key, receipts: &[u8]) -> bool {
        self.shared_map.map().lacks_receipts(key, receipts)
    }

    /// Whether these bytes can be a result of [`Node::counter_receipts`].
    #[doc(hidden)]
    #[must_use]
    pub fn are_counter_receipts(bytes: &[u8]) -> bool {
        crate::model::replica::are_receipts(bytes)
    }

    /// Passes a datagram to the map, if its sender is authorised.
    pub(super) fn on_map_message(
        &mut self,
        source: Source,
        datagram: &Datagram<'_>,
        budget: &mut MemoryBudget,
    ) {
        if !self.shares_map_with(source.sender) {
            return;
        }
        let required = Action::of_map_message(&datagram.message);
        if required.is_some_and(|action| !self.authorize(source, action)) {
            return;
        }
        self.flows.expire(&self.env, source.sender);
        self.shared_map.set_flows(self.flows.streams());
        self.on_checks(source, datagram);
        let table = &self.members.table;
        let is_local = table.share_datacenter(source.sender.id, self.env.own_id);
        let is_neighbour =
            |id| id != source.sender.id && table.share_datacenter(id, source.sender.id);
        let peer = Peer {
            is_known: capabilities_of(&self.members, source.sender).is_some(),
            is_local,
            has_served_neighbour: !is_local && self.flows.delta_receivers().any(is_neighbour),
            origin: source.sender,
            address: source.address,
            datacenter: table.datacenter_of(source.sender.id),
            awaits_vector: self.outbox.holds_vector_for(source.address),
            flow_delta: (self.flows.get(source.sender)).and_then(|flow| flow.delta),
        };
        let incoming = Incoming {
            peer,
            datagram,
            budget,
            is_unfinished: self.is_response_unfinished(datagram),
        };
        let (env, members, effects) = (&self.env, &self.members, &mut self.effects);
        let votes = self.failure.votes();
        match (self.shared_map).on_message(env, members, effects, votes, incoming) {
            FlowAction::Acknowledge => {
                let to = Receiver::Peer(source.address, source.sender);
                self.acknowledge(source, to, datagram);
            }
            FlowAction::KeepDelta => {
                if let Some(flow) = self.flows.get_mut(source.sender) {
                    let from = Receiver::Peer(source.address, source.sender);
                    flow.on_repeated_request(self.env.now, from);
                }
            }
            FlowAction::StopDelta => {
                if let Some(flow) = self.flows.get_mut(source.sender) {
                    flow.stop_delta();
                }
            }
            FlowAction::Nothing => {}
        }
    }

    pub(super) fn on_map_timer(&mut self, timer: Timer) {
        let (env, members, effects) = (&self.env, &self.members, &mut self.effects);
        self.shared_map.on_timer(env, members, effects, timer);
    }

    /// Whether the sender of a SYN has the same map, or none.
    pub(super) fn map_agrees(&self, datagram: &Datagram<'_>) -> bool {
        self.shared_map.agrees(datagram.found.map) || !self.shares_map_with(datagram.sender)
    }

    /// Whether a process may have a map. A member that has restarted may run another build.
    fn shares_map_with(&self, peer: Origin) -> bool {
        let has_none = self.members.table.is_without_map(peer.id)
            && self.members.known(peer.id).0 == peer.generation;
        !has_none && !self.emulates_no_map()
    }

    /// Whether a test has made this node act like a build without the map.
    pub(super) fn emulates_no_map(&self) -> bool {
        cfg!(feature = "unstable") && self.members.table.is_without_map(self.env.own_id)
    }

    fn map_has_updates(&self) -> bool {
        // Under load, exchanges would mostly find the batches that wait at a collector.
        self.shared_map.has_updates() && !self.shared_map.is_batching(&self.env)
    }

    /// Whether the map needs exchanges with peers that are drawn from all members.
    pub(super) fn map_needs_peers(&self) -> bool {
        self.map_has_updates() && !self.members.table.overlay(Audience::Map).is_partial()
            || self.shared_map.needs_clocks()
    }

    /// The number of members with a map to contact in a round that contacts `all` random members.
    pub(super) fn map_fanout(&self, all: usize) -> usize {
        let (table, own) = (&self.members.table, self.env.own_id);
        if !table.overlay(Audience::Map).is_partial() {
            return all;
        }
        if self.map_has_updates() {
            return self.fanout_for(Demand::Updates);
        }
        // Idle exchanges follow the ring, on which a neighbour without a map is a gap.
        let neighbours = table
            .local_ring(own)
            .around(own, self.env.config.neighbours.into(), &[]);
        all.max(neighbours.iter().any(|id| table.is_without_map(*id)).into())
    }

    /// Adds the map's digest to a SYN.
    pub(super) fn write_map_digest(&self, to: Receiver, encoder: &mut Encoder<'_>) {
        let peer = self.members.locate(to).and_then(|(_, peer)| peer);
        if peer.is_none_or(|peer| self.shares_map_with(peer)) {
            let datacenter = peer.map(|it| self.members.table.datacenter_of(it.id));
            self.shared_map
                .write_summary(&self.env, datacenter, encoder);
        } else {
            // The member may have restarted with a map, and would take a missing hash for proof that
            // this node holds nothing.
            self.shared_map.write_hash(encoder);
        }
    }
}
