//! Decodes incoming datagrams and routes them to the components.

use core::net::SocketAddr;

use super::machine::Node;
use crate::base::memory_budget::MemoryBudget;
use crate::base::origin::Origin;
use crate::context::{Outgoing, Receiver, count};
use crate::protocol::anti_entropy::step::{FIRST_EXCHANGE_STEP, LAST_EXCHANGE_STEP};
use crate::protocol::failure::{Sign, heartbeat_sender, record_first_contact};
use crate::protocol::local::{NameClaim, Standing};
use crate::protocol::trust::Source;
#[cfg(feature = "compression")]
use crate::protocol::{shared_map::allows_compression, trust::Action};
use crate::wire::datagram::{Datagram, DecodeError, Short};
use crate::wire::frame::Refused;
use crate::wire::framing::Opened;
use crate::wire::message::Message;

impl Node {
    /// Counts and reports a datagram that is not a valid frame or cannot be decrypted.
    pub(super) fn on_refused(&mut self, from: SocketAddr, refused: Refused, datagram: &[u8]) {
        // Only this cluster's frames may be large datagrams.
        let refused = match refused {
            Refused::Cluster if datagram.len() > self.max_datagram() => Refused::Length,
            _ => refused,
        };
        #[cfg(feature = "std")]
        self.record_refused(from, refused, datagram);
        #[cfg(feature = "encryption")]
        if matches!(refused, Refused::Key | Refused::Plaintext) {
            self.emit_encryption_mismatch(from);
        }
        if let Refused::Version(version) = refused {
            self.effects.emit_version_mismatch(&self.env, from, version);
        }
        let dropped = &mut self.effects.metrics.dropped;
        count(match refused {
            Refused::Length => &mut dropped.length,
            Refused::Version(_) => &mut dropped.version,
            Refused::Flags => &mut dropped.flags,
            Refused::Cluster => &mut dropped.cluster,
            Refused::Checksum => &mut dropped.checksum,
            #[cfg(feature = "encryption")]
            Refused::Key => &mut dropped.key,
            #[cfg(feature = "encryption")]
            Refused::Plaintext => &mut dropped.plaintext,
        });
    }

    /// Handles a valid frame of this cluster.
    pub(super) fn on_frame(&mut self, from: SocketAddr, opened: Opened<'_>) {
        let table = &self.members.table;
        let read = Datagram::read(opened.body, |short| match short {
            Short::Hint(hint) => heartbeat_sender(table, hint, from),
            #[cfg(feature = "queries")]
            Short::Ticket(ticket) => self.queries.requester.recognise(ticket),
        });
        let dropped = &mut self.effects.metrics.dropped;
        let datagram = match read {
            Ok(datagram) => datagram,
            Err(DecodeError::Unknown) => return count(&mut dropped.unknown),
            Err(DecodeError::Unrecognised) => return count(&mut dropped.unrecognised),
            Err(DecodeError::Malformed) => return count(&mut dropped.malformed),
        };
        if !self.env.admits(datagram.sender.id) {
            #[cfg(feature = "std")]
            self.record_rejection(super::rejection_log::RejectReason::NameNotAdmitted, from);
            return count(&mut self.effects.metrics.dropped.stranger);
        }
        if datagram.sender == self.env.sender() {
            self.local.on_own_datagram(&self.env, from);
        } else if self.refuse_outdated(from, datagram.sender) {
            return;
        }
        let skipped = &mut self.effects.metrics.items_skipped;
        *skipped = skipped.saturating_add(datagram.found.skipped);
        #[cfg(feature = "compression")]
        if datagram.found.is_compressed {
            return self.on_compressed(from, datagram, opened);
        }
        self.on_decoded(from, datagram, opened, 0);
    }

    /// Handles a datagram that starts with compressed batches (rule W12). Its frame is authentic.
    #[cfg(feature = "compression")]
    fn on_compressed(&mut self, from: SocketAddr, datagram: Datagram<'_>, opened: Opened<'_>) {
        let sender = datagram.sender;
        // A stranger's memory budget stays tied to the bytes that it has sent.
        let is_known = self
            .members
            .table
            .get(sender.id)
            .is_some_and(|it| it.log().generation() == sender.generation)
            || self.allows(from, sender, Action::Respond);
        #[cfg(feature = "encryption")]
        let is_known = is_known || opened.seal.is_some();
        if !is_known || !allows_compression(&self.members, self.env.sender()) {
            count(&mut self.effects.metrics.items_skipped);
            return self.on_decoded(from, datagram, opened, 0);
        }
        let mut buffer = core::mem::take(&mut self.decompressed);
        match datagram.decompress(&mut buffer) {
            Some(whole) => {
                let growth = whole
                    .items
                    .bytes()
                    .len()
                    .saturating_sub(datagram.items.bytes().len());
                self.on_decoded(from, whole, opened, growth);
            }
            None => count(&mut self.effects.metrics.dropped.malformed),
        }
        self.decompressed = buffer;
    }

    /// Handles a valid datagram that decompression has lengthened by `growth` bytes.
    #[inline]
    fn on_decoded(
        &mut self,
        from: SocketAddr,
        datagram: Datagram<'_>,
        opened: Opened<'_>,
        growth: usize,
    ) {
        let budget = MemoryBudget::of(opened.body.len().saturating_add(growth));
        #[cfg(feature = "encryption")]
        if let Some(seal) = opened.seal {
            return self.on_sealed(from, datagram, budget, seal);
        }
        self.take(from, datagram, budget, Weight::Full);
    }

    /// Processes a decoded datagram.
    pub(super) fn take(
        &mut self,
        from: SocketAddr,
        datagram: Datagram<'_>,
        budget: MemoryBudget,
        weight: Weight,
    ) {
        if datagram.sender.id == self.env.own_id {
            return self.on_own_id(from, datagram);
        }
        self.failure.cancel_refusal(&self.env, datagram.sender.id);
        if weight == Weight::Full {
            self.on_liveness(&datagram);
        }
        #[cfg(feature = "encryption")]
        if weight != Weight::Full && matches!(datagram.message, Message::Pong { .. }) {
            self.failure
                .on_unproven_pong(&self.env, &mut self.effects, datagram.sender.id);
        }
        let (sender, was_joining) = (datagram.sender, self.local.standing() == Standing::Joining);
        let was_starting = self.is_starting();
        self.on_message(from, datagram, budget, weight);
        if was_starting {
            self.leave_outdated_cluster(sender.id);
        }
        if weight == Weight::Full {
            if was_joining {
                // The table may not have held the sender before this datagram.
                record_first_contact(&self.env, &mut self.members, sender);
            }
            // Scans are rate-limited, and this datagram may make the node ready (rule N4a).
            if self.failure.awaits_report(&self.members, sender.id) {
                self.report_up(Some(sender.id));
            }
        }
        self.settle();
    }

    /// Records a datagram as evidence that its sender is alive.
    fn on_liveness(&mut self, datagram: &Datagram<'_>) {
        let sender = datagram.sender;
        let (env, members, effects) = (&self.env, &mut self.members, &mut self.effects);
        self.failure
            .on_liveness(env, members, effects, sender, sign_of(datagram));
        self.anti_entropy
            .relocations
            .on_liveness(env, members, sender);
        if self
            .anti_entropy
            .begin_healing(env, members, effects, sender)
        {
            self.failure.ping_silent(effects);
        }
        if let Some(counter) = datagram.beat() {
            self.failure.on_heartbeat(env, effects, sender, counter);
            #[cfg(feature = "map")]
            self.shared_map.on_heartbeat(env, sender.id, counter);
        }
    }

    /// Dispatches a message. `budget` is the datagram's memory budget (rule T13).
    fn on_message(
        &mut self,
        from: SocketAddr,
        datagram: Datagram<'_>,
        mut budget: MemoryBudget,
        weight: Weight,
    ) {
        let sender = datagram.sender;
        let source = Source {
            address: from,
            sender,
        };
        let to = weight.receiver(from, sender);
        self.local.on_answer();
        self.local.on_caller(&self.env, &self.members, sender);
        #[cfg(feature = "map")]
        self.shared_map.on_datagram(&self.env);
        // A member that has contacted this node, typically as its seed, answers a ping with a SYN.
        #[cfg(feature = "map")]
        if let Some(token) = datagram.found.echo {
            self.on_clock_pong(sender.id, token);
            self.shared_map
                .on_pong(&self.env, &mut self.effects, sender.id, token);
        }
        #[cfg(feature = "unstable-hosting")]
        if let Some(token) = datagram.found.echo {
            self.on_target_pong(sender.id, token);
        }
        #[cfg(feature = "coordinates")]
        self.sample_rtt(&datagram);
        match datagram.message {
            // A heartbeat is only evidence of liveness.
            Message::Heartbeat { .. } => {}
            Message::Ping { token } => self.on_ping(source, to, token),
            Message::PathProbe { token } => self.effects.send(Outgoing::Pong { to, token }),
            Message::Pong { token } => self.on_pong(source, token),
            // A name claim matters only if it carries this node's own id.
            Message::NameClaim { .. } => {}
            Message::Exchange(head) => self.on_exchange(source, &datagram, head, &mut budget),
            Message::Push(head) => self.on_push(source, &datagram, head, &mut budget),
            Message::MapPull | Message::MapChunk | Message::MapWant | Message::MapRuns => {
                self.on_map_message(source, &datagram, &mut budget)
            }
            Message::FlowAck(ack) => self.on_flow_ack(&datagram, ack),
            // Decoding replaces these with the message that follows them.
            Message::Padding | Message::Flow(_) => {}
            Message::Ask { .. }
            | Message::Request { .. }
            | Message::GroupRequest { .. }
            | Message::QueryProgress { .. }
            | Message::RequestPart { .. }
            | Message::AnswerPart { .. }
            | Message::Answer { .. }
            | Message::QueryRefusal { .. }
            | Message::QueryFailure { .. } => {
                // Without the feature, these kinds are dropped as unknown when decoding.
                #[cfg(feature = "queries")]
                self.on_query_message(source, &datagram);
            }
            #[cfg(feature = "messages")]
            Message::Direct(_) => self.on_direct(to, &datagram),
            #[cfg(not(feature = "messages"))]
            Message::Direct(_) => {}
            #[cfg(feature = "broadcast-channel")]
            Message::Broadcasts(head) => self.on_broadcasts(source, to, &datagram, head),
            #[cfg(not(feature = "broadcast-channel"))]
            Message::Broadcasts(_) => {}
        }
    }

    /// Handles a datagram with this node's id: its own, or one from another node with its name.
    fn on_own_id(&mut self, from: SocketAddr, datagram: Datagram<'_>) {
        let (env, members, effects) = (&self.env, &self.members, &mut self.effects);
        let rival = datagram.sender;
        let to = Receiver::Peer(from, rival);
        let source = Source {
            address: from,
            sender: rival,
        };
        if datagram.sender.generation == env.generation || from == env.address {
            // This node's own datagram, looped back or delayed.
            return count(&mut effects.metrics.dropped.own);
        }
        if self.local.yields_name_to(env, rival.generation) {
            return count(&mut effects.metrics.dropped.own);
        }
        match datagram.message {
            Message::NameClaim { since } => {
                if self.local.on_name_claim(env, effects, from, rival, since) == NameClaim::Unproven
                {
                    let token = self.trust.challenge(env.now, source);
                    effects.send(Outgoing::Challenge { to, token });
                }
            }
            Message::Ping { token } => effects.send(Outgoing::Pong { to, token }),
            Message::Pong { token } => {
                let echoed = (self.trust).echoed_address(env.now, &members.table, source, token);
                if let Some(from) = echoed.filter(|address| *address != env.address) {
                    // With encryption, a duplicate node's first message is answered by a ping, so
                    // its pong is the first authentic sign of it.
                    match self.local.contests_with(from) {
                        true => self.local.on_rival_proved(effects, from, rival),
                        false => self.local.claim_name(env, effects, from, rival),
                    }
                }
            }
            // Answer only messages larger than the claim, to prevent amplification. Any live node
            // sends such messages.
            Message::Exchange(_) | Message::Push(_) => {
                count(&mut effects.metrics.dropped.own);
                self.local.claim_name(env, effects, from, rival);
            }
            Message::Heartbeat { .. }
            | Message::PathProbe { .. }
            | Message::MapPull
            | Message::MapChunk
            | Message::MapWant
            | Message::MapRuns
            | Message::Padding
            | Message::Flow(_)
            | Message::FlowAck(_) => count(&mut effects.metrics.dropped.own),
            Message::Ask { .. }
            | Message::Request { .. }
            | Message::GroupRequest { .. }
            | Message::QueryProgress { .. }
            | Message::RequestPart { .. }
            | Message::AnswerPart { .. }
            | Message::Answer { .. }
            | Message::QueryRefusal { .. }
            | Message::QueryFailure { .. }
            | Message::Direct(_)
            | Message::Broadcasts(_) => {
                count(&mut effects.metrics.dropped.own);
            }
        }
        self.settle();
    }
}

/// How far a datagram can be trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Weight {
    /// It is evidence that its sender is alive.
    Full,
    /// It may be old, so it is not evidence of liveness. Its contents are processed like those of
    /// any delayed datagram.
    #[cfg(feature = "encryption")]
    Contents,
    /// It can be replayed at will, so it is not evidence of liveness. Nor is the response, which an
    /// attacker could store until this node has died.
    #[cfg(feature = "encryption")]
    Repeatable,
}

impl Weight {
    /// The receiver of the response to such a datagram.
    const fn receiver(self, from: SocketAddr, sender: Origin) -> Receiver {
        match self {
            #[cfg(feature = "encryption")]
            Self::Repeatable => Receiver::Replayable(from, sender),
            _ => Receiver::Peer(from, sender),
        }
    }
}

/// What a datagram proves about whether its sender hears this node (rule F4a).
pub(super) const fn sign_of(datagram: &Datagram<'_>) -> Sign {
    match &datagram.message {
        // Heartbeats go only to members that are heard. The others are responses.
        Message::Heartbeat { .. }
        | Message::Pong { token: 0 }
        | Message::MapChunk
        | Message::MapRuns
        | Message::Padding
        | Message::Flow(_)
        | Message::FlowAck(_) => Sign::ProofOfHearing,
        Message::Pong { .. } => Sign::Pong,
        Message::Exchange(_) if datagram.beat().is_some() => Sign::ProofOfHearing,
        // A SYN that echoes the token of a ping is the answer to that ping.
        Message::Exchange(_) if datagram.found.echo.is_some() => Sign::ProofOfHearing,
        // The second-to-last step is also used for push repair requests, which are not responses.
        Message::Exchange(head)
            if head.leg > FIRST_EXCHANGE_STEP
                && head.leg.saturating_add(1) != LAST_EXCHANGE_STEP =>
        {
            Sign::ProofOfHearing
        }
        Message::Ping { token } if *token & 1 == 1 => Sign::ReciprocalPing,
        Message::Ping { .. } | Message::PathProbe { .. } => Sign::Ping,
        // Some of these are responses, but heartbeats and pings suffice as proof.
        Message::Push(_)
        | Message::Broadcasts(_)
        | Message::Direct(_)
        | Message::Ask { .. }
        | Message::Request { .. }
        | Message::GroupRequest { .. }
        | Message::RequestPart { .. } => Sign::Data,
        Message::Exchange(_) | Message::NameClaim { .. } | Message::MapPull | Message::MapWant => {
            Sign::Unsolicited
        }
        // An application may take a minute to respond, so this is no recent proof.
        Message::Answer { .. }
        | Message::AnswerPart { .. }
        | Message::QueryProgress { .. }
        | Message::QueryRefusal { .. }
        | Message::QueryFailure { .. } => Sign::Unsolicited,
    }
}
