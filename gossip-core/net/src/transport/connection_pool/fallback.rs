//! Decides whether a peer of an `auto` node is reached over UDP or TCP.
//!
//! Silence alone proves nothing, because many datagrams get no response. It only starts a check,
//! during which datagrams take both paths and UDP is probed. Probes go only to peers whose preamble
//! says that they answer them, so a node that has only UDP never receives one.

use std::time::Duration;

use gossip_core::Instant;
use gossip_core::util::{Backoff, part};

/// How many unanswered probes end a check with a fallback.
const CHECK_PROBES: u32 = 8;
/// The minimum time between the probes of a check, so that a short heartbeat interval does not make
/// a scheduling delay look like a failure.
const MIN_CHECK_SPACING: Duration = Duration::from_millis(100);
/// For how many intervals a datagram counts as recent.
const RECENT_INTERVALS: u32 = 10;
/// For how many intervals refused UDP is remembered. A peer behind NAT cannot cancel it, because
/// its datagrams come from another address.
const REFUSAL_INTERVALS: u32 = 2;
/// For how many intervals every probe must be answered to return to UDP the first time.
const RECOVERY_INTERVALS: u32 = 3;
/// Each relapse doubles the time for which UDP must work.
const RELAPSE_BACKOFF: Backoff = Backoff {
    attempts_per_doubling: 1,
    max_doublings: 4,
};
/// A fallback within this many intervals of a recovery is a relapse.
const RELAPSE_INTERVALS: u32 = 300;

/// What a peer's preamble has said about UDP.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum UdpSupport {
    #[default]
    Unknown,
    AnswersProbes,
    Absent,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum PathState {
    #[default]
    Udp,
    /// Datagrams take both paths. This many probes have been sent.
    Checking(u32),
    /// Datagrams take the stream. Every probe since this time has been answered.
    Stream(Option<Instant>),
}

/// The choice of transport for one peer.
#[derive(Debug, Default)]
pub(super) struct Path {
    pub(super) state: PathState,
    pub(super) support: UdpSupport,
    /// When UDP from the peer last arrived.
    heard: Option<Instant>,
    /// When the first datagram since then was sent.
    unanswered: Option<Instant>,
    /// When a datagram was last refused since then.
    pub(super) refused: Option<Instant>,
    /// When a datagram last arrived over a stream, which shows that the peer doubts UDP.
    prompted: Option<Instant>,
    /// The token of the unanswered probes.
    token: Option<u64>,
    next_probe: Instant,
    recovered: Option<Instant>,
    relapses: u32,
}

/// How long a response may take before a further datagram starts a check.
pub(super) fn response_time(interval: Duration) -> Duration {
    part(interval, 5)
}

impl Path {
    pub(super) const fn on_udp_received(&mut self, now: Instant) {
        self.heard = Some(now);
        self.unanswered = None;
        self.refused = None;
    }

    pub(super) fn is_refused(&self, now: Instant, interval: Duration) -> bool {
        let age = self.refused.map(|at| now.saturating_since(at));
        age.is_some_and(|age| age < interval.saturating_mul(REFUSAL_INTERVALS))
    }

    /// Whether the path has fallen back, or the peer was last heard over a stream.
    pub(super) fn uses_stream(&self) -> bool {
        matches!(self.state, PathState::Stream(_)) || self.prompted > self.heard
    }

    pub(super) const fn on_stream_received(&mut self, now: Instant) {
        self.prompted = Some(now);
    }

    /// Records a datagram sent over UDP, and returns whether UDP is in doubt.
    ///
    /// A neighbour is heard once per interval, and is pinged when it is 0.4 intervals late. That
    /// ping starts the check, more than an interval before a vote.
    pub(super) fn on_udp_sent(&mut self, now: Instant, interval: Duration) -> bool {
        let within = |time: Option<Instant>, age| time.filter(|it| now.saturating_since(*it) < age);
        let response = response_time(interval);
        let recent = interval.saturating_mul(RECENT_INTERVALS);
        let first = within(self.unanswered, recent).unwrap_or(now);
        self.unanswered = Some(first);
        let is_silent = within(self.heard, interval.saturating_add(response)).is_none();
        (is_silent && now.saturating_since(first) >= response)
            || within(self.prompted, interval).is_some()
    }

    pub(super) const fn start_check(&mut self, now: Instant) {
        self.state = PathState::Checking(0);
        self.next_probe = now;
        self.token = None;
    }

    /// Returns to UDP because the peer cannot be reached over TCP either.
    pub(super) const fn abandon(&mut self) {
        self.state = PathState::Udp;
        self.support = UdpSupport::Unknown;
        self.token = None;
    }

    /// Whether a check has shown that UDP does not work.
    pub(super) fn has_failed(&self, now: Instant) -> bool {
        let PathState::Checking(probes) = self.state else {
            return false;
        };
        self.support == UdpSupport::Absent || (probes >= CHECK_PROBES && self.next_probe <= now)
    }

    pub(super) fn fall_back(&mut self, now: Instant, interval: Duration) {
        let calm = interval.saturating_mul(RELAPSE_INTERVALS);
        self.relapses = match self.recovered {
            Some(recovered) if now.saturating_since(recovered) < calm => {
                self.relapses.saturating_add(1)
            }
            _ => 0,
        };
        self.state = PathState::Stream(None);
    }

    /// When the next probe is due or a check fails.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let is_probing = self.state != PathState::Udp && self.support == UdpSupport::AnswersProbes;
        is_probing.then_some(self.next_probe)
    }

    /// The token of a probe that is due. `fresh` is an unpredictable number.
    pub(super) fn poll_probe(
        &mut self,
        now: Instant,
        interval: Duration,
        last_sent: Instant,
        fresh: u64,
    ) -> Option<u64> {
        self.deadline().filter(|due| *due <= now)?;
        let spacing = match &mut self.state {
            PathState::Udp => return None,
            PathState::Checking(probes) => {
                *probes = probes.saturating_add(1);
                part(interval, 6).max(MIN_CHECK_SPACING)
            }
            PathState::Stream(working_since) => {
                // The previous probe is unanswered.
                if self.token.is_some() {
                    *working_since = None;
                }
                let recent = interval.saturating_mul(RECENT_INTERVALS);
                let is_idle = working_since.is_none() && now.saturating_since(last_sent) > recent;
                if is_idle { recent } else { interval }
            }
        };
        self.next_probe = now.saturating_add(spacing);
        Some(*self.token.get_or_insert(fresh))
    }

    /// Handles the reply to a probe. Returns whether the path has returned to UDP.
    pub(super) fn on_reply(&mut self, now: Instant, interval: Duration, token: u64) -> bool {
        if self.token.take_if(|own| *own == token).is_none() {
            return false;
        }
        self.on_udp_received(now);
        if let PathState::Stream(working_since) = &mut self.state {
            let required =
                RELAPSE_BACKOFF.delay(interval.saturating_mul(RECOVERY_INTERVALS), self.relapses);
            if now.saturating_since(*working_since.get_or_insert(now)) < required {
                self.next_probe = self.next_probe.min(now.saturating_add(interval));
                return false;
            }
            self.recovered = Some(now);
        }
        self.state = PathState::Udp;
        self.prompted = None;
        true
    }
}
