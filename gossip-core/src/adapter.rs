//! Types and helpers shared by the UDP adapters, which re-export the types:
//!
//! - [`Config`]: the settings for starting a node;
//! - [`SpawnError`]: the reason why it could not be started;
//! - [`Faults`]: non-fatal failures of its socket, resolver and store;
//! - [`Durations`]: histograms of event loop lag and of [`Convergence`] times.

mod advertise;
mod convergence;
mod durations;
#[doc(hidden)]
pub mod host;
mod items;
mod map_view;
mod paging;
mod shared_set;
mod write_error;

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;
use std::io::{self, ErrorKind};

use crate::api::command::CommandError;
use crate::api::config::{ConfigError, ConfigWarning};
use crate::api::seed::{SeedError, SeedList};
use crate::api::store::RestoreError;
use crate::base::identity::{Identity, IdentityError};
use crate::base::key_value::{Key, Value};
use crate::base::time::{Instant, UnixTime};
use crate::node::{Agreement, Node, Standing};

pub use advertise::{AdvertiseError, AdvertisedHost};
pub use convergence::Convergence;
pub use durations::Durations;
pub use items::{
    Answer, MapUpdate, MemberFilter, Message, NotReady, Query, QueryOutcome, SendError,
};
pub use map_view::{Counter, MapView};
pub use paging::read_page;
pub use shared_set::SharedSet;
pub use write_error::WriteError;

/// The settings for starting a node with an adapter. Create them with [`Config::new`], then change
/// fields as needed. The protocol's own settings are in [`Config::node`].
///
/// With the `serde` feature, they can be part of an application's settings file. The `Deserialize`
/// implementation describes the format.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Config {
    /// The protocol settings. Default [`Config::lan`](crate::Config::lan).
    pub node: crate::Config,
    /// The node's name, unique in the cluster. A node that restarts under the same name is the same
    /// member.
    ///
    /// If host names repeat across datacenters, add a prefix, as in `eu/db-1` and `us/db-1`.
    pub name: String,
    /// The local address to bind. With port 0 the system chooses a free port.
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
    /// The default settings for a node with this name and bind address. There is no `Default`
    /// implementation, because each node needs a name of its own.
    #[must_use]
    #[doc(alias = "default")]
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

    /// Warnings about settings that are valid but not recommended.
    #[must_use]
    pub fn warnings(&self) -> Vec<ConfigWarning> {
        let mut node = self.node.clone();
        // Only the number of seeds is checked, so any address can stand in for a name.
        let seeds = node.seeds.len().saturating_add(self.seeds.len());
        node.seeds.resize(seeds, self.bind);
        node.warnings()
    }

    /// All seeds, including those in `node.seeds`.
    ///
    /// # Errors
    /// [`SeedError`] names the first invalid seed.
    pub fn seeds(&self) -> Result<SeedList, SeedError> {
        SeedList::parse(&self.node.seeds, &self.seeds)
    }

    /// Creates the node for a socket bound to `local`. Its time starts at [`Instant::ORIGIN`].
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
        let (settings, identity) = self.parts(local)?;
        let mut node = Node::new(settings, identity, random, Instant::ORIGIN, wall)?;
        node.set_seed_order(&self.seeds()?);
        Ok(node)
    }

    /// Creates the node like [`Config::node`], from its stored records. See [`Node::restore`].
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
}

fn bind_message(address: &SocketAddr, source: &io::Error) -> String {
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

/// The reason why a wait for agreement ended without agreement.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NoAgreement {
    /// The timeout elapsed. Holds each live member's value.
    #[error("no agreement yet: {} live members have a different value than this node", .0.differing().count())]
    Yet(Agreement),
    /// The node cannot watch the attribute, or has stopped.
    #[error(transparent)]
    Refused(#[from] CommandError),
}

/// Non-fatal failures of a node's socket, resolver and store. The node keeps running and retries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Faults {
    /// Failed sends, for example because there is no route or the datagram is too large.
    pub send: u64,
    /// Failed receives, for example an ICMP error because a peer's port is closed.
    pub receive: u64,
    /// The seed names whose latest lookup failed, each with the error.
    pub unresolved: Vec<(String, String)>,
    /// The error of the store's latest commit, if it failed.
    pub store: Option<String>,
}

/// The result of a wait for agreement on an attribute: the value that all live members have, or an
/// error if the node is leaving. `None` while they differ. [`Node::begin_wait`] makes this O(1).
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

/// An owned copy of the value from [`Node::get`], for use after the node is unlocked. For a
/// counter, it is the total.
#[must_use]
pub fn get(node: &Node, key: &Key) -> Option<Value> {
    Some(node.get(key)?.to_value())
}

/// Whether [`Command::Delete`](crate::Command::Delete) would delete anything. That includes a value
/// that [`Node::get`] hides because the local clock says that it has expired.
#[must_use]
pub fn holds_value(node: &Node, key: &Key) -> bool {
    node.holds_value(key)
}

/// An owned copy of [`Node::entries`]: the map entries whose keys start with `prefix`, in order.
#[must_use]
pub fn entries(node: &Node, prefix: &str) -> Vec<(Key, Value)> {
    page(node, prefix, "", usize::MAX)
}

/// An owned copy of the first `limit` entries of [`Node::entries_after`].
#[must_use]
pub fn page(node: &Node, prefix: &str, after: &str, limit: usize) -> Vec<(Key, Value)> {
    node.entries_after(prefix, after)
        .filter_map(|(key, reading)| Some((Key::new(key).ok()?, reading.to_value())))
        .take(limit)
        .collect()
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
        assert_eq!(
            page(&node, "b/", "a", 9).len(),
            5,
            "cursor before the prefix"
        );
        assert_eq!(page(&node, "b/", "c", 9), [], "cursor past the prefix");
    }
}
