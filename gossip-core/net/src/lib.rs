//! Socket binding, address detection and seed resolution for adapters of [`gossip_core`].
//!
//! [`bind`] turns an adapter's [`Config`] into a socket, an [`AddressMap`] for the addresses of its
//! datagrams, and a [`Resolver`] for the event loop to poll.
//!
//! ```
//! use gossip_core::Instant;
//! use gossip_core::adapter::{Config, Faults};
//!
//! let mut config = Config::new("a", "127.0.0.1:0".parse()?);
//! config.seeds = vec!["127.0.0.2".to_owned()];
//! let mut bound = gossip_net::bind(&config)?;
//! let wall = std::time::SystemTime::now().into();
//! let mut node = bound.config.node(bound.local, [7; 32], wall)?;
//!
//! // In every turn of the event loop:
//! let deadline = bound.resolver.poll(Instant::ORIGIN, &mut node, &mut Faults::default());
//! assert_eq!((node.seeds(), deadline), (&["127.0.0.2:7946".parse()?][..], None));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Features
//!
//! - `srv`: seeds that are DNS SRV names, such as `_gossip._udp.example`.
//! - `tls`: mutual TLS over TCP, with rustls and ring.
//! - `tracing`: logging under the targets `gossip::seed` and `gossip::socket`.
#![cfg_attr(docsrs, feature(doc_cfg))]

mod advertise;
mod auto;
mod builtin;
#[doc(hidden)]
pub mod host;
mod interfaces;
mod lookup;
mod mapping;
mod placement;
#[doc(hidden)]
pub mod reactor;
mod resolver;
mod socket;
#[cfg(feature = "srv")]
mod srv;
mod tcp;
mod tls;
mod udp;

use std::net::{SocketAddr, UdpSocket};

use gossip_core::adapter::{Config, SpawnError};

pub use interfaces::parse_address;
pub use lookup::resolve;
pub use mapping::AddressMap;
pub use resolver::Resolver;
pub use tls::Tls;

/// A bound socket and what an adapter needs to run a node on it.
#[derive(Debug)]
#[non_exhaustive]
pub struct Bound {
    /// The socket, in nonblocking mode.
    pub socket: UdpSocket,
    /// The socket's local address.
    pub local: SocketAddr,
    /// The settings to create the node from: `advertise` is set, and the seeds are normalised.
    pub config: Config,
    /// The translation between the node's addresses and the socket's.
    pub addresses: AddressMap,
    /// The resolver of the node's seeds.
    pub resolver: Resolver,
}

/// Binds a UDP socket, whatever `config.transport` is, and chooses the address to advertise. Blocks
/// while it resolves `config.advertise_host`.
///
/// # Errors
/// [`SpawnError`] if a seed is malformed, the address cannot be bound, or there is no unambiguous
/// address to advertise.
pub fn bind(config: &Config) -> Result<Bound, SpawnError> {
    config.seeds()?;
    let address = config.bind;
    let refused = |source| SpawnError::Bind { address, source };
    let socket = socket::bind(interfaces::with_scope(address)).map_err(refused)?;
    let local = socket.local_addr().map_err(refused)?;
    let placement = placement::choose(config, local, socket::is_ipv6_only((&socket).into()))?;
    Ok(Bound {
        socket,
        local,
        config: placement.config,
        addresses: placement.addresses,
        resolver: placement.resolver,
    })
}
