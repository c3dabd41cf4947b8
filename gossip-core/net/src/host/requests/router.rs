//! Routes a node's events to subscriptions and open queries, and the outcomes of messages to their
//! senders. It also wakes the consumers of topics, whose queues are in the node.
//!
//! While there is a subscription or an open query, the node diverts its events and the router
//! distributes them before the lock is released. Every consumer has its own queue, so none can delay
//! another. Otherwise, events go straight to the node's queue.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use gossip_core::hosting::{
    EventQueue, HostedEvents, HostedLifecycle, HostedMessages, HostedRequests,
};
use gossip_core::logging::log;
use gossip_core::{Event, Key, MessageId, Node, QueryId, SendFailure};
use siphasher::sip::SipHasher13;

use super::consumers::Consumers;
use super::reply::decode;
use crate::api::items::{Answer, QueryOutcome, SendError};
use crate::host::leases::Leased;
use crate::host::waiters::{WaiterId, Waiters};

/// The maximum payload bytes in a subscription's queue.
const MAX_SUBSCRIPTION_BYTES: usize = 16 << 20;

#[derive(Debug, Default)]
pub(crate) struct Router {
    subscriptions: BTreeMap<WaiterId, EventQueue>,
    /// The subscriptions that receive all events.
    unfiltered: BTreeSet<WaiterId>,
    /// Those of them that have been read, and so may answer queries.
    reading: BTreeSet<WaiterId>,
    /// Those that receive only the broadcasts of a topic.
    listeners: Consumers,
    /// Holds at most one answer per target.
    open_queries: BTreeMap<QueryId, OpenQuery>,
    /// The receivers of requests.
    servers: Consumers,
    /// The receivers of direct messages.
    receivers: Consumers,
    sends: BTreeMap<MessageId, PendingSend>,
    first_id: u64,
    /// Whether the node's own event queue has a consumer that has begun to read it.
    is_queue_read: bool,
    /// Whether a consumer of all queries was added or dropped since the node was last updated.
    is_served_stale: bool,
}

#[derive(Debug)]
pub(crate) struct OpenQuery {
    consumer: WaiterId,
    pub(crate) answers: VecDeque<Answer>,
    pub(crate) outcome: QueryOutcome,
    pub(crate) is_done: bool,
    /// Why the query was never sent.
    pub(crate) error: Option<SendError>,
}

#[derive(Debug)]
struct PendingSend {
    sender: WaiterId,
    outcome: Option<Result<(), SendFailure>>,
}

impl Router {
    /// `random` is the node's seed, so that a simulated run repeats exactly.
    pub(crate) fn new(random: &[u8; 32]) -> Self {
        Self {
            first_id: SipHasher13::new().hash(random),
            ..Self::default()
        }
    }

    /// An id for a consumer's query or message. It is random, so that it cannot be expected to
    /// equal one that the application chooses for a command.
    pub(crate) const fn random_id(&self, consumer: WaiterId) -> u64 {
        self.first_id.wrapping_add(consumer.0)
    }

    /// The consumer that has this [`random_id`](Self::random_id).
    pub(crate) const fn consumer_of(&self, id: u64) -> WaiterId {
        WaiterId(id.wrapping_sub(self.first_id))
    }

    /// Adds a subscription to all events, or to the broadcasts of a topic.
    pub(crate) fn subscribe(&mut self, node: &mut Node, id: WaiterId, topic: Option<Key>) {
        let queue = EventQueue::with_byte_limit(node.event_capacity(), MAX_SUBSCRIPTION_BYTES);
        self.subscriptions.insert(id, queue);
        if let Some(topic) = topic {
            self.listeners.insert(id, topic);
        } else {
            self.unfiltered.insert(id);
        }
        node.divert_events();
    }

    pub(crate) fn unsubscribe(&mut self, id: WaiterId) {
        self.subscriptions.remove(&id);
        self.listeners.remove(id);
        self.unfiltered.remove(&id);
        self.is_served_stale |= self.reading.remove(&id);
    }

    /// Records whether anything reads the node's own event queue. Only then does the node accept
    /// messages and queries for it.
    pub(crate) fn set_queue_read(&mut self, node: &mut Node, is_read: bool) {
        self.is_queue_read = is_read;
        self.is_served_stale = true;
        node.set_message_events(is_read);
    }

    pub(crate) const fn is_queue_read(&self) -> bool {
        self.is_queue_read
    }

    pub(crate) fn next_event(&mut self, id: WaiterId) -> Option<Event> {
        self.is_served_stale |= self.unfiltered.contains(&id) && self.reading.insert(id);
        self.subscriptions.get_mut(&id)?.pop()
    }

    /// Prepares for the events of a query that is about to start.
    pub(crate) fn open_query(&mut self, node: &mut Node, query: QueryId, consumer: WaiterId) {
        let open = OpenQuery {
            consumer,
            answers: VecDeque::new(),
            outcome: QueryOutcome::default(),
            is_done: false,
            error: None,
        };
        self.open_queries.insert(query, open);
        node.divert_events();
    }

    pub(crate) fn query(&mut self, query: QueryId) -> Option<&mut OpenQuery> {
        self.open_queries.get_mut(&query)
    }

    /// Ends a query that was held, and cannot be sent.
    pub(crate) fn fail_query(&mut self, query: QueryId, error: SendError, waiters: &mut Waiters) {
        if let Some(open) = self.open_queries.get_mut(&query) {
            open.error = Some(error);
            waiters.wake_one(open.consumer);
        }
    }

    /// Discards a query's answers, and frees its slot in the node if it is still open.
    pub(crate) fn close_query(&mut self, node: &mut Node, query: QueryId) {
        if (self.open_queries.remove(&query)).is_some_and(|open| !open.is_done) {
            node.cancel_query(query);
        }
    }

    pub(crate) fn serve(&mut self, node: &mut Node, topic: Key, id: WaiterId) {
        node.claim_requests(&topic);
        self.servers.insert(id, topic);
    }

    pub(crate) fn stop_serving(&mut self, node: &mut Node, id: WaiterId) {
        if let Some(topic) = self.servers.remove(id)
            && self.servers.of(&topic).next().is_none()
        {
            node.release_requests(&topic);
        }
    }

    pub(crate) fn receive(&mut self, node: &mut Node, topic: Key, id: WaiterId) {
        node.claim_topic(&topic);
        self.receivers.insert(id, topic);
    }

    pub(crate) fn stop_receiving(&mut self, node: &mut Node, id: WaiterId) {
        if let Some(topic) = self.receivers.remove(id)
            && self.receivers.of(&topic).next().is_none()
        {
            node.release_topic(&topic);
        }
    }

    /// Wakes the receivers whose topic has got a message.
    pub(crate) fn wake_receivers(&self, node: &mut Leased<Node>, waiters: &mut Waiters) {
        while node.has_due_topic()
            && let Some(topic) = node.pop_due_topic()
        {
            self.receivers
                .of(&topic)
                .for_each(|id| waiters.wake_one(id));
        }
    }

    pub(crate) fn begin_send(&mut self, message: MessageId, sender: WaiterId) {
        let outcome = None;
        self.sends.insert(message, PendingSend { sender, outcome });
    }

    pub(crate) fn send_outcome(&self, message: MessageId) -> Option<Result<(), SendFailure>> {
        self.sends.get(&message)?.outcome
    }

    pub(crate) fn end_send(&mut self, message: MessageId) {
        self.sends.remove(&message);
    }

    /// Distributes the events that the node has diverted, and wakes their consumers. It borrows
    /// the node mutably, which waits for map reads, only if there is something to do.
    pub(crate) fn route(&mut self, node: &mut Leased<Node>, waiters: &mut Waiters) {
        if std::mem::take(&mut self.is_served_stale) {
            node.set_request_events(self.is_queue_read || !self.reading.is_empty());
        }
        while node.has_due_requests()
            && let Some(topic) = node.pop_due_requests()
        {
            self.servers.of(&topic).for_each(|id| waiters.wake_one(id));
        }
        while node.has_claimed_outcome()
            && let Some((message, outcome)) = node.poll_claimed_outcome()
        {
            if let Some(send) = self.sends.get_mut(&message) {
                send.outcome = Some(outcome);
                waiters.wake_one(send.sender);
            }
        }
        if !node.is_diverting() {
            return;
        }
        let events = node.has_diverted().then(|| node.take_diverted());
        for event in events.into_iter().flatten() {
            let Some(event) = self.claim(event, waiters) else {
                continue;
            };
            self.publish(node, &event, waiters);
            node.queue_event(event);
        }
        if self.subscriptions.is_empty() && self.open_queries.is_empty() {
            node.stop_diverting();
        }
    }

    /// Copies an event to the subscriptions that it concerns.
    fn publish(&mut self, node: &mut Leased<Node>, event: &Event, waiters: &mut Waiters) {
        let listeners: Vec<WaiterId> = match event {
            Event::Broadcast { name, .. } => self.listeners.of(name).collect(),
            // The loss may include a broadcast of any topic.
            Event::BroadcastsMissed { .. } => self.listeners.all().collect(),
            _ => Vec::new(),
        };
        for id in self.unfiltered.iter().copied().chain(listeners) {
            let Some(queue) = self.subscriptions.get_mut(&id) else {
                continue;
            };
            let lost = queue.lost();
            queue.push(event.clone());
            if queue.lost() != lost {
                log!(debug, node.logger(), "watch", "a subscription lagged");
            }
            waiters.wake_one(id);
        }
    }

    /// Gives an event to the open query that it belongs to, or returns it if there is none.
    fn claim(&mut self, event: Event, waiters: &mut Waiters) -> Option<Event> {
        if let Event::Answer { query, .. }
        | Event::QueryRefused { query, .. }
        | Event::QueryDone { query, .. } = &event
            && let Some(open) = self.open_queries.get_mut(query)
        {
            open.push(event);
            waiters.wake_one(open.consumer);
            return None;
        }
        Some(event)
    }
}

impl OpenQuery {
    fn push(&mut self, event: Event) {
        match event {
            Event::Answer { from, payload, .. } => match decode(payload) {
                Ok(payload) => self.answers.push_back(Answer { from, payload }),
                Err(error) => self.outcome.failed.push((from, error)),
            },
            Event::QueryRefused { from, .. } => self.outcome.overloaded.push(from),
            Event::QueryDone {
                answered,
                mut missing,
                ..
            } => {
                // A target that refused and then answered a retransmission is not missing.
                let refused: BTreeSet<_> = self.outcome.overloaded.drain(..).collect();
                self.outcome.overloaded =
                    missing.extract_if(.., |id| refused.contains(id)).collect();
                self.outcome.answered = answered.saturating_sub(self.outcome.failed.len());
                self.outcome.missing = missing;
                self.is_done = true;
            }
            _ => {}
        }
    }
}
