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
