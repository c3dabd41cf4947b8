//! The handle methods for requests, messages and broadcasts.

use std::pin::pin;
use std::time::Duration;

use gossip_core::hosting::{HostedRequests, check_timeout, parse_topic};
use gossip_core::{AnswerToken, Command, Key, KeyError, NodeId, QueryId, Targets, Value};

use super::Handle;
use crate::host::requests::reply::encode_value;
use crate::host::requests::table::HeldQuery;
use crate::host::waiters::Interest;
use crate::host::waits::{Waiter, yield_on_error};
use crate::{Answers, Messages, Queries, RequestError, SendError, Subscription, WriteError};

/// # Requests and messages
///
/// Use [`request`](Self::request) for one answer, [`query`](Self::query) for several, and
/// [`send_acked`](Self::send_acked) for a confirmation only.
///
/// Until the node [has found its cluster](crate::Readiness::has_joined), these three wait for that
/// within their timeout, and then fail with `NotReady`. A request or a message to this node itself
/// does not wait.
impl Handle {
    /// Sends a request to one member and returns its answer. The member serves it with
    /// [`Handle::queries`] and [`Handle::answer`], even if it is this node. It may also
    /// [`serve`](Handle::serve) the topic.
    ///
    /// The request and its answer may each have [`max_value`](gossip_core::Config::max_value) bytes.
    /// The request is retransmitted until `timeout`, which must not exceed one minute. Abandoning
    /// the wait stops that, but the member may still serve it.
    ///
    /// **It is served at most once,** unless the network delivers a copy more than ten intervals
    /// after the timeout.
    ///
    /// For each member and topic, [256](gossip_core::MAX_QUERIES) requests may be on their way or
    /// unread. Larger ones have their own limits: about 4 MiB of those up to 64 KiB, and as much
    /// of the rest. A further one waits until its timeout. A
    /// request that is being served does not count, so a handler may make requests of its own.
    ///
    /// A request can fail without waiting. The async form then yields once, but a retry should still
    /// sleep first.
    ///
    /// # Errors
    /// [`RequestError`] says why there is no answer, and
    /// [whether a retry is safe](crate::RequestError::is_retry_safe).
    pub async fn request(
        &self,
        to: NodeId,
        topic: impl AsRef<str>,
        payload: impl Into<Vec<u8>>,
        timeout: Duration,
    ) -> Result<Value, RequestError> {
        // Pinned here, because each wrapper that took it by value would hold a copy.
        let request = pin!(
            self.owner
                .try_request(to, topic.as_ref(), payload.into(), timeout)
        );
        self.owner.counted_request(request).await
    }

    /// Sends a request to other members, and returns their answers as they arrive. See
    /// [`Command::Query`].
    ///
    /// The answers end when every target has responded or is gone, or after `timeout`, which is
    /// at most one minute. [`Answers::outcome`] then lists the targets that did not answer.
    /// Dropping the answers cancels the query. It causes no events on this node.
    ///
    /// If the node does not find its cluster within `timeout`, the answers end without an outcome,
    /// and [`Answers::error`] says why.
    ///
    /// # Errors
    /// [`SendError`] if the topic or payload is invalid, too many queries are
    /// open, or the node has stopped.
    pub fn query(
        &self,
        targets: Targets,
        topic: impl AsRef<str>,
        payload: impl Into<Vec<u8>>,
        timeout: Duration,
    ) -> Result<Answers, SendError> {
        let (topic, payload) = (Key::new(topic.as_ref())?, Value::new(payload)?);
        check_timeout(timeout)?;
        let waiter = Waiter::new(&self.owner, Interest::Item);
        let id = QueryId(self.owner.lock().router.random_id(waiter.id()));
        // Declared before the guard, because dropping it after an error takes the lock.
        let source = Answers {
            waiter,
            query: id,
            outcome: None,
        };
        let state = &mut *self.owner.lock();
        (state.router).open_query(&mut state.node, id, source.waiter.id());
        let query = HeldQuery {
            targets,
            topic,
            payload,
            deadline: state.now() + timeout,
        };
        state.start_or_hold_query(id, query)?;
        Ok(source)
    }

    /// Receives the queries that arrive for `topic` from now on, instead of the event queues.
    /// Respond to each with [`Handle::answer`] before its `deadline`. The oldest comes first,
    /// unless it has used a quarter of its timeout; then a new one does. The node refuses a query
    /// that is still unread shortly before its deadline.
    ///
    /// If there are several receivers for a topic, each query goes to one of them. When the
    /// last is dropped, unread and later queries go to [`Events`](crate::Events) again. Before that
    /// is first read and once it is dropped, the node refuses topics that have neither a receiver nor
    /// a subscription.
    ///
    /// # Errors
    /// The topic is not a valid key.
    pub fn queries(&self, topic: impl AsRef<str>) -> Result<Queries, KeyError> {
        let topic = parse_topic(topic.as_ref())?;
        let waiter = Waiter::new(&self.owner, Interest::Item);
        let state = &mut *self.owner.lock();
        (state.router).serve(&mut state.node, topic.clone(), waiter.id());
        Ok(Queries { waiter, topic })
    }

    /// Answers a query. See [`Command::Answer`].
    ///
    /// # Errors
    /// [`SendError`] if the payload is too large, the query has timed out or
    /// was already answered, or the node has stopped. An answer that is too large also fails the
    /// request.
    pub fn answer(&self, token: AnswerToken, payload: impl Into<Vec<u8>>) -> Result<(), SendError> {
        self.owner.send_reply(token, encode_value(payload.into()))
    }

    /// Sends a message to one member, and retransmits it until the member confirms it or
    /// `timeout`, at most one minute, elapses. It is delivered at most once.
    ///
    /// A confirmation means that the message is in the member's memory. Its application
    /// receives it from [`Handle::messages`] or [`Events`](crate::Events), unless the process ends or never
    /// reads it. It does not mean that the message was processed. A member refuses the message
    /// while the topic's queue is full or has no consumer, and the send is retried with backoff
    /// until the timeout.
    ///
    /// Abandoning the wait does not recall the message.
    ///
    /// # Errors
    /// As [`Handle::send`], or [`SendError::Failed`] if there was no
    /// confirmation. The message may then still have been delivered, as it may if the node
    /// stops during the wait.
    pub async fn send_acked(
        &self,
        to: NodeId,
        topic: impl AsRef<str>,
        payload: impl Into<Vec<u8>>,
        timeout: Duration,
    ) -> Result<(), SendError> {
        let outcome = async {
            let (topic, payload) = (Key::new(topic.as_ref())?, Value::new(payload)?);
            let waited = self.owner.wait_to_send(Some(to), timeout, |node| {
                node.check_request(None, &topic, &payload)
            });
            let left = waited.await?;
            let wait = self.owner.begin_send(to, topic, payload, left)?;
            wait.outcome().await
        };
        let outcome = outcome.await;
        yield_on_error(outcome).await
    }

    /// Sends a message to one member, best effort: it arrives at most once, and nothing reports
    /// its loss. See [`Command::Send`].
    ///
    /// # Errors
    /// [`SendError`] if the topic or payload is invalid, the member is not up
    /// or runs a version without messages, too many messages are pending, or the node has
    /// stopped. It never waits: [`SendError::NotReady`] means that the node has not found its
    /// cluster.
    #[doc(alias = "send_to")]
    pub fn send(
        &self,
        to: NodeId,
        topic: impl AsRef<str>,
        payload: impl Into<Vec<u8>>,
    ) -> Result<(), SendError> {
        let (topic, payload) = (Key::new(topic.as_ref())?, Value::new(payload)?);
        let mut state = self.owner.lock();
        if state.must_hold(Some(to)) {
            state.node.check_request(None, &topic, &payload)?;
            state.check_members()?;
        }
        Ok(state.command(Command::send(to, topic, payload))?)
    }

    /// Receives the direct messages of `topic` instead of [`Events`](crate::Events), starting with those that
    /// have arrived and are still unread.
    ///
    /// The topic has its own queue of 1,024 messages. While that is full, the node refuses
    /// further messages of this topic only. If there are several receivers for a topic, each
    /// message goes to one of them. When the last is dropped, unread messages return to
    /// [`Events`](crate::Events), or to the topic's next receiver. At most 2,048 wait there, and the excess is
    /// discarded. Before [`Events`](crate::Events) is first read and once it is dropped, the node refuses
    /// topics that have no receiver.
    ///
    /// # Errors
    /// The topic is not a valid key.
    pub fn messages(&self, topic: impl AsRef<str>) -> Result<Messages, KeyError> {
        let topic = parse_topic(topic.as_ref())?;
        let waiter = Waiter::new(&self.owner, Interest::Item);
        let state = &mut *self.owner.lock();
        (state.router).receive(&mut state.node, topic.clone(), waiter.id());
        Ok(Messages { waiter, topic })
    }

    /// Sends a payload to every other member. See
    /// [`Command::Broadcast`].
    ///
    /// # Errors
    /// As [`Handle::set`].
    pub fn broadcast(
        &self,
        topic: impl AsRef<str>,
        payload: impl Into<Vec<u8>>,
    ) -> Result<(), WriteError> {
        let (name, payload) = (Key::new(topic.as_ref())?, Value::new(payload)?);
        Ok(self.command(Command::Broadcast { name, payload })?)
    }

    /// Subscribes to the broadcasts of `topic` from now on. They also remain in [`Events`](crate::Events).
    /// A node hears none that was sent before it started.
    ///
    /// Besides `Event::Broadcast`, the subscription receives the two signs that one may be
    /// missing: `Event::BroadcastsMissed`, whatever the topic was, and `Event::Lagged` if its
    /// own queue overflows.
    ///
    /// # Errors
    /// The topic is not a valid key.
    pub fn broadcasts(&self, topic: impl AsRef<str>) -> Result<Subscription, KeyError> {
        let topic = parse_topic(topic.as_ref())?;
        let waiter = Waiter::new(&self.owner, Interest::Item);
        let state = &mut *self.owner.lock();
        state
            .router
            .subscribe(&mut state.node, waiter.id(), Some(topic));
        Ok(Subscription(waiter))
    }
}
