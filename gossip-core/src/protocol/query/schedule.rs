//! When requests are sent and retransmitted (rules Q1, Q3).
//!
//! A request to one member leaves at once. Those of a query with several targets are paced, so that
//! their answers do not overflow the socket buffer. An unanswered request is retransmitted after a
//! timeout derived from the measured RTT (RFC 6298), with exponential backoff. Those that
//! their targets have taken hold no slot, so their retransmissions are paced too.

use alloc::collections::BTreeSet;
use core::iter::successors;
use core::time::Duration;

use crate::base::backoff::Backoff;
use crate::base::rtt::RttEstimator;
use crate::base::time::{Instant, part};
use crate::context::Env;

/// The maximum number of paced requests per [`PACING_PERIOD`]: 1,000 in 50 ms.
const MAX_REQUESTS_PER_PERIOD: usize = 40;
const PACING_PERIOD: Duration = Duration::from_millis(2);

/// The initial RTT estimate.
const INITIAL_QUERY_RTT: Duration = Duration::from_millis(100);

/// The lower bound on the timeout before the first retransmission.
const MIN_QUERY_RTO: Duration = Duration::from_millis(50);
/// The upper bound on the timeout before the first retransmission.
const MAX_QUERY_RTO: Duration = Duration::from_secs(1);

/// The upper bound on all timeouts. After an outage, the requests that it has hit hold their slots
/// until they are sent again.
const MAX_QUERY_BACKOFF: Duration = Duration::from_secs(2);

/// How often a request is sent to a leaving target. That waits a quarter of an interval for repetitions.
const LEAVE_RETRIES_PER_INTERVAL: u32 = 10;

/// The number of unanswered requests from which retransmissions are spread out. Fewer fit the queue
/// of any link.
const MIN_SPREAD_REQUESTS: usize = 16;
/// A byte selects their place in the second half of a timeout, which has this many steps.
const STEPS_PER_TIMEOUT: u32 = 512;

/// The timeout doubles with each retransmission.
const QUERY_BACKOFF: Backoff = Backoff {
    attempts_per_doubling: 1,
    max_doublings: u32::MAX,
};

/// Whether a request waits for the pacer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    Immediate,
    Paced,
    /// The target has sent a receipt.
    Taken,
}

/// The limit of a lane.
#[derive(Clone, Copy, Debug, Default)]
struct Pacer {
    period_end: Instant,
    /// The requests that may still be sent before `period_end`.
    allowance: usize,
}

/// The state of an unanswered request.
///
/// The order groups the requests that share a timeout, so each group is due in order, whatever the
/// RTT estimate becomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Attempt {
    pub(super) lane: Lane,
    /// How often the request has been sent.
    pub(super) times: u8,
    /// The time from which its timeout counts. That is about `sent`, unless it is shifted.
    pub(super) at: Instant,
    pub(super) number: u64,
    /// When it was last sent, or else when its query began.
    pub(super) sent: Instant,
}

/// The unanswered requests. See the [module](self).
#[derive(Debug)]
pub(super) struct Schedule {
    attempts: BTreeSet<Attempt>,
    /// Includes the time that applications take to answer.
    rtt: RttEstimator,
    paced: Pacer,
    taken: Pacer,
}

impl Default for Schedule {
    fn default() -> Self {
        Self {
            attempts: BTreeSet::new(),
            rtt: RttEstimator::new(INITIAL_QUERY_RTT),
            paced: Pacer::default(),
            taken: Pacer::default(),
        }
    }
}

impl Schedule {
    pub(super) fn insert(&mut self, attempt: Attempt) {
        self.attempts.insert(attempt);
    }

    pub(super) fn remove(&mut self, attempt: &Attempt) {
        self.attempts.remove(attempt);
    }

    /// Records the time that the answer to a request without a retransmission took.
    pub(super) fn on_answer(&mut self, took: Duration) {
        self.rtt.update(took);
    }

    /// The timeout before a first retransmission.
    pub(super) fn first_timeout(&self) -> Duration {
        self.timeout_after(1)
    }

    /// The same request, due no sooner than `min_timeout` after it was sent.
    pub(super) fn delayed(&self, attempt: Attempt, min_timeout: Duration) -> Attempt {
        let earliest = attempt.sent + min_timeout - self.timeout_after(attempt.times);
        Attempt {
            at: attempt.at.max(earliest),
            ..attempt
        }
    }

    /// Takes the request that has been due for the longest time, unless it must wait for the pacer.
    pub(super) fn take_due(&mut self, env: &Env) -> Option<Attempt> {
        let (due, attempt) = self.next()?;
        if env.now < due {
            return None;
        }
        let pacer = match attempt.lane {
            Lane::Immediate => return self.attempts.take(&attempt),
            Lane::Paced => &mut self.paced,
            Lane::Taken => &mut self.taken,
        };
        if pacer.period_end <= env.now {
            pacer.period_end = env.now + PACING_PERIOD;
            pacer.allowance = burst(env);
        }
        pacer.allowance = pacer.allowance.saturating_sub(1);
        self.attempts.take(&attempt)
    }

    /// When the next request may be sent.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.next().map(|(due, _)| due)
    }

    fn next(&self) -> Option<(Instant, Attempt)> {
        let first_of_each_group = successors(self.attempts.first(), |attempt| {
            let last_of_group = Attempt {
                at: Instant::from_nanos(u64::MAX),
                number: u64::MAX,
                ..**attempt
            };
            self.attempts.range(last_of_group..).next()
        });
        first_of_each_group
            .map(|attempt| (self.due(attempt), *attempt))
            .min()
    }

    /// When a request is to be sent next.
    pub(super) fn due(&self, attempt: &Attempt) -> Instant {
        let due = attempt.at + self.timeout_after(attempt.times);
        let pacer = match attempt.lane {
            Lane::Immediate => return due,
            Lane::Paced => self.paced,
            Lane::Taken => self.taken,
        };
        if pacer.allowance == 0 {
            due.max(pacer.period_end)
        } else {
            due
        }
    }

    /// The same request, due earlier by up to half of its timeout if it is one of many. Otherwise a
    /// burst would be repeated as a burst, and overflow the same queue each time.
    pub(super) fn spread(&self, attempt: Attempt) -> Attempt {
        let is_repeated = attempt.lane == Lane::Immediate && attempt.times > 1;
        if !is_repeated || self.attempts.len() < MIN_SPREAD_REQUESTS {
            return attempt;
        }
        let [low, ..] = attempt.number.to_le_bytes();
        // Neighbouring numbers, which a full queue drops together, get distant times.
        let steps = low.reverse_bits();
        let step = part(self.timeout_after(attempt.times), STEPS_PER_TIMEOUT);
        Attempt {
            at: attempt.at - step.saturating_mul(steps.into()),
            ..attempt
        }
    }

    /// The same request, due so soon that its leaving target can still repeat a lost response.
    pub(super) fn hastened(&self, env: &Env, attempt: Attempt) -> Attempt {
        let latest = env.now + part(env.config.interval, LEAVE_RETRIES_PER_INTERVAL);
        if attempt.at + self.timeout_after(attempt.times) <= latest {
            return attempt;
        }
        // Its time is no longer that of a transmission, and so must not give an RTT sample.
        let times = attempt.times.max(2);
        Attempt {
            times,
            at: latest - self.timeout_after(times),
            ..attempt
        }
    }

    /// The timeout after a request has been sent `times` times. Zero if it has not been sent.
    fn timeout_after(&self, times: u8) -> Duration {
        let Some(retransmissions) = times.checked_sub(1) else {
            return Duration::ZERO;
        };
        let initial = self.rtt.timeout().clamp(MIN_QUERY_RTO, MAX_QUERY_RTO);
        let timeout = QUERY_BACKOFF.delay(initial, retransmissions.into());
        timeout.min(MAX_QUERY_BACKOFF)
    }

    /// Frees the memory of a schedule without requests.
    pub(super) fn release(&mut self) {
        debug_assert!(self.attempts.is_empty());
        self.attempts = BTreeSet::new();
    }
}

/// The paced requests of one period. A late loop makes up for the periods that it has missed.
fn burst(env: &Env) -> usize {
    let max = usize::from(env.config.outbox).div_ceil(2);
    let burst = env.lateness.scale(MAX_REQUESTS_PER_PERIOD, PACING_PERIOD);
    burst.min(max.max(MAX_REQUESTS_PER_PERIOD))
}
