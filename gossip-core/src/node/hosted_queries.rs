//! What the [host](crate::host) needs from a node for requests and queries, beyond its public API.

use alloc::collections::BTreeSet;
use alloc::vec;
use core::net::SocketAddr;
use core::time::Duration;

use super::machine::Node;
use crate::api::command::CommandError;
use crate::base::identity::NodeId;
use crate::base::key_value::{Key, Value};
use crate::base::query_id::{AnswerToken, QueryId, Targets};
use crate::base::time::Instant;
pub(crate) use crate::protocol::query::NoAnswer;
use crate::protocol::query::{Budget, NewQuery, Report};

// Outgoing requests.
impl Node {
    /// Checks whether this node accepts a request, apart from the limit on open ones.
    pub(crate) fn check_request(&self, topic: &Key, payload: &Value) -> Result<(), CommandError> {
        if !self.local.accepts_commands() {
            return Err(CommandError::Left);
        }
        self.check_query_size(Some(topic), payload)
    }

    /// Whether another request to this member may begin.
    pub(crate) fn has_request_slot(&self, to: NodeId) -> bool {
        self.queries.requester.has_slot(Budget::Member(to))
    }

    /// Starts a query to one member that emits no event. [`Node::poll_request_result`] returns how
    /// it has ended.
    pub(crate) fn begin_request(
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

    pub(crate) fn has_request_result(&self) -> bool {
        self.queries.requester.has_result()
    }

    pub(crate) fn poll_request_result(&mut self) -> Option<(QueryId, Result<Value, NoAnswer>)> {
        self.queries.requester.poll_result()
    }

    /// Ends an open query without an event or a result.
    pub(crate) fn cancel_query(&mut self, id: QueryId) {
        self.queries.requester.cancel(&mut self.effects, id);
    }
}

// Incoming requests.
impl Node {
    /// As [`Node::handle_datagram`], for a datagram that has waited in the socket for `queue_time`.
    pub(crate) fn handle_queued_datagram(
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

    /// Refuses the queries of all other topics. `None` accepts every topic.
    pub(crate) fn set_served_topics(&mut self, topics: Option<BTreeSet<Key>>) {
        self.queries.responder.set_served(topics);
    }

    /// Adds a topic to those of [`Node::set_served_topics`], if it has any.
    pub(crate) fn add_served_topic(&mut self, topic: &Key) {
        if let Some(topics) = self.queries.responder.served_mut() {
            topics.insert(topic.clone());
        }
    }

    pub(crate) fn remove_served_topic(&mut self, topic: &Key) {
        if let Some(topics) = self.queries.responder.served_mut() {
            topics.remove(topic);
        }
    }

    /// Whether the queries of a topic are accepted.
    pub(crate) fn serves(&self, topic: &Key) -> bool {
        self.queries.responder.is_served(topic)
    }

    /// Sets the number of unanswered requests of this node to itself, for which a leave waits.
    pub(crate) fn set_own_requests(&mut self, unanswered: usize) {
        self.queries.responder.set_own_requests(unanswered);
    }

    /// The deadline of an incoming query. `None` if it was answered or given up.
    pub(crate) fn request_deadline(&self, token: AnswerToken) -> Option<Instant> {
        self.queries.responder.expiry(token)
    }

    /// Fails an incoming query whose answer is too large to be a [`Value`].
    pub(crate) fn fail_request(&mut self, token: AnswerToken) {
        self.on_oversized_answer(token);
        self.apply_effects();
    }

    /// Refuses an incoming query that no consumer will read.
    pub(crate) fn abandon_request(&mut self, token: AnswerToken) {
        if let Some(reply) = self.queries.responder.abandon(&self.env, token) {
            self.reply(reply);
            self.apply_effects();
        }
    }
}
