//! The phi accrual failure detector.
//!
//! No fixed timeout suits every link. The detector (Hayashibara, Défago, Yared and Katayama, "The
//! phi accrual failure detector", SRDS 2004) estimates the distribution of heartbeat inter-arrival
//! times, and measures how unlikely it is that the next heartbeat is still to come:
//!
//! ```text
//! phi(elapsed) = -log10 P(next heartbeat later than elapsed)
//! ```
//!
//! Phi 8 is a probability of one in a hundred million. A phi threshold means the same on every
//! link, while the resulting deadline adapts to the link.
//!
//! **Student's t.** The paper treats the mean and standard deviation as known, but they are
//! estimated from `n` samples, and the thresholds lie far out in the tail, where the estimation
//! error dominates. Given `n` normal samples, the *next* one follows Student's t with `n - 1`
//! degrees of freedom. This is the predictive distribution (Gelman et al., "Bayesian Data
//! Analysis", 3.2), and also the classical prediction interval:
//!
//! ```text
//! t = (elapsed - pause - mean) / (s * sqrt(1 + 1/n))
//! ```
//!
//! Here `s` is the sample standard deviation (divided by `n - 1`). The distribution is wide with
//! few samples and approaches the normal distribution with many.
//!
//! **Minimum deviation.** `s` is at least `min_deviation`, because eight equal samples do not prove
//! that a link has no jitter.
//!
//! **Acceptable pause.** The first `acceptable_pause` of every silence is ignored. A lost heartbeat
//! is not jitter, so the distribution does not have to account for it.
//!
//! **Loss.** Heartbeats are numbered, so loss is not mistaken for jitter: a gap that spans lost
//! heartbeats is divided by the number of intervals it covers. The loss rate instead determines how
//! many consecutive missing heartbeats are tolerated beyond the pause.
//!
//! **Prior.** Every link starts with eight pseudo-samples of one interval, the nominal heartbeat
//! period, and each of the first eight real samples replaces one of them. Replacing them one at a
//! time keeps the deadline from jumping at the eighth sample. A smaller window drops the prior once
//! it is full, and counts as eight samples.
//!
//! The deviation of the pseudo-samples depends on the model:
//!
//! - Student's t uses none, since eight samples already give a wide margin: 3.9 intervals until
//!   suspicion with the defaults.
//! - The normal model has no such margin, so it uses half an interval.
//! - The exponential model has no deviation parameter.
//!
//! **Deadlines.** For a given model, threshold and `n`, the quantile is a constant. Phi therefore
//! crosses the threshold at `pause + mean + quantile * s` and never has to be polled. A deadline is
//! at most `pause + 2.5 intervals + 5 deviations`, with the deviations capped at 4.5 intervals.
//! That is for phi 8, and grows with the threshold. The [observation](super::observation) extends
//! it for packet loss and flap damping.
//!
//! # Invariants
//!
//! - Phi is finite, non-negative and increases with the silence.
//! - Phi equals `suspect` and `convict` at the corresponding [`Thresholds`], up to rounding, unless
//!   the upper bound on silence is reached first.
//! - With eight or more samples, or a full window, phi depends only on the window and the silence.
//!
//! The caller decides what is a sample. It must not push a gap that spans a failure, a restart or a
//! pause of this process.

use core::time::Duration;

use super::phi::{Quantiles, phi};
pub(super) use super::window::Window;
use super::window::{Moments, micros};
use crate::api::config::PhiModel;

/// Below this number of samples, assumed ones of one heartbeat interval each make up the
/// difference.
const MIN_PHI_SAMPLES: u8 = 8;

/// The parameters of the phi accrual failure detector, shared by all monitored members: the
/// statistical model, the assumed initial samples and the thresholds.
#[derive(Clone, Debug)]
pub(super) struct Detector {
    model: PhiModel,
    prior: Prior,
    /// The minimum standard deviation assumed for the time between heartbeats, in seconds.
    deviation_floor: f64,
    /// How much of every silence is ignored before phi starts to rise, in seconds.
    pause: f64,
    /// The heartbeat interval, in seconds.
    interval: f64,
    /// The factor by which `phi_convict` scales the margin in the upper bound on silence.
    margin_scale: f64,
    suspect: Quantiles,
    convict: Quantiles,
}

/// The upper bound on silence beyond the acceptable pause is this number of intervals plus
/// [`MAX_SILENCE_DEVIATIONS`] standard deviations, whatever the model predicts (rule F12).
///
/// With few samples, or an outage in the window, the model would allow seconds to minutes. The ping
/// burst that follows a suspicion distinguishes jitter and loss from failure in half a second.
///
/// `Observation::crosses` extends this bound for loss and flap damping.
const MAX_SILENCE_INTERVALS: f64 = 2.5;
/// The number of standard deviations in the upper bound on a member's tolerated silence: see
/// [`MAX_SILENCE_INTERVALS`].
const MAX_SILENCE_DEVIATIONS: f64 = 5.0;
/// The most that those deviations add. Tolerated pauses are samples too, and would otherwise delay
/// a verdict beyond the limit of flap damping (rule F43).
const MAX_JITTER_INTERVALS: f64 = 4.5;
/// The `phi_convict` for which the upper bound has that value. Another threshold scales its
/// *margin*: all but the first interval.
const MAX_SILENCE_PHI: f64 = 8.0;

/// Standard deviations beyond the mean at which a heartbeat is overdue. One regular heartbeat in
/// 30,000 is that late.
const OVERDUE_DEVIATIONS: f64 = 4.0;

/// A run of lost heartbeats is tolerated unless its probability is below this.
const LOSS_RUN_PROBABILITY: f64 = 0.01;
/// The maximum tolerated run of lost heartbeats. A link that loses more than two in three is
/// effectively dead.
const MAX_LOST_HEARTBEATS: f64 = 12.0;

/// The assumed time between heartbeats and its deviation, in microseconds, which stand in for
/// samples that have not been measured yet.
#[derive(Clone, Copy, Debug)]
struct Prior {
    mean: u32,
    deviation: u32,
}

/// The estimated distribution of the time between a member's heartbeats, in seconds, after filling
/// in missing samples and applying the minimum deviation.
struct ArrivalEstimate {
    n: u32,
    mean: f64,
    s: f64,
}

/// How long a member may be silent before it is pinged, suspected and voted against. None exceeds
/// the upper bound on silence.
#[derive(Clone, Copy, Debug)]
// See the layout note on `Observation`.
#[repr(C)]
pub(super) struct Thresholds {
    /// The silence after which the next heartbeat counts as overdue.
    pub(super) overdue: Duration,
    /// The silence after which phi reaches `phi_suspect`.
    pub(super) suspect: Duration,
    /// The silence after which phi reaches `phi_convict`.
    pub(super) convict: Duration,
}

impl Detector {
    /// Creates a detector for windows of `window` samples and one heartbeat per `interval`.
    /// `min_deviation` and `acceptable_pause` are in intervals. The arguments must come from a
    /// validated [`Config`](crate::Config).
    ///
    /// One detector serves all links, because precomputing its hundred or so quantiles costs as
    /// much as a few thousand calls of `phi` (0.4 ms on a PC).
    pub(super) fn new(
        model: PhiModel,
        window: u8,
        suspect: f64,
        convict: f64,
        interval: Duration,
        min_deviation: f64,
        acceptable_pause: f64,
    ) -> Self {
        debug_assert!(suspect <= convict, "suspect {suspect}, convict {convict}");
        let deviation = match model {
            PhiModel::StudentT => Duration::ZERO,
            PhiModel::Normal | PhiModel::Exponential => interval / 2,
        };
        let max = window.max(MIN_PHI_SAMPLES);
        Self {
            model,
            prior: Prior {
                mean: micros(interval),
                deviation: micros(deviation),
            },
            deviation_floor: min_deviation * interval.as_secs_f64(),
            pause: acceptable_pause * interval.as_secs_f64(),
            interval: interval.as_secs_f64(),
            // A quantile of the normal distribution grows with the square root of phi.
            margin_scale: libm::sqrt(convict / MAX_SILENCE_PHI),
            suspect: Quantiles::new(model, MIN_PHI_SAMPLES, max, suspect),
            convict: Quantiles::new(model, MIN_PHI_SAMPLES, max, convict),
        }
    }

    /// How much of every silence is ignored.
    pub(super) fn acceptable_pause(&self) -> Duration {
        duration(self.pause)
    }

    /// When a heartbeat is overdue on a steady link. Past pauses, which are samples, do not delay it.
    pub(super) fn nominal_overdue(&self) -> Duration {
        duration(self.interval + OVERDUE_DEVIATIONS * self.deviation_floor)
    }

    /// Returns the estimated mean and standard deviation of the inter-arrival time.
    pub(super) fn mean_and_deviation(&self, window: &Window) -> (Duration, Duration) {
        let ArrivalEstimate { mean, s, .. } = self.estimate(window);
        (duration(mean), duration(s))
    }

    /// Returns phi after a silence of `elapsed`.
    pub(super) fn phi(&self, window: &Window, elapsed: Duration) -> f64 {
        let ArrivalEstimate { n, mean, s } = self.estimate(window);
        phi(self.model, n, mean, s, elapsed.as_secs_f64() - self.pause)
    }

    /// Returns the thresholds for the samples in `window`.
    pub(super) fn thresholds(&self, window: &Window) -> Thresholds {
        let estimate = self.estimate(window);
        let suspect = self.deadline(&estimate, &self.suspect);
        let convict = self.deadline(&estimate, &self.convict);
        // Quantiles have a small numerical error, which shows when the thresholds are almost equal.
        debug_assert!(
            suspect <= convict.saturating_add(Duration::from_micros(1)),
            "convicted before suspect"
        );
        Thresholds {
            overdue: duration(estimate.mean + OVERDUE_DEVIATIONS * estimate.s).min(suspect),
            suspect,
            convict,
        }
    }

    /// Returns the silence tolerated beyond the acceptable pause at the loss rate `lost` (rule
    /// F11): the length of a run of lost heartbeats with probability `LOSS_RUN_PROBABILITY`. Loss
    /// and jitter together add at most [`MAX_LOST_HEARTBEATS`] intervals.
    pub(super) fn loss_tolerance(&self, window: &Window, lost: f64) -> Duration {
        debug_assert!((0.0..=1.0).contains(&lost), "not a share: {lost}");
        if lost <= 0.0 {
            return Duration::ZERO;
        }
        let in_a_row = libm::log(LOSS_RUN_PROBABILITY) / libm::log(lost.min(1.0));
        let silence = in_a_row.clamp(0.0, MAX_LOST_HEARTBEATS) * self.interval;
        let left = MAX_LOST_HEARTBEATS * self.interval - self.for_jitter(&self.estimate(window));
        let loss_tolerance = (silence - self.pause).min(left).max(0.0);
        Duration::try_from_secs_f64(loss_tolerance).unwrap_or(Duration::ZERO)
    }

    fn deadline(&self, estimate: &ArrivalEstimate, quantiles: &Quantiles) -> Duration {
        let ArrivalEstimate { n, mean, s } = *estimate;
        let quantile = quantiles.get(n);
        let regular = match self.model {
            PhiModel::StudentT | PhiModel::Normal => mean + quantile * s,
            PhiModel::Exponential => quantile * mean,
        };
        duration(self.pause + regular.min(self.max_silence(estimate)))
    }

    /// The upper bound on silence beyond the acceptable pause, in seconds.
    fn max_silence(&self, estimate: &ArrivalEstimate) -> f64 {
        let margin = (MAX_SILENCE_INTERVALS - 1.0) * self.interval + self.for_jitter(estimate);
        self.interval + margin * self.margin_scale
    }

    /// The part of the upper bound on silence that allows for jitter, in seconds.
    fn for_jitter(&self, estimate: &ArrivalEstimate) -> f64 {
        (MAX_SILENCE_DEVIATIONS * estimate.s).min(MAX_JITTER_INTERVALS * self.interval)
    }

    fn estimate(&self, window: &Window) -> ArrivalEstimate {
        let mut moments: Moments = window.moments();
        let missing = u32::from(MIN_PHI_SAMPLES).saturating_sub(moments.count());
        let n = moments.count().saturating_add(missing);
        if !window.is_full() {
            moments.add_many(missing, self.prior.mean, self.prior.deviation);
        }
        ArrivalEstimate {
            n,
            mean: moments.mean(),
            s: moments.deviation().max(self.deviation_floor),
        }
    }
}

fn duration(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)
}

#[cfg(test)]
mod tests;
