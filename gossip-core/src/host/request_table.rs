//! The requests that a host keeps outside its node. [`requests`](super::requests) has the logic.

use alloc::collections::BTreeMap;

use super::waiters::WaiterId;
use crate::adapter::items::RequestError;
use crate::base::identity::NodeId;
use crate::base::key_value::{Key, Value};
use crate::base::query_id::{QueryId, Targets, Ticket};
use crate::base::time::{Instant, part};

pub(super) type Outcome = Result<Value, RequestError>;

/// The requests of this node's handles. Each is in one of these maps, or open in the node.
#[derive(Debug, Default)]
pub(super) struct Requests {
    /// Those that wait for a slot, by target. Ids rise, so the first is the oldest.
    pub(super) waiting: BTreeMap<NodeId, BTreeMap<WaiterId, NewRequest>>,
    /// The unanswered ones to this node itself, each with its caller and deadline.
    pub(super) own: BTreeMap<Ticket, (WaiterId, Instant)>,
    /// Those whose callers have yet to take the outcome.
    pub(super) outcomes: BTreeMap<WaiterId, Outcome>,
    /// The queries that wait until the node has found its cluster.
    pub(super) held_queries: BTreeMap<QueryId, HeldQuery>,
}

#[derive(Debug)]
pub(super) struct HeldQuery {
    pub(super) targets: Targets,
    pub(super) topic: Key,
    pub(super) payload: Value,
    pub(super) deadline: Instant,
}

#[derive(Debug)]
pub(super) struct NewRequest {
    pub(super) topic: Key,
    pub(super) payload: Value,
    pub(super) began: Instant,
    pub(super) deadline: Instant,
}

/// Takes the request that gets a free slot: the oldest, unless it has used a quarter of its timeout.
///
/// Under overload, the oldest is always about to expire. It would be served too late, and so would
/// each one after it. The newest still has its time, and the old ones end without being sent.
pub(super) fn take_next(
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
