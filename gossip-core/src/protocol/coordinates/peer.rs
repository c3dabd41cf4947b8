//! The RTT samples of one measured peer.

use core::net::SocketAddr;
use core::time::Duration;

use rand_core::Rng;

use crate::base::origin::Origin;
use crate::base::time::{Instant, part};
use crate::context::{Effects, Env, Outgoing};

/// The number of recent samples whose median is the RTT.
const RTT_WINDOW: usize = 5;

/// The number of samples before the RTT is used, so that one delayed response cannot decide it.
const MIN_RTT_SAMPLES: usize = 3;

/// The maximum number of consecutive pings whose shortest round trip is one sample. The first may
/// wait for a connection, a TLS handshake or address resolution, in either direction.
const MAX_PINGS_PER_SAMPLE: usize = 3;

/// A round trip has included setup if it exceeds the shortest by half of that and by this much.
const MIN_SETUP_TIME: Duration = Duration::from_millis(5);

/// The intervals between two samples of a peer whose RTT is stable.
pub(super) const RESAMPLE_INTERVALS: u32 = 64;

/// The time after which a ping counts as lost, and so the largest sample.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of consecutive lost pings after which a peer is replaced.
const MAX_LOST_SAMPLES: u8 = 5;

/// The state of a sample after a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sampling {
    /// It needs another ping.
    Unfinished,
    Finished,
    /// It has probably cost a connection, so no other should follow in this round.
    FinishedAfterSetup,
}

/// A member whose RTT this node measures.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) origin: Origin,
    pub(super) address: SocketAddr,
    /// Oldest first.
    samples: heapless::Vec<Duration, RTT_WINDOW>,
    /// The token and send time of the unanswered ping.
    pending: Option<(u32, Instant)>,
    /// The round trips of the unfinished sample.
    round_trips: heapless::Vec<Duration, MAX_PINGS_PER_SAMPLE>,
    lost: u8,
    next_ping: Instant,
}

impl Peer {
    pub(super) const fn new(origin: Origin, address: SocketAddr) -> Self {
        Self {
            origin,
            address,
            samples: heapless::Vec::new(),
            pending: None,
            round_trips: heapless::Vec::new(),
            lost: 0,
            next_ping: Instant::ORIGIN,
        }
    }

    /// The median of the samples and their median deviation from it, once there are enough.
    pub(super) fn rtt_and_jitter(&self) -> Option<(Duration, Duration)> {
        if self.samples.len() < MIN_RTT_SAMPLES {
            return None;
        }
        let rtt = lower_median(self.samples.iter().copied())?;
        let deviations = self.samples.iter().map(|sample| sample.abs_diff(rtt));
        Some((rtt, lower_median(deviations)?))
    }

    /// Expires the unanswered ping. Returns whether the peer is still worth measuring.
    pub(super) fn expire(&mut self, now: Instant) -> bool {
        let is_over = |(_, sent): &mut (u32, Instant)| now - *sent > SAMPLE_TIMEOUT;
        if self.pending.take_if(is_over).is_some() {
            self.lost = self.lost.saturating_add(1);
        }
        self.lost < MAX_LOST_SAMPLES
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.pending.is_none() && self.next_ping <= now
    }

    pub(super) fn ping(&mut self, now: Instant, effects: &mut Effects) {
        // Odd tokens and 0 have meanings of their own in failure detection (rule F4a).
        let (to, token) = (self.origin.id, (effects.rng.next_u32() & !1).max(2));
        self.pending = Some((token, now));
        effects.send(Outgoing::Ping { to, token });
    }

    /// Forgets the unanswered ping, without counting it as lost.
    pub(super) const fn cancel_ping(&mut self) {
        self.pending = None;
    }

    /// Measures a round trip if `token` is that of the unanswered ping.
    pub(super) fn on_response(&mut self, env: &Env, token: u32) -> Option<Sampling> {
        self.expire(env.now);
        let (_, sent) = self.pending.take_if(|(pending, _)| *pending == token)?;
        self.lost = 0;
        let pushed = self.round_trips.push(env.now - sent);
        debug_assert!(pushed.is_ok(), "a full sample is finished");
        let sample = *self.round_trips.iter().min()?;
        if !self.round_trips.is_full() && !self.expects(sample) {
            return Some(Sampling::Unfinished);
        }
        let limit = sample.saturating_add(part(sample, 2).max(MIN_SETUP_TIME));
        let had_setup = self.round_trips.iter().any(|time| *time > limit);
        self.round_trips.clear();
        if self.samples.is_full() {
            self.samples.remove(0);
        }
        let pushed = self.samples.push(sample);
        debug_assert!(pushed.is_ok(), "the oldest sample was removed");
        // A surprising sample is repeated in the next round, so that a route change shows quickly.
        self.next_ping = match self.expects(sample) {
            true => env.in_intervals(RESAMPLE_INTERVALS),
            false => env.now + part(env.config.interval, 2),
        };
        Some(match had_setup {
            true => Sampling::FinishedAfterSetup,
            false => Sampling::Finished,
        })
    }

    /// Whether the RTT is known and `sample` is close to it.
    fn expects(&self, sample: Duration) -> bool {
        self.rtt_and_jitter().is_some_and(|(rtt, jitter)| {
            sample.abs_diff(rtt) <= part(rtt, 4).saturating_add(jitter.saturating_mul(2))
        })
    }
}

/// Of two middle values this takes the lower, because delays only ever add to a sample.
fn lower_median(values: impl Iterator<Item = Duration>) -> Option<Duration> {
    let mut sorted: heapless::Vec<_, RTT_WINDOW> = values.collect();
    sorted.sort_unstable();
    let middle = sorted.len().checked_sub(1)?.div_euclid(2);
    sorted.get(middle).copied()
}
