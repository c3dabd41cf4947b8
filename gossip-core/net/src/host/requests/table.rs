//! The requests that a host keeps outside its node. [`sending`](super::sending) has the logic.

use std::collections::BTreeMap;
use std::time::Duration;

use gossip_core::hosting::{Priorities, RequestLane, refusal_margin};
use gossip_core::util::part;
use gossip_core::{Instant, Key, NodeId, QueryId, Targets, Value};

use crate::api::items::RequestError;
use crate::host::waiters::WaiterId;

pub(crate) type Outcome = Result<Value, RequestError>;

/// The requests of this node's handles. Each is in one of these maps, or open in the node.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    /// Those that wait for a slot, by lane.
    pub(crate) waiting: BTreeMap<RequestLane, SlotQueue>,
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
        self.deadline - now <= refusal_margin(self.timeout())
    }

    fn timeout(&self) -> Duration {
        self.deadline - self.began
    }
}

/// The requests that wait for a slot of one lane.
#[derive(Debug, Default)]
pub(crate) struct SlotQueue {
    /// Ids rise, so the first is the oldest.
    requests: BTreeMap<WaiterId, NewRequest>,
    priorities: Priorities<WaiterId>,
}

impl SlotQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub(crate) fn contains(&self, caller: WaiterId) -> bool {
        self.requests.contains_key(&caller)
    }

    pub(crate) fn insert(&mut self, now: Instant, caller: WaiterId, request: NewRequest) {
        let timeout = request.timeout();
        if let Some(oldest) = self.requests.values().next()
            && now - oldest.began >= max_wait(timeout.min(oldest.timeout()))
        {
            let began = request.began - Instant::ORIGIN;
            self.priorities.insert(now, began, caller, timeout);
        }
        self.requests.insert(caller, request);
    }

    pub(crate) fn remove(&mut self, caller: WaiterId) -> Option<NewRequest> {
        let request = self.requests.remove(&caller)?;
        self.priorities
            .remove(request.began - Instant::ORIGIN, caller);
        Some(request)
    }

    /// Takes the request that gets a free slot: the oldest, unless the queue is overloaded.
    ///
    /// The oldest is then always about to expire. It would be served too late, and so would each one
    /// after it. A new one still has its time, so the one with the best priority goes first, or else
    /// the newest. The old ones end without being sent.
    pub(crate) fn take_next(&mut self, now: Instant) -> Option<(WaiterId, NewRequest)> {
        let (first, oldest) = self.requests.first_key_value()?;
        let stale_at = oldest.began + max_wait(oldest.timeout());
        let caller = if let Some(caller) = self.priorities.next_turn(now, stale_at) {
            caller
        } else if stale_at <= now {
            *self.requests.keys().next_back()?
        } else {
            *first
        };
        Some((caller, self.remove(caller)?))
    }
}

/// The wait from which a queue is too long for a request with this timeout.
fn max_wait(timeout: Duration) -> Duration {
    part(timeout, 4)
}
