//! Patterns of missing links, on the command line.

use clap::ValueEnum;
use conformance::sim::network::Links;

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum LinksArg {
    /// One node can send but not receive
    Deaf,
    /// One node can receive but not send
    Mute,
    /// One link is down in one direction
    OneWay,
    /// One link is down in both directions
    Pair,
    /// Random links are down
    Random,
    /// Two halves, connected only through one node
    Joint,
    /// Two datacenters, connected only through their gateways
    Gateways,
}

impl LinksArg {
    /// The pattern, with the parameters that some patterns need.
    pub(crate) const fn of(self, share: f64, gateways: usize) -> Links {
        match self {
            Self::Deaf => Links::Deaf,
            Self::Mute => Links::Mute,
            Self::OneWay => Links::OneWay,
            Self::Pair => Links::Pair,
            Self::Random => Links::Random(share),
            Self::Joint => Links::Joint,
            Self::Gateways => Links::Gateways(gateways),
        }
    }
}
