//! How much the node's counters have grown in the last hour, so that past incidents expire.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use gossip_mio::Handle;
use gossip_mio::gossip_core::Node;

/// The same as the window of the alert `GossipFlapping`.
const INCIDENT_WINDOW: Duration = Duration::from_hours(1);

const COUNTER_SAMPLE_PERIOD: Duration = Duration::from_mins(1);

/// Recoveries within this time of the first are one incident, such as a partition that heals.
const RECOVERY_SPREAD: Duration = Duration::from_secs(15);

/// The counters that `gossip doctor` judges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counters {
    pub(crate) flaps: u64,
    pub(crate) verdicts: u64,
    /// Sent and received.
    pub(crate) bytes: u64,
    pub(crate) kernel_drops: u64,
}

impl Counters {
    pub(super) fn of(handle: &Handle) -> Self {
        let metrics = handle.read(Node::metrics);
        Self {
            flaps: metrics.flaps,
            verdicts: metrics.verdicts,
            bytes: metrics.bytes_in + metrics.bytes_out,
            kernel_drops: handle.transport_stats().kernel_drops.unwrap_or(0),
        }
    }
}

/// Samples of the counters, oldest first.
#[derive(Debug)]
pub(super) struct History(VecDeque<(Instant, Counters)>);

impl History {
    pub(super) fn new(now: Instant) -> Self {
        Self([(now, Counters::default())].into())
    }

    pub(super) fn update(&mut self, now: Instant, sample: impl FnOnce() -> Counters) {
        if self
            .0
            .back()
            .is_none_or(|(at, _)| now - *at >= COUNTER_SAMPLE_PERIOD)
        {
            self.0.retain(|(at, _)| now - *at < INCIDENT_WINDOW);
            self.0.push_back((now, sample()));
        }
    }

    /// The growth since the oldest sample, and that sample's age.
    pub(super) fn growth(&self, now: Instant, current: Counters) -> (Counters, Duration) {
        let (at, old) = self.0.front().copied().unwrap_or((now, current));
        let growth = Counters {
            flaps: current.flaps - old.flaps,
            verdicts: current.verdicts - old.verdicts,
            bytes: current.bytes - old.bytes,
            // The kernel's counter can wrap.
            kernel_drops: current.kernel_drops.saturating_sub(old.kernel_drops),
        };
        (growth, now - at)
    }
}

/// The occasions on which down members recovered.
#[derive(Debug, Default)]
pub(super) struct FlapIncidents {
    flaps: u64,
    /// When each incident of the last hour began, oldest first.
    starts: VecDeque<Instant>,
}

impl FlapIncidents {
    /// Takes the node's total of flaps. Returns the number of incidents in the last hour.
    pub(super) fn update(&mut self, now: Instant, flaps: u64) -> usize {
        self.starts.retain(|at| now - *at < INCIDENT_WINDOW);
        let is_ongoing = (self.starts.back()).is_some_and(|at| now - *at < RECOVERY_SPREAD);
        if flaps > self.flaps && !is_ongoing {
            self.starts.push_back(now);
        }
        self.flaps = self.flaps.max(flaps);
        self.starts.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_that_recover_together_are_one_incident() {
        let (start, mut incidents) = (Instant::now(), FlapIncidents::default());
        // Seconds, the total of flaps, and the incidents.
        for (seconds, flaps, expected) in [
            (0, 0, 0),
            (10, 2, 1),
            (20, 50, 1),
            (30, 51, 2),
            (100, 51, 2),
            (3615, 51, 1),
            (3635, 51, 0),
        ] {
            let now = start + Duration::from_secs(seconds);
            assert_eq!(incidents.update(now, flaps), expected, "{seconds}");
        }
    }

    #[test]
    fn an_incident_counts_for_an_hour() {
        let start = Instant::now();
        let mut history = History::new(start);
        let incident = Counters {
            flaps: 5,
            verdicts: 6,
            bytes: 7,
            kernel_drops: 8,
        };
        for seconds in (5..8000).step_by(5) {
            let now = start + Duration::from_secs(seconds);
            history.update(now, || incident);
            let expected = if seconds < 3600 {
                incident
            } else {
                Counters::default()
            };
            assert_eq!(history.growth(now, incident).0, expected, "{seconds}");
            assert!(history.0.len() <= 60);
        }
    }
}
