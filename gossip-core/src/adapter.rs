//! What adapters over UDP sockets share. Each adapter re-exports it, so that all of them look alike to their
//! users:
//!
//! - [`Config`]: what a node is started with;
//! - [`SpawnError`]: why it could not be started;
//! - [`Faults`]: what failed around it since;
//! - [`Durations`]: how late it was, and how long [`Convergence`] took.

mod advertise;
mod convergence;
mod durations;
mod paging;

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;
use std::io::{self, ErrorKind};

use crate::command::{CommandError, Key, Value};
use crate::config::{ConfigError, ConfigWarning};
use crate::identity::{Identity, IdentityError};
use crate::node::{Agreement, Node, Standing};
use crate::seed::{SeedError, SeedList};
use crate::store::RestoreError;
use crate::time::{Instant, UnixTime};

pub use advertise::{AdvertiseError, AdvertisedHost};
pub use convergence::Convergence;
pub use durations::Durations;
pub use paging::read_page;

/// What an adapter starts a node with. Start from [`Config::new`] and change what differs. The settings of the
/// protocol itself are in [`Config::node`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Config {
    /// The settings of the protocol. Default [`Config::lan`](crate::Config::lan).
    pub node: crate::Config,
    /// The node's name, which no other node of the cluster has. A node that starts again under the same name
    /// is the same node.
    ///
    /// Where hosts are named alike in several datacenters, put the datacenter first: `eu/db-1` and `us/db-1` are two nodes.
    pub name: String,
    /// The local address to receive on. With port 0 the system chooses a free port.
    pub bind: SocketAddr,
    /// The address at which peers reach this node, if it differs from the bound one, as behind a
    /// NAT. Port 0 stands for the bound port.
    ///
    /// Default `None`: `advertise_host`, or else the bound address. If `bind` is `0.0.0.0` or
    /// `[::]`, the adapter advertises the host's only routable address, and fails with
    /// [`SpawnError::Advertise`] if there are several or none.
    pub advertise: Option<SocketAddr>,
    /// An interface, host name or IP address to advertise, with an optional port: `eth0` or
    /// `node.example:7946`. Ignored if `advertise` is set. Default `None`.
    ///
    /// The adapter resolves it once, at start. If the address changes later, send
    /// [`Command::SetAddress`](crate::Command::SetAddress).
    pub advertise_host: Option<String>,
    /// Where to find the cluster, each a [`Seed`](crate::Seed) as text, after the addresses in
    /// `node.seeds`. The adapter resolves names periodically.
    pub seeds: Vec<String>,
    /// The period of the lookups of seed names, at least 2 s. Default 60 s, a common DNS TTL. A
    /// failed lookup is retried after 2 s. While no seed is a live member, lookups back off
    /// exponentially from 1 s to this period, or to 8 s if the node has no live peer.
    pub resolve_every: Duration,
}

impl Config {
    /// The defaults, for a node of this name that receives on this address.
    #[must_use]
    pub fn new(name: impl Into<String>, bind: SocketAddr) -> Self {
        Self {
            node: crate::Config::lan(),
            name: name.into(),
            bind,
            advertise: None,
            advertise_host: None,
            seeds: Vec::new(),
            resolve_every: Duration::from_secs(60),
        }
    }

    /// The settings that work but lie outside what is recommended.
    #[must_use]
    pub fn warnings(&self) -> Vec<ConfigWarning> {
        let mut node = self.node.clone();
        // Only the number of seeds is judged: any address may stand for one with a name.
        let seeds = node.seeds.len().saturating_add(self.seeds.len());
        node.seeds.resize(seeds, self.bind);
        node.warnings()
    }

    /// All seeds, those in `node.seeds` included.
    ///
    /// # Errors
    /// [`SeedError`] names the first text that is not a seed.
    pub fn seeds(&self) -> Result<SeedList, SeedError> {
        SeedList::parse(&self.node.seeds, &self.seeds)
    }

    /// The node, for a socket that is bound to `local`. Its time begins at [`Instant::ORIGIN`]. `random` and
    /// `wall` are as `seed` and `wall` of [`Node::new`].
    ///
    /// # Errors
    /// [`SpawnError`] if the settings, the name, the address or a seed cannot be used.
    pub fn node(
        &self,
        local: SocketAddr,
        random: [u8; 32],
        wall: UnixTime,
    ) -> Result<Node, SpawnError> {
        let (settings, identity) = self.parts(local)?;
        let mut node = Node::new(settings, identity, random, Instant::ORIGIN, wall)?;
        node.set_seed_order(&self.seeds()?);
        Ok(node)
    }

    /// The node as [`Config::node`] makes it, with what its store holds: [`Node::restore`].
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
        let (settings, identity) = self.parts(local)?;
        let mut node = Node::restore(settings, identity, random, Instant::ORIGIN, wall, records)?;
        node.set_seed_order(&self.seeds()?);
        Ok(node)
    }

    fn parts(&self, local: SocketAddr) -> Result<(crate::Config, Identity), SpawnError> {
        let identity = Identity::bound(&self.name, local, self.advertise)?;
        let mut settings = self.node.clone();
        let seeds = self.seeds()?;
        settings.seeds = seeds.addresses();
        settings.seeds_to_come |= !seeds.names().is_empty();
        Ok((settings, identity))
    }
}

/// Why an adapter could not start a node.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SpawnError {
    /// A setting of the protocol cannot work.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The name cannot be used, or nobody can send to the address.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A seed is malformed.
    #[error(transparent)]
    Seed(#[from] SeedError),
    /// The node cannot begin with what its store holds.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The address cannot be bound.
    #[error("{}", refusal(address, source))]
    Bind {
        /// The address.
        address: SocketAddr,
        /// What the system says.
        source: io::Error,
    },
    /// The system refuses a resource that every node needs: a thread, a poll, random numbers.
    #[error("cannot allocate a system resource for the node: {0}; check the process limits")]
    System(#[source] io::Error),
    /// No address to advertise was found.
    #[error(transparent)]
    Advertise(#[from] AdvertiseError),
    /// This seed is an SRV name, but the adapter was built without its `srv` feature.
    #[error("seed {0:?} is an SRV name: enable the adapter's `srv` feature, or use host:port")]
    SrvUnsupported(String),
}

fn refusal(address: &SocketAddr, source: &io::Error) -> String {
    match source.kind() {
        ErrorKind::AddrInUse => format!(
            "address {address} is in use: stop the program that uses it, or bind another port (0 picks a free one)"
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

/// Why a wait for agreement ended without agreement.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NoAgreement {
    /// Time ran out.
    #[error("no agreement yet: {} live members have a different value than this node", .0.differing().count())]
    Yet(Agreement),
    /// The node refuses to watch the attribute, or has stopped.
    #[error(transparent)]
    Refused(#[from] CommandError),
}

/// What failed around a node. None of it stops the node, and the adapter tries all of it again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Faults {
    /// Datagrams that the system refused to send: there is no route, a port is closed, the datagram is too
    /// long, …
    pub send: u64,
    /// Errors that the system returned in place of a datagram, for example because a peer's port is closed.
    pub receive: u64,
    /// The names of seeds whose last look-up failed, each with the reason.
    pub unresolved: Vec<(String, String)>,
    /// Why what the node keeps over restarts could not be written to its store last, if it could not.
    pub store: Option<String>,
}

/// What has become of a wait for agreement on an attribute: the value that all live members show, or why the wait is in
/// vain. `None` while it goes on. [`Node::begin_wait`] makes it cheap.
#[must_use]
pub fn agreed(node: &Node, key: &Key) -> Option<Result<Option<Value>, CommandError>> {
    if matches!(node.standing(), Standing::Leaving | Standing::Left) {
        return Some(Err(CommandError::Left));
    }
    node.has_agreement(key).then(|| {
        let own = node.member(node.id());
        let value = own.and_then(|own| own.attribute(key));
        Ok(value.and_then(|value| Value::new(value).ok()))
    })
}

/// A copy of what [`Node::get`] reads, for callers that cannot keep the node waiting.
#[must_use]
pub fn get(node: &Node, key: &Key) -> Option<Value> {
    Value::new(node.get(key)?.value).ok()
}

/// Whether [`Command::Delete`](crate::Command::Delete) would delete anything. That includes a value
/// that [`Node::get`] hides because the local clock says that it has expired.
#[must_use]
pub fn holds_value(node: &Node, key: &Key) -> bool {
    node.holds_value(key)
}

/// A copy of what [`Node::entries`] reads: the keys of the shared map that begin with `prefix`, in order, each
/// with its value.
#[must_use]
pub fn entries(node: &Node, prefix: &str) -> Vec<(Key, Value)> {
    page(node, prefix, "", usize::MAX)
}

/// A copy of the first `limit` entries that [`Node::entries_after`] reads.
#[must_use]
pub fn page(node: &Node, prefix: &str, after: &str, limit: usize) -> Vec<(Key, Value)> {
    let owned = |(key, value)| Some((Key::new(key).ok()?, Value::new(value).ok()?));
    let entries = node.entries_after(prefix, after);
    let read = entries.map(|(key, reading)| (key, reading.value));
    read.filter_map(owned).take(limit).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::string::ToString;
    use std::vec;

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
    fn the_error_about_an_address_names_the_remedy() {
        let address = "127.0.0.1:7946".parse().unwrap();
        let told = |kind: ErrorKind| {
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
            assert!(told(kind).starts_with(expected), "{}", told(kind));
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
        let told = made.member(made.id()).unwrap().address();
        assert_eq!(told.to_string(), "10.0.0.1:4000");

        config.seeds = vec!["no where".into()];
        assert!(matches!(node(&config), Err(SpawnError::Seed(_))));
    }

    #[test]
    fn a_map_is_read_a_page_at_a_time() {
        let config = Config::new("a", "127.0.0.1:4000".parse().unwrap());
        let node = config.node(config.bind, [1; 32], UnixTime::from_millis(1));
        let mut node = node.unwrap();
        for name in ["a", "b", "b/1", "b/2", "b/3", "b/4", "b/5", "c"] {
            let key = Key::new(name).unwrap();
            let put = crate::Command::put(key, Value::default());
            node.handle_command(Instant::ORIGIN, put).unwrap();
        }
        let (mut after, mut pages) = (String::new(), Vec::new());
        loop {
            let page = page(&node, "b/", &after, 2);
            let Some((last, _)) = page.last() else { break };
            after = last.to_string();
            pages.push(page.len());
        }
        assert_eq!((pages, after.as_str()), (vec![2, 2, 1], "b/5"));
        assert_eq!(entries(&node, "b/").len(), 5);
        assert_eq!(page(&node, "b/", "a", 9).len(), 5, "after a key before all");
        assert_eq!(page(&node, "b/", "c", 9), [], "after a key behind all");
    }
}
