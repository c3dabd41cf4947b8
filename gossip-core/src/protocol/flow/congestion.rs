//! The window, pacing and timeouts of one flow.
//!
//! [`Cubic`] sets the window, and [`Delay`] can only lower it.

use core::time::Duration;

use super::cubic::{Cubic, MIN_WINDOW};
use super::delay::{Delay, Priority};
use crate::base::lateness::TIMER_GRANULARITY;
use crate::base::time::{Instant, part};

/// The window of a flow that has the link to itself (RFC 9002, 7.2).
pub(super) const INITIAL_WINDOW: u32 = 10;
/// The smallest first window, of a flow that shares the link (RFC 3390).
pub(super) const MIN_INITIAL_WINDOW: u32 = 4;

/// The probe timeout until the first RTT sample. A probe that is early costs one datagram.
const INITIAL_PROBE_TIMEOUT: Duration = Duration::from_millis(100);
/// The probe timeout is at most this multiple of the latest RTT, or [`MIN_PROBE_TIMEOUT_CAP`]. A
/// pause of either process inflates the smoothed RTT for dozens of samples.
const MAX_PROBE_TIMEOUT_RTTS: u32 = 4;
const MIN_PROBE_TIMEOUT_CAP: Duration = Duration::from_millis(500);
/// The pacing rate in windows per RTT, after slow start (RFC 9002, 7.7).
const PACING_GAIN: f64 = 1.25;
/// The time after a loss for which pushes share the rate of the flow.
const CONGESTED_TIME: Duration = Duration::from_secs(5);
/// The most of that rate that a datagram takes. A flow that carries only occasional repairs never
/// grows its window, and would turn light pushes into further repairs.
const MAX_DATAGRAM_COST: Duration = Duration::from_millis(10);
/// How far pushes may run ahead of that rate, if the base RTT is shorter.
const PUSH_BURST: Duration = Duration::from_millis(10);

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
    /// How much the loops of both nodes may have added to these RTTs.
    pub(super) lateness: Duration,
}

/// See the [module](self).
#[derive(Debug)]
pub(super) struct Congestion {
    pub(super) cubic: Cubic,
    /// `None` until the first acknowledgement.
    delay: Option<Delay>,
    /// The longest queue in which the flow competes, so that heartbeats still arrive in time.
    max_tolerance: Duration,
    /// When delay last reduced the window.
    reduced_at: Option<Instant>,
    /// When pacing allows the next datagram.
    next_send: Instant,
    /// When the datagrams and pushes so far are paid for, at one window per RTT.
    paid_at: Instant,
}

impl Congestion {
    pub(super) fn new(now: Instant, window: u32, interval: Duration) -> Self {
        Self {
            cubic: Cubic::new(window),
            delay: None,
            reduced_at: None,
            max_tolerance: part(interval, 2),
            next_send: now,
            paid_at: now,
        }
    }

    /// The number of datagrams that may be in flight.
    #[expect(clippy::as_conversions, reason = "the window is between 2 and 1,024")]
    pub(super) fn window(&self, now: Instant) -> u32 {
        match self.delay.as_ref().is_some_and(|it| it.is_draining(now)) {
            true => MIN_WINDOW,
            false => self.cubic.window() as u32,
        }
    }

    /// Records that the latest acknowledgement has covered a part of a call.
    pub(super) fn on_call_acked(&mut self) {
        if let Some(delay) = &mut self.delay {
            delay.on_call_sampled();
        }
    }

    pub(super) const fn has_rtt(&self) -> bool {
        self.delay.is_some()
    }

    /// The RTT without queueing. `Duration::MAX` before any sample.
    pub(super) fn base_rtt(&self) -> Duration {
        self.delay.as_ref().map_or(Duration::MAX, |it| it.base)
    }

    pub(super) const fn next_send(&self) -> Instant {
        self.next_send
    }

    /// The time after which a datagram is lost if a later one has been acknowledged (RFC 9002,
    /// 6.1.2). It allows for the measured jitter, so that reordering is not mistaken for loss.
    pub(super) fn loss_delay(&self) -> Duration {
        let timeout = self.probe_timeout();
        self.delay.as_ref().map_or(timeout, |delay| {
            let latest = delay.latest_rtt();
            // A queue inflates the deviation, but reorders nothing. RFC 8985, 6.2 also limits the
            // allowance for reordering to one RTT.
            let max = latest.max(delay.rtt.smoothed()).saturating_mul(2);
            timeout
                .min(max.max(MIN_PROBE_TIMEOUT_CAP))
                .max(latest.saturating_add(part(latest, 8)))
                .saturating_add(delay.jitter_range())
        })
    }

    /// The time without an acknowledgement after which the flow probes (RFC 9002, 6.2.1).
    pub(super) fn probe_timeout(&self) -> Duration {
        self.delay.as_ref().map_or(INITIAL_PROBE_TIMEOUT, |delay| {
            let (rtt, latest) = (delay.rtt, delay.latest_rtt());
            let margin = TIMER_GRANULARITY.max(part(rtt.smoothed(), 8));
            let timeout = rtt.timeout().max(rtt.smoothed().saturating_add(margin));
            timeout.min(MIN_PROBE_TIMEOUT_CAP.max(latest.saturating_mul(MAX_PROBE_TIMEOUT_RTTS)))
        })
    }

    /// Spreads the window over somewhat less than an RTT (RFC 9002, 7.7).
    pub(super) fn on_sent(&mut self, now: Instant, datagrams: u32, lateness: Duration) {
        let rtt = self
            .delay
            .as_ref()
            .map_or(Duration::ZERO, Delay::current_rtt);
        // In slow start, the window doubles within the RTT.
        let gain = if self.cubic.is_in_slow_start() {
            2.0
        } else {
            PACING_GAIN
        };
        let gap = rtt
            .div_f64(gain * self.cubic.window())
            .saturating_mul(datagrams);
        // Any further burst would overflow a queue of a few datagrams. A late loop can only send in
        // bursts, which loss then limits through the window.
        let earliest = now - TIMER_GRANULARITY.max(lateness);
        self.next_send = self.next_send.max(earliest) + gap;
        // A full flow leaves part of the rate, so that small writes still overtake it.
        self.charge(now, f64::from(datagrams) / PACING_GAIN);
    }

    /// Counts a number of full datagrams against the rate that pushes share with the flow while the
    /// path is congested (rule J9).
    pub(super) fn charge(&mut self, now: Instant, datagrams: f64) {
        let is_recent = |at| now - at < CONGESTED_TIME;
        if let Some(delay) = &self.delay
            && self.cubic.recovery_start().is_some_and(is_recent)
        {
            let windows = datagrams / self.cubic.window();
            let cost = delay
                .current_rtt()
                .mul_f64(windows)
                .min(MAX_DATAGRAM_COST.mul_f64(datagrams));
            self.paid_at = self.paid_at.max(now) + cost;
        }
    }

    pub(super) fn admits_push(&self, now: Instant) -> bool {
        self.paid_at - now <= PUSH_BURST.max(self.base_rtt())
    }

    /// Handles an acknowledgement. `in_flight` is the number of datagrams in flight before it.
    pub(super) fn on_acked(&mut self, now: Instant, acked: Acked, in_flight: u32) {
        let [shortest, longest] = [acked.newest, acked.oldest].map(|at| now - at);
        let delay = self
            .delay
            .get_or_insert_with(|| Delay::new(now, shortest, longest));
        delay.sample(now, shortest, longest);
        delay.lateness = acked.lateness;
        if delay.is_draining(now) {
            return;
        }
        let window = self.cubic.window();
        // A window that is not used says nothing about the path (RFC 9002, 7.8).
        if 2.0 * f64::from(in_flight) >= window {
            self.cubic
                .on_acked(now, acked.newest, acked.count, delay.rtt.smoothed());
        }
        self.cubic
            .limit(delay.max_window(now, acked.newest, acked.count, window));
        // An earlier datagram has waited behind a larger window.
        let is_current = Some(acked.newest) > self.reduced_at.max(self.cubic.recovery_start());
        if self.cubic.window() < window {
            self.reduced_at = Some(now);
            self.cubic.end_slow_start();
        } else if is_current && delay.try_compete(now, window, self.max_tolerance) {
            // The flow has given up its share, and claims it as a new connection would.
            self.cubic.resume_slow_start();
        }
    }

    pub(super) const fn set_priority(&mut self, priority: Priority) {
        if let Some(delay) = &mut self.delay {
            delay.priority = priority;
        }
    }

    /// Whether `other` fills a queue that this flow does not pass through.
    pub(super) fn bypasses_queue_of(&self, other: &Self) -> bool {
        let delays = self.delay.as_ref().zip(other.delay.as_ref());
        delays.is_some_and(|(own, other)| own.bypasses_queue_of(other))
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
            let congestion = Congestion::new(at(0), INITIAL_WINDOW, Duration::from_secs(1));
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
                lateness: Duration::ZERO,
            };
            for _ in 0..window {
                self.congestion.on_acked(at(self.now), acked, window);
            }
            self.window()
        }
    }

    #[test]
    fn the_window_doubles_up_to_its_maximum_at_any_rtt() {
        for rtt in [1, 600] {
            let mut path = Path::new();
            let windows = [(); 8].map(|()| path.round_trip(rtt));
            assert_eq!(windows, [20, 40, 80, 160, 320, 640, 1024, 1024]);
        }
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
    fn a_delay_that_passes_within_a_round_trip_does_not_reduce_the_window() {
        let mut path = Path::new();
        assert_eq!([(); 3].map(|()| path.round_trip(600)), [20, 40, 80]);
        let window = path.round_trip(1200);
        assert!(window >= 80 && path.round_trip(600) > window);
        let window = path.round_trip(1200);
        assert!(path.round_trip(1200) < window);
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
                lateness: Duration::ZERO,
            };
            path.congestion.on_acked(at(path.now + 160), acked, 1);
            assert!(path.congestion.loss_delay() < Duration::from_secs(1));
        }
    }

    #[test]
    fn a_flow_competes_in_the_queue_of_other_traffic_unless_heartbeats_would_be_late() {
        for (queue, competes) in [(100, true), (900, false)] {
            let mut path = Path::new();
            path.round_trip(1);
            let windows = [(); 25].map(|()| path.round_trip(queue));
            assert!(
                windows.iter().any(|it| *it <= 2 * MIN_WINDOW),
                "it yields first"
            );
            assert_eq!(windows[24] > INITIAL_WINDOW, competes, "{windows:?}");
        }
    }

    #[test]
    fn a_flow_does_not_compete_with_itself_on_a_slow_link() {
        // Even the smallest window queues for longer than the target.
        let mut path = Path::new();
        path.round_trip(50);
        let windows = [(); 40].map(|()| path.round_trip(50 * u64::from(path.window())));
        assert!(windows[20..].iter().all(|it| *it <= 4), "{windows:?}");
    }

    #[test]
    fn a_longer_route_becomes_the_new_base_rtt() {
        let mut path = Path::new();
        path.round_trip(10);
        let lowest = (0..25).map(|_| path.round_trip(900)).min();
        assert_eq!(lowest, Some(MIN_WINDOW));
        let highest = (0..60).map(|_| path.round_trip(900)).max();
        assert!(highest > Some(100), "{highest:?}");
    }
}
