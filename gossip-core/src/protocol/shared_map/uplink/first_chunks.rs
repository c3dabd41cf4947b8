//! Times the first chunk that a refused newcomer is sent (rule M6f).
//!
//! A trial of slow receivers takes seconds. If they filled this node's link, the chunk would cross
//! it no faster than their total rate. A much quicker response therefore needs no such wait.

use core::time::Duration;

use crate::base::bounded::Bounded;
use crate::base::identity::NodeId;
use crate::base::time::Instant;

/// The maximum number of chunks that are timed at once.
const MAX_TIMED_CHUNKS: usize = 16;

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct FirstChunks(Bounded<(NodeId, Instant), MAX_TIMED_CHUNKS>);

impl FirstChunks {
    /// A response may answer any copy of the chunk, so only the earliest is timed.
    pub(crate) fn on_sent(&mut self, now: Instant, peer: NodeId) {
        if self.0.iter().all(|(it, _)| *it != peer) {
            self.0.push((peer, now));
        }
    }

    /// Handles a peer's request for more, and returns the time since its first chunk.
    pub(crate) fn on_response(&mut self, now: Instant, peer: NodeId) -> Option<Duration> {
        let (_, sent_at) = self.0.take_first(|(it, _)| *it == peer)?;
        Some(now - sent_at)
    }
}
