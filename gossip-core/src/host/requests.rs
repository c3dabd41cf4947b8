//! A query with one target and one answer.
//!
//! The protocol never queries the node itself, so the host keeps such requests. They reach the
//! application as the same event, and their answers arrive as the same command.

use alloc::vec;
use alloc::vec::Vec;
use core::future::poll_fn;
use core::task::Poll;
use core::time::Duration;

use super::sources::Source;
use super::state::{Host, OwnRequest, State};
use super::waiters::Interest;
use super::waits::{Waiter, yield_on_error};
use crate::adapter::items::{Query, RequestError, SendError};
use crate::api::command::{Command, CommandError};
use crate::api::event::Event;
use crate::base::identity::NodeId;
use crate::base::key_value::{Key, Value};
use crate::base::query_id::{AnswerToken, MAX_QUERIES, MAX_QUERY_TIMEOUT, Targets, Ticket};
use crate::base::time::Instant;
use crate::node::{Node, Standing, Status};

impl State {
    /// Takes the oldest query of a topic whose requester still waits, and discards those before it.
    pub(super) fn next_query(&mut self, topic: &Key) -> Option<Query> {
        let now = self.now();
        loop {
            let query = self.router.next_query(topic)?;
            let deadline = match query.from == self.node.id() {
                true => self
                    .own_requests
                    .get(&query.token.ticket)
                    .map(|it| it.deadline),
                false => self.node.request_deadline(query.token),
            };
            if let Some(deadline) = deadline
                .filter(|it| now < *it)
                .and_then(|it| self.clock_time(it))
            {
                return Some(Query {
                    from: query.from,
                    token: query.token,
                    topic: query.topic,
                    payload: query.payload,
                    deadline,
                });
            }
        }
    }

    /// Applies an answer whose token names this node as the requester.
    pub(super) fn answer_own(
        &mut self,
        token: AnswerToken,
        payload: Value,
    ) -> Result<(), CommandError> {
        // The node checks the answer like any other, and then finds that it has no such request.
        let answer = payload.clone();
        match self.command(Command::Answer { token, payload }) {
            Err(CommandError::QuestionOver) => {}
            result => return result,
        }
        let request = self.own_requests.get_mut(&token.ticket);
        let request = request.filter(|request| request.answer.is_none());
        let request = request.ok_or(CommandError::QuestionOver)?;
        request.answer = Some(answer);
        self.waiters.wake_one(request.requester);
        self.count_own_requests();
        Ok(())
    }

    fn count_own_requests(&mut self) {
        let unanswered = self.own_requests.values().filter(|it| it.answer.is_none());
        let unanswered = unanswered.count();
        self.node.set_own_requests(unanswered);
    }
}

/// A request of a node to itself, which is closed when this is dropped.
struct OwnRequestWait {
    waiter: Waiter,
    ticket: Ticket,
}

impl OwnRequestWait {
    fn begin(
        host: &Host,
        topic: &str,
        payload: Vec<u8>,
        deadline: Instant,
    ) -> Result<Self, RequestError> {
        let name = Key::new(topic).map_err(SendError::from)?;
        let payload = Value::new(payload).map_err(SendError::from)?;
        let waiter = Waiter::new(host, Interest::Item);
        let mut state = host.lock();
        if state.node.standing() == Standing::Leaving {
            return Err(RequestError::NotUp);
        }
        if (state.router.served_topics()).is_some_and(|topics| !topics.contains(&name)) {
            return Err(RequestError::Refused);
        }
        if state.own_requests.len() >= MAX_QUERIES {
            return Err(SendError::from(CommandError::TooManyQueries).into());
        }
        let (from, requester) = (state.node.id(), waiter.id());
        let [a, b, c, d, e, f, ..] = state.router.random_id(requester).to_le_bytes();
        let (ticket, answer) = (Ticket([a, b, c, d, e, f]), None);
        (state.own_requests).insert(
            ticket,
            OwnRequest {
                requester,
                deadline,
                answer,
            },
        );
        state.count_own_requests();
        state.node.emit_event(Event::Query {
            from,
            token: AnswerToken {
                asker: from,
                ticket,
            },
            name,
            payload,
        });
        state.request_turn();
        Ok(Self { waiter, ticket })
    }

    async fn answer(&self) -> Value {
        let check = |state: &mut State| {
            let request = state.own_requests.get(&self.ticket);
            let answer = request.and_then(|request| request.answer.clone());
            answer.map_or(Poll::Pending, Poll::Ready)
        };
        self.waiter.until(check).await
    }
}

impl Drop for OwnRequestWait {
    fn drop(&mut self) {
        let mut state = self.waiter.lock();
        state.own_requests.remove(&self.ticket);
        state.count_own_requests();
    }
}

impl Host {
    /// Sends a request to one member, which may be this node, and waits for the answer.
    ///
    /// # Errors
    /// The reason why there is no answer.
    pub async fn request(
        &self,
        to: NodeId,
        topic: &str,
        payload: Vec<u8>,
        timeout: Duration,
    ) -> Result<Value, RequestError> {
        yield_on_error(self.try_request(to, topic, payload, timeout).await).await
    }

    async fn try_request(
        &self,
        to: NodeId,
        topic: &str,
        payload: Vec<u8>,
        timeout: Duration,
    ) -> Result<Value, RequestError> {
        let timeout = timeout.min(MAX_QUERY_TIMEOUT);
        let deadline = self.now() + timeout;
        let own_payload = (to == self.read_map(Node::id)).then(|| payload.clone());
        // A query to the node itself ends at once, but it applies the same limits.
        let mut answers = self.query(Targets::Members(vec![to]), topic, payload, timeout)?;
        let answer = if let Some(payload) = own_payload {
            let wait = OwnRequestWait::begin(self, topic, payload, deadline)?;
            (self.timeout(timeout, wait.answer())).await
        } else {
            poll_fn(|cx| answers.poll_next(Some(cx.waker())))
                .await
                .map(|answer| answer.payload)
        };
        answer.ok_or_else(|| {
            let state = self.lock();
            let status = state.node.member(to).map(|member| member.status());
            let is_leaving = matches!(state.node.standing(), Standing::Leaving | Standing::Left);
            match status {
                _ if (answers.outcome()).is_some_and(|it| !it.overloaded.is_empty()) => {
                    match status {
                        Some(Status::Leaving | Status::Left) => RequestError::NotUp,
                        _ => RequestError::Refused,
                    }
                }
                _ if !state.is_running() => SendError::from(CommandError::Stopped).into(),
                // Only the end of draining ends the wait for a healthy member early.
                Some(Status::Up | Status::Suspect) if is_leaving && state.now() < deadline => {
                    SendError::from(CommandError::Left).into()
                }
                Some(Status::Up | Status::Suspect) => RequestError::TimedOut,
                _ if to == state.node.id() => RequestError::TimedOut,
                _ => RequestError::NotUp,
            }
        })
    }
}
