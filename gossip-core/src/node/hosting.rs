//! What the [host](crate::host) needs from a node, beyond its public API, in order to serve several
//! consumers. Each method is one operation: none hands out a component.

use alloc::vec::Vec;

use super::machine::Node;
use crate::api::config::Config;
use crate::api::event::Event;
use crate::api::message::{MessageId, SendFailure};
use crate::base::identity::NodeId;
use crate::base::key_value::{Key, Value};
use crate::base::time::{Instant, UnixTime};
use crate::context::Timer;
pub(crate) use crate::model::replica::MAX_CHANGED_KEYS;
use crate::model::replica::Reading;

impl Node {
    /// One counter of [`Node::metrics`], which computes too many gauges to be called in every turn.
    pub(crate) const fn exchanges_in_agreement(&self) -> u64 {
        self.effects.metrics.exchanges_in_agreement
    }

    pub(crate) fn live_len(&self) -> usize {
        self.members.table.live_len()
    }

    /// Holds new events back for [`Node::take_diverted`] instead of queueing them.
    pub(crate) fn divert_events(&mut self) {
        self.diverted.get_or_insert_default();
    }

    pub(crate) const fn is_diverting(&self) -> bool {
        self.diverted.is_some()
    }

    pub(crate) fn has_diverted(&self) -> bool {
        self.diverted.as_ref().is_some_and(|it| !it.is_empty())
    }

    /// Queues new events directly again.
    pub(crate) fn stop_diverting(&mut self) {
        for event in self.diverted.take().unwrap_or_default() {
            self.events.push(event);
        }
    }

    /// Takes the events that were held back.
    pub(crate) fn take_diverted(&mut self) -> Vec<Event> {
        let diverted = self.diverted.as_mut();
        diverted.map(core::mem::take).unwrap_or_default()
    }

    /// Queues a diverted event for [`Node::poll_event`].
    pub(crate) fn queue_event(&mut self, event: Event) {
        self.events.push(event);
    }

    /// Emits an event of the host, which is diverted like the node's own.
    pub(crate) fn emit_event(&mut self, event: Event) {
        match &mut self.diverted {
            Some(diverted) => diverted.push(event),
            None => self.queue_event(event),
        }
    }

    /// The capacity of the event queue.
    pub(crate) fn event_capacity(&self) -> usize {
        usize::from(self.env.config.event_queue)
    }

    /// When a timer next hides expired values. `None` if time alone cannot change a map read.
    pub(crate) fn next_expiry_check(&self) -> Option<Instant> {
        self.shared_map.map().next_expiry()?;
        self.effects.timers.get(Timer::Expiry)
    }

    /// As [`Node::get`]. Text that is not a valid key has no value, so it needs no validation.
    pub(crate) fn get_str(&self, key: &str) -> Option<Reading<'_>> {
        self.shared_map.map().get(key.as_bytes())
    }

    /// Changes whenever a delta or an atomic batch is applied.
    pub(crate) fn bulk_revision(&self) -> (u64, u64) {
        let deltas = self.effects.metrics.map_deltas_applied;
        (deltas, self.atomic_batches())
    }

    /// Moves the time that views see forward. It runs no timer, and leaves the detection of a pause
    /// to the next input.
    pub(crate) fn set_time(&mut self, now: Instant) {
        self.env.now = self.env.now.max(now);
    }

    #[cfg(test)]
    pub(crate) const fn time(&self) -> Instant {
        self.env.now
    }

    /// What the node takes the wall clock to read at `now`.
    pub(crate) fn wall_at(&self, now: Instant) -> UnixTime {
        self.env.clock.wall(now)
    }

    /// What [`Node::expiry_time`] will be at `now`.
    pub(crate) fn expiry_time_at(&self, now: Instant) -> UnixTime {
        self.shared_map.expiry_time(&self.env, now)
    }

    pub(crate) const fn config(&self) -> &Config {
        &self.env.config
    }

    /// The number of keys in the map, including deleted ones.
    pub(crate) const fn held_keys(&self) -> usize {
        self.shared_map.map().keys()
    }
}

// Prefix watches, each of which collects the keys that change under its prefix.
impl Node {
    pub(crate) fn add_watch(&mut self, id: u64, prefix: &str) {
        self.shared_map.map_mut().add_watch(id, prefix);
    }

    pub(crate) fn remove_watch(&mut self, id: u64) {
        self.shared_map.map_mut().remove_watch(id);
    }

    /// Whether [`Node::pop_due_watch`] has a watch.
    pub(crate) fn has_due_watch(&self) -> bool {
        self.shared_map.map().has_due_watch()
    }

    /// Takes a watch that has changed since its watcher found it unchanged.
    pub(crate) fn pop_due_watch(&mut self) -> Option<u64> {
        self.shared_map.map_mut().pop_due_watch()
    }

    /// Whether a watch has lost changes since the last call.
    pub(crate) fn take_watch_overflow(&mut self, id: u64) -> bool {
        self.shared_map.map_mut().take_watch_overflow(id)
    }

    /// Takes one changed key of a watch, with its current value.
    pub(crate) fn poll_watch(&mut self, id: u64) -> Option<(Key, Option<Value>)> {
        self.shared_map.map_mut().poll_watch(id)
    }
}

// Direct messages and outcomes that a consumer has claimed, and that do not become events.
impl Node {
    /// Gives the messages of a topic their own queue.
    pub(crate) fn claim_topic(&mut self, topic: &Key) {
        self.direct.inbox.claim(topic);
    }

    /// Ends the claim on a topic, whose unread messages become events.
    pub(crate) fn release_topic(&mut self, topic: &Key) {
        (self.direct.inbox).release(&self.env, &mut self.effects, topic);
    }

    /// Whether [`Node::pop_due_topic`] has a topic.
    pub(crate) fn has_due_topic(&self) -> bool {
        self.direct.inbox.has_due_topic()
    }

    /// Takes a claimed topic whose empty queue has got a message.
    pub(crate) fn pop_due_topic(&mut self) -> Option<Key> {
        self.direct.inbox.pop_due_topic()
    }

    /// Takes the next message of a claimed topic: its sender, topic and payload.
    pub(crate) fn poll_topic(&mut self, topic: &Key) -> Option<(NodeId, Key, Value)> {
        self.direct.inbox.poll_topic(topic)
    }

    /// Reserves the outcome of a message for [`Node::poll_claimed_outcome`].
    pub(crate) fn claim_outcome(&mut self, message: MessageId) {
        self.direct.sender.claim(message);
    }

    /// Ends the claim on a message that was refused.
    pub(crate) fn release_outcome(&mut self, message: MessageId) {
        self.direct.sender.unclaim(message);
    }

    pub(crate) fn has_claimed_outcome(&self) -> bool {
        self.direct.sender.has_claimed()
    }

    pub(crate) fn poll_claimed_outcome(&mut self) -> Option<(MessageId, Result<(), SendFailure>)> {
        self.direct.sender.poll_claimed()
    }

    /// Stops turning unclaimed messages and outcomes into events, because nothing polls them.
    pub(crate) fn close_message_events(&mut self) {
        self.direct.close_events();
    }
}
