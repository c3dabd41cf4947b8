//! A query with one target and one answer.
//!
//! A request whose lane has no free slot waits here. The event loop starts it, so a caller that is
//! slow to poll delays no other.

use std::task::Poll;
use std::time::Duration;

use gossip_core::hosting::{HostedRequests, NoAnswer, RequestLane};
use gossip_core::{CommandError, Instant, Key, NodeId, QueryId, Status, Value};

use super::reply::decode;
use super::table::{NewRequest, Outcome, Probing};
use crate::api::items::{RequestError, SendError};
use crate::host::state::{Host, State};
use crate::host::waiters::{Interest, WaiterId};
use crate::host::waits::{Waiter, yield_on_error};

impl State {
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

    /// Starts the waiting requests whose lanes have a free slot.
    pub(crate) fn start_waiting_requests(&mut self, now: Instant) {
        if self.requests.waiting.is_empty() {
            return;
        }
        let mut waiting = std::mem::take(&mut self.requests.waiting);
        waiting.retain(|lane, queue| {
            while self.node.has_request_slot(lane)
                && let Some((caller, request)) = queue.take_next(now)
            {
                let started = if request.is_too_late(now) {
                    Err(RequestError::Busy)
                } else {
                    self.start(now, caller, request)
                };
                if let Err(error) = started {
                    self.complete(caller, Err(error));
                }
            }
            !queue.is_empty()
        });
        self.requests.waiting = waiting;
    }

    /// Starts a request whose lane has a free slot.
    fn start(
        &mut self,
        now: Instant,
        caller: WaiterId,
        request: NewRequest,
    ) -> Result<(), RequestError> {
        let id = QueryId(self.router.random_id(caller));
        let timeout = request.deadline - now;
        self.node
            .begin_request(now, id, request.to, request.topic, request.payload, timeout)
            .map_err(SendError::from)?;
        if request.probing == Probing::On {
            self.node.prepare_probes(id);
        }
        Ok(())
    }

    /// As [`HostedRequests::probe_request`].
    pub(crate) fn probe_request(&mut self, caller: WaiterId, quiet: Duration) -> Option<Instant> {
        let id = QueryId(self.router.random_id(caller));
        let now = self.now();
        let last = self.node.probe_request(now, id, quiet);
        self.request_turn();
        last
    }

    fn is_waiting_for_slot(&self, caller: WaiterId, lane: Option<&RequestLane>) -> bool {
        let queue = lane.and_then(|lane| self.requests.waiting.get(lane));
        queue.is_some_and(|it| it.contains(caller))
    }

    /// Removes a request whose caller no longer waits. `lane` is where it had to wait for a slot.
    fn cancel_request(&mut self, caller: WaiterId, lane: Option<&RequestLane>) {
        if self.requests.outcomes.remove(&caller).is_some() {
            return;
        }
        if let Some(lane) = lane
            && let Some(queue) = self.requests.waiting.get_mut(lane)
            && queue.remove(caller).is_some()
        {
            if queue.is_empty() {
                self.requests.waiting.remove(lane);
            }
            return;
        }
        let id = QueryId(self.router.random_id(caller));
        self.node.cancel_query(id);
        // The node has a notice to send, and a slot is free.
        self.request_turn();
    }
}

const fn request_error(reason: NoAnswer) -> RequestError {
    match reason {
        NoAnswer::NotUp => RequestError::NotUp,
        NoAnswer::Refused => RequestError::Refused,
        NoAnswer::Unsent => RequestError::Busy,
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
    /// Where it had to wait for a slot. The node does not time it out meanwhile.
    lane: Option<RequestLane>,
    is_done: bool,
}

impl<'a> RequestWait<'a> {
    fn begin(
        waiter: &'a Waiter,
        to: NodeId,
        topic: Key,
        payload: Value,
        timeout: Duration,
        probing: Probing,
    ) -> Result<Self, RequestError> {
        let mut state = waiter.lock();
        if !state.is_running() {
            return Err(SendError::from(CommandError::Stopped).into());
        }
        let now = state.now();
        state.update_wall_clock(now);
        let lane = state.node.request_lane(to, &topic, &payload);
        let request = NewRequest {
            to,
            topic,
            payload,
            began: now,
            deadline: now + timeout,
            probing,
        };
        let must_wait =
            state.requests.waiting.contains_key(&lane) || !state.node.has_request_slot(&lane);
        if must_wait {
            let checked = state
                .node
                .check_request(Some(to), &request.topic, &request.payload);
            checked.map_err(SendError::from)?;
            let queue = state.requests.waiting.entry(lane.clone()).or_default();
            queue.insert(now, waiter.id(), request);
        } else {
            state.start(now, waiter.id(), request)?;
            state.request_turn();
        }
        Ok(Self {
            waiter,
            to,
            lane: must_wait.then_some(lane),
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
            Poll::Ready(Err(
                if state.is_waiting_for_slot(caller, self.lane.as_ref()) {
                    SendError::from(CommandError::Stopped).into()
                } else {
                    RequestError::Interrupted(CommandError::Stopped)
                },
            ))
        };
        self.waiter.until(check).await
    }

    /// Ends a request whose timeout has elapsed, unless the node has it. One lock covers both steps,
    /// so that the event loop cannot send a request that is reported as not sent.
    fn give_up_on_slot(&mut self) -> bool {
        let mut state = self.waiter.lock();
        self.is_done = state.is_waiting_for_slot(self.waiter.id(), self.lane.as_ref());
        if self.is_done {
            state.cancel_request(self.waiter.id(), self.lane.as_ref());
        }
        self.is_done
    }
}

impl Drop for RequestWait<'_> {
    fn drop(&mut self) {
        if !self.is_done {
            let (id, lane) = (self.waiter.id(), self.lane.take());
            self.waiter
                .host()
                .clean_up(move |state| state.cancel_request(id, lane.as_ref()));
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
        let topic = Key::new(topic).map_err(SendError::from)?;
        let payload = Value::new(payload).map_err(SendError::from)?;
        let waited = self.wait_to_send(Some(to), timeout, |node| {
            node.check_request(Some(to), &topic, &payload)
        });
        let timeout = waited.await?;
        self.request_now(to, topic, payload, timeout).await
    }

    /// Like [`Host::try_request`], for a node that has found its cluster.
    ///
    /// # Errors
    /// The reason why there is no answer.
    pub(crate) async fn request_now(
        &self,
        to: NodeId,
        topic: Key,
        payload: Value,
        timeout: Duration,
    ) -> Result<Value, RequestError> {
        let waiter = Waiter::new(self, Interest::Item);
        self.request_as(&waiter, to, topic, payload, timeout, Probing::Off)
            .await
    }

    /// Like [`Host::request_now`], with a waiter by whose id the request can be probed.
    ///
    /// # Errors
    /// The reason why there is no answer.
    pub(crate) async fn request_as(
        &self,
        waiter: &Waiter,
        to: NodeId,
        topic: Key,
        payload: Value,
        timeout: Duration,
        probing: Probing,
    ) -> Result<Value, RequestError> {
        let mut wait = RequestWait::begin(waiter, to, topic, payload, timeout, probing)?;
        if wait.lane.is_some() {
            if let Some(outcome) = self.timeout(timeout, wait.outcome()).await {
                return decode(outcome?);
            }
            if wait.give_up_on_slot() {
                return Err(RequestError::Busy);
            }
        }
        decode(wait.outcome().await?)
    }
}
