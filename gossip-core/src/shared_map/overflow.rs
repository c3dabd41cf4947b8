//! The peers whose writes do not fit into this node's map.

use alloc::vec::Vec;

use crate::context::Context;
use crate::event::Event;
use crate::identity::NodeId;
use crate::time::Instant;

/// Intervals for which a refusal is reported, and between two events. A refused delta is requested
/// again well within this time, so the report lasts for as long as the condition does.
const REPORT_INTERVALS: u32 = 60;

/// The largest number of peers that are tracked.
const MAX_TRACKED_PEERS: usize = 16;

/// Reports deltas that were refused for their size.
#[derive(Debug, Default)]
pub(super) struct Overflow {
    /// Each peer with the end of its report, the latest last.
    peers: Vec<(NodeId, Instant)>,
    next_event: Instant,
}

impl Overflow {
    /// The number of peers whose latest delta was refused.
    pub(super) const fn peers(&self) -> usize {
        self.peers.len()
    }

    pub(super) fn on_refused(&mut self, context: &mut Context, id: NodeId) {
        self.on_applied(id);
        if self.peers.len() >= MAX_TRACKED_PEERS {
            self.peers.remove(0);
        }
        let until = context.in_intervals(REPORT_INTERVALS);
        self.peers.push((id, until));
        if context.now >= self.next_event {
            self.next_event = until;
            context.tell(Event::MapOverflow { id });
        }
    }

    pub(super) fn on_applied(&mut self, id: NodeId) {
        self.peers.retain(|(peer, _)| *peer != id);
    }

    pub(super) fn on_round(&mut self, now: Instant) {
        self.peers.retain(|(_, until)| now < *until);
    }
}
