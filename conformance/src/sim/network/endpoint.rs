//! The address plan of the simulated network. Finding the host of an address is arithmetic.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::sim::hosts::HostId;

/// The port of a host that has never moved. No host uses a lower one.
const FIRST_PORT: u16 = 7946;

/// `10.0.0.0/8` and `fd00::/104`. The low 24 bits hold the interface and the host number plus one.
const IPV4_PREFIX: u32 = 10 << 24;
const IPV6_PREFIX: u128 = 0xfd00 << 112;
const HOST_BITS: u32 = 20;
const INTERFACES: u8 = 16;

/// The most interfaces that a host can have. The last interface number is left for dead addresses.
pub(super) const MAX_INTERFACES: u8 = INTERFACES - 1;

/// An IP version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Family {
    V4,
    V6,
}

/// A socket address of a host, by its parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Endpoint {
    pub(crate) host: HostId,
    pub(crate) family: Family,
    /// Interface 0 has the advertised address.
    pub(crate) interface: u8,
    pub(crate) port: u16,
}

impl HostId {
    /// Its primary IPv4 address after it has moved `moves` times.
    pub(crate) fn address(self, moves: u16) -> SocketAddr {
        Endpoint::primary(self, moves).address()
    }
}

impl Endpoint {
    /// The IPv4 address of a host's first interface, after the host has moved `moves` times.
    pub(crate) const fn primary(host: HostId, moves: u16) -> Self {
        Self {
            host,
            family: Family::V4,
            interface: 0,
            port: FIRST_PORT.saturating_add(moves),
        }
    }

    /// Parses an address. Returns `None` if it is outside the address plan.
    pub(crate) fn of(address: SocketAddr) -> Option<Self> {
        let (family, offset) = match address.ip() {
            IpAddr::V4(ip) => (Family::V4, ip.to_bits().checked_sub(IPV4_PREFIX)?),
            IpAddr::V6(ip) => {
                let offset = ip.to_bits().checked_sub(IPV6_PREFIX)?;
                (Family::V6, u32::try_from(offset).ok()?)
            }
        };
        let offset = offset.checked_sub(1)?;
        let interface = u8::try_from(offset >> HOST_BITS).ok()?;
        (interface < INTERFACES && address.port() >= FIRST_PORT).then_some(Self {
            host: HostId::new(offset % (1 << HOST_BITS)),
            family,
            interface,
            port: address.port(),
        })
    }

    pub(crate) fn address(self) -> SocketAddr {
        let interface = u32::from(self.interface) << HOST_BITS;
        let offset = (interface | self.host.number()).saturating_add(1);
        let ip = match self.family {
            Family::V4 => Ipv4Addr::from_bits(IPV4_PREFIX.saturating_add(offset)).into(),
            Family::V6 => Ipv6Addr::from_bits(IPV6_PREFIX | u128::from(offset)).into(),
        };
        SocketAddr::new(ip, self.port)
    }

    /// A number that identifies the endpoint in a trace.
    pub(crate) fn key(self) -> u64 {
        let ip = u64::from(self.interface) << HOST_BITS | u64::from(self.host.number());
        let moves = self.port.saturating_sub(FIRST_PORT);
        u64::from(self.family == Family::V6) << 48 | ip << 16 | u64::from(moves)
    }

    /// A similar address at which nobody receives.
    pub(crate) const fn dead(self) -> Self {
        Self {
            interface: MAX_INTERFACES,
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_leads_back_to_its_endpoint() {
        for number in [0, 1, 255, 256, 9_999] {
            for (family, interface) in [(Family::V4, 0), (Family::V4, 3), (Family::V6, 14)] {
                let endpoint = Endpoint {
                    family,
                    interface,
                    ..Endpoint::primary(HostId::new(number), 3)
                };
                assert_eq!(Endpoint::of(endpoint.address()), Some(endpoint));
            }
        }
        for outside in ["1.2.3.4:7946", "11.0.0.1:7946", "10.0.0.1:80", "[::1]:7946"] {
            assert_eq!(Endpoint::of(outside.parse().unwrap()), None);
        }
    }
}
