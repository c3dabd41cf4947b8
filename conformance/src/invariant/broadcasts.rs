//! Invariants of broadcast delivery.

use core::ops::{Range, RangeInclusive};
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use gossip_core::{Event, Generation, Key, NodeId, Value};

use super::Violation;

/// Tracks each process's broadcasts, and the deliveries to each process.
///
/// Times may be measured from any fixed starting point.
#[derive(Debug, Default)]
pub struct Broadcasts {
    /// The broadcasts that each node has sent, with one list per process run, the current one last.
    sent: BTreeMap<NodeId, Vec<Vec<Sent>>>,
    /// For each receiver and sender, the last number passed of each sending process, by the
    /// generation in which it started.
    delivered: BTreeMap<NodeId, BTreeMap<NodeId, BTreeMap<Generation, u64>>>,
    /// The receivers that have lost events to a queue overflow, and so may have missed broadcasts.
    lagged: BTreeSet<NodeId>,
    /// The incarnation start of each running sender.
    running: BTreeMap<NodeId, Generation>,
    /// The incarnation start of each running sender that has never evicted a broadcast.
    retaining: BTreeMap<NodeId, Generation>,
    /// The receivers and senders between whom a removal is about to be reported.
    removing: BTreeSet<(NodeId, NodeId)>,
    /// When each node's current process started.
    started: BTreeMap<NodeId, Duration>,
    /// When a broadcast from each process's log was last delivered. A log entry has no remaining
    /// TTL, so a node that passes it on over the channel counts from its delivery.
    last_logged_delivery: BTreeMap<(NodeId, Generation), Duration>,
    pub(crate) age_error: AgeError,
}

/// What has happened in a run that makes a broadcast seem younger than it is.
#[derive(Debug, Default)]
pub(crate) struct AgeError {
    /// The longest time that a datagram has taken to reach a process.
    longest_transit: Duration,
    /// The time for which processes were paused, with datagrams waiting or their clocks stopped.
    paused: Duration,
    /// The lowest and highest offsets of any wall clock, in milliseconds.
    clock_offsets: (i64, i64),
    /// Whether a datagram was lost. A flow retransmits it with the TTL that remained at first.
    has_loss: bool,
}

impl AgeError {
    /// The rounding and the rate of clocks that a node allows for, within a TTL of a minute.
    const MARGIN: Duration = Duration::from_millis(70);
    /// For how long a flow retransmits at the default interval.
    const RETRANSMISSION: Duration = Duration::from_secs(4);

    pub(crate) fn on_transit(&mut self, time: Duration) {
        self.longest_transit = self.longest_transit.max(time);
    }

    pub(crate) fn on_pause(&mut self, time: Duration) {
        self.paused += time;
    }

    pub(crate) fn on_clock(&mut self, ahead_ms: i64) {
        let (lowest, highest) = self.clock_offsets;
        self.clock_offsets = (lowest.min(ahead_ms), highest.max(ahead_ms));
    }

    pub(crate) const fn on_loss(&mut self) {
        self.has_loss = true;
    }

    /// The bound for a broadcast that has passed through at most `hops` links.
    fn bound(&self, hops: usize) -> Duration {
        let (lowest, highest) = self.clock_offsets;
        let transit = self.longest_transit * u32::try_from(hops).unwrap_or(u32::MAX);
        let retransmission = Self::RETRANSMISSION * u32::from(self.has_loss);
        let clocks = Duration::from_millis(highest.abs_diff(lowest));
        Self::MARGIN + transit + retransmission + self.paused + clocks
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Sent {
    name: Key,
    payload: Value,
    at: Duration,
    is_logged: bool,
    /// The earliest time at which the broadcast may expire.
    until: Duration,
}

impl Broadcasts {
    /// Records the start of a process.
    pub(crate) fn start(&mut self, node: NodeId, now: Duration) {
        self.started.insert(node, now);
    }

    fn start_of(&self, node: NodeId) -> Duration {
        self.started.get(&node).copied().unwrap_or_default()
    }

    /// Records a broadcast that a node accepted, and the time for which it retains it.
    pub(crate) fn sent(
        &mut self,
        writer: NodeId,
        name: Key,
        payload: Value,
        kept: Range<Duration>,
    ) {
        let incarnations = self.sent.entry(writer).or_insert_with(|| vec![Vec::new()]);
        if let Some(incarnation) = incarnations.last_mut() {
            incarnation.push(Sent {
                name,
                payload,
                at: kept.start,
                is_logged: false,
                until: kept.end,
            });
        }
    }

    /// Records that a broadcast of a node's current process is in its log.
    pub(crate) fn logged(&mut self, writer: NodeId, number: u64) {
        let incarnation = self.sent.get_mut(&writer).and_then(|all| all.last_mut());
        let index = usize::try_from(number.saturating_sub(1)).unwrap_or(usize::MAX);
        if let Some(sent) = incarnation.and_then(|it| it.get_mut(index)) {
            sent.is_logged = true;
        }
    }

    /// Records the incarnation start of a sender that has just sent a broadcast. Until it evicts
    /// one or ends, none of its unexpired broadcasts may be reported as missed.
    pub(crate) fn retains(
        &mut self,
        writer: NodeId,
        incarnation_start: Generation,
        has_evicted: bool,
    ) {
        self.running.insert(writer, incarnation_start);
        if has_evicted {
            self.retaining.remove(&writer);
        } else {
            self.retaining.insert(writer, incarnation_start);
        }
    }

    /// Records that a reader is removing a writer, and so gives up even its unexpired broadcasts.
    pub(crate) fn removes(&mut self, reader: NodeId, writer: NodeId) {
        self.removing.insert((reader, writer));
    }

    /// Records the end of a process. Its successor restarts the numbering.
    pub(crate) fn end(&mut self, node: NodeId) {
        if let Some(incarnations) = self.sent.get_mut(&node) {
            incarnations.push(Vec::new());
        }
        self.delivered.remove(&node);
        self.running.remove(&node);
        self.retaining.remove(&node);
        self.lagged.remove(&node);
    }

    /// Checks an event: only real broadcasts are delivered, each once and in the sender's order,
    /// and none is skipped unless it has expired or predates the reader, which must then skip it.
    pub(crate) fn observe(
        &mut self,
        reader: NodeId,
        event: &Event,
        now: Duration,
    ) -> Option<Violation> {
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
                self.delivered.remove(&reader);
                self.lagged.insert(reader);
                return None;
            }
            _ => return None,
        };
        let before = self.advance(reader, writer, incarnation_start, number);
        let incarnations = self.sent.get(&writer).map_or(&[][..], Vec::as_slice);
        let written = incarnations
            .iter()
            .find(|incarnation| is_among(incarnation, event, number));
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
        let start = self.start_of(reader);
        let error = self.age_error.bound(self.started.len());
        // Two processes of a sender may have sent the same broadcast under the same number.
        let candidates = incarnations.iter().filter(|it| is_among(it, event, number));
        let mut seems_sent = Duration::ZERO;
        for (_, sent) in candidates.filter_map(|it| numbered_after(it, number - 1).next()) {
            seems_sent = seems_sent.max(sent.at);
            if sent.is_logged {
                let previous = (self.last_logged_delivery).insert((writer, incarnation_start), now);
                seems_sent = seems_sent.max(previous.unwrap_or_default());
            }
        }
        if seems_sent + error < start {
            return Some(Violation::BroadcastBeforeStart { writer, number });
        }
        let mut passed =
            numbered_after(written, before).take_while(|(skipped, _)| *skipped < number);
        let skipped = passed.find(|(_, sent)| start <= sent.at && now < sent.until);
        skipped
            .filter(|_| !self.lagged.contains(&reader))
            .map(|(number, _)| Violation::BroadcastMissing { writer, number })
    }

    /// Checks a report of missed broadcasts: none was delivered or reported before, and none is
    /// still available.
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
        let delivered = self.delivered.entry(reader).or_default();
        let processes = delivered.entry(writer).or_default();
        processes.insert(incarnation_start, number).unwrap_or(0)
    }

    /// At quiescence, checks that a live reader has received the unexpired broadcasts that a live
    /// writer has sent since the reader started.
    #[must_use]
    pub(crate) fn missing(
        &self,
        reader: NodeId,
        writer: NodeId,
        now: Duration,
    ) -> Option<Violation> {
        if reader == writer || self.lagged.contains(&reader) {
            return None;
        }
        let present = self.sent.get(&writer)?.last()?;
        let delivered = self
            .delivered
            .get(&reader)
            .and_then(|delivered| delivered.get(&writer));
        let start = self.start_of(reader);
        let kept = numbered_after(present, 0).filter(|(_, sent)| now < sent.until);
        let (number, _) = kept.last().filter(|(_, sent)| start <= sent.at)?;
        let last = delivered.and_then(|delivered| match self.running.get(&writer) {
            Some(incarnation_start) => delivered.get(incarnation_start),
            None => delivered.values().next_back(),
        });
        let last = last.copied().unwrap_or(0);
        (last != number).then_some(Violation::BroadcastMissing { writer, number })
    }
}

fn numbered_after(incarnation: &[Sent], number: u64) -> impl Iterator<Item = (u64, &Sent)> {
    let later = usize::try_from(number)
        .ok()
        .and_then(|at| incarnation.get(at..));
    (number.saturating_add(1)..=u64::MAX).zip(later.unwrap_or_default())
}

/// Whether an event delivers the name and payload of broadcast `number` among those that one
/// process sent.
fn is_among(incarnation: &[Sent], event: &Event, number: u64) -> bool {
    let Event::Broadcast { name, payload, .. } = event else {
        return false;
    };
    let sent = number
        .checked_sub(1)
        .and_then(|before| numbered_after(incarnation, before).next());
    sent.is_some_and(|(_, sent)| sent.name == *name && sent.payload == *payload)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::invariant::forge::generation;

    const SECOND: Duration = Duration::from_secs(1);
    const WRITER: NodeId = NodeId::from_u64(1);
    const READER: NodeId = NodeId::from_u64(2);

    fn key(text: &str) -> Key {
        Key::new(text).unwrap()
    }

    fn event(start: u64, number: u64, payload: &str) -> Event {
        Event::Broadcast {
            from: WRITER,
            incarnation_start: generation(start),
            number,
            name: key("x"),
            payload: Value::new(payload).unwrap(),
        }
    }

    /// Three broadcasts that expire after 10, 20 and 30 seconds.
    fn three() -> Broadcasts {
        let mut broadcasts = Broadcasts::default();
        for (payload, until) in [("a", 10), ("b", 20), ("c", 30)] {
            let payload = Value::new(payload).unwrap();
            broadcasts.sent(WRITER, key("x"), payload, Duration::ZERO..until * SECOND);
        }
        broadcasts
    }

    #[test]
    fn a_repeated_or_reordered_delivery_is_caught() {
        let mut broadcasts = three();
        for (number, payload) in [(1, "a"), (2, "b"), (3, "c")] {
            let event = event(7, number, payload);
            assert_eq!(broadcasts.observe(READER, &event, SECOND), None);
        }
        assert_eq!(broadcasts.missing(READER, WRITER, SECOND), None);
        let again = broadcasts.observe(READER, &event(7, 2, "b"), SECOND);
        assert_matches!(again, Some(Violation::BroadcastAgain { .. }));
    }

    #[test]
    fn a_broadcast_that_was_never_sent_is_caught() {
        for forged in [event(7, 4, "d"), event(7, 1, "b")] {
            let found = three().observe(READER, &forged, SECOND);
            assert_matches!(found, Some(Violation::NeverBroadcast { .. }));
        }
    }

    #[test]
    fn a_skipped_broadcast_is_caught_unless_it_expired_or_the_receiver_lagged() {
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
    fn an_undelivered_broadcast_is_caught_at_quiescence() {
        let mut broadcasts = three();
        assert!(broadcasts.missing(READER, WRITER, SECOND).is_some());
        assert_eq!(broadcasts.missing(READER, WRITER, 30 * SECOND), None);
        broadcasts.observe(READER, &event(7, 1, "a"), SECOND);
        assert!(broadcasts.missing(READER, WRITER, SECOND).is_some());
    }

    #[test]
    fn a_broadcast_from_before_the_start_is_not_owed_and_its_delivery_is_caught() {
        let mut broadcasts = three();
        broadcasts.observe(READER, &event(7, 1, "a"), SECOND);
        broadcasts.end(READER);
        broadcasts.start(READER, SECOND);
        assert_eq!(broadcasts.missing(READER, WRITER, SECOND), None);
        let again = broadcasts.observe(READER, &event(7, 1, "a"), SECOND);
        assert_matches!(again, Some(Violation::BroadcastBeforeStart { .. }));
    }

    #[test]
    fn a_restart_resets_the_numbering() {
        let mut broadcasts = three();
        broadcasts.observe(READER, &event(7, 1, "a"), SECOND);
        broadcasts.end(WRITER);
        assert_eq!(broadcasts.missing(READER, WRITER, SECOND), None);
        broadcasts.sent(
            WRITER,
            key("x"),
            Value::new("d").unwrap(),
            SECOND..40 * SECOND,
        );
        let first = broadcasts.observe(READER, &event(8, 1, "d"), SECOND);
        assert_eq!(first, None);
    }
}
