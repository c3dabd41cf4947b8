//! Outgoing and incoming requests.

use alloc::vec;
use core::net::SocketAddr;
use core::ops::RangeInclusive;
use core::time::Duration;

use crate::api::command::CommandError;
use crate::base::identity::NodeId;
use crate::base::key_value::{Key, Value};
use crate::base::query_id::{AnswerToken, QueryId, Targets};
use crate::base::time::Instant;
use crate::node::machine::Node;
use crate::protocol::query::{Budget, NewQuery, NoAnswer, Report, TakenRequest};

/// Identifies the requests that share their slots.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestLane(Budget);

/// Outgoing and incoming requests.
pub trait HostedRequests {
    /// Checks whether this node accepts a request to one member, apart from the limit on open ones.
    /// With `None`, the payload must fit a datagram.
    fn check_request(
        &self,
        to: Option<NodeId>,
        topic: &Key,
        payload: &Value,
    ) -> Result<(), CommandError>;

    /// The lane of a request.
    fn request_lane(&self, to: NodeId, topic: &Key, payload: &Value) -> RequestLane;

    /// Whether another request of this lane may begin.
    fn has_request_slot(&self, lane: &RequestLane) -> bool;

    /// Starts a query to one member, which may be this node. It emits no event, and
    /// [`Self::poll_request_result`] returns how it has ended.
    fn begin_request(
        &mut self,
        now: Instant,
        id: QueryId,
        to: NodeId,
        topic: Key,
        payload: Value,
        timeout: Duration,
    ) -> Result<(), CommandError>;

    /// Sets whether the transmissions of requests wait. A host holds them until it has read its
    /// socket, which may show that their target has left. Unsent ones are safe to retry.
    fn hold_requests(&mut self, holds: bool);

    /// Whether [`Self::poll_request_result`] has a result.
    fn has_request_result(&self) -> bool;

    /// Takes the result of a request that has ended.
    fn poll_request_result(&mut self) -> Option<(QueryId, Result<Value, NoAnswer>)>;

    /// Says that a request which has just begun will be [probed](Self::probe_request).
    fn prepare_probes(&mut self, id: QueryId);

    /// When the target of an open request last showed that it runs, if it has taken that request or
    /// is receiving it. It asks the target again once nothing has happened for `quiet`.
    fn probe_request(&mut self, now: Instant, id: QueryId, quiet: Duration) -> Option<Instant>;

    /// Ends an open query without an event or a result.
    fn cancel_query(&mut self, id: QueryId);

    /// As [`Node::handle_datagram`], for a datagram that has waited in the socket for a time
    /// within `queue_time`.
    fn handle_queued_datagram(
        &mut self,
        now: Instant,
        queue_time: RangeInclusive<Duration>,
        from: SocketAddr,
        datagram: &[u8],
    );

    /// Sets whether the requests of unclaimed topics become events. If not, they are refused.
    fn set_request_events(&mut self, is_enabled: bool);

    /// Gives the requests of a topic their own queue.
    fn claim_requests(&mut self, topic: &Key);

    /// Ends the claim on a topic, whose unread requests become events or are refused.
    fn release_requests(&mut self, topic: &Key);

    /// Keeps the requests of a topic from becoming events for a minute.
    fn withdraw_topic(&mut self, now: Instant, topic: Key);

    /// Whether [`Self::pop_due_requests`] has a topic.
    fn has_due_requests(&self) -> bool;

    /// Takes a claimed topic that may have a request for its consumers.
    fn pop_due_requests(&mut self) -> Option<Key>;

    /// Takes the next request of a claimed topic. Also returns whether that has left a receipt to
    /// send, or has freed a slot.
    fn poll_request(&mut self, now: Instant, topic: &Key) -> Option<(TakenRequest, bool)>;

    /// Records that the application has read the copy of a request's event.
    fn take_request(&mut self, token: AnswerToken);

    /// Fails an incoming query whose answer of `size` bytes is too large to be a [`Value`].
    fn fail_request(&mut self, token: AnswerToken, size: usize);
}

impl HostedRequests for Node {
    fn check_request(
        &self,
        to: Option<NodeId>,
        topic: &Key,
        payload: &Value,
    ) -> Result<(), CommandError> {
        if !self.local.accepts_commands() {
            return Err(CommandError::Left);
        }
        self.check_query(to, topic, payload)
    }

    fn request_lane(&self, to: NodeId, topic: &Key, payload: &Value) -> RequestLane {
        RequestLane(Budget::of_request(&self.env, to, topic, payload))
    }

    fn has_request_slot(&self, lane: &RequestLane) -> bool {
        self.queries.requester.has_slot(&lane.0)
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
        if !self.local.accepts_commands() {
            return Err(CommandError::Left);
        }
        self.advance(now);
        let result = self.begin_query(NewQuery {
            id,
            report: Report::Result,
            targets: &Targets::Members(vec![to]),
            path: self.path_to(Some(to), Some(&topic), &payload),
            name: topic,
            payload,
            timeout,
        });
        self.settle();
        self.apply_effects();
        result
    }

    fn hold_requests(&mut self, holds: bool) {
        self.outbox.hold_requests(holds);
    }

    fn has_request_result(&self) -> bool {
        self.queries.requester.has_result()
    }

    fn poll_request_result(&mut self) -> Option<(QueryId, Result<Value, NoAnswer>)> {
        self.queries.requester.poll_result()
    }

    fn prepare_probes(&mut self, id: QueryId) {
        self.queries.requester.prepare_probes(id);
    }

    fn probe_request(&mut self, now: Instant, id: QueryId, quiet: Duration) -> Option<Instant> {
        self.advance(now);
        let requester = &mut self.queries.requester;
        let last = requester.probe(&self.env, &self.members, &mut self.effects, id, quiet);
        self.settle();
        self.apply_effects();
        last
    }

    fn cancel_query(&mut self, id: QueryId) {
        self.queries.cancel(&self.env, &mut self.effects, id);
        self.apply_effects();
    }

    fn handle_queued_datagram(
        &mut self,
        now: Instant,
        queue_time: RangeInclusive<Duration>,
        from: SocketAddr,
        datagram: &[u8],
    ) {
        self.queries.queue_time = queue_time;
        self.handle_datagram(now, from, datagram);
        self.queries.queue_time = Duration::ZERO..=Duration::ZERO;
    }

    fn set_request_events(&mut self, is_enabled: bool) {
        self.queries.responder.topics.set_events(is_enabled);
    }

    fn claim_requests(&mut self, topic: &Key) {
        self.queries.responder.topics.claim(topic);
    }

    fn release_requests(&mut self, topic: &Key) {
        let responder = &mut self.queries.responder;
        for refusal in responder.release_topic(&self.env, &mut self.effects, topic) {
            self.reply(refusal);
        }
        self.apply_effects();
    }

    fn withdraw_topic(&mut self, now: Instant, topic: Key) {
        self.queries.responder.topics.withdraw(now, topic);
    }

    fn has_due_requests(&self) -> bool {
        self.queries.responder.topics.has_due()
    }

    fn pop_due_requests(&mut self) -> Option<Key> {
        self.queries.responder.topics.pop_due()
    }

    fn poll_request(&mut self, now: Instant, topic: &Key) -> Option<(TakenRequest, bool)> {
        let (request, receipt) = self.queries.responder.take(now, &self.env, topic)?;
        if let Some(receipt) = receipt {
            self.reply(receipt);
            self.apply_effects();
        }
        Some((request, receipt.is_some()))
    }

    fn take_request(&mut self, token: AnswerToken) {
        self.on_request_taken(token);
    }

    fn fail_request(&mut self, token: AnswerToken, size: usize) {
        self.on_oversized_answer(token, size);
        self.apply_effects();
    }
}
