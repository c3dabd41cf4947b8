//! Lets the main loop take a sustained stream of map changes in batches.

use std::time::{Duration, Instant};
use std::{mem, thread};

use gossip_mio::gossip_core::Event;
use gossip_mio::{Events, NoEvent};

/// While the map changes more often than this, the loop wakes once per period instead of once per
/// change. The log and the event streams then write several lines with each system call.
const COALESCING_PERIOD: Duration = Duration::from_millis(1);

/// A smaller `event_queue` could overflow during the wait. Map events may fill half of the queue, so
/// this one holds a period's changes at a million writes a second.
const MIN_EVENT_QUEUE: u16 = 2048;

/// Recognises a sustained stream of map changes.
pub(super) struct ChangeRate {
    may_wait: bool,
    last_change: Option<Instant>,
    is_sustained: bool,
}

impl ChangeRate {
    pub(super) const fn new(event_queue: u16) -> Self {
        Self {
            may_wait: event_queue >= MIN_EVENT_QUEUE,
            last_change: None,
            is_sustained: false,
        }
    }

    pub(super) fn on_event(&mut self, now: Instant, event: &Event) {
        let previous = self.last_change.take();
        self.last_change = matches!(event, Event::MapChanged { .. }).then_some(now);
        self.is_sustained = self.last_change.is_some()
            && previous.is_some_and(|previous| now - previous < COALESCING_PERIOD);
    }

    /// Waits at most `timeout` for an event.
    pub(super) fn next(
        &mut self,
        events: &mut Events,
        timeout: Duration,
    ) -> Result<Event, NoEvent> {
        if mem::take(&mut self.is_sustained) && self.may_wait {
            match events.try_next() {
                Err(NoEvent::Yet) => thread::sleep(COALESCING_PERIOD),
                result => return result,
            }
        }
        events.next_timeout(timeout)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_map_changes_in_quick_succession_delay_the_next_event() {
        let change = json!({ "event": "map_changed", "key": "k", "old": null, "new": "v", "writer": "0000000000000001", "stamp": "1.0" });
        let change: Event = serde_json::from_value(change).unwrap();
        let (mut rate, start) = (ChangeRate::new(MIN_EVENT_QUEUE), Instant::now());
        for (micros, event, expected) in [
            (0, &change, false),
            (999, &change, true),
            (1999, &change, false),
            (2000, &change, true),
            (2001, &Event::Isolated, false),
            (2002, &change, false),
        ] {
            rate.on_event(start + Duration::from_micros(micros), event);
            assert_eq!(rate.is_sustained, expected, "{micros}");
        }
    }
}
