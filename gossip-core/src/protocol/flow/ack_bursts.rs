//! Measures how long a receiver holds its acknowledgements (rule J6).
//!
//! A late loop acknowledges all datagrams of a turn at once. The RTT samples of such a burst fall
//! much faster than a queue can drain, and their range is no queueing delay.

use core::time::Duration;

use crate::base::time::Instant;

/// Within a burst, the samples fall by at least this multiple of the elapsed time. Those of a
/// prompt receiver stay level.
const MIN_FALL_RATE: u32 = 3;
/// Datagrams leave in batches, so the first samples of a burst may lag behind that by this much.
const BATCH_SLACK: Duration = Duration::from_millis(1);
/// The acknowledgements that make a burst. Jitter alone produces shorter ones, and the minimum of
/// the latest samples already filters them.
const MIN_BURST_SAMPLES: u8 = 5;

/// See the [module](self).
#[derive(Debug)]
pub(super) struct AckBursts {
    /// The arrival and the RTT of the current burst's first acknowledgement.
    first: (Instant, Duration),
    samples: u8,
    /// How far the samples have fallen in the current burst, and in the previous one.
    ranges: [Duration; 2],
}

impl AckBursts {
    pub(super) const fn new(now: Instant, rtt: Duration) -> Self {
        Self {
            first: (now, rtt),
            samples: 0,
            ranges: [Duration::ZERO; 2],
        }
    }

    pub(super) fn sample(&mut self, now: Instant, rtt: Duration) {
        let (began, first_rtt) = self.first;
        let [current, previous] = self.ranges;
        let fall = first_rtt.saturating_sub(rtt);
        let min_fall = (now - began).saturating_mul(MIN_FALL_RATE);
        if fall.saturating_add(BATCH_SLACK) >= min_fall {
            self.samples = self.samples.saturating_add(1);
            if self.samples >= MIN_BURST_SAMPLES {
                self.ranges = [current.max(fall), previous];
            }
        } else {
            self.first = (now, rtt);
            self.samples = 1;
            self.ranges = [Duration::ZERO, current];
        }
    }

    /// The time for which the receiver has recently held acknowledgements.
    pub(super) fn hold_time(&self) -> Duration {
        let [current, previous] = self.ranges;
        current.max(previous)
    }
}
