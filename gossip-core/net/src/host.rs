//! Starts a [`gossip_core::host`] on the system's sockets, clocks and resolver.
//!
//! **Not covered by the compatibility promise.** It serves `gossip-mio` and `gossip-async-std`.

use std::fmt;
use std::net::{SocketAddr, UdpSocket};
use std::ops::Deref;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Waker;
use std::time::SystemTime;

use gossip_core::adapter::transport::{Monitor, Transport};
use gossip_core::adapter::{Config, Faults, SpawnError, TlsError, TransportKind, TransportStats};
use gossip_core::host::{self, Clock, EventStream, Host, Network, Pump, Storage};
use gossip_core::{Instant, Node};

use crate::builtin;
use crate::mapping::AddressMap;
use crate::placement::{self, Placement};
use crate::reactor::Reactor;
use crate::resolver::Resolver;
use crate::tls::Tls;

/// What an adapter's `Builder` collects.
#[derive(Debug)]
pub struct Setup {
    /// The settings.
    pub config: Config,
    /// Where the node sends and receives.
    pub endpoint: Endpoint,
    /// The store to restore the node from.
    pub store: Option<Box<dyn Storage>>,
}

impl Setup {
    /// A node that binds its own sockets and has no store.
    #[must_use]
    pub const fn new(config: Config) -> Self {
        Self {
            config,
            endpoint: Endpoint::Bind,
            store: None,
        }
    }
}

/// Where a node sends and receives.
pub enum Endpoint {
    /// A built-in transport at `Config::bind`.
    Bind,
    /// A built-in transport on the application's socket.
    Socket(UdpSocket),
    /// The application's transport. The mutex keeps the futures of the async adapters `Sync`.
    Custom(Mutex<Box<dyn Transport>>),
}

impl Endpoint {
    /// Wraps the application's transport.
    pub fn custom(transport: impl Transport + 'static) -> Self {
        Self::Custom(Mutex::new(Box::new(transport)))
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bind => f.write_str("Bind"),
            Self::Socket(socket) => socket.fmt(f),
            Self::Custom(_) => f.write_str("Custom"),
        }
    }
}

/// A [`host::Owner`] with the node's TLS credentials.
#[derive(Clone, Debug)]
pub struct Owner {
    host: host::Owner,
    tls: Option<Tls>,
}

impl Owner {
    /// The node's TLS credentials, if it has any.
    #[must_use]
    pub const fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }
}

impl Deref for Owner {
    type Target = Host;

    fn deref(&self) -> &Host {
        &self.host
    }
}

/// A node that needs only an event loop.
#[derive(Debug)]
pub struct Started {
    /// The event loop's side of the node.
    pub pump: Pump,
    /// What the adapter wraps in its `Handle`.
    pub owner: Owner,
    /// What the adapter wraps in its `Events`.
    pub events: EventStream,
}

/// Opens the transport and creates the node. Blocks as [`bind`](crate::bind) does.
///
/// # Errors
/// As [`bind`](crate::bind) and [`host::start`], or [`SpawnError::Transport`].
pub fn start(setup: Setup, reactor: &Arc<dyn Reactor>) -> Result<Started, SpawnError> {
    let mut config = setup.config;
    config.seeds()?;
    let kind = (!matches!(setup.endpoint, Endpoint::Custom(_))).then_some(config.transport);
    if config.tls.is_some() && kind != Some(TransportKind::Tcp) {
        return Err(TlsError::NeedsTcp.into());
    }
    let invalid = |message| SpawnError::Transport(format!("invalid stream limits: {message}"));
    config.streams.validate().map_err(invalid)?;
    let tls = config.tls.as_ref();
    let tls = tls.map(|it| Tls::start(it, &config.name)).transpose()?;
    let (transport, placement) = match setup.endpoint {
        Endpoint::Bind => open_builtin(&config, None, tls.clone(), reactor)?,
        Endpoint::Socket(socket) => {
            // The application has chosen the size, possibly with privileges that it has dropped.
            config.receive_buffer = 0;
            open_builtin(&config, Some(socket), tls.clone(), reactor)?
        }
        Endpoint::Custom(transport) => {
            let transport = transport
                .into_inner()
                .unwrap_or_else(PoisonError::into_inner);
            open_custom(&config, transport)?
        }
    };
    let mut random = [0; 32];
    getrandom::fill(&mut random).map_err(|error| SpawnError::System(error.into()))?;
    let clock = Clock {
        monotonic: std::time::Instant::now,
        wall: SystemTime::now,
    };
    let network = Box::new(SystemNetwork {
        resolver: placement.resolver,
        addresses: placement.addresses,
        monitor: Arc::new(HostMonitor {
            kind,
            transport: transport.monitor(),
        }),
    });
    let (config, local) = (&placement.config, placement.local);
    let (owner, events, driver) = host::start(config, local, random, clock, network, setup.store)?;
    Ok(Started {
        pump: Pump::new(driver, transport, clock),
        owner: Owner { host: owner, tls },
        events,
    })
}

fn open_builtin(
    config: &Config,
    socket: Option<UdpSocket>,
    tls: Option<Tls>,
    reactor: &Arc<dyn Reactor>,
) -> Result<(Box<dyn Transport>, Placement), SpawnError> {
    let sockets = builtin::bind(config, socket)?;
    let local = sockets.local_addr().map_err(SpawnError::System)?;
    let placement = placement::choose(config, local, sockets.is_ipv6_only())?;
    Ok((sockets.open(&placement, tls, reactor)?, placement))
}

fn open_custom(
    config: &Config,
    transport: Box<dyn Transport>,
) -> Result<(Box<dyn Transport>, Placement), SpawnError> {
    if config.transport != TransportKind::default() {
        return Err(SpawnError::Transport(format!(
            "a custom transport cannot be combined with transport = {}: remove one of them",
            config.transport
        )));
    }
    let local = transport.local_addr().map_err(|error| {
        SpawnError::Transport(format!(
            "the custom transport has no local address: {error}"
        ))
    })?;
    Ok((transport, placement::choose(config, local, false)?))
}

/// Adds the kind of the transport to its own statistics.
#[derive(Debug)]
struct HostMonitor {
    kind: Option<TransportKind>,
    transport: Option<Arc<dyn Monitor>>,
}

impl Monitor for HostMonitor {
    fn report(&self, stats: &mut TransportStats) {
        if let Some(transport) = &self.transport {
            transport.report(stats);
        }
        stats.kind = self.kind;
    }
}

#[derive(Debug)]
struct SystemNetwork {
    resolver: Resolver,
    addresses: AddressMap,
    monitor: Arc<dyn Monitor>,
}

impl Network for SystemNetwork {
    fn set_waker(&mut self, waker: Waker) {
        self.resolver.set_waker(waker);
    }

    fn set_seeds(&mut self, seeds: &[String]) -> Result<(), SpawnError> {
        self.resolver.set_seeds(seeds)
    }

    fn poll_seeds(
        &mut self,
        now: Instant,
        node: &mut Node,
        faults: &mut Faults,
    ) -> Option<Instant> {
        self.resolver.poll(now, node, faults)
    }

    fn outgoing(&self, to: SocketAddr) -> SocketAddr {
        self.addresses.outgoing(to)
    }

    fn incoming(&self, from: SocketAddr) -> SocketAddr {
        self.addresses.incoming(from)
    }

    fn monitor(&self) -> Option<Arc<dyn Monitor>> {
        Some(Arc::clone(&self.monitor))
    }
}
