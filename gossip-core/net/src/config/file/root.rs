//! The file form of the adapters' [`Config`].

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use gossip_core::{Key, Name, Preset, Value};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

use super::node_tables::{AdmitTable, ProtocolTable};
use super::secrets::{self, Keys};
use super::sections::{Advertise, DEFAULT_PORT, EncryptionTable, TlsTable, bind, write_bind};
use super::value::{
    choice, duration, name, plain, size, some_choice, table, with_key, write_duration,
};
use crate::config::settings::Config;
use crate::config::stream_limits::StreamLimits;
use crate::transport::TransportKind;

/// Loopback, so that a node is not exposed unless its configuration says so.
const DEFAULT_BIND: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), DEFAULT_PORT);

/// The keys that describe a node, as a file has them. Each sets the field of the same name in
/// [`Config`] or [`Config::node`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table of settings")]
#[non_exhaustive]
pub struct ConfigFile {
    /// The defaults for `protocol`.
    #[serde(deserialize_with = "choice")]
    pub preset: Preset,
    /// The node's name. Another source may provide it.
    #[serde(deserialize_with = "name")]
    pub name: Option<Name>,
    /// The address to bind.
    #[serde(deserialize_with = "bind", serialize_with = "write_bind")]
    pub bind: SocketAddr,
    /// Sets `advertise` or `advertise_host`.
    pub advertise: Option<Advertise>,
    /// `None` if it is not set, and [`ConfigFile::transport()`] decides.
    #[serde(deserialize_with = "some_choice")]
    pub transport: Option<TransportKind>,
    /// The size of the UDP receive buffer.
    #[serde(deserialize_with = "size")]
    pub receive_buffer: usize,
    /// Whether UDP uses offloads.
    #[serde(deserialize_with = "plain")]
    pub udp_offload: bool,
    /// `None` if it is not set. An empty name is a choice, and implies `allow_unnamed_cluster`.
    #[serde(deserialize_with = "plain")]
    pub cluster: Option<String>,
    /// Whether TLS may run without a cluster name.
    #[serde(deserialize_with = "plain")]
    pub allow_unnamed_cluster: bool,
    /// Whether plaintext may be accepted off loopback.
    #[serde(deserialize_with = "plain")]
    pub allow_plaintext: bool,
    /// The node's datacenter.
    #[serde(deserialize_with = "name")]
    pub datacenter: Option<Name>,
    /// Whether the node is a designated bridge.
    #[serde(deserialize_with = "plain")]
    pub bridge: bool,
    /// The addresses and names of the seeds.
    #[serde(deserialize_with = "plain")]
    pub seeds: Vec<String>,
    /// Whether the node waits for seeds that it is given later.
    #[serde(deserialize_with = "plain")]
    pub seeds_to_come: bool,
    /// The period of the lookups of seed names.
    #[serde(deserialize_with = "duration", serialize_with = "write_duration")]
    pub resolve_every: Duration,
    /// Whether the node may start a cluster.
    #[serde(deserialize_with = "plain")]
    pub bootstrap: bool,
    /// The number of members to wait for.
    #[serde(deserialize_with = "plain")]
    pub expect: u16,
    #[serde(skip_serializing_if = "Keys::is_empty")]
    keys: Keys,
    /// The initial attributes.
    #[serde(deserialize_with = "table")]
    pub attributes: BTreeMap<Key, Value>,
    /// The nodes that are admitted to the cluster.
    #[serde(deserialize_with = "AdmitTable::read")]
    pub admit: AdmitTable,
    /// The encryption level, and the agent's key file.
    #[serde(deserialize_with = "EncryptionTable::read")]
    pub encryption: EncryptionTable,
    /// The settings of mutual TLS.
    #[serde(deserialize_with = "TlsTable::read")]
    pub tls: TlsTable,
    /// The limits on TCP connections.
    #[serde(deserialize_with = "table")]
    pub streams: StreamLimits,
    /// The tuning fields that differ from the preset.
    #[serde(deserialize_with = "table", skip_serializing_if = "is_empty")]
    pub protocol: ProtocolTable,
}

fn is_empty(protocol: &ProtocolTable) -> bool {
    *protocol == ProtocolTable::default()
}

/// The key that a [`ConfigFile`] still needs.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Incomplete {
    /// The node has no name.
    #[error("missing field `name`: give the node a unique name, like \"web-1\"")]
    Name,
    /// The `tls` table lacks this key.
    #[error("missing field `{0}` in `tls`: give the path of a PEM file")]
    Tls(&'static str),
}

impl Default for ConfigFile {
    fn default() -> Self {
        let defaults = Self::of(&Config::new("", DEFAULT_BIND), None);
        Self {
            transport: None,
            protocol: ProtocolTable::default(),
            ..defaults
        }
    }
}

impl ConfigFile {
    fn of(config: &Config, name: Option<Name>) -> Self {
        // Exhaustive, so that a new field cannot be forgotten.
        let Config {
            node,
            name: _,
            bind,
            advertise,
            advertise_host,
            seeds,
            resolve_every,
            transport,
            streams,
            tls,
            allow_plaintext,
            allow_unnamed_cluster,
            receive_buffer,
            udp_offload,
        } = config;
        let host = advertise_host.clone().map(Advertise::Host);
        let addresses = node.seeds.iter().map(ToString::to_string);
        let (keys, level) = secrets::of(node);
        Self {
            preset: Preset::default(),
            name,
            bind: *bind,
            advertise: advertise.map(Advertise::Address).or(host),
            transport: Some(*transport),
            receive_buffer: *receive_buffer,
            udp_offload: *udp_offload,
            cluster: (!node.cluster.is_empty()).then(|| node.cluster.clone()),
            allow_unnamed_cluster: *allow_unnamed_cluster,
            allow_plaintext: *allow_plaintext,
            datacenter: node.datacenter.clone(),
            bridge: node.bridge,
            seeds: addresses.chain(seeds.iter().cloned()).collect(),
            seeds_to_come: node.seeds_to_come,
            resolve_every: *resolve_every,
            bootstrap: node.bootstrap,
            expect: node.expect,
            keys,
            attributes: node.attributes.iter().cloned().collect(),
            admit: AdmitTable::of(&node.admit),
            encryption: EncryptionTable {
                level,
                ..EncryptionTable::default()
            },
            tls: tls.as_ref().map(TlsTable::of).unwrap_or_default(),
            streams: *streams,
            protocol: ProtocolTable::of(node),
        }
    }

    /// The transport in effect. TLS implies TCP.
    #[must_use]
    pub fn transport(&self) -> TransportKind {
        self.transport.unwrap_or(match self.tls.is_on() {
            true => TransportKind::Tcp,
            false => TransportKind::default(),
        })
    }

    /// The configuration that the keys describe. It reads no files, and checks no ranges.
    ///
    /// # Errors
    /// If the name or a TLS file is missing.
    pub fn into_config(self) -> Result<Config, Incomplete> {
        let name = self.name.as_ref().ok_or(Incomplete::Name)?;
        let mut config = Config::new(name.as_str(), self.bind);
        config.transport = self.transport();
        match self.advertise {
            Some(Advertise::Address(address)) => config.advertise = Some(address),
            Some(Advertise::Host(host)) => config.advertise_host = Some(host),
            None => {}
        }
        config.seeds = self.seeds;
        config.resolve_every = self.resolve_every;
        config.streams = self.streams;
        config.tls = self.tls.files().map_err(Incomplete::Tls)?;
        config.allow_plaintext = self.allow_plaintext;
        config.allow_unnamed_cluster =
            self.allow_unnamed_cluster || self.cluster.as_deref() == Some("");
        config.receive_buffer = self.receive_buffer;
        config.udp_offload = self.udp_offload;

        let node = &mut config.node;
        node.set_preset(self.preset);
        self.protocol.apply(node);
        node.cluster = self.cluster.unwrap_or_default();
        node.datacenter = self.datacenter;
        node.bridge = self.bridge;
        node.seeds_to_come = self.seeds_to_come;
        node.bootstrap = self.bootstrap;
        node.expect = self.expect;
        node.attributes = self.attributes.into_iter().collect();
        node.admit = self.admit.admission();
        #[cfg(feature = "encryption")]
        {
            node.keys = self.keys.0;
            node.encryption = self.encryption.level.unwrap_or_default();
        }
        Ok(config)
    }
}

/// Writes every field, with a placeholder instead of each secret key. The addresses in `node.seeds`
/// become the first entries of `seeds`.
impl Serialize for Config {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let name = Name::new(&self.name).map_err(ser::Error::custom)?;
        ConfigFile::of(self, Some(name)).serialize(to)
    }
}

/// Reads the keys of the agent's configuration file that describe the node, from a self-describing
/// format.
///
/// ```
/// #[derive(serde::Deserialize)]
/// struct Settings {
///     gossip: gossip_net::Config,
/// }
///
/// let settings: Settings = serde_json::from_str(
///     r#"{ "gossip": {
///         "name": "web-1",
///         "bind": "10.0.0.1:7946",
///         "cluster": "orders",
///         "seeds": ["seed.example:7946"],
///         "attributes": { "role": "web" },
///         "protocol": { "interval": "2s", "max_map": "16MiB" }
///     } }"#,
/// )?;
/// assert_eq!(settings.gossip.node.max_map, 16 << 20);
/// # Ok::<(), serde_json::Error>(())
/// ```
///
/// - Only `name` is required. `bind` defaults to `127.0.0.1:7946`, and its port is optional.
/// - `advertise` takes an address, or an interface or host name for `advertise_host`.
/// - The tuning fields of [`node`](Config::node) are in the `protocol` table, and its `encryption`
///   is `encryption.level`. Its other fields are at the top level.
/// - `tls` implies the transport `tcp`, and `cluster = ""` implies `allow_unnamed_cluster`.
/// - The keys are in `keys`. The agent's `encryption.key_file` is refused.
/// - A missing tuning field has the value of `preset`: `lan` (the default), `wan`, `local` or
///   `low_traffic`. A missing `phi_suspect` is at most `phi_convict`, and a missing
///   `forget_after` at least `gc_grace`.
/// - Durations need a unit: `"500ms"`, `"1m 30s"`, `"10d"`. Sizes may have one: `1400`, `"10 kB"`,
///   `"64MiB"`.
/// - Other numbers and booleans have no quotes.
/// - `attributes` is a table, and is read in key order. `admit` is a table with the lists `ranges`
///   and `names`.
/// - `keys` is a list of keys of 64 hexadecimal digits. They are serialised as `"<redacted>"`,
///   which is refused when read, so a round trip cannot turn encryption off.
/// - Blank `keys` or `admit`, and the level `require` without keys, are refused, because they
///   usually come from a variable that was not set.
/// - Unknown fields are refused, except under `#[serde(flatten)]`, which leaves them to the outer
///   type. Ranges are checked when the node is created.
impl<'de> Deserialize<'de> for Config {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let file: ConfigFile = with_key(from)?;
        if file.encryption.key_file.is_some() || file.encryption.accept_key_changes {
            return Err(de::Error::custom(
                "only the agent has encryption.key_file and encryption.accept_key_changes: remove them, and list the keys in `keys`",
            ));
        }
        secrets::check(&file.keys, file.encryption.level).map_err(de::Error::custom)?;
        file.into_config().map_err(de::Error::custom)
    }
}
