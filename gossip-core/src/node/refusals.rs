//! The input for refused traffic.

use core::net::SocketAddr;

use super::machine::Node;
use crate::base::time::Instant;

/// # Refused traffic
impl Node {
    /// Reports that traffic to `address` was refused: a datagram caused an ICMP "port unreachable",
    /// or a new connection was refused. Do not report other ICMP errors, or a connection that was
    /// closed or reset.
    ///
    /// This input is optional, and has no effect without
    /// [`Config::trust_refusals`](crate::Config::trust_refusals). It lets the node detect a dead
    /// process without waiting for a pause to end. A member that answers stays up, however many
    /// refusals are reported. O(neighbours).
    ///
    /// `send_to` on an unconnected UDP socket does not reveal which port is closed. On Linux:
    ///
    /// 1. Enable `IP_RECVERR` or `IPV6_RECVERR` on the socket.
    /// 2. After a failed send or receive, read the error queue with `recvmsg` and `MSG_ERRQUEUE`.
    ///    Report the address of each entry whose error is `ECONNREFUSED`.
    /// 3. Repeat a failed send, because an ICMP error fails the next call whatever its
    ///    destination. Limit the attempts, and do not repeat after `EPERM` from the local firewall.
    pub fn handle_refusal(&mut self, now: Instant, address: SocketAddr) {
        if !self.env.config.trust_refusals || self.local.has_left() {
            return;
        }
        self.advance(now);
        self.failure
            .on_refusal(&self.env, &mut self.effects, address);
        self.settle();
        self.apply_effects();
    }
}
