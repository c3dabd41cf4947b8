//! What this node hears of one member that it observes.
//!
//! An observation goes through four states: `Alive → Overdue → Suspect → Silent`. Any sign of life
//! brings it back to `Alive`, and from `Silent` one that shows that the member hears this node.
//!
//! - A message of any kind is a sign of life. Only heartbeats feed the statistics.
//! - *Overdue*: the heartbeat is late, and the node pings the member once. If only the heartbeat
//!   was lost, the answer says so a second before anybody would suspect the member. A pause that
//!   follows then does not add to the loss before it.
//! - *Suspect*: the silence has reached the threshold for suspicion. The node pings the member in a
//!   short burst before it finds it silent. When loss sets in suddenly, windows full of clean
//!   samples convict by chance. A burst tells loss from death within half a second.
//! - *Silent*: the burst got no answer, and the silence has reached the threshold for conviction, or the member is down.
//!   The node votes against the member. This vote is what *conviction* means everywhere in this module.
//!
//! # Invariants
//!
//! - A member is never found silent before it was suspect, and never before it was pinged.
//! - The thresholds follow from the window as it is now.
//! - Patience is doubled at most [`MAX_DOUBLINGS`] times.

use core::net::SocketAddr;
use core::time::Duration;

use super::detector::{Detector, Thresholds, Window};
use super::loss::{ANSWER_TO_BURST, Loss};
use crate::context::Receiver;
use crate::identity::{Generation, NodeId};
use crate::membership::{Record, Table};
#[cfg(feature = "serde")]
use crate::public_form::seconds;
use crate::time::{Instant, nanos, part};
use crate::wire::message::Sender;

/// How long a burst of pings takes.
const BURST_TIME: Duration = Duration::from_millis(400);
/// Heartbeats whose counters are further apart say nothing of one another. If a greater counter
/// were believed for good, one forged heartbeat would make all true ones that follow look repeated.
const MAX_STEP: u64 = 64;
/// The most heartbeats that can overtake another one: they are an interval apart.
const MAX_OVERTAKING: u64 = 4;
/// The most times that flaps double the patience with a member. The first flap is forgiven, because
/// a partition makes every member flap. Each further one doubles the patience.
const MAX_DOUBLINGS: u32 = 2;

/// What a node has measured of the heartbeats of a member that it observes, and what follows for the silence that it bears.
#[derive(Clone, Copy, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Heartbeats {
    /// The mean of the times between them.
    #[cfg_attr(feature = "serde", serde(rename = "mean_s", with = "seconds"))]
    pub mean: Duration,
    /// The standard deviation of these times, or `min_deviation` if that is greater.
    #[cfg_attr(feature = "serde", serde(rename = "deviation_s", with = "seconds"))]
    pub deviation: Duration,
    /// How many of these times count. While they are fewer than eight, the mean and the deviation rest on `interval`, too.
    pub samples: u32,
    /// How long the member has been silent. Any message of it ends a silence.
    #[cfg_attr(feature = "serde", serde(rename = "silence_s", with = "seconds"))]
    pub silence: Duration,
    /// The silence after which the node suspects the member.
    #[cfg_attr(feature = "serde", serde(rename = "suspect_after_s", with = "seconds"))]
    pub suspect_after: Duration,
    /// The silence after which the node votes against the member, if it answers no ping.
    #[cfg_attr(feature = "serde", serde(rename = "convict_after_s", with = "seconds"))]
    pub convict_after: Duration,
}

/// What this node hears of one member.
// Each heartbeat reads the id and the deadline of all observations. So the fields up to the first threshold share a cache
// line. Then follows what a heartbeat changes of its own observation. A microcontroller has no such lines, and no memory
// to spare.
#[derive(Debug)]
#[cfg_attr(target_pointer_width = "64", repr(C, align(64)))]
pub(crate) struct Observation {
    pub(super) id: NodeId,
    pub(super) generation: Generation,
    state: State,
    /// When the current silence began: the latest sign of life, or else the beginning of the
    /// observation.
    silent_from: Instant,
    /// The latest sign that the member hears this node, or the beginning of the observation.
    last_hearing: Instant,
    thresholds: Thresholds,
    /// The counter of the latest heartbeat.
    counter: Option<u64>,
    /// When the latest heartbeat arrived. `None` if the interval up to the next one is no sample.
    last_beat: Option<Instant>,
    /// The latest sign of life.
    heard: Option<Instant>,
    /// How many of the member's heartbeats are lost.
    loss: Loss,
    /// The silence that is forgiven because of that loss.
    forgiven: Duration,
    /// Heartbeats before this moment are no samples: they waited while this node was paused.
    samples_from: Instant,
    /// When the observation of this generation began.
    observed_from: Instant,
    window: Window,
    /// The address that the member's log names. To look it up would cost more than all else that a heartbeat does.
    address: Option<SocketAddr>,
    /// Whether the application was told that the member is suspect, and not yet that this is over.
    is_suspected: bool,
    damping: Damping,
}

#[cfg(target_pointer_width = "64")]
const _: () = assert!(
    core::mem::offset_of!(Observation, thresholds.suspect) <= 64,
    "what is read of all observations fits a cache line"
);

/// How much longer this node bears the silence of a member that went down and came up again a short
/// time ago.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Damping {
    /// How often the patience is doubled.
    pub(super) doublings: u32,
    /// Silences that begin at this moment or later are not affected.
    pub(super) until: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Alive,
    Overdue,
    /// The member has got `pinged` pings of a burst, and the next step is due at `next`.
    Suspect {
        pinged: u32,
        next: Instant,
    },
    Silent {
        since: Instant,
    },
}

/// What the counter of a heartbeat says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Beat {
    /// The heartbeat came twice, or a later one has overtaken it.
    Repeated,
    /// So many heartbeats were sent since the latest one, this one included.
    Counted(u64),
    /// The counter is far from the latest one: an outage has ended, or one of the two counters is a
    /// lie. Counting begins anew. Neither the loss nor the length of an interval follows from this
    /// heartbeat.
    Leapt,
}

/// What a sign of life has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Relief {
    /// Nothing: the member was neither suspect nor silent.
    None,
    /// The member was suspect.
    Cleared,
    /// The member was silent: the vote against it is to be withdrawn.
    Revived,
}

/// The step that is due for an observed member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Due {
    /// No step is due.
    Nothing,
    /// The member has become suspect: tell the application, and ping the member.
    Suspected,
    /// Ping the member.
    Ping,
    /// The member is silent: vote against it.
    Silent,
}

/// Where the observation of a member is in a list that is sorted by id, or where it is to be
/// inserted.
pub(super) fn position(observations: &[Observation], id: NodeId) -> Result<usize, usize> {
    // They are few and large. A count loads them all at once, where a binary search would wait for one after the other.
    let at = observations.iter().filter(|other| other.id < id).count();
    match observations.get(at) {
        Some(observation) if observation.id == id => Ok(at),
        _ => Err(at),
    }
}

/// The observation of a member in a list that is sorted by id.
pub(super) fn find(observations: &[Observation], id: NodeId) -> Option<&Observation> {
    observations.get(position(observations, id).ok()?)
}

/// The members that are silent, in the order of the list.
pub(super) fn silent(observations: &[Observation]) -> impl Iterator<Item = NodeId> + Clone {
    observations.iter().filter(|o| o.is_silent()).map(|o| o.id)
}

impl Observation {
    /// Begins to observe a member.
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
            forgiven: Duration::ZERO,
            counter: None,
            last_beat: None,
            samples_from: now,
            observed_from: now,
            silent_from: now,
            heard: None,
            last_hearing: now,
            state: State::Alive,
            is_suspected: false,
            damping: Damping::default(),
        }
    }

    /// Takes over the member's address. To be called whenever its log has changed.
    pub(super) fn locate(&mut self, table: &Table) {
        self.address = table.get(self.id).and_then(Record::address);
    }

    /// Where heartbeats go.
    pub(super) const fn receiver(&self) -> Receiver {
        let Self { id, generation, .. } = *self;
        match self.address {
            Some(address) => Receiver::Peer(address, Sender { id, generation }),
            None => Receiver::Member(id),
        }
    }

    /// A heartbeat has arrived. The caller has noted before that it is a sign of life.
    pub(super) fn heartbeat(&mut self, now: Instant, counter: u64, detector: &Detector) -> Beat {
        debug_assert_eq!(self.state, State::Alive, "a heartbeat is a sign of life");
        debug_assert!(self.silent_from >= now, "a heartbeat is a sign of life");
        let expected = match self.counter {
            None => 1,
            Some(last) if counter <= last && last.saturating_sub(counter) < MAX_OVERTAKING => {
                return Beat::Repeated;
            }
            Some(last) => counter.saturating_sub(last),
        };
        self.counter = Some(counter);
        let last_beat = self.last_beat.replace(now);
        if !(1..=MAX_STEP).contains(&expected) {
            return Beat::Leapt;
        }
        self.loss.heartbeat(expected);
        if let Some(last_beat) = last_beat.filter(|_| now >= self.samples_from) {
            let spanned = u32::try_from(expected).unwrap_or(u32::MAX);
            let interval = now.saturating_since(last_beat).checked_div(spanned);
            // An outage that ended in time moves the statistics, but no further than a suspicion
            // would.
            self.window
                .push(interval.unwrap_or_default().min(self.thresholds.suspect));
            self.thresholds = detector.thresholds(&self.window);
        }
        self.forgiven = detector.forgiven(&self.window, self.loss.share());
        Beat::Counted(expected)
    }

    /// A message has arrived that shows that the member hears this node.
    pub(super) fn shows_hearing(&mut self, now: Instant) -> Relief {
        self.last_hearing = self.last_hearing.max(now);
        self.sign_of_life(now)
    }

    /// Another message has arrived. It is a sign of life if the member has shown since `since` that it hears this node.
    pub(super) fn sends(&mut self, now: Instant, since: Instant) -> Relief {
        debug_assert!(!self.is_silent(), "only hearing ends a silence");
        if self.last_hearing < since {
            return Relief::None;
        }
        self.sign_of_life(now)
    }

    fn sign_of_life(&mut self, now: Instant) -> Relief {
        self.silent_from = self.silent_from.max(now);
        self.heard = Some(self.silent_from);
        match core::mem::replace(&mut self.state, State::Alive) {
            State::Alive | State::Overdue => Relief::None,
            State::Suspect { .. } => Relief::Cleared,
            State::Silent { .. } => {
                // The silence was an outage: it was no interval between heartbeats, and those that are missing were
                // not lost on the way. A link that lost half a minute of them would be forgiven another silence of
                // many intervals.
                self.last_beat = None;
                self.counter = None;
                Relief::Revived
            }
        }
    }

    /// This node stood still. What the member sent meanwhile is no sample.
    pub(super) fn skip_sample(&mut self, now: Instant, interval: Duration) {
        self.last_beat = None;
        self.samples_from = now.saturating_add(part(interval, 2));
    }

    /// This node stood still for `gap`, which was not the member's silence.
    ///
    /// What the member sent meanwhile may still be waiting to be read. The next heartbeat is due
    /// within an interval in any case.
    pub(super) fn begin_silence_anew(&mut self, now: Instant, gap: Duration, interval: Duration) {
        let grace = self
            .thresholds
            .suspect
            .saturating_sub(interval.saturating_mul(2));
        self.last_hearing = self.last_hearing.saturating_add(gap).min(now);
        self.silent_from = self
            .silent_from
            .saturating_add(gap)
            .max(now.saturating_sub(grace))
            .min(now);
        if self.is_suspect() {
            self.state = State::Alive;
        }
    }

    /// The member has gone down. Until this node votes, it seems to vouch for the member. So the burst goes on at once,
    /// unless the member's heartbeats come in time. The ping for an overdue heartbeat was its first.
    pub(super) fn hasten(&mut self, now: Instant) {
        let answered = now.saturating_add(ANSWER_TO_BURST);
        let (pinged, next) = match self.state {
            State::Alive if self.heard.is_none() => (0, now),
            State::Overdue => (1, now),
            State::Suspect { pinged, next } => (pinged, next.min(answered)),
            State::Alive | State::Silent { .. } => return,
        };
        self.state = State::Suspect { pinged, next };
    }

    /// The application is told that the member is suspect.
    pub(super) const fn note_suspicion(&mut self) {
        self.is_suspected = true;
    }

    /// The suspicion is over, or what else the application is told of the member ends it. Returns whether it was
    /// told of one.
    pub(super) const fn end_suspicion(&mut self) -> bool {
        core::mem::replace(&mut self.is_suspected, false)
    }

    /// The member runs under another generation.
    pub(super) fn restarted(&mut self, generation: Generation, detector: &Detector, now: Instant) {
        debug_assert!(generation > self.generation, "an older generation");
        self.generation = generation;
        self.window.clear();
        self.thresholds = detector.thresholds(&self.window);
        self.loss = Loss::default();
        self.forgiven = Duration::ZERO;
        self.counter = None;
        self.last_beat = None;
        self.observed_from = now;
        self.silent_from = now;
        self.heard = None;
        self.last_hearing = now;
        self.state = State::Alive;
        self.is_suspected = false;
        self.damping = Damping::default();
    }

    /// The member has gone down and come up again: from now on this node bears its silence for
    /// longer.
    pub(super) const fn damp(&mut self, damping: Damping) {
        self.damping = damping;
    }

    /// When the observation of this generation began.
    pub(super) const fn observed_from(&self) -> Instant {
        self.observed_from
    }

    /// When the member itself was last heard under this generation.
    pub(super) const fn heard(&self) -> Option<Instant> {
        self.heard
    }

    /// The counter of the member's latest heartbeat.
    pub(crate) const fn counter(&self) -> Option<u64> {
        self.counter
    }

    /// Whether a heartbeat is late, and the ping for it has had no answer so far.
    pub(super) const fn is_overdue(&self) -> bool {
        matches!(self.state, State::Overdue | State::Suspect { .. })
    }

    pub(crate) fn is_suspect(&self) -> bool {
        matches!(self.state, State::Suspect { .. })
    }

    pub(crate) const fn is_silent(&self) -> bool {
        self.silent_since().is_some()
    }

    /// The member finds this node silent. It sends no heartbeats meanwhile, so none of them is lost.
    pub(super) const fn gets_no_heartbeats(&mut self) {
        self.last_beat = None;
        self.counter = None;
    }

    /// When this node found the member silent, if it is.
    pub(super) const fn silent_since(&self) -> Option<Instant> {
        match self.state {
            State::Silent { since } => Some(since),
            State::Alive | State::Overdue | State::Suspect { .. } => None,
        }
    }

    /// The phi of the current silence.
    pub(super) fn phi(&self, detector: &Detector, now: Instant) -> f64 {
        let silence = now.saturating_since(self.silent_from);
        detector.phi(&self.window, silence.saturating_sub(self.forgiven))
    }

    /// How many of the member's heartbeats are overdue, if one is due each `interval`. None if it has sent none, so that
    /// no datagrams are missing:
    ///
    /// - while the member is silent;
    /// - once [`MAX_STEP`] would be missing. The member answers all the same, so it has ceased to take this node for its
    ///   neighbour. Where links are missing for good, rings differ for good.
    pub(super) fn missing(&self, now: Instant, interval: Duration) -> u64 {
        let last_beat = self.last_beat.filter(|_| !self.is_silent());
        let silence = last_beat.map_or(Duration::ZERO, |beat| now.saturating_since(beat));
        let overdue = silence.saturating_sub(part(interval, 4));
        let missing = nanos(overdue).checked_div(nanos(interval));
        missing.filter(|missing| *missing < MAX_STEP).unwrap_or(0)
    }

    /// When [`Observation::take_step`] has something to do next.
    pub(super) fn deadline(&self) -> Option<Instant> {
        match self.state {
            State::Alive => Some(self.overdue_at()),
            State::Overdue => Some(self.crosses(self.thresholds.suspect)),
            State::Suspect { next, .. } => Some(next),
            State::Silent { .. } => None,
        }
    }

    /// Takes the next step, if one is due now, and changes the state. `pings` is how many pings make
    /// a burst at the loss measured now. If that number has grown since the burst began, the burst
    /// goes on.
    ///
    /// Pings that are late keep their distance, since chance may take several of one moment. Those to a member that
    /// `is_down` already go at once: otherwise a process that is always late would never come to an end.
    pub(super) fn take_step(&mut self, now: Instant, pings: u32, is_down: bool) -> Due {
        let spacing = BURST_TIME.checked_div(pings).unwrap_or(BURST_TIME);
        match self.state {
            State::Alive if now >= self.overdue_at() => {
                self.state = State::Overdue;
                Due::Ping
            }
            State::Overdue if now >= self.crosses(self.thresholds.suspect) => {
                self.state = State::Suspect {
                    pinged: 1,
                    next: now.saturating_add(spacing),
                };
                Due::Suspected
            }
            State::Suspect { pinged, next } if now >= next => {
                if pinged < pings {
                    let pinged = pinged.saturating_add(1);
                    let is_last = pinged == pings;
                    let wait = if is_last { ANSWER_TO_BURST } else { spacing };
                    let from = if is_down && !is_last { next } else { now };
                    self.state = State::Suspect {
                        pinged,
                        next: from.saturating_add(wait),
                    };
                    return Due::Ping;
                }
                let convict_at = self.crosses(self.thresholds.convict);
                if is_down || now >= convict_at {
                    self.state = State::Silent { since: now };
                    return Due::Silent;
                }
                self.state = State::Suspect {
                    pinged,
                    next: convict_at,
                };
                Due::Nothing
            }
            _ => Due::Nothing,
        }
    }

    /// What is measured of the member's heartbeats, and how long it has been silent.
    pub(super) fn heartbeats(&self, detector: &Detector, now: Instant) -> Heartbeats {
        let (mean, deviation) = detector.regularity(&self.window);
        let after = |threshold| self.crosses(threshold).saturating_since(self.silent_from);
        Heartbeats {
            mean,
            deviation,
            samples: self.window.moments().count(),
            silence: now.saturating_since(self.silent_from),
            suspect_after: after(self.thresholds.suspect),
            convict_after: after(self.thresholds.convict),
        }
    }

    /// When the next heartbeat is overdue. Neither the silence that is forgiven the link nor the
    /// patience with the member puts off this first ping; they put off a suspicion.
    fn overdue_at(&self) -> Instant {
        self.silent_from.saturating_add(self.thresholds.overdue)
    }

    /// When the current silence reaches a threshold, with the silence that is forgiven and the
    /// patience with the member.
    ///
    /// The detector bounds the threshold alone. Loss adds what is forgiven for it, and patience
    /// doubles the sum up to [`MAX_DOUBLINGS`] times.
    fn crosses(&self, threshold: Duration) -> Instant {
        let is_damped = self.silent_from < self.damping.until;
        let doublings = if is_damped { self.damping.doublings } else { 0 };
        let patience = 1_u32.checked_shl(doublings.min(MAX_DOUBLINGS)).unwrap_or(1);
        let silence = threshold.saturating_add(self.forgiven);
        self.silent_from
            .saturating_add(silence.saturating_mul(patience))
    }
}

#[cfg(test)]
mod tests;
