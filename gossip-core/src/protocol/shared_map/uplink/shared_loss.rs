//! Distinguishes loss on this node's own link from loss on one receiver's (rule M6f).

use crate::base::identity::NodeId;
use crate::base::time::Instant;
use crate::context::Env;

/// The last peer that has lost chunks, and when.
#[derive(Debug, Default)]
pub(super) struct SharedLoss(Option<(NodeId, Instant)>);

impl SharedLoss {
    /// Records a peer's loss. Returns whether it follows another peer's within an interval.
    pub(super) fn record(&mut self, env: &Env, peer: NodeId) -> bool {
        let earlier = self.0.replace((peer, env.now));
        earlier.is_some_and(|(other, at)| other != peer && env.now - at < env.link_intervals(1))
    }
}
