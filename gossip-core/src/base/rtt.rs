//! Round-trip time estimation.

use core::time::Duration;

use crate::base::time::part;

/// A smoothed RTT and its mean deviation (RFC 6298).
///
/// The default has no estimate: its RTT is zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RttEstimator {
    smoothed: Duration,
    deviation: Duration,
}

impl RttEstimator {
    /// Starts from an initial estimate, with a deviation of a quarter of it.
    pub(crate) fn new(initial: Duration) -> Self {
        Self {
            smoothed: initial,
            deviation: part(initial, 4),
        }
    }

    /// Starts from a first sample, with a deviation of half of it (RFC 9002, 5.3).
    #[cfg(feature = "map")]
    pub(crate) fn from_sample(sample: Duration) -> Self {
        Self {
            smoothed: sample,
            deviation: part(sample, 2),
        }
    }

    /// The smoothed RTT.
    pub(crate) const fn smoothed(&self) -> Duration {
        self.smoothed
    }

    /// The mean deviation of the samples.
    #[cfg(feature = "map")]
    pub(crate) const fn deviation(&self) -> Duration {
        self.deviation
    }

    /// The retransmission timeout: the smoothed RTT plus four deviations.
    #[cfg(any(test, feature = "map", feature = "queries", feature = "messages"))]
    pub const fn timeout(&self) -> Duration {
        self.smoothed
            .saturating_add(self.deviation.saturating_mul(4))
    }

    /// Adds a sample.
    pub fn update(&mut self, sample: Duration) {
        let error = sample.abs_diff(self.smoothed);
        self.deviation = part(self.deviation.saturating_mul(3).saturating_add(error), 4);
        self.smoothed = moving_average(self.smoothed, sample);
    }

    /// Adds a sample that loss may have inflated. The first sample and any lower one are adopted
    /// immediately, and a higher one is smoothed. The deviation is not updated.
    #[cfg(any(test, feature = "map"))]
    pub(crate) fn update_with_upper_bound(&mut self, sample: Duration) {
        self.smoothed = match self.smoothed {
            Duration::ZERO => sample,
            smoothed => moving_average(smoothed, sample).min(sample),
        };
    }

    /// Raises the estimate to `min` if it is lower.
    pub(crate) fn raise_to(&mut self, min: Duration) {
        self.smoothed = self.smoothed.max(min);
    }

    /// Doubles the estimate after timeouts, which yield no samples.
    pub(crate) const fn back_off(&mut self) {
        self.smoothed = self.smoothed.saturating_mul(2);
    }
}

/// Updates an exponentially weighted moving average, in which the sample counts for one eighth.
pub(crate) fn moving_average(average: Duration, sample: Duration) -> Duration {
    part(average.saturating_mul(7).saturating_add(sample), 8)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn a_sample_moves_the_rtt_by_an_eighth_and_the_deviation_by_a_quarter() {
        let mut rtt = RttEstimator::new(ms(100));
        assert_eq!(rtt.timeout(), ms(200));
        rtt.update(ms(180));
        assert_eq!(rtt.smoothed(), ms(110));
        assert_eq!(rtt.timeout(), ms(110 + 3 * 25 + 80));
    }

    #[test]
    fn a_sample_that_is_only_an_upper_bound_lowers_the_rtt_at_once_but_raises_it_slowly() {
        let mut rtt = RttEstimator::default();
        for (sample, expected) in [(80, 80), (160, 90), (20, 20)] {
            rtt.update_with_upper_bound(ms(sample));
            assert_eq!(rtt.smoothed(), ms(expected));
        }
    }

    #[test]
    fn the_rtt_can_be_raised_and_doubled_without_overflow() {
        let mut rtt = RttEstimator::new(ms(4));
        rtt.raise_to(ms(5));
        rtt.raise_to(ms(1));
        rtt.back_off();
        assert_eq!(rtt.smoothed(), ms(10));
        rtt.raise_to(Duration::MAX);
        rtt.back_off();
        assert_eq!(rtt.timeout(), Duration::MAX);
    }
}
