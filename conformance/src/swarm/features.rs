//! Classifies the network of a trial, to report what a sweep has covered.

use core::fmt;

use super::hosts::HostSettings;
use crate::sim::network::{Source, Stack};

/// A property of a host's network that a trial can exercise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum NetworkFeature {
    /// A NAT with one source address.
    StableNat,
    /// A NAT with a source port per destination, without filtering.
    PerPeerNat,
    /// A NAT with a source port per destination, with filtering.
    SymmetricNat,
    /// A NAT that replies from the address that was contacted.
    Conntrack,
    /// A NAT that replaces its mappings.
    Rebinding,
    /// Several interfaces.
    MultiHomed,
    /// IPv4 and IPv6.
    DualStack,
    /// No IPv4.
    Ipv6Only,
    /// Seeds that resolve to dead addresses at first.
    StaleDns,
}

impl NetworkFeature {
    pub(super) const ALL: &[Self] = &[
        Self::StableNat,
        Self::PerPeerNat,
        Self::SymmetricNat,
        Self::Conntrack,
        Self::Rebinding,
        Self::MultiHomed,
        Self::DualStack,
        Self::Ipv6Only,
        Self::StaleDns,
    ];

    pub(super) fn applies_to(self, host: &HostSettings) -> bool {
        let stack = host.shape.stack;
        match (self, host.shape.source) {
            (Self::StableNat, Source::Nat(nat)) => !nat.per_peer,
            (Self::PerPeerNat, Source::Nat(nat)) => nat.per_peer && !nat.filters,
            (Self::SymmetricNat, Source::Nat(nat)) => nat.per_peer && nat.filters,
            (Self::Conntrack, Source::Nat(nat)) => nat.conntrack,
            (Self::Rebinding, Source::Nat(nat)) => nat.rebinds_every.is_some(),
            (Self::MultiHomed, Source::MultiHomed(_)) => true,
            (Self::DualStack, _) => !matches!(stack, Stack::V4 | Stack::V6),
            (Self::Ipv6Only, _) => stack == Stack::V6,
            (Self::StaleDns, _) => host.stale_dns_until.is_some(),
            _ => false,
        }
    }
}

impl fmt::Display for NetworkFeature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::StableNat => "stable NAT",
            Self::PerPeerNat => "per-peer NAT",
            Self::SymmetricNat => "symmetric NAT",
            Self::Conntrack => "conntrack",
            Self::Rebinding => "rebinding",
            Self::MultiHomed => "multi-homed",
            Self::DualStack => "dual stack",
            Self::Ipv6Only => "IPv6 only",
            Self::StaleDns => "stale DNS",
        })
    }
}
