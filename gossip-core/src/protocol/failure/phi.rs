//! Phi as a function of the statistics, and its inverse.
//!
//! `phi = -log10 P(the next heartbeat comes later than this)`. The probability soon becomes too
//! small for `1 - cdf` (beyond phi 16) and then for `f64` itself (beyond phi 308). So this module
//! computes in the upper tail and with logarithms. It never forms the probability itself.
//!
//! With `z` the lateness in standard deviations and `t = z / sqrt(1 + 1/n)`:
//!
//! - Normal: `P = erfc(z / sqrt 2) / 2` (DLMF 7.2.2), and far out the asymptotic expansion of
//!   `erfc` (DLMF 7.12.1).
//! - Student t with `v = n - 1` degrees of freedom: `P = I_x(v/2, 1/2) / 2` with `x = v / (v +
//!   t^2)` (Abramowitz and Stegun 26.7.1). `I` is the regularised incomplete beta function,
//!   computed by its continued fraction (DLMF 8.17.22).
//! - Exponential: `P = exp(-elapsed / mean)`.
//!
//! # Invariants
//!
//! - Phi is finite and not negative, whatever the arguments.
//! - Phi rises with the silence.

use core::f64::consts::{FRAC_1_SQRT_2, LN_2, LN_10, LOG10_E, PI};

use alloc::boxed::Box;

use super::window::MAX_WINDOW_SAMPLES;
use crate::api::config::PhiModel;

/// The lower bound on a mean or deviation, in seconds: the resolution of `Duration`.
const MIN_PHI_SECONDS: f64 = 1e-9;

/// The upper bound on any time, in seconds, so that its square cannot overflow.
const MAX_PHI_SECONDS: f64 = 1e100;

/// The cap on the number of samples that the Student's t model uses. No window is this long, and
/// the continued fraction converges slowly beyond it.
const MAX_MODEL_SAMPLES: u32 = 1024;

/// The cap on a phi threshold, so that the square of its quantile fits in an `f64`.
const MAX_PHI_THRESHOLD: f64 = 64.0;

/// Returns `-log10 P(next heartbeat later than elapsed)`, given the mean and the sample standard
/// deviation `s` of `n` intervals. All times are in seconds.
///
/// Phi is never negative, infinite or NaN, and increases with `elapsed`. A NaN argument is replaced
/// by the value that raises the least suspicion.
pub(super) fn phi(model: PhiModel, n: u32, mean: f64, s: f64, elapsed: f64) -> f64 {
    let elapsed = usable(elapsed, -MAX_PHI_SECONDS);
    let mean = usable(mean, MAX_PHI_SECONDS);
    let s = usable(s, MAX_PHI_SECONDS).max(MIN_PHI_SECONDS);
    let phi = match model {
        PhiModel::StudentT => student_t(n, (elapsed - mean) / (s * widening(n))),
        PhiModel::Normal => normal((elapsed - mean) / s),
        PhiModel::Exponential => exponential(elapsed / mean.max(MIN_PHI_SECONDS)),
    };
    debug_assert!(phi.is_finite() && phi >= 0.0, "phi is {phi}");
    phi
}

/// Returns the silence at which phi reaches a threshold: in deviations `s` beyond the mean for
/// Student's t (including widening) and normal, and in multiples of the mean for exponential.
///
/// Thresholds should be at least 1. In the symmetric models, one below 0.3, which half of all
/// heartbeats reach, counts as reached at the mean.
fn quantile(model: PhiModel, n: u32, phi: f64) -> f64 {
    match model {
        PhiModel::StudentT => widening(n) * crossing(&|t| student_t(n, t), phi),
        PhiModel::Normal => crossing(&normal, phi),
        PhiModel::Exponential => crossing(&exponential, phi),
    }
}

/// The normalised silence at which phi reaches one threshold, precomputed for every sample count,
/// so that a deadline costs one multiplication and one addition.
#[derive(Clone, Debug)]
pub(super) struct Quantiles {
    min: u8,
    max: u8,
    /// The quantile for a full window, the common case, stored inline to avoid loading the table.
    at_max: f64,
    /// The quantiles for smaller sample counts.
    table: Box<[f64]>,
}

impl Quantiles {
    /// The quantiles for `min` to `max` samples.
    pub(super) fn new(model: PhiModel, min: u8, max: u8, phi: f64) -> Self {
        debug_assert!(min <= max, "an empty table");
        debug_assert!(
            usize::from(max) <= MAX_WINDOW_SAMPLES,
            "more than a window holds"
        );
        Self {
            min,
            max,
            at_max: quantile(model, u32::from(max), phi),
            table: (min..max)
                .map(|n| quantile(model, u32::from(n), phi))
                .collect(),
        }
    }

    /// Returns the quantile for `n` samples. `n` must be within the table's range.
    pub(super) fn get(&self, n: u32) -> f64 {
        debug_assert!(n >= u32::from(self.min), "too few samples");
        let index = usize::try_from(n.saturating_sub(u32::from(self.min)));
        let quantile = index.ok().and_then(|index| self.table.get(index));
        debug_assert!(n <= u32::from(self.max), "too many samples");
        quantile.copied().unwrap_or(self.at_max)
    }
}

/// Returns the factor `sqrt(1 + 1/n)` by which the uncertainty of the *estimated* mean widens the
/// deviation of a new sample.
fn widening(n: u32) -> f64 {
    libm::sqrt(1.0 + 1.0 / f64::from(n.max(2)))
}

fn student_t(n: u32, t: f64) -> f64 {
    let freedom = n.clamp(2, MAX_MODEL_SAMPLES).saturating_sub(1);
    from_tail(t, ln_tail_student_t(freedom, t.abs()))
}

fn normal(z: f64) -> f64 {
    from_tail(z, ln_tail_normal(z.abs()))
}

fn exponential(means: f64) -> f64 {
    if means > 0.0 { means * LOG10_E } else { 0.0 }
}

/// Returns phi at `t` for a symmetric distribution, given the log of its tail beyond `|t|`.
fn from_tail(t: f64, ln_tail: f64) -> f64 {
    let ln_later = if t < 0.0 {
        libm::log1p(-libm::exp(ln_tail))
    } else {
        ln_tail
    };
    -ln_later / LN_10
}

/// `ln P(Z > z)` for `z >= 0`.
fn ln_tail_normal(z: f64) -> f64 {
    /// The argument from which an asymptotic series replaces `erfc`. From here until `erfc`
    /// underflows (26.5), both methods are accurate to the last digits.
    const ERFC_SERIES_THRESHOLD: f64 = 20.0;
    debug_assert!(z >= 0.0, "not in the upper tail: {z}");
    let x = z * FRAC_1_SQRT_2;
    let ln_erfc = if x < ERFC_SERIES_THRESHOLD {
        libm::log(libm::erfc(x))
    } else {
        // 1 - h + 3h^2 - 15h^3 + 105h^4, with h = 1/(2x^2): the next term is below 3e-12.
        let h = 0.5 / (x * x);
        let series = -h * (1.0 - 3.0 * h * (1.0 - 5.0 * h * (1.0 - 7.0 * h)));
        -x * x - libm::log(x) - 0.5 * libm::log(PI) + libm::log1p(series)
    };
    ln_erfc - LN_2
}

/// `ln P(T > t)` for `t >= 0`.
fn ln_tail_student_t(freedom: u32, t: f64) -> f64 {
    debug_assert!(t >= 0.0, "not in the upper tail: {t}");
    let beta = beta_of_a_half(freedom);
    let freedom = f64::from(freedom);
    let (a, b) = (0.5 * freedom, 0.5);
    // x = v / (v + t^2), and y = 1 - x without cancellation.
    let ratio = t * t / freedom;
    let (x, y) = (1.0 / (1.0 + ratio), ratio / (1.0 + ratio));
    let ln_x = -libm::log1p(ratio);
    let ln_y = libm::log(ratio) + ln_x;
    let ln_power = a * ln_x + b * ln_y - libm::log(beta);
    // Below the mean of the beta distribution the fraction converges fast. Above it the fraction of
    // the complement does, and there the complement is not yet so near 1 that digits are lost.
    let ln_both_tails = if x < (a + 1.0) / (a + b + 2.0) {
        ln_power + libm::log(beta_fraction(a, b, x) / a)
    } else {
        libm::log1p(-libm::exp(ln_power) * beta_fraction(b, a, y) / b)
    };
    ln_both_tails - LN_2
}

/// The complete beta function `B(v/2, 1/2)`, for `v` from 1.
///
/// Starts from `B(1/2, 1/2) = pi` or `B(1, 1/2) = 2`, and goes on by `B(a + 1, 1/2) = B(a, 1/2) a /
/// (a + 1/2)` (DLMF 5.12.1 with 5.5.1).
fn beta_of_a_half(freedom: u32) -> f64 {
    debug_assert!(freedom > 0, "no degree of freedom");
    let (first, beta) = if freedom.is_multiple_of(2) {
        (2, 2.0)
    } else {
        (1, PI)
    };
    (first..freedom).step_by(2).fold(beta, |beta, v| {
        beta * (f64::from(v) / f64::from(v.saturating_add(1)))
    })
}

/// The continued fraction `1 / (1 + d1 / (1 + d2 / (1 + ...)))` of `I_x(a, b)`.
///
/// It is summed forwards by Steed's method (Barnett et al. 1974). Each term is the difference of
/// two convergents.
fn beta_fraction(a: f64, b: f64, x: f64) -> f64 {
    /// The iteration limit of the continued fraction: about four times what the slowest case needs
    /// (1024 samples near the mean).
    const MAX_FRACTION_PAIRS: u16 = 200;
    let (mut sum, mut term, mut denominator) = (1.0, 1.0, 1.0);
    let mut step = |d: f64| {
        denominator = 1.0 / (1.0 + d * denominator);
        term *= denominator - 1.0;
        sum += term;
        (sum, term)
    };
    step(-(a + b) * x / (a + 1.0));
    for m in 1..MAX_FRACTION_PAIRS {
        let m = f64::from(m);
        let even = m * (b - m) * x / ((a + 2.0 * m - 1.0) * (a + 2.0 * m));
        let odd = -(a + m) * (a + b + m) * x / ((a + 2.0 * m) * (a + 2.0 * m + 1.0));
        step(even);
        let (sum, term) = step(odd);
        if term.abs() <= f64::EPSILON * sum.abs() {
            break;
        }
    }
    sum
}

/// Returns the non-negative argument at which the increasing function `phi` reaches `target`.
///
/// Brackets the root by doubling, then refines it by false position with the Illinois rule (Dowell
/// and Jarratt 1971). This takes about six steps.
fn crossing(phi: &dyn Fn(f64) -> f64, target: f64) -> f64 {
    /// The tolerance in phi. The relative error of the result is at most 2.3 times this, in the
    /// flattest case of two samples.
    const ROOT_TOLERANCE: f64 = 1e-11;
    const MAX_ROOT_STEPS: u8 = 100;
    let target = usable(target, 0.0).clamp(0.0, MAX_PHI_THRESHOLD);
    let miss = |t: f64| phi(t) - target;

    let (mut low, mut high) = (0.0, 1.0);
    let (mut below, mut above) = (miss(low), miss(high));
    if below >= 0.0 {
        return low;
    }
    while above < 0.0 {
        (low, below) = (high, above);
        high *= 2.0;
        above = miss(high);
    }
    for _ in 0..MAX_ROOT_STEPS {
        let t = high - above * (high - low) / (above - below);
        let here = miss(t);
        if here.abs() <= ROOT_TOLERANCE {
            return t;
        }
        // `high` is always the newest point, on either side. `low` is the point on the other side.
        if (here < 0.0) == (above < 0.0) {
            below *= 0.5;
        } else {
            (low, below) = (high, above);
        }
        (high, above) = (t, here);
    }
    high
}

/// Clamps `value` to the supported range, or returns `unknown` if it is NaN.
fn usable(value: f64, unknown: f64) -> f64 {
    if value.is_nan() {
        unknown
    } else {
        value.clamp(-MAX_PHI_SECONDS, MAX_PHI_SECONDS)
    }
}

#[cfg(test)]
mod tests;
