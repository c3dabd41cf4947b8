//! The requests that a host keeps outside its node. [`sending`](super::sending) has the logic.

use std::collections::BTreeMap;

use gossip_core::hosting::{RequestLane, refusal_margin};
use gossip_core::util::part;
use gossip_core::{Instant, Key, NodeId, QueryId, Targets, Value};

use crate::api::items::RequestError;
use crate::host::waiters::WaiterId;

pub(crate) type Outcome = Result<Value, RequestError>;

/// The requests of this node's handles. Each is in one of these maps, or open in the node.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    /// Those that wait for a slot, by lane. Ids rise, so the first is the oldest.
    pub(crate) waiting: BTreeMap<RequestLane, BTreeMap<WaiterId, NewRequest>>,
    /// Those whose callers have yet to take the outcome.
    pub(crate) outcomes: BTreeMap<WaiterId, Outcome>,
    /// The queries that wait until the node has found its cluster.
    pub(crate) held_queries: BTreeMap<QueryId, HeldQuery>,
}

#[derive(Debug)]
pub(crate) struct HeldQuery {
    pub(crate) targets: Targets,
    pub(crate) topic: Key,
    pub(crate) payload: Value,
    pub(crate) deadline: Instant,
}

#[derive(Debug)]
pub(crate) struct NewRequest {
    pub(crate) to: NodeId,
    pub(crate) topic: Key,
    pub(crate) payload: Value,
    pub(crate) began: Instant,
    pub(crate) deadline: Instant,
    pub(crate) probing: Probing,
}

/// Whether a caller will ask if the target has taken its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Probing {
    On,
    Off,
}

impl NewRequest {
    /// Whether it has so little time left that sending it would only make its outcome unknown.
    pub(crate) fn is_too_late(&self, now: Instant) -> bool {
        self.deadline - now <= refusal_margin(self.deadline - self.began)
    }
}

/// Takes the request that gets a free slot: the oldest, unless it has used a quarter of its timeout.
///
/// Under overload, the oldest is always about to expire. It would be served too late, and so would
/// each one after it. The newest still has its time, and the old ones end without being sent.
pub(crate) fn take_next(
    now: Instant,
    queue: &mut BTreeMap<WaiterId, NewRequest>,
) -> Option<(WaiterId, NewRequest)> {
    let (_, oldest) = queue.first_key_value()?;
    if now - oldest.began < part(oldest.deadline - oldest.began, 4) {
        queue.pop_first()
    } else {
        queue.pop_last()
    }
}
