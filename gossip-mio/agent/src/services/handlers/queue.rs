//! The bounded event queue of one rule.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem;
use std::sync::Arc;

use serde_json::Value;

use super::entry::Entry;

/// The queue length above which superseded events are skipped.
const COALESCE_THRESHOLD: usize = 256;

/// The maximum number of queued events.
const MAX_QUEUED_EVENTS: usize = 16_384;

/// The maximum total size of the queued events.
const MAX_QUEUED_BYTES: usize = 64 << 20;

/// Numbers of events that were removed from a queue without running.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Skipped {
    /// Events for which a newer one with the same subject is still queued.
    pub(super) superseded: u64,
    /// All others.
    pub(super) lost: u64,
}

/// A FIFO queue of events. It sheds superseded events first and the oldest next, so
/// an event never runs in place of a newer one with the same subject.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// The events by position. Those that the agent rebuilds share a sequence number.
    events: BTreeMap<u64, Arc<Entry>>,
    next_position: u64,
    bytes: usize,
    /// The newest queued event of each subject.
    newest: HashMap<String, u64>,
    superseded: BTreeSet<u64>,
    /// The number of events lost since the last `pop`.
    missed: u64,
    /// The latest gap marker.
    marker: Option<u64>,
}

impl Queue {
    pub(super) fn len(&self) -> u64 {
        self.events.len().try_into().unwrap_or(u64::MAX)
    }

    /// Appends an event, and removes older ones as the limits require.
    pub(super) fn push(&mut self, entry: Arc<Entry>) -> Skipped {
        if let Some(subject) = subject(&entry.object) {
            let previous = self.newest.insert(subject, self.next_position);
            self.superseded.extend(previous);
        }
        self.bytes += entry.bytes;
        self.events.insert(self.next_position, entry);
        self.next_position += 1;
        let mut skipped = Skipped::default();
        while self.exceeds(COALESCE_THRESHOLD)
            && let Some(&seq) = self.superseded.first()
        {
            self.remove(seq);
            skipped.superseded += 1;
        }
        while self.exceeds(MAX_QUEUED_EVENTS) && self.remove_oldest().is_some() {
            skipped.lost += 1;
        }
        self.missed += skipped.lost;
        skipped
    }

    /// Records a gap of unknown size, for the next run.
    pub(super) fn note_gap(&mut self) {
        self.missed += 1;
    }

    /// Appends a gap marker, and removes the previous one. The program must read the state again
    /// after the last event from before the gap.
    pub(super) fn push_marker(&mut self, entry: Arc<Entry>) -> Skipped {
        if let Some(previous) = self.marker.replace(self.next_position) {
            self.remove(previous);
        }
        self.push(entry)
    }

    /// Removes the oldest event. Also returns the number of events lost since the previous call.
    pub(super) fn pop(&mut self) -> Option<(Arc<Entry>, u64)> {
        let at_least = u64::from(self.marker.as_ref() == self.events.keys().next());
        let entry = self.remove_oldest()?;
        Some((entry, mem::take(&mut self.missed).max(at_least)))
    }

    /// Whether the queue is too long or too large. The newest event is kept whatever its size.
    fn exceeds(&self, length: usize) -> bool {
        self.events.len() > length || (self.bytes > MAX_QUEUED_BYTES && self.events.len() > 1)
    }

    fn remove_oldest(&mut self) -> Option<Arc<Entry>> {
        let seq = *self.events.keys().next()?;
        self.remove(seq)
    }

    fn remove(&mut self, seq: u64) -> Option<Arc<Entry>> {
        let is_newest = !self.superseded.remove(&seq);
        let entry = self.events.remove(&seq)?;
        self.bytes -= entry.bytes;
        if is_newest && let Some(subject) = subject(&entry.object) {
            self.newest.remove(&subject);
        }
        Some(entry)
    }
}

/// The key or member whose state an event reports. Other events, such as broadcasts, have no
/// subject and never supersede each other.
fn subject(event: &Value) -> Option<String> {
    let field = |name: &str| event.get(name)?.as_str();
    let kind = field("event")?;
    let subject = match kind {
        "map_changed" | "agreement_reached" | "agreement_lost" => Some(field("key")?.to_owned()),
        "attribute_changed" => Some(format!("{}/{}", field("id")?, field("key")?)),
        "member_up" | "member_suspected" | "suspicion_cleared" | "member_down" | "member_left"
        | "member_removed" | "member_moved" => Some(field("id")?.to_owned()),
        _ => None,
    };
    // A program may act on `member_down`, and ignore the `member_removed` that follows it.
    Some(format!("{kind}/{}", subject?))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use std::iter;

    use super::*;

    fn entry(seq: usize, object: Value, bytes: usize) -> Arc<Entry> {
        Arc::new(Entry {
            seq: seq.try_into().unwrap(),
            object,
            bytes,
        })
    }

    fn change(seq: usize, key: &str, bytes: usize) -> Arc<Entry> {
        entry(seq, json!({ "event": "map_changed", "key": key }), bytes)
    }

    /// The sequence number and the missed count of every queued event.
    fn drain(mut queue: Queue) -> Vec<(u64, u64)> {
        let events = iter::from_fn(|| queue.pop()).map(|(entry, missed)| (entry.seq, missed));
        let events = events.collect();
        assert!(queue.bytes == 0 && queue.newest.is_empty() && queue.superseded.is_empty());
        events
    }

    #[test]
    fn a_busy_key_does_not_displace_the_last_value_of_another() {
        let mut queue = Queue::default();
        queue.push(change(0, "quiet", 1));
        for seq in 1..=1000 {
            let skipped = queue.push(change(seq, "busy", 1));
            assert_eq!(skipped.superseded, u64::from(seq >= COALESCE_THRESHOLD));
            assert_eq!(skipped.lost, 0);
        }
        let expected: Vec<_> = iter::once(0).chain(746..=1000).map(|s| (s, 0)).collect();
        assert_eq!(drain(queue), expected);
    }

    #[test]
    fn attributes_of_different_members_do_not_supersede_each_other() {
        let mut queue = Queue::default();
        for seq in 0..300 {
            let event = json!({ "event": "attribute_changed", "id": seq.to_string(), "key": "k" });
            assert_eq!(queue.push(entry(seq, event, 1)), Skipped::default());
        }
    }

    #[test]
    fn the_last_event_of_each_kind_survives_a_backlog() {
        let mut queue = Queue::default();
        for seq in 0..300 {
            let kind = if seq == 0 {
                "member_up"
            } else {
                "member_suspected"
            };
            queue.push(entry(seq, json!({ "event": kind, "id": "1" }), 1));
        }
        assert_eq!(drain(queue)[0], (0, 0));
    }

    #[test]
    fn a_full_queue_loses_its_oldest_events_and_reports_them() {
        let mut queue = Queue::default();
        for seq in 0..MAX_QUEUED_EVENTS + 3 {
            let skipped = queue.push(entry(seq, json!({ "event": "broadcast" }), 1));
            assert_eq!(skipped.lost, u64::from(seq >= MAX_QUEUED_EVENTS));
        }
        let events = drain(queue);
        assert_eq!(events.len(), MAX_QUEUED_EVENTS);
        assert_eq!(events[..2], [(3, 3), (4, 0)]);
    }

    #[test]
    fn one_marker_runs_after_the_events_from_before_its_gap() {
        let mut queue = Queue::default();
        for seq in [0, 2] {
            queue.push(change(seq, "k", 1));
            queue.note_gap();
            queue.push_marker(entry(seq + 1, json!({ "event": "map_lagged" }), 1));
        }
        assert_eq!(drain(queue), [(0, 2), (2, 0), (3, 1)]);
    }

    #[test]
    fn the_size_limit_removes_superseded_events_first() {
        let mut queue = Queue::default();
        for (seq, key) in ["a", "b", "b"].into_iter().enumerate() {
            queue.push(change(seq, key, MAX_QUEUED_BYTES / 2));
        }
        assert_eq!(queue.events.keys().collect::<Vec<_>>(), [&0, &2]);
        assert_eq!(queue.push(change(3, "c", MAX_QUEUED_BYTES + 1)).lost, 2);
        assert_eq!(drain(queue), [(3, 2)]);
    }
}
