//! Serving a topic: its requests, and the node's place in its ring.

use std::fmt::Display;
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use futures_core::Stream;
use gossip_core::hosting::{HostedRequests, OFFER_PREFIX};
use gossip_core::{AnswerToken, Key, MAX_KEY, NodeId, Value};

use super::load::{Load, Taken};
use crate::api::placement::offer_attribute;
use crate::api::write_error::WriteError;
use crate::handle::Handle;
use crate::handle::watches::blocking::iterable;
use crate::handle::watches::sources::Queries;
use crate::host::requests::reply::{encode_error, encode_value};
use crate::host::state::Host;
use crate::host::threads;
use crate::host::waiters::Interest;
use crate::host::waits::Waiter;

/// Decodes a request, or says why it is invalid.
type Decode<T> = fn(Value) -> Result<T, String>;

/// The requests of a topic that this node serves. See `Handle::serve`.
///
/// The node is in the topic's ring until this is dropped. Requests that are still unread then, or
/// that arrive later, are refused, so that their callers turn to the next owner.
///
/// It is a [`Stream`]. In blocking code, use a `for` loop or `into_iter()`. It does not keep the
/// node running, and ends when the node stops.
///
/// Under overload, it yields new requests first. Once most handlers finish too late, it also
/// limits how many run at once. The node refuses the others before their callers time out.
#[derive(Debug)]
#[must_use = "the node serves the topic only until this is dropped"]
pub struct Server<T = Value> {
    host: Host,
    topic: Key,
    attribute: Key,
    queries: Queries,
    decode: Decode<T>,
    handlers: Arc<Handlers>,
    /// Ends a wait for the handlers.
    timer: Option<Waiter>,
}

/// What a server shares with its requests: its load, and its waker while that is too high.
#[derive(Debug, Default)]
struct Handlers(Mutex<(Load, Option<Waker>)>);

impl Handlers {
    fn lock(&self) -> MutexGuard<'_, (Load, Option<Waker>)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Server<T> {
    /// [`Handle::set_weight`] for this server's topic.
    ///
    /// # Errors
    /// [`WriteError`] if the node is leaving or has stopped, or its attributes are full.
    pub fn set_weight(&self, weight: u8) -> Result<(), WriteError> {
        self.host.lock().set_offer_weight(&self.attribute, weight)
    }

    /// Waits until the handlers can take another request.
    fn poll_capacity(&mut self, waker: &Waker) -> Poll<()> {
        loop {
            self.timer = None;
            if self.handlers.lock().0.is_below_limit() {
                return Poll::Ready(());
            }
            // An executor's code must not run under the lock, because it may drop a request.
            let mut swapped = Some(waker.clone());
            let mut handlers = self.handlers.lock();
            let full_until = handlers.0.full_until(self.host.now());
            std::mem::swap(&mut handlers.1, &mut swapped);
            drop(handlers);
            let Some(until) = full_until else {
                return Poll::Ready(());
            };
            let timer = Waiter::new(&self.host, Interest::Deadline(until));
            let has_ended = ready!(self.timer.insert(timer).poll(waker, |state| {
                if state.has_ended() || until <= state.now() {
                    return Poll::Ready(state.has_ended());
                }
                if !state.coalescer.has_turn_by(until) {
                    state.request_turn();
                }
                Poll::Pending
            }));
            if has_ended {
                return Poll::Ready(());
            }
        }
    }
}

impl<T> Stream for Server<T> {
    type Item = Request<T>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Request<T>>> {
        loop {
            ready!(self.poll_capacity(cx.waker()));
            let Some(query) = ready!(Pin::new(&mut self.queries).poll_next(cx)) else {
                return Poll::Ready(None);
            };
            let now = self.host.clock().now();
            let time_left = query.deadline.saturating_duration_since(now);
            let taken_at = self.host.clock.convert(now);
            let taken = self.handlers.lock().0.on_taken(taken_at, time_left);
            let handlers = Arc::clone(&self.handlers);
            let reply = Reply::new(self.host.clone(), handlers, taken, query.token);
            match (self.decode)(query.payload) {
                Ok(payload) => {
                    return Poll::Ready(Some(Request {
                        from: query.from,
                        payload,
                        deadline: query.deadline,
                        reply,
                    }));
                }
                Err(reason) => reply.send(encode_error(&reason)),
            }
        }
    }
}

iterable!(Server<T>, T);

impl<T> Drop for Server<T> {
    fn drop(&mut self) {
        let (topic, attribute) = (self.topic.clone(), self.attribute.clone());
        self.host.clean_up(move |state| {
            state.remove_offer(&attribute);
            let now = state.now();
            state.node.withdraw_topic(now, topic);
        });
    }
}

/// A request from a [`Server`]. It can move to another task or thread.
///
/// Only its first answer counts. If it is dropped without one, its caller gets
/// [`RequestError::Failed`](crate::RequestError::Failed). So does the caller of a handler
/// that panics.
#[derive(Debug)]
pub struct Request<T = Value> {
    /// The caller.
    pub from: NodeId,
    /// What it has sent.
    pub payload: T,
    /// When it stops waiting, as in [`Query::deadline`](crate::Query::deadline).
    pub deadline: std::time::Instant,
    reply: Reply,
}

impl<T> Request<T> {
    /// Answers with a value. One above [`max_value`](gossip_core::Config::max_value) fails the call
    /// with `AnswerTooLarge`, and the node logs a warning.
    pub fn reply(&self, answer: impl Into<Vec<u8>>) {
        self.reply.send(encode_value(answer.into()));
    }

    /// Answers with a document as JSON. One that has no JSON form fails the call.
    #[cfg(feature = "json")]
    pub fn reply_json<A: serde::Serialize + ?Sized>(&self, answer: &A) {
        match Value::from_json(answer) {
            Ok(answer) => self.reply(answer),
            Err(error) => self.fail(error),
        }
    }

    /// Answers with an error. The caller gets the first 256 bytes of its text, as
    /// [`RequestError::Failed`](crate::RequestError::Failed).
    pub fn fail(&self, error: impl Display) {
        self.reply.send(encode_error(&error.to_string()));
    }
}

/// The duty to answer a request once.
#[derive(Debug)]
struct Reply {
    host: Host,
    handlers: Arc<Handlers>,
    taken: Taken,
    token: AnswerToken,
    is_sent: AtomicBool,
}

impl Reply {
    const fn new(host: Host, handlers: Arc<Handlers>, taken: Taken, token: AnswerToken) -> Self {
        Self {
            host,
            handlers,
            taken,
            token,
            is_sent: AtomicBool::new(false),
        }
    }

    fn send(&self, answer: Vec<u8>) {
        if self.is_sent.swap(true, Relaxed) {
            return;
        }
        if self.host.is_locked_by_this_thread() {
            let (host, handlers) = (self.host.clone(), Arc::clone(&self.handlers));
            let Self { taken, token, .. } = *self;
            return threads::defer(move || Self::new(host, handlers, taken, token).send(answer));
        }
        // The caller has given up, or learns of the failure. The handler can change neither.
        let _ = self.host.send_reply(self.token, answer);
        let mut handlers = self.handlers.lock();
        handlers.0.on_finished(self.host.now(), self.taken);
        let server = handlers.1.take();
        drop(handlers);
        if let Some(server) = server {
            server.wake();
        }
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        if !*self.is_sent.get_mut() {
            self.send(encode_error(
                "the handler dropped the request without an answer",
            ));
        }
    }
}

/// Checks the name of a topic that is served. Returns it with the attribute of its offer.
pub(in crate::handle) fn parse_topic(topic: &str) -> Result<(Key, Key), WriteError> {
    let max = MAX_KEY.saturating_sub(OFFER_PREFIX.len());
    if topic.len() > max {
        return Err(WriteError::TopicTooLong { max });
    }
    Ok((Key::new(topic)?, Key::new(&offer_attribute(topic))?))
}

impl Handle {
    /// Serves a topic, whose requests `decode` reads.
    ///
    /// # Errors
    /// The topic is invalid, or the node cannot set its attribute.
    pub(in crate::handle) fn serve_with<T>(
        &self,
        topic: &str,
        decode: fn(Value) -> Result<T, String>,
    ) -> Result<Server<T>, WriteError> {
        let (topic, attribute) = parse_topic(topic)?;
        // The receiver comes first, so that it gets the first request.
        let queries = self.queries(topic.as_str())?;
        self.owner.lock().add_offer(&attribute)?;
        Ok(Server {
            host: Host::clone(&self.owner),
            topic,
            attribute,
            queries,
            decode,
            handlers: Arc::default(),
            timer: None,
        })
    }
}
