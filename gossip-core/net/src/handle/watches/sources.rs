//! The streams of events, members, queries and answers. Dropping one removes its state.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_core::Stream;
use gossip_core::hosting::HostedRequests;
use gossip_core::{AnswerToken, Command, CommandError, Event, Key, MemberSnapshot, QueryId, Value};

use super::blocking::{Blocking, iterable};
use super::current::Current;
use crate::api::items::{Answer, Query, QueryOutcome, SendError};
use crate::host::gate::Need;
use crate::host::state::Host;
use crate::host::waits::{Waiter, poll_item};

/// An independent consumer of a node's events, from `Handle::subscribe` or `Handle::broadcasts`.
///
/// It is a [`Stream`]. In blocking code, use a `for` loop or `into_iter()`. It does not keep the
/// node running, and ends when the node stops. Abandoning a wait for an item loses nothing.
#[derive(Debug)]
pub struct Subscription(pub(crate) Waiter);

impl Stream for Subscription {
    type Item = Event;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        poll_item(&self.0, cx.waker(), |state| {
            let event = state.router.next_event(self.0.id())?;
            if let Event::Query { token, .. } = &event {
                state.node.take_request(*token);
                state.request_turn();
            }
            Some(event)
        })
    }
}

iterable!(Subscription);

impl Drop for Subscription {
    fn drop(&mut self) {
        let id = self.0.id();
        self.0.host().clean_up(move |state| {
            state.router.unsubscribe(id);
        });
    }
}

/// The list of members, and then each change of it. See `Handle::watch_members_where`.
///
/// The lists share the members that have not changed. Only a member's status, address, generation
/// and attributes are kept up to date: read statistics such as `phi` from `Handle::members`.
///
/// It is a [`Stream`]. In blocking code, use a `for` loop or `into_iter()`. It does not keep the
/// node running, and ends when the node stops. Abandoning a wait for an item loses nothing.
#[derive(Debug)]
pub struct MemberWatch {
    pub(in crate::handle) waiter: Waiter,
    /// Whether the next list must wait until the node has found its cluster.
    pub(in crate::handle) is_held: bool,
}

impl MemberWatch {
    /// The current list, for any task or thread to read. It is empty until the watch has an item.
    #[must_use]
    pub fn into_current(self) -> Current<Vec<Arc<MemberSnapshot>>> {
        self.waiter.lock().member_views.repeat(self.waiter.id());
        self.waiter.wake_immediately();
        Current::of_latest(self.waiter.host().clone(), self, Vec::new())
    }
}

impl Blocking<MemberWatch> {
    /// As [`MemberWatch::into_current`].
    #[must_use]
    pub fn into_current(self) -> Current<Vec<Arc<MemberSnapshot>>> {
        self.into_stream().into_current()
    }
}

impl Stream for MemberWatch {
    type Item = Vec<Arc<MemberSnapshot>>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self { waiter, is_held } = self.get_mut();
        poll_item(waiter, cx.waker(), |state| {
            if *is_held && !state.gate.is_met(Need::Members) {
                return None;
            }
            *is_held = false;
            state.member_views.refresh(&state.node, &mut state.waiters);
            state.member_views.take(&state.node, waiter.id())
        })
    }
}

iterable!(MemberWatch);

impl Drop for MemberWatch {
    fn drop(&mut self) {
        let id = self.waiter.id();
        self.waiter.host().clean_up(move |state| {
            state.member_views.remove(id);
        });
    }
}

/// The incoming queries of one topic. See `Handle::queries`.
///
/// It is a [`Stream`]. In blocking code, use a `for` loop or `into_iter()`. It does not keep the
/// node running, and ends when the node stops. Abandoning a wait for an item loses nothing.
#[derive(Debug)]
pub struct Queries {
    pub(in crate::handle) waiter: Waiter,
    pub(in crate::handle) topic: Key,
}

impl Stream for Queries {
    type Item = Query;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Query>> {
        poll_item(&self.waiter, cx.waker(), |state| {
            let now = state.now();
            let (request, needs_turn) = state.node.poll_request(now, &self.topic)?;
            if needs_turn {
                state.request_turn();
            }
            Some(Query {
                from: request.from,
                token: request.token,
                topic: self.topic.clone(),
                payload: request.payload,
                deadline: state.clock_time(request.deadline)?,
            })
        })
    }
}

iterable!(Queries);

impl Drop for Queries {
    fn drop(&mut self) {
        let id = self.waiter.id();
        self.waiter.host().clean_up(move |state| {
            state.router.stop_serving(&mut state.node, id);
            state.request_turn();
        });
    }
}

/// The answers to a query, until it is done. See `Handle::query`.
///
/// It is a [`Stream`]. In blocking code, use a `for` loop or `into_iter()`. It does not keep the
/// node running, and ends when the node stops. Abandoning a wait for an item loses nothing.
#[derive(Debug)]
pub struct Answers {
    pub(in crate::handle) waiter: Waiter,
    pub(in crate::handle) query: QueryId,
    pub(in crate::handle) outcome: Option<Result<QueryOutcome, SendError>>,
}

impl Answers {
    /// How the query ended. `None` until the end of the answers has been reached, and also if there
    /// is an [`error`](Self::error).
    #[must_use]
    pub const fn outcome(&self) -> Option<&QueryOutcome> {
        match &self.outcome {
            Some(Ok(outcome)) => Some(outcome),
            _ => None,
        }
    }

    /// Why the answers have ended without an [`outcome`](Self::outcome). With
    /// [`SendError::NotReady`], the node did not find its cluster in time and sent no query. It may
    /// also have left before that, or have been shut down before the query was done.
    #[must_use]
    pub const fn error(&self) -> Option<&SendError> {
        match &self.outcome {
            Some(Err(error)) => Some(error),
            _ => None,
        }
    }
}

impl Stream for Answers {
    type Item = Answer;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Answer>> {
        let this = self.get_mut();
        this.waiter.check(cx.waker(), |state| {
            let has_ended = state.has_ended();
            let Some(open) = state.router.query(this.query) else {
                return Poll::Ready(None);
            };
            if let Some(answer) = open.answers.pop_front() {
                return Poll::Ready(Some(answer));
            }
            this.outcome = Some(match open.error.take() {
                Some(error) => Err(error),
                None if open.is_done => Ok(std::mem::take(&mut open.outcome)),
                None if has_ended => Err(CommandError::Stopped.into()),
                None => return Poll::Pending,
            });
            state.router.close_query(&mut state.node, this.query);
            Poll::Ready(None)
        })
    }
}

iterable!(Answers);

impl Drop for Answers {
    fn drop(&mut self) {
        let query = self.query;
        self.waiter.host().clean_up(move |state| {
            state.requests.held_queries.remove(&query);
            state.router.close_query(&mut state.node, query);
            state.request_turn();
        });
    }
}

/// `Handle` documents these operations.
impl Host {
    /// Sends an [encoded](crate::host::requests::reply) answer.
    pub(crate) fn send_reply(&self, token: AnswerToken, payload: Vec<u8>) -> Result<(), SendError> {
        match Value::new(payload) {
            Ok(payload) => Ok(self.command(Command::Answer { token, payload })?),
            Err(error) => {
                let mut state = self.lock();
                state.node.fail_request(token, error.0);
                state.request_turn();
                Err(error.into())
            }
        }
    }
}
