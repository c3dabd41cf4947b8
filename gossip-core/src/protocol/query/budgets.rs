//! The limits on outgoing queries (rules Q7 and Q12).

use super::sizes::fits_datagram;
use super::tally::Tally;
use crate::base::identity::NodeId;
use crate::base::key_value::{Key, Value};
use crate::base::query_id::MAX_QUERIES;
use crate::context::Env;

/// From this number of queries with a slot on, each budget shrinks to [`MIN_QUERY_BUDGET`]. That
/// bounds the memory when many members fail at once.
const QUERY_PRESSURE_THRESHOLD: usize = 8 * MAX_QUERIES;
const MIN_QUERY_BUDGET: usize = 32;

/// The bytes of a large request that count as one slot, so that a budget is full at 4 MiB.
const BYTES_PER_SLOT: usize = 16 << 10;

const MAX_MEDIUM_REQUEST_BYTES: usize = 64 << 10;

/// The limit that a query counts against. Each member has its own, so one that does not answer
/// blocks no request to another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Budget {
    /// For the queries of commands that name one member, until they are done.
    Member(NodeId),
    /// For all other queries of commands.
    Shared,
    /// For a host's small requests, until the member's application has taken them.
    SmallRequests(NodeId, Key),
    /// The same for those that exceed a datagram, and for those above [`MAX_MEDIUM_REQUEST_BYTES`].
    /// No request waits for a slot that a much larger one holds.
    MediumRequests(NodeId, Key),
    LargeRequests(NodeId, Key),
}

impl Budget {
    /// The budget of a host's request.
    pub(crate) fn of_request(env: &Env, to: NodeId, topic: &Key, payload: &Value) -> Self {
        if fits_datagram(env, Some(topic), payload) {
            Self::SmallRequests(to, topic.clone())
        } else if payload.len() <= MAX_MEDIUM_REQUEST_BYTES {
            Self::MediumRequests(to, topic.clone())
        } else {
            Self::LargeRequests(to, topic.clone())
        }
    }
}

/// What a query holds of its budget.
#[derive(Debug)]
pub(super) struct Slots {
    budget: Budget,
    count: usize,
}

/// The slots in use.
#[derive(Debug, Default)]
pub(super) struct Budgets {
    slots: Tally<Budget>,
    holders: usize,
}

impl Budgets {
    /// Whether another query of this budget may begin.
    pub(super) fn has_slot(&self, budget: &Budget) -> bool {
        let limit = match self.holders {
            QUERY_PRESSURE_THRESHOLD.. => MIN_QUERY_BUDGET,
            _ => MAX_QUERIES,
        };
        self.slots.get(budget) < limit
    }

    pub(super) fn take(&mut self, budget: Budget, payload_bytes: usize) -> Slots {
        let count = match budget {
            Budget::MediumRequests(..) | Budget::LargeRequests(..) => {
                payload_bytes.div_ceil(BYTES_PER_SLOT)
            }
            Budget::Member(_) | Budget::Shared | Budget::SmallRequests(..) => 1,
        };
        self.slots.add(budget.clone(), count);
        self.holders = self.holders.saturating_add(1);
        Slots { budget, count }
    }

    pub(super) fn free(&mut self, slots: &Slots) {
        self.slots.remove(&slots.budget, slots.count);
        self.holders = self.holders.saturating_sub(1);
    }

    /// Whether more than half of the budget of these slots is in use.
    pub(super) fn is_scarce(&self, slots: &Slots) -> bool {
        self.holders > MAX_QUERIES / 2 && self.slots.get(&slots.budget) > MAX_QUERIES / 2
    }
}
