//! Lets a host route events before they reach the queue.

use alloc::vec::Vec;

use crate::api::event::Event;
use crate::node::machine::Node;

/// Lets a host route events before they reach the queue.
pub trait HostedEvents {
    /// Holds new events back for [`Self::take_diverted`] instead of queueing them.
    fn divert_events(&mut self);

    /// Whether events are held back.
    fn is_diverting(&self) -> bool;

    /// Whether any event has been held back.
    fn has_diverted(&self) -> bool;

    /// Queues new events directly again.
    fn stop_diverting(&mut self);

    /// Takes the events that were held back.
    fn take_diverted(&mut self) -> Vec<Event>;

    /// Queues a diverted event for [`Node::poll_event`].
    fn queue_event(&mut self, event: Event);

    /// The capacity of the event queue.
    fn event_capacity(&self) -> usize;
}

impl HostedEvents for Node {
    fn divert_events(&mut self) {
        self.diverted.get_or_insert_default();
    }

    fn is_diverting(&self) -> bool {
        self.diverted.is_some()
    }

    fn has_diverted(&self) -> bool {
        self.diverted.as_ref().is_some_and(|it| !it.is_empty())
    }

    fn stop_diverting(&mut self) {
        for event in self.diverted.take().unwrap_or_default() {
            self.events.push(event);
        }
    }

    fn take_diverted(&mut self) -> Vec<Event> {
        let diverted = self.diverted.as_mut();
        diverted.map(core::mem::take).unwrap_or_default()
    }

    fn queue_event(&mut self, event: Event) {
        self.events.push(event);
    }

    fn event_capacity(&self) -> usize {
        usize::from(self.env.config.event_queue)
    }
}
