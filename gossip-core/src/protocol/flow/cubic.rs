//! The CUBIC congestion controller of RFC 9438, in datagrams (rule J5). Recovery periods, the
//! minimum window and persistent congestion are those of RFC 9002.

use core::time::Duration;

use crate::base::time::Instant;

/// The smallest window (RFC 9002, 7.2).
pub(super) const MIN_WINDOW: u32 = 2;
/// The largest window, which is what a receiver buffers: about 2 MB/s at an RTT of 600 ms.
pub(super) const MAX_WINDOW: u32 = 1024;

/// The constants of RFC 9438, 4.1.1.
const C: f64 = 0.4;
const BETA: f64 = 0.7;
const ALPHA: f64 = 3.0 * (1.0 - BETA) / (1.0 + BETA);

/// A stage of congestion avoidance. The names are those of RFC 9438, 4.1.2.
#[derive(Clone, Copy, Debug)]
struct Epoch {
    /// The seconds for which the window has been in use.
    t: f64,
    /// The seconds that the window takes to reach `w_max`.
    k: f64,
    w_max: f64,
    /// The window that Reno would have.
    w_est: f64,
    acked_at: Instant,
}

impl Epoch {
    fn w_cubic(&self, t: f64) -> f64 {
        let x = t - self.k;
        C * x * x * x + self.w_max
    }
}

/// See the [module](self).
#[derive(Debug)]
pub(super) struct Cubic {
    window: f64,
    /// The window at which slow start ends.
    threshold: f64,
    /// The window before the last congestion event.
    prior: f64,
    /// The plateau of the next epoch.
    w_max: f64,
    epoch: Option<Epoch>,
    /// Datagrams that were sent until then do not change the window.
    recovery_start: Option<Instant>,
}

impl Cubic {
    pub(super) fn new(window: u32) -> Self {
        Self {
            window: window.into(),
            threshold: f64::INFINITY,
            prior: 0.0,
            w_max: 0.0,
            epoch: None,
            recovery_start: None,
        }
    }

    pub(super) const fn window(&self) -> f64 {
        self.window
    }

    pub(super) const fn is_in_slow_start(&self) -> bool {
        self.window < self.threshold
    }

    /// When a loss last reduced the window.
    pub(super) const fn recovery_start(&self) -> Option<Instant> {
        self.recovery_start
    }

    fn set_window(&mut self, window: f64) {
        debug_assert!(window.is_finite(), "{self:?}");
        self.window = window.clamp(MIN_WINDOW.into(), MAX_WINDOW.into());
    }

    fn is_in_recovery(&self, sent_at: Instant) -> bool {
        self.recovery_start.is_some_and(|start| sent_at <= start)
    }

    /// Grows the window for `count` datagrams, of which the last was sent at `sent_at`.
    pub(super) fn on_acked(&mut self, now: Instant, sent_at: Instant, count: u32, rtt: Duration) {
        let (window, count) = (self.window, f64::from(count));
        if self.is_in_recovery(sent_at) {
            return;
        }
        if self.is_in_slow_start() {
            return self.set_window((window + count).min(self.threshold));
        }
        let w_max = self.w_max.max(window);
        let epoch = self.epoch.get_or_insert_with(|| Epoch {
            t: 0.0,
            k: libm::cbrt((w_max - window) / C),
            w_max,
            w_est: window,
            acked_at: now,
        });
        // During a longer gap the window was not in use, so that time does not count (5.8).
        epoch.t += (now - epoch.acked_at).min(rtt).as_secs_f64();
        epoch.acked_at = now;
        let alpha = if epoch.w_est < self.prior { ALPHA } else { 1.0 };
        epoch.w_est += alpha * count / window;
        let grown = if epoch.w_cubic(epoch.t) < epoch.w_est {
            // The Reno-friendly region (4.3).
            epoch.w_est.max(window)
        } else {
            let target = epoch.w_cubic(epoch.t + rtt.as_secs_f64());
            window + (target.clamp(window, 1.5 * window) - window) * count / window
        };
        debug_assert!(grown <= window + count, "it is slower than slow start");
        self.set_window(grown);
    }

    /// Handles the loss of a datagram that was sent at `sent_at` (4.6).
    pub(super) fn on_lost(&mut self, now: Instant, sent_at: Instant) {
        if self.is_in_recovery(sent_at) {
            return;
        }
        // Fast convergence: a flow whose share is falling releases more for the others (4.7).
        self.w_max = match self.window < self.w_max {
            true => self.window * (1.0 + BETA) / 2.0,
            false => self.window,
        };
        self.prior = self.window;
        // TCP counts whole segments. In a short queue, a fraction is a large advantage over it.
        self.set_window(libm::floor(libm::floor(self.window) * BETA));
        (self.threshold, self.epoch, self.recovery_start) = (self.window, None, Some(now));
    }

    /// Returns to slow start, as after a retransmission timeout (4.8).
    pub(super) fn on_persistent_congestion(&mut self) {
        (self.w_max, self.epoch) = (0.0, None);
        self.set_window(0.0);
    }

    /// Continues in congestion avoidance from the current window, as after a slow start that has
    /// ended without loss (4.10).
    pub(super) const fn end_slow_start(&mut self) {
        (self.threshold, self.prior) = (self.window, self.window);
        (self.w_max, self.epoch) = (0.0, None);
    }

    /// Continues in slow start from the current window, until the next congestion event.
    pub(super) const fn resume_slow_start(&mut self) {
        self.threshold = f64::INFINITY;
    }

    /// Lowers the window to `max`, for a reason other than loss.
    pub(super) fn limit(&mut self, max: f64) {
        self.set_window(self.window.min(max));
        if let Some(epoch) = &mut self.epoch {
            epoch.w_est = epoch.w_est.min(self.window);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::testing::at;

    /// The mean window on a path that loses every `period`th datagram.
    fn mean_window(rtt: u64, period: u32) -> f64 {
        let (mut cubic, mut sent) = (Cubic::new(10), 0);
        let (mut sum, mut rounds) = (0.0, 0.0);
        for round in 1..1500 {
            let (window, sent_at, now) = (cubic.window, at(round * rtt + 1), at((round + 1) * rtt));
            for _ in (1..).take_while(|n| f64::from(*n) <= window) {
                sent += 1;
                match sent % period {
                    0 => cubic.on_lost(now, sent_at),
                    _ => cubic.on_acked(now, sent_at, 1, Duration::from_millis(rtt)),
                }
            }
            if round > 500 {
                (sum, rounds) = (sum + window, rounds + 1.0);
            }
        }
        sum / rounds
    }

    /// Tables 1 and 2 of RFC 9438, which assume no fast convergence.
    #[test]
    fn the_mean_window_follows_the_published_response_function() {
        let table = [
            (100, 100, 12.0),
            (100, 1000, 38.0),
            (100, 10_000, 187.0),
            (10, 10_000, 120.0),
        ];
        for (rtt, period, expected) in table {
            let ratio = mean_window(rtt, period) / expected;
            assert!((0.8..1.1).contains(&ratio), "{rtt} ms, 1/{period}: {ratio}");
        }
    }

    #[test]
    fn any_loss_reduces_the_window_once_per_round_trip() {
        let mut cubic = Cubic::new(100);
        cubic.on_lost(at(50), at(0));
        cubic.on_lost(at(60), at(10));
        cubic.on_acked(at(70), at(20), 50, Duration::from_millis(50));
        assert_eq!(cubic.window(), 70.0);
        (2..20).for_each(|n| cubic.on_lost(at(50 * n), at(50 * n - 1)));
        assert_eq!(cubic.window(), 2.0);
    }

    #[test]
    fn idle_time_does_not_grow_the_window() {
        let mut cubic = Cubic::new(100);
        cubic.on_lost(at(1), at(0));
        for now in [100, 60_000] {
            cubic.on_acked(at(now), at(now - 10), 70, Duration::from_millis(10));
        }
        assert!(cubic.window() < 72.0, "{cubic:?}");
    }
}
