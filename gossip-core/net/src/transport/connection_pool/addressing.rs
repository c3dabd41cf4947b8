//! Receives from streams, and decides which address a connection stands for.
//!
//! The source port of a TCP connection is random, so the dialler announces its address in the
//! preamble. The address is verified by a ticket, which this node issues only to the peer that
//! accepts a connection at that address. Until then the address is dialled like any other.

use std::net::SocketAddr;
use std::time::Duration;

use gossip_core::Instant;
use gossip_core::util::nanos;

use super::action::{CloseReason, ConnectionId};
use super::connection::{Direction, Phase};
use super::fallback::UdpSupport;
use super::frame::{Frame, Preamble, address_to_bytes};
use super::pool::Pool;

/// How often tickets change. A ticket is valid in the period of its issue and in the next.
const TICKET_PERIOD: Duration = Duration::from_mins(5);

impl Pool {
    /// Consumes bytes read from a connection, and passes each datagram with its source address to
    /// `deliver`.
    pub fn handle_bytes(
        &mut self,
        now: Instant,
        id: ConnectionId,
        bytes: &[u8],
        mut deliver: impl FnMut(SocketAddr, &[u8]),
    ) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let mut decoder = core::mem::take(&mut connection.decoder);
        let mut name = connection.name;
        let (mut ping, mut pong, mut has_datagram, mut has_close) = (None, None, false, false);
        let result = decoder.decode(bytes, |frame| match frame {
            Frame::Preamble(preamble) => {
                name = self.on_preamble(now, id, &preamble).unwrap_or(name)
            }
            Frame::Datagram(payload) => {
                has_datagram = true;
                deliver(name, payload);
            }
            Frame::Ping(number) => ping = Some(number),
            Frame::Pong(number) => pong = pong.max(Some(number)),
            Frame::Close => has_close = true,
        });
        if let Err(error) = result {
            return self.remove(now, id, Some(CloseReason::Invalid(error)));
        }
        if has_datagram && let Some(peer) = self.peers.get_mut(&name) {
            peer.path.on_stream_received(now);
            peer.was_dialable &= peer.failures == 0;
        }
        self.update(now, id, |connection| {
            connection.decoder = decoder;
            if has_datagram {
                connection.last_used = now;
            }
            if let Some(number) = ping {
                connection.sender.on_ping(number);
            }
            if let Some(number) = pong {
                connection.is_superseded = false;
                connection.sender.on_pong(now, number);
            }
            if has_close {
                connection.has_received_close = true;
                connection.sender.close(now);
            }
        });
    }

    /// The ticket for `address`, as issued `age` periods ago. It is never zero.
    pub(super) fn ticket(&self, now: Instant, address: SocketAddr, age: u64) -> u64 {
        let period = now.as_nanos().div_euclid(nanos(TICKET_PERIOD));
        self.derive(
            "ticket",
            &address_to_bytes(address),
            period.saturating_sub(age),
        ) | 1
    }

    /// Opens a connection, and returns the source address of its datagrams.
    fn on_preamble(
        &mut self,
        now: Instant,
        id: ConnectionId,
        preamble: &Preamble,
    ) -> Option<SocketAddr> {
        let connection = self.connections.get(&id)?;
        let (remote, created) = (connection.remote, connection.created);
        let (name, is_proven) = match connection.direction {
            Direction::Outbound => {
                self.setup_time.update(now.saturating_since(created));
                self.needs_slots = true;
                (remote, true)
            }
            Direction::Inbound => {
                self.on_claim(now, preamble);
                self.identify(now, remote, preamble)
            }
        };
        self.check_older_instances(now, name, preamble.instance);
        self.update(now, id, |connection| {
            connection.enter(now, Phase::Open);
            connection.name = name;
            connection.instance = preamble.instance;
        });
        if let Some(peer) = self.peer(now, name) {
            if peer.dial.take_if(|dial| *dial == id).is_some() {
                peer.failures = 0;
                peer.was_dialable = true;
                peer.instance = Some(preamble.instance);
            }
            if is_proven || peer.proven.is_empty() {
                peer.path.support = match preamble.has_udp() {
                    true => UdpSupport::AnswersProbes,
                    false => UdpSupport::Absent,
                };
            }
            match is_proven {
                true => peer.proven.push(id),
                false => peer.claimants.push(id),
            }
            if !is_proven && peer.uses_claimants {
                self.copy_waiting(now, name, &[id]);
            }
            self.serve_waiting(now, name);
            self.advance_path(now, name);
        }
        Some(name)
    }

    /// Keeps the ticket in the preamble of an inbound connection, and ends the backoff of a peer
    /// that has restarted. A false claim costs at most one more connection attempt.
    fn on_claim(&mut self, now: Instant, preamble: &Preamble) {
        let Some(peer) = self.peer(now, preamble.address) else {
            return;
        };
        peer.ticket = preamble.issued;
        if peer.instance.replace(preamble.instance) != Some(preamble.instance) {
            peer.dial_after = now;
            // Undialable peers stay undialable when they restart, and their claimants stay in use.
            if peer.claimants.is_empty() {
                peer.failures = 0;
                peer.uses_claimants = false;
            }
            self.needs_slots = true;
        }
    }

    /// The address that an inbound connection stands for, and whether that is proven.
    fn identify(
        &mut self,
        now: Instant,
        remote: SocketAddr,
        preamble: &Preamble,
    ) -> (SocketAddr, bool) {
        if let Some(dialled) = self.own_dial(now, preamble) {
            return (dialled, true);
        }
        let claimed = preamble.address;
        let has_ticket = (0..2).any(|age| self.ticket(now, claimed, age) == preamble.presented);
        if has_ticket || (claimed.ip() == remote.ip() && claimed.port() != 0) {
            // An earlier connection had the same number as its source port, which proves nothing
            // about the listener.
            if let Some(peer) = self.peer(now, claimed)
                && let Some(alias) = peer.alias.take()
            {
                peer.claimants.append(&mut peer.proven);
                self.aliases.remove(&alias);
            }
            return (claimed, has_ticket);
        }
        // The peer is behind NAT or a proxy, and appears under its socket address as it would over
        // UDP. It keeps that address when it reconnects, so that the node need not validate it
        // again. Only the peer knows the ticket that it issues to this node.
        let host = address_to_bytes(SocketAddr::new(remote.ip(), 0));
        let alias = self.derive("alias", &host, preamble.issued);
        if let Some(name) = self.aliases.get(&alias).copied()
            && preamble.issued != 0
            && let Some(peer) = self.peer(now, name)
        {
            peer.uses_claimants = true;
            return (name, name == remote);
        }
        if let Some(peer) = self.peer(now, remote) {
            if peer.alias.is_none() && (peer.instance.is_some() || peer.last_sent.is_some()) {
                // The source port has the same number as the port of a known listener.
                return (remote, false);
            }
            if let Some(replaced) = peer.alias.replace(alias) {
                self.aliases.remove(&replaced);
            }
            self.aliases.insert(alias, remote);
        }
        (remote, true)
    }

    /// The dialled address, if the preamble comes from one of this node's own connections. A node
    /// recognises that it is a seed when its datagrams come back from the seed's address.
    fn own_dial(&self, now: Instant, preamble: &Preamble) -> Option<SocketAddr> {
        if preamble.instance != self.own_preamble().instance {
            return None;
        }
        let mut dialled = self.slots(Direction::Outbound).map(|(_, it)| it.name);
        dialled.find(|name| (0..2).any(|age| self.ticket(now, *name, age) == preamble.issued))
    }

    /// Pings the connections to `name` that belong to another instance. If the peer has restarted
    /// they are half-open and fail quickly; if the newcomer is an impostor they stay.
    fn check_older_instances(&mut self, now: Instant, name: SocketAddr, instance: u64) {
        let listed = self.peers.get(&name).into_iter();
        let listed: Vec<_> = listed
            .flat_map(|it| it.proven.iter().chain(&it.claimants))
            .copied()
            .collect();
        for id in listed {
            self.update(now, id, |connection| {
                if connection.instance != instance {
                    connection.sender.check_liveness(now);
                    connection.is_superseded = true;
                }
            });
        }
    }
}
