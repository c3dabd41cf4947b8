//! What a pool knows about one address.

use std::net::SocketAddr;
use std::time::Duration;

use gossip_core::Instant;
use gossip_core::util::{Backoff, part};

use super::action::ConnectionId;
use super::fallback::{Path, PathState};
use super::queue::Queue;

/// The delay before a peer is dialled again after its first failure.
pub(super) const REDIAL_DELAY: Duration = Duration::from_millis(100);
/// The backoff while there is no other way to reach the peer.
pub(super) const REDIAL_BACKOFF: Backoff = Backoff {
    attempts_per_doubling: 1,
    max_doublings: 3,
};
/// The backoff while datagrams go over UDP or over an inbound connection.
pub(super) const BACKGROUND_REDIAL_BACKOFF: Backoff = Backoff {
    attempts_per_doubling: 1,
    max_doublings: 6,
};

/// The form of an address that identifies a peer: not IPv4-mapped, and without a scope.
pub(super) const fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[derive(Debug)]
pub(super) struct Peer {
    /// The address in the form that the caller's sockets need.
    pub(super) target: SocketAddr,
    /// The usable connections that are known to reach the address, oldest first.
    pub(super) proven: Vec<ConnectionId>,
    /// The usable inbound connections that only claim the address.
    pub(super) claimants: Vec<ConnectionId>,
    /// Whether the claimants get a copy of each datagram, because dialling is slow or has failed.
    pub(super) uses_claimants: bool,
    /// The connection attempt in progress.
    pub(super) dial: Option<ConnectionId>,
    /// The datagrams that wait for a proven connection.
    pub(super) waiting: Queue,
    /// The number of consecutive failed connection attempts.
    pub(super) failures: u32,
    pub(super) dial_after: Instant,
    /// Whether it has accepted a connection, and has not been heard on a stream after a failed one.
    pub(super) was_dialable: bool,
    /// The ticket to present when dialling, or zero.
    pub(super) ticket: u64,
    /// The instance number of the latest preamble that named the address.
    pub(super) instance: Option<u64>,
    /// Set if this is the socket address of an inbound connection. The number recognises later
    /// connections of the same process.
    pub(super) alias: Option<u64>,
    /// When a connection last failed as if the path dropped large packets.
    pub(super) black_hole_at: Option<Instant>,
    pub(super) last_sent: Option<Instant>,
    /// Since when a datagram has been sent in every interval.
    active_since: Instant,
    /// When the record was last needed.
    pub(super) last_used: Instant,
    pub(super) path: Path,
}

impl Peer {
    pub(super) fn new(now: Instant, target: SocketAddr) -> Self {
        Self {
            target,
            proven: Vec::new(),
            claimants: Vec::new(),
            uses_claimants: false,
            dial: None,
            waiting: Queue::default(),
            failures: 0,
            dial_after: now,
            was_dialable: false,
            ticket: 0,
            instance: None,
            alias: None,
            black_hole_at: None,
            last_sent: None,
            active_since: now,
            last_used: now,
            path: Path::default(),
        }
    }

    pub(super) fn on_send(&mut self, now: Instant, interval: Duration, target: SocketAddr) {
        if !self.is_active(now, interval) {
            self.active_since = now;
        }
        self.last_sent = Some(now);
        self.target = target;
    }

    /// Whether a datagram was sent to it within one and a half intervals.
    pub(super) fn is_active(&self, now: Instant, interval: Duration) -> bool {
        let gap = interval.saturating_add(part(interval, 2));
        self.last_sent
            .is_some_and(|sent| now.saturating_since(sent) <= gap)
    }

    /// Since when the peer has had steady traffic, such as heartbeats. `None` for a single burst.
    pub(super) fn regular_since(&self, now: Instant, interval: Duration) -> Option<Instant> {
        let span = self.last_sent?.saturating_since(self.active_since);
        (self.is_active(now, interval) && span >= part(interval, 2)).then_some(self.active_since)
    }

    pub(super) const fn is_connected(&self) -> bool {
        !self.proven.is_empty() || !self.claimants.is_empty()
    }

    /// Whether a connection, a connection attempt or a datagram depends on the record.
    pub(super) fn is_busy(&self) -> bool {
        self.is_connected() || self.dial.is_some() || !self.waiting.is_empty()
    }

    /// Whether the record holds nothing but cached knowledge.
    pub(super) fn is_disposable(&self) -> bool {
        !self.is_busy() && self.path.state == PathState::Udp
    }

    pub(super) fn unlist(&mut self, id: ConnectionId) {
        self.proven.retain(|listed| *listed != id);
        self.claimants.retain(|listed| *listed != id);
    }
}
