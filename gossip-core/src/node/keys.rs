//! Encryption as a node meets it: keys that come and go, datagrams that no key opens, and what a seal says.
//!
//! A sealed datagram is for one node in one life. It may change something here, or count as a sign of life, only if
//! that is this node's present life. Any other one is answered with a ping, which is sealed for its sender and names this
//! node's life. If the sender meant this node, it says the same again, to the right life: a seed that it knows by address
//! alone, or a member of whose restart it has not heard, costs it one round trip.

use alloc::vec::Vec;
use core::net::SocketAddr;

use super::Node;
use super::receive::Weight;
use crate::command::CommandError;
use crate::config::secret::{Encryption, MAX_KEYS, SecretKey};
use crate::context::{Outgoing, Receiver, count};
use crate::event::Event;
use crate::membership::Record;
use crate::state::room::Room;
use crate::time::Instant;
use crate::trust::Source;
use crate::wire::datagram::Datagram;
use crate::wire::encryption::{Addressee, Arrival, KeyError, Seal};
use crate::wire::message::{Message, Sender};

/// A node may raise its generation while it runs. Until all have heard of that, they write to an earlier one: so many of
/// the latest are kept.
const LIVES: usize = 4;

/// So many seeds are remembered with the life in which they have answered.
const SEEDS: usize = 32;

/// For so many intervals after a mismatch was told no other one is.
const QUIET: u32 = 60;

/// What a node with encryption remembers beside its keys.
#[derive(Debug, Default)]
pub(super) struct Keys {
    /// Where datagrams are decrypted. It is kept, so that the next one need not allocate.
    pub(super) plaintext: Vec<u8>,
    /// Under which generations of this process others may write to this node, the latest last.
    lives: heapless::Deque<Addressee, LIVES>,
    /// Who has answered at an address that was known alone, and in which life, the latest last.
    seeds: Vec<(SocketAddr, Sender)>,
    /// When [`Event::EncryptionMismatch`] was told last since the keys changed, and of which address.
    mismatch: Option<(SocketAddr, Instant)>,
}

impl Keys {
    /// This node goes on under a generation.
    pub(super) fn begin_life(&mut self, life: Sender) {
        if self.lives.is_full() {
            self.lives.pop_front();
        }
        let fits = self.lives.push_back(Addressee::of(life)).is_ok();
        debug_assert!(fits, "the eldest has made room");
    }

    /// Somebody answers at an address.
    pub(super) fn note_seed(&mut self, address: SocketAddr, life: Sender) {
        self.seeds.retain(|(known, _)| *known != address);
        if self.seeds.len() >= SEEDS {
            self.seeds.remove(0);
        }
        self.seeds.push((address, life));
    }

    /// Who has answered at an address last.
    pub(super) fn seed_at(&self, address: SocketAddr) -> Option<Sender> {
        let known = self.seeds.iter().find(|(known, _)| *known == address);
        known.map(|(_, life)| *life)
    }

    fn is_for_this_node(&self, to: Addressee) -> bool {
        self.lives.iter().any(|life| *life == to)
    }
}

impl Node {
    /// A datagram of this cluster came under no key of this node, or in plaintext that it does not take.
    ///
    /// Most likely the keys of one node are wrong. So the application is told, and again of another address once a
    /// minute.
    pub(super) fn tell_mismatch(&mut self, address: SocketAddr) {
        let (now, quiet) = (self.context.now, self.context.intervals(QUIET));
        let is_due = self.keys.mismatch.is_none_or(|(told, at)| {
            told.ip() != address.ip() && now.saturating_since(at) >= quiet
        });
        if is_due {
            self.keys.mismatch = Some((address, now));
            self.context.tell(Event::EncryptionMismatch { address });
        }
    }

    /// A sealed datagram has come in.
    pub(super) fn on_sealed(
        &mut self,
        from: SocketAddr,
        datagram: Datagram<'_>,
        room: Room,
        Seal { to, sequence }: Seal,
    ) {
        if !self.keys.is_for_this_node(to) {
            return self.ask_to_repeat(from, &datagram, to);
        }
        let sender = datagram.sender;
        match self.note_arrival(from, &datagram, sequence) {
            None => {
                let has_echoed = self.echoes(from, &datagram);
                let weight = match has_echoed {
                    true => Weight::Full,
                    false => Weight::Repeatable,
                };
                let counts = has_echoed || !self.may_be_forgotten(sender);
                self.take(from, datagram, room, weight);
                if counts {
                    self.count_from(sender, sequence);
                }
            }
            Some(Arrival::New) => self.take(from, datagram, room, Weight::Full),
            Some(Arrival::Leap | Arrival::Late) => {
                self.take(from, datagram, room, Weight::Contents);
            }
            Some(Arrival::Unnumbered) => self.take(from, datagram, room, Weight::Repeatable),
            Some(Arrival::Replay) => count(&mut self.context.metrics.dropped.replayed),
        }
    }

    /// A datagram was sealed for whoever receives it, for another life of this node, or for another node. It may be a
    /// replay. If it has a meaning, its sender is asked to say it again. Whoever has replayed it may keep what it gets
    /// until this node is dead, and hand it on then.
    fn ask_to_repeat(&mut self, from: SocketAddr, datagram: &Datagram<'_>, to: Addressee) {
        let says_nothing = match datagram.message {
            Message::Exchange(head) => self.ends_here(datagram, &head),
            _ => false,
        };
        let context = &mut self.context;
        let sender = datagram.sender;
        if sender == context.sender() {
            return count(&mut context.metrics.dropped.own);
        }
        if to == Addressee::ANYBODY {
            self.local.on_answer();
        } else {
            count(&mut context.metrics.dropped.misdirected);
        }
        if says_nothing {
            return count(&mut context.metrics.exchanges_in_agreement);
        }
        let to = Receiver::Repeater(from, sender);
        match datagram.message {
            // The answer says no more than that this node lives, and under which generation.
            Message::Ping { token } | Message::PathProbe { token } => {
                context.send(Outgoing::Pong { to, token });
            }
            // They are shorter than a ping.
            Message::Heartbeat { .. } | Message::Pong { .. } => {}
            // They come again.
            #[cfg(feature = "queries")]
            Message::Ask { .. } | Message::Answer { .. } => {}
            Message::Exchange(_)
            | Message::Push(_)
            | Message::NameClaim { .. }
            | Message::MapPull
            | Message::MapChunk
            | Message::MapWant
            | Message::MapRuns => {
                self.challenge(from, sender);
            }
        }
    }

    /// Whether a datagram answers what this node has asked at its sender's address lately. So it is no replay.
    fn echoes(&self, from: SocketAddr, datagram: &Datagram<'_>) -> bool {
        let token = match datagram.message {
            Message::Pong { token } => Some(token),
            _ => datagram.found.echo,
        };
        let (now, table) = (self.context.now, &self.context.table);
        let source = Source {
            address: from,
            sender: datagram.sender,
        };
        let echoed = token.and_then(|token| self.trust.echoed_address(now, table, source, token));
        echoed.is_some()
    }

    /// Whether this node may have known a life, and forgotten what had arrived of it. It would take all that somebody has
    /// recorded for new, so the first number has to be confirmed.
    fn may_be_forgotten(&self, life: Sender) -> bool {
        let began = life.generation.stamp().time().as_millis();
        began.div_euclid(1000) <= self.removal.prune_time()
    }

    /// The numbers of a sender count from this one on, if it is a member by now.
    fn count_from(&mut self, sender: Sender, sequence: u64) {
        if let Some(arrived) = self.context.table.arrived(sender.id, sender.generation) {
            arrived.confirm(sequence);
        }
    }

    /// Notes that a sealed datagram with this number has arrived. `None`: its sender is not known under its generation.
    ///
    /// Numbers are remembered for the known generation of each member alone. What a stranger or an earlier generation
    /// says is no sign of life, and this node has what it tells already if it comes again.
    fn note_arrival(
        &mut self,
        from: SocketAddr,
        datagram: &Datagram<'_>,
        sequence: u64,
    ) -> Option<Arrival> {
        let may_be_forgotten = self.may_be_forgotten(datagram.sender);
        let (context, sender) = (&mut self.context, datagram.sender);
        let arrived = context.table.arrived(sender.id, sender.generation)?;
        let arrival = match arrived.is_new() && may_be_forgotten {
            true => Arrival::Leap,
            false => arrived.note(sequence),
        };
        if arrival != Arrival::Leap {
            return Some(arrival);
        }
        // The ping goes to where the member is. Its datagrams may seem to come from elsewhere, and so may its answer.
        let home = context.table.get(sender.id).and_then(Record::address);
        if self.echoes(from, datagram) {
            self.count_from(sender, sequence);
            return Some(Arrival::New);
        }
        if let Some(home) = home {
            let token = self.trust.token(self.context.now, home);
            let to = Receiver::Peer(home, sender);
            self.context.send(Outgoing::Challenge { to, token });
        }
        Some(Arrival::Leap)
    }

    pub(super) fn add_key(&mut self, key: SecretKey) -> Result<(), CommandError> {
        self.keys.mismatch = None;
        self.framing.keyring.add(key).map_err(refused)
    }

    pub(super) fn use_key(&mut self, key: &SecretKey) -> Result<(), CommandError> {
        self.framing.keyring.make_primary(key).map_err(refused)
    }

    pub(super) fn remove_key(&mut self, key: &SecretKey) -> Result<(), CommandError> {
        self.keys.mismatch = None;
        self.framing.keyring.remove(key).map_err(refused)
    }

    pub(super) fn set_encryption(&mut self, encryption: Encryption) {
        self.keys.mismatch = None;
        self.framing.keyring.set_encryption(encryption);
    }
}

/// The application's error for one of the keyring.
fn refused(error: KeyError) -> CommandError {
    match error {
        KeyError::Unknown => CommandError::UnknownKey,
        KeyError::InUse => CommandError::KeyInUse,
        KeyError::TooMany => CommandError::TooManyKeys { limit: MAX_KEYS },
    }
}
