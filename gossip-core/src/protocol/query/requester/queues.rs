//! Detects the queues that delay answers beyond the retransmission timeout (rule Q3).
//!
//! Behind such a queue, every request is repeated, so none gives an RTT sample, and the copies keep
//! the queue full. A second answer to one request reveals that, if it comes late: a loss gives none,
//! and a slow handler only a prompt one. The delay is kept per member and apart from the RTT estimate, so that it affects no
//! other path and ends with its queue.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::base::query_id::Ticket;
use crate::base::time::{Instant, part};

/// The longest timeout that a queue causes, and how long one is assumed without a new sign of it.
const MAX_QUEUE_TIME: Duration = Duration::from_secs(5);

/// A full queue drops most copies, so few of the watched requests get their second answer.
const MAX_WATCHED_REQUESTS: usize = 32;

/// A request that was answered after a retransmission, and may get a second answer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Repeated {
    pub(super) ticket: Ticket,
    pub(super) target: Origin,
    /// The time from its first transmission to its first answer.
    pub(super) took: Duration,
    pub(super) last_sent: Instant,
    pub(super) answered: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Queue {
    timeout: Duration,
    seen: Instant,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Queues {
    repeated: Vec<Repeated>,
    members: BTreeMap<NodeId, Queue>,
}

impl Queues {
    /// The least timeout of a request to a member. Zero if no queue is known.
    pub(super) fn timeout(&self, member: NodeId) -> Duration {
        let queue = self.members.get(&member);
        queue.map_or(Duration::ZERO, |it| it.timeout)
    }

    pub(super) fn on_repeated(&mut self, repeated: Repeated) {
        if self.repeated.len() < MAX_WATCHED_REQUESTS {
            self.repeated.push(repeated);
        }
    }

    /// Who may send a second answer with this ticket.
    pub(super) fn target_of(&self, ticket: Ticket) -> Option<Origin> {
        let repeated = self.repeated.iter().find(|it| it.ticket == ticket)?;
        Some(repeated.target)
    }

    /// Handles any answer, in case it is a second one. `usual` is the timeout without a queue.
    pub(super) fn on_answer(
        &mut self,
        now: Instant,
        from: NodeId,
        ticket: Ticket,
        usual: Duration,
    ) {
        let is_second = |it: &Repeated| it.ticket == ticket && it.target.id == from;
        let Some(index) = self.repeated.iter().position(is_second) else {
            return;
        };
        let first = self.repeated.swap_remove(index);
        // The last copy has crossed the answer of a slow handler.
        if now - first.last_sent < usual {
            return;
        }
        // One pause of a member releases many second answers, and is no reason for a long timeout.
        let known = self.members.get(&from);
        if known.is_some_and(|it| now - it.seen < part(it.timeout, 2)) {
            return;
        }
        let doubled = self.timeout(from).max(usual).saturating_mul(2);
        let timeout = with_margin(first.took).min(doubled).min(MAX_QUEUE_TIME);
        self.members.insert(from, Queue { timeout, seen: now });
    }

    /// Follows a draining queue by the time of a request that was sent once. Returns whether that
    /// time includes a queue, and so is no RTT sample.
    pub(super) fn is_queued(
        &mut self,
        now: Instant,
        from: NodeId,
        took: Duration,
        usual: Duration,
    ) -> bool {
        let Some(queue) = self.members.get_mut(&from) else {
            return false;
        };
        if took <= usual {
            self.members.remove(&from);
            return false;
        }
        queue.timeout = queue.timeout.min(with_margin(took));
        queue.seen = now;
        true
    }

    pub(super) fn forget_old(&mut self, now: Instant) {
        // The last copy left before the first answer arrived, and takes about as long.
        self.repeated
            .retain(|it| now - it.answered <= with_margin(it.took).min(MAX_QUEUE_TIME));
        self.members.retain(|_, it| now - it.seen <= MAX_QUEUE_TIME);
    }
}

/// A timeout that an answer which takes this long does not reach.
fn with_margin(took: Duration) -> Duration {
    took.saturating_add(part(took, 4))
}
