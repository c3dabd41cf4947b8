//! Detects that the deltas which have no flow overload this node's own link (rule M6f).
//!
//! They have no congestion control, and no trial can hold them. Many of them would starve each other
//! and the flows, so that no delta ever ends. Once several lose chunks, only one continues.

use crate::base::identity::NodeId;
use crate::base::time::Instant;
use crate::context::Env;

/// The intervals for which the link counts as full after a shared loss.
const SHARED_LOSS_INTERVALS: u32 = 8;

/// The intervals without a request after which the served peer loses its turn.
const WINDOW_TURN_INTERVALS: u32 = 2;

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct WindowLoss {
    /// The last peer that has lost chunks, and when.
    latest: Option<(NodeId, Instant)>,
    shared_until: Instant,
    /// The peer whose delta continues, and until when its next request is awaited.
    served: Option<(NodeId, Instant)>,
}

impl WindowLoss {
    /// Whether several peers have recently lost chunks. One alone may lose them on its own link.
    pub(super) fn is_shared(&self, now: Instant) -> bool {
        now < self.shared_until
    }

    /// Returns whether a peer may be sent a window of chunks.
    pub(super) fn admit(&mut self, env: &Env, peer: NodeId) -> bool {
        let is_taken = (self.served).is_some_and(|(other, until)| other != peer && env.now < until);
        if !is_taken {
            self.served = Some((peer, env.now + env.link_intervals(WINDOW_TURN_INTERVALS)));
        }
        !is_taken || !self.is_shared(env.now)
    }

    pub(super) fn on_loss(&mut self, env: &Env, peer: NodeId) {
        let earlier = self.latest.replace((peer, env.now));
        let is_shared = earlier
            .is_some_and(|(other, at)| other != peer && env.now - at < env.link_intervals(1));
        // The requests of the deferred peers must not prolong their own wait.
        if is_shared && !self.is_shared(env.now) {
            self.shared_until = env.now + env.link_intervals(SHARED_LOSS_INTERVALS);
        }
    }
}
