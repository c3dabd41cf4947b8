//! A bounded log of recent events for the event streams. Slow readers never block the writer.

use std::borrow::Cow;
use std::collections::{BTreeSet, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use gossip_mio::Durations;
use gossip_mio::gossip_core::{Event, NodeId, UnixTime};
use serde_json::Value;

use super::propagation::Propagation;
use crate::base::gaps;
use crate::output::json::json_line;
use crate::output::report::Line;

/// The number of events kept.
const MAX_JOURNAL_EVENTS: usize = 1024;

/// The total size of the events kept. The latest event is kept whatever its size.
const MAX_JOURNAL_BYTES: usize = 16 << 20;

/// The size up to which an event keeps its JSON, so that all streams share one serialisation.
const MAX_CACHED_BYTES: usize = 4 << 10;

/// A pause of readers ends at every such number of events, long before the journal could overflow.
const MAX_EVENTS_PER_PAUSE: u64 = 128;

/// An event with its sequence number.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) seq: u64,
    pub(crate) time: SystemTime,
    pub(crate) line: Line,
    /// The [size](Line::bytes) of `line`.
    pub(crate) bytes: usize,
    json: OnceLock<Box<[u8]>>,
}

impl Entry {
    /// One line of JSON, with its line break.
    pub(crate) fn json(&self) -> Cow<'_, [u8]> {
        let serialise = || json_line(&self.line.numbered(self.seq, self.time));
        match self.bytes <= MAX_CACHED_BYTES {
            true => Cow::Borrowed(self.json.get_or_init(|| serialise().into())),
            false => Cow::Owned(serialise()),
        }
    }
}

/// The most recent events.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    past: Mutex<JournalState>,
    /// Ends the [pauses](Self::pause) of readers.
    crowded: Condvar,
    /// The source of the process id.
    random: RandomState,
}

#[derive(Debug, Default)]
struct JournalState {
    entries: VecDeque<Arc<Entry>>,
    /// The total size of `entries`.
    bytes: usize,
    /// One less than the sequence number of the first event of this process.
    begin: u64,
    /// The sequence number of the latest event.
    latest: u64,
    /// The time of the last event that was evicted.
    evicted_at: Option<SystemTime>,
    propagation: Propagation,
    /// The latest event that has ended pauses.
    crowded_at: u64,
    waiting: Vec<Arc<Waiters>>,
    /// Whether the node has stopped, so that no more events will follow.
    is_over: bool,
}

impl JournalState {
    /// The event after `seq`.
    fn after(&self, seq: u64) -> Next {
        let seq = seq.max(self.begin);
        let nothing = match self.is_over {
            true => Next::Over,
            false => Next::Nothing,
        };
        let Some(first) = self.entries.front() else {
            return nothing;
        };
        if first.seq > seq + 1 {
            return Next::Lagged(first.seq);
        }
        let at = usize::try_from(seq + 1 - first.seq).unwrap_or(usize::MAX);
        self.entries
            .get(at)
            .map_or(nothing, |entry| Next::Entry(Arc::clone(entry)))
    }

    fn join_waiters(&mut self, selection: &Selection) -> Arc<Waiters> {
        if let Some(waiters) = self.waiting.iter().find(|it| it.selection == *selection) {
            return Arc::clone(waiters);
        }
        let waiters = Arc::new(Waiters {
            selection: selection.clone(),
            woken: Condvar::new(),
            woken_by: OnceLock::new(),
        });
        self.waiting.push(Arc::clone(&waiters));
        waiters
    }

    fn leave_waiters(&mut self, waiters: Arc<Waiters>) {
        drop(waiters);
        self.waiting.retain(|it| Arc::strong_count(it) > 1);
    }
}

/// The streams that have caught up, and wait for the same events. Other events do not wake them,
/// and one system call wakes them all.
#[derive(Debug)]
struct Waiters {
    selection: Selection,
    woken: Condvar,
    /// The sequence number of the first selected event. It is set under the journal's lock.
    woken_by: OnceLock<u64>,
}

/// The result of waiting for the next event.
#[derive(Debug)]
pub(crate) enum Next {
    Entry(Arc<Entry>),
    /// Events were evicted. Holds the oldest sequence number still available.
    Lagged(u64),
    Nothing,
    /// The journal has ended.
    Over,
}

impl Journal {
    /// Creates a journal whose sequence numbers start at the Unix time in microseconds. They thus
    /// keep increasing across restarts.
    pub(crate) fn new() -> Self {
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        let micros = since.unwrap_or_default().as_micros();
        Self::from(u64::try_from(micros).unwrap_or_default())
    }

    fn from(begin: u64) -> Self {
        let past = JournalState {
            begin,
            latest: begin,
            ..JournalState::default()
        };
        Self {
            past: Mutex::new(past),
            ..Self::default()
        }
    }

    fn lock(&self) -> MutexGuard<'_, JournalState> {
        self.past.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Appends an event and wakes the readers that wait for it.
    pub(crate) fn note(&self, line: Line) -> Arc<Entry> {
        let (time, bytes) = (SystemTime::now(), line.bytes());
        let mut past = self.lock();
        past.latest += 1;
        let entry = Arc::new(Entry {
            seq: past.latest,
            time,
            line,
            bytes,
            json: OnceLock::new(),
        });
        past.bytes += bytes;
        while past.entries.len() >= MAX_JOURNAL_EVENTS || past.bytes > MAX_JOURNAL_BYTES {
            let Some(oldest) = past.entries.pop_front() else {
                break;
            };
            past.bytes -= oldest.bytes;
            past.evicted_at = Some(oldest.time);
        }
        past.entries.push_back(Arc::clone(&entry));
        let due: Vec<_> = past
            .waiting
            .extract_if(.., |waiters| waiters.selection.has(&entry.line))
            .collect();
        for waiters in &due {
            waiters.woken_by.get_or_init(|| entry.seq);
        }
        let is_crowded = bytes > MAX_CACHED_BYTES || entry.seq.is_multiple_of(MAX_EVENTS_PER_PAUSE);
        if is_crowded {
            past.crowded_at = entry.seq;
        }
        drop(past);
        if is_crowded {
            self.crowded.notify_all();
        }
        for waiters in due {
            waiters.woken.notify_all();
        }
        entry
    }

    /// Records how long another node's write took to arrive, if `event` reports one. `own` is this
    /// node. For an attribute, `written` supplies the write time, which the event lacks.
    pub(crate) fn follow(&self, own: NodeId, event: &Event, written: Option<UnixTime>) {
        let now = SystemTime::now().into();
        self.lock().propagation.follow(own, event, written, now);
    }

    /// Marks the node as stopped and wakes all readers.
    pub(crate) fn end(&self) {
        let mut past = self.lock();
        past.is_over = true;
        for waiters in &past.waiting {
            waiters.woken.notify_all();
        }
    }

    /// The propagation latency of other nodes' map and attribute writes.
    pub(crate) fn propagation(&self) -> [(&'static str, Durations); 2] {
        let propagation = &self.lock().propagation;
        [
            ("map", propagation.map),
            ("attributes", propagation.attributes),
        ]
    }

    /// The sequence number of the latest event.
    pub(crate) fn latest(&self) -> u64 {
        self.lock().latest
    }

    pub(crate) fn is_over(&self) -> bool {
        self.lock().is_over
    }

    /// A random id of this process. The sequence numbers of two processes can overlap.
    pub(crate) fn process(&self) -> String {
        format!("{:016x}", self.random.hash_one(()))
    }

    /// Whether a client's position is from this journal.
    pub(crate) fn has_issued(&self, seq: u64, process: Option<&str>) -> bool {
        let past = self.lock();
        (past.begin..=past.latest).contains(&seq) && process.is_none_or(|id| id == self.process())
    }

    /// The position before the oldest event that is kept, and the time of the event there.
    pub(crate) fn last_evicted(&self) -> (u64, Option<SystemTime>) {
        let past = self.lock();
        let seq = past
            .entries
            .front()
            .map_or(past.latest, |first| first.seq - 1);
        (seq, past.evicted_at)
    }

    /// Lets the events after `seq` gather for `time`. Returns early if they are many or large.
    pub(crate) fn pause(&self, seq: u64, time: Duration) {
        let has_room = |past: &mut JournalState| past.crowded_at <= seq;
        drop(self.crowded.wait_timeout_while(self.lock(), time, has_room));
    }

    /// Returns the next event of a stream. Past its deadline, a stream ends once it has caught up.
    ///
    /// A stream that has caught up waits at most `timeout` for an event that it selects. Its position
    /// moves past the others, so it does not lag when they are evicted.
    pub(crate) fn next_for(&self, stream: &mut EventFilter, timeout: Duration) -> Next {
        let is_overdue = stream.deadline.is_some_and(|at| Instant::now() >= at);
        let mut past = self.lock();
        if is_overdue && stream.after >= past.latest {
            return Next::Over;
        }
        let next = past.after(stream.after);
        if timeout.is_zero() || !matches!(next, Next::Nothing) {
            return next;
        }
        let waiters = past.join_waiters(&stream.selection);
        let waited = waiters.woken.wait_timeout_while(past, timeout, |past| {
            waiters.woken_by.get().is_none() && !past.is_over
        });
        let mut past = waited.unwrap_or_else(PoisonError::into_inner).0;
        stream.after = waiters.woken_by.get().map_or(past.latest, |seq| seq - 1);
        past.leave_waiters(waiters);
        past.after(stream.after)
    }
}

/// The events that a stream wants, whatever their time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Selection {
    /// Only events of these kinds and the markers of their gaps, unless the set is empty.
    pub(crate) kinds: BTreeSet<String>,
    /// Only events of this query. The stream ends with the query.
    pub(crate) query: Option<u64>,
}

impl Selection {
    fn has(&self, line: &Line) -> bool {
        let is_kind = self.kinds.is_empty() || self.kinds.contains(line.event);
        let is_marker = gaps::is_marker(line.event)
            && self
                .kinds
                .iter()
                .any(|kind| gaps::replaces(line.event, kind));
        (is_kind || is_marker) && (self.query.is_none() || self.query == line.query())
    }
}

/// The filter of an event stream.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct EventFilter {
    /// The lines that precede the events.
    pub(crate) notices: Vec<Value>,
    /// Only events after this sequence number.
    pub(crate) after: u64,
    /// Only events at or after this time.
    pub(crate) since: Option<SystemTime>,
    pub(crate) selection: Selection,
    /// When to stop waiting for the query's final event, which a full event queue drops.
    pub(crate) deadline: Option<Instant>,
}

impl EventFilter {
    pub(crate) fn has(&self, entry: &Entry) -> bool {
        self.since.is_none_or(|since| entry.time >= since) && self.selection.has(&entry.line)
    }

    /// Whether this entry ends the stream.
    pub(crate) fn ends_with(&self, entry: &Entry) -> bool {
        self.selection.query.is_some() && entry.line.event == "query_done" && self.has(entry)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::mpsc;
    use std::thread;

    use super::*;
    use crate::output::report::Tone;

    fn journal(events: usize) -> Journal {
        let journal = Journal::default();
        for _ in 0..events {
            journal.note(Line::new("isolated", "isolated", Tone::Bad));
        }
        journal
    }

    fn object(entry: &Entry) -> Value {
        serde_json::from_slice(&entry.json()).unwrap()
    }

    #[test]
    fn large_events_are_evicted_by_size() {
        let journal = journal(5);
        let note = |bytes| {
            journal
                .note(Line::new("map_changed", "map", Tone::Plain).with("new", "x".repeat(bytes)));
            journal.lock().entries.len()
        };
        let third = MAX_JOURNAL_BYTES / 3 + 1;
        assert_eq!([third, third, third].map(note), [6, 7, 2]);
        assert_eq!([MAX_JOURNAL_BYTES + 1, 1, 1].map(note), [1, 1, 2]);
    }

    #[test]
    fn a_map_change_of_any_size_has_all_its_fields_in_order() {
        use crate::output::report::{Names, wall};

        for size in [1, MAX_CACHED_BYTES] {
            let (id, new) = ("0000000000000001", "v".repeat(size));
            let fields = format!(
                r#""key":"k","old":{{"hex":"ff"}},"new":"{new}","writer":"{id}","stamp":"1.0""#
            );
            let event = serde_json::from_str(&format!(r#"{{"event":"map_changed",{fields}}}"#));
            let entry = journal(0).note(Line::of(&event.unwrap(), &Names::default()));
            let start = format!(
                r#"{{"seq":1,"time":"{}","event":"map_changed","id":"{id}","name":"{id}",{fields},"text":"k = v"#,
                wall(entry.time)
            );
            let json = String::from_utf8(entry.json().into_owned()).unwrap();
            assert!(json.starts_with(&start), "{json}");
            assert!(entry.bytes > size);
        }
    }

    #[test]
    fn events_are_ordered_and_slow_readers_lag() {
        let journal = journal(MAX_JOURNAL_EVENTS + 3);
        let Next::Lagged(first) = journal.lock().after(0) else {
            panic!("the first three are gone");
        };
        assert_eq!(first, 4);
        let last = u64::try_from(MAX_JOURNAL_EVENTS + 3).unwrap();
        for seq in first..=last {
            let Next::Entry(entry) = journal.lock().after(seq - 1) else {
                panic!("no event {seq}");
            };
            assert_eq!(object(&entry)["seq"], seq);
        }
        assert_matches!(journal.lock().after(last), Next::Nothing);
        assert_eq!(journal.latest(), last);
    }

    fn stream_of(kinds: &[&str]) -> EventFilter {
        let mut stream = EventFilter::default();
        stream.selection.kinds = kinds.iter().map(|kind| (*kind).to_owned()).collect();
        stream
    }

    fn waiting_readers(journal: &Journal) -> usize {
        let past = journal.lock();
        past.waiting
            .iter()
            .map(|it| Arc::strong_count(it) - 1)
            .sum()
    }

    /// Starts a reader, and returns once it waits. It sends the result of its only wake-up.
    fn reader(journal: &Arc<Journal>, kinds: &[&str]) -> mpsc::Receiver<Next> {
        let (copy, (sender, receiver)) = (Arc::clone(journal), mpsc::channel());
        let (others, mut stream) = (waiting_readers(journal), stream_of(kinds));
        thread::spawn(move || sender.send(copy.next_for(&mut stream, Duration::from_hours(1))));
        while waiting_readers(journal) == others {
            thread::yield_now();
        }
        receiver
    }

    fn wake_up(reader: &mpsc::Receiver<Next>) -> Next {
        reader.recv_timeout(Duration::from_secs(40)).unwrap()
    }

    #[test]
    fn an_event_wakes_a_waiting_reader() {
        let journal = Arc::new(journal(0));
        let reader = reader(&journal, &[]);
        journal.note(Line::new("isolated", "isolated", Tone::Bad));
        assert_matches!(wake_up(&reader), Next::Entry(_));
    }

    #[test]
    fn events_that_a_reader_filters_out_neither_wake_it_nor_make_it_lag() {
        let journal = Arc::new(journal(0));
        let kinds = ["rejoined", "rejoined", "broadcast", "ready"];
        let [first, second, of_marker, idle] = kinds.map(|kind| reader(&journal, &[kind]));
        for _ in 0..2 * MAX_JOURNAL_EVENTS {
            journal.note(Line::new("map_changed", "", Tone::Plain));
        }
        assert_eq!(waiting_readers(&journal), kinds.len());
        let [rejoined, marker] = ["rejoined", "broadcasts_missed"]
            .map(|kind| journal.note(Line::new(kind, "", Tone::Plain)).seq);
        for (reader, seq) in [(first, rejoined), (second, rejoined), (of_marker, marker)] {
            let next = wake_up(&reader);
            assert_matches!(&next, Next::Entry(it) if it.seq == seq,
                "{next:?}"
            );
        }
        journal.end();
        assert_matches!(wake_up(&idle), Next::Over);
        assert!(journal.lock().waiting.is_empty());
    }

    #[test]
    fn a_pause_ends_before_the_reader_lags() {
        for (events, bytes) in [(MAX_EVENTS_PER_PAUSE, 1), (1, MAX_CACHED_BYTES + 1)] {
            let journal = Arc::new(journal(0));
            let (copy, (sender, receiver)) = (Arc::clone(&journal), mpsc::channel());
            thread::spawn(move || {
                copy.pause(0, Duration::from_hours(1));
                sender.send(copy.latest())
            });
            for _ in 0..events {
                journal.note(Line::new("x", "x", Tone::Plain).with_details("x".repeat(bytes)));
            }
            assert_eq!(receiver.recv_timeout(Duration::from_secs(40)), Ok(events));
        }
    }

    #[test]
    fn only_positions_of_this_process_are_resumed() {
        let journal = Journal::from(1000);
        assert_matches!(journal.lock().after(0), Next::Nothing);
        journal.note(Line::new("isolated", "isolated", Tone::Bad));
        for (heard, expected) in [(7, false), (1000, true), (1001, true), (2000, false)] {
            assert_eq!(journal.has_issued(heard, None), expected, "{heard}");
        }
        let Next::Entry(entry) = journal.lock().after(0) else {
            panic!("the journal has no entry");
        };
        assert_eq!(entry.seq, 1001);
        let (earlier, later) = (Journal::new(), Journal::new());
        assert!(earlier.latest() <= later.latest() && earlier.latest() > 1 << 50);
    }

    /// The listing in `gossip-core` has one event of each kind.
    #[cfg(unix)]
    #[test]
    fn the_schema_knows_every_event() {
        use std::fs;
        use std::path::Path;

        use crate::output::report::Names;

        let listing = "../../gossip-core/src/serde_repr/listing.jsonl";
        let listing = Path::new(env!("CARGO_MANIFEST_DIR")).join(listing);
        let listing = fs::read_to_string(listing).unwrap();
        let schema = include_str!("../../schema.json");
        let mut schema: Value = serde_json::from_str(schema).unwrap();
        schema["$ref"] = "#/$defs/event".into();
        let mut compiler = boon::Compiler::new();
        compiler.add_resource("urn:gossip:schema", schema).unwrap();
        let mut schemas = boon::Schemas::new();
        let root = compiler.compile("urn:gossip:schema", &mut schemas).unwrap();
        let events = listing.lines().filter_map(|l| serde_json::from_str(l).ok());
        let events = events.map(|event: Event| Line::of(&event, &Names::default()));
        let own = [
            Line::unresolved("db:7946", "no such host"),
            Line::ready(),
            Line::unsent(),
            Line::store_failed("the disk is full"),
            Line::store_recovered(),
        ];
        let journal = Journal::new();
        let mut count = 0;
        for line in events.chain(own) {
            let entry = journal.note(line);
            let object = object(&entry);
            let checked = schemas.validate(&object, root);
            assert!(checked.is_ok(), "{checked:?}");
            count += 1;
        }
        assert!(count > 30, "{count}");
    }

    #[test]
    fn a_marker_passes_the_filters_whose_events_it_replaces() {
        for (marker, kind, passes) in [
            ("map_lagged", "map_changed", true),
            ("map_lagged", "member_down", false),
            ("lagged", "member_down", true),
            ("lagged", "ready", false),
            ("broadcasts_missed", "broadcast", true),
        ] {
            let entry = journal(0).note(Line::new(marker, "", Tone::Doubt));
            let wanted = stream_of(&[kind]);
            assert_eq!(wanted.has(&entry), passes, "{marker} for {kind}");
        }
    }

    #[test]
    fn filter_selects_matching_events() {
        let journal = journal(1);
        let Next::Entry(entry) = journal.lock().after(0) else {
            panic!("the journal has no entry");
        };
        let mut wanted = EventFilter::default();
        assert!(wanted.has(&entry));
        wanted.selection.kinds.insert("rejoined".to_owned());
        assert!(!wanted.has(&entry));
        wanted.selection.kinds.insert("isolated".to_owned());
        assert!(wanted.has(&entry));
        wanted.since = Some(entry.time + Duration::from_secs(1));
        assert!(!wanted.has(&entry));
    }
}
