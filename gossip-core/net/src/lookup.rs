//! One blocking lookup of a seed.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, ToSocketAddrs};

use gossip_core::Seed;

use crate::interfaces::parse_address;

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
        Seed::Name(name) if Seed::is_srv(&name) => crate::srv::resolve(&name, host),
        #[cfg(not(feature = "srv"))]
        Seed::Name(name) if Seed::is_srv(&name) => {
            let error = gossip_core::adapter::SpawnError::SrvUnsupported(name);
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
