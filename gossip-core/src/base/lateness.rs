//! How late the event loop calls the node (rule F48).
//!
//! A loop with a fixed rate or on a busy executor misses deadlines. That must cost only a delay, as
//! a longer path does. Each rate limit therefore also grants its budget for the missed time.

use core::time::Duration;

use crate::base::time::part;

/// The cap on the estimate, which is twice the period of the slowest supported loop.
const MAX_LATENESS: Duration = Duration::from_millis(200);
/// The estimate decays by this fraction of the elapsed time. It thus outlasts a few turns without
/// a deadline, but a single pause does not permit larger bursts for long.
const DECAY_DIVISOR: u32 = 4;

/// The resolution of a runtime's timers. A prompt loop also misses deadlines by this much.
#[cfg(feature = "map")]
pub(crate) const TIMER_GRANULARITY: Duration = Duration::from_millis(2);

/// A decaying maximum of the times by which deadlines were missed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lateness(Duration);

impl Lateness {
    /// Records a call that comes `elapsed` after the previous one, and `overdue` after a deadline.
    pub(crate) fn on_call(&mut self, elapsed: Duration, overdue: Duration) {
        // A deadline that had passed at the previous call has been counted then.
        let sample = if overdue < elapsed {
            overdue
        } else {
            Duration::ZERO
        };
        let decayed = self.0.saturating_sub(part(elapsed, DECAY_DIVISOR));
        self.0 = decayed.max(sample.min(MAX_LATENESS));
    }

    #[cfg(any(feature = "map", feature = "broadcast-channel"))]
    pub(crate) const fn get(self) -> Duration {
        self.0
    }

    /// How long a datagram may have waited for the loop.
    #[cfg(feature = "map")]
    pub(crate) const fn hold_time(self) -> Duration {
        self.0.saturating_sub(TIMER_GRANULARITY)
    }

    /// The budget of one turn, for a limit of `budget` per `period`.
    #[cfg(any(
        test,
        feature = "queries",
        feature = "messages",
        feature = "broadcast-channel"
    ))]
    pub(crate) fn scale(self, budget: usize, period: Duration) -> usize {
        let missed = self
            .0
            .as_nanos()
            .checked_div(period.as_nanos())
            .unwrap_or(0);
        budget.saturating_mul(usize::try_from(missed).unwrap_or(0).saturating_add(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missed_deadline_counts_once_and_decays() {
        let (mut lateness, ms) = (Lateness::default(), Duration::from_millis);
        for (elapsed, overdue, periods) in [
            (500, 0, 1),
            (50, 49, 5),
            (4, 53, 5),
            (100, 0, 3),
            (100, 0, 1),
            (900, 800, 21),
        ] {
            lateness.on_call(ms(elapsed), ms(overdue));
            assert_eq!(lateness.scale(1, ms(10)), periods, "{elapsed}, {overdue}");
        }
    }
}
