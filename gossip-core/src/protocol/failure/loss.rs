//! Packet loss estimates, and the number of unanswered pings that establishes silence.

use core::time::Duration;

use crate::base::time::part;

/// The maximum probability that all pings to a silent member were lost by chance.
const MAX_FALSE_SILENCE_PROBABILITY: f64 = 1e-5;
/// The minimum number of unanswered pings after which a member counts as silent.
pub(super) const MIN_PROBE_PINGS: u32 = 5;
/// The number of unanswered pings after which a member counts as silent at 50 % packet loss.
pub(super) const PINGS_AT_HALF_LOSS: u32 = 41;
/// The maximum number of pings that a probe may require. Above 75 % packet loss more would be
/// needed, so silence is not evidence of failure.
const MAX_PROBE_PINGS: u32 = 200;

/// The maximum number of intervals for which any message is evidence of liveness after its sender
/// last proved that it hears this node (rule F4a). It is [`Loss::longest_run`] at 50 % loss.
pub(super) const MAX_HEARING_INTERVALS: u32 = 30;

/// The response timeout for the last ping of a burst to a suspect.
///
/// It adds directly to the detection latency. It can be shorter than [`MIN_PROBE_TIMEOUT`] because
/// a suspect has also missed heartbeats and an earlier ping, and because no vote against a live
/// member precedes `phi_convict`.
pub(super) const BURST_TIMEOUT: Duration = Duration::from_millis(100);
/// The minimum response timeout for the last ping of a probe, which must exceed the RTT. See
/// [`BURST_TIMEOUT`].
pub(super) const MIN_PROBE_TIMEOUT: Duration = Duration::from_millis(200);

/// Returns the probe timeout: a fifth of an interval, since slow networks use long intervals, and
/// at least [`MIN_PROBE_TIMEOUT`].
pub(super) fn probe_timeout(interval: Duration) -> Duration {
    part(interval, 5).max(MIN_PROBE_TIMEOUT)
}

/// Packet loss measured from heartbeat counters.
///
/// The counts cover about the last minute for one neighbour, or the last eight intervals for a full
/// set of neighbours.
///
/// Invariant: `received <= expected`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Loss {
    expected: u64,
    received: u64,
}

impl Loss {
    /// The counts of expected and received heartbeats are halved when `expected` exceeds this, so
    /// that old losses fade.
    const LOSS_WINDOW_HEARTBEATS: u64 = 64;

    /// Records that one of `expected` heartbeats arrived. `expected` is at least one.
    pub(crate) fn heartbeat(&mut self, expected: u64) {
        debug_assert!(expected > 0, "a heartbeat that arrives was expected");
        self.expected = self.expected.saturating_add(expected);
        self.received = self.received.saturating_add(1);
        if self.expected > Self::LOSS_WINDOW_HEARTBEATS {
            self.expected = self.expected.div_euclid(2);
            self.received = self.received.div_euclid(2).max(1);
        }
        debug_assert!(self.received <= self.expected, "more than all arrived");
    }

    /// Whether no heartbeat was lost.
    pub(crate) const fn is_none(&self) -> bool {
        self.received >= self.expected
    }

    /// The loss rate, from 0 to 1.
    pub(crate) fn share(&self) -> f64 {
        if self.expected == 0 {
            return 0.0;
        }
        let expected = u32::try_from(self.expected).unwrap_or(u32::MAX);
        let received = u32::try_from(self.received).unwrap_or(u32::MAX);
        (1.0 - f64::from(received) / f64::from(expected)).clamp(0.0, 1.0)
    }

    /// The length of a run of lost heartbeats that occurs at most once in a billion times, up to
    /// [`MAX_HEARING_INTERVALS`].
    pub(super) fn longest_run(&self) -> u32 {
        // Each lost heartbeat halves the probability at least this often.
        let lost = self.expected.saturating_sub(self.received);
        let halvings = self.expected.checked_div(lost).and_then(u64::checked_ilog2);
        halvings.map_or(0, |it| MAX_HEARING_INTERVALS.div_ceil(it.max(1)))
    }

    /// Returns the estimate with `missing` overdue heartbeats counted as lost.
    pub(crate) const fn and_missing(self, missing: u64) -> Self {
        Self {
            expected: self.expected.saturating_add(missing),
            ..self
        }
    }

    /// Returns the number of pings, at least `MIN_PROBE_PINGS`, that are unlikely to all go
    /// unanswered by chance. `None` if the loss is too high for any number.
    ///
    /// Loss is estimated by Laplace's rule of succession, so a new node without samples assumes 50
    /// %.
    pub(crate) fn pings(&self) -> Option<u32> {
        let as_if = Self {
            expected: self.expected.saturating_add(2),
            received: self.received.saturating_add(1),
        };
        let arrives = 1.0 - as_if.share();
        required_pings(1.0 - arrives * arrives)
    }
}

/// Returns the number of pings that rules out chance if each goes unanswered with probability
/// `unanswered`.
fn required_pings(unanswered: f64) -> Option<u32> {
    let mut chance = 1.0;
    let suffices = |n: &u32| {
        chance *= unanswered;
        *n >= MIN_PROBE_PINGS && chance <= MAX_FALSE_SILENCE_PROBABILITY
    };
    (1..=MAX_PROBE_PINGS).find(suffices)
}

/// Recent ping loss, measured on probed members that eventually responded (rule F32).
///
/// Heartbeats reveal sudden loss late, since those of silent neighbours are excluded. Probes reveal
/// it immediately: if members have really failed, the survivors answer their first ping.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ProbeLoss {
    lost: u32,
    answered: u32,
}

impl ProbeLoss {
    /// Records a response that followed `lost` unanswered pings.
    pub(super) const fn record(&mut self, lost: u32) {
        self.lost = self.lost.saturating_add(lost);
        self.answered = self.answered.saturating_add(1);
    }

    /// Halves the counts of lost and answered pings, so that old losses fade. Called once per
    /// round.
    pub(super) const fn decay(&mut self) {
        self.lost = self.lost.div_euclid(2);
        self.answered = self.answered.div_euclid(2);
    }

    /// Like [`Loss::pings`], the number of pings that are unlikely to all go unanswered by chance.
    /// Assumes no loss until a member has responded.
    pub(super) fn pings(self) -> Option<u32> {
        let lost = f64::from(self.lost);
        required_pings(lost / (lost + f64::from(self.answered) + 1.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn required_pings_grow_with_loss_up_to_a_limit() {
        let lossy = |share: u64| {
            let mut loss = Loss::default();
            (0..300).for_each(|_| loss.heartbeat(share));
            loss
        };
        assert_eq!(lossy(1).pings(), Some(5));
        // The exact values are 41 and 98, but small counts make the estimate coarse.
        assert!(lossy(2).pings().is_some_and(|n| (38..=46).contains(&n)));
        assert!(lossy(3).pings().is_some_and(|n| (90..=120).contains(&n)));
        assert_eq!(lossy(5).pings(), None);
        let loss = lossy(1);
        assert!(loss.and_missing(20).pings() > Some(10));
        assert_eq!(loss.and_missing(u64::MAX).pings(), None);
    }

    #[test]
    fn probe_loss_raises_required_pings_and_decays() {
        let mut answers = ProbeLoss::default();
        (0..10).for_each(|_| answers.record(0));
        assert_eq!(answers.pings(), Some(5));
        (0..20).for_each(|_| answers.record(30));
        assert_eq!(answers.pings(), None);
        (0..10).for_each(|_| answers.decay());
        assert_eq!(answers.pings(), Some(5));
    }

    #[test]
    fn few_samples_give_a_pessimistic_loss_estimate() {
        let after = |heartbeats: u32| {
            let mut loss = Loss::default();
            (0..heartbeats).for_each(|_| loss.heartbeat(1));
            loss.pings()
        };
        assert_eq!(after(0), Some(PINGS_AT_HALF_LOSS));
        assert_eq!(after(1), Some(20));
        assert_eq!(after(8), Some(7));
        assert_eq!(after(30), Some(5));
    }
}
