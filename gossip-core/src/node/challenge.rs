//! Applies the [trust rule](crate::protocol::trust) to incoming datagrams: challenges and their
//! echoes.

use core::net::SocketAddr;

use super::machine::Node;
use crate::base::identity::NodeId;
use crate::base::logging::log;
use crate::base::origin::Origin;
use crate::context::{Outgoing, Receiver, count};
use crate::model::member_log::attribute::Declared;
use crate::model::membership::MemberState;
use crate::protocol::anti_entropy::step::is_skewed;
use crate::protocol::trust::{Action, Proof, Source};
use crate::wire::datagram::Datagram;
use crate::wire::message::ExchangeHead;

/// How an incoming exchange step is treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StepTrust {
    /// It is dropped.
    Ignored,
    /// It is processed, but is not known to answer this node.
    Request,
    /// It answers a step of this node.
    Response,
}

impl Node {
    /// The address that a member sends from, if that is not the one it advertises.
    ///
    /// This is normal behind NAT and on hosts with several interfaces. The address is the source of
    /// the member's latest exchange request to this node, so without keys it can be spoofed. In a
    /// large cluster, a member that is not a ring neighbour may not have sent one yet. O(log n).
    #[must_use]
    pub fn source_address(&self, id: NodeId) -> Option<SocketAddr> {
        self.trust.source_address(&self.members.table, id)
    }

    /// Whether a datagram of `sender` from `address` may cause `action`.
    pub(super) fn allows(&self, address: SocketAddr, sender: Origin, action: Action) -> bool {
        let source = Source { address, sender };
        self.trust.allows(&self.members.table, source, action)
    }

    /// As [`Node::allows`], but challenges a refused sender if validation could change the result.
    #[cfg(any(feature = "map", feature = "broadcast-channel"))]
    pub(super) fn authorize(&mut self, source: Source, action: Action) -> bool {
        let is_allowed = self.allows(source.address, source.sender, action);
        if !is_allowed {
            log!(debug, self.effects.logger, "datagram", "ignored an unauthorised message",
                from = %source.address, peer = %source.sender.id, action = ?action);
            self.challenge_if_unproven(source);
        }
        is_allowed
    }

    /// Sends a refused sender an address validation token, unless it has already validated that
    /// address.
    #[cfg(any(feature = "map", feature = "queries", feature = "broadcast-channel"))]
    pub(super) fn challenge_if_unproven(&mut self, source: Source) {
        if self.trust.lacks_proof(&self.members.table, source) {
            self.challenge(source.address, source.sender);
        }
    }

    /// Processes the echo and the clock in an exchange step, and decides how far to trust the rest.
    /// Challenges a sender that must validate its address first.
    pub(super) fn admit_step(
        &mut self,
        source: Source,
        datagram: &Datagram<'_>,
        head: &ExchangeHead,
    ) -> StepTrust {
        let (from, sender) = (source.address, source.sender);
        let echo = datagram.found.echo;
        let has_echoed = echo.and_then(|token| self.on_echo(source, token)).is_some();
        if head.is_syn() {
            self.trust.on_syn_received(&self.members.table, source);
            if echo.is_some() && !has_echoed && self.was_already_answered(from, sender) {
                return StepTrust::Ignored;
            }
        } else if head.is_ack() {
            self.trust.on_syn_answered(&self.members.table, source);
        }
        // A member that has left could never correct a skewed sample (rule C2).
        let has_left = || {
            self.members.table.state(sender.id) == Some(MemberState::Left)
                && self.members.known(sender.id).0 == sender.generation
        };
        let clock =
            (datagram.found.clock).filter(|wall| !(is_skewed(&self.env, *wall) && has_left()));
        let action = |wall| match is_skewed(&self.env, wall) {
            true => Action::ReportClock,
            false => Action::ConfirmClock,
        };
        if let Some(wall) = clock.filter(|wall| self.allows(from, sender, action(*wall))) {
            self.on_peer_clock(sender.id, sender.generation, wall);
        }
        // Only the receiver of a SYN can echo its token, whichever address it answers from.
        if head.is_response() && (has_echoed || self.allows(from, sender, Action::Respond)) {
            return StepTrust::Response;
        }
        // An exchange that ends here causes no response, so it needs no validation.
        if self.needs_no_answer(datagram, head) || self.allows(from, sender, Action::LargeResponse)
        {
            return StepTrust::Request;
        }
        self.challenge(from, sender);
        StepTrust::Ignored
    }

    /// Whether a resent SYN only answers a liveness ping, which its sender cannot tell from an
    /// address validation challenge (rule V4a). A member that is up has already had the response to
    /// the original SYN.
    fn was_already_answered(&self, from: SocketAddr, sender: Origin) -> bool {
        let record = self.members.table.get(sender.id);
        record.is_some_and(|record| record.declared() == Declared::Up)
            && self.allows(from, sender, Action::Query)
    }

    /// The token that a sender must echo before it gets a large response, unless it has done so.
    pub(super) fn token_if_unvalidated(&mut self, source: Source) -> Option<u32> {
        let Source { address, sender } = source;
        let is_validated = self.allows(address, sender, Action::LargeResponse);
        (!is_validated).then(|| self.challenge_token(address, sender))
    }

    /// Asks a sender to validate its source address.
    pub(super) fn challenge(&mut self, address: SocketAddr, sender: Origin) {
        #[cfg(feature = "encryption")]
        let to = Receiver::Replayable(address, sender);
        #[cfg(not(feature = "encryption"))]
        let to = Receiver::Peer(address, sender);
        let token = self.challenge_token(address, sender);
        count(&mut self.effects.metrics.challenges);
        log!(debug, self.effects.logger, "datagram", "challenged an unvalidated sender",
            from = %address, peer = %sender.id);
        self.effects.send(Outgoing::Challenge { to, token });
    }

    /// The token for a challenge. Its echo also shows that the sender can receive, so other pings
    /// to the sender are withdrawn.
    fn challenge_token(&mut self, address: SocketAddr, sender: Origin) -> u32 {
        self.effects.withdraw_pings(sender.id);
        (self.trust).challenge(self.env.now, Source { address, sender })
    }

    /// Handles a number that may be the echo of one of this node's tokens.
    pub(super) fn on_echo(&mut self, source: Source, token: u32) -> Option<Proof> {
        let (now, table) = (self.env.now, &mut self.members.table);
        let proof = self.trust.on_echo(now, table, source, token)?;
        #[cfg(feature = "queries")]
        if self.release_queries(Source {
            address: proof.address,
            ..source
        }) {
            // The challenge was sent for these queries, so no request was dropped.
            return Some(Proof {
                is_new: false,
                was_awaited: false,
                ..proof
            });
        }
        Some(proof)
    }

    /// Whether an unknown node answers at the address of another member without having asked to
    /// join, and neither a cluster name nor a key shows that it belongs here (rule N12b). O(members)
    /// for an unknown sender.
    fn may_be_foreign(&self, source: Source) -> bool {
        let (config, table, removed) = (
            &self.env.config,
            &self.members.table,
            &self.removal.removed_addresses,
        );
        #[cfg(feature = "encryption")]
        if !self.framing.keyring.is_empty() {
            return false;
        }
        let is_unknown = config.cluster.is_empty()
            && table.get(source.sender.id).is_none()
            && removed.iter().all(|(id, _)| id != source.sender.id);
        let mut addresses = (table.iter().filter_map(|record| record.address()))
            .chain(removed.iter().map(|(_, address)| address));
        is_unknown
            && !config.seeds.contains(&source.address)
            && self.trust.lacks_proof(table, source)
            && addresses.any(|address| address == source.address)
    }

    /// Handles a ping, which is either a liveness probe or a challenge. `to` receives the pong.
    pub(super) fn on_ping(&mut self, source: Source, to: Receiver, token: u32) {
        if self.may_be_foreign(source) {
            return count(&mut self.effects.metrics.dropped.cluster);
        }
        let contacted = self.trust.take_repeat(&self.members.table, source);
        // The contacted address may be out of date, so a ping from another one always gets a pong.
        if contacted != Some(source.address) {
            self.effects.send(Outgoing::Pong { to, token });
        }
        let Some(contacted) = contacted else { return };
        #[cfg(feature = "encryption")]
        if !self.framing.keyring.is_empty() {
            self.keys.record_seed(contacted, source.sender);
        }
        let to = Receiver::Peer(contacted, source.sender);
        self.effects.send(Outgoing::SynWithEcho { to, token });
    }

    /// Handles a pong, which may answer a path MTU probe or a challenge.
    pub(super) fn on_pong(&mut self, source: Source, token: u32) {
        self.failure.on_pong(&self.env, source.sender.id, token);
        #[cfg(feature = "unstable-hosting")]
        self.on_target_pong(source.sender.id, token);
        #[cfg(feature = "map")]
        self.on_clock_pong(source.sender.id, token);
        #[cfg(feature = "map")]
        self.shared_map
            .on_pong(&self.env, &mut self.effects, source.sender.id, token);
        #[cfg(feature = "map")]
        if let Some(paths) = &mut self.large_paths {
            paths.on_pong(source.sender, token);
        }
        for address in self.trust.addresses_of(&self.members.table, source) {
            self.path_mtu.on_pong(address, token);
        }
        let Some(proof) = self.on_echo(source, token) else {
            return;
        };
        // The request that caused the challenge was dropped (rule V1b). A joining node cannot
        // repeat it if this node answers from another address than the one it contacted.
        let Origin { id, generation } = source.sender;
        let is_joining = proof.was_awaited && !self.members.table.is_live_under(id, generation);
        if (proof.is_new || is_joining) && !proof.is_unstable {
            let peer = Receiver::Peer(proof.address, source.sender);
            self.effects.begin_exchange_at(peer);
        }
    }
}
