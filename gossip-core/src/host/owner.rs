//! The reference that keeps a node running.

use alloc::sync::Arc;
use core::ops::Deref;

use super::state::Host;
use crate::node::Standing;

/// A [`Host`] that keeps the node running. The node stops when the last clone is dropped, unless
/// it is leaving.
#[derive(Clone, Debug)]
pub struct Owner(Arc<StopOnDrop>);

impl Owner {
    pub(super) fn new(host: Host) -> Self {
        Self(Arc::new(StopOnDrop(host)))
    }
}

impl Deref for Owner {
    type Target = Host;

    fn deref(&self) -> &Host {
        &self.0.0
    }
}

#[derive(Debug)]
struct StopOnDrop(Host);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        // The event loop exits by itself when a leave ends, which `leave_timeout` bounds.
        if !matches!(state.node.standing(), Standing::Leaving | Standing::Left) {
            state.stop();
        }
    }
}
