//! The public view of an observation.

use core::time::Duration;

use super::Observation;
#[cfg(feature = "serde")]
use crate::base::seconds;
use crate::base::time::Instant;
use crate::protocol::failure::detector::Detector;

/// Heartbeat statistics of an observed member, and the timeouts that follow from them.
#[derive(Clone, Copy, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Heartbeats {
    /// The mean inter-arrival time.
    #[cfg_attr(feature = "serde", serde(rename = "mean_s", with = "seconds"))]
    pub mean: Duration,
    /// The standard deviation of the inter-arrival time, at least `min_deviation`.
    #[cfg_attr(feature = "serde", serde(rename = "deviation_s", with = "seconds"))]
    pub deviation: Duration,
    /// The number of samples. Below eight, the mean and deviation also depend on `interval`.
    pub samples: u32,
    /// The time since the member's last message.
    #[cfg_attr(feature = "serde", serde(rename = "silence_s", with = "seconds"))]
    pub silence: Duration,
    /// The silence after which the node suspects the member.
    #[cfg_attr(feature = "serde", serde(rename = "suspect_after_s", with = "seconds"))]
    pub suspect_after: Duration,
    /// The silence after which the node votes against the member, unless it answers a ping.
    #[cfg_attr(feature = "serde", serde(rename = "convict_after_s", with = "seconds"))]
    pub convict_after: Duration,
}

impl Observation {
    /// Returns the member's heartbeat statistics and current silence.
    pub(in super::super) fn heartbeats(&self, detector: &Detector, now: Instant) -> Heartbeats {
        let (mean, deviation) = detector.mean_and_deviation(&self.window);
        let after = |threshold| self.crosses(threshold) - self.silent_from;
        Heartbeats {
            mean,
            deviation,
            samples: self.window.moments().count(),
            silence: now - self.silent_from,
            suspect_after: after(self.limits().suspect),
            convict_after: after(self.limits().convict),
        }
    }
}
