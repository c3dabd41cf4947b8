//! The part of a running [`gossip_core`] node that does not depend on a runtime: its handle, its
//! event loop, the UDP, TCP and TLS transports, and seed resolution.
//!
//! A service needs only [`Handle`]. With the `tokio` feature, `gossip_net::tokio::spawn` starts a
//! node and returns one.
//!
//! An adapter or a custom loop creates a node with [`Builder`], and runs its [`EventLoop`]. This
//! one uses tokio's timer and an in-memory network:
//!
//! ```
//! use gossip_net::transport::MemoryNetwork;
//! use gossip_net::{Builder, Config};
//!
//! # tokio::runtime::Builder::new_current_thread().enable_time().build()?.block_on(async {
//! let address = "10.0.0.1:7946".parse()?;
//! let transport = MemoryNetwork::new().bind(address)?;
//! let builder = Builder::new(Config::new("a", address)).transport(transport);
//! let (node, _, event_loop) = builder.start()?;
//! tokio::spawn(event_loop.run(tokio::time::sleep));
//!
//! node.wait_ready(std::time::Duration::from_secs(10)).await?;
//! node.map().put("color", "blue")?;
//! node.leave_and_wait().await?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! # })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! A loop that drives a bare [`Node`] can still use [`bind`] for its socket and its seeds.
//!
//! # Features
//!
//! - `encryption` (default): authenticated encryption with shared keys.
//! - `fast-encryption`: the same, with the assembly of `ring`. Needs a C compiler.
//! - `json`: typed values in the shared map. Implies `serde`.
//! - `serde`: Serde support for configuration, events, commands, members and metrics.
//! - `store`: persistence, with `gossip-store`.
//! - `srv`: seeds that are DNS SRV names, such as `_gossip._udp.example`.
//! - `tls`: mutual TLS over TCP, with rustls and ring.
//! - `tokio`: the `tokio` module, which runs a node as a tokio task.
//! - `tracing`: logging under the targets `gossip::seed` and `gossip::socket`.
#![cfg_attr(docsrs, feature(doc_cfg))]

mod adapter_builder;
mod address;
mod api;
mod builder;
mod config;
mod event_loop;
mod handle;
mod host;
#[doc(hidden)]
pub mod internal;
mod logging;
mod metrics;
mod network;
pub mod reactor;
mod seeds;
#[cfg(feature = "tokio")]
pub mod tokio;
pub mod transport;

use std::net::{SocketAddr, UdpSocket};

pub use adapter_builder::{AdapterBuilder, Spawner, Spawning};
pub use address::interfaces::parse_address;
pub use address::mapping::AddressMap;
use address::{interfaces, placement};
pub use api::clock::Clock;
pub use api::durations::Durations;
pub use api::entries::Entries;
pub use api::faults::Faults;
pub use api::items::{
    Answer, LeaveError, MapCopy, MapUpdate, MemberFilter, Message, NameTaken, NotReady,
    NotReplicated, Query, QueryOutcome, RequestError, SendError,
};
pub use api::placement::Placement;
pub use api::reads::NoAgreement;
pub use api::write_error::WriteError;
pub use builder::Builder;
pub use config::advertise::{AdvertiseError, AdvertisedHost};
pub use config::settings::{Config, SpawnError};
pub use config::stream_limits::{InvalidLimit, StreamLimits};
pub use config::tls::{TlsCause, TlsError, TlsFailure, TlsFiles, TlsStatus};
pub use event_loop::EventLoop;
#[cfg(feature = "json")]
pub use gossip_core::JsonError;
#[cfg(feature = "encryption")]
pub use gossip_core::SecretKey;
pub use gossip_core::member_state::{StateChange, StateOwner, StateSnapshot, StateUpdate};
pub use gossip_core::placement::Ring;
pub use gossip_core::{
    self, Admission, AtomicBatch, BatchOperation, CloseError, Command, CommandError, Event,
    HandOver, Key, KeyError, Member, MemberSnapshot, Metrics, Name, Node, NodeId, Policy,
    Readiness, Severity, Status, Targets, Unconfirmed, Value, ValueError,
};
#[cfg(feature = "store")]
pub use gossip_store::{Inspection, NotStored, OpenError, Store};
pub use handle::topics::messages::Messages;
pub use handle::topics::server::{Request, Server};
pub use handle::views::map_view::{Counter, MapView};
pub use handle::views::shared_set::SharedSet;
pub use handle::views::state_view::{StateView, StateWatch};
pub use handle::watches::blocking::{Blocking, NoEvent};
pub use handle::watches::current::Current;
#[cfg(feature = "json")]
pub use handle::watches::map_watches::JsonWatch;
pub use handle::watches::map_watches::{MapPage, MapWatch, PageWatch};
pub use handle::watches::member_state_watch::{MemberStateWatch, MemberWithState};
pub use handle::watches::ring_watch::RingWatch;
pub use handle::watches::sources::{Answers, MemberWatch, Queries, Subscription};
pub use handle::{Events, Handle};
pub use host::turn::driver::Next;
pub use metrics::{Metric, MetricKind, MetricSample};
pub use seeds::lookup::resolve;
pub use seeds::resolver::Resolver;
use transport::socket;
pub use transport::stream_statistics::StreamStatistics;
pub use transport::tls::Tls;
pub use transport::{TransportKind, TransportStats};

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
/// while it resolves `config.advertise_host`. For TCP and TLS, use [`Builder`].
///
/// ```
/// use gossip_core::Instant;
/// use gossip_net::{Config, Faults};
///
/// let mut config = Config::new("a", "127.0.0.1:0".parse()?);
/// config.seeds = vec!["127.0.0.2".to_owned()];
/// let mut bound = gossip_net::bind(&config)?;
/// let wall = std::time::SystemTime::now().into();
/// let mut node = bound.config.node(bound.local, [7; 32], wall)?;
///
/// // In every turn of the event loop:
/// let deadline = bound.resolver.poll(Instant::ORIGIN, &mut node, &mut Faults::default());
/// assert_eq!((node.seeds(), deadline), (&["127.0.0.2:7946".parse()?][..], None));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Errors
/// [`SpawnError`] if `config.tls` is set, a seed is malformed, the address cannot be bound, or there
/// is no unambiguous address to advertise.
pub fn bind(config: &Config) -> Result<Bound, SpawnError> {
    if config.tls.is_some() {
        return Err(SpawnError::Transport(
            "tls is set, but gossip_net::bind opens a plaintext UDP socket: use \
             gossip_net::Builder or an adapter, or unset tls"
                .to_owned(),
        ));
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> Config {
        Config::new("a", "127.0.0.1:0".parse().unwrap())
    }

    #[test]
    fn a_plaintext_socket_is_refused_if_tls_is_set() {
        let mut config = config();
        config.transport = TransportKind::Tcp;
        config.tls = Some(TlsFiles::new("ca", "cert", "key"));
        assert!(bind(&config).unwrap_err().to_string().contains("plaintext"));
    }

    #[test]
    fn a_node_needs_a_reactor_or_a_transport() {
        let error = Builder::new(config()).start().unwrap_err();
        assert!(error.to_string().contains("Builder::reactor"), "{error}");
    }
}
