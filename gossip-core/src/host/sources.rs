//! The consumers behind the adapters' iterators and streams. Dropping one removes its state.

use alloc::vec::Vec;
use core::task::{Poll, Waker};
use core::time::Duration;

use super::state::{Host, State};
use super::waiters::Interest;
use super::waits::Waiter;
use crate::adapter::items::{Answer, MemberFilter, Query, QueryOutcome, SendError};
use crate::api::command::Command;
use crate::api::event::Event;
use crate::base::key_value::{Key, KeyError, Value};
use crate::base::query_id::{AnswerToken, QueryId, Targets};
use crate::node::MemberSnapshot;

/// A sequence of items from a node. It does not keep the node running.
pub trait Source {
    /// The type of the items.
    type Item;

    /// Polls for the next item. `None` means that there will be no more. If it returns `Pending`,
    /// `waker` is woken when there may be an item.
    fn poll_next(&mut self, waker: Option<&Waker>) -> Poll<Option<Self::Item>>;
}

/// Returns the item that `take` finds, or the end if there is none and the node has ended.
pub(super) fn poll_item<T>(
    waiter: &Waiter,
    waker: Option<&Waker>,
    take: impl FnOnce(&mut State) -> Option<T>,
) -> Poll<Option<T>> {
    let item = waiter.check(waker, |state| match take(state) {
        None if !state.has_ended() => Poll::Pending,
        item => Poll::Ready(item),
    });
    if matches!(item, Poll::Ready(None)) {
        // A stream that has ended keeps saying so.
        waiter.slice().end();
    }
    item
}

/// The source of a `Subscription`.
#[derive(Debug)]
pub struct EventSource(Waiter);

impl Source for EventSource {
    type Item = Event;

    fn poll_next(&mut self, waker: Option<&Waker>) -> Poll<Option<Event>> {
        poll_item(&self.0, waker, |state| state.router.next_event(self.0.id()))
    }
}

impl Drop for EventSource {
    fn drop(&mut self) {
        self.0.lock().router.unsubscribe(self.0.id());
    }
}

/// The source of a `MemberWatch`.
#[derive(Debug)]
pub struct MemberSource(Waiter);

impl Source for MemberSource {
    type Item = Vec<MemberSnapshot>;

    fn poll_next(&mut self, waker: Option<&Waker>) -> Poll<Option<Self::Item>> {
        poll_item(&self.0, waker, |state| {
            state.member_views.refresh(&state.node, &mut state.waiters);
            state.member_views.take(&state.node, self.0.id())
        })
    }
}

impl Drop for MemberSource {
    fn drop(&mut self) {
        self.0.lock().member_views.remove(self.0.id());
    }
}

/// The source of `Queries`.
#[derive(Debug)]
pub struct QuerySource {
    waiter: Waiter,
    topic: Key,
}

impl Source for QuerySource {
    type Item = Query;

    fn poll_next(&mut self, waker: Option<&Waker>) -> Poll<Option<Query>> {
        poll_item(&self.waiter, waker, |state| state.next_query(&self.topic))
    }
}

impl Drop for QuerySource {
    fn drop(&mut self) {
        let state = &mut *self.waiter.lock();
        let id = self.waiter.id();
        for token in state.router.stop_serving(&mut state.node, &self.topic, id) {
            state.abandon_request(token);
        }
        state.request_turn();
    }
}

/// The source of `Answers`.
#[derive(Debug)]
pub struct AnswerSource {
    waiter: Waiter,
    query: QueryId,
    outcome: Option<QueryOutcome>,
}

impl AnswerSource {
    /// How the query ended, once all its answers have been taken.
    #[must_use]
    pub const fn outcome(&self) -> Option<&QueryOutcome> {
        self.outcome.as_ref()
    }
}

impl Source for AnswerSource {
    type Item = Answer;

    fn poll_next(&mut self, waker: Option<&Waker>) -> Poll<Option<Answer>> {
        self.waiter.check(waker, |state| {
            let has_ended = state.has_ended();
            let Some(open) = state.router.query(self.query) else {
                return Poll::Ready(None);
            };
            let answer = open.answers.pop_front();
            if answer.is_none() && !open.is_done && !has_ended {
                return Poll::Pending;
            }
            if answer.is_none() {
                self.outcome = open.is_done.then(|| core::mem::take(&mut open.outcome));
                state.router.close_query(&mut state.node, self.query);
            }
            Poll::Ready(answer)
        })
    }
}

impl Drop for AnswerSource {
    fn drop(&mut self) {
        let state = &mut *self.waiter.lock();
        state.router.close_query(&mut state.node, self.query);
        state.on_slot_freed();
    }
}

/// [`handle_methods`](crate::handle_methods) documents these operations.
impl Host {
    /// Adds an event consumer.
    #[must_use]
    pub fn subscribe(&self) -> EventSource {
        let waiter = Waiter::new(self, Interest::Item);
        let state = &mut *self.lock();
        state.router.subscribe(&mut state.node, waiter.id());
        EventSource(waiter)
    }

    /// Adds a consumer of the broadcasts of one topic.
    ///
    /// # Errors
    /// The topic is not a valid key.
    pub fn broadcasts(&self, topic: &str) -> Result<EventSource, KeyError> {
        let topic = Key::parse_short(topic)?;
        let waiter = Waiter::new(self, Interest::Item);
        let state = &mut *self.lock();
        (state.router).subscribe_to_broadcasts(&mut state.node, waiter.id(), topic);
        Ok(EventSource(waiter))
    }

    /// Adds a membership watch.
    #[must_use]
    pub fn watch_members(&self, filter: MemberFilter) -> MemberSource {
        let waiter = Waiter::new(self, Interest::Item);
        let state = &mut *self.lock();
        (state.member_views).add(&state.node, waiter.id(), filter, &mut state.waiters);
        MemberSource(waiter)
    }

    /// Adds a server for the queries of a topic.
    ///
    /// # Errors
    /// The topic is not a valid key.
    pub fn queries(&self, topic: &str) -> Result<QuerySource, KeyError> {
        let topic = Key::parse_short(topic)?;
        let waiter = Waiter::new(self, Interest::Item);
        let state = &mut *self.lock();
        (state.router).serve(&mut state.node, topic.clone(), waiter.id());
        Ok(QuerySource { waiter, topic })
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
    ) -> Result<AnswerSource, SendError> {
        let (name, payload) = (Key::new(topic)?, Value::new(payload)?);
        let waiter = Waiter::new(self, Interest::Item);
        let id = QueryId(self.lock().router.random_id(waiter.id()));
        // Declared before the guard, because dropping it after an error takes the lock.
        let source = AnswerSource {
            waiter,
            query: id,
            outcome: None,
        };
        let state = &mut *self.lock();
        (state.router).open_query(&mut state.node, id, source.waiter.id());
        state.command(Command::Query {
            id,
            targets,
            name,
            payload,
            timeout,
        })?;
        Ok(source)
    }

    /// Answers a query.
    ///
    /// # Errors
    /// The payload is too large, or the node refuses the command.
    pub fn answer(&self, token: AnswerToken, payload: Vec<u8>) -> Result<(), SendError> {
        match Value::new(payload) {
            Ok(payload) => Ok(self.command(Command::Answer { token, payload })?),
            Err(error) => {
                self.lock().on_oversized_answer(token);
                Err(error.into())
            }
        }
    }
}
