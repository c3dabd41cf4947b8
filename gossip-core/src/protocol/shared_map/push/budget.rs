//! Congestion control for the push of local writes (rule M10j).
//!
//! Pushes are not acknowledged, so the budget grows while it holds writes back, and halves when a
//! peer reports more loss than repair makes up for. It is a token bucket, kept as the time at which
//! the batches sent so far are paid for (the generic cell rate algorithm).

use core::time::Duration;

use crate::base::throttle::Throttle;
use crate::base::time::{Instant, nanos, part};
use crate::model::replica::{MIN_UNPUSHED_LIMIT, Run, Wanted};

/// The time for which unused budget accumulates. The batches of one period are the largest burst.
pub(crate) const PUSH_PERIOD: Duration = Duration::from_millis(3);

/// The initial and minimum batches per period: about 2.6 MB/s.
const MIN_BATCHES_PER_PERIOD: u32 = 8;
/// The maximum batches per period: about 42 MB/s.
const MAX_BATCHES_PER_PERIOD: u32 = 128;

/// The time in which a budget that holds writes back grows by a factor of e.
const FAST_GROWTH_TIME: Duration = Duration::from_millis(24);
/// The same for [`CAUTIOUS_TIME`] after congestion.
const CAUTIOUS_GROWTH_TIME: Duration = Duration::from_secs(1);
const CAUTIOUS_TIME: Duration = Duration::from_secs(5);

/// The minimum time between two reductions, since one loss is reported several times.
const REDUCTION_PAUSE: Duration = Duration::from_millis(50);

/// The period over which loss is measured. The writes of the current and the previous period do not
/// count as lost, because they may be reordered or under repair.
const LOSS_PERIOD: Duration = Duration::from_millis(25);
/// A peer is congested if it lacks more than the writes of one period divided by this.
const TOLERATED_LOSS_DIVISOR: u64 = 4;

/// The rate at which this node may push its own batches.
#[derive(Debug)]
pub(crate) struct PushBudget {
    /// The share of the budget that one batch takes: the inverse of the rate.
    spacing: Duration,
    /// When the batches pushed so far are paid for.
    paid_at: Instant,
    /// The time that the event loop has missed, for which unused budget accumulates too.
    pub(crate) lateness: Duration,
    cautious_until: Instant,
    reductions: Throttle,
    loss_period: Throttle,
    /// The last pushed version.
    pushed: u64,
    /// The last pushed version at the start of the current loss period.
    recent: u64,
    /// The same for the previous period. Peers should have all versions up to this one.
    settled: u64,
}

impl Default for PushBudget {
    fn default() -> Self {
        Self {
            spacing: part(PUSH_PERIOD, MIN_BATCHES_PER_PERIOD),
            paid_at: Instant::ORIGIN,
            lateness: Duration::ZERO,
            cautious_until: Instant::ORIGIN,
            reductions: Throttle::default(),
            loss_period: Throttle::default(),
            pushed: 0,
            recent: 0,
            settled: 0,
        }
    }
}

impl PushBudget {
    /// The number of batches that may be pushed now.
    pub(crate) fn available(&self, now: Instant) -> usize {
        let end = now + PUSH_PERIOD;
        self.batches_in(end - self.unused_from(now))
    }

    fn unused_from(&self, now: Instant) -> Instant {
        self.paid_at.max(now - self.lateness)
    }

    /// The number of writes that may wait to be pushed. It is proportional to the rate, so that the
    /// queue takes the same time to drain at any rate.
    pub(crate) fn queue_limit(&self) -> usize {
        let per_batch = usize::try_from(MIN_BATCHES_PER_PERIOD).ok();
        let per_batch = per_batch.and_then(|batches| MIN_UNPUSHED_LIMIT.checked_div(batches));
        (self.batches_in(PUSH_PERIOD)).saturating_mul(per_batch.unwrap_or(0))
    }

    /// Whether `batches` at once exceed the minimum rate, without recent congestion.
    #[cfg(feature = "std")]
    pub(crate) fn is_uncongested_burst(&self, now: Instant, batches: usize) -> bool {
        let batches = u32::try_from(batches).unwrap_or(u32::MAX);
        batches > MIN_BATCHES_PER_PERIOD && self.cautious_until <= now
    }

    fn batches_in(&self, time: Duration) -> usize {
        let batches = nanos(time).checked_div(nanos(self.spacing));
        usize::try_from(batches.unwrap_or(0)).unwrap_or(0)
    }

    /// Charges a pushed batch.
    pub(crate) fn on_pushed(&mut self, now: Instant, batch: &Run<'_>) {
        self.paid_at = self.unused_from(now) + self.spacing;
        if batch.after < self.pushed {
            // The node has opened a new log.
            (self.pushed, self.recent, self.settled) = (0, 0, 0);
        }
        if self.loss_period.admit(now, LOSS_PERIOD) {
            (self.settled, self.recent) = (self.recent, self.pushed);
        }
        self.pushed = batch.upto;
    }

    /// Raises the rate, because writes remain after `batches` have used up the budget.
    pub(crate) fn on_exhausted(&mut self, now: Instant, batches: usize) {
        let growth_time = match now < self.cautious_until {
            true => CAUTIOUS_GROWTH_TIME,
            false => FAST_GROWTH_TIME,
        };
        let spacing = nanos(self.spacing);
        let spent = spacing.saturating_mul(u64::try_from(batches).unwrap_or(0));
        let gain = spacing
            .saturating_mul(spent)
            .checked_div(nanos(growth_time));
        let spacing = Duration::from_nanos(spacing.saturating_sub(gain.unwrap_or(0)));
        self.spacing = spacing.max(part(PUSH_PERIOD, MAX_BATCHES_PER_PERIOD));
    }

    /// Handles the ranges of the local log that a peer requests.
    pub(crate) fn on_wanted(&mut self, now: Instant, wanted: impl Iterator<Item = Wanted>) {
        // A peer that has nothing of the log is new, and has lost nothing.
        let lost = (wanted.filter(|wanted| wanted.after > 0))
            .map(|wanted| wanted.upto.min(self.settled).saturating_sub(wanted.after))
            .fold(0, u64::saturating_add);
        let per_period = self.recent.saturating_sub(self.settled);
        if lost > per_period.div_euclid(TOLERATED_LOSS_DIVISOR) {
            self.on_congestion(now);
        }
    }

    /// Halves the rate, and slows its growth for a while.
    pub(crate) fn on_congestion(&mut self, now: Instant) {
        self.cautious_until = now + CAUTIOUS_TIME;
        if self.reductions.admit(now, REDUCTION_PAUSE) {
            let max = part(PUSH_PERIOD, MIN_BATCHES_PER_PERIOD);
            self.spacing = self.spacing.saturating_mul(2).min(max);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::identity::{Generation, NodeId};
    use crate::base::origin::Origin;
    use crate::protocol::testing::at;

    const ORIGIN: Origin = Origin {
        id: NodeId::from_u64(1),
        generation: Generation::ZERO,
    };

    fn push(budget: &mut PushBudget, now: Instant, after: u64) {
        let batch = Run {
            origin: ORIGIN,
            after,
            upto: after + 1,
            writes: &[],
        };
        budget.on_pushed(now, &batch);
    }

    /// Pushes all that the budget allows, every millisecond. Returns the number of batches.
    fn saturate(budget: &mut PushBudget, millis: core::ops::Range<u64>) -> u64 {
        let before = budget.pushed;
        for now in millis.map(at) {
            let batches = budget.available(now);
            (0..batches).for_each(|_| push(budget, now, budget.pushed));
            budget.on_exhausted(now, batches);
        }
        budget.pushed - before
    }

    fn want(budget: &mut PushBudget, millis: u64, after: u64, upto: u64) {
        let origin = ORIGIN;
        let wanted = Wanted {
            origin,
            after,
            upto,
        };
        budget.on_wanted(at(millis), [wanted].into_iter());
    }

    fn burst(budget: &PushBudget) -> usize {
        budget.available(at(1_000_000))
    }

    #[test]
    fn the_budget_follows_elapsed_time_up_to_one_burst() {
        let mut budget = PushBudget::default();
        assert_eq!(budget.available(at(0)), 8);
        (0..8).for_each(|after| push(&mut budget, at(0), after));
        let available = [0, 1, 2, 3, 500].map(|millis| budget.available(at(millis)));
        assert_eq!(available, [0, 2, 5, 8, 8]);
    }

    #[test]
    fn an_exhausted_budget_and_its_queue_grow_up_to_a_bound() {
        let mut budget = PushBudget::default();
        assert_eq!(budget.queue_limit(), 4096);
        saturate(&mut budget, 0..100);
        assert_eq!((burst(&budget), budget.queue_limit()), (128, 65_536));
        let batches = saturate(&mut budget, 100..400);
        assert!((12_700..=12_900).contains(&batches), "{batches}");
    }

    #[test]
    fn congestion_halves_the_rate_once_per_pause_down_to_the_minimum() {
        let mut budget = PushBudget::default();
        saturate(&mut budget, 0..200);
        let (after, upto) = (1, budget.pushed);
        let bursts = [200, 210, 250, 300, 350, 400].map(|millis| {
            want(&mut budget, millis, after, upto);
            burst(&budget)
        });
        assert_eq!(bursts, [64, 64, 32, 16, 8, 8]);
        saturate(&mut budget, 400..900);
        assert_eq!(burst(&budget), 13, "growth is cautious");
        saturate(&mut budget, 5400..5500);
        assert_eq!(burst(&budget), 128);
    }

    #[test]
    fn light_loss_reordering_and_new_peers_are_not_congestion() {
        let mut budget = PushBudget::default();
        saturate(&mut budget, 0..200);
        let pushed = budget.pushed;
        want(&mut budget, 200, 100, 300);
        want(&mut budget, 200, pushed - 1000, u64::MAX);
        want(&mut budget, 200, 0, pushed);
        assert_eq!(burst(&budget), 128);
    }

    #[test]
    fn the_versions_of_an_earlier_log_do_not_count_as_lost() {
        let mut budget = PushBudget::default();
        saturate(&mut budget, 0..200);
        push(&mut budget, at(200), 0);
        want(&mut budget, 200, 1, 5000);
        assert_eq!(burst(&budget), 128);
    }
}
