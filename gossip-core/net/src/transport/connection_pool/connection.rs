//! The state of one connection.

use std::net::SocketAddr;
use std::time::Duration;

use gossip_core::Instant;

use super::action::CloseReason;
use super::frame::{Decoder, Preamble};
use super::sender::Sender;
use crate::config::stream_limits::StreamLimits;

/// The stall timeout of a connection whose peer appears to have restarted.
const SUPERSEDED_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Outbound,
    Inbound,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Connecting,
    /// The peer's preamble has not arrived yet.
    Handshaking,
    Open,
}

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) direction: Direction,
    /// The other end of the socket.
    pub(super) remote: SocketAddr,
    /// The source address of its datagrams, and the key of its peer. It is `remote` unless the
    /// preamble of an inbound connection changes it.
    pub(super) name: SocketAddr,
    /// The instance number in the peer's preamble.
    pub(super) instance: u64,
    pub(super) phase: Phase,
    pub(super) created: Instant,
    pub(super) phase_since: Instant,
    /// When a datagram was last sent or received, or the connection opened.
    pub(super) last_used: Instant,
    pub(super) has_received_close: bool,
    /// Whether another instance has claimed `name` since the last pong.
    pub(super) is_superseded: bool,
    pub(super) decoder: Decoder,
    pub(super) sender: Sender,
}

impl Connection {
    pub(super) fn new(
        now: Instant,
        direction: Direction,
        remote: SocketAddr,
        own: Preamble,
    ) -> Self {
        Self {
            direction,
            remote,
            name: remote,
            instance: 0,
            phase: match direction {
                Direction::Outbound => Phase::Connecting,
                Direction::Inbound => Phase::Handshaking,
            },
            created: now,
            phase_since: now,
            last_used: now,
            has_received_close: false,
            is_superseded: false,
            decoder: Decoder::default(),
            sender: Sender::new(now, own),
        }
    }

    pub(super) const fn enter(&mut self, now: Instant, phase: Phase) {
        self.phase = phase;
        self.phase_since = now;
        self.last_used = now;
    }

    /// Whether new datagrams may be sent on it.
    pub(super) fn is_usable(&self) -> bool {
        self.phase == Phase::Open && !self.sender.is_closing()
    }

    /// Whether an open connection may be half-open, although it has not timed out yet.
    pub(super) fn is_overdue(&self, now: Instant) -> bool {
        self.sender
            .is_overdue(now, self.phase_since.saturating_since(self.created))
    }

    /// Since when a connection that is opening or closing has made no progress.
    pub(super) fn blocked_since(&self) -> Option<Instant> {
        match self.phase {
            Phase::Connecting | Phase::Handshaking => Some(self.phase_since),
            Phase::Open => self.sender.waiting_since().filter(|_| !self.is_usable()),
        }
    }

    /// When and why it is aborted unless it makes progress.
    pub(super) fn timeout(&self, limits: &StreamLimits) -> Option<(Instant, CloseReason)> {
        let (since, timeout, reason) = match self.phase {
            Phase::Connecting => (
                self.phase_since,
                limits.connect_timeout,
                CloseReason::ConnectTimeout,
            ),
            Phase::Handshaking => (
                self.phase_since,
                limits.handshake_timeout,
                CloseReason::HandshakeTimeout,
            ),
            Phase::Open => {
                let timeout = match self.is_superseded {
                    true => limits.stall_timeout.min(SUPERSEDED_TIMEOUT),
                    false => limits.stall_timeout,
                };
                (self.sender.waiting_since()?, timeout, CloseReason::Stalled)
            }
        };
        Some((since.saturating_add(timeout), reason))
    }

    /// When it is closed unless it carries a datagram.
    pub(super) fn idle_deadline(&self, limits: &StreamLimits) -> Option<Instant> {
        let deadline = self.last_used.saturating_add(limits.idle_timeout);
        self.is_usable().then_some(deadline)
    }
}
