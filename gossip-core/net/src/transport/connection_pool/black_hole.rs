//! Path MTU black holes (RFC 2923): paths that drop large packets without an ICMP error.
//!
//! The kernel retransmits a full segment forever on such a path, and a socket's segment size cannot
//! be lowered once it is connected. The pool therefore dials the peer again with a small one.

use std::time::Duration;

use gossip_core::Instant;

use super::action::{CloseReason, ConnectionId};
use super::connection::{Connection, Direction, Phase};
use super::pool::Pool;

/// A segment of this size makes a packet as large as a UDP datagram with 512 bytes of payload,
/// which every path must carry.
const SMALL_SEGMENT_BYTES: u32 = 500;

/// How long new connections to a peer use small segments (RFC 4821, 7.3).
const SMALL_SEGMENT_PERIOD: Duration = Duration::from_mins(10);

impl Pool {
    /// The maximum segment size to set before an [`Action::Connect`](super::Action::Connect), which
    /// then applies in both directions. `None` leaves it to the system.
    #[must_use]
    pub fn max_segment(&self, now: Instant, id: ConnectionId) -> Option<u32> {
        let peer = self.peers.get(&self.connections.get(&id)?.name)?;
        let is_recent = |at| now.saturating_since(at) < SMALL_SEGMENT_PERIOD;
        (peer.black_hole_at.is_some_and(is_recent)).then_some(SMALL_SEGMENT_BYTES)
    }

    /// Whether a connection that has ended was stuck while small packets reached its peer.
    pub(super) fn suggests_black_hole(
        &self,
        now: Instant,
        ended: &Connection,
        reason: Option<CloseReason>,
    ) -> bool {
        match (ended.phase, reason) {
            // TCP's handshake is small, whereas that of TLS carries certificates.
            (Phase::Handshaking, _) if ended.direction == Direction::Inbound => false,
            (Phase::Handshaking, Some(CloseReason::HandshakeTimeout)) => true,
            // While slots are scarce, no attempt lasts until its timeout.
            (Phase::Handshaking, Some(CloseReason::Displaced)) => self.failures(ended) > 0,
            // During a partition, a pause or a restart, the same process opens no other connection.
            (Phase::Open, _) if ended.is_overdue(now) => self.connections.values().any(|other| {
                (other.phase, other.name, other.instance)
                    == (Phase::Open, ended.name, ended.instance)
                    && Some(other.phase_since) > ended.sender.waiting_since()
            }),
            _ => false,
        }
    }
}
