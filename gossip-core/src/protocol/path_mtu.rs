//! Path MTU discovery (rule W8a).
//!
//! Tunnels and some networks silently drop large datagrams. Datagrams are therefore filled only to
//! a size that every path should carry ([`Config::safe_datagram`]), unless a single entry needs
//! more. The only sign of a lower path MTU is that the receiver keeps requesting the same data, so
//! a path is *searched* when large repair datagrams go to one address repeatedly.
//!
//! Each turn of a search sends a small probe and one of the size in use, both to be answered by a
//! `Pong`. While only the small ones are answered, all sizes in between are probed too (RFC 8899,
//! 5.3: packetization layer path MTU discovery). A route can change at any time, so an earlier
//! result never postpones a search.
//!
//! # Invariants
//!
//! - One path is searched at a time, with one turn per interval. An idle node probes only to check
//!   whether a low path MTU has risen.
//! - No limit is below [`MIN_PATH_BYTES`]. A cluster works over any path that carries that size.
//! - Nothing is concluded if the small probes go unanswered too, since the peer is then gone. A
//!   size fails only after enough large probes to rule out chance at the current loss rate.

#[cfg(feature = "map")]
mod large;

use alloc::vec::Vec;
use core::cmp::Ordering;
use core::net::SocketAddr;
use core::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_core::Rng;

use crate::api::config::Config;
use crate::api::event::Event;
use crate::base::compact::{self, ShortList};
use crate::base::time::Instant;
use crate::context::{Effects, Env, Outgoing, PathProbe};
#[cfg(feature = "map")]
pub(crate) use large::{LARGE_DATAGRAM_BYTES, LargePaths};

/// The smallest result of a search, in bytes, which is the minimum of `max_datagram`.
const MIN_PATH_BYTES: usize = 512;

/// The sizes tried below the largest datagram sent: the default [`Config::safe_datagram`], then
/// steps of about a fifth.
const PATH_PROBE_SIZES: [usize; 5] = [1200, 1000, 800, 650, MIN_PATH_BYTES];

/// The number of responses to small probes that shows that the peer is present.
const MIN_SMALL_PROBE_RESPONSES: u32 = 3;

/// The minimum number of intervals between a search without a new result and the next one.
const PATH_SEARCH_SPACING_INTERVALS: u32 = 10;

/// A path is searched only after it carried large datagrams in this many intervals, each within
/// [`MAX_PATH_GAP_INTERVALS`] of the previous one.
const MIN_PATH_ACTIVE_INTERVALS: u8 = 3;

/// The minimum span of that traffic, in intervals. The transfers after a join or a healed partition
/// have finished by then.
const MIN_PATH_SPAN_INTERVALS: u32 = 10;

/// After this many intervals without large datagrams on a path, its count of active intervals
/// restarts. In a cluster of 1000 nodes, two members exchange about once in 160 intervals.
const MAX_PATH_GAP_INTERVALS: u32 = 300;

/// Intervals before the sizes above a low MTU are tried again.
const LOW_MTU_RECHECK_INTERVALS: u32 = 60;

/// The maximum number of paths that are tracked as candidates for an MTU search.
const MAX_PATH_CANDIDATES: usize = 32;
/// The maximum number of paths whose low MTU is remembered.
const MAX_LOW_MTU_PATHS: usize = 4096;

/// The datagram size limits for an address, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lengths {
    /// The size up to which datagrams are filled with entries.
    pub(crate) fill: usize,
    /// The maximum size for a single entry.
    pub(crate) max: usize,
}

impl Lengths {
    pub(crate) fn of(config: &Config) -> Self {
        let max = usize::from(config.max_datagram);
        let fill = usize::from(config.safe_datagram).min(max);
        Self { fill, max }
    }

    fn within(self, limit: usize) -> Self {
        Self {
            fill: self.fill.min(limit),
            max: self.max.min(limit),
        }
    }
}

/// The known path MTUs, and the search in progress.
#[derive(Debug, Default)]
pub(crate) struct PathMtu {
    /// The paths with a low MTU and their limits.
    limits: compact::Map<SocketAddr, usize>,
    /// The paths that recently carried large datagrams, or any datagram if their MTU is low.
    candidates: Vec<PathCandidate>,
    /// Whether any candidate has ever reached [`MIN_PATH_ACTIVE_INTERVALS`]. Until then, rounds
    /// skip the list.
    has_frequent: bool,
    search: Option<Search>,
    /// When the next search may begin.
    next: Instant,
}

/// A path whose traffic is tracked to decide whether to measure its MTU.
#[derive(Debug)]
struct PathCandidate {
    to: SocketAddr,
    /// When the traffic began. A search resets it.
    since: Instant,
    /// The number of intervals with traffic since then.
    intervals: u8,
    /// When `intervals` was last incremented.
    counted: Instant,
    /// The largest datagram sent.
    longest: usize,
    /// When the sizes above a low MTU may be tried again.
    raise_at: Instant,
}

impl PathCandidate {
    const fn new(now: Instant, to: SocketAddr) -> Self {
        Self {
            to,
            since: now,
            intervals: 0,
            counted: now,
            longest: 0,
            raise_at: now,
        }
    }
}

/// A changed path MTU.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct MtuChange {
    address: SocketAddr,
    /// The largest datagram that arrives. `None` if there is no limit.
    limit: Option<usize>,
}

impl PathMtu {
    /// The datagram size limits for this address.
    pub(crate) fn limits(&self, env: &Env, to: SocketAddr) -> Lengths {
        self.lengths(to, Lengths::of(&env.config))
    }

    /// The length up to which datagrams to this address are filled.
    pub(crate) fn fill_to(&self, env: &Env, to: SocketAddr) -> usize {
        self.limits(env, to).fill
    }

    /// Advances the search, sends its probes and reports its result. `required_pings` is the number
    /// of unanswered pings that establishes silence.
    pub(crate) fn on_interval(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        required_pings: Option<u32>,
    ) {
        let (interval, max) = (env.config.interval, env.max_datagram());
        let (found, probes) =
            self.on_round(env.now, interval, max, required_pings, &mut effects.rng);
        for probe in probes {
            effects.send(Outgoing::PathProbe(probe));
        }
        if let Some(MtuChange { address, limit }) = found {
            effects.emit(match limit {
                Some(longest) => Event::PathNarrowed { address, longest },
                None => Event::PathWidened { address },
            });
        }
    }

    /// Returns the size limits for an address, given the `usual` ones for an unrestricted path.
    fn lengths(&self, to: SocketAddr, usual: Lengths) -> Lengths {
        self.limit(to).map_or(usual, |limit| usual.within(limit))
    }

    fn limit(&self, to: SocketAddr) -> Option<usize> {
        self.limits.get(&to).copied()
    }

    pub(crate) fn set_limit(&mut self, to: SocketAddr, limit: Option<usize>) {
        match limit {
            Some(limit) => self.limits.insert(to, limit),
            None => self.limits.remove(&to),
        };
    }

    /// The number of paths with a known low MTU.
    pub(crate) fn narrow(&self) -> usize {
        self.limits.len()
    }

    /// Records a request or response of `len` bytes that was sent to an address.
    pub(crate) fn record_sent(
        &mut self,
        now: Instant,
        interval: Duration,
        to: SocketAddr,
        len: usize,
    ) {
        if len <= MIN_PATH_BYTES && self.limit(to).is_none() {
            return;
        }
        let mut candidate = self.take_candidate(now, to);
        candidate.longest = candidate.longest.max(len);
        let since = now - candidate.counted;
        if candidate.intervals == 0 || since > interval.saturating_mul(MAX_PATH_GAP_INTERVALS) {
            (candidate.since, candidate.intervals, candidate.counted) = (now, 1, now);
        } else if since >= interval {
            (candidate.intervals, candidate.counted) = (candidate.intervals.saturating_add(1), now);
        }
        self.has_frequent |= candidate.intervals >= MIN_PATH_ACTIVE_INTERVALS;
        self.candidates.push(candidate);
    }

    /// Removes and returns the candidate for an address. If there is none, creates one, evicting
    /// the least recently active if the list is full.
    fn take_candidate(&mut self, now: Instant, to: SocketAddr) -> PathCandidate {
        if let Some(at) = self
            .candidates
            .iter()
            .position(|candidate| candidate.to == to)
        {
            return self.candidates.swap_remove(at);
        }
        let quiet = self.candidates.iter().enumerate();
        let quiet = quiet.min_by_key(|(_, candidate)| candidate.counted);
        if let Some((at, _)) = quiet.filter(|_| self.candidates.len() >= MAX_PATH_CANDIDATES) {
            self.candidates.swap_remove(at);
        }
        PathCandidate::new(now, to)
    }

    /// Handles a `Pong`, which may answer a probe.
    pub(crate) fn on_pong(&mut self, from: SocketAddr, token: u32) {
        if let Some(search) = self.search.as_mut().filter(|search| search.to == from) {
            search.on_pong(token);
        }
    }

    /// Advances the search by one interval. Returns any changed MTU, and the probes to send.
    ///
    /// `max` is the maximum datagram size. `required_pings` is the number of unanswered pings that
    /// establishes silence, or `None` if the loss is too high to conclude anything.
    fn on_round(
        &mut self,
        now: Instant,
        interval: Duration,
        max: usize,
        required_pings: Option<u32>,
        rng: &mut ChaCha8Rng,
    ) -> (Option<MtuChange>, Vec<PathProbe>) {
        let mut found = None;
        if let Some(search) = self.search.take_if(|search| search.is_over(required_pings)) {
            found = self.conclude(now, interval, &search, required_pings);
            if found.is_none() {
                self.next = now + interval.saturating_mul(PATH_SEARCH_SPACING_INTERVALS);
            }
        }
        if self.has_frequent && self.search.is_none() && self.next <= now {
            self.search = self.begin(now, interval, max, rng);
        }
        let probes = self.search.as_mut().map(Search::probe);
        (found, probes.unwrap_or_default())
    }

    /// Starts an MTU search on the busiest of the paths that are due for one.
    fn begin(
        &self,
        now: Instant,
        interval: Duration,
        max: usize,
        rng: &mut ChaCha8Rng,
    ) -> Option<Search> {
        let is_due = |candidate: &&PathCandidate| {
            let is_in_doubt = candidate.longest > MIN_PATH_BYTES || candidate.raise_at <= now;
            let lasts = now - candidate.since;
            let is_lasting = lasts >= interval.saturating_mul(MIN_PATH_SPAN_INTERVALS);
            is_lasting && is_in_doubt
        };
        let frequent = self
            .candidates
            .iter()
            .filter(|candidate| candidate.intervals >= MIN_PATH_ACTIVE_INTERVALS);
        let due = frequent.filter(is_due);
        let candidate = due.max_by_key(|candidate| candidate.intervals)?;
        let limit = self.limit(candidate.to);
        let in_use = limit.unwrap_or(candidate.longest).min(max);
        let may_rise = limit.is_some() && candidate.raise_at <= now;
        let largest = if may_rise { max } else { in_use };
        let smaller = PATH_PROBE_SIZES.into_iter().filter(|size| *size < largest);
        Some(Search {
            to: candidate.to,
            token: rng.next_u32(),
            sizes: [largest].into_iter().chain(smaller).chain([0]).collect(),
            in_use,
            may_rise,
            tried: 0,
            heard: 0,
            arrived: 0,
        })
    }

    /// Stores the result of a finished search, and returns it if it changed.
    fn conclude(
        &mut self,
        now: Instant,
        interval: Duration,
        search: &Search,
        required_pings: Option<u32>,
    ) -> Option<MtuChange> {
        let address = search.to;
        let before = self.limit(address);
        let limit = search.limit(before, required_pings);
        let mut raise_at = self.take_candidate(now, address).raise_at;
        if search.may_rise || limit != before {
            raise_at = now + interval.saturating_mul(LOW_MTU_RECHECK_INTERVALS);
        }
        self.candidates.push(PathCandidate {
            raise_at,
            ..PathCandidate::new(now, address)
        });
        self.set_limit(address, limit);
        if self.limits.len() > MAX_LOW_MTU_PATHS {
            self.limits.pop_first();
        }
        (before != limit).then_some(MtuChange { address, limit })
    }
}

/// A search in progress.
#[derive(Debug)]
struct Search {
    to: SocketAddr,
    /// The token of the probes of the first size. Those of the other sizes count up from it.
    token: u32,
    /// The sizes that may be probed, largest first. The last is 0, for the small probe.
    sizes: ShortList<usize, 8>,
    /// The path's limit or, without one, the largest datagram sent.
    in_use: usize,
    /// Whether the sizes above the limit are tried.
    may_rise: bool,
    /// The number of turns so far.
    tried: u32,
    /// The number of small probes answered.
    heard: u32,
    /// The size of the largest probe answered.
    arrived: usize,
}

impl Search {
    /// Returns this interval's probes. The largest goes first, because a full queue drops the end
    /// of a burst.
    fn probe(&mut self) -> Vec<PathProbe> {
        self.tried = self.tried.saturating_add(1);
        let is_wanted = |len: usize| match len.cmp(&self.in_use) {
            // These have failed before.
            Ordering::Greater => self.tried == 1,
            Ordering::Equal => true,
            // Ruling out one size after another would take over a minute under loss.
            Ordering::Less => len == 0 || self.heard > 0 && len > self.arrived,
        };
        let probes = self.sizes.iter().zip(0..).map(|(len, index)| PathProbe {
            to: self.to,
            token: self.token.wrapping_add(index),
            len: *len,
        });
        probes.filter(|probe| is_wanted(probe.len)).collect()
    }

    fn on_pong(&mut self, token: u32) {
        let index = usize::try_from(token.wrapping_sub(self.token)).unwrap_or(usize::MAX);
        match self.sizes.get(index) {
            Some(0) => self.heard = self.heard.saturating_add(1),
            Some(size) => self.arrived = self.arrived.max(*size),
            None => {}
        }
    }

    fn is_over(&self, required_pings: Option<u32>) -> bool {
        self.arrived >= self.in_use || required_pings.is_none_or(|pings| self.tried >= pings)
    }

    /// The path's limit after this search.
    fn limit(&self, before: Option<usize>, required_pings: Option<u32>) -> Option<usize> {
        if self.sizes.first() == Some(&self.arrived) {
            return before.filter(|_| !self.may_rise);
        }
        let is_peer_present = required_pings.is_some() && self.heard >= MIN_SMALL_PROBE_RESPONSES;
        match self.arrived >= self.in_use || is_peer_present {
            true => Some(self.arrived.max(MIN_PATH_BYTES)),
            false => before,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::testing::address;
    use proptest::prelude::*;
    use rand_chacha::rand_core::SeedableRng;

    const INTERVAL: Duration = Duration::from_secs(1);
    const USUAL: Lengths = Lengths {
        fill: 1200,
        max: 1400,
    };

    fn at(interval: u32) -> Instant {
        Instant::ORIGIN + INTERVAL.saturating_mul(interval)
    }

    /// Sends a datagram of `len` bytes per interval over a path with the MTU `carries`, on which
    /// `arrives` decides the loss. Returns each result with its interval.
    fn play(
        paths: &mut PathMtu,
        intervals: core::ops::Range<u32>,
        len: usize,
        carries: usize,
        required_pings: u32,
        mut arrives: impl FnMut() -> bool,
    ) -> Vec<(u32, Option<usize>)> {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut all = Vec::new();
        for n in intervals {
            let lengths = paths.lengths(address(1), USUAL);
            paths.record_sent(at(n), INTERVAL, address(1), len.min(lengths.max));
            let (found, probes) =
                paths.on_round(at(n), INTERVAL, USUAL.max, Some(required_pings), &mut rng);
            all.extend(found.map(|found| (n, found.limit)));
            for PathProbe { to, token, len } in probes {
                assert!(len <= USUAL.max);
                if len <= carries && arrives() {
                    paths.on_pong(to, token);
                }
            }
        }
        all
    }

    #[test]
    fn min_path_bytes_equals_the_minimum_max_datagram() {
        let mut config = Config::lan();
        config.max_datagram = u16::try_from(MIN_PATH_BYTES).unwrap();
        assert!(config.check().is_ok());
        config.max_datagram -= 1;
        assert!(config.check().is_err());
    }

    #[test]
    fn unrestricted_path_costs_two_probes_per_search() {
        let mut paths = PathMtu::default();
        let mut probes = 0;
        let arrives = || {
            probes += 1;
            true
        };
        assert_eq!(play(&mut paths, 0..120, 1200, 1400, 5, arrives), []);
        assert_eq!(paths.lengths(address(1), USUAL), USUAL);
        assert_eq!(probes, 2 * 10);
    }

    #[test]
    fn search_finds_a_low_mtu_and_its_recovery() {
        let mut paths = PathMtu::default();
        let found = play(&mut paths, 0..60, 1350, 900, 5, || true);
        assert_eq!(found, [(15, Some(800))]);
        let lengths = paths.lengths(address(1), USUAL);
        assert_eq!((lengths.fill, lengths.max, paths.narrow()), (800, 800, 1));
        assert_eq!(paths.lengths(address(2), USUAL), USUAL);
        let found = play(&mut paths, 60..500, 300, 1400, 5, || true);
        assert_eq!(found, [(76, None)]);
        assert_eq!(
            (paths.lengths(address(1), USUAL), paths.narrow()),
            (USUAL, 0)
        );
    }

    #[test]
    fn no_earlier_result_postpones_a_search() {
        // The path was unrestricted, had a low MTU, or was broken.
        for before in [1400, 1000, 0] {
            for change in 30..130 {
                let mut paths = PathMtu::default();
                play(&mut paths, 0..change, 1200, before, 15, || before > 0);
                play(&mut paths, change..change + 42, 1200, 600, 15, || true);
                assert_eq!(paths.limit(address(1)), Some(512), "{before}, {change}");
            }
        }
    }

    #[test]
    fn random_loss_does_not_lower_the_mtu() {
        let mut paths = PathMtu::default();
        // The largest probe of the first four turns is lost.
        assert_eq!(play(&mut paths, 0..14, 1200, 1000, 5, || true), []);
        assert_eq!(play(&mut paths, 14..30, 1200, 1400, 5, || true), []);
        assert_eq!(paths.lengths(address(1), USUAL), USUAL);
    }

    #[test]
    fn unresponsive_peer_yields_no_result() {
        let mut paths = PathMtu::default();
        assert_eq!(play(&mut paths, 0..100, 1200, 0, 5, || false), []);
        assert_eq!(paths.lengths(address(1), USUAL), USUAL);
    }

    #[test]
    fn unsolicited_pong_is_ignored() {
        let mut paths = PathMtu::default();
        for token in [0, 1, u32::MAX] {
            paths.on_pong(address(1), token);
        }
        play(&mut paths, 0..12, 1200, 0, 5, || false);
        let token = paths.search.as_ref().unwrap().token;
        paths.on_pong(address(2), token.wrapping_add(1));
        paths.on_pong(address(1), token.wrapping_add(100));
        paths.on_pong(address(1), token.wrapping_sub(1));
        let search = paths.search.as_ref().unwrap();
        assert_eq!((search.heard, search.arrived), (0, 0));
    }

    #[test]
    fn a_bounded_number_of_paths_is_remembered() {
        let mut paths = PathMtu::default();
        let to = |n: u32| SocketAddr::from(([10, 0, 0, 1], u16::try_from(n).unwrap()));
        for n in 0..1000 {
            paths.record_sent(at(n), INTERVAL, to(n), 1200);
        }
        assert_eq!(paths.candidates.len(), MAX_PATH_CANDIDATES);
        let has = |n| {
            paths
                .candidates
                .iter()
                .any(|candidate| candidate.to == to(n))
        };
        assert!(has(999) && !has(1));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// For any loss and path MTU, no limit is below `MIN_PATH_BYTES`, and none stays above the
        /// MTU.
        #[test]
        fn lengths_stay_within_their_bounds(
            carries in MIN_PATH_BYTES..1400, len in MIN_PATH_BYTES + 1..1400, lost in 0_u32..4, seed in any::<u64>(),
        ) {
            let mut paths = PathMtu::default();
            let mut rng = ChaCha8Rng::seed_from_u64(seed);
            play(&mut paths, 0..1000, len, carries, 9 + 4 * lost, || rng.next_u32() % 10 >= lost);
            let lengths = paths.lengths(address(1), USUAL);
            prop_assert!(lengths.fill >= MIN_PATH_BYTES && lengths.max <= USUAL.max);
            prop_assert!(len <= carries || lengths.max <= carries, "{lengths:?}");
            prop_assert_eq!(paths.narrow(), usize::from(lengths != USUAL));
        }
    }
}
