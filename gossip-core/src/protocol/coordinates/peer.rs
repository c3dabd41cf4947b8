//! The RTT samples of one measured peer.

use core::net::SocketAddr;
use core::time::Duration;

use crate::base::origin::Origin;
use crate::base::time::Instant;
use crate::context::Env;

/// The number of recent samples whose median is the RTT.
const RTT_WINDOW: usize = 5;

/// The number of samples before the RTT is used, so that one delayed response cannot decide it.
const MIN_RTT_SAMPLES: usize = 3;

/// The intervals between two samples of a peer whose RTT is stable.
pub(super) const RESAMPLE_INTERVALS: u32 = 64;

/// The time after which a ping counts as lost, and so the largest sample.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of consecutive lost pings after which a peer is replaced.
const MAX_LOST_SAMPLES: u8 = 5;

/// A member whose RTT this node measures.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) origin: Origin,
    pub(super) address: SocketAddr,
    /// Oldest first.
    samples: heapless::Vec<Duration, RTT_WINDOW>,
    /// The token and send time of the unanswered ping.
    pending: Option<(u32, Instant)>,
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
        let is_over = |(_, sent): &mut (u32, Instant)| now.saturating_since(*sent) > SAMPLE_TIMEOUT;
        if self.pending.take_if(is_over).is_some() {
            self.lost = self.lost.saturating_add(1);
        }
        self.lost < MAX_LOST_SAMPLES
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.pending.is_none() && self.next_ping <= now
    }

    pub(super) const fn on_ping_sent(&mut self, now: Instant, token: u32) {
        self.pending = Some((token, now));
    }

    /// Forgets the unanswered ping, without counting it as lost.
    pub(super) const fn cancel_ping(&mut self) {
        self.pending = None;
    }

    /// Takes a sample if `token` is that of the unanswered ping.
    pub(super) fn on_response(&mut self, env: &Env, token: u32) {
        self.expire(env.now);
        let Some((_, sent)) = self.pending.take_if(|(pending, _)| *pending == token) else {
            return;
        };
        let sample = env.now.saturating_since(sent);
        self.lost = 0;
        if self.samples.is_full() {
            self.samples.remove(0);
        }
        let pushed = self.samples.push(sample);
        debug_assert!(pushed.is_ok(), "the oldest sample was removed");
        // A surprising sample is repeated in the next round, so that a route change shows quickly.
        let is_expected = |(rtt, jitter): (Duration, Duration)| {
            let tolerance = rtt.checked_div(4).unwrap_or_default();
            sample.abs_diff(rtt) <= tolerance.saturating_add(jitter.saturating_mul(2))
        };
        if self.rtt_and_jitter().is_some_and(is_expected) {
            self.next_ping = env.in_intervals(RESAMPLE_INTERVALS);
        }
    }
}

/// Of two middle values this takes the lower, because delays only ever add to a sample.
fn lower_median(values: impl Iterator<Item = Duration>) -> Option<Duration> {
    let mut sorted: heapless::Vec<_, RTT_WINDOW> = values.collect();
    sorted.sort_unstable();
    let middle = sorted.len().checked_sub(1)?.div_euclid(2);
    sorted.get(middle).copied()
}
