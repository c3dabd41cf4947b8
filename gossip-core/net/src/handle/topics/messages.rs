//! Direct messages through a handle: per-topic receivers, and sends that wait for their outcome.
//!
//! Incoming messages stay in the node until a receiver takes them, so the node confirms only as
//! many as it can hold, and none is lost between the node and the application.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_core::Stream;
use gossip_core::hosting::{HostedMessages, HostedRequests, parse_topic};
use gossip_core::{Command, CommandError, MessageId, NodeId, Key, KeyError, Value};

use crate::handle::watches::blocking::iterable;
use crate::host::waits::poll_item;
use crate::host::state::{Host, State};
use crate::host::waiters::Interest;
use crate::host::waits::{Waiter, yield_on_error};
use crate::api::items::{Message, SendError};



/// The incoming direct messages of one topic. See `Handle::messages`.
///
/// It is a [`Stream`]. In blocking code, use a `for` loop or `into_iter()`. It does not keep the
/// node running, and ends when the node stops. Abandoning a wait for an item loses nothing.
#[derive(Debug)]
pub struct Messages {
    waiter: Waiter,
    topic: Key,
}

impl Stream for Messages {
    type Item = Message;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Message>> {
        poll_item(&self.waiter, cx.waker(), |state| {
            let (from, topic, payload) = state.node.poll_topic(&self.topic)?;
            Some(Message {
                from,
                topic,
                payload,
            })
        })
    }
}

iterable!(Messages);

impl Drop for Messages {
    fn drop(&mut self) {
        let state = &mut *self.waiter.lock();
        (state.router).stop_receiving(&mut state.node, self.waiter.id());
        state.request_turn();
    }
}

/// An acknowledged message in flight. Dropping this discards its outcome.
#[derive(Debug)]
pub(crate) struct SendWait {
    waiter: Waiter,
    message: MessageId,
}

impl SendWait {
    /// Waits for the outcome.
    ///
    /// # Errors
    /// The message was not confirmed, or the node has stopped.
    pub(crate) async fn outcome(&self) -> Result<(), SendError> {
        let check = |state: &mut State| match state.router.send_outcome(self.message) {
            Some(outcome) => Poll::Ready(outcome.map_err(SendError::from)),
            None if state.has_ended() => Poll::Ready(Err(CommandError::Stopped.into())),
            None => Poll::Pending,
        };
        self.waiter.until(check).await
    }
}

impl Drop for SendWait {
    fn drop(&mut self) {
        self.waiter.lock().router.end_send(self.message);
    }
}

/// `Handle` documents these operations.
impl Host {
    /// Adds a receiver for the messages of a topic.
    ///
    /// # Errors
    /// The topic is not a valid key.
    pub fn messages(&self, topic: &str) -> Result<Messages, KeyError> {
        let topic = parse_topic(topic)?;
        let waiter = Waiter::new(self, Interest::Item);
        let state = &mut *self.lock();
        (state.router).receive(&mut state.node, topic.clone(), waiter.id());
        Ok(Messages { waiter, topic })
    }

    /// Sends a best-effort message.
    ///
    /// # Errors
    /// An argument is invalid, or the node refuses the command.
    pub fn send(&self, to: NodeId, topic: &str, payload: Vec<u8>) -> Result<(), SendError> {
        let (topic, payload) = (Key::new(topic)?, Value::new(payload)?);
        let mut state = self.lock();
        if state.must_hold(Some(to)) {
            state.node.check_request(&topic, &payload)?;
            state.check_members()?;
        }
        Ok(state.command(Command::send(to, topic, payload))?)
    }

    /// Sends an acknowledged message, and waits for its outcome.
    ///
    /// # Errors
    /// As [`Host::begin_send`] and [`SendWait::outcome`].
    pub async fn send_acked(
        &self,
        to: NodeId,
        topic: &str,
        payload: Vec<u8>,
        timeout: Duration,
    ) -> Result<(), SendError> {
        let left = self.wait_to_send(Some(to), topic, &payload, timeout).await;
        let outcome = match left.and_then(|left| self.begin_send(to, topic, payload, left)) {
            Ok(wait) => wait.outcome().await,
            Err(error) => Err(error),
        };
        yield_on_error(outcome).await
    }

    /// Sends an acknowledged message.
    ///
    /// # Errors
    /// An argument is invalid, or the node refuses the command.
    pub(crate) fn begin_send(
        &self,
        to: NodeId,
        topic: &str,
        payload: Vec<u8>,
        timeout: Duration,
    ) -> Result<SendWait, SendError> {
        let (topic, payload) = (Key::new(topic)?, Value::new(payload)?);
        let waiter = Waiter::new(self, Interest::Item);
        let mut state = self.lock();
        let message = MessageId(state.router.random_id(waiter.id()));
        // The claim comes first, because a message to this node has its outcome at once.
        state.node.claim_outcome(message);
        let sent = state.command(Command::send_acked(message, to, topic, payload, timeout));
        if let Err(error) = sent {
            state.node.release_outcome(message);
            return Err(error.into());
        }
        state.router.begin_send(message, waiter.id());
        Ok(SendWait { waiter, message })
    }
}
