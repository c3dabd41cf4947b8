//! One flow: its responses, retained datagrams, loss detection and probes (rules J3 and J4).
//!
//! Invariants:
//! - `in_flight` counts the datagrams of `sent` that are neither acknowledged nor lost, and `lost`
//!   those that wait for retransmission.
//! - `sent` holds at most [`MAX_UNACKED_DATAGRAMS`], and does not start with an acknowledged one. A
//!   receiver therefore needs to buffer no more than that behind a gap.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use core::time::Duration;

use super::congestion::{Acked, Congestion};
use super::cubic::MAX_WINDOW;
use super::delay::Priority;
use crate::base::backoff::Backoff;
use crate::base::bounded::Bounded;
use crate::base::origin::Origin;
use crate::base::time::{Instant, part};
use crate::context::{Env, Outgoing, Receiver};
use crate::model::replica::Cursor;
use crate::wire::flow::{FlowAck, FlowHead};

/// The maximum number of datagrams from the oldest unacknowledged one to the latest.
pub(crate) const MAX_UNACKED_DATAGRAMS: usize = 1024;
/// The maximum size of those datagrams, which matters only if they are unusually large.
const MAX_UNACKED_BYTES: usize = 2 << 20;

/// The number of acknowledged chunks by which a flow recognises an outdated request. A flow that
/// delivers more while a request is on the way is fast enough to repeat them.
const MAX_DELIVERED_CHUNKS: usize = 64;

/// The number of acknowledgements that the sender requests per window, and the largest distance
/// between two.
const ACKS_PER_WINDOW: u32 = 8;
const MAX_ACK_SPACING: u32 = 16;

const PROBE_BACKOFF: Backoff = Backoff {
    attempts_per_doubling: 2,
    max_doublings: 16,
};
/// The backoff until the first RTT sample (RFC 9002, 6.2.1). The first window may be waiting in a
/// long queue, which frequent probes of several senders would keep full.
const INITIAL_PROBE_BACKOFF: Backoff = Backoff {
    attempts_per_doubling: 1,
    max_doublings: 4,
};
/// The delay at which the backoff rests, unless the probe timeout is longer. Most silences are due
/// to loss, which frequent probes overcome.
const MAX_PROBE_DELAY: Duration = Duration::from_millis(500);
/// The probe timeouts after which it rises again, because the probes may only lengthen a queue.
const FREQUENT_PROBES: u32 = 8;
const LATE_PROBE_BACKOFF: Backoff = Backoff {
    attempts_per_doubling: 1,
    max_doublings: 3,
};
/// The minimum time between two probe timeouts, which is the minimum retransmission timeout of
/// Linux. On a short path even the smallest window exceeds the rate of a policer, so timeouts set
/// the rate. With shorter ones, the flow would use up the allowance while TCP is waiting.
const MIN_PROBE_SPACING: Duration = Duration::from_millis(200);
/// The number of consecutive probe timeouts after which a loss is persistent congestion (RFC 9002,
/// 7.6).
const PERSISTENT_CONGESTION_TIMEOUTS: u32 = 3;
/// The number of intervals, and of probe timeouts, without an acknowledgement that end a flow.
const FLOW_TIMEOUT: u32 = 4;

/// The kind of a response. A flow carries one of each at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    Batches,
    #[cfg(feature = "broadcast-channel")]
    Broadcasts,
    Delta,
}

/// An encoded body without the flow's header.
#[derive(Debug)]
pub(crate) struct Payload {
    pub(crate) lane: Lane,
    pub(crate) body: Box<[u8]>,
    /// Where a chunk of a delta begins.
    pub(crate) after: Cursor,
}

/// The delta that a flow carries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stream {
    pub(crate) session: u32,
    /// Where the next chunk begins.
    pub(crate) next: Cursor,
    /// The sender's latest position when it encoded the first chunk.
    pub(crate) first_as_of: Option<u64>,
    /// Whether the stream has reached writes that are newer than its first chunk.
    pub(crate) is_chasing: bool,
    /// Whether the last chunk has been encoded.
    pub(crate) is_encoded: bool,
}

impl Stream {
    pub(crate) fn new(session: u32) -> Self {
        Self {
            session,
            next: Cursor::default(),
            first_as_of: None,
            is_chasing: false,
            is_encoded: false,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    InFlight,
    Lost,
    Acked,
}

#[derive(Debug)]
struct Sent {
    payload: Payload,
    /// The number and the time of its latest transmission.
    number: u32,
    at: Instant,
    /// The same for its first. If the RTT exceeds the probe timeout, only that one is acknowledged
    /// in time.
    first: Option<(u32, Instant)>,
    fate: Fate,
}

impl Sent {
    /// The number and the time of the transmission that an acknowledgement covers.
    fn covered_by(&self, ack: FlowAck) -> Option<(u32, Instant)> {
        let mut transmissions = [(self.number, self.at)].into_iter().chain(self.first);
        transmissions.find(|(number, _)| self.fate != Fate::Acked && ack.covers(*number))
    }
}

/// The sending end of a flow.
#[derive(Debug)]
pub(crate) struct Flow {
    pub(crate) peer: Origin,
    pub(crate) to: Receiver,
    /// The delta, until all of it is acknowledged.
    pub(crate) stream: Option<Stream>,
    /// The parts of repair responses that are not encoded yet, at most one per lane.
    pub(crate) repairs: VecDeque<(Lane, Outgoing)>,
    /// A limit on the window, beyond congestion control.
    max_window: u32,
    unsent: VecDeque<Payload>,
    unsent_bytes: usize,
    sent: VecDeque<Sent>,
    sent_bytes: usize,
    /// Where the latest chunks begin that were acknowledged with no gap before them.
    delivered: Bounded<Cursor, MAX_DELIVERED_CHUNKS>,
    in_flight: u32,
    lost: u32,
    congestion: Congestion,
    next_number: u32,
    /// The highest acknowledged number.
    acked: Option<u32>,
    /// The latest number when a delta was stopped with datagrams in flight, until acknowledgements
    /// reach it. Those datagrams no longer count against the window, but may still be queued.
    abandoned: Option<u32>,
    /// The datagrams since the last request for an acknowledgement.
    unrequested: u32,
    sent_at: Instant,
    /// When a datagram was last acknowledged, or the flow last became busy.
    heard_at: Instant,
    /// When the peer last showed otherwise that it waits for the flow.
    awaited_at: Instant,
    /// When the next datagram counts as lost.
    loss_at: Option<Instant>,
    /// The probe timeouts since the last acknowledgement.
    timeouts: u32,
    /// The number of datagrams that may exceed the window after a probe timeout.
    probes: u32,
    /// The earliest time of the next probe timeout.
    next_probe: Instant,
    /// The same for a probe that the peer causes.
    next_early_probe: Instant,
    /// Whether the peer has caused the next probe.
    is_probe_early: bool,
}

/// Whether `number` was sent before `other`.
const fn precedes(number: u32, other: u32) -> bool {
    other.wrapping_sub(number).cast_signed() > 0
}

impl Flow {
    /// A flow whose numbers start at `first`, which must be random.
    pub(super) fn new(
        now: Instant,
        (peer, to): (Origin, Receiver),
        first: u32,
        window: u32,
    ) -> Self {
        Self {
            peer,
            to,
            stream: None,
            repairs: VecDeque::new(),
            max_window: MAX_WINDOW,
            unsent: VecDeque::new(),
            unsent_bytes: 0,
            sent: VecDeque::new(),
            sent_bytes: 0,
            delivered: Bounded::default(),
            in_flight: 0,
            lost: 0,
            congestion: Congestion::new(now, window),
            next_number: first,
            acked: None,
            abandoned: None,
            unrequested: 0,
            sent_at: now,
            heard_at: now,
            awaited_at: now,
            loss_at: None,
            timeouts: 0,
            probes: 0,
            next_probe: now,
            next_early_probe: now,
            is_probe_early: false,
        }
    }

    /// Whether there is nothing to encode, send or retransmit.
    pub(super) fn is_idle(&self) -> bool {
        self.stream.is_none()
            && self.repairs.is_empty()
            && self.unsent.is_empty()
            && self.sent.is_empty()
    }

    /// Whether the flow has ended, because it has been idle or unacknowledged for too long, or
    /// this process was paused. The acknowledgements that have waited would inflate its RTT.
    pub(super) fn has_timed_out(&self, env: &Env) -> bool {
        let patience = env
            .link_intervals(1)
            .saturating_add(self.congestion.probe_timeout());
        let silence = env.now.saturating_since(self.heard_at.max(self.awaited_at));
        let lateness = self.probe_at().map(|at| env.now.saturating_since(at));
        silence > patience.saturating_mul(FLOW_TIMEOUT)
            || lateness > Some(env.config.interval.max(MIN_PROBE_SPACING))
    }

    /// Keeps the flow, because the peer still waits for it. A new flow would repeat the datagrams
    /// that are queued on the way, and could not use their acknowledgements.
    pub(crate) const fn on_awaited(&mut self, now: Instant) {
        self.awaited_at = now;
    }

    /// Handles a request, from a validated address, for data that is on the way. A flow that is
    /// not being acknowledged moves there, because a NAT may have replaced the peer's port.
    pub(crate) fn on_repeated_request(&mut self, now: Instant, from: Receiver) {
        if self.timeouts > 0 && self.to != from {
            self.to = from;
            self.on_dropped(now);
        }
    }

    /// Probes at once, because the peer has dropped a datagram to check its log first (rule M28b).
    /// After a probe timeout, it would often have written again and need another check.
    pub(crate) fn on_dropped(&mut self, now: Instant) {
        if self.in_flight > 0 && self.next_early_probe <= now {
            (self.probes, self.is_probe_early) = (self.probes.max(1), true);
            // Reports that follow sooner are about datagrams that were already on the way.
            let silence = now.saturating_since(self.heard_at);
            let spacing = (MIN_PROBE_SPACING.max(silence)).max(part(self.probe_timeout(), 2));
            self.next_early_probe = now.saturating_add(spacing);
        }
    }

    /// Records that a response begins.
    pub(super) fn on_response(&mut self, now: Instant, to: Receiver) {
        self.to = to;
        if self.is_idle() {
            (self.heard_at, self.timeouts, self.max_window) = (now, 0, MAX_WINDOW);
        }
    }

    /// The size of the datagrams that were encoded ahead of the window.
    pub(super) const fn unsent_bytes(&self) -> usize {
        self.unsent_bytes
    }

    fn unacked(&self) -> impl Iterator<Item = &Payload> {
        let sent = self.sent.iter().filter(|sent| sent.fate != Fate::Acked);
        sent.map(|sent| &sent.payload).chain(&self.unsent)
    }

    /// Whether a response of this kind is being delivered.
    pub(crate) fn is_busy(&self, lane: Lane) -> bool {
        match lane {
            Lane::Delta => self.stream.is_some(),
            _ => self.has_unsent(lane) || self.unacked().any(|payload| payload.lane == lane),
        }
    }

    /// Whether more of a response is waiting for its first transmission.
    fn has_unsent(&self, lane: Lane) -> bool {
        match lane {
            Lane::Delta => {
                self.stream.is_some_and(|stream| !stream.is_encoded)
                    || self.unsent.back().is_some_and(|last| last.lane == lane)
            }
            _ => self.repairs.iter().any(|(other, _)| *other == lane),
        }
    }

    /// Whether the whole delta has had time to arrive, so that only acknowledgements may be missing.
    /// It has not while an earlier delta may be queued in front of it.
    pub(crate) fn has_sent_stream(&self, now: Instant) -> bool {
        let last = self
            .sent
            .iter()
            .rfind(|sent| sent.payload.lane == Lane::Delta);
        !self.has_unsent(Lane::Delta)
            && self.abandoned.is_none()
            && last.is_some_and(|last| {
                now.saturating_since(last.at) >= self.congestion.min_response_time()
            })
    }

    /// Where the unacknowledged chunks of the delta begin.
    pub(crate) fn unacked_chunks(&self) -> impl Iterator<Item = Cursor> {
        let chunks = self.unacked().filter(|payload| payload.lane == Lane::Delta);
        chunks.map(|chunk| chunk.after)
    }

    /// Whether acknowledgements show that the receiver has recently moved on from this cursor.
    pub(crate) fn has_delivered(&self, cursor: Cursor) -> bool {
        self.delivered.iter().any(|it| cursor.is_continued_at(it))
    }

    /// The time without an acknowledgement after which the flow probes.
    pub(crate) fn probe_timeout(&self) -> Duration {
        self.congestion.probe_timeout()
    }

    /// Whether `other` carries a delta through a bottleneck that this flow does not share.
    pub(super) fn bypasses(&self, other: &Self) -> bool {
        other.stream.is_some() && self.congestion.bypasses_queue_of(&other.congestion)
    }

    /// Drops the delta and its datagrams.
    pub(crate) fn stop_stream(&mut self) {
        self.stream = None;
        self.unsent.retain(|payload| payload.lane != Lane::Delta);
        self.unsent_bytes = self.unsent.iter().map(|payload| payload.body.len()).sum();
        self.sent.retain(|sent| sent.payload.lane != Lane::Delta);
        self.sent_bytes = self.sent.iter().map(|sent| sent.payload.body.len()).sum();
        if self.count(Fate::InFlight) < self.in_flight {
            self.abandoned = Some(self.next_number.wrapping_sub(1));
        }
        (self.in_flight, self.lost) = (self.count(Fate::InFlight), self.count(Fate::Lost));
        self.release();
    }

    /// Queues a datagram. A repair overtakes the chunks that were encoded ahead.
    pub(crate) fn push(&mut self, payload: Payload) {
        self.unsent_bytes = self.unsent_bytes.saturating_add(payload.body.len());
        match payload.lane {
            Lane::Delta => self.unsent.push_back(payload),
            _ => self.unsent.push_front(payload),
        }
    }

    /// The lane of the queued datagram that is sent first.
    pub(crate) fn next_lane(&self) -> Option<Lane> {
        self.unsent.front().map(|payload| payload.lane)
    }

    /// Whether the delta goes before a repair, which it does after one.
    pub(crate) fn is_turn_of_delta(&self) -> bool {
        let is_repair = |sent: &Sent| sent.payload.lane != Lane::Delta;
        self.has_unsent(Lane::Delta) && self.sent.back().is_some_and(is_repair)
    }

    /// Limits the window to `limit`, and the queueing delay according to `priority`.
    pub(crate) const fn limit_window(&mut self, limit: u32, priority: Priority) {
        self.max_window = limit;
        self.congestion.set_priority(priority);
    }

    fn window(&self, now: Instant) -> u32 {
        self.congestion.window(now).min(self.max_window)
    }

    /// Whether a datagram may be sent now.
    pub(crate) fn is_open(&self, now: Instant) -> bool {
        let is_allowed = self.in_flight < self.window(now) && self.congestion.next_send() <= now;
        !self.is_idle() && (self.probes > 0 || is_allowed)
    }

    /// Whether a push of this share of a full datagram may take the same path now (rule J9).
    pub(super) fn admit_push(&mut self, now: Instant, share: f64) -> bool {
        let is_admitted = self.congestion.admits_push(now);
        if is_admitted {
            // The loss of a push does not reduce the window, so the flow has to carry most of the load.
            self.congestion.charge(now, 2.0 * share);
        }
        is_admitted
    }

    /// Whether the latest datagrams have gone unacknowledged, as they do above the path MTU.
    pub(crate) const fn is_probing(&self) -> bool {
        self.timeouts > 0
    }

    /// Whether acknowledgements are so late that the peer repeats its requests many times.
    pub(crate) fn is_backlogged(&self, env: &Env) -> bool {
        self.is_probing() && !self.is_idle() || self.probe_timeout() > env.link_intervals(1)
    }

    fn may_send_new(&self) -> bool {
        self.sent.len() < MAX_UNACKED_DATAGRAMS && self.sent_bytes < MAX_UNACKED_BYTES
    }

    /// Whether [`poll_send`](Self::poll_send) would send a queued datagram.
    pub(crate) fn wants_new(&self) -> bool {
        self.lost == 0 && self.may_send_new()
    }

    /// Numbers the next datagram: a lost one, or else a new one. A probe repeats one that is in
    /// flight only if there is neither, because a stream transport would queue both copies. Call
    /// this only if the flow [is open](Self::is_open).
    pub(crate) fn poll_send(&mut self, now: Instant) -> Option<(FlowHead, &[u8])> {
        let (is_probe, is_early) = (self.probes > 0, core::mem::take(&mut self.is_probe_early));
        let at = if self.lost > 0 {
            self.lost = self.lost.saturating_sub(1);
            self.sent.iter().position(|sent| sent.fate == Fate::Lost)?
        } else if self.may_send_new()
            && let Some(payload) = self.unsent.pop_front()
        {
            self.unsent_bytes = self.unsent_bytes.saturating_sub(payload.body.len());
            self.sent_bytes = self.sent_bytes.saturating_add(payload.body.len());
            self.sent.push_back(Sent {
                payload,
                number: 0,
                at: now,
                first: None,
                fate: Fate::Lost,
            });
            self.sent.len().saturating_sub(1)
        } else {
            let in_flight = (self.sent.iter().enumerate())
                .filter(|(_, sent)| is_probe && sent.fate == Fate::InFlight);
            // Of a delta, the peer drops only the chunk that completes it (rule M28b).
            let dropped =
                (in_flight.clone()).rfind(|(_, it)| is_early && it.payload.lane == Lane::Delta);
            let repeated = dropped.or_else(|| in_flight.min_by_key(|(_, sent)| sent.at));
            let Some((at, _)) = repeated else {
                self.probes = 0;
                return None;
            };
            self.in_flight = self.in_flight.saturating_sub(1);
            at
        };
        self.in_flight = self.in_flight.saturating_add(1);
        self.probes = self.probes.saturating_sub(1);
        self.sent_at = now;
        self.congestion.on_sent(now);
        let head = self.next_head(now, self.sent.get(at)?.payload.lane, is_probe);
        let sent = self.sent.get_mut(at)?;
        (sent.number, sent.at, sent.fate) = (head.number, now, Fate::InFlight);
        sent.first.get_or_insert((head.number, now));
        Some((head, &sent.payload.body))
    }

    fn next_head(&mut self, now: Instant, lane: Lane, is_probe: bool) -> FlowHead {
        let (number, window, has_more) =
            (self.next_number, self.window(now), self.has_unsent(lane));
        self.next_number = number.wrapping_add(1);
        self.unrequested = self.unrequested.saturating_add(1);
        let spacing = (window.div_euclid(ACKS_PER_WINDOW)).clamp(2, MAX_ACK_SPACING);
        let wants_ack = is_probe
            || !has_more
            || !self.may_send_new()
            || self.unrequested >= spacing.min(window.div_euclid(2));
        if wants_ack {
            self.unrequested = 0;
        }
        FlowHead {
            number,
            wants_ack,
            has_more,
        }
    }

    /// Handles an acknowledgement. Returns whether it shows that a datagram was lost.
    pub(crate) fn on_ack(&mut self, now: Instant, ack: FlowAck) -> bool {
        self.abandoned.take_if(|last| !precedes(ack.number, *last));
        let in_flight = self.in_flight;
        let mut acked: Option<Acked> = None;
        let mut has_gap = false;
        for sent in &mut self.sent {
            let is_chunk = sent.payload.lane == Lane::Delta;
            let Some((number, at)) = sent.covered_by(ack) else {
                has_gap |= is_chunk && sent.fate != Fate::Acked;
                continue;
            };
            // The receiver only buffers a chunk behind a gap, and may yet drop it.
            if is_chunk && !has_gap {
                self.delivered.push(sent.payload.after);
            }
            let counter = match core::mem::replace(&mut sent.fate, Fate::Acked) {
                Fate::Lost => &mut self.lost,
                _ => &mut self.in_flight,
            };
            *counter = counter.saturating_sub(1);
            if self.acked.is_none_or(|acked| precedes(acked, number)) {
                self.acked = Some(number);
            }
            acked = Some(Acked {
                count: acked.map_or(1, |it| it.count.saturating_add(1)),
                oldest: acked.map_or(at, |it| it.oldest.min(at)),
                newest: acked.map_or(at, |it| it.newest.max(at)),
            });
        }
        let Some(acked) = acked else {
            self.on_awaited(now);
            return false;
        };
        let is_persistent =
            self.timeouts >= PERSISTENT_CONGESTION_TIMEOUTS && self.congestion.has_rtt();
        (self.heard_at, self.timeouts, self.probes) = (now, 0, 0);
        self.congestion.on_acked(now, acked, in_flight);
        self.release();
        let had_threshold = self.congestion.cubic.has_threshold();
        let has_loss = self.detect_loss(now);
        if has_loss && is_persistent {
            self.congestion.cubic.on_persistent_congestion();
            // The window at which an outage began says nothing about the capacity of the path.
            if !had_threshold {
                self.congestion.cubic.resume_slow_start();
            }
        }
        self.check();
        has_loss
    }

    fn count(&self, fate: Fate) -> u32 {
        self.sent.iter().map(|it| u32::from(it.fate == fate)).sum()
    }

    /// Asserts the invariants of this module in a debug build. O(window).
    fn check(&self) {
        debug_assert_eq!(self.in_flight, self.count(Fate::InFlight));
        debug_assert_eq!(self.lost, self.count(Fate::Lost));
        debug_assert_eq!(
            self.sent_bytes,
            self.sent
                .iter()
                .map(|it| it.payload.body.len())
                .sum::<usize>()
        );
        debug_assert!(self.sent.len() <= MAX_UNACKED_DATAGRAMS);
        debug_assert!(self.sent.front().is_none_or(|it| it.fate != Fate::Acked));
    }

    /// Frees the leading acknowledged datagrams, and ends a delta that is complete.
    pub(crate) fn release(&mut self) {
        while self
            .sent
            .front()
            .is_some_and(|sent| sent.fate == Fate::Acked)
        {
            let bytes = self.sent.pop_front().map_or(0, |it| it.payload.body.len());
            self.sent_bytes = self.sent_bytes.saturating_sub(bytes);
        }
        let is_encoded = self.stream.is_some_and(|stream| stream.is_encoded);
        if is_encoded && self.unacked_chunks().next().is_none() {
            self.stream = None;
        }
        if self.stream.is_none() {
            self.delivered = Bounded::default();
        }
        if self.is_idle() {
            (self.sent, self.unsent) = (VecDeque::new(), VecDeque::new());
            (self.loss_at, self.probes) = (None, 0);
        }
    }

    /// Marks the datagrams that a later one has overtaken for too long (RFC 9002, 6.1).
    fn detect_loss(&mut self, now: Instant) -> bool {
        let (delay, before) = (self.congestion.loss_delay(), self.lost);
        self.loss_at = None;
        let is_overtaken = |sent: &&mut Sent| {
            sent.fate == Fate::InFlight && self.acked.is_some_and(|it| precedes(sent.number, it))
        };
        for sent in self.sent.iter_mut().filter(is_overtaken) {
            let due = sent.at.saturating_add(delay);
            if due > now {
                self.loss_at = Some(self.loss_at.map_or(due, |other| other.min(due)));
                continue;
            }
            sent.fate = Fate::Lost;
            self.in_flight = self.in_flight.saturating_sub(1);
            self.lost = self.lost.saturating_add(1);
            self.congestion.on_lost(now, sent.at);
        }
        self.lost > before
    }

    /// When the flow probes, unless an acknowledgement arrives first.
    fn probe_at(&self) -> Option<Instant> {
        let timeout = self.congestion.probe_timeout();
        let delay = PROBE_BACKOFF.delay(timeout, self.timeouts);
        let late = self.timeouts.saturating_sub(FREQUENT_PROBES);
        let max = LATE_PROBE_BACKOFF.delay(MAX_PROBE_DELAY, late);
        let delay = match self.congestion.has_rtt() {
            true => delay.min(max.max(timeout.saturating_mul(2))),
            false => INITIAL_PROBE_BACKOFF.delay(timeout, self.timeouts),
        };
        let since = self.sent_at.max(self.heard_at);
        (self.in_flight > 0 && self.probes == 0)
            .then(|| since.saturating_add(delay).max(self.next_probe))
    }

    /// Handles the loss and probe timers.
    pub(super) fn on_timeout(&mut self, env: &Env) {
        if self.loss_at.is_some_and(|at| at <= env.now) {
            self.detect_loss(env.now);
        }
        if self.probe_at().is_some_and(|at| at <= env.now) {
            self.timeouts = self.timeouts.saturating_add(1);
            self.probes = if self.congestion.has_rtt() { 2 } else { 1 };
            self.next_probe = env.now.saturating_add(MIN_PROBE_SPACING);
        }
    }

    /// The next time after `now` at which the flow has something to do.
    pub(super) fn deadline(&self, now: Instant) -> Option<Instant> {
        let has_room = !self.is_idle() && self.in_flight < self.window(now);
        let paced = Some(self.congestion.next_send()).filter(|at| has_room && *at > now);
        let deadlines = [paced, self.loss_at, self.probe_at()];
        deadlines.into_iter().flatten().min()
    }
}

#[cfg(test)]
mod tests;
