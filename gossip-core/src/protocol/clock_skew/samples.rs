//! Samples of peers' wall clocks, from which the local skew is estimated (rule C2).
//!
//! Each sample is stored as an offset from the local monotonic clock, so a step of the local wall
//! clock shows immediately, without any message. The estimate is the median, which a few skewed
//! clocks cannot move. Only [`PeerClocks::range`] uses the extremes.
//!
//! A sample is as old as its datagram, so offsets are too small by the network delay. Deviations
//! below [`MAX_NETWORK_DELAY`] are therefore ignored.
//!
//! Invariant: at most [`MAX_CLOCK_SAMPLES`] offsets are stored, one per peer.

use core::time::Duration;

use crate::api::event::ClockDeviation;
use crate::base::compact;
use crate::base::identity::NodeId;
use crate::base::time::{Instant, MAX_NETWORK_DELAY, UnixTime, part};

/// The maximum number of samples. It takes five skewed clocks out of nine to move the median.
pub(super) const MAX_CLOCK_SAMPLES: usize = 9;

/// How long a sample is kept. A monotonic clock drifts by less than a second in that time.
const CLOCK_SAMPLE_TTL: Duration = Duration::from_mins(10);

/// A sample of a peer's clock.
#[derive(Clone, Copy, Debug)]
struct Offset {
    peer: NodeId,
    at: Instant,
    /// Milliseconds from this node's monotonic time to the peer's Unix time.
    millis: i64,
}

impl Offset {
    /// A clock that shows `wall` now.
    fn of(peer: NodeId, at: Instant, wall: UnixTime) -> Self {
        let millis = millis(wall).saturating_sub(monotonic(at));
        Self { peer, at, millis }
    }

    /// Whether this is a sample of the same clock as `earlier`, with no step in between.
    fn continues(&self, earlier: &Self) -> bool {
        let step = Duration::from_millis(self.millis.abs_diff(earlier.millis));
        self.peer == earlier.peer && step <= MAX_NETWORK_DELAY
    }
}

/// The clocks of a few peers. See the [module](self).
#[derive(Clone, Debug, Default)]
pub(super) struct PeerClocks {
    offsets: heapless::Vec<Offset, MAX_CLOCK_SAMPLES>,
    /// The local wall clock as it ran before it last jumped.
    before: Option<Offset>,
    /// The sum of the local clock's steps since a peer last agreed with it, in milliseconds.
    pub(super) stepped: i64,
    /// Whether a peer has ever agreed with the local clock.
    was_confirmed: bool,
    /// The peer of the latest sample, if its clock has not stepped since it last agreed.
    steady: Option<NodeId>,
    /// Whether a deviation of the local clock has been reported.
    is_reported: bool,
}

/// A change of the local clock to report to the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OwnClock {
    /// It deviates from the peers' clocks by this amount.
    Deviates(ClockDeviation),
    /// It agrees with them again.
    Agrees,
}

impl PeerClocks {
    /// Records a sample of a peer's clock.
    pub(super) fn record(&mut self, now: Instant, peer: NodeId, wall: UnixTime) {
        let sample = Offset::of(peer, now, wall);
        if !self.offsets.last().is_some_and(|it| sample.continues(it)) {
            self.steady = None;
        }
        self.offsets
            .retain(|known| known.peer != peer && now - known.at < CLOCK_SAMPLE_TTL);
        if self.offsets.is_full() {
            // The oldest sample is first.
            self.offsets.remove(0);
        }
        let inserted = self.offsets.push(sample).is_ok();
        debug_assert!(inserted, "there is room");
    }

    /// Records that the local clock was set from `before` to `wall`. Ignores the tiny adjustments
    /// that the I/O layer makes routinely, and returns whether it was none.
    pub(super) fn record_step(
        &mut self,
        now: Instant,
        own: NodeId,
        before: UnixTime,
        wall: UnixTime,
    ) -> bool {
        let by = before.as_millis().abs_diff(wall.as_millis());
        let is_step = Duration::from_millis(by) > MAX_NETWORK_DELAY;
        if is_step {
            self.before = Some(Offset::of(own, now, before));
            let step = millis(wall).saturating_sub(millis(before));
            self.stepped = self.stepped.saturating_add(step);
        }
        is_step
    }

    /// A copy with the samples from at least `delay` after the local clock last jumped.
    #[cfg(feature = "map")]
    pub(super) fn since_step(&self, delay: Duration) -> Self {
        let mut recent = self.clone();
        if let Some(step) = self.before {
            recent.offsets.retain(|it| it.at >= step.at + delay);
        }
        recent
    }

    /// How far each known clock is after `wall`, in ascending milliseconds. The local one has 0.
    #[cfg(feature = "map")]
    pub(super) fn offsets_with_own(
        &self,
        now: Instant,
        wall: UnixTime,
    ) -> heapless::Vec<i64, { MAX_CLOCK_SAMPLES + 1 }> {
        let peers = each_ahead(&self.offsets, now, wall).map(i64::saturating_neg);
        let mut offsets: heapless::Vec<_, _> = peers.chain([0]).collect();
        compact::sort(&mut offsets);
        offsets
    }

    /// Records that a peer's clock agrees with the local one.
    pub(super) const fn confirm(&mut self, peer: NodeId) {
        self.stepped = 0;
        self.was_confirmed = true;
        self.steady = Some(peer);
    }

    /// Whether a peer's clock has agreed with the local one, and has not stepped since.
    pub(super) fn is_steady(&self, peer: NodeId) -> bool {
        self.steady == Some(peer)
    }

    pub(super) const fn was_confirmed(&self) -> bool {
        self.was_confirmed
    }

    /// A copy without the samples that are in doubt and were not renewed within `grace`: those of
    /// members that are not live, and those from before the local clock jumped forward to `wall`.
    /// Such a jump may have been a sleep, during which the samples did not advance.
    pub(super) fn current(
        &self,
        now: Instant,
        wall: UnixTime,
        grace: Duration,
        is_live: impl Fn(NodeId) -> bool,
    ) -> Self {
        let is_old = |it: &Offset| now - it.at >= grace;
        let is_forward = each_ahead(self.before.as_slice(), now, wall).any(|by| by > 0);
        let jump = self.before.filter(|it| is_forward && is_old(it));
        let mut current = self.clone();
        current.offsets.retain(|it| {
            now - it.at < CLOCK_SAMPLE_TTL
                && jump.is_none_or(|jump| it.at > jump.at)
                && (!is_old(it) || is_live(it.peer))
        });
        current
    }

    /// The only sampled peer, if it disagrees with `wall` and no step of the local clock accounts
    /// for that.
    pub(super) fn lone_dissenter(
        &self,
        now: Instant,
        wall: UnixTime,
        max_skew: Duration,
    ) -> Option<NodeId> {
        let [only] = self.offsets.as_slice() else {
            return None;
        };
        let ahead = each_ahead(&self.offsets, now, wall).next()?;
        let unexplained = ahead.abs_diff(self.stepped).min(ahead.unsigned_abs());
        (Duration::from_millis(unexplained) > tolerance(max_skew)).then_some(only.peer)
    }

    /// Whether a sample of a peer is stored.
    pub(super) fn has(&self, peer: NodeId) -> bool {
        self.offsets.iter().any(|known| known.peer == peer)
    }

    /// Forgets the clocks of some peers.
    pub(super) fn forget(&mut self, of: &dyn Fn(NodeId) -> bool) {
        self.offsets.retain(|known| !of(known.peer));
    }

    /// Returns how far `time` is ahead of the median of the peers' clocks, in milliseconds. Any of
    /// the `peers` without a sample count as agreeing with `time`, up to [`MAX_CLOCK_SAMPLES`] in
    /// all.
    pub(super) fn ahead(&self, now: Instant, time: UnixTime, peers: usize) -> i64 {
        let mut ahead: heapless::Vec<i64, MAX_CLOCK_SAMPLES> =
            each_ahead(&self.offsets, now, time).collect();
        ahead.extend((ahead.len()..peers.min(MAX_CLOCK_SAMPLES)).map(|_| 0));
        compact::sort(&mut ahead);
        let last = ahead.len().saturating_sub(1);
        // With an even count, use the middle value that is closer to `time`.
        let middle = [last.div_euclid(2), last.div_ceil(2)];
        let middle = middle.iter().filter_map(|at| ahead.get(*at));
        let middle = middle.copied().min_by_key(|ahead| ahead.unsigned_abs());
        middle.unwrap_or_default()
    }

    /// Whether a time is within `max_skew` of the clocks of most peers.
    pub(super) fn agree(
        &self,
        now: Instant,
        time: UnixTime,
        peers: usize,
        max_skew: Duration,
    ) -> bool {
        let known = each_ahead(&self.offsets, now, time);
        let near = |ahead: &i64| Duration::from_millis(ahead.unsigned_abs()) <= max_skew;
        let agree = known.clone().filter(near).count();
        agree.saturating_mul(2) > known.count().max(peers.min(MAX_CLOCK_SAMPLES))
    }

    /// Whether the clock of any peer is known.
    pub(super) fn is_any_known(&self, now: Instant, time: UnixTime) -> bool {
        each_ahead(&self.offsets, now, time).next().is_some()
    }

    /// Whether the clock of any peer differs from `time` by more than half of `max_skew`.
    pub(super) fn is_any_skewed(&self, now: Instant, time: UnixTime, max_skew: Duration) -> bool {
        let limit = tolerance(max_skew);
        each_ahead(&self.offsets, now, time)
            .any(|by| Duration::from_millis(by.unsigned_abs()) > limit)
    }

    /// Returns the earliest and latest of `time` and the known clocks of peers. Without samples,
    /// the latest may be the local clock as it ran before it last jumped.
    pub(super) fn range(&self, now: Instant, time: UnixTime) -> [UnixTime; 2] {
        let own = time.as_millis();
        let shown = |ahead: i64| own.saturating_add_signed(ahead.saturating_neg());
        let [mut earliest, mut latest] = [own; 2];
        let mut is_alone = true;
        for shown in each_ahead(&self.offsets, now, time).map(shown) {
            (earliest, latest) = (earliest.min(shown), latest.max(shown));
            is_alone = false;
        }
        if is_alone && let Some(before) = each_ahead(self.before.as_slice(), now, time).next() {
            latest = latest.max(shown(before));
        }
        [earliest, latest].map(UnixTime::from_millis)
    }

    /// Returns the change to report about a local clock that is `ahead` (in ms). A deviation is
    /// reported above half of `max_skew`, before peers reject anything, and ends below a quarter.
    pub(super) fn review(&mut self, ahead: i64, max_skew: Duration) -> Option<OwnClock> {
        let by = Duration::from_millis(ahead.unsigned_abs());
        let limit = part(max_skew, if self.is_reported { 4 } else { 2 });
        let deviates = by > limit.max(MAX_NETWORK_DELAY);
        if deviates == self.is_reported {
            return None;
        }
        self.is_reported = deviates;
        Some(if deviates {
            OwnClock::Deviates(ClockDeviation::of(ahead))
        } else {
            OwnClock::Agrees
        })
    }
}

/// The largest difference at which two clocks agree.
pub(super) fn tolerance(max_skew: Duration) -> Duration {
    part(max_skew, 2).max(MAX_NETWORK_DELAY)
}

/// How far `time` is ahead of each unexpired sample, in milliseconds.
fn each_ahead(
    clocks: &[Offset],
    now: Instant,
    time: UnixTime,
) -> impl Iterator<Item = i64> + Clone + '_ {
    let own = millis(time).saturating_sub(monotonic(now));
    let is_fresh = move |known: &&Offset| now - known.at < CLOCK_SAMPLE_TTL;
    let fresh = clocks.iter().filter(is_fresh);
    fresh.map(move |known| own.saturating_sub(known.millis))
}

/// Whether peers reject a stamp that is `ahead` of their clocks by this many milliseconds.
#[cfg(feature = "map")]
pub(super) fn is_refused(ahead: i64, max_skew: Duration) -> bool {
    u64::try_from(ahead).is_ok_and(|ahead| {
        Duration::from_millis(ahead) > max_skew.saturating_add(MAX_NETWORK_DELAY)
    })
}

/// How far a stamp that is `ahead` by this many milliseconds is late, if that is a deviation that
/// [`PeerClocks::review`] reports.
#[cfg(feature = "map")]
pub(super) fn lateness(ahead: i64, max_skew: Duration) -> Option<Duration> {
    let behind = Duration::from_millis(ahead.min(0).unsigned_abs());
    (behind > tolerance(max_skew)).then_some(behind)
}

fn millis(time: UnixTime) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

fn monotonic(now: Instant) -> i64 {
    i64::try_from(now.as_nanos().div_euclid(1_000_000)).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const WALL: u64 = 1_800_000_000_000;
    const SKEW: Duration = Duration::from_mins(1);

    fn wall(ahead: i64) -> UnixTime {
        UnixTime::from_millis(WALL.saturating_add_signed(ahead))
    }

    /// Samples of peers whose clocks are ahead of the true time by these milliseconds.
    fn clocks(ahead: &[i64]) -> PeerClocks {
        let mut clocks = PeerClocks::default();
        for (peer, ahead) in (1..).zip(ahead) {
            clocks.record(Instant::ORIGIN, NodeId::from_u64(peer), wall(*ahead));
        }
        clocks
    }

    #[test]
    fn clock_before_a_step_stays_in_range_temporarily() {
        let mut clocks = PeerClocks::default();
        let own = NodeId::from_u64(1);
        let range = |clocks: &PeerClocks, now| clocks.range(now, wall(-9000));
        clocks.record_step(Instant::ORIGIN, own, wall(0), wall(-9000));
        assert_eq!(range(&clocks, Instant::ORIGIN), [-9000, 0].map(wall));
        clocks.record_step(Instant::ORIGIN, own, wall(-9000), wall(-9010));
        assert_eq!(
            range(&clocks, Instant::ORIGIN),
            [-9000, 0].map(wall),
            "a small adjustment is not a clock step"
        );
        let later = Instant::ORIGIN + CLOCK_SAMPLE_TTL;
        assert_eq!(range(&clocks, later), [-9000; 2].map(wall));
        clocks.record(Instant::ORIGIN, NodeId::from_u64(2), wall(-8000));
        let known = range(&clocks, Instant::ORIGIN);
        assert_eq!(known, [-9000, -8000].map(wall), "a peer knows better");
    }

    #[test]
    fn range_includes_the_local_clock() {
        for (known, earliest, latest) in [
            (&[][..], 0, 0),
            (&[5], 0, 5),
            (&[-5], -5, 0),
            (&[3, -7, 9], -7, 9),
        ] {
            let range = clocks(known).range(Instant::ORIGIN, wall(0));
            assert_eq!(range, [earliest, latest].map(wall), "{known:?}");
        }
    }

    #[test]
    fn median_counts_unknown_clocks_as_agreeing() {
        let hour = 3_600_000;
        for (known, peers, expected) in [
            (&[][..], 5, 0),
            (&[-hour], 0, hour),
            (&[-hour], 1, hour),
            (&[-hour], 2, 0),
            (&[-hour, -hour], 3, hour),
            (&[-hour, 0], 2, 0),
            (&[-hour, 0, 0], 3, 0),
            (&[-hour, -hour, 0], 3, hour),
            (&[hour, hour, -5000], 3, -hour),
            (&[-hour; 5], 9999, hour),
            (&[-hour; 4], 9999, 0),
        ] {
            let ahead = clocks(known).ahead(Instant::ORIGIN, wall(0), peers);
            assert_eq!(ahead, expected, "{known:?} of {peers}");
        }
    }

    #[test]
    fn the_clock_of_a_peer_that_is_gone_is_forgotten() {
        let mut clocks = clocks(&[0, 3_600_000]);
        assert!(!clocks.agree(Instant::ORIGIN, wall(0), 1, SKEW));
        clocks.forget(&|peer| peer == NodeId::from_u64(2));
        assert!(clocks.agree(Instant::ORIGIN, wall(0), 1, SKEW));
    }

    #[test]
    fn clocks_agree_only_if_most_peers_match() {
        for (known, peers, expected) in [
            (&[][..], 0, false),
            (&[], 5, false),
            (&[0], 1, true),
            (&[0], 2, false),
            (&[0, 50_000], 3, true),
            (&[0, 70_000], 2, false),
            (&[0; 5], 9999, true),
        ] {
            let agree = clocks(known).agree(Instant::ORIGIN, wall(0), peers, SKEW);
            assert_eq!(agree, expected, "{known:?} of {peers}");
        }
    }

    #[test]
    fn deviation_and_recovery_are_reported_once() {
        let mut clocks = clocks(&[0, 0, 0]);
        let mut review = |ahead| clocks.review(ahead, SKEW);
        assert_eq!(review(29_000), None);
        let by = ClockDeviation::Behind(Duration::from_millis(31_000));
        assert_eq!(review(-31_000), Some(OwnClock::Deviates(by)));
        assert_eq!(review(-40_000), None);
        assert_eq!(review(20_000), None, "the clock is still wrong");
        assert_eq!(review(14_000), Some(OwnClock::Agrees));
        assert_eq!(review(0), None);
    }

    #[test]
    fn samples_expire_and_are_bounded() {
        let later = Instant::ORIGIN + CLOCK_SAMPLE_TTL;
        let mut clocks = clocks(&[0; 20]);
        assert_eq!(clocks.offsets.len(), MAX_CLOCK_SAMPLES);
        clocks.record(Instant::ORIGIN, NodeId::from_u64(20), wall(7));
        let of = |peer| move |known: &&Offset| known.peer == NodeId::from_u64(peer);
        assert_eq!(clocks.offsets.iter().filter(of(20)).count(), 1);
        assert_eq!(each_ahead(&clocks.offsets, later, wall(0)).count(), 0);
    }

    #[cfg(feature = "map")]
    #[test]
    fn a_stamp_is_refused_beyond_the_skew_and_the_delay() {
        for (ahead, expected) in [(62_001, true), (61_999, false), (-99_999, false)] {
            assert_eq!(is_refused(ahead, SKEW), expected, "{ahead}");
        }
    }
}
