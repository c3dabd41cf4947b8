//! Decides which datagrams are padded for segmentation offload (rule W11a).
//!
//! The kernel sends a run of datagrams of equal length for little more than the cost of one.

use super::machine::Node;
use crate::context::{Outgoing, Receiver};
use crate::protocol::flow::has_flows;
use crate::wire::datagram::{SENDER_BYTES, Space};
use crate::wire::padding;

/// The most padding of a datagram in a flow. It covers what a chunk leaves unused because no
/// further fragment fits. More would slow a transfer that the link limits.
const MAX_FLOW_PADDING_BYTES: usize = 96;

impl Node {
    /// Pads a body of `len` bytes that `rest` follows at once, if they are part of a burst of
    /// pushes. Returns its new length. `regular` is the target size without large datagrams.
    pub(super) fn pad_push(
        &self,
        rest: &Outgoing,
        mut space: Space<'_>,
        len: usize,
        regular: usize,
    ) -> usize {
        // The receiver's memory budget can leave most of a large datagram empty.
        if space.fill.saturating_sub(len) > regular {
            space.fill = regular;
        }
        let is_burst = self.has_segmentation_offload
            && matches!(rest, Outgoing::Map(it) if self.shared_map.is_burst(&self.env, &self.members, it));
        match is_burst && self.accepts_padding(rest.receiver()) {
            true => fill(space, len).unwrap_or(len),
            false => len,
        }
    }

    /// Pads a flow's body of `len` bytes if it is nearly full. Returns its new length.
    pub(super) fn pad_flow(&self, mut space: Space<'_>, len: usize, regular: usize) -> usize {
        if len <= regular {
            space.fill = regular;
        }
        let is_nearly_full = space.fill.saturating_sub(len) <= MAX_FLOW_PADDING_BYTES;
        match self.has_segmentation_offload && is_nearly_full {
            true => fill(space, len).unwrap_or(len),
            false => len,
        }
    }

    fn accepts_padding(&self, receiver: Receiver) -> bool {
        let peer = self.members.locate(receiver).and_then(|(_, peer)| peer);
        peer.is_some_and(|peer| has_flows(&self.members, peer))
    }
}

/// Pads a body to the target size of its space. `None` if it is longer.
fn fill(space: Space<'_>, len: usize) -> Option<usize> {
    let message = space.buffer.get_mut(SENDER_BYTES..space.fill)?;
    padding::pad(message, len.checked_sub(SENDER_BYTES)?)?;
    Some(space.fill)
}
