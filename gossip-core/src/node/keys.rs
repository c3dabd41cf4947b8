//! Encryption in the node: key changes, undecryptable datagrams and replay protection.
//!
//! A sealed datagram is addressed to one generation of one node. It may change state or count as
//! evidence of liveness only if that is this process. Any other is answered with a ping, sealed for
//! its sender, that reveals this node's generation. The sender then repeats its message with the
//! right addressee. A seed known only by address, or a member whose restart the sender has missed,
//! therefore costs one extra round trip.

use core::net::SocketAddr;

use super::machine::Node;
use super::receive::Weight;
use crate::api::command::CommandError;
use crate::api::config::secret::{Encryption, MAX_KEYS, SecretKey};
use crate::api::event::Event;
use crate::base::memory_budget::MemoryBudget;
use crate::base::origin::Origin;
use crate::base::replay_window::Arrival;
use crate::context::{Outgoing, Receiver, count};
use crate::model::membership::Record;
use crate::protocol::trust::Source;
use crate::wire::datagram::Datagram;
use crate::wire::encryption::{Addressee, KeyringError, Seal};
use crate::wire::message::Message;

/// The minimum number of intervals between two `EncryptionMismatch` events.
const MISMATCH_REPORT_INTERVALS: u32 = 60;

impl Node {
    /// Reports a datagram of this cluster that no key decrypts, or plaintext that is not allowed.
    ///
    /// The likely cause is a misconfigured node. After the first report, only another IP address is
    /// reported, at most once per `MISMATCH_REPORT_INTERVALS` intervals.
    pub(super) fn emit_encryption_mismatch(&mut self, address: SocketAddr) {
        let (now, quiet) = (self.env.now, self.env.intervals(MISMATCH_REPORT_INTERVALS));
        let is_due = self
            .keys
            .mismatch
            .is_none_or(|(reported, at)| reported.ip() != address.ip() && now - at >= quiet);
        if is_due {
            self.keys.mismatch = Some((address, now));
            self.effects.emit(Event::EncryptionMismatch { address });
        }
    }

    /// Handles a sealed datagram.
    pub(super) fn on_sealed(
        &mut self,
        from: SocketAddr,
        datagram: Datagram<'_>,
        budget: MemoryBudget,
        seal: Seal,
    ) {
        let Seal {
            to, sequence, len, ..
        } = seal;
        if !self.keys.is_for_this_node(to) {
            return self.on_misaddressed(from, &datagram, to);
        }
        let sender = datagram.sender;
        #[cfg(feature = "store")]
        if let Some(stored) = &mut self.stored
            && sender.id != self.env.own_id
        {
            let mut fingerprints = self.framing.keyring.fingerprints();
            stored
                .affiliation
                .on_key_used(seal.key, || fingerprints.nth(seal.key.into()));
        }
        match self.record_arrival(from, &datagram, sequence, len) {
            None => {
                let has_echoed = self.echoes(from, &datagram);
                let weight = match has_echoed {
                    true => Weight::Full,
                    false => Weight::Repeatable,
                };
                let counts = has_echoed || !self.may_be_forgotten(sender);
                self.take(from, datagram, budget, weight);
                if counts {
                    self.start_replay_window(sender, sequence);
                }
            }
            Some(Arrival::New) => self.take(from, datagram, budget, Weight::Full),
            Some(Arrival::Leap | Arrival::Late) => {
                if let Some(counter) = datagram.beat() {
                    self.failure.on_unproven_heartbeat(sender, counter);
                }
                self.take(from, datagram, budget, Weight::Contents);
            }
            Some(Arrival::Unnumbered) => self.take(from, datagram, budget, Weight::Repeatable),
            Some(Arrival::Replay) => count(&mut self.effects.metrics.dropped.replayed),
        }
    }

    /// Handles a datagram sealed for any receiver, another generation or another node. It may be a
    /// replay, so its sender is asked to repeat it if it matters. An attacker could store the
    /// response and replay it after this node has died, so that must not prove liveness.
    fn on_misaddressed(&mut self, from: SocketAddr, datagram: &Datagram<'_>, to: Addressee) {
        let needs_no_response = match datagram.message {
            Message::Exchange(head) => self.needs_no_answer(datagram, &head),
            _ => false,
        };
        let (env, effects) = (&self.env, &mut self.effects);
        let sender = datagram.sender;
        if sender == env.sender() {
            return count(&mut effects.metrics.dropped.own);
        }
        if to == Addressee::ANYBODY {
            self.local.on_answer();
        } else {
            count(&mut effects.metrics.dropped.misdirected);
        }
        if needs_no_response {
            return count(&mut effects.metrics.exchanges_in_agreement);
        }
        let to = Receiver::Replayable(from, sender);
        match datagram.message {
            // The response reveals only this node's generation.
            Message::Ping { token } | Message::PathProbe { token } => {
                effects.send(Outgoing::Pong { to, token });
            }
            // These are shorter than a ping, so a challenge would amplify.
            Message::Heartbeat { .. } | Message::Pong { .. } => {}
            // These are retransmitted anyway.
            Message::Ask { .. }
            | Message::Request { .. }
            | Message::GroupRequest { .. }
            | Message::QueryProgress { .. }
            | Message::RequestPart { .. }
            | Message::AnswerPart { .. }
            | Message::Answer { .. }
            | Message::Padding
            | Message::Flow(_)
            | Message::FlowAck(_) => {}
            // Their sender learns of a restart by gossip, and then fails its messages.
            Message::QueryRefusal { .. } | Message::QueryFailure { .. } | Message::Direct(_) => {}
            Message::Exchange(_)
            | Message::Push(_)
            | Message::NameClaim { .. }
            | Message::MapPull
            | Message::MapChunk
            | Message::MapWant
            | Message::MapRuns
            | Message::Broadcasts(_) => {
                self.challenge(from, sender);
            }
        }
    }

    /// Whether a datagram echoes a recent token for its source address, and so is not a replay.
    fn echoes(&self, from: SocketAddr, datagram: &Datagram<'_>) -> bool {
        let token = match datagram.message {
            Message::Pong { token } => Some(token),
            _ => datagram.found.echo,
        };
        let (now, table) = (self.env.now, &self.members.table);
        let source = Source {
            address: from,
            sender: datagram.sender,
        };
        let echoed = token.and_then(|token| self.trust.echoed_address(now, table, source, token));
        echoed.is_some()
    }

    /// Whether this node may have known the sender's generation and since forgotten it, along with
    /// its replay window. Recorded traffic would then look new, so the first sequence number must
    /// be confirmed.
    fn may_be_forgotten(&self, sender: Origin) -> bool {
        let started_at = sender.generation.stamp().time().as_millis();
        started_at.div_euclid(1000) <= self.removal.prune_time()
    }

    /// Starts a sender's replay window at this sequence number, if it is a member by now.
    fn start_replay_window(&mut self, sender: Origin, sequence: u64) {
        if let Some(replay_window) = self
            .members
            .table
            .replay_window(sender.id, sender.generation)
        {
            replay_window.confirm(sequence);
            self.keys.recent_arrivals.forget(sender.id);
        }
    }

    /// Checks a sequence number against the sender's replay window. `None` if the sender is not
    /// known under its generation.
    ///
    /// Only the known generation of each member has a window. Datagrams from other senders are not
    /// evidence of liveness, and replaying their contents changes nothing.
    fn record_arrival(
        &mut self,
        from: SocketAddr,
        datagram: &Datagram<'_>,
        sequence: u64,
        len: usize,
    ) -> Option<Arrival> {
        let may_be_forgotten = self.may_be_forgotten(datagram.sender);
        let sender = datagram.sender;
        let members = &mut self.members;
        let replay_window = members.table.replay_window(sender.id, sender.generation)?;
        let previous = replay_window.latest();
        let is_whole_query = matches!(
            datagram.message,
            Message::Ask { .. } | Message::Request { .. } | Message::GroupRequest { .. }
        );
        let arrival = match replay_window.is_new() && may_be_forgotten {
            true => Arrival::Leap,
            // A query that arrives after its ticket is forgotten would be handled twice (rule Q4).
            false if is_whole_query => replay_window.record(sequence),
            false => replay_window.record_datagram(sequence, len),
        };
        if arrival != Arrival::Leap {
            let recent = &mut self.keys.recent_arrivals;
            return Some(recent.record(self.env.now, sender.id, previous, sequence, arrival));
        }
        // The ping goes to the member's published address. Its datagrams, including the response,
        // may come from another one.
        let advertised = members.table.get(sender.id).and_then(Record::address);
        if self.echoes(from, datagram) {
            self.start_replay_window(sender, sequence);
            return Some(Arrival::New);
        }
        if let Some(advertised) = advertised {
            let token = self.trust.token(self.env.now, advertised);
            let to = Receiver::Peer(advertised, sender);
            self.effects.send(Outgoing::Challenge { to, token });
        }
        Some(Arrival::Leap)
    }

    pub(super) fn add_key(&mut self, key: SecretKey) -> Result<(), CommandError> {
        #[cfg(feature = "compression")]
        if self.env.config.compression != crate::Compression::On {
            self.shared_map.stop_compressing();
        }
        self.keys.mismatch = None;
        #[cfg(feature = "store")]
        self.review_affiliation();
        self.framing.keyring.add(key).map_err(refused)
    }

    pub(super) fn use_key(&mut self, key: &SecretKey) -> Result<(), CommandError> {
        #[cfg(feature = "store")]
        self.review_affiliation();
        self.framing.keyring.make_primary(key).map_err(refused)
    }

    pub(super) fn remove_key(&mut self, key: &SecretKey) -> Result<(), CommandError> {
        self.keys.mismatch = None;
        #[cfg(feature = "store")]
        self.review_affiliation();
        self.framing.keyring.remove(key).map_err(refused)
    }

    pub(super) fn set_encryption(&mut self, encryption: Encryption) {
        self.keys.mismatch = None;
        self.framing.keyring.set_encryption(encryption);
    }
}

/// Converts a keyring error to a command error.
fn refused(error: KeyringError) -> CommandError {
    match error {
        KeyringError::Unknown => CommandError::UnknownKey,
        KeyringError::InUse => CommandError::KeyInUse,
        KeyringError::TooMany => CommandError::TooManyKeys { limit: MAX_KEYS },
    }
}
