//! Measures the queueing delay of a flow, and derives an upper limit for its window (rule J6).
//!
//! Heartbeats wait in the same queue as the flow. A deep queue drops nothing until they are late,
//! and a stream transport never does. The measurement is that of RFC 6817.
//!
//! Shrinking helps only if this flow has built the queue. A delay that persists at a tiny window
//! is caused by other traffic, in either direction. The flow then tolerates it, so that loss decides.

use core::time::Duration;

use super::cubic::MIN_WINDOW;
use crate::base::rtt::{RttEstimator, moving_average};
use crate::base::time::{Instant, part};

/// The bounds of the target for queueing delay, which is half the base RTT. Deltas often spread a
/// value down a tree, in which a push waits in such a queue at every level.
const MIN_TARGET_DELAY: Duration = Duration::from_millis(1);
const MAX_TARGET_DELAY: Duration = Duration::from_millis(100);
/// The lower bound for an urgent delta. It has to outweigh the minimum windows of the other flows.
const MIN_URGENT_TARGET_DELAY: Duration = Duration::from_millis(10);
/// The range of uniformly distributed delays, as a multiple of their mean difference.
const JITTER_RANGE: u32 = 3;
/// The number of latest RTT samples whose minimum is the current RTT.
const DELAY_FILTER_SAMPLES: usize = 4;

/// The time between two measurements of the base RTT, since the route may have changed. It excludes
/// the drain, which on a slow path would otherwise fill the whole period.
const BASE_RTT_PERIOD: Duration = Duration::from_secs(30);
/// The RTTs for which the flow drains its queue to do so.
const DRAIN_RTTS: u32 = 3;

/// How long the flow yields to a queue before it competes. The bursts of its own node pass sooner.
const YIELD_TIME: Duration = Duration::from_millis(500);
/// The same in RTTs. On a slow link, the race against another source passes sooner (rule M6i).
const YIELD_RTTS: u32 = 16;

/// The ratio of two flows' queueing delays from which they cannot be in the same queue.
const SEPARATE_QUEUE_RATIO: u32 = 4;

/// How much of the queue on a short path a flow may take.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Priority {
    /// It is one of this many deltas.
    OneOf(u32),
    /// A hand-over waits for it.
    Urgent,
}

/// See the [module](self).
#[derive(Debug)]
pub(super) struct Delay {
    pub(super) rtt: RttEstimator,
    /// Newest first.
    latest: [Duration; DELAY_FILTER_SAMPLES],
    /// The mean difference between consecutive samples (RFC 3550, 6.4.1). A queue changes too slowly
    /// to add much to it.
    jitter: Duration,
    /// How much the loops of both nodes may have added to the latest sample.
    pub(super) lateness: Duration,
    /// The lowest RTT since the last drain began.
    pub(super) base: Duration,
    draining_until: Instant,
    /// Whether the latest call of this period has met no queue, so that `base` needs no drain.
    is_base_confirmed: bool,
    /// Since when the delay has exceeded its target with the current window.
    excessive_since: Option<Instant>,
    /// When the delay last let the window grow freely.
    acceptable_at: Instant,
    /// The least time per datagram with which the flow has met a queue.
    min_spacing: Duration,
    /// What other traffic adds to the target, until the base RTT is measured again.
    tolerance: Duration,
    pub(super) priority: Priority,
}

impl Delay {
    /// Starts from the shortest and the longest RTT that the first acknowledgement yields.
    pub(super) fn new(now: Instant, shortest: Duration, longest: Duration) -> Self {
        Self {
            rtt: RttEstimator::from_sample(longest),
            latest: [shortest; DELAY_FILTER_SAMPLES],
            jitter: Duration::ZERO,
            lateness: Duration::ZERO,
            base: shortest,
            draining_until: now,
            is_base_confirmed: false,
            excessive_since: None,
            acceptable_at: now,
            min_spacing: Duration::MAX,
            tolerance: Duration::ZERO,
            priority: Priority::OneOf(1),
        }
    }

    pub(super) fn sample(&mut self, now: Instant, shortest: Duration, longest: Duration) {
        self.rtt.update(longest);
        if now - self.draining_until > BASE_RTT_PERIOD {
            self.draining_until = now;
            if !self.is_base_confirmed {
                self.draining_until = now + self.rtt.smoothed().saturating_mul(DRAIN_RTTS);
                self.base = Duration::MAX;
            }
            self.is_base_confirmed = false;
            self.tolerance = Duration::ZERO;
        }
        self.base = self.base.min(shortest);
        self.jitter = moving_average(self.jitter, shortest.abs_diff(self.latest_rtt()));
        self.latest.rotate_right(1);
        let [latest, ..] = &mut self.latest;
        *latest = shortest;
    }

    /// Records that the latest sample was that of a call. Calls have deadlines, which a needless drain
    /// would make them miss.
    pub(super) fn on_call_sampled(&mut self) {
        let margin = part(self.base, 8).max(MIN_TARGET_DELAY);
        self.is_base_confirmed = self.current_rtt() <= self.base.saturating_add(margin);
    }

    /// Whether the flow empties its queue to measure the base RTT.
    pub(super) fn is_draining(&self, now: Instant) -> bool {
        now < self.draining_until
    }

    pub(super) const fn latest_rtt(&self) -> Duration {
        let [latest, ..] = self.latest;
        latest
    }

    /// The RTT without outliers, which a pause of either process causes.
    pub(super) fn current_rtt(&self) -> Duration {
        self.latest.into_iter().min().unwrap_or_default()
    }

    /// The most that `window` may become after an acknowledgement of `count` datagrams, of which
    /// the last was sent at `sent_at`.
    pub(super) fn max_window(
        &mut self,
        now: Instant,
        sent_at: Instant,
        count: u32,
        window: f64,
    ) -> f64 {
        let (delay, target) = (self.queueing_delay(), self.target());
        if delay <= target {
            self.excessive_since = None;
            // A small window would triple before the filtered RTT shows a queue.
            let is_rising = self.latest_rtt().saturating_sub(self.unqueued_rtt())
                > part(target.saturating_add(self.tolerance), 2);
            return match is_rising {
                // One datagram per RTT lets the flows in one queue converge to equal shares.
                true => window + f64::from(count) / window,
                false => {
                    self.acceptable_at = now;
                    f64::INFINITY
                }
            };
        }
        // A stream transport also delays datagrams while it retransmits or paces. Unlike a queue,
        // that passes within a round trip.
        if sent_at < *self.excessive_since.get_or_insert(now) {
            return window;
        }
        self.excessive_since = Some(now);
        self.min_spacing = self.min_spacing.min(self.latest_rtt().div_f64(window));
        let wanted_rtt = self.unqueued_rtt().saturating_add(target);
        window * wanted_rtt.div_duration_f64(self.current_rtt()).max(0.5)
    }

    /// Raises the target by up to `max` if shrinking the window has not lowered the delay. Returns
    /// whether it did.
    pub(super) fn try_compete(&mut self, now: Instant, window: f64, max: Duration) -> bool {
        // The other traffic's queue swings, and this flow needs a share of it.
        let tolerance = self.queueing_delay().saturating_mul(2).min(max);
        let patience = YIELD_TIME.max(self.current_rtt().saturating_mul(YIELD_RTTS));
        // In its own queue, a smaller window has the same rate.
        let has_slowed = self.current_rtt().div_f64(2.0 * window) > self.min_spacing;
        let competes = has_slowed
            && window <= (2 * MIN_WINDOW).into()
            && now - self.acceptable_at > patience
            && tolerance > self.tolerance;
        if competes {
            self.tolerance = tolerance;
        }
        competes
    }

    /// The longest RTT that needs no queue. The base RTT stems from a datagram that met a turn at
    /// both ends.
    const fn unqueued_rtt(&self) -> Duration {
        self.base.saturating_add(self.lateness)
    }

    fn queueing_delay(&self) -> Duration {
        self.current_rtt().saturating_sub(self.unqueued_rtt())
    }

    fn is_queueing(&self) -> bool {
        self.queueing_delay() > part(self.target(), 2)
    }

    /// Whether `other` fills a queue that this flow does not pass through.
    pub(super) fn bypasses_queue_of(&self, other: &Self) -> bool {
        // If this flow began later, its base RTT includes the other's queue. Its lateness is
        // only an upper bound, and could hide that queue too.
        let base = self.base.saturating_sub(other.min_target());
        let delay = self.latest_rtt().saturating_sub(base);
        other.is_queueing() && delay.saturating_mul(SEPARATE_QUEUE_RATIO) < other.queueing_delay()
    }

    /// How far the RTTs of datagrams that were sent together lie apart.
    pub(super) fn jitter_range(&self) -> Duration {
        self.jitter
            .saturating_mul(JITTER_RANGE)
            .min(MAX_TARGET_DELAY)
    }

    fn min_target(&self) -> Duration {
        match self.priority {
            Priority::OneOf(deltas) => part(MIN_TARGET_DELAY, deltas),
            Priority::Urgent => MIN_URGENT_TARGET_DELAY,
        }
    }

    /// Jitter raises the target, because the base RTT is at the low end of its range.
    fn target(&self) -> Duration {
        let target = part(self.base, 2).clamp(self.min_target(), MAX_TARGET_DELAY);
        let jitter = self.rtt.deviation().max(self.jitter_range());
        target
            .saturating_add(jitter.min(MAX_TARGET_DELAY))
            .saturating_add(self.tolerance)
    }
}
