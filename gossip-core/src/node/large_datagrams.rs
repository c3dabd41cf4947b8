//! Decides where map data travels in datagrams above `max_datagram` (rule W8b).

use super::machine::Node;
use crate::base::capability::{accepts_large_datagrams, with_large_datagrams};
use crate::base::origin::Origin;
use crate::base::time::Instant;
use crate::context::{Outgoing, Receiver};
use crate::model::member_log::attribute::CAPABILITIES;
use crate::protocol::flow::capabilities_of;
use crate::protocol::path_mtu::{LARGE_DATAGRAM_BYTES, LargePaths, Lengths};

impl Node {
    /// The largest datagram after [`enable_large_datagrams`](Self::enable_large_datagrams), in
    /// bytes.
    pub const LARGE_DATAGRAM: usize = LARGE_DATAGRAM_BYTES;

    /// Lets busy paths carry map data in datagrams of up to [`Node::LARGE_DATAGRAM`] bytes, as far
    /// as [`Config::large_datagrams`](crate::Config::large_datagrams) allows. Returns whether it
    /// does. The adapters call this for their built-in transports.
    ///
    /// It has no effect once the node has sent a datagram. Call it only if both of these hold:
    ///
    /// - The buffers for sending and receiving hold that size.
    /// - The transport drops a datagram above [`Node::max_datagram`] that exceeds the path MTU,
    ///   instead of sending it in IP fragments. A UDP socket fragments by default.
    pub fn enable_large_datagrams(&mut self) -> bool {
        if self.large_paths.is_none()
            && self.env.config.allows_large_datagrams()
            && self.effects.metrics.datagrams_out == 0
            && let Some(own) = self.members.table.get(self.env.own_id)
            && let Some(set) = own.log().get(CAPABILITIES).and_then(with_large_datagrams)
        {
            // Peers expect the capabilities among the first versions (rule U1).
            (self.members.table).change_log(self.env.own_id, |log| log.amend(CAPABILITIES, &set));
            self.large_paths = Some(LargePaths::default());
        }
        self.large_paths.is_some()
    }

    /// The limits for map data, given the `regular` ones of the path and the caller's buffer size.
    pub(super) fn bulk_lengths(
        &self,
        now: Instant,
        receiver: Receiver,
        regular: Lengths,
        buffer_bytes: usize,
    ) -> Lengths {
        if let Some(paths) = &self.large_paths
            && buffer_bytes >= LARGE_DATAGRAM_BYTES
            && let Some((address, Some(peer))) = self.members.locate(receiver)
        {
            return paths.raise(now, (address, peer), regular);
        }
        regular
    }

    /// The number of datagrams that a body of `len` bytes counts as in congestion control, where a
    /// `regular` one has that many bytes.
    pub(super) fn weight(&self, len: usize, regular: usize) -> u32 {
        let rounded = len.saturating_add(regular.div_euclid(2));
        match len > self.max_datagram() {
            true => u32::try_from(rounded.div_euclid(regular.max(1)))
                .unwrap_or(1)
                .max(1),
            false => 1,
        }
    }

    /// Counts a datagram of map data, and probes its path if that is busy.
    pub(super) fn on_bulk_sent(&mut self, now: Instant, receiver: Receiver, len: usize) {
        if let Some(paths) = &mut self.large_paths
            && let Some((address, Some(peer))) = self.members.locate(receiver)
            && let Some(probe) = paths.on_sent(now, (address, peer), len, &mut self.effects.rng)
            && self.accepts_large_datagrams(peer)
        {
            self.outbox.push(Outgoing::PathProbe(probe));
        }
    }

    /// Whether a member has the capability. Any other would report a probe as a fault.
    fn accepts_large_datagrams(&self, peer: Origin) -> bool {
        capabilities_of(&self.members, peer).is_some_and(accepts_large_datagrams)
    }
}
