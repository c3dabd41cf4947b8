//! The syntax of an advertised host, and the errors of choosing an address to advertise.

use std::io;
use std::net::IpAddr;
use std::str::FromStr;

use gossip_core::hosting::split_host_port;

/// A parsed [`Config::advertise_host`](super::settings::Config::advertise_host).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AdvertisedHost {
    /// An IP address without brackets, an interface name or a host name.
    pub host: String,
    /// The port. 0 stands for the bound port.
    pub port: u16,
}

impl FromStr for AdvertisedHost {
    type Err = AdvertiseError;

    fn from_str(text: &str) -> Result<Self, AdvertiseError> {
        let refused = || AdvertiseError::Syntax(text.to_owned());
        let (host, port) = split_host_port(text).ok_or_else(refused)?;
        Ok(Self {
            host: host.to_owned(),
            port: port.unwrap_or(0),
        })
    }
}

/// Why an adapter found no address to advertise.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdvertiseError {
    /// This text is not an [`AdvertisedHost`].
    #[error(
        "cannot advertise {0:?}: use an IP address, a host name or an interface, with an optional port, like 10.0.0.1:7946, node.example or eth0"
    )]
    Syntax(String),
    /// This name is not an interface, and its lookup failed.
    #[error(
        "cannot advertise {0}: no interface with an address has this name, and it does not resolve ({1}); check the name, or advertise an IP address"
    )]
    Unresolved(String, #[source] io::Error),
    /// This interface or host has no address in the family of the bound address.
    #[error(
        "cannot advertise {0}: it has no address in the family of the bound address; bind [::] to use both IPv4 and IPv6"
    )]
    WrongFamily(String),
    /// The system does not list its network interfaces.
    #[error("cannot list the network interfaces: {0}; advertise an IP address")]
    Interfaces(#[source] io::Error),
    /// No running interface has a routable address in the family of the bound address.
    #[error(
        "found no routable address to advertise: advertise an IP address or an interface, or bind 127.0.0.1 for a cluster on one host"
    )]
    NoAddress,
    /// Several addresses qualify. Each is given with its interface or host name.
    #[error("cannot choose between {}: advertise one of them", list(.0))]
    Ambiguous(Vec<(String, IpAddr)>),
}

fn list(candidates: &[(String, IpAddr)]) -> String {
    let named = candidates.iter().map(|(name, ip)| format!("{ip} ({name})"));
    named.collect::<Vec<_>>().join(", ")
}
