//! The peers whose writes do not fit into this node's map.

use crate::api::event::Event;
use crate::base::bounded::Bounded;
use crate::base::identity::NodeId;
use crate::base::time::Instant;
use crate::context::{Effects, Env};

/// The number of intervals for which a rejection is reported, and between two events. A rejected
/// delta is requested again well within this time, so the report lasts as long as the condition.
const OVERFLOW_REPORT_INTERVALS: u32 = 60;

/// The maximum number of tracked peers.
const MAX_TRACKED_PEERS: usize = 16;

/// Reports deltas that were rejected for their size.
#[derive(Debug, Default)]
pub(crate) struct Overflow {
    /// Each peer with the time until which it counts as overflowing, oldest first.
    peers: Bounded<(NodeId, Instant), MAX_TRACKED_PEERS>,
    next_event: Instant,
}

impl Overflow {
    /// The number of peers whose latest delta was rejected.
    pub(crate) const fn peers(&self) -> usize {
        self.peers.len()
    }

    pub(crate) fn on_refused(&mut self, env: &Env, effects: &mut Effects, id: NodeId) {
        self.on_applied(id);
        let until = env.in_intervals(OVERFLOW_REPORT_INTERVALS);
        self.peers.push((id, until));
        if env.now >= self.next_event {
            self.next_event = until;
            effects.emit(Event::MapOverflow { id });
        }
    }

    pub(crate) fn on_applied(&mut self, id: NodeId) {
        self.peers.retain(|(peer, _)| *peer != id);
    }

    pub(crate) fn on_round(&mut self, now: Instant) {
        self.peers.retain(|(_, until)| now < *until);
    }
}
