//! The source of all randomness: one seed, split into independent streams.
//!
//! Each purpose has its own stream, so a change in one place, such as an extra fault, does not
//! change the numbers drawn elsewhere.

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::seed_offset;
use crate::num::count;

/// The purpose of a random stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stream {
    /// The seed of one incarnation of a node.
    Node {
        /// The host's number.
        host: u32,
        /// The number of earlier starts of the process.
        life: u32,
    },
    /// Network delays.
    Network,
    /// One fault, by its id.
    Fault(u32),
    /// Datagram corruption.
    Damage,
    /// Process behaviour: start times, clock origins and the order of inputs after a pause.
    Hosts,
    /// The choices of a scenario or a plan.
    Plan,
    /// A plan's assignment of hosts to datacenters.
    Datacenters,
    /// A plan's shared map writes.
    Map,
    /// A plan's streams and bursts of writes.
    Many,
    /// The contents of one stream or burst.
    Writes,
    /// The links that a pattern breaks.
    Links,
    /// A plan's pattern of broken links.
    Pattern,
    /// The victim and the time of the crash after a plan.
    LastDeath,
    /// A plan's paths with a low MTU.
    Narrow,
    /// A plan's correlated clock errors.
    Clocks,
    /// Whether a plan uses tight limits and early removal.
    Limits,
    /// A plan's queries and answers.
    Queries,
    /// The data that a disk loses in a crash.
    Disk {
        /// The host's number.
        host: u32,
        /// The incarnation that crashed.
        life: u32,
    },
    /// A plan's disks and whole-cluster crashes.
    Disks,
}

impl Stream {
    /// Whether the stream decides how a run unfolds, rather than what its scenario is.
    const fn takes_offset(self) -> bool {
        matches!(
            self,
            Self::Node { .. }
                | Self::Network
                | Self::Fault(_)
                | Self::Damage
                | Self::Hosts
                | Self::Disk { .. }
        )
    }
}

/// The random streams of the dimensions that a trial adds to a plan. [`Stream`] is exhaustive.
#[derive(Clone, Copy, Debug)]
#[cfg(feature = "tools")]
pub(crate) enum TrialStream {
    Settings,
    Hosts,
    Builds,
    Capacity,
    Restarts,
    #[cfg(feature = "encryption")]
    Keys,
    MapSteps,
    Sleep,
    Networks,
    Documents,
    Messages,
    Procedure,
    ProcedureWrites,
    MemberState,
    Fleet,
    SteadyWrites,
    Impairments,
    Topologies,
    Outages,
    Counters,
    SeedRestart,
}

/// The seed of a whole run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seeds(u64);

impl Seeds {
    /// Wraps a seed.
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// The generator for one purpose. Unless that is part of a plan, it also depends on the
    /// [offset](super::seed_offset()).
    #[must_use]
    pub fn rng(self, stream: Stream) -> ChaCha8Rng {
        let (purpose, first, second) = match stream {
            Stream::Node { host, life } => (1, host, life),
            Stream::Network => (2, 0, 0),
            Stream::Fault(name) => (3, name, 0),
            Stream::Hosts => (4, 0, 0),
            Stream::Plan => (5, 0, 0),
            Stream::Damage => (6, 0, 0),
            Stream::Datacenters => (7, 0, 0),
            Stream::Map => (8, 0, 0),
            Stream::Many => (9, 0, 0),
            Stream::Writes => (10, 0, 0),
            Stream::Links => (11, 0, 0),
            Stream::Pattern => (12, 0, 0),
            Stream::LastDeath => (13, 0, 0),
            Stream::Narrow => (14, 0, 0),
            Stream::Queries => (15, 0, 0),
            Stream::Disk { host, life } => (16, host, life),
            Stream::Disks => (17, 0, 0),
            Stream::Clocks => (18, 0, 0),
            Stream::Limits => (19, 0, 0),
        };
        let seeds = match stream.takes_offset() {
            true => Self(seed_offset::apply(self.0)),
            false => self,
        };
        seeds.keyed(purpose, first, second)
    }

    #[cfg(feature = "tools")]
    pub(crate) fn trial_rng(self, stream: TrialStream) -> ChaCha8Rng {
        let purpose = match stream {
            TrialStream::Settings => 100,
            TrialStream::Hosts => 101,
            TrialStream::Builds => 131,
            TrialStream::Capacity => 102,
            TrialStream::Restarts => 103,
            #[cfg(feature = "encryption")]
            TrialStream::Keys => 104,
            TrialStream::MapSteps => 105,
            TrialStream::Sleep => 130,
            TrialStream::Networks => 106,
            TrialStream::Documents => 107,
            TrialStream::Messages => 108,
            TrialStream::Procedure => 109,
            TrialStream::ProcedureWrites => 110,
            TrialStream::MemberState => 111,
            TrialStream::Fleet => 112,
            TrialStream::SteadyWrites => 113,
            TrialStream::Impairments => 132,
            TrialStream::Topologies => 133,
            TrialStream::Outages => 134,
            TrialStream::Counters => 135,
            TrialStream::SeedRestart => 136,
        };
        self.keyed(purpose, 0, 0)
    }

    fn keyed(self, purpose: u64, first: u32, second: u32) -> ChaCha8Rng {
        // The purpose is part of the cipher's key, which makes the streams independent.
        let words = [self.0, purpose, u64::from(first), u64::from(second)];
        let mut key = [0; 32];
        for (place, word) in key.as_chunks_mut().0.iter_mut().zip(words) {
            *place = word.to_le_bytes();
        }
        ChaCha8Rng::from_seed(key)
    }

    /// The seed of one incarnation of a node.
    #[must_use]
    pub fn node(self, host: u32, life: u32) -> [u8; 32] {
        let mut seed = [0; 32];
        self.rng(Stream::Node { host, life }).fill_bytes(&mut seed);
        seed
    }
}

/// A uniform integer in `low..=high`.
pub(crate) fn between(rng: &mut ChaCha8Rng, low: u64, high: u64) -> u64 {
    let span = u128::from(high.saturating_sub(low)).saturating_add(1);
    // The upper half of a 128-bit product has a negligible bias and needs no rejection loop.
    let drawn = (u128::from(rng.next_u64()).saturating_mul(span)) >> 64;
    low.saturating_add(u64::try_from(drawn).unwrap_or(u64::MAX))
}

/// A position in `0..length`.
pub(crate) fn pick(rng: &mut ChaCha8Rng, length: usize) -> usize {
    let drawn = between(rng, 0, count(length).saturating_sub(1));
    usize::try_from(drawn).unwrap_or(0)
}

/// A real number in 0..1.
pub(crate) fn unit(rng: &mut ChaCha8Rng) -> f64 {
    crate::num::real(rng.next_u64() >> 11) / 9_007_199_254_740_992.0
}

/// True with this probability.
pub(crate) fn chance(rng: &mut ChaCha8Rng, probability: f64) -> bool {
    unit(rng) < probability
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_are_distinct_and_reproducible() {
        let seeds = Seeds::new(7);
        assert_eq!(seeds.node(1, 2), seeds.node(1, 2));
        assert_ne!(seeds.node(1, 2), seeds.node(2, 1));
        assert_ne!(seeds.node(1, 2), Seeds::new(8).node(1, 2));
        let mut network = seeds.rng(Stream::Network);
        let mut fault = seeds.rng(Stream::Fault(0));
        assert_ne!(network.next_u64(), fault.next_u64());
    }

    #[test]
    fn an_offset_changes_the_draws_of_a_run_but_not_its_plan() {
        let is_changed = |stream| {
            let draw = || Seeds::new(7).rng(stream).next_u64();
            seed_offset::with_seed_offset(0, draw) != seed_offset::with_seed_offset(1, draw)
        };
        let (host, life) = (1, 2);
        let of_hosts = [Stream::Node { host, life }, Stream::Disk { host, life }];
        let of_network = [Stream::Network, Stream::Fault(0), Stream::Damage];
        assert!(of_hosts.into_iter().chain(of_network).all(is_changed));
        assert!(is_changed(Stream::Hosts));
        let of_plans = [Stream::Plan, Stream::Map, Stream::Links, Stream::Disks];
        assert!(!of_plans.into_iter().any(is_changed));
    }

    #[test]
    fn draws_stay_in_their_range_and_reach_both_ends() {
        let mut rng = Seeds::new(1).rng(Stream::Plan);
        let drawn: Vec<u64> = (0..200).map(|_| between(&mut rng, 3, 5)).collect();
        assert!(drawn.iter().all(|d| (3..=5).contains(d)));
        assert!((3..=5).all(|d| drawn.contains(&d)));
        assert_eq!(between(&mut rng, 9, 9), 9);
        assert!((0..100).all(|_| (0.0..1.0).contains(&unit(&mut rng))));
    }
}
