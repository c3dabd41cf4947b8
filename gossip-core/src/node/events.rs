//! The bounded queue of events for the application.
//!
//! On overflow, one [`Event::Lagged`] replaces all queued events. Map events may use at most half
//! of the queue. Beyond that, one [`Event::MapLagged`] replaces only them, so a flood of writes
//! cannot displace membership events.
//!
//! # Invariants
//!
//! - The queue never exceeds its capacity.
//! - `of_map` is the number of queued map events.

use alloc::collections::VecDeque;

use crate::api::event::Event;
use crate::context::add;

/// The capacity that an empty queue keeps allocated.
const RETAINED_QUEUE_CAPACITY: usize = 16;

/// The queue.
#[derive(Debug)]
pub(crate) struct Events {
    queue: VecDeque<Event>,
    of_map: usize,
    capacity: usize,
    lost: u64,
}

impl Events {
    pub(crate) fn new(capacity: usize) -> Self {
        debug_assert!(capacity >= 2, "one event and word of those lost");
        Self {
            queue: VecDeque::new(),
            of_map: 0,
            capacity,
            lost: 0,
        }
    }

    /// How many events were never delivered.
    pub(crate) const fn lost(&self) -> u64 {
        self.lost
    }

    /// Queues an event.
    pub(crate) fn push(&mut self, event: Event) {
        if self.queue.len() >= self.capacity {
            add(&mut self.lost, self.queue.len());
            self.queue.clear();
            self.of_map = 0;
            self.queue.push_back(Event::Lagged);
        }
        if event.is_of_map() {
            if self.of_map >= self.capacity.div_euclid(2) {
                add(&mut self.lost, self.of_map);
                self.queue.retain(|held| !held.is_of_map());
                self.of_map = 1;
                self.queue.push_back(Event::MapLagged);
            }
            self.of_map = self.of_map.saturating_add(1);
        }
        self.queue.push_back(event);
        debug_assert!(self.queue.len() <= self.capacity);
    }

    /// Whether the queue is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Releases spare capacity.
    pub(crate) fn trim(&mut self) {
        self.queue.shrink_to(0);
    }

    /// Takes the next event.
    pub(crate) fn pop(&mut self) -> Option<Event> {
        let event = self.queue.pop_front();
        let is_of_map = event.as_ref().is_some_and(Event::is_of_map);
        self.of_map = self.of_map.saturating_sub(usize::from(is_of_map));
        if self.queue.is_empty() {
            // A joining node reports all members at once, and never needs that capacity again.
            self.queue.shrink_to(RETAINED_QUEUE_CAPACITY);
        }
        event
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn an_overflow_is_told_once_and_later_events_are_kept() {
        let mut events = Events::new(3);
        for _ in 0..3 {
            events.push(Event::Isolated);
        }
        events.push(Event::Rejoined);
        assert_eq!(events.pop(), Some(Event::Lagged));
        assert_eq!(events.pop(), Some(Event::Rejoined));
        assert!(events.is_empty());
        assert_eq!((events.pop(), events.lost()), (None, 3));
    }

    #[test]
    fn map_overflow_keeps_membership_events() {
        let mut events = Events::new(6);
        events.push(Event::Isolated);
        for _ in 0..100 {
            events.push(Event::MapLagged);
        }
        events.push(Event::Rejoined);
        let told: Vec<Event> = core::iter::from_fn(|| events.pop()).collect();
        let of_members = |event: &&Event| !event.is_of_map();
        assert_eq!(told.iter().filter(of_members).count(), 2, "{told:?}");
        assert!(told.contains(&Event::MapLagged));
        assert!(!told.contains(&Event::Lagged));
        assert_eq!(events.of_map, 0);
    }

    #[test]
    fn an_empty_queue_gives_its_memory_back() {
        let mut events = Events::new(1000);
        (0..1000).for_each(|_| events.push(Event::Isolated));
        while events.pop().is_some() {}
        assert!(events.queue.capacity() < 64);
    }
}
