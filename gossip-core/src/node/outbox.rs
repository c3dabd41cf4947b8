//! The bounded queue of messages to send.
//!
//! Messages are encoded only when polled, so a datagram carries the latest state. When the queue is
//! full, the oldest repair message is dropped, since periodic rounds make up for it. If there is
//! none, the oldest message is dropped (rule E14).
//!
//! Queries have a queue of their own, which takes turns with the other. A flood of requests thus
//! neither displaces nor holds up heartbeats and the map.
//!
//! Invariant: neither queue exceeds its capacity.

use alloc::collections::VecDeque;

#[cfg(feature = "map")]
use crate::base::{
    identity::NodeId,
    origin::Origin,
    time::{Instant, part},
};
#[cfg(feature = "map")]
use crate::context::{Env, MapOutgoing, add};
use crate::context::{Outgoing, Receiver};
#[cfg(feature = "map")]
use core::net::SocketAddr;

/// The capacity for queries, as a multiple of that for other messages. By default, it holds the
/// answers to all open requests.
#[cfg(feature = "queries")]
const QUERY_CAPACITY_FACTOR: usize = 4;

/// An encoded body that is ready to be framed.
pub(super) struct Body {
    pub(super) receiver: Receiver,
    pub(super) len: usize,
    /// The largest datagram on the path to the receiver.
    pub(super) max: usize,
    pub(super) is_liveness: bool,
    /// Whether it may be a repetition, which is a sign of a low path MTU.
    pub(super) is_repeated: bool,
}

/// The receiver of a map push with the writer of its last batch, and that batch's last version.
#[cfg(feature = "map")]
fn end_of_push(message: &Outgoing) -> Option<((NodeId, Origin), u64)> {
    let Outgoing::Map(MapOutgoing::Push {
        delegation,
        batches,
        ..
    }) = message
    else {
        return None;
    };
    let last = batches.last()?.batch();
    Some(((delegation.to, last.origin), last.upto))
}

/// The queue.
#[derive(Debug)]
pub(crate) struct Outbox {
    queue: VecDeque<Outgoing>,
    #[cfg(feature = "queries")]
    queries: VecDeque<crate::context::QueryOutgoing>,
    /// The requests that wait for the host to read its socket.
    #[cfg(feature = "unstable-hosting")]
    held_requests: VecDeque<crate::context::QueryOutgoing>,
    #[cfg(feature = "unstable-hosting")]
    holds_requests: bool,
    /// Whether the latest message was taken from `queue`.
    #[cfg(feature = "queries")]
    is_turn_of_queries: bool,
    capacity: usize,
    dropped: u64,
    /// Whether pushes were queued since the last poll.
    #[cfg(feature = "map")]
    has_unpolled: bool,
    #[cfg(feature = "map")]
    thinned: u64,
}

impl Outbox {
    pub(crate) fn new(capacity: usize) -> Self {
        debug_assert!(capacity > 0);
        Self {
            queue: VecDeque::new(),
            #[cfg(feature = "queries")]
            queries: VecDeque::new(),
            #[cfg(feature = "unstable-hosting")]
            held_requests: VecDeque::new(),
            #[cfg(feature = "unstable-hosting")]
            holds_requests: false,
            #[cfg(feature = "queries")]
            is_turn_of_queries: false,
            capacity,
            dropped: 0,
            #[cfg(feature = "map")]
            has_unpolled: false,
            #[cfg(feature = "map")]
            thinned: 0,
        }
    }

    /// How many messages were dropped because the queue was full.
    pub(crate) const fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Queues a message.
    pub(crate) fn push(&mut self, message: Outgoing) {
        #[cfg(feature = "queries")]
        if let Outgoing::Query(message) = message {
            let queue = &mut self.queries;
            #[cfg(feature = "unstable-hosting")]
            let queue = if self.holds_requests && message.is_request() {
                &mut self.held_requests
            } else {
                queue
            };
            if queue.len() >= self.capacity.saturating_mul(QUERY_CAPACITY_FACTOR) {
                self.dropped = self.dropped.saturating_add(1);
                queue.pop_front();
            }
            return queue.push_back(message);
        }
        if self.queue.len() >= self.capacity {
            self.dropped = self.dropped.saturating_add(1);
            let repair = self.queue.iter().position(Outgoing::is_repair);
            self.queue.remove(repair.unwrap_or(0));
        }
        let at = match message {
            // A flow ignores the request for the next delta until this one is acknowledged (rule J4).
            #[cfg(feature = "map")]
            Outgoing::FlowAck { .. } => (self.queue.iter())
                .take_while(|it| matches!(it, Outgoing::FlowAck { .. }))
                .count(),
            _ => self.queue.len(),
        };
        #[cfg(feature = "map")]
        if let Outgoing::Map(MapOutgoing::Push {
            waits_since: None, ..
        }) = message
        {
            self.has_unpolled = true;
        }
        self.queue.insert(at, message);
        debug_assert!(self.queue.len() <= self.capacity);
    }

    /// Sets whether requests wait. If not, those that have waited are queued.
    #[cfg(feature = "unstable-hosting")]
    pub(crate) fn hold_requests(&mut self, holds: bool) {
        self.holds_requests = holds;
        while !holds && let Some(message) = self.held_requests.pop_front() {
            self.push(Outgoing::Query(message));
        }
    }

    /// Whether a map version vector, or the rest of one, is already queued for this address. Such
    /// messages are large.
    #[cfg(feature = "map")]
    pub(crate) fn holds_vector_for(&self, address: SocketAddr) -> bool {
        self.queue.iter().any(|message| match message {
            Outgoing::Map(MapOutgoing::Vector { to, .. }) => to.address() == Some(address),
            _ => false,
        })
    }

    /// Starts the wait of the new pushes. The time until the first poll is the lateness of the event
    /// loop, not of the socket.
    #[cfg(feature = "map")]
    pub(crate) fn on_poll(&mut self, now: Instant) {
        if !core::mem::take(&mut self.has_unpolled) {
            return;
        }
        for message in &mut self.queue {
            if let Outgoing::Map(MapOutgoing::Push { waits_since, .. }) = message {
                waits_since.get_or_insert(now);
            }
        }
    }

    /// How many batches [`Outbox::thin`] has dropped.
    #[cfg(feature = "map")]
    pub(crate) const fn thinned(&self) -> u64 {
        self.thinned
    }

    /// Reduces the pushes that have waited for long to the latest batch for each receiver. A socket on
    /// a full link may block instead of dropping them. The receiver sees the gap, and fetches the rest
    /// in its turn.
    #[cfg(feature = "map")]
    pub(crate) fn thin(
        &mut self,
        now: Instant,
        env: &Env,
        mut message: Outgoing,
    ) -> Option<Outgoing> {
        let max_wait = part(env.link_intervals(1), 4);
        if let Some((stream, upto)) = end_of_push(&message)
            && let Outgoing::Map(MapOutgoing::Push {
                batches,
                sent,
                waits_since,
                ..
            }) = &mut message
            && waits_since.is_some_and(|since| now - since > max_wait)
        {
            let mut queued = self.queue.iter().filter_map(end_of_push);
            let is_superseded = queued.any(|(other, end)| other == stream && end > upto);
            let next = batches.len().saturating_sub(usize::from(!is_superseded));
            add(&mut self.thinned, next.saturating_sub(*sent));
            *sent = next;
            if is_superseded {
                return None;
            }
        }
        Some(message)
    }

    /// Releases spare capacity, except for `messages` messages.
    pub(crate) fn trim(&mut self, messages: usize) {
        self.queue.shrink_to(messages);
        #[cfg(feature = "queries")]
        self.queries.shrink_to_fit();
        #[cfg(feature = "unstable-hosting")]
        self.held_requests.shrink_to_fit();
    }

    /// Takes the next message.
    pub(crate) fn pop(&mut self) -> Option<Outgoing> {
        #[cfg(feature = "queries")]
        {
            if (self.is_turn_of_queries || self.queue.is_empty())
                && let Some(message) = self.queries.pop_front()
            {
                self.is_turn_of_queries = false;
                return Some(Outgoing::Query(message));
            }
            self.is_turn_of_queries = !self.queue.is_empty();
        }
        self.queue.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use core::assert_matches;

    use super::*;
    use crate::context::Answer;
    use crate::wire::message::ModeTag;
    use std::vec::Vec;

    #[cfg(feature = "queries")]
    #[test]
    fn queries_neither_displace_nor_hold_up_other_messages() {
        use crate::base::{identity::NodeId, query_id::Ticket};

        let to = NodeId::from_u64(1);
        let mut outbox = Outbox::new(2);
        for attempt in 0..100 {
            let ticket = Ticket([0; 6]);
            let request = crate::context::QueryOutgoing::Ask {
                to,
                ticket,
                attempt,
            };
            outbox.push(Outgoing::Query(request));
            if attempt == 50 || attempt == 99 {
                outbox.push(Outgoing::Ping { to, token: 0 });
            }
        }
        let order = core::iter::from_fn(|| outbox.pop()).map(|message| match message {
            Outgoing::Query(_) => 'q',
            _ => 'p',
        });
        assert_eq!(order.collect::<std::string::String>(), "pqpqqqqqqq");
    }

    #[test]
    fn a_full_queue_drops_the_oldest_answer_first() {
        let to = Receiver::Address("127.0.0.1:1".parse().unwrap());
        let answer = || {
            Outgoing::Answer(Answer {
                to,
                echo: None,
                leg: 2,
                mode: ModeTag::Push,
                plan: Vec::new(),
                sent: 0,
                max: 1,
                truncated: false,
            })
        };
        let mut outbox = Outbox::new(2);
        outbox.push(Outgoing::Pong { to, token: 1 });
        outbox.push(answer());
        outbox.push(Outgoing::Pong { to, token: 2 });
        assert_matches!(outbox.pop(), Some(Outgoing::Pong { token: 1, .. }));
        assert_matches!(outbox.pop(), Some(Outgoing::Pong { token: 2, .. }));
        assert_eq!((outbox.pop().is_none(), outbox.dropped()), (true, 1));
    }
}
