//! Outgoing and incoming requests.

use alloc::collections::BTreeSet;
use alloc::vec;
use core::net::SocketAddr;
use core::time::Duration;

use crate::api::command::CommandError;
use crate::base::identity::NodeId;
use crate::base::key_value::{Key, Value};
use crate::base::query_id::{AnswerToken, QueryId, Targets, Ticket};
use crate::base::time::Instant;
use crate::node::machine::Node;
use crate::protocol::query::{Budget, NewQuery, NoAnswer, Report};

/// Outgoing and incoming requests.
pub trait HostedRequests {
    /// Checks whether this node accepts a request, apart from the limit on open ones.
    fn check_request(&self, topic: &Key, payload: &Value) -> Result<(), CommandError>;

    /// Whether another request to this member may begin.
    fn has_request_slot(&self, to: NodeId) -> bool;

    /// Starts a query to one member that emits no event. [`Self::poll_request_result`] returns how
    /// it has ended.
    fn begin_request(
        &mut self,
        now: Instant,
        id: QueryId,
        to: NodeId,
        topic: Key,
        payload: Value,
        timeout: Duration,
    ) -> Result<(), CommandError>;

    /// Whether [`Self::poll_request_result`] has a result.
    fn has_request_result(&self) -> bool;

    /// Takes the result of a request that has ended.
    fn poll_request_result(&mut self) -> Option<(QueryId, Result<Value, NoAnswer>)>;

    /// Ends an open query without an event or a result.
    fn cancel_query(&mut self, id: QueryId);

    /// As [`Node::handle_datagram`], for a datagram that has waited in the socket for `queue_time`.
    fn handle_queued_datagram(
        &mut self,
        now: Instant,
        queue_time: Duration,
        from: SocketAddr,
        datagram: &[u8],
    );

    /// Refuses the queries of all other topics. `None` accepts every topic.
    fn set_served_topics(&mut self, topics: Option<BTreeSet<Key>>);

    /// Adds a topic to those of [`Self::set_served_topics`], if it has any.
    fn add_served_topic(&mut self, topic: &Key);

    /// Removes a topic from those of [`Self::set_served_topics`].
    fn remove_served_topic(&mut self, topic: &Key);

    /// Whether the queries of a topic are accepted.
    fn serves(&self, topic: &Key) -> bool;

    /// Sets the number of unanswered requests of this node to itself, for which a leave waits.
    fn set_own_requests(&mut self, unanswered: usize);

    /// The deadline of an incoming query. `None` if it was answered or given up.
    fn request_deadline(&self, token: AnswerToken) -> Option<Instant>;

    /// Fails an incoming query whose answer is too large to be a [`Value`].
    fn fail_request(&mut self, token: AnswerToken);

    /// Refuses an incoming query that no consumer will read.
    fn abandon_request(&mut self, token: AnswerToken);

    /// The token for a request of this node to itself. Only the low 48 bits of `number` count.
    fn own_token(&self, number: u64) -> AnswerToken;

    /// Whether a token belongs to a request of this node to itself.
    fn is_own_token(&self, token: AnswerToken) -> bool;
}

impl HostedRequests for Node {
    fn check_request(&self, topic: &Key, payload: &Value) -> Result<(), CommandError> {
        if !self.local.accepts_commands() {
            return Err(CommandError::Left);
        }
        self.check_query_size(Some(topic), payload)
    }

    fn has_request_slot(&self, to: NodeId) -> bool {
        self.queries.requester.has_slot(Budget::Member(to))
    }

    fn begin_request(
        &mut self,
        now: Instant,
        id: QueryId,
        to: NodeId,
        topic: Key,
        payload: Value,
        timeout: Duration,
    ) -> Result<(), CommandError> {
        self.advance(now);
        let result = self.begin_query(NewQuery {
            id,
            report: Report::Result,
            targets: &Targets::Members(vec![to]),
            name: topic,
            payload,
            timeout,
        });
        self.settle();
        self.apply_effects();
        result
    }

    fn has_request_result(&self) -> bool {
        self.queries.requester.has_result()
    }

    fn poll_request_result(&mut self) -> Option<(QueryId, Result<Value, NoAnswer>)> {
        self.queries.requester.poll_result()
    }

    fn cancel_query(&mut self, id: QueryId) {
        self.queries.requester.cancel(&mut self.effects, id);
    }

    fn handle_queued_datagram(
        &mut self,
        now: Instant,
        queue_time: Duration,
        from: SocketAddr,
        datagram: &[u8],
    ) {
        self.queries.queue_time = queue_time;
        self.handle_datagram(now, from, datagram);
        self.queries.queue_time = Duration::ZERO;
    }

    fn set_served_topics(&mut self, topics: Option<BTreeSet<Key>>) {
        self.queries.responder.set_served(topics);
    }

    fn add_served_topic(&mut self, topic: &Key) {
        if let Some(topics) = self.queries.responder.served_mut() {
            topics.insert(topic.clone());
        }
    }

    fn remove_served_topic(&mut self, topic: &Key) {
        if let Some(topics) = self.queries.responder.served_mut() {
            topics.remove(topic);
        }
    }

    fn serves(&self, topic: &Key) -> bool {
        self.queries.responder.is_served(topic)
    }

    fn set_own_requests(&mut self, unanswered: usize) {
        self.queries.responder.set_own_requests(unanswered);
    }

    fn request_deadline(&self, token: AnswerToken) -> Option<Instant> {
        self.queries.responder.expiry(token)
    }

    fn fail_request(&mut self, token: AnswerToken) {
        self.on_oversized_answer(token);
        self.apply_effects();
    }

    fn abandon_request(&mut self, token: AnswerToken) {
        if let Some(reply) = self.queries.responder.abandon(&self.env, token) {
            self.reply(reply);
            self.apply_effects();
        }
    }

    fn own_token(&self, number: u64) -> AnswerToken {
        let [a, b, c, d, e, f, ..] = number.to_le_bytes();
        AnswerToken {
            asker: self.id(),
            ticket: Ticket([a, b, c, d, e, f]),
        }
    }

    fn is_own_token(&self, token: AnswerToken) -> bool {
        token.asker == self.id()
    }
}
