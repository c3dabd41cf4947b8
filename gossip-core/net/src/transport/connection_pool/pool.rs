//! The state of a pool, and the life cycle of its connections.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use gossip_core::Instant;
use gossip_core::util::{RttEstimator, add, count};
use siphasher::sip::SipHasher24;

use super::action::{Action, CloseReason, ConnectionId};
use super::connection::{Connection, Direction, Phase};
use super::frame::Preamble;
use super::peer::{Peer, REDIAL_DELAY, canonical};
use crate::config::stream_limits::StreamLimits;
use crate::transport::stream_statistics::StreamStatistics;

/// The maximum number of addresses that a pool keeps a record of.
const MAX_STREAM_PEERS: usize = 16_384;
/// How long an unused record is kept.
pub(super) const PEER_RETENTION: Duration = Duration::from_mins(10);
/// The minimum time between two scans of a full peer table.
const PURGE_SPACING: Duration = Duration::from_millis(100);

/// Which transport a pool implements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Every datagram goes over a stream.
    Tcp,
    /// Datagrams go over UDP, and over a stream to peers for which UDP fails.
    Auto,
}

/// The settings of a [`Pool`].
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The transport.
    pub mode: Mode,
    /// The address that the node advertises.
    pub advertised: SocketAddr,
    /// Limits that have passed [`StreamLimits::validate`].
    pub limits: StreamLimits,
    /// The node's heartbeat interval.
    pub interval: Duration,
    /// Random bytes, unique to this start of the node.
    pub secret: [u8; 16],
}

/// Carries datagrams over a bounded set of byte streams.
///
/// After any input, call [`Pool::poll_action`] until it returns `None`, and then wait until
/// [`Pool::poll_timeout`].
#[derive(Debug)]
pub struct Pool {
    pub(super) options: Options,
    pub(super) connections: BTreeMap<ConnectionId, Connection>,
    pub(super) peers: BTreeMap<SocketAddr, Peer>,
    /// The addresses of the peers that have an `alias`, by that number.
    pub(super) aliases: BTreeMap<u64, SocketAddr>,
    /// The peers that have waiting datagrams or need to be dialled.
    pub(super) pending: BTreeSet<SocketAddr>,
    /// The peers for which UDP is being checked.
    pub(super) checking: BTreeSet<SocketAddr>,
    /// The peers that have fallen back to TCP.
    pub(super) fallen_back: BTreeSet<SocketAddr>,
    /// When UDP last arrived from anywhere.
    pub(super) udp_heard: Option<Instant>,
    pub(super) actions: VecDeque<Action>,
    /// Whether outbound slots must be assigned again.
    pub(super) needs_slots: bool,
    /// No timer is due before this time.
    pub(super) deadline: Option<Instant>,
    pub(super) last_purge: Instant,
    /// The time from dialling to the peer's preamble.
    pub(super) setup_time: RttEstimator,
    pub(super) queued_bytes: usize,
    /// The gauges in here are not maintained.
    pub(super) counters: StreamStatistics,
    next_id: u64,
}

impl Pool {
    /// Creates a pool without connections.
    #[must_use]
    pub fn new(options: Options) -> Self {
        Self {
            options,
            connections: BTreeMap::new(),
            peers: BTreeMap::new(),
            aliases: BTreeMap::new(),
            pending: BTreeSet::new(),
            checking: BTreeSet::new(),
            fallen_back: BTreeSet::new(),
            udp_heard: None,
            actions: VecDeque::new(),
            needs_slots: false,
            deadline: None,
            last_purge: Instant::ORIGIN,
            setup_time: RttEstimator::default(),
            queued_bytes: 0,
            counters: StreamStatistics::default(),
            next_id: 0,
        }
    }

    /// Changes the address that new connections announce.
    pub(crate) const fn set_advertised(&mut self, address: SocketAddr) {
        self.options.advertised = address;
    }

    /// Changes the heartbeat interval, by which fallback and eviction are timed.
    pub(crate) const fn set_interval(&mut self, interval: Duration) {
        self.options.interval = interval;
    }

    /// Reports that the TCP connection of an [`Action::Connect`] is established.
    pub fn handle_connected(&mut self, now: Instant, id: ConnectionId) {
        self.update(now, id, |connection| {
            if connection.phase == Phase::Connecting {
                connection.enter(now, Phase::Handshaking);
            }
        });
    }

    /// Reports that a connection has ended or failed. No [`Action::Close`] follows.
    pub fn handle_closed(&mut self, now: Instant, id: ConnectionId) {
        self.remove(now, id, None);
    }

    /// The bytes to write to a connection next.
    #[must_use]
    pub fn output(&self, id: ConnectionId) -> &[u8] {
        let connection = self.connections.get(&id);
        connection.map_or(&[], |connection| connection.sender.output())
    }

    /// Reports that the first `len` bytes of [`Pool::output`] have been written.
    pub fn handle_written(&mut self, now: Instant, id: ConnectionId, len: usize) {
        self.update(now, id, |connection| connection.sender.on_written(len));
    }

    /// Whether every datagram has been written, except those for peers that could not be dialled.
    #[must_use]
    pub(crate) fn is_flushed(&self) -> bool {
        let mut open = self
            .connections
            .values()
            .filter(|it| it.phase == Phase::Open);
        let mut pending = self.pending.iter().filter_map(|name| self.peers.get(name));
        open.all(|connection| connection.sender.queued_bytes() == 0)
            && pending.all(|peer| peer.waiting.is_empty() || peer.failures > 0)
    }

    /// The current gauges and counters. O(connections).
    #[must_use]
    pub fn statistics(&self) -> StreamStatistics {
        let mut statistics = self.counters;
        add(
            &mut statistics.outbound,
            self.slots(Direction::Outbound).count(),
        );
        add(
            &mut statistics.inbound,
            self.slots(Direction::Inbound).count(),
        );
        add(&mut statistics.queued_bytes, self.queued_bytes);
        add(&mut statistics.fallback_peers, self.fallen_back.len());
        statistics
    }

    /// The peers that are reached over TCP because UDP does not work, in ascending order.
    pub(crate) fn fallback_peers(&self) -> impl Iterator<Item = SocketAddr> {
        self.fallen_back.iter().copied()
    }

    /// The connections in one direction, oldest first.
    pub(super) fn slots(
        &self,
        direction: Direction,
    ) -> impl Iterator<Item = (ConnectionId, &Connection)> {
        let all = self.connections.iter().map(|(id, it)| (*id, it));
        all.filter(move |(_, connection)| connection.direction == direction)
    }

    pub(super) fn wake_at(&mut self, time: Instant) {
        self.deadline = Some(self.deadline.map_or(time, |deadline| deadline.min(time)));
    }

    /// A number that only this pool can derive from the arguments.
    pub(super) fn derive(&self, purpose: &str, bytes: &[u8], number: u64) -> u64 {
        let input = [purpose.as_bytes(), bytes, &number.to_le_bytes()].concat();
        SipHasher24::new_with_key(&self.options.secret).hash(&input)
    }

    /// This node's preamble, without tickets.
    pub(super) fn own_preamble(&self) -> Preamble {
        let preamble = Preamble::new(self.options.advertised, self.derive("instance", &[], 0));
        match self.options.mode {
            Mode::Tcp => preamble,
            Mode::Auto => preamble.with_udp(),
        }
    }

    /// The record of an address, which is created if necessary. `None` if the table is full.
    pub(super) fn peer(&mut self, now: Instant, name: SocketAddr) -> Option<&mut Peer> {
        if self.peers.len() >= MAX_STREAM_PEERS && !self.peers.contains_key(&name) {
            if now.saturating_since(self.last_purge) >= PURGE_SPACING {
                let interval = self.options.interval;
                self.purge(now, |it| {
                    it.is_disposable() && it.regular_since(now, interval).is_none()
                });
            }
            if self.peers.len() >= MAX_STREAM_PEERS {
                return None;
            }
        }
        self.wake_at(now.saturating_add(PEER_RETENTION));
        let peer = self
            .peers
            .entry(name)
            .or_insert_with(|| Peer::new(now, name));
        peer.last_used = now;
        Some(peer)
    }

    /// Forgets the peers for which `is_obsolete` returns true. They must not be busy.
    pub(super) fn purge(&mut self, now: Instant, is_obsolete: impl Fn(&Peer) -> bool) {
        self.last_purge = now;
        self.peers.retain(|_, peer| !is_obsolete(peer));
        self.aliases.retain(|_, name| self.peers.contains_key(name));
        for names in [&mut self.pending, &mut self.checking, &mut self.fallen_back] {
            names.retain(|name| self.peers.contains_key(name));
        }
    }

    pub(super) fn insert(
        &mut self,
        now: Instant,
        direction: Direction,
        remote: SocketAddr,
        own: Preamble,
    ) -> ConnectionId {
        let id = ConnectionId(self.next_id);
        count(&mut self.next_id);
        let connection = Connection::new(now, direction, canonical(remote), own);
        self.queued_bytes = self
            .queued_bytes
            .saturating_add(connection.sender.queued_bytes());
        self.connections.insert(id, connection);
        self.update(now, id, |_| ());
        id
    }

    /// Changes a connection, and derives everything that depends on its state: the byte count, the
    /// timers, the peer's lists and the actions.
    pub(super) fn update(
        &mut self,
        now: Instant,
        id: ConnectionId,
        change: impl FnOnce(&mut Connection),
    ) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let others = self
            .queued_bytes
            .saturating_sub(connection.sender.queued_bytes());
        let (was_empty, was_usable) = (
            connection.sender.output().is_empty(),
            connection.is_usable(),
        );
        change(connection);
        add(
            &mut self.counters.dropped_datagrams,
            connection.sender.advance(now),
        );
        self.queued_bytes = others.saturating_add(connection.sender.queued_bytes());
        if was_empty && !connection.sender.output().is_empty() {
            self.actions.push_back(Action::Write(id));
        }
        if was_usable
            && !connection.is_usable()
            && let Some(peer) = self.peers.get_mut(&connection.name)
        {
            peer.unlist(id);
        }
        if connection.has_received_close && connection.sender.is_finished() {
            return self.remove(now, id, Some(CloseReason::Finished));
        }
        let limits = &self.options.limits;
        let timeout = connection.timeout(limits).map(|(time, _)| time);
        for time in [timeout, connection.idle_deadline(limits)]
            .into_iter()
            .flatten()
        {
            self.wake_at(time);
        }
    }

    /// Starts the closing handshake, which loses no data.
    pub(super) fn close(&mut self, now: Instant, id: ConnectionId) {
        self.update(now, id, |connection| connection.sender.close(now));
    }

    /// Forgets a connection. `reason` is `None` if the caller has closed the socket.
    pub(super) fn remove(&mut self, now: Instant, id: ConnectionId, reason: Option<CloseReason>) {
        let Some(connection) = self.connections.remove(&id) else {
            return;
        };
        self.queued_bytes = self
            .queued_bytes
            .saturating_sub(connection.sender.queued_bytes());
        add(
            &mut self.counters.dropped_datagrams,
            connection.sender.backlog_len(),
        );
        self.needs_slots = true;
        if let Some(reason) = reason {
            match reason {
                CloseReason::Finished => {}
                CloseReason::Displaced => count(&mut self.counters.displaced),
                CloseReason::Invalid(_) => count(&mut self.counters.invalid),
                CloseReason::ConnectTimeout
                | CloseReason::HandshakeTimeout
                | CloseReason::Stalled => {
                    count(&mut self.counters.timeouts);
                }
            }
            let remote = connection.remote;
            self.actions.push_back(Action::Close { id, remote, reason });
        }
        let is_black_hole = self.suggests_black_hole(now, &connection, reason);
        let Some(peer) = self.peers.get_mut(&connection.name) else {
            return;
        };
        if is_black_hole {
            peer.black_hole_at = Some(now);
        }
        peer.unlist(id);
        if peer.dial == Some(id) {
            self.on_dial_failed(now, connection.name, reason);
        } else if connection.direction == Direction::Outbound && reason.is_none() {
            // A peer that drops every connection after the handshake must not cause a busy loop.
            peer.dial_after = peer
                .dial_after
                .max(connection.created.saturating_add(REDIAL_DELAY));
        }
    }
}
