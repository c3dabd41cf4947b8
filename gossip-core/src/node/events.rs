//! The bounded queue of events for the application.
//!
//! On overflow, one [`Event::Lagged`] replaces all queued events. Map events may use at most half
//! of the queue. Beyond that, one [`Event::MapLagged`] replaces only them, so a flood of writes
//! cannot displace membership events.
//!
//! The queue is also limited in bytes, and overflows in the same way.
//!
//! Reading the map again cannot make up for an [`Event::MapDropped`]. A map overflow therefore
//! keeps some of them, and one [`Event::MapDroppedSummary`] beside the queue counts those that any
//! overflow discards.
//!
//! # Invariants
//!
//! - The queue never exceeds its capacity.
//! - `map_events` is the number of queued map events.

use alloc::collections::VecDeque;

use crate::api::event::Event;
use crate::base::key_value::{MAX_VALUE, Value};
use crate::context::add;

/// The capacity that an empty queue keeps allocated.
const RETAINED_QUEUE_CAPACITY: usize = 16;

/// The events that each queue still contributes to the current pass.
///
/// A pass covers what was queued when it began, and starts with the event queue. So no queue can
/// starve another, and a message follows the membership events that preceded it.
#[cfg(feature = "messages")]
#[derive(Debug, Default)]
pub(super) struct Pass {
    pub(super) events: usize,
    pub(super) outcomes: usize,
    pub(super) messages: usize,
}

/// The bytes that a node's queue holds for large map values, beyond what small ones can take.
const LARGE_VALUE_QUEUE_BYTES: usize = 16 << 20;

/// A bounded queue of events, which reports what it loses.
#[derive(Debug)]
#[cfg_attr(
    not(feature = "unstable-hosting"),
    allow(unreachable_pub, reason = "exported by `hosting`")
)]
pub struct Events {
    queue: VecDeque<Event>,
    map_events: usize,
    capacity: usize,
    lost: u64,
    /// The payload bytes of the queued map events, and of the others.
    map_bytes: usize,
    other_bytes: usize,
    /// The limit on each of the two, which one event may exceed.
    max_bytes: usize,
    /// The [`Event::MapDroppedSummary`] that precedes the queue.
    drop_summary: Option<Event>,
}

#[cfg_attr(
    not(feature = "unstable-hosting"),
    allow(unreachable_pub, reason = "exported by `hosting`")
)]
impl Events {
    pub(crate) fn new(capacity: usize) -> Self {
        debug_assert!(capacity >= 2, "one event and word of those lost");
        Self {
            queue: VecDeque::new(),
            map_events: 0,
            capacity,
            lost: 0,
            map_bytes: 0,
            other_bytes: 0,
            drop_summary: None,
            // A change has an old and a new value.
            max_bytes: capacity
                .saturating_mul(2 * MAX_VALUE)
                .saturating_add(LARGE_VALUE_QUEUE_BYTES),
        }
    }

    /// A queue that overflows at `max_bytes` of payload, half of which is for map events.
    #[cfg(any(test, feature = "unstable-hosting"))]
    #[must_use]
    pub fn with_byte_limit(capacity: usize, max_bytes: usize) -> Self {
        Self {
            max_bytes: max_bytes.div_euclid(2),
            ..Self::new(capacity)
        }
    }

    /// How many events were never delivered.
    #[must_use]
    pub const fn lost(&self) -> u64 {
        self.lost
    }

    /// Queues an event.
    pub fn push(&mut self, event: Event) {
        if let Event::MapDroppedSummary { count } = event {
            return self.summarise_drops(count);
        }
        if self.queue.len() >= self.capacity || self.other_bytes > self.max_bytes {
            add(&mut self.lost, self.queue.len());
            let drops = self.queue.iter().filter(|held| is_drop(held)).count();
            self.summarise_drops(u64::try_from(drops).unwrap_or(u64::MAX));
            self.queue.clear();
            self.map_events = 0;
            (self.map_bytes, self.other_bytes) = (0, 0);
            self.queue.push_back(Event::Lagged);
        }
        if event.is_map_event() {
            if self.map_events >= self.capacity.div_euclid(2) || self.map_bytes > self.max_bytes {
                self.overflow_map_events();
            }
            self.map_events = self.map_events.saturating_add(1);
        }
        let bytes = self.bytes_of_kind(&event);
        *bytes = bytes.saturating_add(payload_bytes(&event));
        self.queue.push_back(event);
        debug_assert!(self.queue.len() <= self.capacity);
    }

    /// Replaces the map events with [`Event::MapLagged`]. Reports of dropped values may keep half
    /// of the room for map events.
    fn overflow_map_events(&mut self) {
        let (max_kept, max_bytes) = (self.capacity.div_euclid(4), self.max_bytes.div_euclid(2));
        let (mut kept, mut bytes, mut discarded) = (0_usize, 0_usize, 0_u64);
        self.queue.retain(|held| {
            if !is_drop(held) {
                return !held.is_map_event();
            }
            let total = bytes.saturating_add(payload_bytes(held));
            let fits = kept < max_kept && total <= max_bytes;
            if fits {
                (kept, bytes) = (kept.saturating_add(1), total);
            } else {
                discarded = discarded.saturating_add(1);
            }
            fits
        });
        self.summarise_drops(discarded);
        add(&mut self.lost, self.map_events.saturating_sub(kept));
        (self.map_events, self.map_bytes) = (kept.saturating_add(1), bytes);
        self.queue.push_back(Event::MapLagged);
    }

    fn summarise_drops(&mut self, more: u64) {
        if let Some(Event::MapDroppedSummary { count }) = &mut self.drop_summary {
            *count = count.saturating_add(more);
        } else if more > 0 {
            self.drop_summary = Some(Event::MapDroppedSummary { count: more });
        }
    }

    const fn bytes_of_kind(&mut self, event: &Event) -> &mut usize {
        match event.is_map_event() {
            true => &mut self.map_bytes,
            false => &mut self.other_bytes,
        }
    }

    /// Whether the queue is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.drop_summary.is_none()
    }

    #[cfg(feature = "messages")]
    pub(super) fn len(&self) -> usize {
        (self.queue.len()).saturating_add(self.drop_summary.is_some().into())
    }

    #[cfg(feature = "messages")]
    pub(super) fn peek(&self) -> Option<&Event> {
        self.drop_summary.as_ref().or(self.queue.front())
    }

    /// Releases spare capacity.
    pub fn trim(&mut self) {
        self.queue.shrink_to(0);
    }

    /// Takes the next event.
    pub fn pop(&mut self) -> Option<Event> {
        if self.drop_summary.is_some() {
            return self.drop_summary.take();
        }
        let event = self.queue.pop_front();
        let is_map_event = event.as_ref().is_some_and(Event::is_map_event);
        self.map_events = self.map_events.saturating_sub(usize::from(is_map_event));
        if let Some(event) = &event {
            let bytes = self.bytes_of_kind(event);
            *bytes = bytes.saturating_sub(payload_bytes(event));
        }
        if self.queue.is_empty() {
            // A joining node reports all members at once, and never needs that capacity again.
            self.queue.shrink_to(RETAINED_QUEUE_CAPACITY);
        }
        event
    }
}

/// Always `false` without the `map` feature, so that the handling of drops is compiled out.
const fn is_drop(event: &Event) -> bool {
    cfg!(feature = "map") && matches!(event, Event::MapDropped { .. })
}

/// The bytes of application data in an event.
fn payload_bytes(event: &Event) -> usize {
    let len = |value: &Option<Value>| value.as_ref().map_or(0, |value| value.as_bytes().len());
    match event {
        Event::MapChanged { old, new, .. } => len(old).saturating_add(len(new)),
        Event::Conflict { standing, lost, .. } => (standing.iter().chain(lost))
            .fold(0, |sum, version| len(&version.value).saturating_add(sum)),
        Event::MapDropped { dropped, .. } => len(&dropped.value),
        Event::AttributeChanged { value, .. } | Event::AgreementReached { value, .. } => len(value),
        Event::Broadcast { payload, .. } => payload.as_bytes().len(),
        #[cfg(feature = "queries")]
        Event::Query { payload, .. } | Event::Answer { payload, .. } => payload.as_bytes().len(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn overflow_emits_lagged_once_and_keeps_later_events() {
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
    #[cfg(feature = "map")]
    fn no_overflow_leaves_a_dropped_value_unreported() {
        use crate::base::{hlc::Stamp, identity::NodeId, key_value::Key, origin::Version};
        let drop = Event::MapDropped {
            key: Key::new("key").unwrap(),
            dropped: Version {
                writer: NodeId::from_u64(1),
                stamp: Stamp::ZERO,
                value: None,
            },
        };
        for capacity in 2..20 {
            for flood in [Event::Isolated, Event::MapLagged, drop.clone()] {
                let mut events = Events::new(capacity);
                events.push(Event::MapDroppedSummary { count: 5 });
                (0..30).for_each(|_| events.push(drop.clone()));
                (0..50).for_each(|_| events.push(flood.clone()));
                let (mut listed, mut counted) = (0, 0);
                while let Some(event) = events.pop() {
                    listed += u64::from(event == drop);
                    if let Event::MapDroppedSummary { count } = event {
                        counted += count;
                    }
                }
                assert_eq!(listed + counted, if flood == drop { 85 } else { 35 });
                assert!(listed > 0 || flood == Event::Isolated || capacity < 4);
            }
        }
    }

    #[test]
    fn map_overflow_keeps_membership_events() {
        let mut events = Events::new(6);
        events.push(Event::Isolated);
        for _ in 0..100 {
            events.push(Event::MapLagged);
        }
        events.push(Event::Rejoined);
        let emitted: Vec<Event> = core::iter::from_fn(|| events.pop()).collect();
        let of_members = |event: &&Event| !event.is_map_event();
        assert_eq!(emitted.iter().filter(of_members).count(), 2, "{emitted:?}");
        assert!(emitted.contains(&Event::MapLagged));
        assert!(!emitted.contains(&Event::Lagged));
        assert_eq!(events.map_events, 0);
    }

    #[test]
    fn a_byte_limit_overflows_before_the_capacity_is_reached() {
        let large = || Event::AgreementReached {
            key: crate::Key::new("k").unwrap(),
            value: Some(Value::new([0; 600]).unwrap()),
        };
        let mut events = Events::with_byte_limit(100, 2000);
        for _ in 0..10 {
            events.push(large());
            assert_eq!(events.pop(), Some(large()));
        }
        (0..3).for_each(|_| events.push(large()));
        assert_eq!(events.pop(), Some(Event::Lagged));
        assert_eq!((events.pop(), events.pop()), (Some(large()), None));
    }

    #[test]
    fn unread_large_values_overflow_the_queue_of_a_node() {
        let value = Value::new(alloc::vec![0; crate::MAX_MAP_VALUE]).unwrap();
        let mut events = Events::new(4096);
        events.push(Event::Isolated);
        for _ in 0..100 {
            events.push(Event::MapChanged {
                key: crate::Key::new("k").unwrap(),
                old: None,
                new: Some(value.clone()),
                writer: crate::NodeId::from_u64(1),
                stamp: crate::Stamp::ZERO,
            });
            assert!(events.queue.len() < 30);
        }
        assert_eq!(events.pop(), Some(Event::Isolated));
        assert_eq!(events.pop(), Some(Event::MapLagged));
    }

    #[test]
    fn empty_queue_releases_memory() {
        let mut events = Events::new(1000);
        (0..1000).for_each(|_| events.push(Event::Isolated));
        while events.pop().is_some() {}
        assert!(events.queue.capacity() < 64);
    }
}
