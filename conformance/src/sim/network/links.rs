//! Patterns of permanently broken links.

use core::fmt;

#[cfg(feature = "tools")]
use super::fault::{Effect, Fault, Scope};
#[cfg(feature = "tools")]
use crate::sim::hosts::{HostId, HostSet};
#[cfg(feature = "tools")]
use crate::sim::seeds::{Seeds, Stream, chance, pick};

/// A constant pattern of broken links between hosts.
#[derive(Clone, Copy, Debug, PartialEq)]
#[cfg_attr(feature = "tools", derive(serde::Serialize, serde::Deserialize))]
pub enum Links {
    /// One host can send but not receive.
    Deaf,
    /// One host can receive but not send.
    Mute,
    /// The link between two hosts is broken in one direction.
    OneWay,
    /// The link between two hosts is broken in both directions.
    Pair,
    /// This fraction of all directed links is broken.
    Random(f64),
    /// Two halves are connected only through one host that belongs to both.
    Joint,
    /// Two sites are connected only between their gateways, the first `n` hosts of each.
    Gateways(usize),
}

/// One pattern of each kind.
pub const PATTERNS: [Links; 10] = [
    Links::Deaf,
    Links::Mute,
    Links::OneWay,
    Links::Pair,
    Links::Random(0.1),
    Links::Random(0.2),
    Links::Random(0.3),
    Links::Joint,
    Links::Gateways(1),
    Links::Gateways(2),
];

impl Links {
    /// The faults for this pattern among `hosts` hosts, one per sender. `site` maps a host to its
    /// site.
    #[must_use]
    #[cfg(feature = "tools")]
    pub(crate) fn faults(
        self,
        hosts: usize,
        site: impl Fn(usize) -> u32,
        seeds: Seeds,
    ) -> Vec<Fault> {
        let rng = &mut seeds.rng(Stream::Links);
        let one = pick(rng, hosts);
        let other = (one + 1 + pick(rng, hosts.saturating_sub(1))) % hosts.max(1);
        // The middle host connects the two halves.
        let side = |host: usize| host.cmp(&(hosts / 2));
        let is_gate = |host: usize, count: usize| {
            let before = (0..host).filter(|other| site(*other) == site(host));
            before.count() < count
        };
        let mut is_missing = |from: usize, to: usize| match self {
            Self::Deaf => to == one,
            Self::Mute => from == one,
            Self::OneWay => (from, to) == (one, other),
            Self::Pair => (from, to) == (one, other) || (to, from) == (one, other),
            Self::Random(share) => chance(rng, share),
            Self::Joint => side(from).is_ne() && side(to) == side(from).reverse(),
            Self::Gateways(count) => {
                site(from) != site(to) && !(is_gate(from, count) && is_gate(to, count))
            }
        };
        let mut faults = Vec::new();
        for from in 0..hosts {
            let unreachable = (0..hosts).filter(|to| *to != from && is_missing(from, *to));
            let unreachable: HostSet = unreachable.map(HostId::at).collect();
            if unreachable.iter().next().is_some() {
                faults.push(Fault {
                    scope: Scope::Between(HostSet::one(HostId::at(from)), unreachable),
                    effect: Effect::Cut,
                });
            }
        }
        faults
    }
}

impl fmt::Display for Links {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Deaf => f.write_str("one host cannot receive"),
            Self::Mute => f.write_str("one host cannot send"),
            Self::OneWay => f.write_str("one link is missing"),
            Self::Pair => f.write_str("two hosts cannot reach each other"),
            Self::Random(share) => write!(f, "{:.0} % of all links are missing", 100.0 * share),
            Self::Joint => f.write_str("two halves are connected through one host"),
            Self::Gateways(count) => write!(f, "{count} gateways"),
        }
    }
}
