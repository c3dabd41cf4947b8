//! The peers that have waited for this node's link in vain (rule M6f).
//!
//! They may have turned to a source with a slow uplink, so they are invited back to a free link.

use alloc::vec::Vec;

use super::uploads::MAX_WAITING;
use crate::base::bounded::Bounded;
use crate::base::identity::NodeId;

/// The invitations to a peer that does not respond. One may be lost, or come before a trial is due.
const MAX_RECALLS: u8 = 4;

/// The peers, each with the number of invitations that remain.
#[derive(Debug, Default)]
pub(crate) struct Recalls(Bounded<(NodeId, u8), MAX_WAITING>);

impl Recalls {
    pub(crate) fn add(&mut self, peer: NodeId) {
        self.remove(peer);
        self.0.push((peer, MAX_RECALLS));
    }

    pub(crate) fn remove(&mut self, peer: NodeId) {
        self.0.retain(|(it, _)| *it != peer);
    }

    /// Returns the peers to invite now.
    pub(crate) fn poll(&mut self) -> Vec<NodeId> {
        let peers = self.0.iter().map(|(peer, _)| *peer).collect();
        for (_, left) in self.0.iter_mut() {
            *left = left.saturating_sub(1);
        }
        self.0.retain(|(_, left)| *left > 0);
        peers
    }
}
