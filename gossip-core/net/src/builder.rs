//! Creates a node, its handle and its event loop.

use std::fmt;
use std::net::UdpSocket;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Instant, SystemTime};

use gossip_core::Compression;
use gossip_core::hosting::HostedLifecycle;

use crate::address::advertise::System;
use crate::address::placement::{self, Placement};
use crate::address::watch::AddressWatch;
use crate::api::clock::Clock;
use crate::config::settings::{Config, SpawnError};
use crate::config::tls::TlsError;
use crate::event_loop::EventLoop;
use crate::handle::{Events, Handle};
use crate::host::platform::Storage;
use crate::host::state::Keeper;
use crate::host::turn::departure::{SharedPump, Timing};
use crate::host::turn::pump::Pump;
use crate::host::{self};
use crate::logging;
use crate::network::{HostMonitor, SystemNetwork};
use crate::reactor::Reactor;
use crate::transport::tls::Tls;
use crate::transport::{Transport, TransportKind, builtin};

/// Creates a node whose event loop the caller runs.
///
/// The node needs either a [`reactor`](Self::reactor), for the built-in UDP, TCP and TLS
/// transports, or a [`transport`](Self::transport) of its own. It uses the system's clocks and
/// random bytes unless it is given others.
///
/// ```
/// # tokio::runtime::Builder::new_current_thread().enable_time().build()?.block_on(async {
/// use gossip_net::{Builder, Config, transport::MemoryNetwork};
///
/// let address = "10.0.0.1:7946".parse()?;
/// let transport = MemoryNetwork::new().bind(address)?;
/// let builder = Builder::new(Config::new("a", address)).transport(transport);
/// let (node, _, event_loop) = builder.start()?;
/// tokio::spawn(event_loop.run(tokio::time::sleep));
/// node.wait_ready(std::time::Duration::from_secs(30)).await?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
#[must_use]
pub struct Builder {
    config: Config,
    endpoint: Endpoint,
    reactor: Option<Arc<dyn Reactor>>,
    store: Option<Box<dyn Storage>>,
    clock: Option<Arc<dyn Clock>>,
    seed: Option<Seed>,
}

/// Where a node sends and receives.
enum Endpoint {
    /// A built-in transport at `Config::bind`.
    Bind,
    /// A built-in transport on the application's socket.
    Socket(UdpSocket),
    /// The application's transport. The mutex keeps the futures of the async adapters `Sync`.
    Custom(Mutex<Box<dyn Transport>>),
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

/// A node's random bytes, which must not appear in logs.
struct Seed([u8; 32]);

impl fmt::Debug for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Seed")
    }
}

#[derive(Debug)]
struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn wall(&self) -> SystemTime {
        SystemTime::now()
    }
}

impl Builder {
    /// Prepares a node without a store.
    pub const fn new(config: Config) -> Self {
        Self {
            config,
            endpoint: Endpoint::Bind,
            reactor: None,
            store: None,
            clock: None,
            seed: None,
        }
    }

    /// Registers the sockets of the built-in transport that `Config::transport` selects with a
    /// runtime.
    pub fn reactor(mut self, reactor: impl Reactor + 'static) -> Self {
        self.reactor = Some(Arc::new(reactor));
        self
    }

    /// Sets the reactor unless the application has chosen one.
    #[cfg(feature = "tokio")]
    pub(crate) fn default_reactor(mut self, reactor: impl Reactor + 'static) -> Self {
        self.reactor.get_or_insert_with(|| Arc::new(reactor));
        self
    }

    /// Uses a UDP socket that is already bound, instead of `Config::bind` or a custom transport.
    /// The node makes it nonblocking and keeps its buffer sizes. It must not be connected.
    /// With `trust_refusals`, nothing else may send on it, because that would take its ICMP errors.
    ///
    /// If it has a traffic class (DSCP), turn `Config::udp_offload` off, because segmented sends
    /// do not carry the class.
    pub fn socket(mut self, socket: UdpSocket) -> Self {
        self.endpoint = Endpoint::Socket(socket);
        self
    }

    /// Uses a custom transport, instead of `Config::bind` or a socket.
    pub fn transport(mut self, transport: impl Transport + 'static) -> Self {
        self.endpoint = Endpoint::Custom(Mutex::new(Box::new(transport)));
        self
    }

    /// Restores the node from `store`, and saves its changes there in the background.
    #[cfg(feature = "store")]
    pub fn store(self, store: gossip_store::Store) -> Self {
        self.storage(store)
    }

    /// Uses the simulator's disk. Not covered by the compatibility promise.
    #[doc(hidden)]
    pub fn storage(mut self, storage: impl Storage + 'static) -> Self {
        self.store = Some(Box::new(storage));
        self
    }

    /// Replaces the system's clocks. Virtual time also needs a custom
    /// [`transport`](Self::transport), because the built-in ones run in real time.
    ///
    /// `gossip_net::tokio::TokioClock` follows a paused tokio runtime.
    pub fn clock(mut self, clock: impl Clock + 'static) -> Self {
        self.clock = Some(Arc::new(clock));
        self
    }

    /// Replaces the system's random bytes, so that a simulated run repeats exactly.
    ///
    /// They must differ for every node and every start. In production they must also be secret,
    /// because nonces and address challenges are derived from them.
    pub const fn random(mut self, bytes: [u8; 32]) -> Self {
        self.seed = Some(Seed(bytes));
        self
    }

    /// Whether [`start`](Self::start) resolves a name, reads files or restores a store. An async
    /// runtime then calls it on a thread that may block.
    #[must_use]
    pub const fn may_block(&self) -> bool {
        self.config.advertise_host.is_some() || self.config.tls.is_some() || self.store.is_some()
    }

    /// Opens the transport and creates the node. It begins to join once its [`EventLoop`] runs.
    ///
    /// # Errors
    /// [`SpawnError`] gives the cause and the remedy. Nothing is left open. Off loopback, a built-in
    /// transport [needs a key or TLS](Config::check_protection).
    pub fn start(self) -> Result<(Handle, Events, EventLoop), SpawnError> {
        let mut config = self.config;
        config.seeds()?;
        let kind = (!matches!(self.endpoint, Endpoint::Custom(_))).then_some(config.transport);
        if config.tls.is_some() && kind != Some(TransportKind::Tcp) {
            return Err(TlsError::NeedsTcp.into());
        }
        config.node.compression = compression_for(&config, kind);
        let invalid = |message| SpawnError::Transport(format!("invalid stream limits: {message}"));
        config.streams.validate().map_err(invalid)?;
        let tls = config.tls.as_ref();
        let tls = tls.map(|it| Tls::start(it, &config.name)).transpose()?;
        let reactor = self.reactor.as_ref();
        let binds = matches!(self.endpoint, Endpoint::Bind);
        let (transport, mut placement) = match self.endpoint {
            Endpoint::Bind => open_builtin(&config, None, tls.clone(), reactor)?,
            Endpoint::Socket(socket) => {
                // The application has chosen the size, possibly with privileges that it has dropped.
                config.receive_buffer = 0;
                config.bind = socket.local_addr().map_err(SpawnError::System)?;
                open_builtin(&config, Some(socket), tls.clone(), reactor)?
            }
            Endpoint::Custom(transport) => {
                let transport = transport
                    .into_inner()
                    .unwrap_or_else(PoisonError::into_inner);
                limit_datagrams(&mut config, transport.max_datagram())?;
                open_custom(&config, transport)?
            }
        };
        if !binds {
            // Members may know the application's port, even if `bind` has none.
            placement.config.bind = placement.local;
        }
        let random = self.seed.map_or_else(system_random, |seed| Ok(seed.0))?;
        let timing = match self.clock {
            Some(_) => Timing::Virtual,
            None => Timing::Real,
        };
        let clock = self.clock.unwrap_or_else(|| Arc::new(SystemClock));
        // A custom transport need not use the host's interfaces.
        let address_watch = kind.and(placement.config.advertise).and_then(|advertised| {
            AddressWatch::new(
                &config,
                placement.local,
                advertised.ip(),
                placement.arrivals.clone(),
                tls.clone(),
                &System,
            )
        });
        let network = Box::new(SystemNetwork {
            address_watch,
            resolver: placement.resolver,
            addresses: placement.addresses,
            monitor: Arc::new(HostMonitor {
                kind,
                transport: transport.monitor(),
            }),
        });
        let (config, local) = (&placement.config, placement.local);
        let (owner, events, driver) =
            host::start(config, local, random, clock, network, self.store)?;
        // A simulation logs at once, so that the records appear in its spans and in its order.
        let is_simulated = timing == Timing::Virtual && kind.is_none();
        if !is_simulated {
            logging::use_queue(owner.lock().node.logger());
        }
        let pump = SharedPump::new(Pump::new(driver, transport), timing);
        // A thread or a global executor just stops when `main` returns.
        let may_stop_unnoticed = reactor.is_some_and(|it| !it.drops_tasks());
        let needs_takeover = may_stop_unnoticed && timing == Timing::Real;
        // The drop of the owner begins the leave, and that of the takeover completes it.
        let keeper: Arc<Keeper> =
            Arc::new((owner.clone(), needs_takeover.then(|| pump.takeover())));
        owner.lock().keeper = Some(Arc::downgrade(&keeper));
        let handle = Handle {
            owner,
            tls,
            calls: Arc::default(),
            _keeper: Arc::clone(&keeper),
        };
        let events = Events {
            stream: events,
            _keeper: keeper,
        };
        Ok((handle, events, EventLoop(pump)))
    }
}

/// Resolves the compression setting, because the node cannot see whether its transport encrypts.
/// `kind` is `None` for a custom transport, which may.
const fn compression_for(config: &Config, kind: Option<TransportKind>) -> Compression {
    match config.node.compression {
        Compression::Auto | Compression::Plaintext if config.tls.is_some() => Compression::Off,
        Compression::Auto if kind.is_some() => Compression::Plaintext,
        chosen => chosen,
    }
}

fn system_random() -> Result<[u8; 32], SpawnError> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|error| SpawnError::System(error.into()))?;
    Ok(bytes)
}

fn open_builtin(
    config: &Config,
    socket: Option<UdpSocket>,
    tls: Option<Tls>,
    reactor: Option<&Arc<dyn Reactor>>,
) -> Result<(Box<dyn Transport>, Placement), SpawnError> {
    let reactor = reactor.ok_or_else(|| {
        let remedy = "call Builder::reactor or Builder::transport";
        SpawnError::Transport(format!("the node has no way to send and receive: {remedy}"))
    })?;
    config.check_protection()?;
    let sockets = builtin::bind(config, socket)?;
    let local = sockets.local_addr().map_err(SpawnError::System)?;
    let placement = placement::choose(config, local, sockets.is_ipv6_only())?;
    // Only now is the address of an advertised interface or host name known.
    placement.config.check_protection()?;
    // The node refuses an unspecified address itself, with a better remedy.
    if let (Some(tls), Some(advertised)) = (&tls, placement.config.advertise)
        && !advertised.ip().is_unspecified()
    {
        tls.set_advertised(advertised.ip())?;
    }
    Ok((sockets.open(&placement, tls, reactor)?, placement))
}

/// Lowers the node's datagram sizes to the limit that its transport declares.
fn limit_datagrams(config: &mut Config, limit: Option<usize>) -> Result<(), SpawnError> {
    /// The minimum of `max_datagram`.
    const MIN_DATAGRAM_BYTES: usize = 512;
    let Some(limit) = limit else {
        return Ok(());
    };
    if limit < MIN_DATAGRAM_BYTES {
        return Err(SpawnError::Transport(format!(
            "the custom transport carries datagrams of at most {limit} bytes, but the protocol \
             needs {MIN_DATAGRAM_BYTES}: split and reassemble datagrams in the transport"
        )));
    }
    let node = &mut config.node;
    node.max_datagram =
        u16::try_from(limit).map_or(node.max_datagram, |it| it.min(node.max_datagram));
    node.large_datagrams &= limit >= gossip_core::Node::LARGE_DATAGRAM;
    Ok(())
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

#[cfg(test)]
mod tests {
    use gossip_core::Compression::{Auto, Off, On, Plaintext};

    use super::*;
    use crate::config::tls::TlsFiles;

    #[test]
    fn compression_is_opt_in_with_tls_and_on_a_custom_transport() {
        let resolved = |kind, tls: Option<TlsFiles>| {
            [Auto, Plaintext, On, Off].map(|setting| {
                let mut config = Config::new("a", "127.0.0.1:0".parse().unwrap());
                (config.node.compression, config.tls) = (setting, tls.clone());
                compression_for(&config, kind)
            })
        };
        let (tcp, tls) = (Some(TransportKind::Tcp), TlsFiles::new("ca", "cert", "key"));
        assert_eq!(resolved(tcp, None), [Plaintext, Plaintext, On, Off]);
        assert_eq!(resolved(tcp, Some(tls)), [Off, Off, On, Off]);
        assert_eq!(resolved(None, None), [Auto, Plaintext, On, Off]);
    }
}
