//! The failure detector's state for one observed member.
//!
//! An observation has four states: `Alive → Overdue → Suspect → Silent`. Evidence of liveness
//! returns it to `Alive`.
//!
//! - A message that proves that the member hears this node is always evidence of liveness. Any
//!   other message is evidence only for a while after the last such proof (or after the
//!   start of the observation), and never in `Silent` or after a reciprocal ping. Only heartbeats
//!   are samples.
//! - *Overdue*: the heartbeat is late, and the node pings the member once. If only the heartbeat
//!   was lost, the response arrives a second before the member would be suspected, and a subsequent
//!   pause does not add to the loss.
//! - *Suspect*: the silence has reached the suspicion threshold, and the node sends a short burst
//!   of pings. When loss starts suddenly, a window of clean samples would convict by chance. The
//!   burst distinguishes loss from failure within half a second.
//! - *Silent*: the burst went unanswered, and either the silence has reached the conviction
//!   threshold or the member is down. The node votes against the member. In this module,
//!   *conviction* means that vote.
//!
//! # Invariants
//!
//! - A member is always suspected and pinged before it is found silent.
//! - The thresholds always correspond to the current window.
//! - Flap damping doubles the timeouts at most [`damping::MAX_FLAP_DOUBLINGS`] times, and never
//!   beyond [`Damping::max_timeout`].

mod damping;
pub(super) mod statistics;

use core::net::SocketAddr;
use core::time::Duration;

pub(super) use self::damping::{Damping, Extent};
use super::detector::{Detector, Thresholds, Window};
use super::loss::{BURST_TIMEOUT, Loss, MAX_HEARING_INTERVALS};
use super::timing::max_gap;
use crate::base::identity::{Generation, NodeId};
use crate::base::origin::Origin;
use crate::base::time::{Instant, nanos, part};
use crate::context::Receiver;
use crate::model::membership::{Record, Table};

/// The time over which the pings to a suspected member are spread.
const BURST_TIME: Duration = Duration::from_millis(400);
/// The maximum increase of a member's heartbeat counter that is interpreted as lost heartbeats
/// (rule F10). Beyond it counting restarts, or one forged counter would make all later heartbeats
/// look like duplicates.
const MAX_COUNTER_STEP: u64 = 64;
/// A heartbeat whose counter is less than this far behind the latest one counts as reordered or
/// duplicated. Heartbeats are sent an interval apart.
const MAX_REORDERED_HEARTBEATS: u64 = 4;

/// The failure detector's state for one observed member.
// Each heartbeat reads the id and deadline of every observation, so the fields up to the first
// threshold share a cache line. The fields that a heartbeat modifies come next. Microcontrollers
// have no cache lines and no memory to spare for alignment.
#[derive(Debug)]
#[cfg_attr(target_pointer_width = "64", repr(C, align(64)))]
pub(crate) struct Observation {
    pub(super) id: NodeId,
    pub(super) generation: Generation,
    state: ObservationState,
    /// The start of the current silence: the last evidence of liveness, or the start of the
    /// observation.
    silent_from: Instant,
    /// The last proof that the member hears this node, or the start of the observation.
    last_hearing: Instant,
    thresholds: Thresholds,
    /// The counter of the latest heartbeat.
    counter: Option<u64>,
    /// When the latest heartbeat arrived. `None` if the gap to the next one is not a sample.
    last_beat: Option<Instant>,
    /// The last evidence of liveness.
    heard: Option<Instant>,
    /// The measured loss of the member's heartbeats.
    loss: Loss,
    /// The additional silence that is tolerated because the member's heartbeats are being lost.
    loss_tolerance: Duration,
    /// Heartbeats before this time are not samples: they were queued during a process pause.
    samples_from: Instant,
    /// When the observation of this generation began.
    observed_from: Instant,
    /// When its last suspicion or silence ended.
    regained_at: Instant,
    window: Window,
    /// The address in the member's log, cached because a lookup would dominate the cost of a
    /// heartbeat.
    address: Option<SocketAddr>,
    /// Whether a suspicion was reported to the application and has not ended yet.
    is_suspected: bool,
    /// Whether the latest heartbeat was overtaken, and so proved nothing (rule F9).
    is_reordered: bool,
    /// Whether the member has reported that it does not hear this node, since it last proved to.
    is_deaf: bool,
    silence: Silence,
    damping: Damping,
}

/// What has happened since the last evidence of liveness.
#[derive(Clone, Copy, Debug, Default)]
struct Silence {
    /// Whether this process has been paused.
    has_paused: bool,
    /// Whether a pause has restarted the ping burst.
    has_restarted_burst: bool,
    /// Whether messages have arrived that were no evidence.
    has_messages: bool,
    extent: Extent,
    /// The silence that is still tolerated, if traffic to the member has been refused.
    after_refusal: Option<Duration>,
}

#[cfg(target_pointer_width = "64")]
const _: () = assert!(
    core::mem::offset_of!(Observation, thresholds.suspect) <= 64,
    "what is read of all observations fits a cache line"
);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ObservationState {
    Alive,
    Overdue,
    /// The member is suspected and gets a burst of pings. `pinged` have been sent, and the next
    /// ping or the decision is due at `next`.
    Suspect {
        pinged: u32,
        next: Instant,
    },
    Silent {
        since: Instant,
    },
}

/// What a heartbeat's sequence number shows when compared with the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Beat {
    /// The heartbeat is a duplicate or arrived out of order.
    Repeated,
    /// The number of heartbeats sent since the previous one, including this one.
    Counted(u64),
    /// The counter jumped: an outage has ended, or one of the two counters was forged. Counting
    /// restarts, and the heartbeat contributes to neither loss nor timing.
    Jumped,
}

/// The state that a monitored member was in when a sign of life arrived from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LivenessChange {
    /// The member was neither suspect nor silent.
    None,
    /// The member was suspect.
    Cleared,
    /// The member was silent, so the vote against it must be withdrawn.
    Revived,
}

/// The action that is due for a monitored member whose heartbeats are missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Due {
    /// No step is due.
    Nothing,
    /// The member has become suspect: emit an event and ping it.
    Suspected,
    /// Ping the member.
    Ping,
    /// The member is silent: vote against it.
    Silent,
}

/// Returns a member's index in a list sorted by id, or the index at which to insert it.
pub(super) fn position(observations: &[Observation], id: NodeId) -> Result<usize, usize> {
    // Observations are few and large. A linear count loads them in parallel, whereas the loads of a
    // binary search depend on each other.
    let at = observations.iter().filter(|other| other.id < id).count();
    match observations.get(at) {
        Some(observation) if observation.id == id => Ok(at),
        _ => Err(at),
    }
}

/// Finds a member's observation in a list sorted by id.
pub(super) fn find(observations: &[Observation], id: NodeId) -> Option<&Observation> {
    observations.get(position(observations, id).ok()?)
}

/// When a member was last heard. The table is not updated for every message from a neighbour.
pub(super) fn last_heard(observations: &[Observation], record: &Record) -> Option<Instant> {
    let observed = find(observations, record.id()).and_then(Observation::heard);
    observed.max(record.heard())
}

/// Returns the silent members, in list order.
pub(super) fn silent(observations: &[Observation]) -> impl Iterator<Item = NodeId> + Clone {
    observations.iter().filter(|o| o.is_silent()).map(|o| o.id)
}

impl Observation {
    /// Starts observing a member.
    pub(super) fn new(
        id: NodeId,
        generation: Generation,
        capacity: u8,
        detector: &Detector,
        now: Instant,
    ) -> Self {
        let window = Window::new(capacity);
        Self {
            id,
            generation,
            address: None,
            thresholds: detector.thresholds(&window),
            window,
            loss: Loss::default(),
            loss_tolerance: Duration::ZERO,
            counter: None,
            last_beat: None,
            samples_from: now,
            observed_from: now,
            regained_at: Instant::ORIGIN,
            silent_from: now,
            heard: None,
            last_hearing: now,
            state: ObservationState::Alive,
            is_suspected: false,
            is_reordered: false,
            is_deaf: false,
            silence: Silence::default(),
            damping: Damping::default(),
        }
    }

    /// Copies the member's address from the member table. Must be called whenever the member's log
    /// changes.
    pub(super) fn locate(&mut self, table: &Table) {
        self.address = table.get(self.id).and_then(Record::address);
    }

    /// Whether this is the member's address, regardless of IPv4 mapping and IPv6 scope.
    pub(super) fn is_at(&self, address: SocketAddr) -> bool {
        let key = |it: SocketAddr| (it.ip().to_canonical(), it.port());
        self.address.map(key) == Some(key(address))
    }

    pub(super) const fn is_refused(&self) -> bool {
        self.silence.after_refusal.is_some()
    }

    /// Makes the member suspect once its current silence has lasted for `overdue`.
    pub(super) fn record_refusal(&mut self, now: Instant, overdue: Duration) {
        self.silence.after_refusal = Some(overdue);
        if self.is_suspect() {
            self.expedite(now);
        }
    }

    /// Restores the usual deadlines. A burst that the refusal has started is repeated at its usual
    /// time.
    pub(super) fn cancel_refusal(&mut self, now: Instant) {
        if self.silence.after_refusal.take().is_some() && self.is_suspect() {
            let next = self.crosses(self.thresholds.suspect);
            if now < next {
                self.state = ObservationState::Suspect { pinged: 0, next };
            }
        }
    }

    /// The thresholds of the current silence.
    fn limits(&self) -> Thresholds {
        let usual = self.thresholds;
        self.silence
            .after_refusal
            .map_or(usual, |overdue| Thresholds {
                overdue: usual.overdue.min(overdue),
                suspect: usual.suspect.min(overdue),
                // With a long interval, an RTT may exceed the ping burst.
                convict: usual.convict.min(overdue.saturating_add(part(overdue, 4))),
            })
    }

    /// The destination of heartbeats.
    pub(super) const fn receiver(&self) -> Receiver {
        let Self { id, generation, .. } = *self;
        match self.address {
            Some(address) => Receiver::Peer(address, Origin { id, generation }),
            None => Receiver::Member(id),
        }
    }

    /// Records a heartbeat. The caller has already recorded it as evidence of liveness.
    pub(super) fn heartbeat(&mut self, now: Instant, counter: u64, detector: &Detector) -> Beat {
        debug_assert_eq!(
            self.state,
            ObservationState::Alive,
            "a heartbeat is a sign of life"
        );
        debug_assert!(self.silent_from >= now, "a heartbeat is a sign of life");
        let expected = match self.counter {
            None => 1,
            Some(last)
                if counter <= last && last.saturating_sub(counter) < MAX_REORDERED_HEARTBEATS =>
            {
                return Beat::Repeated;
            }
            Some(last) => counter.saturating_sub(last),
        };
        (self.counter, self.is_reordered) = (Some(counter), false);
        let last_beat = self.last_beat.replace(now);
        if !(1..=MAX_COUNTER_STEP).contains(&expected) {
            return Beat::Jumped;
        }
        self.loss.heartbeat(expected);
        if let Some(last_beat) = last_beat.filter(|_| now >= self.samples_from) {
            let spanned = u32::try_from(expected).unwrap_or(u32::MAX);
            let interval = (now - last_beat).checked_div(spanned);
            // Cap the sample at the suspicion threshold, so that a brief outage has a limited
            // effect on the statistics.
            self.window
                .push(interval.unwrap_or_default().min(self.thresholds.suspect));
            self.thresholds = detector.thresholds(&self.window);
        }
        self.loss_tolerance = detector.loss_tolerance(&self.window, self.loss.share());
        Beat::Counted(expected)
    }

    /// Excludes the next heartbeat from the loss rate and the samples, if it has this counter. No
    /// deadline changes.
    #[cfg(feature = "encryption")]
    pub(super) fn skip_heartbeat(&mut self, counter: u64) {
        if self.counter.and_then(|last| last.checked_add(1)) == Some(counter) {
            (self.counter, self.last_beat) = (Some(counter), None);
        }
        self.is_reordered |= self.counter <= Some(counter);
    }

    /// Records a message that proves that the member hears this node.
    pub(super) fn shows_hearing(&mut self, now: Instant) -> LivenessChange {
        self.last_hearing = self.last_hearing.max(now);
        self.is_deaf = false;
        self.mark_alive(now)
    }

    /// Records a message that does not prove that the member hears this node. It is evidence of
    /// liveness only if the member has given such proof at or after `since`, and not revoked it.
    pub(super) fn sends(&mut self, now: Instant, since: Instant) -> LivenessChange {
        debug_assert!(!self.is_silent(), "only hearing ends a silence");
        if self.is_deaf || self.last_hearing < since {
            self.silence.has_messages = true;
            return LivenessChange::None;
        }
        self.mark_alive(now)
    }

    /// For how long after a proof that the member hears this node any message counts: until loss
    /// cannot explain the absence of the next proof. `node_loss` covers all neighbours.
    pub(super) fn hearing_time(&self, node_loss: Loss, interval: Duration) -> Duration {
        let intervals = if self.is_reordered {
            MAX_HEARING_INTERVALS
        } else {
            self.loss.longest_run().max(node_loss.longest_run())
        };
        interval
            .saturating_mul(intervals)
            .max(self.thresholds.overdue)
    }

    /// Whether a heartbeat has arrived since `time`, and neither a reciprocal ping nor a pause of
    /// this process has followed it.
    pub(super) fn has_heartbeat_since(&self, time: Instant) -> bool {
        self.last_beat >= Some(time)
    }

    /// Whether the member has sent messages since the last evidence of liveness.
    pub(super) const fn is_sending(&self) -> bool {
        self.silence.has_messages
    }

    fn mark_alive(&mut self, now: Instant) -> LivenessChange {
        self.silent_from = self.silent_from.max(now);
        self.heard = Some(self.silent_from);
        if self.is_suspect() || self.is_silent() {
            self.regained_at = now;
        }
        self.silence = Silence::default();
        match core::mem::replace(&mut self.state, ObservationState::Alive) {
            ObservationState::Alive | ObservationState::Overdue => LivenessChange::None,
            ObservationState::Suspect { .. } => LivenessChange::Cleared,
            ObservationState::Silent { .. } => {
                // The silence was an outage: it is not a sample, and the missing heartbeats are not
                // packet loss. Counting half a minute of them as lost would raise the loss
                // tolerance by many intervals.
                self.last_beat = None;
                self.counter = None;
                LivenessChange::Revived
            }
        }
    }

    /// Keeps the heartbeats that were queued during a pause of this process out of the timing
    /// statistics.
    pub(super) fn skip_sample(&mut self, now: Instant, interval: Duration) {
        self.last_beat = None;
        self.samples_from = now + part(interval, 2);
    }

    /// Discounts a process pause of `gap` from the member's silence.
    ///
    /// Messages sent during the pause may still be queued, so the member gets more time. If the
    /// process has run for long enough to hear the member since the last pause, this one counts as
    /// silence, but leaves time for a ping (rule F48). Call this before [`Self::skip_sample`].
    pub(super) fn discount_pause(&mut self, now: Instant, gap: Duration, interval: Duration) {
        self.last_hearing = (self.last_hearing + gap).min(now);
        let is_first = !core::mem::replace(&mut self.silence.has_paused, true);
        let has_barely_run = now - gap < self.samples_from;
        let discounted = (self.silent_from + gap).min(now);
        self.silent_from = if is_first || has_barely_run {
            discounted
        } else {
            let max = self.thresholds.suspect.saturating_sub(part(interval, 2));
            self.silent_from.max(now - max).min(discounted)
        };
        match self.state {
            ObservationState::Alive if is_first => {
                let max = self
                    .thresholds
                    .suspect
                    .saturating_sub(interval.saturating_mul(2));
                self.silent_from = self.silent_from.max(now - max);
            }
            // The response to its ping may have been dropped during the pause, so it gets another.
            ObservationState::Overdue => self.state = ObservationState::Alive,
            ObservationState::Suspect { .. } if !self.silence.has_restarted_burst => {
                self.silence.has_restarted_burst = true;
                self.state = ObservationState::Suspect {
                    pinged: 0,
                    next: now,
                };
            }
            _ => {}
        }
    }

    /// Starts or speeds up the ping burst when the member goes down, because until this node votes,
    /// peers assume that it still hears the member (rule F15). Does nothing if heartbeats arrive on
    /// time. The ping for an overdue heartbeat counts as the first of the burst.
    pub(super) fn expedite(&mut self, now: Instant) {
        let answered = now + BURST_TIMEOUT;
        let (pinged, next) = match self.state {
            ObservationState::Alive if self.heard.is_none() => (0, now),
            ObservationState::Overdue => (1, now),
            ObservationState::Suspect { pinged, next } => (pinged, next.min(answered)),
            ObservationState::Alive | ObservationState::Silent { .. } => return,
        };
        self.state = ObservationState::Suspect { pinged, next };
    }

    /// Delays the next ping to a suspect, or the vote against it, until at least `until`.
    pub(super) fn postpone_burst(&mut self, until: Instant) {
        if let ObservationState::Suspect { next, .. } = &mut self.state {
            *next = until.max(*next);
        }
    }

    /// Records that the suspicion was reported to the application.
    pub(super) const fn record_suspicion(&mut self) {
        self.is_suspected = true;
    }

    /// Ends the suspicion, whether cleared or superseded by another event. Returns whether it had
    /// been reported.
    pub(super) const fn end_suspicion(&mut self) -> bool {
        core::mem::replace(&mut self.is_suspected, false)
    }

    /// Resets the observation for a new generation of the member.
    pub(super) fn restarted(&mut self, generation: Generation, detector: &Detector, now: Instant) {
        debug_assert!(generation > self.generation, "an older generation");
        self.generation = generation;
        self.window.clear();
        self.thresholds = detector.thresholds(&self.window);
        self.loss = Loss::default();
        self.loss_tolerance = Duration::ZERO;
        self.counter = None;
        self.last_beat = None;
        self.observed_from = now;
        self.silent_from = now;
        self.heard = None;
        self.last_hearing = now;
        self.state = ObservationState::Alive;
        self.is_suspected = false;
        self.is_deaf = false;
        self.silence = Silence::default();
        self.damping = Damping::default();
    }

    /// When the observation of this generation began.
    pub(super) const fn observed_from(&self) -> Instant {
        self.observed_from
    }

    /// When the member was last heard directly under this generation.
    pub(super) const fn heard(&self) -> Option<Instant> {
        self.heard
    }

    /// The counter of the member's latest heartbeat.
    pub(crate) const fn counter(&self) -> Option<u64> {
        self.counter
    }

    /// Whether the member has not been suspected since `time`, and is on time now.
    pub(super) fn has_been_heard_since(&self, time: Instant) -> bool {
        self.state == ObservationState::Alive && self.regained_at <= time
    }

    /// Whether a heartbeat is late and the resulting ping is still unanswered.
    pub(super) const fn is_overdue(&self) -> bool {
        matches!(
            self.state,
            ObservationState::Overdue | ObservationState::Suspect { .. }
        )
    }

    /// Whether this member stopped responding within a heartbeat of another, which points to a
    /// common cause.
    pub(super) fn shares_silence_of(&self, other: &Self, interval: Duration) -> bool {
        let distance =
            (self.silent_from - other.silent_from).max(other.silent_from - self.silent_from);
        self.id != other.id
            && self.state != ObservationState::Alive
            && distance <= max_gap(interval)
    }

    pub(crate) fn is_suspect(&self) -> bool {
        matches!(self.state, ObservationState::Suspect { .. })
    }

    pub(crate) const fn is_silent(&self) -> bool {
        self.silent_since().is_some()
    }

    /// Records that the member does not hear this node. It sends no heartbeats meanwhile, so the gap
    /// is not loss.
    ///
    /// The messages that it has sent since its last heartbeat no longer count, as far as it may have
    /// sent them without hearing this node.
    pub(super) fn on_reciprocal_ping(&mut self, now: Instant) {
        self.is_deaf = true;
        self.last_beat = None;
        self.counter = None;
        let deaf_from = self.last_hearing.max(now - self.thresholds.overdue);
        self.silent_from = self.silent_from.min(deaf_from);
    }

    /// When this node found the member silent, if it is.
    pub(super) const fn silent_since(&self) -> Option<Instant> {
        match self.state {
            ObservationState::Silent { since } => Some(since),
            ObservationState::Alive
            | ObservationState::Overdue
            | ObservationState::Suspect { .. } => None,
        }
    }

    /// The phi of the current silence.
    pub(super) fn phi(&self, detector: &Detector, now: Instant) -> f64 {
        let silence = now - self.silent_from;
        detector.phi(&self.window, silence.saturating_sub(self.loss_tolerance))
    }

    /// Counts the member's overdue heartbeats, given one per `interval`. Returns zero if they were
    /// probably never sent:
    ///
    /// - while the member is silent;
    /// - once [`MAX_COUNTER_STEP`] would be missing. The member still answers pings, so it no
    ///   longer considers this node a neighbour. Under partial connectivity, rings can differ
    ///   permanently.
    pub(super) fn missing(&self, now: Instant, interval: Duration) -> u64 {
        let last_beat = self.last_beat.filter(|_| !self.is_silent());
        let silence = last_beat.map_or(Duration::ZERO, |beat| now - beat);
        let overdue = silence.saturating_sub(part(interval, 4));
        let missing = nanos(overdue).checked_div(nanos(interval));
        missing
            .filter(|missing| *missing < MAX_COUNTER_STEP)
            .unwrap_or(0)
    }

    /// When [`Observation::take_step`] is next due.
    pub(super) fn deadline(&self) -> Option<Instant> {
        match self.state {
            ObservationState::Alive => Some(self.overdue_at()),
            ObservationState::Overdue => Some(self.crosses(self.limits().suspect)),
            ObservationState::Suspect { next, .. } => Some(next),
            ObservationState::Silent { .. } => None,
        }
    }

    /// Takes the next step if it is due. `pings` is the burst length at the current loss rate; if
    /// it has grown since the burst began, the burst is extended.
    ///
    /// Delayed pings keep their spacing, since simultaneous ones may be lost together. If the
    /// member `is_down`, they catch up instead, or a process that is always late would never finish
    /// the burst.
    pub(super) fn take_step(&mut self, now: Instant, pings: u32, is_down: bool) -> Due {
        let spacing = BURST_TIME.checked_div(pings).unwrap_or(BURST_TIME);
        match self.state {
            ObservationState::Alive if now >= self.overdue_at() => {
                self.state = ObservationState::Overdue;
                Due::Ping
            }
            ObservationState::Overdue if now >= self.crosses(self.limits().suspect) => {
                self.state = ObservationState::Suspect {
                    pinged: 1,
                    next: now + spacing,
                };
                Due::Suspected
            }
            ObservationState::Suspect { pinged, next } if now >= next => {
                if pinged < pings {
                    let pinged = pinged.saturating_add(1);
                    let is_last = pinged == pings;
                    let wait = if is_last { BURST_TIMEOUT } else { spacing };
                    let from = if is_down && !is_last { next } else { now };
                    self.state = ObservationState::Suspect {
                        pinged,
                        next: from + wait,
                    };
                    return Due::Ping;
                }
                let convict_at = self.crosses(self.limits().convict);
                if is_down || now >= convict_at {
                    self.state = ObservationState::Silent { since: now };
                    return Due::Silent;
                }
                self.state = ObservationState::Suspect {
                    pinged,
                    next: convict_at,
                };
                Due::Nothing
            }
            _ => Due::Nothing,
        }
    }

    /// When the next heartbeat is overdue. Loss tolerance and flap damping delay only the
    /// suspicion, not this first ping.
    fn overdue_at(&self) -> Instant {
        self.silent_from + self.limits().overdue
    }
}

#[cfg(test)]
mod tests;
