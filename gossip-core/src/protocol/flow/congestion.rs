//! The congestion window and pacing of one flow, in datagrams (rules J5 and J6).
//!
//! It is the NewReno controller of RFC 9002, which also yields to queueing delay, as LEDBAT does
//! (RFC 6817). Delay is the only signal over TCP and behind a deep queue, and heartbeats wait in the
//! same queue. Loss without delay may be random, and is treated as in TCP Westwood.

use core::time::Duration;

use crate::base::rtt::RttEstimator;
use crate::base::time::{Instant, millis, nanos, part};

/// The window of a flow that has the link to itself (RFC 9002, 7.2).
pub(super) const INITIAL_WINDOW: u32 = 10;
/// The smallest first window, of a flow that shares the link (RFC 3390).
pub(super) const MIN_INITIAL_WINDOW: u32 = 4;
const MIN_WINDOW: u32 = 2;
/// The largest window: about 2 MB/s at an RTT of 600 ms.
pub(super) const MAX_WINDOW: u32 = 1024;
/// The largest window per millisecond of base RTT. It keeps the queue on a short path well below
/// the target delay: 40 datagrams take 4 ms at 100 Mbit/s.
const MAX_WINDOW_PER_MILLI: u32 = 40;
/// The same for several deltas together. They usually spread one value down a tree, in which a push
/// waits at every level.
const SHARED_WINDOW_PER_MILLI: u32 = 28;
/// The window that loss without queueing delay does not reduce.
const RANDOM_LOSS_WINDOW: u32 = 16;
/// The number of recent losses without queueing delay that end slow start, as in BBR.
const SLOW_START_LOSSES: u32 = 6;
/// The RTTs without loss after which the window grows multiplicatively again, as in BBR.
const PROBE_AGAIN_RTTS: u32 = 8;
/// The number of recent datagrams over which the loss rate is measured. A rate above a third is not
/// taken to be random: a short queue overflows before it causes any delay.
const LOSS_RATE_DATAGRAMS: u32 = 64;

/// The bounds of the target for queueing delay, which is half the base RTT.
const MIN_TARGET_DELAY: Duration = Duration::from_millis(10);
const MAX_TARGET_DELAY: Duration = Duration::from_millis(100);
/// The number of latest RTT samples whose minimum is the current RTT.
const DELAY_FILTER_SAMPLES: usize = 4;
/// The acknowledged datagrams per increase of the window, once it has met the target delay
/// (RFC 9406, 4.3).
const CONSERVATIVE_GROWTH_DIVISOR: u32 = 4;

/// How often the base RTT is measured again, since the route may have changed.
const BASE_RTT_PERIOD: Duration = Duration::from_secs(30);
/// The RTTs for which the flow drains its queue to do so.
const DRAIN_RTTS: u32 = 3;

/// The probe timeout until the first RTT sample. A probe that is early costs one datagram.
const INITIAL_PROBE_TIMEOUT: Duration = Duration::from_millis(100);
/// The probe timeout is at most this multiple of the latest RTT, or [`MIN_PROBE_TIMEOUT_CAP`]. A
/// pause of either process inflates the smoothed RTT for dozens of samples.
const MAX_PROBE_TIMEOUT_RTTS: u32 = 4;
const MIN_PROBE_TIMEOUT_CAP: Duration = Duration::from_millis(500);
/// The ratio of two flows' queueing delays from which they cannot be in the same queue.
const SEPARATE_QUEUE_RATIO: u32 = 4;
/// The resolution of a runtime's timers.
const TIMER_GRANULARITY: Duration = Duration::from_millis(2);

/// The two RTTs that an acknowledgement yields.
#[derive(Clone, Copy, Debug)]
pub(super) struct Acked {
    /// The number of newly acknowledged datagrams.
    pub(super) count: u32,
    /// When the first of them was sent. Its RTT includes reordering and the wait for the
    /// acknowledgement.
    pub(super) oldest: Instant,
    /// When the last of them was sent.
    pub(super) newest: Instant,
}

/// See the [module](self).
#[derive(Debug)]
pub(super) struct Congestion {
    window: u32,
    /// The window at which slow start ends.
    threshold: u32,
    /// The acknowledged datagrams since the window last grew.
    credit: u32,
    has_met_target: bool,
    /// The recent datagrams that were acknowledged, and those that were lost.
    delivered: u32,
    lost: u32,
    lost_at: Instant,
    /// Since when the queueing delay has exceeded its target.
    delayed_since: Option<Instant>,
    /// When the window was last reduced. Datagrams sent until then do not change it again.
    reduced_at: Option<Instant>,
    rtt: Option<RttEstimator>,
    latest: [Duration; DELAY_FILTER_SAMPLES],
    /// The lowest RTT since `base_since`.
    base: Duration,
    base_since: Instant,
    draining_until: Instant,
    /// When pacing allows the next datagram.
    next_send: Instant,
    /// The time of the first RTT sample, without which there is no pacing.
    paced_since: Instant,
}

impl Congestion {
    pub(super) const fn new(now: Instant, window: u32) -> Self {
        Self {
            window,
            threshold: MAX_WINDOW,
            credit: 0,
            has_met_target: false,
            delivered: 0,
            lost: 0,
            lost_at: now,
            delayed_since: None,
            reduced_at: None,
            rtt: None,
            latest: [Duration::ZERO; DELAY_FILTER_SAMPLES],
            base: Duration::MAX,
            base_since: now,
            draining_until: now,
            next_send: now,
            paced_since: now,
        }
    }

    /// The number of datagrams that may be in flight.
    pub(super) fn window(&self, now: Instant) -> u32 {
        match now < self.draining_until {
            true => MIN_WINDOW,
            false => self.window,
        }
    }

    pub(super) const fn has_rtt(&self) -> bool {
        self.rtt.is_some()
    }

    /// The RTT without queueing. `Duration::MAX` before any sample.
    pub(super) const fn base_rtt(&self) -> Duration {
        self.base
    }

    pub(super) const fn next_send(&self) -> Instant {
        self.next_send
    }

    /// The time after which a datagram is lost if a later one has been acknowledged (RFC 9002,
    /// 6.1.2). It allows for the measured jitter, so that reordering is not mistaken for loss.
    pub(super) fn loss_delay(&self) -> Duration {
        let [latest, ..] = self.latest;
        (self.probe_timeout()).max(latest.saturating_add(part(latest, 8)))
    }

    /// The time without an acknowledgement after which the flow probes (RFC 9002, 6.2.1).
    pub(super) fn probe_timeout(&self) -> Duration {
        self.rtt.map_or(INITIAL_PROBE_TIMEOUT, |rtt| {
            let margin = TIMER_GRANULARITY.max(part(rtt.smoothed(), 8));
            let timeout = rtt.timeout().max(rtt.smoothed().saturating_add(margin));
            let [latest, ..] = self.latest;
            timeout.min(MIN_PROBE_TIMEOUT_CAP.max(latest.saturating_mul(MAX_PROBE_TIMEOUT_RTTS)))
        })
    }

    /// Spreads the window over somewhat less than an RTT (RFC 9002, 7.7).
    pub(super) fn on_sent(&mut self, now: Instant) {
        let gap = part(self.current_rtt(), self.window.saturating_mul(2));
        let burst = TIMER_GRANULARITY.max(gap.saturating_mul(MIN_WINDOW));
        self.next_send = (self.next_send.max(now.saturating_sub(burst))).saturating_add(gap);
    }

    /// Handles an acknowledgement. `in_flight` is the number of datagrams in flight before it.
    pub(super) fn on_acked(&mut self, now: Instant, acked: Acked, in_flight: u32) {
        self.sample(now, acked);
        self.count(acked.count, 0);
        if now < self.draining_until || !self.is_current(acked.newest) {
            return;
        }
        let (delay, target) = (self.queueing_delay(), self.target_delay());
        if delay <= target {
            self.delayed_since = None;
        } else {
            // A stream transport also delays datagrams while it retransmits or paces. Unlike a
            // queue, that passes (RFC 8289, 3.1).
            if acked.newest < *self.delayed_since.get_or_insert(now) {
                return;
            }
            // The window that would leave a queue of the target length.
            let (wanted, current) = (
                self.base.saturating_add(target),
                self.base.saturating_add(delay),
            );
            let scaled = u64::from(self.window).saturating_mul(nanos(wanted));
            let scaled = scaled.checked_div(nanos(current)).unwrap_or(0);
            self.has_met_target = true;
            return self.reduce(now, u32::try_from(scaled).unwrap_or(u32::MAX));
        }
        let calm = self.base.saturating_mul(PROBE_AGAIN_RTTS);
        if self.threshold < MAX_WINDOW && now.saturating_since(self.lost_at) > calm {
            (self.threshold, self.has_met_target) = (MAX_WINDOW, true);
        }
        // A window that is not used says nothing about the path (RFC 9002, 7.8).
        if in_flight.saturating_mul(2) >= self.window {
            self.grow(acked.count, delay);
        }
    }

    /// Handles the loss of a datagram that was sent at `sent_at`.
    pub(super) fn on_lost(&mut self, now: Instant, sent_at: Instant) {
        if sent_at < self.paced_since && !self.is_queueing() {
            // A burst overflows a short queue however fast the link is, so slow start continues.
            if self.window > MIN_INITIAL_WINDOW {
                self.window = self.window.saturating_sub(1);
            }
            return;
        }
        self.count(0, 1);
        self.lost_at = now;
        if !self.is_current(sent_at) {
            return;
        }
        if self.is_queueing() || self.lost.saturating_mul(2) > self.delivered {
            self.reduce(now, 0);
            self.threshold = self.window;
            return;
        }
        // What the path delivers per base RTT, as in TCP Westwood.
        if self.window > RANDOM_LOSS_WINDOW {
            self.window = self.window.saturating_sub(1);
        }
        if self.lost >= SLOW_START_LOSSES {
            self.threshold = self.threshold.min(self.window.max(RANDOM_LOSS_WINDOW));
        }
    }

    /// Starts over after nothing has been acknowledged for long (RFC 9002, 7.6).
    pub(super) const fn on_persistent_congestion(&mut self) {
        (self.window, self.credit) = (MIN_WINDOW, 0);
    }

    const fn count(&mut self, delivered: u32, lost: u32) {
        self.delivered = self.delivered.saturating_add(delivered);
        self.lost = self.lost.saturating_add(lost);
        if self.delivered.saturating_add(self.lost) > LOSS_RATE_DATAGRAMS {
            (self.delivered, self.lost) = (self.delivered.div_ceil(2), self.lost.div_euclid(2));
        }
    }

    fn sample(&mut self, now: Instant, acked: Acked) {
        let slowest = now.saturating_since(acked.oldest);
        let fastest = now.saturating_since(acked.newest);
        let rtt = self.rtt.get_or_insert_with(|| {
            self.latest.fill(fastest);
            self.paced_since = now;
            RttEstimator::new(slowest)
        });
        rtt.update(slowest);
        if now.saturating_since(self.base_since) > BASE_RTT_PERIOD {
            self.draining_until = now.saturating_add(rtt.smoothed().saturating_mul(DRAIN_RTTS));
            (self.base, self.base_since) = (Duration::MAX, now);
        }
        self.base = self.base.min(fastest);
        self.latest.rotate_right(1);
        let [latest, ..] = &mut self.latest;
        *latest = fastest;
    }

    /// Whether a datagram was sent with the current window.
    fn is_current(&self, sent_at: Instant) -> bool {
        self.reduced_at
            .is_none_or(|reduced_at| reduced_at < sent_at)
    }

    /// The RTT without outliers, which a pause of either process causes. Zero before any sample.
    fn current_rtt(&self) -> Duration {
        self.latest.into_iter().min().unwrap_or_default()
    }

    fn queueing_delay(&self) -> Duration {
        self.current_rtt().saturating_sub(self.base)
    }

    fn is_queueing(&self) -> bool {
        self.queueing_delay() > part(self.target_delay(), 2)
    }

    /// Whether `other` fills a queue that this flow does not pass through.
    pub(super) fn bypasses_queue_of(&self, other: &Self) -> bool {
        let [latest, ..] = self.latest;
        let delay = latest.saturating_sub(self.base);
        other.is_queueing() && delay.saturating_mul(SEPARATE_QUEUE_RATIO) < other.queueing_delay()
    }

    /// Jitter raises the target, because it is indistinguishable from a queue.
    fn target_delay(&self) -> Duration {
        let jitter = self.rtt.map_or(Duration::ZERO, |rtt| rtt.deviation());
        let target = part(self.base, 2).clamp(MIN_TARGET_DELAY, MAX_TARGET_DELAY);
        target.saturating_add(jitter.min(MAX_TARGET_DELAY))
    }

    /// Reduces the window to `wanted`, but by at most half.
    fn reduce(&mut self, now: Instant, wanted: u32) {
        self.window = wanted.max(self.window.div_euclid(2)).max(MIN_WINDOW);
        (self.credit, self.reduced_at) = (0, Some(now));
    }

    fn grow(&mut self, acked: u32, delay: Duration) {
        let has_spare = self.window < self.threshold && delay <= part(self.target_delay(), 2);
        let cost = match (has_spare, self.has_met_target) {
            (true, false) => 1,
            (true, true) => CONSERVATIVE_GROWTH_DIVISOR.min(self.window),
            (false, _) => self.window,
        };
        self.credit = self.credit.min(cost).saturating_add(acked);
        let increase = self.credit.checked_div(cost).unwrap_or(0).min(acked);
        self.credit = self.credit.checked_rem(cost).unwrap_or(0);
        self.window = self.window.saturating_add(increase).min(self.limit(1));
    }

    /// The largest window of one of `sharing` flows on a path like this one.
    pub(super) fn limit(&self, sharing: u32) -> u32 {
        let base = u32::try_from(millis(self.base)).unwrap_or(u32::MAX).max(1);
        let per_milli = match sharing {
            1 => MAX_WINDOW_PER_MILLI,
            _ => SHARED_WINDOW_PER_MILLI,
        };
        let share = base.saturating_mul(per_milli).checked_div(sharing);
        share.unwrap_or(u32::MAX).clamp(MIN_WINDOW, MAX_WINDOW)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::testing::at;

    /// A path that acknowledges one whole window per round trip.
    struct Path {
        congestion: Congestion,
        now: u64,
    }

    impl Path {
        fn new() -> Self {
            let congestion = Congestion::new(at(0), INITIAL_WINDOW);
            Self { congestion, now: 0 }
        }

        fn window(&self) -> u32 {
            self.congestion.window(at(self.now))
        }

        fn round_trip(&mut self, rtt: u64) -> u32 {
            let (window, sent) = (self.window(), at(self.now + 1));
            self.now += rtt + 1;
            let acked = Acked {
                count: 1,
                oldest: sent,
                newest: sent,
            };
            for _ in 0..window {
                self.congestion.on_acked(at(self.now), acked, window);
            }
            self.window()
        }

        fn lose(&mut self) -> u32 {
            self.now += 1;
            self.congestion.on_lost(at(self.now), at(self.now));
            self.window()
        }
    }

    #[test]
    fn the_window_doubles_up_to_a_limit_that_follows_the_rtt() {
        let mut long = Path::new();
        let windows = [(); 8].map(|()| long.round_trip(600));
        assert_eq!(windows, [20, 40, 80, 160, 320, 640, 1024, 1024]);
        let mut short = Path::new();
        assert_eq!([(); 4].map(|()| short.round_trip(1)), [20, 40, 40, 40]);
    }

    #[test]
    fn a_queue_that_never_drops_stays_near_the_target_delay() {
        // The link carries one datagram per 5 ms, and has a base RTT of 100 ms.
        let mut path = Path::new();
        for round in 0..100 {
            let window = path.round_trip((5 * u64::from(path.window())).max(100));
            assert!(
                round < 20 || (20..=36).contains(&window),
                "{round}: {window}"
            );
        }
    }

    #[test]
    fn loss_with_queueing_delay_halves_the_window_once_per_round_trip() {
        let mut path = Path::new();
        assert_eq!([(); 3].map(|()| path.round_trip(50)), [20, 40, 80]);
        let (window, sent) = (path.round_trip(72), at(path.now));
        assert_eq!(path.lose(), window / 2);
        path.congestion.on_lost(at(path.now + 5), sent);
        assert_eq!(path.window(), window / 2);
        assert_eq!(path.round_trip(50), window / 2 + 1);
    }

    #[test]
    fn loss_without_delay_costs_one_datagram_and_ends_slow_start_only_if_frequent() {
        let mut path = Path::new();
        assert_eq!([(); 2].map(|()| path.round_trip(50)), [20, 40]);
        assert_eq!((path.lose(), path.round_trip(50)), (39, 78));
        assert_eq!([(); 6].map(|()| path.lose())[5], 72);
        let windows = [(); 9].map(|()| path.round_trip(50));
        assert_eq!(windows[..7], [73, 74, 75, 76, 77, 78, 79]);
        assert!(windows[8] > 110, "the flow probes again: {windows:?}");
    }

    #[test]
    fn a_delay_that_passes_within_a_round_trip_does_not_reduce_the_window() {
        let mut path = Path::new();
        assert_eq!([(); 3].map(|()| path.round_trip(600)), [20, 40, 80]);
        let window = path.round_trip(1200);
        assert!(window >= 80 && path.round_trip(600) > window);
        let window = path.round_trip(1200);
        assert!(path.round_trip(1200) < window);
    }

    #[test]
    fn only_loss_with_queueing_delay_reduces_a_small_window() {
        let mut path = Path::new();
        path.round_trip(50);
        assert_eq!([(); 3].map(|()| path.lose()), [19, 18, 17]);
        for _ in 0..3 {
            path.round_trip(72);
        }
        let last = [(); 4].map(|()| path.lose())[3];
        assert_eq!(last, MIN_WINDOW);
    }

    #[test]
    fn heavy_loss_reduces_a_small_window_even_without_delay() {
        let mut path = Path::new();
        path.round_trip(50);
        assert_eq!([(); 9].map(|()| path.lose())[4..], [16, 8, 4, 2, 2]);
    }

    #[test]
    fn a_pause_does_not_delay_later_retransmissions() {
        for earlier_rounds in [0, 2] {
            let mut path = Path::new();
            (0..earlier_rounds).for_each(|_| _ = path.round_trip(160));
            path.round_trip(2000);
            let (oldest, newest) = (at(path.now), at(path.now));
            let acked = Acked {
                count: 1,
                oldest,
                newest,
            };
            path.congestion.on_acked(at(path.now + 160), acked, 1);
            assert!(path.congestion.loss_delay() < Duration::from_secs(1));
        }
    }

    #[test]
    fn loss_in_the_unpaced_first_window_does_not_end_slow_start() {
        let mut path = Path::new();
        let acked = Acked {
            count: 3,
            oldest: at(0),
            newest: at(0),
        };
        path.congestion.on_acked(at(150), acked, INITIAL_WINDOW);
        path.now = 300;
        (0..7).for_each(|_| path.congestion.on_lost(at(300), at(0)));
        assert_eq!([(); 3].map(|()| path.round_trip(150)), [12, 24, 48]);
    }

    #[test]
    fn a_longer_route_becomes_the_new_base_rtt() {
        let mut path = Path::new();
        path.round_trip(10);
        let lowest = (0..50).map(|_| path.round_trip(400)).min();
        assert_eq!(lowest, Some(MIN_WINDOW));
        let highest = (0..60).map(|_| path.round_trip(400)).max();
        assert!(highest > Some(100), "{highest:?}");
    }
}
