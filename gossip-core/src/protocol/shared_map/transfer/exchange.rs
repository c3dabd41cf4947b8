//! Anti-entropy for the map: digests in SYNs, delta requests and their responses.

use core::time::Duration;

use smallvec::SmallVec;

use super::fetch::{Delivery, Reception};
use super::flow_deltas::is_cancellation;
use super::receiving::MAX_PULL_FRONTIERS;
use super::sending::{FlowAction, Peer, summary_of, write_hash};
use super::sources::Purpose;
use crate::api::config::Mode;
use crate::base::codec;
use crate::context::{Effects, Env, MapOutgoing, Members, Outgoing};
use crate::model::membership::Record;
use crate::model::membership::datacenter::DatacenterId;
use crate::model::replica::{
    AbridgedMark, Ask, ChunkHead, Pull, PullReply, VectorItem, VectorScope, VersionVector,
    read_pull,
};
use crate::protocol::shared_map::confirm::hand_over::Share;
use crate::protocol::shared_map::confirm::routing::{is_vector_request, leaving_mark};
use crate::protocol::shared_map::machine::SharedMap;
use crate::protocol::shared_map::uplink::WindowRequest;
use crate::wire::datagram::{Encoder, Items};
use crate::wire::message::{Item, MapSummary, ModeTag};

/// A peer's request for a delta, with the part of its version vector that it sent.
#[derive(Clone, Copy)]
struct DeltaRequest<'a> {
    pull: &'a Pull,
    frontiers: &'a [VectorItem],
}

impl DeltaRequest<'_> {
    fn mark(&self) -> Option<AbridgedMark> {
        AbridgedMark::read(self.frontiers.first().copied())
    }

    fn is_part_of_whole_vector(&self) -> bool {
        let is_range = |item: &VectorItem| matches!(item, VectorItem::Complete(..));
        self.mark().is_none() && self.frontiers.iter().any(is_range)
    }

    /// The vector to respond with, if the request has not explained its hash (rule M27a).
    fn response_scope(&self, reply: &PullReply) -> Option<VectorScope> {
        if !reply.unexplained || self.is_part_of_whole_vector() {
            return None;
        }
        match (is_vector_request(self.pull), self.mark()) {
            // A request without a mark takes confirmations only from the listed frontiers.
            (true, None) => Some(VectorScope::Whole),
            (true, Some(_)) | (false, None) => Some(VectorScope::Active),
            (false, Some(mark)) => (!reply.is_partial).then(|| mark.next_scope()),
        }
    }
}

/// How many datagrams answer a request.
#[derive(Clone, Copy)]
enum Window {
    Single,
    /// As many as flow control and the peer's share allow.
    Adaptive(Share),
}

impl SharedMap {
    /// Adds the map's digest to a SYN for a member of the datacenter `to`, or for an address.
    pub(crate) fn write_summary(
        &self,
        env: &Env,
        to: Option<DatacenterId>,
        encoder: &mut Encoder<'_>,
    ) {
        if !self.receiving.admits(env, Purpose::AntiEntropy)
            || to.is_some_and(|it| self.avoids_datacenter(env, it))
        {
            encoder.item(&Item::MapBusy(&[]));
        }
        self.sending.write_summary(&self.map, encoder);
    }

    /// Adds only the hash of the map's digest to a SYN.
    pub(crate) fn write_hash(&self, encoder: &mut Encoder<'_>) {
        write_hash(&self.map, encoder);
    }

    /// Whether the map has changed recently.
    pub(crate) fn has_updates(&self) -> bool {
        self.sending.has_updates(&self.map)
    }

    /// Whether the sender of a SYN has the same map.
    pub(crate) fn agrees(&self, advertised: Option<MapSummary>) -> bool {
        summary_of(advertised) == self.map.summary()
    }

    /// Handles the map digest in a SYN.
    pub(in super::super) fn on_summary(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        peer: Peer,
        mode: ModeTag,
        advertised: Option<MapSummary>,
        items: Items<'_>,
    ) {
        if self.agrees(advertised) {
            return;
        }
        let is_busy = { items }.any(|item| matches!(item, Item::MapBusy(_)));
        let frontiers: SmallVec<VectorItem, 16> = items
            .filter_map(|item| match item {
                Item::MapTold(advertised) => Some(advertised),
                _ => None,
            })
            .collect();
        let (may_send, may_request) = match mode {
            ModeTag::PushPull => (true, true),
            ModeTag::Push => (false, true),
            ModeTag::Pull => (true, false),
        };
        let pull = summary_of(advertised).to_pull(may_send && !is_busy);
        // Send only one datagram: several nodes may answer the peer, and it continues with just
        // one.
        let request = DeltaRequest {
            pull: &pull,
            frontiers: &frontiers,
        };
        self.answer_pull(env, effects, peer, request, Window::Single, may_request);
    }

    /// Handles a delta request.
    pub(in super::super) fn on_pull(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        mut peer: Peer,
        items: Items<'_>,
    ) -> FlowAction {
        let Some((pull, advertised)) = read_pull(items.bytes()) else {
            return FlowAction::Nothing;
        };
        // The flow retransmits, so it ignores repeated requests (rule J4).
        let action = match peer.flow_delta {
            Some(delta) if is_cancellation(&pull) && delta.session == pull.session => {
                self.sending.sessions.release(peer.origin);
                self.uplink.on_cancelled(env, peer.origin);
                self.review_uplink(env, effects);
                return FlowAction::StopDelta;
            }
            _ if is_cancellation(&pull) => return FlowAction::Nothing,
            Some(_) if pull.session != 0 => return FlowAction::KeepDelta,
            // The request for the next delta may overtake the last acknowledgement.
            Some(delta) if pull.ask != Ask::Nothing && delta.is_encoded && delta.has_ack => {
                self.on_delta_delivered(env, members, effects, peer.origin, delta);
                peer.flow_delta = None;
                FlowAction::StopDelta
            }
            _ => FlowAction::Nothing,
        };
        let advertised: SmallVec<VectorItem, 64> = advertised.collect();
        #[cfg(feature = "store")]
        if is_vector_request(&pull) {
            self.asked_to_confirm = Some(env.now);
        }
        if is_vector_request(&pull) && self.hand_over.has_begun() {
            // The requester would count on this node to stay.
            return action;
        }
        let hash = u128::from_le_bytes(pull.hash);
        let confirms = advertised.last() != Some(&leaving_mark(peer.origin.id));
        if confirms {
            self.on_peer_vector(members, peer.origin, hash, advertised.iter().copied());
        }
        let log = members.table.get(peer.origin.id).map(Record::log);
        let is_known = log.is_some_and(|log| log.generation() == peer.origin.generation);
        let share = match pull.session {
            // A flow needs the peer's capabilities. Whole windows would delay the exchange that
            // brings them, and every repeated request would draw another (rule M6c).
            _ if !is_known => Share::AtMost(1),
            0 => Share::Normal,
            _ => (self.hand_over).on_window_request(env, members, peer.origin, Duration::ZERO),
        };
        let may_request = env.config.mode == Mode::PushPull || pull.ask == Ask::Nothing;
        let request = DeltaRequest {
            pull: &pull,
            frontiers: &advertised,
        };
        let vector = self.answer_pull(
            env,
            effects,
            peer,
            request,
            Window::Adaptive(share),
            may_request,
        );
        if let Some(vector) = vector.filter(|_| confirms && request.mark().is_some()) {
            self.on_abridged_vector(members, peer.origin, &vector);
        }
        action
    }

    /// Makes the logs active in which a request differs. A whole vector is exempt, because one stale
    /// peer would lengthen the abridged vectors for all.
    fn activate_differing(&mut self, request: DeltaRequest<'_>) {
        if request.is_part_of_whole_vector() {
            return;
        }
        for (origin, upto) in request.frontiers.iter().filter_map(|it| it.frontier()) {
            if !self.map.is_active(origin) && self.map.frontier(origin) != upto {
                self.map.activate(origin);
            }
        }
    }

    /// Returns the scope of a vector that lists all of `differs`. If they are few, it makes them
    /// active, so that the next attempt lists them too.
    fn cover(&mut self, differs: &[VectorItem]) -> VectorScope {
        for (origin, _) in differs.iter().filter_map(|it| it.frontier()) {
            if differs.len() <= MAX_PULL_FRONTIERS {
                self.map.activate(origin);
            } else if !self.map.is_active(origin) {
                return VectorScope::Whole;
            }
        }
        VectorScope::Active
    }

    /// Whether a delta from this peer would be of use now.
    fn wants_delta_from(&self, env: &Env, peer: Peer) -> bool {
        // A merge accepts no chunks.
        !self.map.is_busy()
            // Its last delta did not fit the map, and the next would be the same.
            && !self.receiving.avoids(env, peer.origin)
            // The answer to an offer is on its way, and would carry the same writes.
            && !self.offers.awaits_other_than(env.now, peer.origin.id)
            // A second copy would cross the link between the datacenters.
            && !self.avoids_datacenter(env, peer.datacenter)
    }

    /// Responds to a request or a digest. Returns the peer's version vector, if that is known.
    fn answer_pull(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        peer: Peer,
        request: DeltaRequest<'_>,
        window: Window,
        may_request: bool,
    ) -> Option<VersionVector> {
        self.activate_differing(request);
        let (pull, advertised) = (request.pull, request.frontiers);
        // Small gaps are requested by version range, which recovers quickly from a lost datagram.
        for advertised in advertised {
            self.repair
                .record_advertised(env, effects, &self.map, *advertised, peer.origin.id);
        }
        let may_request = may_request && self.wants_delta_from(env, peer);
        let pull = self.defer_to_flow(peer, *pull);
        let pull = &match self.takes_turns(peer) && self.uplink.uploads().has_free_flow() {
            true => pull,
            false => self.sending.admit(env.now, pull),
        };
        let sessions = &mut self.sending.sessions;
        let reply = sessions.on_pull(&self.map, peer.origin, pull, advertised.iter().copied());
        if let Some(vector) = &reply.vector {
            self.first_sync.on_vector(&self.map, peer.origin, vector);
            if reply.ask.is_none() {
                self.receiving.sources.on_caught_up(peer.origin);
            }
        }
        if reply.resumed == Some(false) && !self.offers.is_empty() {
            // A peer that fetches an offer requests no batches, so lost chunks are its only signal.
            self.push_budget.on_congestion(env.now);
        }
        let is_request = matches!(window, Window::Adaptive(_));
        let is_new_request = is_request && pull.session == 0 && pull.ask != Ask::Nothing;
        if is_request && pull.ask != Ask::Nothing {
            self.uplink.on_request(peer.origin.id);
        }
        if is_new_request && self.takes_turns(peer) && self.map.is_busy() {
            // The peer may have been sent here for the delta that is being merged.
            self.make_wait(effects, peer.origin.id);
        } else if let Some(number) = reply.serve {
            // An initial sync and a hand-over wait for the current state.
            if peer.is_known
                && pull.ask == Ask::News
                && !self.hand_over.has_begun()
                && let Some(limit) = self.sending.backlog.step_limit(env.now, peer.origin)
            {
                self.sending
                    .sessions
                    .limit_delta((peer.origin, number), limit);
            }
            let window = match window {
                Window::Single => 1,
                Window::Adaptive(share) => {
                    self.sending
                        .window(env.now, peer.origin, reply.resumed, share)
                }
            };
            let session = (peer.origin, number);
            let request = WindowRequest {
                peer: peer.origin.id,
                chunks: window,
                // A session is evicted if too many peers fetch at once.
                has_loss: pull.session != 0 && reply.resumed != Some(true),
            };
            if !self.send_batches(env, effects, peer, number, pull, window)
                && let left @ 1.. = self.admit_delta(env, effects, (peer, number), pull, request)
            {
                let to = peer.receiver();
                effects.send(Outgoing::Map(MapOutgoing::Chunks { to, session, left }));
            }
        }
        let purpose = match self.map.has_basis() {
            true => Purpose::AntiEntropy,
            false => Purpose::InitialSync,
        };
        if let Some(mut differs) = reply.ask {
            if may_request {
                let scope = self.cover(&differs);
                if self.lag.beyond_repair(env).next().is_some() {
                    // A busy log that is equal now has advanced on the peer when the request arrives,
                    // so a request without it would never explain its hash.
                    let mut busy = self.sending.recent(&self.map, MAX_PULL_FRONTIERS);
                    busy.retain(|it| !differs.contains(it));
                    differs.append(&mut busy);
                }
                self.receiving
                    .counter_request(env, effects, peer, purpose, differs, scope);
            }
        } else if let Some(scope) = request.response_scope(&reply)
            && !peer.awaits_vector
        {
            let sources = &mut self.receiving.sources;
            let ask = may_request && sources.try_reserve(env, peer.origin, purpose);
            if ask {
                sources.on_request(env.now, peer.origin);
            }
            effects.send(Outgoing::Map(MapOutgoing::Vector {
                to: peer.receiver(),
                scope,
                after: None,
                ask,
            }));
        }
        reply.vector
    }

    /// Sends a peer at most `window` datagrams of batches, if it has missed only recent writes.
    /// Returns whether it did.
    fn send_batches(
        &self,
        env: &Env,
        effects: &mut Effects,
        peer: Peer,
        number: u32,
        pull: &Pull,
        window: u32,
    ) -> bool {
        let session = (peer.origin, number);
        // Only a delta shows its receiver that nothing else is missing. A receiver without a basis
        // also ignores the first batches of a log, and a hand-over cannot wait until it has one.
        let is_initial = pull.ask == Ask::Delta
            && (self.map.serves_initial_sync() || self.hand_over.has_begun());
        // Batches would hold the turn of an upload, and bring only one window per request.
        let is_delta = is_initial || self.uplink.uploads().serves(peer.origin);
        let lacking = (pull.session == 0 && !is_delta)
            .then(|| self.sending.sessions.lacking(&self.map, session))
            .flatten();
        let datagrams = usize::try_from(window).unwrap_or(usize::MAX);
        let bytes = env.max_batch_bytes().saturating_mul(datagrams);
        lacking.is_some_and(|lacking| {
            let to = peer.receiver();
            // Batches would bring a backlog one window at a time, and without taking turns.
            let is_backlog = self.repair.exceeds_response(lacking.iter().copied());
            // While a cluster starts, no member has a basis, so the peer would ignore those batches.
            let is_ignored = !self.map.has_basis() && lacking.iter().any(|it| it.after == 0);
            !(is_backlog && self.takes_turns(peer))
                && !is_ignored
                && self
                    .repair
                    .send_missing(effects, &self.map, to, &lacking, bytes)
        })
    }

    /// Handles a chunk of a delta.
    pub(in super::super) fn on_chunk(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        (peer, delivery): (Peer, Delivery),
        items: Items<'_>,
    ) -> FlowAction {
        let chunk = items.bytes();
        self.observe_chunk(members, peer.origin, chunk);
        if delivery == Delivery::Flow {
            self.offers.on_chunk(env.now, peer.origin.id);
        }
        if self.map.is_busy() {
            return FlowAction::Nothing;
        }
        let before = self.map.latest_position();
        let from = (peer, delivery);
        let reception =
            (self.receiving).on_chunk(env, members, effects, &mut self.map, from, chunk);
        self.receiving.watch(effects, self.repair.timing.timeout());
        if self.map.latest_position() != before && !self.map.is_busy() {
            self.repair.batches.release_all(&mut self.map);
            self.reclaim.enforce_limit(env, &mut self.map);
        }
        self.emit_changes(effects);
        if (reception, delivery) == (Reception::Unwanted, Delivery::Flow)
            && let Some((ChunkHead { session, .. }, _)) = codec::take(chunk)
        {
            let to = peer.receiver();
            effects.send(Outgoing::Map(MapOutgoing::Cancel { to, session }));
        }
        match reception {
            Reception::Accepted => FlowAction::Acknowledge,
            Reception::Deferred | Reception::Unwanted => FlowAction::Nothing,
        }
    }
}
