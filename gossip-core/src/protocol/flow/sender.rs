//! One flow: its responses, retained datagrams, loss detection and probes (rules J3 and J4).
//!
//! Invariants:
//! - `in_flight` counts the datagrams of `sent` that are neither acknowledged nor lost, and `lost`
//!   those that wait for retransmission. Each counts with its weight.
//! - `sent` holds at most [`MAX_UNACKED_DATAGRAMS`], and does not start with an acknowledged one. A
//!   receiver therefore needs to buffer no more than that behind a gap.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use core::time::Duration;

use super::calls::{Calls, Part};
use super::congestion::{Acked, Congestion};
use super::cubic::MAX_WINDOW;
use super::delay::Priority;
use crate::base::origin::Origin;
use crate::base::time::{Instant, part};
use crate::context::{Env, Outgoing, Receiver};
use crate::wire::flow::{FlowAck, FlowHead};

/// The maximum number of datagrams from the oldest unacknowledged one to the latest.
pub(crate) const MAX_UNACKED_DATAGRAMS: usize = 1024;
/// The maximum size of those datagrams, which matters only if they are unusually large.
const MAX_UNACKED_BYTES: usize = 2 << 20;

/// The number of acknowledgements that the sender requests per window, and the largest distance
/// between two.
const ACKS_PER_WINDOW: u32 = 8;
const MAX_ACK_SPACING: u32 = 16;
/// The same for calls. Short ones keep the window small, and would otherwise draw half as many
/// acknowledgements as they have parts.
const CALL_ACKS_PER_WINDOW: u32 = 2;

/// The time for which each datagram postpones the next probe timeout. On a short path even the
/// smallest window exceeds the rate of a policer, so timeouts set the rate. A flow that probed at
/// once would use up the allowance while TCP is waiting, so it does that only below 100 datagrams a
/// second.
const PROBE_SPACING_PER_DATAGRAM: Duration = Duration::from_millis(10);
/// The longest such wait between two timeouts, which is the minimum retransmission timeout of Linux.
const MAX_PROBE_SPACING: Duration = Duration::from_millis(200);
/// The length of a period of losses that is persistent congestion, as a multiple of the probe
/// timeout (RFC 9002, 7.6.1).
const PERSISTENT_CONGESTION_THRESHOLD: u32 = 3;
/// The number of intervals, and of probe timeouts, without an acknowledgement that end a flow.
const FLOW_TIMEOUT: u32 = 4;

/// The kind of a response. A flow carries one of each at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    Batches,
    #[cfg(feature = "broadcast-channel")]
    Broadcasts,
    Delta,
    /// A part of a large request or answer, of which a flow carries any number. Its body is empty.
    #[cfg_attr(
        not(feature = "queries"),
        allow(dead_code, reason = "only queries have calls")
    )]
    Call(Part),
}

/// An encoded body without the flow's header.
#[derive(Debug)]
pub(crate) struct Payload {
    pub(crate) lane: Lane,
    /// The number of regular datagrams that it counts as, so that its size does not affect the rate.
    pub(crate) weight: u32,
    pub(crate) body: Box<[u8]>,
}

/// The delta that a flow carries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FlowDelta {
    pub(crate) session: u32,
    pub(crate) began: Instant,
    /// The size of the chunks so far.
    pub(crate) bytes: usize,
    /// Whether it ends at a checkpoint.
    pub(crate) is_step: bool,
    /// Whether any chunk has been acknowledged.
    pub(crate) has_ack: bool,
    /// The base RTT of its flow, or zero until that is known.
    pub(crate) rtt: Duration,
    /// Whether the last chunk has been encoded.
    pub(crate) is_encoded: bool,
}

impl FlowDelta {
    pub(crate) const fn new(now: Instant, session: u32) -> Self {
        Self {
            session,
            began: now,
            bytes: 0,
            is_step: false,
            has_ack: false,
            rtt: Duration::ZERO,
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
    pub(crate) delta: Option<FlowDelta>,
    /// The parts of repair responses that are not encoded yet, at most one per lane.
    pub(crate) repairs: VecDeque<(Lane, Outgoing)>,
    calls: Calls,
    /// Whether the next new datagram is a part of a call, if there is one.
    #[cfg(feature = "queries")]
    is_turn_of_calls: bool,
    /// A limit on the window, beyond congestion control.
    max_window: u32,
    unsent: VecDeque<Payload>,
    sent: VecDeque<Sent>,
    sent_bytes: usize,
    /// The size of all datagrams that have been acknowledged.
    acked_bytes: usize,
    in_flight: u32,
    lost: u32,
    congestion: Congestion,
    next_number: u32,
    /// The highest acknowledged number.
    acked: Option<u32>,
    /// The datagrams since the last request for an acknowledgement.
    unrequested: u32,
    sent_at: Instant,
    /// When a datagram was last acknowledged, or the flow last became busy.
    heard_at: Instant,
    /// When the next datagram counts as lost.
    loss_at: Option<Instant>,
    /// The probe timeouts since the last acknowledgement.
    timeouts: u32,
    /// When the datagrams were sent that caused the first and the last of them.
    unanswered: Option<(Instant, Instant)>,
    /// The number of datagrams that may exceed the window after a probe timeout.
    probes: u32,
    /// The earliest time of the next probe timeout, and how far datagrams can postpone it.
    next_probe: Instant,
    max_next_probe: Instant,
    /// The earliest time of a probe that the peer causes.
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
        congestion: Congestion,
    ) -> Self {
        Self {
            peer,
            to,
            delta: None,
            repairs: VecDeque::new(),
            calls: Calls::default(),
            #[cfg(feature = "queries")]
            is_turn_of_calls: false,
            max_window: MAX_WINDOW,
            unsent: VecDeque::new(),
            sent: VecDeque::new(),
            sent_bytes: 0,
            acked_bytes: 0,
            in_flight: 0,
            lost: 0,
            congestion,
            next_number: first,
            acked: None,
            unrequested: 0,
            sent_at: now,
            heard_at: now,
            loss_at: None,
            timeouts: 0,
            unanswered: None,
            probes: 0,
            next_probe: now,
            max_next_probe: now,
            next_early_probe: now,
            is_probe_early: false,
        }
    }

    /// Whether there is nothing to encode, send or retransmit.
    pub(super) fn is_idle(&self) -> bool {
        self.delta.is_none()
            && self.repairs.is_empty()
            && self.calls.is_empty()
            && self.unsent.is_empty()
            && self.sent.is_empty()
    }

    /// Whether it has a response to encode, or retains datagrams of one.
    pub(super) fn has_response(&self) -> bool {
        self.delta.is_some() || !self.repairs.is_empty() || self.unacked_bytes() > 0
    }

    pub(super) const fn has_rtt(&self) -> bool {
        self.congestion.has_rtt()
    }

    /// Whether the flow has ended, because it has been idle or unacknowledged for too long, or
    /// this process was paused. The acknowledgements that have waited would inflate its RTT.
    pub(super) fn has_timed_out(&self, env: &Env, late_ack_at: Option<Instant>) -> bool {
        let patience = env
            .link_intervals(1)
            .saturating_add(self.congestion.probe_timeout());
        let silence = env.now - self.heard_at;
        let lateness = self.probe_at().map(|at| env.now - at);
        let mut timeout = patience.saturating_mul(FLOW_TIMEOUT);
        // If the RTT exceeds the timeout, no flow would ever measure it. Each would add its first window
        // to the queue that causes the delay.
        let extended = timeout.saturating_mul(FLOW_TIMEOUT);
        if !self.has_rtt() && late_ack_at.is_some_and(|at| self.heard_at - at < extended) {
            timeout = extended;
        }
        silence > timeout || lateness > Some(env.config.interval.max(MAX_PROBE_SPACING))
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
            let silence = now - self.heard_at;
            let spacing = (MAX_PROBE_SPACING.max(silence)).max(part(self.probe_timeout(), 2));
            self.next_early_probe = now + spacing;
        }
    }

    /// Records that a response begins.
    pub(super) fn on_response(&mut self, now: Instant, to: Receiver) {
        self.to = to;
        if self.is_idle() {
            (self.heard_at, self.timeouts, self.max_window) = (now, 0, MAX_WINDOW);
            self.unanswered = None;
        }
    }

    fn unacked(&self) -> impl Iterator<Item = &Payload> {
        let sent = self.sent.iter().filter(|sent| sent.fate != Fate::Acked);
        sent.map(|sent| &sent.payload).chain(&self.unsent)
    }

    /// The size of all datagrams from the oldest unacknowledged one on.
    pub(crate) fn unacked_bytes(&self) -> usize {
        let unsent = self.unsent.iter().map(|payload| payload.body.len());
        unsent.fold(self.sent_bytes, usize::saturating_add)
    }

    /// The size of all acknowledged datagrams. It wraps around.
    pub(crate) const fn acked_bytes(&self) -> usize {
        self.acked_bytes
    }

    /// The RTT without queueing, or zero until that is known.
    pub(crate) fn base_rtt(&self) -> Duration {
        match self.has_rtt() {
            true => self.congestion.base_rtt(),
            false => Duration::ZERO,
        }
    }

    /// Probes for the bandwidth that other flows of this node have given up.
    pub(crate) const fn resume_slow_start(&mut self) {
        self.congestion.cubic.resume_slow_start();
    }

    /// Whether a response of this kind is being delivered.
    pub(crate) fn is_busy(&self, lane: Lane) -> bool {
        match lane {
            Lane::Delta => self.delta.is_some(),
            _ => self.has_unsent(lane) || self.unacked().any(|payload| payload.lane == lane),
        }
    }

    /// Whether more of a response is waiting for its first transmission.
    fn has_unsent(&self, lane: Lane) -> bool {
        match lane {
            Lane::Delta => self.delta.is_some_and(|delta| !delta.is_encoded),
            Lane::Call(_) => self.calls.has_unsent(),
            _ => self.repairs.iter().any(|(other, _)| *other == lane),
        }
    }

    /// The time without an acknowledgement after which the flow probes.
    pub(crate) fn probe_timeout(&self) -> Duration {
        self.congestion.probe_timeout()
    }

    /// Whether `other` carries a delta through a bottleneck that this flow does not share.
    pub(super) fn bypasses(&self, other: &Self) -> bool {
        other.delta.is_some() && self.congestion.bypasses_queue_of(&other.congestion)
    }

    /// Drops the delta and its datagrams.
    pub(crate) fn stop_delta(&mut self) {
        self.delta = None;
        self.drop_datagrams(|lane| lane == Lane::Delta);
    }

    fn drop_datagrams(&mut self, is_dropped: impl Fn(Lane) -> bool) {
        self.unsent.retain(|payload| !is_dropped(payload.lane));
        self.sent.retain(|sent| !is_dropped(sent.payload.lane));
        self.sent_bytes = self.sent.iter().map(|sent| sent.payload.body.len()).sum();
        (self.in_flight, self.lost) = (self.count(Fate::InFlight), self.count(Fate::Lost));
        self.release();
    }

    /// Queues a datagram.
    pub(crate) fn push(&mut self, payload: Payload) {
        self.unsent.push_back(payload);
    }

    /// Whether the delta goes before a repair, which it does after one.
    pub(crate) fn is_turn_of_delta(&self) -> bool {
        let lanes = self.sent.iter().map(|sent| sent.payload.lane);
        let mut responses = lanes.filter(|lane| !matches!(lane, Lane::Call(_)));
        self.has_unsent(Lane::Delta) && responses.next_back().is_some_and(|it| it != Lane::Delta)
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

    /// Whether [`poll_send`](Self::poll_send) needs a new datagram.
    pub(crate) fn wants_new(&self) -> bool {
        self.lost == 0 && self.unsent.is_empty() && self.may_send_new()
    }

    /// Numbers the next datagram: a lost one, or else a new one. A probe repeats one that is in
    /// flight only if there is neither, because a stream transport would queue both copies. Call
    /// this only if the flow [is open](Self::is_open).
    pub(crate) fn poll_send(
        &mut self,
        now: Instant,
        lateness: Duration,
    ) -> Option<(FlowHead, &Payload)> {
        let (is_probe, is_early) = (self.probes > 0, core::mem::take(&mut self.is_probe_early));
        let at = if self.lost > 0 {
            let (at, sent) =
                (self.sent.iter().enumerate()).find(|(_, it)| it.fate == Fate::Lost)?;
            self.lost = self.lost.saturating_sub(sent.payload.weight);
            at
        } else if self.may_send_new()
            && let Some(payload) = self.unsent.pop_front()
        {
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
            let Some((at, sent)) = repeated else {
                self.probes = 0;
                return None;
            };
            self.in_flight = self.in_flight.saturating_sub(sent.payload.weight);
            at
        };
        let Payload { lane, weight, .. } = self.sent.get(at)?.payload;
        self.in_flight = self.in_flight.saturating_add(weight);
        self.unrequested = self.unrequested.saturating_add(weight);
        self.probes = self.probes.saturating_sub(1);
        self.sent_at = now;
        // Unused time counts for a while, since lost datagrams come in bursts.
        let from = self.next_probe.max(now - MAX_PROBE_SPACING);
        let spacing = PROBE_SPACING_PER_DATAGRAM.saturating_mul(weight);
        self.next_probe = (from + spacing).min(self.max_next_probe);
        self.congestion.on_sent(now, weight, lateness);
        let head = self.next_head(now, lane, is_probe);
        let sent = self.sent.get_mut(at)?;
        (sent.number, sent.at, sent.fate) = (head.number, now, Fate::InFlight);
        sent.first.get_or_insert((head.number, now));
        Some((head, &sent.payload))
    }

    fn next_head(&mut self, now: Instant, lane: Lane, is_probe: bool) -> FlowHead {
        let (number, window, has_more) =
            (self.next_number, self.window(now), self.has_unsent(lane));
        self.next_number = number.wrapping_add(1);
        let acks = match lane {
            Lane::Call(_) => CALL_ACKS_PER_WINDOW,
            _ => ACKS_PER_WINDOW,
        };
        let spacing = window.div_euclid(acks).clamp(2, MAX_ACK_SPACING);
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

    /// Handles an acknowledgement. `lateness` is that of both nodes' loops. Returns whether it shows
    /// that a datagram was lost.
    pub(crate) fn on_ack(&mut self, now: Instant, ack: FlowAck, lateness: Duration) -> bool {
        let in_flight = self.in_flight;
        let mut acked: Option<Acked> = None;
        let mut has_call = false;
        for sent in &mut self.sent {
            let Some((number, at)) = sent.covered_by(ack) else {
                continue;
            };
            if let Some(delta) = &mut self.delta {
                delta.has_ack |= sent.payload.lane == Lane::Delta;
            }
            if let Lane::Call(part) = sent.payload.lane {
                self.calls.on_acked(part);
                has_call = true;
            }
            self.acked_bytes = self.acked_bytes.wrapping_add(sent.payload.body.len());
            let counter = match core::mem::replace(&mut sent.fate, Fate::Acked) {
                Fate::Lost => &mut self.lost,
                _ => &mut self.in_flight,
            };
            *counter = counter.saturating_sub(sent.payload.weight);
            if self.acked.is_none_or(|acked| precedes(acked, number)) {
                self.acked = Some(number);
            }
            acked = Some(Acked {
                count: acked
                    .map_or(0, |it| it.count)
                    .saturating_add(sent.payload.weight),
                oldest: acked.map_or(at, |it| it.oldest.min(at)),
                newest: acked.map_or(at, |it| it.newest.max(at)),
                lateness,
            });
        }
        let Some(mut acked) = acked else {
            return false;
        };
        if self.timeouts > 0 {
            // Earlier acknowledgements were lost. Counting that wait would lengthen the next timeout.
            acked.oldest = acked.newest;
        }
        let outage = self.unanswered.take().map(|(first, last)| last - first);
        let is_persistent = self.congestion.has_rtt()
            && outage
                > Some(
                    self.probe_timeout()
                        .saturating_mul(PERSISTENT_CONGESTION_THRESHOLD),
                );
        (self.heard_at, self.timeouts, self.probes) = (now, 0, 0);
        self.congestion.on_acked(now, acked, in_flight);
        if has_call {
            self.congestion.on_call_acked();
        }
        if let Some(delta) = &mut self.delta {
            delta.rtt = self.congestion.base_rtt();
        }
        self.release();
        let has_loss = self.detect_loss(now);
        if has_loss && is_persistent {
            self.congestion.cubic.on_persistent_congestion();
        }
        self.check();
        has_loss
    }

    fn count(&self, fate: Fate) -> u32 {
        let sent = self.sent.iter().filter(|it| it.fate == fate);
        sent.map(|it| it.payload.weight).sum()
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
        while let Some(sent) = self.sent.pop_front_if(|it| it.fate == Fate::Acked) {
            self.sent_bytes = self.sent_bytes.saturating_sub(sent.payload.body.len());
        }
        let is_encoded = self.delta.is_some_and(|delta| delta.is_encoded);
        if is_encoded && self.unacked().all(|it| it.lane != Lane::Delta) {
            self.delta = None;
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
            let due = sent.at + delay;
            if due > now {
                self.loss_at = Some(self.loss_at.map_or(due, |other| other.min(due)));
                continue;
            }
            sent.fate = Fate::Lost;
            self.in_flight = self.in_flight.saturating_sub(sent.payload.weight);
            self.lost = self.lost.saturating_add(sent.payload.weight);
            self.congestion.cubic.on_lost(now, sent.at);
        }
        self.lost > before
    }

    /// When the flow probes, unless an acknowledgement arrives first (RFC 9002, 6.2.1).
    fn probe_at(&self) -> Option<Instant> {
        let delay = self
            .probe_timeout()
            .saturating_mul(2_u32.saturating_pow(self.timeouts));
        let since = self.sent_at.max(self.heard_at);
        (self.in_flight > 0 && self.probes == 0 && self.loss_at.is_none())
            .then(|| (since + delay).max(self.next_probe))
    }

    /// Handles the loss and probe timers.
    pub(super) fn on_timeout(&mut self, env: &Env) {
        if self.loss_at.is_some_and(|at| at <= env.now) {
            self.detect_loss(env.now);
        }
        if self.probe_at().is_some_and(|at| at <= env.now) {
            self.timeouts = self.timeouts.saturating_add(1);
            self.probes = if self.congestion.has_rtt() { 2 } else { 1 };
            self.max_next_probe = env.now + MAX_PROBE_SPACING;
            let first = self.unanswered.map_or(self.sent_at, |(first, _)| first);
            self.unanswered = Some((first, self.sent_at));
        }
    }

    /// The next time after `now` at which the flow has something to do.
    pub(super) fn deadline(&self, now: Instant) -> Option<Instant> {
        if self.is_idle() {
            return None;
        }
        let has_room = self.in_flight < self.window(now);
        let paced = Some(self.congestion.next_send()).filter(|at| has_room && *at > now);
        let deadlines = [paced, self.loss_at, self.probe_at()];
        deadlines.into_iter().flatten().min()
    }
}

#[cfg(feature = "queries")]
mod carrying_calls;
#[cfg(test)]
mod tests;
