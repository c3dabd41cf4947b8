//! Which requests have a consumer, and the queues of the topics that have their own (rule Q12).
//!
//! Only a host claims topics. Without one, every request becomes an event.

#![cfg_attr(
    not(feature = "unstable-hosting"),
    allow(dead_code, reason = "only a host claims topics")
)]

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use core::time::Duration;

use super::priorities::Priorities;
use super::tickets::time_of;
use crate::base::key_value::{Key, Value};
use crate::base::origin::Origin;
use crate::base::query_id::AnswerToken;
use crate::base::time::Instant;

/// The number of withdrawn topics that are remembered.
const MAX_WITHDRAWN_TOPICS: usize = 1024;

/// How long each is. Callers normally stop using it within a round trip.
const WITHDRAWAL_TIME: Duration = Duration::from_mins(1);

/// A request in the queue of its topic.
#[derive(Debug)]
pub(super) struct Queued {
    pub(super) token: AnswerToken,
    pub(super) requester: Origin,
    pub(super) payload: Value,
    pub(super) arrived: Instant,
    /// From then on, it has waited for so long that newer requests go first.
    pub(super) stale_at: Instant,
    /// From then on, it is refused.
    pub(super) refuse_at: Instant,
}

impl Queued {
    /// By its requester's clock.
    fn began(&self) -> Duration {
        Duration::from_millis(time_of(self.token.ticket))
    }
}

#[derive(Debug, Default)]
struct Queue {
    /// By order of arrival.
    requests: BTreeMap<u64, Queued>,
    priorities: Priorities<u64>,
    /// The request that had the last turn of the oldest, while a backlog of answers holds requests
    /// back. The newest then go first, until another one has a large answer.
    last_oldest: Option<AnswerToken>,
    /// Whether a backlog has held back a request since the queue was last empty.
    is_held_back: bool,
}

impl Queue {
    fn remove(&mut self, number: u64) -> Option<Queued> {
        let request = self.requests.remove(&number)?;
        self.priorities.remove(request.began(), number);
        Some(request)
    }
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Topics {
    claimed: BTreeMap<Key, Queue>,
    next_number: u64,
    /// The claimed topics whose consumers must look again.
    due: BTreeSet<Key>,
    /// Whether nothing reads the requests that become events.
    is_closed: bool,
    /// The topics that are no longer served, oldest first. Their requests never become events.
    withdrawn: VecDeque<(Key, Instant)>,
}

impl Topics {
    pub(super) fn is_claimed(&self, topic: &Key) -> bool {
        self.claimed.contains_key(topic)
    }

    /// Whether any topic is claimed, or was withdrawn recently.
    pub(super) fn is_in_use(&self) -> bool {
        !self.claimed.is_empty() || !self.withdrawn.is_empty()
    }

    /// Whether a request of this topic would reach a consumer.
    pub(super) fn has_consumer(&self, topic: &Key) -> bool {
        if self.is_claimed(topic) {
            return true;
        }
        !self.is_closed && self.withdrawn.iter().all(|(other, _)| other != topic)
    }

    /// Queues a request and returns its number, or else its payload if the topic is not claimed.
    pub(super) fn push(
        &mut self,
        topic: &Key,
        request: Queued,
        timeout: Duration,
    ) -> Result<u64, Value> {
        let now = request.arrived;
        let Some(queue) = self.claimed.get_mut(topic) else {
            return Err(request.payload);
        };
        self.next_number = self.next_number.wrapping_add(1);
        queue.is_held_back &= !queue.requests.is_empty();
        let oldest = queue.requests.values().next();
        // Behind requests with longer timeouts, it could expire before any of them is stale.
        let max_wait = request.stale_at - now;
        if oldest.is_some_and(|it| it.stale_at <= now || now - it.arrived > max_wait) {
            let began = request.began();
            queue
                .priorities
                .insert(now, began, self.next_number, timeout);
        }
        queue.requests.insert(self.next_number, request);
        self.due.insert(topic.clone());
        Ok(self.next_number)
    }

    pub(super) fn remove(&mut self, topic: &Key, number: u64) {
        if let Some(queue) = self.claimed.get_mut(topic) {
            queue.remove(number);
        }
    }

    pub(super) fn on_large_answer(&mut self, topic: &Key, token: AnswerToken) {
        if let Some(queue) = self.claimed.get_mut(topic) {
            queue.last_oldest.take_if(|it| *it != token);
        }
    }

    /// Takes the request to serve next: the oldest, unless that is stale.
    ///
    /// Under overload, the oldest is always about to expire. It would be answered too late, and so
    /// would each one after it. A new one still has its time, so the one with the best
    /// [priority](super::priorities) goes first, or else the newest. The old ones are refused.
    ///
    /// Behind a backlog of large answers, the oldest and the newest take turns. Nothing shows which
    /// request has a small answer, but one that does then waits for at most two large ones, unless
    /// newer ones are large too.
    pub(super) fn pop(
        &mut self,
        now: Instant,
        topic: &Key,
        must_wait: impl Fn(Origin, bool) -> bool,
    ) -> Option<Queued> {
        let queue = self.claimed.get_mut(topic)?;
        let is_held_back = queue.is_held_back;
        let is_candidate =
            |it: &Queued| now < it.refuse_at && !must_wait(it.requester, is_held_back);
        let mut candidates = queue.requests.iter().filter(|(_, it)| is_candidate(it));
        let Some((mut number, oldest)) = candidates.next() else {
            queue.is_held_back = !queue.requests.is_empty();
            return None;
        };
        let is_overloaded = oldest.stale_at <= now;
        if !is_held_back
            && let Some(first) = queue.priorities.next_turn(now, oldest.stale_at)
            && queue.requests.get(&first).is_some_and(is_candidate)
        {
            return queue.remove(first);
        }
        let is_newest_first = is_overloaded || (is_held_back && queue.last_oldest.is_some());
        if is_newest_first && let Some((newest, _)) = candidates.next_back() {
            number = newest;
        } else if is_held_back {
            queue.last_oldest = Some(oldest.token);
        }
        queue.remove(*number)
    }

    /// Records that a handler has finished, which may make room in a backlog.
    pub(super) fn on_served(&mut self, topic: &Key) {
        if self.claimed.get(topic).is_some_and(|it| it.is_held_back) {
            self.mark_due(topic.clone());
        }
    }

    /// Makes the consumers of a topic look again, if it has requests.
    pub(super) fn mark_due(&mut self, topic: Key) {
        if self
            .claimed
            .get(&topic)
            .is_some_and(|it| !it.requests.is_empty())
        {
            self.due.insert(topic);
        }
    }

    pub(crate) fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub(crate) fn pop_due(&mut self) -> Option<Key> {
        self.due.pop_first()
    }

    /// Gives a topic its own queue.
    pub(crate) fn claim(&mut self, topic: &Key) {
        self.claimed.entry(topic.clone()).or_default();
    }

    /// Ends a claim, and returns the unread requests.
    pub(super) fn release(&mut self, topic: &Key) -> impl Iterator<Item = Queued> + use<> {
        let queue = self.claimed.remove(topic).unwrap_or_default();
        queue.requests.into_values()
    }

    /// Sets whether anything reads the requests that become events.
    pub(crate) const fn set_events(&mut self, is_read: bool) {
        self.is_closed = !is_read;
    }

    /// Refuses the requests of a topic for a while, unless it is claimed.
    pub(crate) fn withdraw(&mut self, now: Instant, topic: Key) {
        self.withdrawn.retain(|(other, _)| *other != topic);
        if self.withdrawn.len() >= MAX_WITHDRAWN_TOPICS {
            self.withdrawn.pop_front();
        }
        self.withdrawn.push_back((topic, now));
    }

    pub(super) fn forget_old_withdrawals(&mut self, now: Instant) {
        self.withdrawn
            .retain(|(_, since)| now - *since <= WITHDRAWAL_TIME);
    }
}
