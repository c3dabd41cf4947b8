//! A query with one target and one answer.
//!
//! A request beyond the open ones of its target waits here for a slot. The event loop starts it,
//! so a caller that is slow to poll delays no other.
//!
//! The protocol never queries the node itself, so the host keeps such requests. They reach the
//! application as the same event, and their answers arrive as the same command.

use std::task::Poll;
use std::time::Duration;

use gossip_core::hosting::{HostedEvents, HostedRequests, NoAnswer};
use gossip_core::{
    AnswerToken, Command, CommandError, Event, Instant, Key, MAX_QUERIES, NodeId, QueryId,
    Standing, Status, Value,
};

use super::reply::decode;
use super::table::{NewRequest, Outcome, take_next};
use crate::api::items::{Query, RequestError, SendError};
use crate::host::state::{Host, State};
use crate::host::waiters::{Interest, WaiterId};
use crate::host::waits::{Waiter, yield_on_error};

impl State {
    /// Takes the oldest query of a topic whose requester still waits, and discards those before it.
    pub(crate) fn next_query(&mut self, topic: &Key) -> Option<Query> {
        let now = self.now();
        loop {
            let query = self.router.next_query(topic)?;
            let deadline = if query.from == self.node.id() {
                let own = self.requests.own.get(&query.token);
                own.map(|(_, deadline)| *deadline)
            } else {
                self.node.request_deadline(query.token)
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
    pub(crate) fn answer_own(
        &mut self,
        token: AnswerToken,
        payload: Value,
    ) -> Result<(), CommandError> {
        // The node checks the answer like any other, and then finds that it has no such request.
        let answer = payload.clone();
        match self.command(Command::Answer { token, payload }) {
            Err(CommandError::QuestionOver) => self.end_own(token, Ok(answer)),
            Err(
                error @ (CommandError::PayloadTooLarge { .. } | CommandError::EntryTooLarge { .. }),
            ) => {
                self.on_oversized_answer(token);
                Err(error)
            }
            result => result,
        }
    }

    /// Fails an incoming request, because the application's answer is too large.
    pub(crate) fn on_oversized_answer(&mut self, token: AnswerToken) {
        if self.node.is_own_token(token) {
            // The request may have ended already.
            let _ = self.end_own(token, Err(RequestError::AnswerTooLarge));
        } else {
            self.node.fail_request(token);
        }
        self.request_turn();
    }

    /// Refuses an incoming request that no consumer will read.
    pub(crate) fn abandon_request(&mut self, token: AnswerToken) {
        if self.node.is_own_token(token) {
            // The request may have ended already.
            let _ = self.end_own(token, Err(RequestError::Refused));
        } else {
            self.node.abandon_request(token);
        }
    }

    fn end_own(&mut self, token: AnswerToken, outcome: Outcome) -> Result<(), CommandError> {
        let own = self.requests.own.remove(&token);
        let (caller, _) = own.ok_or(CommandError::QuestionOver)?;
        self.node.set_own_requests(self.requests.own.len());
        self.complete(caller, outcome);
        Ok(())
    }

    fn complete(&mut self, caller: WaiterId, outcome: Outcome) {
        self.requests.outcomes.insert(caller, outcome);
        self.waiters.wake_one(caller);
    }

    /// Passes the results of finished requests to their callers.
    pub(crate) fn route_request_results(&mut self) {
        while self.node.has_request_result()
            && let Some((id, result)) = self.node.poll_request_result()
        {
            let caller = self.router.consumer_of(id.0);
            self.complete(caller, result.map_err(request_error));
        }
    }

    /// Starts the waiting requests whose targets have a free slot.
    pub(crate) fn start_waiting_requests(&mut self, now: Instant) {
        if self.requests.waiting.is_empty() {
            return;
        }
        let mut waiting = std::mem::take(&mut self.requests.waiting);
        waiting.retain(|to, queue| {
            while self.has_slot(*to)
                && let Some((caller, request)) = take_next(now, queue)
            {
                let started = if request.deadline <= now {
                    Err(RequestError::Busy)
                } else {
                    self.start(now, caller, *to, request)
                };
                if let Err(error) = started {
                    self.complete(caller, Err(error));
                }
            }
            !queue.is_empty()
        });
        self.requests.waiting = waiting;
    }

    /// Wakes the event loop if a request may be waiting for a slot that was just freed.
    pub(crate) fn on_slot_freed(&mut self) {
        if !self.requests.waiting.is_empty() {
            self.request_turn();
        }
    }

    fn has_slot(&self, to: NodeId) -> bool {
        if to == self.node.id() {
            self.requests.own.len() < MAX_QUERIES
        } else {
            self.node.has_request_slot(to)
        }
    }

    /// Starts a request whose target has a free slot.
    fn start(
        &mut self,
        now: Instant,
        caller: WaiterId,
        to: NodeId,
        request: NewRequest,
    ) -> Result<(), RequestError> {
        let (topic, payload) = (request.topic, request.payload);
        (self.node.check_request(&topic, &payload)).map_err(SendError::from)?;
        if to != self.node.id() {
            let id = QueryId(self.router.random_id(caller));
            let timeout = request.deadline - now;
            let begun = self
                .node
                .begin_request(now, id, to, topic, payload, timeout);
            return Ok(begun.map_err(SendError::from)?);
        }
        if self.node.standing() == Standing::Leaving {
            return Err(RequestError::NotUp);
        }
        if !self.node.serves(&topic) {
            return Err(RequestError::Refused);
        }
        let token = self.own_token(caller);
        self.requests.own.insert(token, (caller, request.deadline));
        self.node.set_own_requests(self.requests.own.len());
        self.node.emit_event(Event::Query {
            from: to,
            token,
            name: topic,
            payload,
        });
        Ok(())
    }

    fn own_token(&self, caller: WaiterId) -> AnswerToken {
        self.node.own_token(self.router.random_id(caller))
    }

    fn is_waiting_for_slot(&self, caller: WaiterId, to: NodeId) -> bool {
        let queue = self.requests.waiting.get(&to);
        queue.is_some_and(|it| it.contains_key(&caller))
    }

    /// Removes a request whose caller no longer waits.
    fn cancel_request(&mut self, caller: WaiterId, to: NodeId) {
        if self.requests.outcomes.remove(&caller).is_some() {
            return;
        }
        if let Some(queue) = self.requests.waiting.get_mut(&to)
            && queue.remove(&caller).is_some()
        {
            if queue.is_empty() {
                self.requests.waiting.remove(&to);
            }
            return;
        }
        if to == self.node.id() {
            let token = self.own_token(caller);
            self.requests.own.remove(&token);
            self.node.set_own_requests(self.requests.own.len());
        } else {
            let id = QueryId(self.router.random_id(caller));
            self.node.cancel_query(id);
        }
        self.on_slot_freed();
    }
}

const fn request_error(reason: NoAnswer) -> RequestError {
    match reason {
        NoAnswer::NotUp => RequestError::NotUp,
        NoAnswer::Refused => RequestError::Refused,
        NoAnswer::TimedOut => RequestError::TimedOut,
        NoAnswer::MemberLost => RequestError::MemberLost,
        NoAnswer::AnswerTooLarge => RequestError::AnswerTooLarge,
        NoAnswer::AnswerLost => RequestError::AnswerLost,
        NoAnswer::Left => RequestError::Interrupted(CommandError::Left),
    }
}

/// A request that has been accepted. Dropping this before its outcome cancels it.
struct RequestWait<'a> {
    waiter: &'a Waiter,
    to: NodeId,
    /// Whether the node times it out. It does not while the request is kept by the host.
    is_in_node: bool,
    is_done: bool,
}

impl<'a> RequestWait<'a> {
    fn begin(
        waiter: &'a Waiter,
        to: NodeId,
        topic: Key,
        payload: Value,
        timeout: Duration,
    ) -> Result<Self, RequestError> {
        let mut state = waiter.lock();
        if !state.is_running() {
            return Err(SendError::from(CommandError::Stopped).into());
        }
        let now = state.now();
        state.update_wall_clock(now);
        let request = NewRequest {
            topic,
            payload,
            began: now,
            deadline: now + timeout,
        };
        let must_wait = state.requests.waiting.contains_key(&to) || !state.has_slot(to);
        if must_wait {
            let checked = state.node.check_request(&request.topic, &request.payload);
            checked.map_err(SendError::from)?;
            let queue = state.requests.waiting.entry(to).or_default();
            queue.insert(waiter.id(), request);
        } else {
            state.start(now, waiter.id(), to, request)?;
            state.request_turn();
        }
        Ok(Self {
            waiter,
            to,
            is_in_node: !must_wait && to != state.node.id(),
            is_done: false,
        })
    }

    async fn outcome(&mut self) -> Outcome {
        let (caller, to) = (self.waiter.id(), self.to);
        let check = |state: &mut State| {
            if let Some(mut outcome) = state.requests.outcomes.remove(&caller) {
                if outcome == Err(RequestError::Refused) && is_leaving(state, to) {
                    outcome = Err(RequestError::NotUp);
                }
                self.is_done = true;
                return Poll::Ready(outcome);
            }
            if !state.has_ended() {
                return Poll::Pending;
            }
            Poll::Ready(Err(if state.is_waiting_for_slot(caller, to) {
                SendError::from(CommandError::Stopped).into()
            } else {
                RequestError::Interrupted(CommandError::Stopped)
            }))
        };
        self.waiter.until(check).await
    }

    /// Ends a request whose timeout has elapsed. One lock covers both steps, so that the event loop
    /// cannot send a request that is reported as not sent.
    fn time_out(&mut self) -> RequestError {
        let mut state = self.waiter.lock();
        let is_unsent = state.is_waiting_for_slot(self.waiter.id(), self.to);
        state.cancel_request(self.waiter.id(), self.to);
        self.is_done = true;
        if is_unsent {
            RequestError::Busy
        } else {
            RequestError::TimedOut
        }
    }
}

impl Drop for RequestWait<'_> {
    fn drop(&mut self) {
        if !self.is_done {
            self.waiter.lock().cancel_request(self.waiter.id(), self.to);
        }
    }
}

fn is_leaving(state: &State, id: NodeId) -> bool {
    let status = state.node.member(id).map(|member| member.status());
    matches!(status, Some(Status::Leaving | Status::Left))
}

impl Host {
    /// Runs `request`, counts its outcome in `gossip_requests_total`, and yields once if it has
    /// failed. An operation that adds errors of its own to a request runs in here as a
    /// whole, so that it is counted once and as its caller sees it.
    ///
    /// # Errors
    /// The error of `request`.
    pub(crate) async fn counted_request<T>(
        &self,
        request: impl Future<Output = Result<T, RequestError>>,
    ) -> Result<T, RequestError> {
        let result = self.request_counts.count(request).await;
        yield_on_error(result).await
    }

    /// Like `Handle::request`, but it is not counted, and can fail without yielding.
    ///
    /// # Errors
    /// The reason why there is no answer.
    pub(crate) async fn try_request(
        &self,
        to: NodeId,
        topic: &str,
        payload: Vec<u8>,
        timeout: Duration,
    ) -> Result<Value, RequestError> {
        let timeout = self
            .wait_to_send(Some(to), topic, &payload, timeout)
            .await?;
        let topic = Key::new(topic).map_err(SendError::from)?;
        let payload = Value::new(payload).map_err(SendError::from)?;
        let waiter = Waiter::new(self, Interest::Item);
        let mut wait = RequestWait::begin(&waiter, to, topic, payload, timeout)?;
        if wait.is_in_node {
            return decode(wait.outcome().await?);
        }
        let outcome = self.timeout(timeout, wait.outcome()).await;
        decode(outcome.unwrap_or_else(|| Err(wait.time_out()))?)
    }
}
