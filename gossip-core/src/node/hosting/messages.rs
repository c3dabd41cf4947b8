//! Direct messages and outcomes that a consumer has claimed, and that do not become events.

use crate::api::message::{MessageId, SendFailure};
use crate::base::identity::NodeId;
use crate::base::key_value::{Key, Value};
use crate::node::machine::Node;

/// Direct messages and outcomes that a consumer has claimed, and that do not become events.
pub trait HostedMessages {
    /// Gives the messages of a topic their own queue.
    fn claim_topic(&mut self, topic: &Key);

    /// Ends the claim on a topic, whose unread messages become events.
    fn release_topic(&mut self, topic: &Key);

    /// Whether [`Self::pop_due_topic`] has a topic.
    fn has_due_topic(&self) -> bool;

    /// Takes a claimed topic whose empty queue has got a message.
    fn pop_due_topic(&mut self) -> Option<Key>;

    /// Takes the next message of a claimed topic: its sender, topic and payload.
    fn poll_topic(&mut self, topic: &Key) -> Option<(NodeId, Key, Value)>;

    /// Reserves the outcome of a message for [`Self::poll_claimed_outcome`].
    fn claim_outcome(&mut self, message: MessageId);

    /// Ends the claim on a message that was refused.
    fn release_outcome(&mut self, message: MessageId);

    /// Whether [`Self::poll_claimed_outcome`] has an outcome.
    fn has_claimed_outcome(&self) -> bool;

    /// Takes the outcome of a claimed message.
    fn poll_claimed_outcome(&mut self) -> Option<(MessageId, Result<(), SendFailure>)>;

    /// Sets whether unclaimed messages become events. If not, they are refused.
    fn set_message_events(&mut self, is_enabled: bool);

    /// Stops turning unclaimed outcomes into events, because nothing will poll them.
    fn close_outcome_events(&mut self);
}

impl HostedMessages for Node {
    fn claim_topic(&mut self, topic: &Key) {
        self.direct.inbox.claim(topic);
    }

    fn release_topic(&mut self, topic: &Key) {
        (self.direct.inbox).release(&self.env, &mut self.effects, topic);
    }

    fn has_due_topic(&self) -> bool {
        self.direct.inbox.has_due_topic()
    }

    fn pop_due_topic(&mut self) -> Option<Key> {
        self.direct.inbox.pop_due_topic()
    }

    fn poll_topic(&mut self, topic: &Key) -> Option<(NodeId, Key, Value)> {
        self.direct.inbox.poll_topic(topic)
    }

    fn claim_outcome(&mut self, message: MessageId) {
        self.direct.sender.claim(message);
    }

    fn release_outcome(&mut self, message: MessageId) {
        self.direct.sender.unclaim(message);
    }

    fn has_claimed_outcome(&self) -> bool {
        self.direct.sender.has_claimed()
    }

    fn poll_claimed_outcome(&mut self) -> Option<(MessageId, Result<(), SendFailure>)> {
        self.direct.sender.poll_claimed()
    }

    fn set_message_events(&mut self, is_enabled: bool) {
        self.direct.inbox.set_events(is_enabled);
    }

    fn close_outcome_events(&mut self) {
        self.direct.sender.close_events();
    }
}
