//! Applies the [trust rule](crate::protocol::trust) to incoming datagrams: challenges and their echoes.

use core::net::SocketAddr;

use super::machine::Node;
use crate::base::identity::NodeId;
use crate::context::{Outgoing, Receiver, count};
use crate::protocol::trust::{Action, Proof, Source};
use crate::wire::message::Sender;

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
    pub(super) fn allows(&self, address: SocketAddr, sender: Sender, action: Action) -> bool {
        let source = Source { address, sender };
        self.trust.allows(&self.members.table, source, action)
    }

    /// As [`Node::allows`], but challenges a refused sender if validation could change the result.
    #[cfg(any(feature = "map", feature = "queries"))]
    pub(super) fn authorize(
        &mut self,
        address: SocketAddr,
        sender: Sender,
        action: Action,
    ) -> bool {
        let is_allowed = self.allows(address, sender, action);
        if !is_allowed && (self.trust).lacks_proof(&self.members.table, Source { address, sender })
        {
            self.challenge(address, sender);
        }
        is_allowed
    }

    /// Asks a sender to validate its source address.
    pub(super) fn challenge(&mut self, address: SocketAddr, sender: Sender) {
        #[cfg(feature = "encryption")]
        let to = Receiver::Repeater(address, sender);
        #[cfg(not(feature = "encryption"))]
        let to = Receiver::Peer(address, sender);
        let token = self.challenge_token(address, sender);
        count(&mut self.effects.metrics.challenges);
        self.effects.send(Outgoing::Challenge { to, token });
    }

    /// The token for a challenge. Its echo also shows that the sender can receive, so other pings
    /// to the sender are withdrawn.
    pub(super) fn challenge_token(&mut self, address: SocketAddr, sender: Sender) -> u32 {
        self.effects.withdraw_pings(sender.id);
        (self.trust).challenge(self.env.now, Source { address, sender })
    }

    /// The address at which catch-up is waiting for the sender of `source`, or else the source
    /// address itself.
    pub(super) fn catch_up_address(&self, source: Source) -> SocketAddr {
        if !self.anti_entropy.is_behind() {
            return source.address;
        }
        let mut addresses = (self.trust.addresses_of(&self.members.table, source)).into_iter();
        let contacted = addresses.find(|address| self.anti_entropy.asked_of(*address).is_some());
        contacted.unwrap_or(source.address)
    }

    /// Handles a number that may be the echo of one of this node's tokens.
    pub(super) fn on_echo(&mut self, source: Source, token: u32) -> Option<Proof> {
        let (now, table) = (self.env.now, &mut self.members.table);
        let proof = self.trust.on_echo(now, table, source, token)?;
        #[cfg(feature = "queries")]
        if self.release_answers(proof.address, source.sender)
            | self.release_questions(proof.address, source.sender)
        {
            // The challenge was sent for these queries, so no request was dropped.
            return Some(Proof {
                is_new: false,
                was_awaited: false,
                ..proof
            });
        }
        Some(proof)
    }

    /// Handles a ping, which is either a liveness probe or a challenge. `to` receives the pong.
    pub(super) fn on_ping(&mut self, source: Source, to: Receiver, token: u32) {
        let contacted = self.trust.take_repeat(&self.members.table, source);
        // The contacted address may be out of date, so a ping from another one always gets a pong.
        if contacted != Some(source.address) {
            self.effects.send(Outgoing::Pong { to, token });
        }
        let Some(contacted) = contacted else { return };
        #[cfg(feature = "encryption")]
        if !self.framing.keyring.is_empty() {
            self.keys.note_seed(contacted, source.sender);
        }
        let to = Receiver::Peer(contacted, source.sender);
        self.effects.send(Outgoing::SynWithEcho { to, token });
    }

    /// Handles a pong, which may answer a path MTU probe or a challenge.
    pub(super) fn on_pong(&mut self, source: Source, token: u32) {
        for address in self.trust.addresses_of(&self.members.table, source) {
            self.path_mtu.on_pong(address, token);
        }
        let Some(proof) = self.on_echo(source, token) else {
            return;
        };
        // The request that caused the challenge was dropped (V1b). A joining node cannot repeat it
        // if this node answers from another address than the one it contacted.
        let Sender { id, generation } = source.sender;
        let is_joining = proof.was_awaited && !self.members.table.is_live_under(id, generation);
        if (proof.is_new || is_joining) && !proof.is_unstable {
            let peer = Receiver::Peer(proof.address, source.sender);
            self.effects.begin_exchange_at(peer);
        }
    }
}
