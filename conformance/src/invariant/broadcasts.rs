//! Invariants of broadcast delivery.

use core::ops::RangeInclusive;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use gossip_core::{Event, Generation, Key, NodeId, Value};

use super::Violation;

/// Tracks each process's broadcasts, and the deliveries to each process since it last removed the
/// sender.
///
/// Times may be measured from any fixed starting point.
#[derive(Debug, Default)]
pub struct Broadcasts {
    /// The broadcasts that each node has sent, with one list per process run, the current one last.
    sent: BTreeMap<NodeId, Vec<Vec<Sent>>>,
    /// For each receiver and sender, the last number passed of each sending process, by the
    /// generation in which it started.
    told: BTreeMap<NodeId, BTreeMap<NodeId, BTreeMap<Generation, u64>>>,
    /// The receivers that have lost events to a queue overflow, and so may have missed broadcasts.
    lagged: BTreeSet<NodeId>,
    /// The incarnation start of each running sender.
    running: BTreeMap<NodeId, Generation>,
    /// The incarnation start of each running sender that has never evicted a broadcast.
    retaining: BTreeMap<NodeId, Generation>,
    /// The receivers and senders between whom a removal is about to be reported.
    removing: BTreeSet<(NodeId, NodeId)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Sent {
    name: Key,
    payload: Value,
    /// The earliest time at which the broadcast may expire.
    until: Duration,
}

impl Broadcasts {
    /// Records a broadcast that a node accepted, which does not expire before `until`.
    pub fn sent(&mut self, writer: NodeId, name: Key, payload: Value, until: Duration) {
        let lives = self.sent.entry(writer).or_insert_with(|| vec![Vec::new()]);
        if let Some(life) = lives.last_mut() {
            life.push(Sent {
                name,
                payload,
                until,
            });
        }
    }

    /// Records the incarnation start of a sender that has just sent a broadcast. Until it evicts
    /// one or ends, none of its unexpired broadcasts may be reported as missed.
    pub fn retains(&mut self, writer: NodeId, incarnation_start: Generation, has_evicted: bool) {
        self.running.insert(writer, incarnation_start);
        if has_evicted {
            self.retaining.remove(&writer);
        } else {
            self.retaining.insert(writer, incarnation_start);
        }
    }

    /// Records that a reader is removing a writer, and so gives up even its unexpired broadcasts.
    pub fn removes(&mut self, reader: NodeId, writer: NodeId) {
        self.removing.insert((reader, writer));
    }

    /// Records the end of a process. Its successor restarts the numbering, and receives all
    /// broadcasts again.
    pub fn end(&mut self, node: NodeId) {
        if let Some(lives) = self.sent.get_mut(&node) {
            lives.push(Vec::new());
        }
        self.told.remove(&node);
        self.running.remove(&node);
        self.retaining.remove(&node);
        self.lagged.remove(&node);
    }

    /// Checks an event: only real broadcasts are delivered, each once and in the sender's order,
    /// and none is skipped unless it has expired.
    pub fn observe(&mut self, reader: NodeId, event: &Event, now: Duration) -> Option<Violation> {
        let (writer, incarnation_start, number) = match event {
            Event::Broadcast {
                from,
                incarnation_start,
                number,
                ..
            } => (*from, *incarnation_start, *number),
            Event::BroadcastsMissed {
                from,
                incarnation_start,
                first,
                last,
                ..
            } => {
                let missed = *first..=*last;
                return self.observe_missed(reader, *from, *incarnation_start, missed, now);
            }
            Event::Lagged => {
                // Among what it missed may be that a writer was removed.
                self.told.remove(&reader);
                self.lagged.insert(reader);
                return None;
            }
            // What a node removes, it forgets.
            Event::MemberRemoved { id, .. } => {
                self.told.entry(reader).or_default().remove(id);
                return None;
            }
            _ => return None,
        };
        let before = self.advance(reader, writer, incarnation_start, number);
        let lives = self.sent.get(&writer).map_or(&[][..], Vec::as_slice);
        let written = lives.iter().find(|life| is_told(life, event, number));
        let Some(written) = written else {
            return Some(Violation::NeverBroadcast { writer, number });
        };
        if number <= before {
            return Some(Violation::BroadcastAgain {
                writer,
                number,
                before,
            });
        }
        let mut passed =
            numbered_after(written, before).take_while(|(skipped, _)| *skipped < number);
        let skipped = passed.find(|(_, sent)| now < sent.until);
        skipped
            .filter(|_| !self.lagged.contains(&reader))
            .map(|(number, _)| Violation::BroadcastMissing { writer, number })
    }

    /// Checks a report of missed broadcasts: none was passed before, and none could still be had.
    fn observe_missed(
        &mut self,
        reader: NodeId,
        writer: NodeId,
        incarnation_start: Generation,
        missed: RangeInclusive<u64>,
        now: Duration,
    ) -> Option<Violation> {
        let (number, last) = missed.into_inner();
        let before = self.advance(reader, writer, incarnation_start, last);
        if number <= before {
            return Some(Violation::BroadcastAgain {
                writer,
                number,
                before,
            });
        }
        if self.removing.remove(&(reader, writer))
            || self.retaining.get(&writer) != Some(&incarnation_start)
        {
            return None;
        }
        let present = self.sent.get(&writer)?.last()?;
        match numbered_after(present, last - 1).next() {
            Some((_, sent)) if sent.until <= now => None,
            Some((number, _)) => Some(Violation::BroadcastMissing { writer, number }),
            None => Some(Violation::NeverBroadcast {
                writer,
                number: last,
            }),
        }
    }

    /// Records the number that a reader has reached, and returns the previous one.
    fn advance(
        &mut self,
        reader: NodeId,
        writer: NodeId,
        incarnation_start: Generation,
        number: u64,
    ) -> u64 {
        let told = self.told.entry(reader).or_default();
        let processes = told.entry(writer).or_default();
        processes.insert(incarnation_start, number).unwrap_or(0)
    }

    /// At quiescence, checks that a live reader has received a live writer's unexpired broadcasts.
    #[must_use]
    pub fn missing(&self, reader: NodeId, writer: NodeId, now: Duration) -> Option<Violation> {
        if reader == writer || self.lagged.contains(&reader) {
            return None;
        }
        let present = self.sent.get(&writer)?.last()?;
        let told = self.told.get(&reader).and_then(|told| told.get(&writer));
        let kept = numbered_after(present, 0).filter(|(_, sent)| now < sent.until);
        let (number, _) = kept.last()?;
        let last = told.and_then(|told| match self.running.get(&writer) {
            Some(incarnation_start) => told.get(incarnation_start),
            None => told.values().next_back(),
        });
        let last = last.copied().unwrap_or(0);
        (last != number).then_some(Violation::BroadcastMissing { writer, number })
    }
}

fn numbered_after(life: &[Sent], number: u64) -> impl Iterator<Item = (u64, &Sent)> {
    let later = usize::try_from(number).ok().and_then(|at| life.get(at..));
    (number.saturating_add(1)..=u64::MAX).zip(later.unwrap_or_default())
}

/// Whether an event delivers the name and payload of broadcast number `told` among those that one
/// process sent, `life`.
fn is_told(life: &[Sent], event: &Event, told: u64) -> bool {
    let Event::Broadcast { name, payload, .. } = event else {
        return false;
    };
    let sent = told
        .checked_sub(1)
        .and_then(|before| numbered_after(life, before).next());
    sent.is_some_and(|(_, sent)| sent.name == *name && sent.payload == *payload)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariant::forge::generation;

    const SECOND: Duration = Duration::from_secs(1);
    const WRITER: NodeId = NodeId::from_u64(1);
    const READER: NodeId = NodeId::from_u64(2);

    fn key(text: &str) -> Key {
        Key::new(text).unwrap()
    }

    fn event(life: u64, number: u64, payload: &str) -> Event {
        Event::Broadcast {
            from: WRITER,
            incarnation_start: generation(life),
            number,
            name: key("x"),
            payload: Value::new(payload).unwrap(),
        }
    }

    /// Three were sent, which expire after 10, 20 and 30 seconds.
    fn three() -> Broadcasts {
        let mut broadcasts = Broadcasts::default();
        for (payload, until) in [("a", 10), ("b", 20), ("c", 30)] {
            let payload = Value::new(payload).unwrap();
            broadcasts.sent(WRITER, key("x"), payload, until * SECOND);
        }
        broadcasts
    }

    #[test]
    fn what_was_sent_is_told_once_and_in_order() {
        let mut broadcasts = three();
        for (number, payload) in [(1, "a"), (2, "b"), (3, "c")] {
            let event = event(7, number, payload);
            assert_eq!(broadcasts.observe(READER, &event, SECOND), None);
        }
        assert_eq!(broadcasts.missing(READER, WRITER, SECOND), None);
        let again = broadcasts.observe(READER, &event(7, 2, "b"), SECOND);
        assert!(matches!(again, Some(Violation::BroadcastAgain { .. })));
    }

    #[test]
    fn what_nobody_sent_is_caught() {
        for forged in [event(7, 4, "d"), event(7, 1, "b")] {
            let found = three().observe(READER, &forged, SECOND);
            assert!(matches!(found, Some(Violation::NeverBroadcast { .. })));
        }
    }

    #[test]
    fn what_is_left_out_is_caught_unless_it_has_expired_or_the_reader_knows() {
        let second = event(7, 2, "b");
        let found = three().observe(READER, &second, SECOND);
        let missing = Violation::BroadcastMissing {
            writer: WRITER,
            number: 1,
        };
        assert_eq!(found, Some(missing));
        assert_eq!(three().observe(READER, &second, 10 * SECOND), None);
        let mut lagged = three();
        lagged.observe(READER, &Event::Lagged, SECOND);
        assert_eq!(lagged.observe(READER, &second, SECOND), None);
    }

    #[test]
    fn what_is_never_told_is_caught_in_the_end() {
        let mut broadcasts = three();
        assert!(broadcasts.missing(READER, WRITER, SECOND).is_some());
        assert_eq!(broadcasts.missing(READER, WRITER, 30 * SECOND), None);
        broadcasts.observe(READER, &event(7, 1, "a"), SECOND);
        assert!(broadcasts.missing(READER, WRITER, SECOND).is_some());
    }

    #[test]
    fn a_new_process_is_told_anew_and_numbers_anew() {
        let mut broadcasts = three();
        broadcasts.observe(READER, &event(7, 1, "a"), SECOND);
        broadcasts.end(READER);
        let again = broadcasts.observe(READER, &event(7, 1, "a"), SECOND);
        assert_eq!(again, None);
        broadcasts.end(WRITER);
        assert_eq!(broadcasts.missing(READER, WRITER, SECOND), None);
        broadcasts.sent(WRITER, key("x"), Value::new("d").unwrap(), 40 * SECOND);
        let first = broadcasts.observe(READER, &event(8, 1, "d"), SECOND);
        assert_eq!(first, None);
    }
}
