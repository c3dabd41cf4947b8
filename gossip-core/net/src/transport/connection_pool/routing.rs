//! Chooses the path of each outgoing datagram, and bounds the queues.

use std::net::SocketAddr;
use std::time::Duration;

use gossip_core::Instant;
use gossip_core::util::{add, count};

use super::action::{Action, CloseReason, ConnectionId, Route};
use super::connection::Direction;
use super::fallback::{PathState, UdpSupport, response_time};
use super::frame::{MAX_PAYLOAD_BYTES, address_to_bytes};
use super::peer::{BACKGROUND_REDIAL_BACKOFF, REDIAL_BACKOFF, REDIAL_DELAY, canonical};
use super::pool::{Mode, Pool};
use super::probe::UdpProbe;
use super::queue::{Queue, cost};
use super::sender::BYPASS_BYTES;

/// How long a datagram waits for a proven connection before claimants get a copy.
const CLAIMANT_DELAY: Duration = Duration::from_millis(250);

impl Pool {
    /// Routes an outgoing datagram. This never blocks: a full queue drops the datagram.
    pub fn send(&mut self, now: Instant, to: SocketAddr, payload: &[u8]) -> Route {
        let (name, mode, interval) = (canonical(to), self.options.mode, self.options.interval);
        // If no UDP arrives at all, each peer is checked without waiting for a timeout.
        let is_cut_off = !self.fallen_back.is_empty()
            && (self.udp_heard)
                .is_none_or(|it| now.saturating_since(it) > interval.saturating_mul(2));
        let Some(peer) = self.peer(now, name) else {
            if mode == Mode::Auto {
                return Route::Udp;
            }
            count(&mut self.counters.dropped_datagrams);
            return Route::Stream;
        };
        peer.on_send(now, interval, to);
        let route = match (mode, peer.path.state) {
            (Mode::Tcp, _) => Route::Stream,
            // A TCP source port says nothing about who has the UDP port with the same number.
            _ if peer.alias.is_some() && peer.is_connected() => Route::Udp,
            (_, PathState::Stream(_)) if !peer.proven.is_empty() => Route::Stream,
            (_, PathState::Stream(_) | PathState::Checking(_)) => Route::Udp,
            (_, PathState::Udp) => {
                let is_in_doubt = peer.path.on_udp_sent(now, interval) || is_cut_off;
                if !is_in_doubt || !(peer.is_connected() || peer.dial_after <= now) {
                    return Route::Udp;
                }
                peer.path.start_check(now);
                if peer.path.support == UdpSupport::AnswersProbes {
                    // The first probe usually succeeds, and saves the connection.
                    peer.dial_after = now.saturating_add(response_time(interval));
                }
                self.checking.insert(name);
                self.send_on_stream(now, name, payload);
                self.advance_path(now, name);
                return Route::Udp;
            }
        };
        self.send_on_stream(now, name, payload);
        route
    }

    /// Handles a UDP datagram, and returns whether it is meant for the node.
    pub fn handle_udp(&mut self, now: Instant, from: SocketAddr, payload: &[u8]) -> bool {
        self.udp_heard = Some(now);
        match UdpProbe::decode(payload) {
            Some(reply) if reply.is_reply => self.on_probe_reply(now, reply),
            Some(probe) => {
                let payload = UdpProbe {
                    is_reply: true,
                    ..probe
                }
                .encode();
                self.actions
                    .push_back(Action::SendUdp { to: from, payload });
            }
            None => {
                if let Some(peer) = self.peers.get_mut(&canonical(from)) {
                    peer.path.on_udp_received(now);
                }
                return true;
            }
        }
        false
    }

    fn send_on_stream(&mut self, now: Instant, name: SocketAddr, payload: &[u8]) {
        let Some(peer) = self.peers.get(&name) else {
            return;
        };
        // The newest connection is the least likely to be half-open.
        if let Some(id) = peer.proven.last().copied() {
            if !self
                .connections
                .get(&id)
                .is_some_and(|it| it.is_overdue(now))
            {
                return self.push(now, id, payload);
            }
            // A firewall that has lost its state drops all established connections silently, and
            // the stall timeout would come after a vote. Closing loses nothing if they do work.
            let stale = self
                .peers
                .get_mut(&name)
                .map(|it| core::mem::take(&mut it.proven));
            stale
                .into_iter()
                .flatten()
                .for_each(|id| self.close(now, id));
            return self.send_on_stream(now, name, payload);
        }
        let is_undialable = peer.failures > 0 && peer.uses_claimants && !peer.claimants.is_empty();
        let is_retry_due = peer.dial.is_none() && peer.dial_after <= now;
        let queued = peer.waiting.bytes();
        if peer.uses_claimants {
            for id in peer.claimants.clone() {
                self.push(now, id, payload);
            }
        }
        if is_undialable {
            // The rightful owner of the address may have returned.
            self.needs_slots |= is_retry_due && self.pending.insert(name);
        } else if !self.has_capacity(queued, payload) {
            count(&mut self.counters.dropped_datagrams);
        } else if let Some(peer) = self.peers.get_mut(&name) {
            peer.waiting.push(now, payload);
            self.queued_bytes = self.queued_bytes.saturating_add(cost(payload));
            if queued == 0 {
                self.pending.insert(name);
                self.needs_slots = true;
                self.serve_waiting(now, name);
            }
        }
    }

    /// Whether a queue that holds `queued` bytes may take `payload`.
    ///
    /// No queue grows beyond the free part of the total (Choudhury and Hahne 1998), so stalled
    /// peers always leave space for the others.
    fn has_capacity(&self, queued: usize, payload: &[u8]) -> bool {
        let limits = &self.options.limits;
        let free = limits
            .max_total_queue_bytes
            .saturating_sub(self.queued_bytes);
        let limit = free.min(limits.max_queue_bytes.saturating_sub(BYPASS_BYTES));
        payload.len() <= MAX_PAYLOAD_BYTES && queued.saturating_add(cost(payload)) <= limit
    }

    fn push(&mut self, now: Instant, id: ConnectionId, payload: &[u8]) {
        let Some(sender) = self.connections.get(&id).map(|it| &it.sender) else {
            return;
        };
        let limits = &self.options.limits;
        let fits = |queued: usize, limit| queued.saturating_add(cost(payload)) <= limit;
        let uses_reserve = sender.can_bypass(payload)
            && fits(sender.queued_bytes(), limits.max_queue_bytes)
            && fits(self.queued_bytes, limits.max_total_queue_bytes);
        if !uses_reserve && !self.has_capacity(sender.queued_bytes(), payload) {
            return count(&mut self.counters.dropped_datagrams);
        }
        self.update(now, id, |connection| {
            connection.last_used = now;
            connection.sender.push(now, payload);
        });
    }

    fn take_waiting(&mut self, name: SocketAddr) -> Queue {
        let peer = self.peers.get_mut(&name);
        let waiting = peer
            .map(|it| core::mem::take(&mut it.waiting))
            .unwrap_or_default();
        self.queued_bytes = self.queued_bytes.saturating_sub(waiting.bytes());
        self.pending.remove(&name);
        waiting
    }

    /// Sends the waiting datagrams of a peer on these connections, and keeps them waiting.
    pub(super) fn copy_waiting(&mut self, now: Instant, name: SocketAddr, ids: &[ConnectionId]) {
        let waiting = self
            .peers
            .get(&name)
            .into_iter()
            .flat_map(|it| it.waiting.iter());
        for payload in waiting.map(<[u8]>::to_vec).collect::<Vec<_>>() {
            ids.iter().for_each(|id| self.push(now, *id, &payload));
        }
    }

    /// Expires the waiting datagrams of a peer, and passes the rest to a connection if there is
    /// one.
    pub(super) fn serve_waiting(&mut self, now: Instant, name: SocketAddr) {
        let Some(peer) = self.peers.get_mut(&name) else {
            return;
        };
        let others = self.queued_bytes.saturating_sub(peer.waiting.bytes());
        add(
            &mut self.counters.dropped_datagrams,
            peer.waiting.expire(now),
        );
        self.queued_bytes = others.saturating_add(peer.waiting.bytes());
        if let Some(id) = peer.proven.last().copied() {
            peer.uses_claimants = false;
            for payload in self.take_waiting(name).iter() {
                self.push(now, id, payload);
            }
            return;
        }
        let (Some(oldest), Some(expiry)) = (peer.waiting.oldest(), peer.waiting.expiry()) else {
            if peer.claimants.is_empty() {
                self.pending.remove(&name);
            }
            return;
        };
        if !peer.uses_claimants && !peer.claimants.is_empty() {
            let due = oldest.saturating_add(CLAIMANT_DELAY);
            if now < due {
                return self.wake_at(due);
            }
            peer.uses_claimants = true;
            let claimants = peer.claimants.clone();
            self.copy_waiting(now, name, &claimants);
        }
        self.wake_at(expiry);
    }

    pub(super) fn on_dial_failed(
        &mut self,
        now: Instant,
        name: SocketAddr,
        reason: Option<CloseReason>,
    ) {
        count(&mut self.counters.connect_failures);
        let Some(peer) = self.peers.get_mut(&name) else {
            return;
        };
        let is_connected = peer.is_connected();
        let backoff = match is_connected || self.options.mode == Mode::Auto {
            true => BACKGROUND_REDIAL_BACKOFF,
            false => REDIAL_BACKOFF,
        };
        peer.dial = None;
        peer.dial_after = now.saturating_add(backoff.delay(REDIAL_DELAY, peer.failures));
        peer.failures = peer.failures.saturating_add(1);
        if !core::mem::replace(&mut peer.uses_claimants, true) {
            let claimants = peer.claimants.clone();
            self.copy_waiting(now, name, &claimants);
        }
        // A displaced attempt may only have been slow, so its datagrams wait for the next one.
        if reason == Some(CloseReason::Displaced) {
            return;
        }
        let waiting = self.take_waiting(name);
        if !is_connected {
            // During a check, these are copies of datagrams that were sent over UDP.
            if !self.checking.contains(&name) {
                add(&mut self.counters.dropped_datagrams, waiting.len());
            }
            self.abandon_path(name);
        }
    }

    fn abandon_path(&mut self, name: SocketAddr) {
        self.checking.remove(&name);
        self.fallen_back.remove(&name);
        if let Some(peer) = self.peers.get_mut(&name) {
            peer.path.abandon();
        }
    }

    /// Concludes a failed check, and sends the probe that is due.
    pub(super) fn advance_path(&mut self, now: Instant, name: SocketAddr) {
        let interval = self.options.interval;
        let Some(peer) = self.peers.get_mut(&name) else {
            return;
        };
        let has_failed = peer.path.has_failed(now);
        if has_failed && peer.is_connected() {
            peer.path.fall_back(now, interval);
            self.checking.remove(&name);
            self.fallen_back.insert(name);
            count(&mut self.counters.fallbacks);
            self.actions.push_back(Action::FellBack(name));
        } else if matches!(peer.path.state, PathState::Checking(_))
            && (has_failed || peer.path.support == UdpSupport::Unknown)
        {
            // The outcome depends on the connection attempt, if there is one.
            if !peer.is_busy() {
                self.abandon_path(name);
            }
            return;
        }
        if peer.path.deadline().is_some_and(|due| due <= now) {
            self.send_probe(now, name);
        }
        if let Some(due) = self.peers.get(&name).and_then(|peer| peer.path.deadline()) {
            self.wake_at(due);
        }
    }

    fn send_probe(&mut self, now: Instant, address: SocketAddr) {
        let fresh = self.derive("probe", &address_to_bytes(address), now.as_nanos());
        let Some(peer) = self.peers.get_mut(&address) else {
            return;
        };
        let last_sent = peer.last_sent.unwrap_or(now);
        if let Some(token) = peer
            .path
            .poll_probe(now, self.options.interval, last_sent, fresh)
        {
            let payload = UdpProbe {
                is_reply: false,
                token,
                address,
            }
            .encode();
            self.actions.push_back(Action::SendUdp {
                to: peer.target,
                payload,
            });
        }
    }

    fn on_probe_reply(&mut self, now: Instant, reply: UdpProbe) {
        let name = reply.address;
        let Some(peer) = self.peers.get_mut(&name) else {
            return;
        };
        if !peer.path.on_reply(now, self.options.interval, reply.token) {
            return self.advance_path(now, name);
        }
        // The peer may still need the connections that it has opened.
        for id in peer.proven.clone() {
            if self
                .connections
                .get(&id)
                .is_some_and(|it| it.direction == Direction::Outbound)
            {
                self.close(now, id);
            }
        }
        self.take_waiting(name);
        self.checking.remove(&name);
        if self.fallen_back.remove(&name) {
            count(&mut self.counters.recoveries);
            self.actions.push_back(Action::Recovered(name));
        }
    }
}
