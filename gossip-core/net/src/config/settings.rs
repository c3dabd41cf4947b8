//! The settings for starting a node, and the reasons why that fails.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use gossip_core::hosting::NodeSetup;
use gossip_core::{
    ConfigError, ConfigWarning, Identity, IdentityError, Node, RestoreError, SeedError, SeedList,
    UnixTime,
};

use super::advertise::{AdvertiseError, AdvertisedHost};
use super::stream_limits::StreamLimits;
use super::tls::TlsFiles;
use crate::transport::TransportKind;

/// The settings for starting a node with an adapter. Create them with [`Config::new`], then change
/// fields as needed. The protocol's own settings are in [`Config::node`].
///
/// Most programs set only [`seeds`](Self#structfield.seeds), `node.cluster`, `node.keys` and a
/// [few other protocol settings](gossip_core::Config). Behind a NAT, also set
/// [`advertise`](Self#structfield.advertise). Off loopback, a node
/// [needs a key or TLS](Self::check_protection).
///
/// With the `serde` feature, they can be part of an application's settings file. The `Deserialize`
/// implementation describes the format.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Config {
    /// The protocol settings. Default [`Config::lan`](gossip_core::Config::lan).
    pub node: gossip_core::Config,
    /// The node's name, unique in the cluster. A node that restarts under the same name is the same
    /// member.
    ///
    /// If host names repeat across datacenters, add a prefix, as in `eu/db-1` and `us/db-1`.
    pub name: String,
    /// The local address to bind. With port 0 the system chooses a free port, and a node without
    /// seeds is [ready](Node::readiness) at once.
    pub bind: SocketAddr,
    /// The address at which peers reach this node, if it differs from the bound one, as behind a
    /// NAT. Port 0 stands for the bound port.
    ///
    /// Default `None`: `advertise_host`, or else the bound address. If `bind` is `0.0.0.0` or
    /// `[::]`, the adapter advertises the source address of the route to the seeds, or else of the
    /// default route, or else the host's only routable address. It fails with
    /// [`SpawnError::Advertise`] if in doubt. The route to the first peer corrects a choice that no
    /// seed has confirmed. After that, a lost address is replaced only within its network.
    pub advertise: Option<SocketAddr>,
    /// An interface, host name or IP address to advertise, with an optional port: `eth0` or
    /// `node.example:7946`. Ignored if `advertise` is set. Default `None`.
    ///
    /// On a wildcard `bind`, the adapter follows the address of an interface. It resolves a host
    /// name once, at start. If that address changes later, send
    /// [`Command::SetAddress`](gossip_core::Command::SetAddress).
    pub advertise_host: Option<String>,
    /// Where to find the cluster, each a [`Seed`](gossip_core::Seed) as text, after the addresses in
    /// `node.seeds`. The adapter resolves names periodically.
    pub seeds: Vec<String>,
    /// The maximum time between this node's lookups of a seed name, at least 2 s. Default 60 s, a
    /// common DNS TTL. The members also [take turns](Node::seed_lookup_period) to look the names
    /// up every few intervals.
    pub resolve_every: Duration,
    /// The built-in transport. Default [`TransportKind::Udp`].
    pub transport: TransportKind,
    /// The limits on TCP connections.
    pub streams: StreamLimits,
    /// The files for mutual TLS, which needs [`TransportKind::Tcp`] and the adapter's `tls`
    /// feature. Default `None`.
    pub tls: Option<TlsFiles>,
    /// Whether the node may start off loopback although it accepts plaintext. Any host that reaches
    /// its port can then read and change the cluster's data. Default `false`.
    ///
    /// It only permits: keys and TLS apply as usual. A node with keys needs it while its encryption
    /// level is below `Require`.
    #[doc(alias = "insecure")]
    pub allow_plaintext: bool,
    /// Whether the node may start off loopback with TLS, but with no key, no cluster name and no
    /// [`TlsFiles::name`]. It then merges with any such cluster whose certificates come from the
    /// same CA. Set it for a running cluster, which cannot be renamed. Default `false`.
    pub allow_unnamed_cluster: bool,
    /// The size to request for the UDP receive buffer (`SO_RCVBUF`), in bytes. The system may grant
    /// less, and `Handle::transport_stats` reports the result. Default 4 MiB. With 0, or with a
    /// socket that the application has bound, the size is left as it is.
    pub receive_buffer: usize,
    /// Whether UDP uses batched system calls and segmentation offload (GSO and GRO) where the
    /// platform has them. Default `true`. Turn it off to work around a faulty network driver, or so
    /// that a packet capture on this host shows each datagram separately.
    pub udp_offload: bool,
}

impl Config {
    /// The default settings for a node with this name and bind address. There is no `Default`
    /// implementation, because each node needs a name of its own.
    #[must_use]
    #[doc(alias = "default")]
    pub fn new(name: impl Into<String>, bind: SocketAddr) -> Self {
        Self {
            node: gossip_core::Config::lan(),
            name: name.into(),
            bind,
            advertise: None,
            advertise_host: None,
            seeds: Vec::new(),
            resolve_every: Duration::from_mins(1),
            transport: TransportKind::Udp,
            streams: StreamLimits::default(),
            tls: None,
            allow_plaintext: false,
            allow_unnamed_cluster: false,
            receive_buffer: 4 << 20,
            udp_offload: true,
        }
    }

    /// Warnings about settings that are valid but not recommended.
    #[must_use]
    pub fn warnings(&self) -> Vec<ConfigWarning> {
        let mut node = self.node.clone();
        // Only the number of seeds is checked, so any address can stand in for a name.
        let seeds = node.seeds.len().saturating_add(self.seeds.len());
        node.seeds.resize(seeds, self.bind);
        node.warnings()
    }

    /// Checks that strangers cannot join a node with these settings. An adapter does so before it
    /// opens a built-in transport. Custom transports are not checked.
    ///
    /// A node that binds or advertises an address other than loopback needs one of these:
    ///
    /// - a key in `node.keys`, with the default encryption level, `Require`;
    /// - [`tls`](Self#structfield.tls), with `node.cluster` or [`TlsFiles::name`];
    /// - [`allow_plaintext`](Self#structfield.allow_plaintext), or with TLS,
    ///   [`allow_unnamed_cluster`](Self#structfield.allow_unnamed_cluster).
    ///
    /// This does no I/O. If `advertise_host` is a name, the adapter checks its address at the start.
    ///
    /// # Errors
    /// [`SpawnError::Unprotected`] or [`SpawnError::UnnamedCluster`].
    pub fn check_protection(&self) -> Result<(), SpawnError> {
        let Some(address) = self.exposed_address() else {
            return Ok(());
        };
        #[cfg(feature = "encryption")]
        if !self.node.keys.is_empty() && self.node.encryption == gossip_core::Encryption::Require {
            return Ok(());
        }
        match &self.tls {
            None if self.allow_plaintext => Ok(()),
            None => Err(SpawnError::Unprotected { address }),
            Some(tls) if tls.name.is_some() || !self.node.cluster.is_empty() => Ok(()),
            Some(_) if self.allow_unnamed_cluster => Ok(()),
            Some(_) => Err(SpawnError::UnnamedCluster),
        }
    }

    /// The bound or else the advertised address, if it is not a loopback address.
    fn exposed_address(&self) -> Option<SocketAddr> {
        let advertised = self.advertise.or_else(|| {
            let AdvertisedHost { host, port, .. } = self.advertise_host.as_ref()?.parse().ok()?;
            Some(SocketAddr::new(host.parse().ok()?, port))
        });
        let mut addresses = std::iter::once(self.bind).chain(advertised);
        addresses.find(|address| !address.ip().to_canonical().is_loopback())
    }

    /// All seeds, including those in `node.seeds`.
    ///
    /// # Errors
    /// [`SeedError`] names the first invalid seed.
    pub fn seeds(&self) -> Result<SeedList, SeedError> {
        SeedList::parse(&self.node.seeds, &self.seeds)
    }

    /// Creates the node for a socket bound to `local`. Its time starts at [`Instant::ORIGIN`](gossip_core::Instant::ORIGIN).
    /// `random` and `wall` are the `seed` and `wall` arguments of [`Node::new`].
    ///
    /// # Errors
    /// [`SpawnError`] if the settings, the name, the address or a seed is invalid.
    pub fn node(
        &self,
        local: SocketAddr,
        random: [u8; 32],
        wall: UnixTime,
    ) -> Result<Node, SpawnError> {
        Ok(self.setup(local)?.start(random, wall)?)
    }

    /// Creates the node like [`Config::node`], from its stored records. See [`Node::restore`], and
    /// [`Node::moved_from`] for a node at a new address.
    ///
    /// # Errors
    /// As [`Config::node`], and [`SpawnError::Restore`].
    pub fn restore<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        local: SocketAddr,
        random: [u8; 32],
        wall: UnixTime,
        records: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Node, SpawnError> {
        Ok(self.setup(local)?.restore(random, wall, records)?)
    }

    fn setup(&self, local: SocketAddr) -> Result<NodeSetup, SpawnError> {
        let identity = Identity::bound(&self.name, local, self.advertise)?;
        let seeds = self.seeds()?;
        Ok(NodeSetup::new(
            self.node.clone(),
            identity,
            self.bind,
            seeds,
        ))
    }
}

/// The reason why an adapter could not start a node.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SpawnError {
    /// A protocol setting is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The name is invalid, or peers cannot send to the address.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A seed is malformed.
    #[error(transparent)]
    Seed(#[from] SeedError),
    /// The node cannot be restored from its store.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The address cannot be bound.
    #[error("{}", bind_message(address, source))]
    Bind {
        /// The address.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
    /// The operating system could not provide a thread, a poller or random numbers.
    #[error("cannot allocate a system resource for the node: {0}; check the process limits")]
    System(#[source] io::Error),
    /// No address to advertise was found.
    #[error(transparent)]
    Advertise(#[from] AdvertiseError),
    /// This seed is an SRV name, but the adapter was built without its `srv` feature.
    #[error("seed {0:?} is an SRV name: enable the adapter's `srv` feature, or use host:port")]
    SrvUnsupported(String),
    /// The transport or its settings cannot be used. The text gives the remedy.
    #[error("{0}")]
    Transport(String),
    /// The TLS settings or files cannot be used.
    #[error(transparent)]
    Tls(#[from] super::tls::TlsError),
    /// The node would accept plaintext off loopback. See [`Config::check_protection`].
    #[error(
        "any host that reaches {address} could read and change the cluster's data: set `node.keys` (with encryption required) or `tls`, or set `allow_plaintext` on a trusted network"
    )]
    Unprotected {
        /// The bound or advertised address.
        address: SocketAddr,
    },
    /// The node has TLS, but no name that separates its cluster from another with the same CA.
    #[error(
        "this cluster would merge with any other that uses the same CA: set `node.cluster` or `tls.name`, or set `allow_unnamed_cluster` if it already runs without a name"
    )]
    UnnamedCluster,
}

fn bind_message(address: &SocketAddr, source: &io::Error) -> String {
    match source.kind() {
        ErrorKind::AddrInUse => format!(
            "address {address} is in use: stop the node or program that uses it and wait until it has exited, or bind another port (0 picks a free one)"
        ),
        ErrorKind::AddrNotAvailable => {
            format!("{address} is not a local address: bind a local one, and advertise {address}")
        }
        ErrorKind::PermissionDenied => {
            format!("no permission to bind {address}: choose a port above 1023")
        }
        _ => format!("cannot bind {address}: {source}; choose another address"),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn seeds_given_by_name_count_as_seeds() {
        let mut config = Config::new("a", "127.0.0.1:0".parse().unwrap());
        config.seeds = vec!["one.example:1".into()];
        assert_eq!(config.warnings().len(), 1);
        let more = ["two.example:1".into(), "three.example:1".into()];
        config.seeds.extend(more);
        assert_eq!(config.warnings(), []);
    }

    #[test]
    fn plaintext_needs_permission_off_loopback() {
        for (bind, advertise, host, exposed) in [
            ("127.0.0.1:1", None, None, None),
            ("[::1]:1", Some("127.0.0.2:2"), None, None),
            ("[::ffff:127.0.0.1]:1", None, Some("127.0.0.2"), None),
            ("0.0.0.0:1", Some("127.0.0.1:2"), None, Some("0.0.0.0:1")),
            ("[::]:1", None, None, Some("[::]:1")),
            ("10.0.0.1:1", None, None, Some("10.0.0.1:1")),
            ("127.0.0.1:1", Some("10.0.0.1:2"), None, Some("10.0.0.1:2")),
            ("127.0.0.1:1", None, Some("10.0.0.1:2"), Some("10.0.0.1:2")),
        ] {
            let mut config = Config::new("a", bind.parse().unwrap());
            config.node.cluster = "named".into();
            config.allow_unnamed_cluster = true;
            config.advertise = advertise.map(|it| it.parse().unwrap());
            config.advertise_host = host.map(String::from);
            let refused = match config.check_protection() {
                Ok(()) => None,
                Err(SpawnError::Unprotected { address }) => Some(address.to_string()),
                Err(other) => panic!("{other}"),
            };
            assert_eq!(refused.as_deref(), exposed, "{bind}");
            config.allow_plaintext = true;
            config.check_protection().unwrap();
        }
    }

    #[cfg(feature = "encryption")]
    #[test]
    fn a_key_protects_only_a_node_that_drops_plaintext() {
        use gossip_core::Encryption::{Accept, Prefer, Require};

        let mut config = Config::new("a", "0.0.0.0:1".parse().unwrap());
        config.node.keys = vec![[1; 32].into()];
        for (level, is_protected) in [(Accept, false), (Prefer, false), (Require, true)] {
            config.node.encryption = level;
            assert_eq!(config.check_protection().is_ok(), is_protected, "{level:?}");
        }
        config.tls = Some(TlsFiles::new("ca", "cert", "key"));
        config.check_protection().unwrap();
    }

    #[test]
    fn tls_needs_a_name_off_loopback() {
        let mut unnamed = Config::new("a", "0.0.0.0:1".parse().unwrap());
        unnamed.tls = Some(TlsFiles::new("ca", "cert", "key"));
        unnamed.allow_plaintext = true;
        let refusal = unnamed.check_protection();
        assert_matches!(refusal, Err(SpawnError::UnnamedCluster));
        let remedies: [fn(&mut Config); 4] = [
            |config| config.node.cluster = "orders".into(),
            |config| config.tls.as_mut().unwrap().name = Some("orders.example".into()),
            |config| config.allow_unnamed_cluster = true,
            |config| config.bind = "127.0.0.1:1".parse().unwrap(),
        ];
        for remedy in remedies {
            let mut config = unnamed.clone();
            remedy(&mut config);
            config.check_protection().unwrap();
        }
    }

    #[test]
    fn a_bind_error_names_the_remedy() {
        let address = "127.0.0.1:7946".parse().unwrap();
        let message = |kind: ErrorKind| {
            let source = io::Error::from(kind);
            SpawnError::Bind { address, source }.to_string()
        };
        for (kind, expected) in [
            (
                ErrorKind::AddrInUse,
                "address 127.0.0.1:7946 is in use: stop",
            ),
            (
                ErrorKind::AddrNotAvailable,
                "127.0.0.1:7946 is not a local address",
            ),
            (
                ErrorKind::PermissionDenied,
                "no permission to bind 127.0.0.1:7946",
            ),
            (ErrorKind::Other, "cannot bind 127.0.0.1:7946: other error"),
        ] {
            assert!(message(kind).starts_with(expected), "{}", message(kind));
        }
    }

    #[test]
    fn a_node_is_made_from_the_bound_and_the_advertised_address() {
        let mut config = Config::new("a", "0.0.0.0:0".parse().unwrap());
        let local = "0.0.0.0:4000".parse().unwrap();
        let node = |config: &Config| config.node(local, [1; 32], UnixTime::from_millis(1));
        let refused = node(&config).unwrap_err().to_string();
        assert!(refused.contains("advertise"), "{refused}");

        config.advertise = Some("10.0.0.1:0".parse().unwrap());
        let made = node(&config).unwrap();
        let advertised = made.member(made.id()).unwrap().address();
        assert_eq!(advertised.to_string(), "10.0.0.1:4000");

        config.seeds = vec!["no where".into()];
        assert_matches!(node(&config), Err(SpawnError::Seed(_)));
    }
}
