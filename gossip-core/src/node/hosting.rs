//! What an adapter's host needs from a node in order to serve several consumers.

use alloc::vec::Vec;

use super::machine::Node;
use crate::api::event::Event;
use crate::base::identity::NodeId;
use crate::base::key_value::Key;
use crate::base::query_id::QueryId;
use crate::base::time::{Instant, UnixTime};
use crate::context::Timer;
use crate::model::replica::{Map, Reading};
use crate::protocol::direct::Direct;

/// Changes whenever the status, address or attributes of any member may have changed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct MembersRevision {
    table: u32,
    /// Suspicion is local to the failure detector and leaves the table unchanged.
    suspects: Vec<NodeId>,
}

impl Node {
    /// Holds new events back for [`Node::take_diverted`] instead of queueing them.
    pub(crate) fn divert_events(&mut self) {
        self.diverted.get_or_insert_default();
    }

    pub(crate) const fn is_diverting(&self) -> bool {
        self.diverted.is_some()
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

    /// The capacity of the event queue.
    pub(crate) fn event_capacity(&self) -> usize {
        usize::from(self.env.config.event_queue)
    }

    /// O(ring neighbours).
    pub(crate) fn members_revision(&self) -> MembersRevision {
        MembersRevision {
            table: self.members.table.revision(),
            suspects: self.failure.suspects().collect(),
        }
    }

    /// When a timer next hides expired values. `None` if time alone cannot change a map read.
    pub(crate) fn next_expiry_check(&self) -> Option<Instant> {
        let has_expiring_values = self.shared_map.map().has_expiring_values();
        has_expiring_values.then(|| self.effects.timers.get(Timer::Round))?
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

    /// What the node takes the wall clock to read at `now`.
    pub(crate) fn wall_at(&self, now: Instant) -> UnixTime {
        self.env.clock.wall(now)
    }

    /// The replica, for its prefix watches only.
    pub(crate) const fn watched_map(&mut self) -> &mut Map {
        self.shared_map.map_mut()
    }

    /// The direct message component, for its claimed topics and outcomes only.
    pub(crate) fn direct(&mut self) -> &mut Direct {
        &mut self.direct
    }

    /// Ends the claim on a topic of direct messages.
    pub(crate) fn release_topic(&mut self, topic: &Key) {
        (self.direct.inbox).release(&self.env, &mut self.effects, topic);
    }

    /// Ends an open query without an event.
    pub(crate) fn cancel_query(&mut self, id: QueryId) {
        self.queries.requester.cancel(&mut self.effects, id);
    }
}
