//! Detects that the deltas which have no flow overload this node's own link (rule M6f).
//!
//! They have no congestion control, and no trial can hold them. Many of them would starve each other
//! and the flows, so that no delta ever ends. Once several lose chunks, only one of those continues.
//! The loss may be on their own links, so a peer that loses nothing is never refused.

use crate::base::identity::NodeId;
use crate::base::time::Instant;
use crate::context::Env;

/// The intervals for which the link counts as full after a shared loss.
const SHARED_LOSS_INTERVALS: u32 = 8;
/// The intervals without a request after which the served peer loses its turn.
const WINDOW_TURN_INTERVALS: u32 = 2;
/// The window of the other peers meanwhile, until they have received `PROBED_BYTES`.
const PROBING_CHUNKS: u32 = 2;
const PROBED_BYTES: usize = 64 * 1024;

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct WindowLoss {
    /// The last peer that has lost chunks, and when.
    last_loss: Option<(NodeId, Instant)>,
    shared_until: Instant,
    /// The peer whose delta continues, and until when its next request is awaited.
    served: Option<(NodeId, Instant)>,
}

/// A request for chunks that would go without a flow.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WindowRequest {
    pub(crate) peer: NodeId,
    pub(crate) chunks: u32,
    /// Whether it shows that a part of the previous window was lost.
    pub(crate) has_loss: bool,
}

impl WindowLoss {
    /// Whether the link counts as full, and one peer has its turn.
    pub(super) fn is_limiting(&self, now: Instant) -> bool {
        now < self.shared_until && self.served.is_some_and(|(_, until)| now < until)
    }

    /// Returns how many chunks may be sent to a peer that has received `sent` bytes of its delta.
    pub(super) fn admit(&mut self, env: &Env, request: WindowRequest, sent: usize) -> u32 {
        let WindowRequest {
            peer,
            chunks,
            has_loss,
        } = request;
        if has_loss {
            let earlier = self.last_loss.replace((peer, env.now));
            let is_recent = |at| env.now - at < env.link_intervals(1);
            if earlier.is_some_and(|(other, at)| other != peer && is_recent(at)) {
                self.shared_until = env.now + env.link_intervals(SHARED_LOSS_INTERVALS);
            }
        }
        let is_taken = (self.served).is_some_and(|(other, until)| other != peer && env.now < until);
        // A digest draws a single chunk, which must not take the turn.
        if !is_taken && chunks > 1 {
            self.served = Some((peer, env.now + env.link_intervals(WINDOW_TURN_INTERVALS)));
        }
        if !is_taken || self.shared_until <= env.now {
            return chunks;
        }
        match (sent >= PROBED_BYTES, has_loss) {
            (false, true) => 0,
            (false, false) | (true, true) => chunks.min(PROBING_CHUNKS),
            (true, false) => chunks,
        }
    }
}
