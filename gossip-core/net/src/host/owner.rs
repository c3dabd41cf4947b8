//! The reference that keeps a node running.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use gossip_core::Standing;
use gossip_core::hosting::Patience;

use super::state::Host;

/// The longest time for which a drop blocks, apart from closing a store.
pub(crate) const DROP_TIMEOUT: Duration = Duration::from_secs(2);

/// The part of that time in which the transport sends the last datagrams.
pub(crate) const FLUSH_TIMEOUT: Duration = Duration::from_millis(200);

/// The part in which the node waits for a peer to confirm its data.
pub(crate) const HAND_OVER_TIMEOUT: Duration = DROP_TIMEOUT.saturating_sub(FLUSH_TIMEOUT);

/// A [`Host`] that keeps the node running. The node leaves its cluster when the last clone is
/// dropped. The drop only begins the leave, and the event loop carries it out.
#[derive(Clone, Debug)]
pub(crate) struct Owner(Arc<LeaveOnDrop>);

impl Owner {
    pub(crate) fn new(host: Host) -> Self {
        Self(Arc::new(LeaveOnDrop(host)))
    }
}

impl Deref for Owner {
    type Target = Host;

    fn deref(&self) -> &Host {
        &self.0.0
    }
}

#[derive(Debug)]
struct LeaveOnDrop(Host);

impl Drop for LeaveOnDrop {
    fn drop(&mut self) {
        self.0.clean_up(move |state| {
            state.has_owner = false;
            if matches!(state.node.standing(), Standing::Leaving | Standing::Left) {
                state.patience.get_or_insert(Patience::Graceful);
                state.request_turn();
            } else {
                state.leave_within(HAND_OVER_TIMEOUT);
            }
        });
    }
}
