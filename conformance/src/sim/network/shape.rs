//! How a host is attached to the network, as data.

use core::fmt;
use core::net::SocketAddr;
use core::time::Duration;

use super::endpoint::{Endpoint, Family, MAX_INTERFACES};
use crate::sim::hosts::HostId;

/// The addresses of a host, and the source address of its datagrams.
///
/// With every shape, a datagram to the advertised address reaches the host. The address that a node
/// binds behind a NAT is not modelled, because neither the core nor any peer sees it.
///
/// ```
/// use conformance::sim::network::{Nat, Shape, Stack};
/// use conformance::testkit::{Cluster, MINUTE};
///
/// let cluster = Cluster::of(5)
///     .shape(3, Shape::nat(Nat::PER_PEER.with_conntrack().rebinding(MINUTE)))
///     .shape(4, Shape::multi_homed(2).with_stack(Stack::DualAdvertisingV4))
///     .start();
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "tools", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Shape {
    /// How the source address is chosen, in each IP version.
    pub source: Source,
    /// The IP versions of the host.
    pub stack: Stack,
}

/// How the source address of a datagram is chosen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "tools", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum Source {
    /// The host has one address.
    #[default]
    Direct,
    /// A NAT forwards the advertised address to the host and rewrites the source.
    Nat(Nat),
    /// The host receives on this many interfaces (1 to 15) and advertises the first. The route to
    /// the destination decides the source.
    MultiHomed(u8),
}

/// The behaviour of a NAT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "tools", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Nat {
    /// Whether each destination gets its own source port.
    pub per_peer: bool,
    /// Whether a per-peer mapping accepts datagrams only from its destination. It then drops the
    /// replies of a peer that answers from another address than the one contacted.
    pub filters: bool,
    /// Whether datagrams to a peer leave from the address that this peer contacted last, if it did
    /// so within 30 seconds.
    pub conntrack: bool,
    /// The period after which all mappings are replaced. The old ones then drop everything.
    pub rebinds_every: Option<Duration>,
}

/// The IP versions of a host. It cannot send to an address of a version that it lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "tools", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum Stack {
    /// IPv4 only.
    #[default]
    V4,
    /// IPv6 only.
    V6,
    /// Both, with an IPv4 address advertised.
    DualAdvertisingV4,
    /// Both, with an IPv6 address advertised.
    DualAdvertisingV6,
}

impl Nat {
    /// A published port: all datagrams leave from one address on another IP, which accepts
    /// datagrams from anybody.
    pub const STABLE: Self = Self {
        per_peer: false,
        filters: false,
        conntrack: false,
        rebinds_every: None,
    };

    /// Datagrams leave from the advertised IP, with a port per destination that accepts datagrams
    /// from anybody.
    pub const PER_PEER: Self = Self {
        per_peer: true,
        ..Self::STABLE
    };

    /// A symmetric NAT: like [`Nat::PER_PEER`], but each port accepts only its destination.
    pub const SYMMETRIC: Self = Self {
        filters: true,
        ..Self::PER_PEER
    };

    /// The same NAT, replying from the address that was contacted.
    #[must_use]
    pub const fn with_conntrack(mut self) -> Self {
        self.conntrack = true;
        self
    }

    /// The same NAT, replacing its mappings periodically.
    #[must_use]
    pub const fn rebinding(mut self, every: Duration) -> Self {
        self.rebinds_every = Some(every);
        self
    }
}

impl Stack {
    /// Whether a host with this stack can send to an address.
    #[cfg(feature = "tools")]
    pub(crate) fn reaches(self, address: SocketAddr) -> bool {
        Endpoint::of(address).is_some_and(|to| self.families().contains(&to.family))
    }

    /// The IP versions, the advertised one first.
    pub(super) const fn families(self) -> &'static [Family] {
        match self {
            Self::V4 => &[Family::V4],
            Self::V6 => &[Family::V6],
            Self::DualAdvertisingV4 => &[Family::V4, Family::V6],
            Self::DualAdvertisingV6 => &[Family::V6, Family::V4],
        }
    }
}

impl Shape {
    /// One IPv4 address. This is the default.
    pub const DIRECT: Self = Self {
        source: Source::Direct,
        stack: Stack::V4,
    };

    /// An IPv4 host behind a NAT.
    #[must_use]
    pub const fn nat(nat: Nat) -> Self {
        Self {
            source: Source::Nat(nat),
            ..Self::DIRECT
        }
    }

    /// An IPv4 host with several interfaces.
    #[must_use]
    pub const fn multi_homed(interfaces: u8) -> Self {
        Self {
            source: Source::MultiHomed(interfaces),
            ..Self::DIRECT
        }
    }

    /// The same shape with other IP versions.
    #[must_use]
    pub const fn with_stack(mut self, stack: Stack) -> Self {
        self.stack = stack;
        self
    }

    /// The addresses at which anybody can reach a host of this shape that has not moved, the
    /// advertised one first.
    #[must_use]
    pub fn addresses(self, host: HostId) -> Vec<SocketAddr> {
        let in_family = |&family| {
            (0..self.interfaces()).map(move |interface| Endpoint {
                family,
                interface,
                ..Endpoint::primary(host, 0)
            })
        };
        let endpoints = self.stack.families().iter().flat_map(in_family);
        endpoints.map(Endpoint::address).collect()
    }

    /// The number of interfaces on which the host listens.
    pub(super) fn interfaces(self) -> u8 {
        match self.source {
            Source::MultiHomed(interfaces) => interfaces.clamp(1, MAX_INTERFACES),
            Source::Direct | Source::Nat(_) => 1,
        }
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.source {
            Source::Direct => f.write_str("direct")?,
            Source::MultiHomed(interfaces) => write!(f, "{interfaces} interfaces")?,
            Source::Nat(nat) => {
                let mapping = match (nat.per_peer, nat.filters) {
                    (false, _) => "stable",
                    (true, false) => "per-peer",
                    (true, true) => "symmetric",
                };
                let with = if nat.conntrack { "with" } else { "without" };
                write!(f, "{mapping} NAT {with} conntrack")?;
                if let Some(period) = nat.rebinds_every {
                    write!(f, ", rebinding every {period:?}")?;
                }
            }
        }
        f.write_str(match self.stack {
            Stack::V4 => "",
            Stack::V6 => ", IPv6 only",
            Stack::DualAdvertisingV4 => ", dual stack advertising IPv4",
            Stack::DualAdvertisingV6 => ", dual stack advertising IPv6",
        })
    }
}
