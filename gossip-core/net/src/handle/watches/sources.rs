//! The streams of events, members, queries and answers. Dropping one removes its state.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_core::Stream;
use gossip_core::hosting::{HostedRequests, parse_topic};
use gossip_core::{Command, CommandError, Event, Key, KeyError, Value, AnswerToken, QueryId, Targets, MemberSnapshot};
use gossip_core::hosting::MAX_QUERY_TIMEOUT;

use super::blocking::{Blocking, iterable};
use super::current::Current;
use crate::host::gate::Need;
use crate::host::member_views::Selection;
use crate::host::requests::reply::encode_value;
use crate::host::requests::table::HeldQuery;
use crate::host::state::{Host, State};
use crate::host::waiters::Interest;
use crate::host::waits::{Waiter, poll_item};
use crate::api::items::{Answer, MemberFilter, Query, QueryOutcome, SendError};




/// An independent consumer of a node's events, from `Handle::subscribe` or `Handle::broadcasts`.
///
/// It is a [`Stream`]. In blocking code, use a `for` loop or `into_iter()`. It does not keep the
/// node running, and ends when the node stops. Abandoning a wait for an item loses nothing.
#[derive(Debug)]
pub struct Subscription(Waiter);

impl Stream for Subscription {
    type Item = Event;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        poll_item(&self.0, cx.waker(), |state| {
            state.router.next_event(self.0.id())
        })
    }
}

iterable!(Subscription);

impl Drop for Subscription {
    fn drop(&mut self) {
        self.0.lock().router.unsubscribe(self.0.id());
    }
}

/// The list of members, and then each change of it. See `Handle::watch_members_where`.
///
/// It is a [`Stream`]. In blocking code, use a `for` loop or `into_iter()`. It does not keep the
/// node running, and ends when the node stops. Abandoning a wait for an item loses nothing.
#[derive(Debug)]
pub struct MemberWatch {
    waiter: Waiter,
    /// Whether the next list must wait until the node has found its cluster.
    is_held: bool,
}

impl MemberWatch {
    /// The current list, for any task or thread to read. It is empty until the watch has an item.
    #[must_use]
    pub fn into_current(self) -> Current<Vec<MemberSnapshot>> {
        self.waiter.lock().member_views.repeat(self.waiter.id());
        self.waiter.wake_immediately();
        Current::of_latest(self, Vec::new())
    }
}

impl Blocking<MemberWatch> {
    /// As [`MemberWatch::into_current`].
    #[must_use]
    pub fn into_current(self) -> Current<Vec<MemberSnapshot>> {
        self.into_stream().into_current()
    }
}

impl Stream for MemberWatch {
    type Item = Vec<MemberSnapshot>;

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
        self.waiter.lock().member_views.remove(self.waiter.id());
    }
}

/// The incoming queries of one topic. See `Handle::queries`.
///
/// It is a [`Stream`]. In blocking code, use a `for` loop or `into_iter()`. It does not keep the
/// node running, and ends when the node stops. Abandoning a wait for an item loses nothing.
#[derive(Debug)]
pub struct Queries {
    waiter: Waiter,
    topic: Key,
}

impl Stream for Queries {
    type Item = Query;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Query>> {
        poll_item(&self.waiter, cx.waker(), |state| {
            state.next_query(&self.topic)
        })
    }
}

iterable!(Queries);

impl Drop for Queries {
    fn drop(&mut self) {
        let state = &mut *self.waiter.lock();
        let id = self.waiter.id();
        for token in state.router.stop_serving(&mut state.node, &self.topic, id) {
            state.abandon_request(token);
        }
        state.request_turn();
    }
}

/// The answers to a query, until it is done. See `Handle::query`.
///
/// It is a [`Stream`]. In blocking code, use a `for` loop or `into_iter()`. It does not keep the
/// node running, and ends when the node stops. Abandoning a wait for an item loses nothing.
#[derive(Debug)]
pub struct Answers {
    waiter: Waiter,
    query: QueryId,
    outcome: Option<Result<QueryOutcome, SendError>>,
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
        let state = &mut *self.waiter.lock();
        state.requests.held_queries.remove(&self.query);
        state.router.close_query(&mut state.node, self.query);
        state.on_slot_freed();
    }
}

/// `Handle` documents these operations.
impl Host {
    /// Adds an event consumer.
    #[must_use]
    pub fn subscribe(&self) -> Subscription {
        let waiter = Waiter::new(self, Interest::Item);
        let state = &mut *self.lock();
        state.router.subscribe(&mut state.node, waiter.id(), None);
        Subscription(waiter)
    }

    /// Adds a consumer of the broadcasts of one topic.
    ///
    /// # Errors
    /// The topic is not a valid key.
    pub fn broadcasts(&self, topic: &str) -> Result<Subscription, KeyError> {
        let topic = parse_topic(topic)?;
        let waiter = Waiter::new(self, Interest::Item);
        let state = &mut *self.lock();
        state
            .router
            .subscribe(&mut state.node, waiter.id(), Some(topic));
        Ok(Subscription(waiter))
    }

    /// Adds a membership watch.
    #[must_use]
    pub fn watch_members(&self, filter: MemberFilter) -> MemberWatch {
        let waiter = Waiter::new(self, Interest::Item);
        let is_held = filter.is_up_only();
        let state = &mut *self.lock();
        (state.member_views).add(
            &state.node,
            waiter.id(),
            Selection::Members(filter),
            &mut state.waiters,
        );
        MemberWatch { waiter, is_held }
    }

    /// Adds a server for the queries of a topic.
    ///
    /// # Errors
    /// The topic is not a valid key.
    pub fn queries(&self, topic: &str) -> Result<Queries, KeyError> {
        let topic = parse_topic(topic)?;
        let waiter = Waiter::new(self, Interest::Item);
        let state = &mut *self.lock();
        (state.router).serve(&mut state.node, topic.clone(), waiter.id());
        Ok(Queries { waiter, topic })
    }

    /// Starts a query.
    ///
    /// # Errors
    /// An argument is invalid, or the node refuses the command.
    pub fn query(
        &self,
        targets: Targets,
        topic: &str,
        payload: Vec<u8>,
        timeout: Duration,
    ) -> Result<Answers, SendError> {
        let (topic, payload) = (Key::new(topic)?, Value::new(payload)?);
        let waiter = Waiter::new(self, Interest::Item);
        let id = QueryId(self.lock().router.random_id(waiter.id()));
        // Declared before the guard, because dropping it after an error takes the lock.
        let source = Answers {
            waiter,
            query: id,
            outcome: None,
        };
        let state = &mut *self.lock();
        (state.router).open_query(&mut state.node, id, source.waiter.id());
        let query = HeldQuery {
            targets,
            topic,
            payload,
            deadline: state.now() + timeout.min(MAX_QUERY_TIMEOUT),
        };
        state.start_or_hold_query(id, query)?;
        Ok(source)
    }

    /// Answers a query.
    ///
    /// # Errors
    /// The payload is too large, or the node refuses the command.
    pub fn answer(&self, token: AnswerToken, payload: Vec<u8>) -> Result<(), SendError> {
        self.send_reply(token, encode_value(payload))
    }

    /// Sends an [encoded](crate::host::requests::reply) answer.
    pub(crate) fn send_reply(&self, token: AnswerToken, payload: Vec<u8>) -> Result<(), SendError> {
        match Value::new(payload) {
            Ok(payload) => Ok(self.command(Command::Answer { token, payload })?),
            Err(error) => {
                self.lock().on_oversized_answer(token);
                Err(error.into())
            }
        }
    }
}
