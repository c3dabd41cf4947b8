//! One blocking lookup of a seed.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};

use gossip_core::Seed;

use crate::address::interfaces::parse_address;

/// The address that Debian's hosts file gives the host's own name. Other hosts resolve that name to
/// a real address.
pub(crate) const OWN_HOST: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 1, 1));

/// Replaces [`OWN_HOST`] in the result of a lookup, if the node is bound to one real address.
pub(crate) fn with_own_host(found: SocketAddr, mut local: SocketAddr) -> SocketAddr {
    let bound = local.ip().to_canonical();
    if found.ip() != OWN_HOST || bound.is_loopback() || bound.is_unspecified() {
        return found;
    }
    local.set_port(found.port());
    local
}

/// Resolves one [`Seed`], given as text. Blocks until the lookup ends.
///
/// The order is the same on every host, however the name server rotates its answers: the addresses
/// of a host name are sorted, and SRV targets are sorted by priority, name and port.
///
/// # Errors
/// If the text is not a seed, or the lookup fails.
pub fn resolve(seed: &str) -> io::Result<Vec<SocketAddr>> {
    let invalid = |error| io::Error::new(ErrorKind::InvalidInput, error);
    match seed.parse().map_err(invalid)? {
        Seed::Address(address) => Ok(vec![address]),
        #[cfg(feature = "srv")]
        Seed::Name(name) if Seed::is_srv(&name) => crate::seeds::srv::resolve(&name, host),
        #[cfg(not(feature = "srv"))]
        Seed::Name(name) if Seed::is_srv(&name) => {
            let error = crate::config::settings::SpawnError::SrvUnsupported(name);
            Err(io::Error::new(ErrorKind::Unsupported, error))
        }
        Seed::Name(name) if name.contains('%') => match parse_address(&name) {
            Some(address) => Ok(vec![address]),
            None => Err(io::Error::other("its zone is not a local interface")),
        },
        Seed::Name(name) => host(&name),
    }
}

/// Resolves `host:port` with the system resolver.
fn host(name: &str) -> io::Result<Vec<SocketAddr>> {
    let mut addresses: Vec<_> = name.to_socket_addrs()?.collect();
    addresses.sort_unstable();
    addresses.dedup();
    Ok(addresses)
}
