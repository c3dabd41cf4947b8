//! Direct messages through a handle: per-topic receivers, and sends that wait for their outcome.
//!
//! Incoming messages stay in the node until a receiver takes them, so the node confirms only as
//! many as it can hold, and none is lost between the node and the application.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_core::Stream;
use gossip_core::hosting::HostedMessages;
use gossip_core::{Command, CommandError, Key, MessageId, NodeId, Value};

use crate::api::items::{Message, SendError};
use crate::handle::watches::blocking::iterable;
use crate::host::state::{Host, State};
use crate::host::waiters::Interest;
use crate::host::waits::{Waiter, poll_item};

/// The incoming direct messages of one topic. See `Handle::messages`.
///
/// It is a [`Stream`]. In blocking code, use a `for` loop or `into_iter()`. It does not keep the
/// node running, and ends when the node stops. Abandoning a wait for an item loses nothing.
#[derive(Debug)]
pub struct Messages {
    pub(in crate::handle) waiter: Waiter,
    pub(in crate::handle) topic: Key,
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
        let id = self.waiter.id();
        self.waiter.host().clean_up(move |state| {
            (state.router).stop_receiving(&mut state.node, id);
            state.request_turn();
        });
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
        let message = self.message;
        self.waiter.host().clean_up(move |state| {
            state.router.end_send(message);
        });
    }
}

/// `Handle` documents these operations.
impl Host {
    /// Sends an acknowledged message.
    ///
    /// # Errors
    /// An argument is invalid, or the node refuses the command.
    pub(crate) fn begin_send(
        &self,
        to: NodeId,
        topic: Key,
        payload: Value,
        timeout: Duration,
    ) -> Result<SendWait, SendError> {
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
