//! The sending side of a connection: flow control, liveness pings and the closing handshake.
//!
//! Bytes that have been handed to the kernel cannot be overtaken. The sender therefore limits the
//! unacknowledged bytes to a window that keeps the queueing delay near [`TARGET_QUEUE_DELAY`], and
//! holds the rest in a backlog that urgent datagrams bypass.

use std::collections::VecDeque;
use std::time::Duration;

use gossip_core::Instant;
use gossip_core::util::RttEstimator;

use super::frame::{Frame, Preamble};
use super::queue::{Queue, cost, is_urgent};

const MIN_STREAM_WINDOW: usize = 16 << 10;
const INITIAL_STREAM_WINDOW: usize = 64 << 10;
const MAX_STREAM_WINDOW: usize = 4 << 20;
/// The window shrinks while round trips take this much longer than the shortest one.
const TARGET_QUEUE_DELAY: Duration = Duration::from_millis(100);
/// A ping follows at least every this many bytes, so a full window always contains one.
const PING_SPACING_BYTES: usize = MIN_STREAM_WINDOW;
/// A datagram is followed by a ping if the last one is at least this old.
const PING_SPACING: Duration = Duration::from_millis(250);
/// The minimum time for which a ping must be unanswered before the connection is replaced.
const MIN_OVERDUE_TIME: Duration = Duration::from_millis(400);
/// The same before the first RTT sample (RFC 1122, 4.2.3.1). An accepted connection opens at once,
/// so its setup time says nothing about the path.
const INITIAL_OVERDUE_TIME: Duration = Duration::from_secs(3);
/// The transmission time allowed for each byte ahead of a ping, which is that of a slow link.
const TIME_PER_BYTE: Duration = Duration::from_micros(30);
/// How many bytes may bypass the backlog between two acknowledgements.
pub(super) const BYPASS_BYTES: usize = 8 << 10;
/// The capacity that an empty output buffer keeps.
const RETAINED_OUTPUT_BYTES: usize = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Open,
    /// `Close` is sent once the backlog is empty.
    Draining,
    /// `Close` has been sent. Only pongs follow.
    Closed,
}

/// An unanswered ping.
#[derive(Clone, Copy, Debug)]
struct Mark {
    number: u64,
    sent: Instant,
    /// The bytes between the previous ping and this one.
    bytes: usize,
}

#[derive(Debug)]
pub(super) struct Sender {
    /// Whole frames, of which the first `written` bytes have been written.
    output: Vec<u8>,
    written: usize,
    backlog: Queue,
    stage: Stage,
    window: usize,
    in_flight: usize,
    /// The part of `in_flight` that no ping follows yet.
    unmarked: usize,
    bypassed: usize,
    marks: VecDeque<Mark>,
    pings: u64,
    last_ping: Instant,
    min_rtt: Option<Duration>,
    rtt: RttEstimator,
    /// When the current wait for the peer began, or the peer last acknowledged something.
    progress: Instant,
    /// The latest ping of the peer that has not been answered.
    owed_pong: Option<u64>,
    /// The unwritten output up to the end of the last pong. Only one pong is ever unwritten, so a
    /// peer that pings without reading cannot grow the output.
    until_pong: usize,
}

impl Sender {
    pub(super) fn new(now: Instant, preamble: Preamble) -> Self {
        let mut output = Vec::new();
        Frame::Preamble(preamble).encode(&mut output);
        Self {
            output,
            written: 0,
            backlog: Queue::default(),
            stage: Stage::Open,
            window: INITIAL_STREAM_WINDOW,
            in_flight: 0,
            unmarked: 0,
            bypassed: 0,
            marks: VecDeque::new(),
            pings: 0,
            last_ping: now,
            min_rtt: None,
            rtt: RttEstimator::default(),
            progress: now,
            owed_pong: None,
            until_pong: 0,
        }
    }

    pub(super) fn output(&self) -> &[u8] {
        self.output.get(self.written..).unwrap_or_default()
    }

    pub(super) fn queued_bytes(&self) -> usize {
        self.output().len().saturating_add(self.backlog.bytes())
    }

    pub(super) fn backlog_len(&self) -> usize {
        self.backlog.len()
    }

    pub(super) fn is_closing(&self) -> bool {
        self.stage != Stage::Open
    }

    /// Whether `Close` has been written and no pong is outstanding. Closing a socket before an
    /// expected pong arrives would reset the connection, which can discard data.
    pub(super) fn is_finished(&self) -> bool {
        self.stage == Stage::Closed && self.marks.is_empty() && self.output().is_empty()
    }

    /// Since when the sender has been waiting for the peer without progress.
    pub(super) fn waiting_since(&self) -> Option<Instant> {
        (self.is_closing() || !self.marks.is_empty()).then_some(self.progress)
    }

    /// Whether a ping has been unanswered for much longer than a round trip. `setup` is how long
    /// the connection took to open, which stands in for missing samples.
    pub(super) fn is_overdue(&self, now: Instant, setup: Duration) -> bool {
        self.marks.front().is_some_and(|mark| {
            let bytes = u32::try_from(mark.bytes).unwrap_or(u32::MAX);
            let min = (self.min_rtt).map_or(INITIAL_OVERDUE_TIME, |_| MIN_OVERDUE_TIME);
            let usual = self.rtt.timeout().max(setup.saturating_mul(2)).max(min);
            now.saturating_since(self.progress)
                > usual.saturating_add(TIME_PER_BYTE.saturating_mul(bytes))
        })
    }

    /// Whether `payload` may skip the backlog.
    pub(super) const fn can_bypass(&self, payload: &[u8]) -> bool {
        is_urgent(payload) && self.bypassed.saturating_add(cost(payload)) <= BYPASS_BYTES
    }

    pub(super) fn push(&mut self, now: Instant, payload: &[u8]) {
        debug_assert!(!self.is_closing());
        if self.backlog.is_empty() && self.has_window() {
            self.commit(now, payload);
        } else if self.can_bypass(payload) {
            self.bypassed = self.bypassed.saturating_add(cost(payload));
            self.commit(now, payload);
        } else {
            self.backlog.push(now, payload);
        }
    }

    /// Starts the closing handshake. The backlog is still sent.
    pub(super) fn close(&mut self, now: Instant) {
        if self.stage == Stage::Open {
            self.progress = self.waiting_since().unwrap_or(now);
            self.stage = Stage::Draining;
        }
    }

    /// Sends a ping unless one is outstanding.
    pub(super) fn check_liveness(&mut self, now: Instant) {
        if self.waiting_since().is_none() {
            self.ping(now);
        }
    }

    pub(super) const fn on_ping(&mut self, number: u64) {
        self.owed_pong = Some(number);
    }

    pub(super) fn on_pong(&mut self, now: Instant, number: u64) {
        let is_limited = self.in_flight >= self.window.div_euclid(2);
        while let Some(mark) = self.marks.front().copied().filter(|it| it.number <= number) {
            self.marks.pop_front();
            self.in_flight = self.in_flight.saturating_sub(mark.bytes);
            self.bypassed = 0;
            self.progress = now;
            let rtt = now.saturating_since(mark.sent);
            let min_rtt = self.min_rtt.map_or(rtt, |min| min.min(rtt));
            self.min_rtt = Some(min_rtt);
            self.rtt.update(rtt);
            if rtt.saturating_sub(min_rtt) > TARGET_QUEUE_DELAY {
                self.window = self.window.saturating_sub(mark.bytes.div_euclid(2));
            } else if is_limited {
                self.window = self.window.saturating_add(mark.bytes);
            }
            self.window = self.window.clamp(MIN_STREAM_WINDOW, MAX_STREAM_WINDOW);
        }
    }

    pub(super) fn on_written(&mut self, len: usize) {
        self.written = self.written.saturating_add(len).min(self.output.len());
        self.until_pong = self.until_pong.saturating_sub(len);
        if self.written >= self.output().len() {
            self.output.drain(..self.written);
            self.written = 0;
            let needed = self.output.len().saturating_mul(2);
            self.output.shrink_to(needed.max(RETAINED_OUTPUT_BYTES));
        }
    }

    /// Moves everything that may be sent now to the output. Returns how many datagrams expired.
    pub(super) fn advance(&mut self, now: Instant) -> usize {
        if self.until_pong == 0
            && let Some(number) = self.owed_pong.take()
        {
            Frame::Pong(number).encode(&mut self.output);
            self.until_pong = self.output().len();
        }
        let expired = self.backlog.expire(now);
        while self.has_window()
            && let Some(payload) = self.backlog.pop()
        {
            self.commit(now, &payload);
        }
        if self.stage == Stage::Draining && self.backlog.is_empty() {
            Frame::Close.encode(&mut self.output);
            self.stage = Stage::Closed;
        }
        expired
    }

    /// The output is checked too, because a peer can acknowledge pings that it has not read.
    fn has_window(&self) -> bool {
        self.in_flight.max(self.output().len()) < self.window
    }

    fn commit(&mut self, now: Instant, payload: &[u8]) {
        Frame::Datagram(payload).encode(&mut self.output);
        self.in_flight = self.in_flight.saturating_add(cost(payload));
        self.unmarked = self.unmarked.saturating_add(cost(payload));
        if self.unmarked >= PING_SPACING_BYTES
            || now.saturating_since(self.last_ping) >= PING_SPACING
        {
            self.ping(now);
        }
    }

    fn ping(&mut self, now: Instant) {
        self.progress = self.waiting_since().unwrap_or(now);
        self.pings = self.pings.saturating_add(1);
        self.last_ping = now;
        self.marks.push_back(Mark {
            number: self.pings,
            sent: now,
            bytes: core::mem::take(&mut self.unmarked),
        });
        Frame::Ping(self.pings).encode(&mut self.output);
    }
}
