//! Whether a node has found its cluster through its seeds.

use std::net::{SocketAddr, UdpSocket};

use gossip_mio::gossip_core::Node;

/// Whether this node has seeds other than itself, and knows no other member.
pub(crate) fn are_silent(node: &Node, local: SocketAddr) -> bool {
    let own = node.member(node.id()).map(|own| own.address());
    let mut others = node.seeds().iter();
    node.members().nth(1).is_none() && others.any(|seed| *seed != local && Some(*seed) != own)
}

/// Whether a socket bound to `local` receives what is sent to `address`.
pub(super) fn receives_at(local: SocketAddr, mut address: SocketAddr) -> bool {
    if !local.ip().is_unspecified() || local.port() != address.port() {
        return local == address;
    }
    // Only an address of this host can be bound.
    address.set_port(0);
    (local.is_ipv6() || address.is_ipv4()) && UdpSocket::bind(address).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_socket_receives_at_the_local_addresses_with_its_port() {
        for (local, address, expected) in [
            ("127.0.0.1:7946", "127.0.0.1:7946", true),
            ("127.0.0.1:7946", "127.0.0.2:7946", false),
            ("0.0.0.0:7946", "127.0.0.1:7946", true),
            ("0.0.0.0:7946", "127.0.0.1:7947", false),
            ("0.0.0.0:7946", "[::1]:7946", false),
        ] {
            let receives = receives_at(local.parse().unwrap(), address.parse().unwrap());
            assert_eq!(receives, expected, "{local} at {address}");
        }
    }
}
