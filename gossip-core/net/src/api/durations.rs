//! A latency histogram.

use std::time::Duration;

/// A histogram of durations with fixed buckets, in the style of Prometheus.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Durations {
    /// The samples per bucket, not cumulative. The last bucket has no upper bound.
    counts: [u64; 13],
    sum: Duration,
}

impl Durations {
    /// The inclusive upper bounds of the buckets.
    pub const LIMITS: [Duration; 12] = [
        Duration::from_millis(1),
        Duration::from_millis(5),
        Duration::from_millis(25),
        Duration::from_millis(100),
        Duration::from_millis(250),
        Duration::from_millis(500),
        Duration::from_secs(1),
        Duration::from_millis(2500),
        Duration::from_secs(5),
        Duration::from_secs(10),
        Duration::from_secs(30),
        Duration::from_mins(1),
    ];

    /// Records a sample.
    #[doc(alias = "observe")]
    pub fn note(&mut self, took: Duration) {
        let at = Self::LIMITS.iter().take_while(|limit| took > **limit);
        if let Some(count) = self.counts.get_mut(at.count()) {
            *count = count.saturating_add(1);
        }
        self.sum = self.sum.saturating_add(took);
    }

    /// The cumulative buckets: each upper bound with the number of samples at or below it.
    pub fn within(&self) -> impl Iterator<Item = (Duration, u64)> + '_ {
        let counts = self.counts.iter().scan(0_u64, |sum, count| {
            *sum = sum.saturating_add(*count);
            Some(*sum)
        });
        Self::LIMITS.into_iter().zip(counts)
    }

    /// The number of samples.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The sum of all samples.
    #[must_use]
    pub const fn sum(&self) -> Duration {
        self.sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_cumulative_and_include_their_bound() {
        let mut durations = Durations::default();
        for millis in [0, 1, 2, 100, 61_000] {
            durations.note(Duration::from_millis(millis));
        }
        let counts: Vec<_> = durations.within().map(|(_, count)| count).collect();
        assert_eq!(counts, [2, 3, 3, 4, 4, 4, 4, 4, 4, 4, 4, 4]);
        let (count, sum) = (durations.count(), durations.sum());
        assert_eq!((count, sum.as_millis()), (5, 61_103));
    }
}
