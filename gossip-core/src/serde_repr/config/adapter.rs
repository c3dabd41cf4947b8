//! The fields of the adapters' [`Config`].

use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;
use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use core::time::Duration;
use std::sync::LazyLock;

use serde::de::{Deserialize, Deserializer, Error};
use serde::ser::{Serialize, Serializer};

use super::form::{Form, List, Plain};
use super::node::{NODE_KEYS, NodeTable, ProtocolTable, general_fields};
use super::raw::Raw;
use super::table::{Table, read_table, read_value, write_table};
use super::transport::{Bytes, StreamsTable, TlsTable};
use crate::adapter::{Config, TransportKind};

/// Loopback, so that a node is not exposed unless its configuration says so.
const DEFAULT_BIND: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7946);

#[derive(Default)]
struct AdapterTable {
    name: Option<String>,
    bind: Option<SocketAddr>,
    advertise: Option<Option<SocketAddr>>,
    advertise_host: Option<Option<String>>,
    seeds: Option<Vec<String>>,
    resolve_every: Option<Duration>,
    transport: Option<TransportKind>,
    streams: StreamsTable,
    tls: Option<TlsTable>,
    allow_plaintext: Option<bool>,
    allow_unnamed_cluster: Option<bool>,
    receive_buffer: Option<usize>,
    udp_offload: Option<bool>,
    node: NodeTable,
}

impl Table for AdapterTable {
    fn keys() -> &'static [&'static str] {
        static ADAPTER_KEYS: LazyLock<Vec<&str>> = LazyLock::new(|| {
            let own = [
                "name",
                "bind",
                "advertise",
                "advertise_host",
                "resolve_every",
                "transport",
                "streams",
                "tls",
                "allow_plaintext",
                "allow_unnamed_cluster",
                "receive_buffer",
                "udp_offload",
                "protocol",
            ];
            [own.as_slice(), NODE_KEYS].concat()
        });
        &ADAPTER_KEYS
    }

    fn read<'de, D: Deserializer<'de>>(&mut self, key: &str, from: D) -> Result<(), D::Error> {
        match key {
            "name" => read_value::<Plain, _, _>(&mut self.name, key, None, from),
            "bind" => read_value::<Plain, _, _>(&mut self.bind, key, None, from),
            "advertise" => read_value::<Plain, _, _>(&mut self.advertise, key, None, from),
            "advertise_host" => {
                read_value::<Plain, _, _>(&mut self.advertise_host, key, None, from)
            }
            "seeds" => read_value::<List, _, _>(&mut self.seeds, key, None, from),
            "resolve_every" => {
                let example = Config::new("", DEFAULT_BIND).resolve_every;
                read_value::<Plain, _, _>(&mut self.resolve_every, key, Some(&example), from)
            }
            "transport" => read_value::<Plain, _, _>(&mut self.transport, key, None, from),
            "tls" => read_table(self.tls.get_or_insert_default(), from),
            "allow_plaintext" => {
                read_value::<Plain, _, _>(&mut self.allow_plaintext, key, None, from)
            }
            "allow_unnamed_cluster" => {
                read_value::<Plain, _, _>(&mut self.allow_unnamed_cluster, key, None, from)
            }
            "streams" => read_table(&mut self.streams, from),
            "receive_buffer" => {
                read_value::<Bytes, _, _>(&mut self.receive_buffer, key, None, from)
            }
            "udp_offload" => read_value::<Plain, _, _>(&mut self.udp_offload, key, None, from),
            "protocol" => read_table(&mut self.node.protocol, from),
            _ => self.node.read(key, from),
        }
    }
}

/// Writes every field, with a placeholder instead of each secret key. The addresses in `node.seeds`
/// become the first entries of `seeds`.
impl Serialize for Config {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let Self {
            node,
            name,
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
        } = self;
        let addresses = node.seeds.iter().map(ToString::to_string);
        let seeds: Vec<String> = addresses.chain(seeds.iter().cloned()).collect();
        let mut fields = vec![
            ("name", Plain::write(name)),
            ("bind", Plain::write(bind)),
            ("advertise", Plain::write(advertise)),
            ("advertise_host", Plain::write(advertise_host)),
            ("seeds", List::write(&seeds)),
            ("resolve_every", Plain::write(resolve_every)),
            ("transport", Plain::write(transport)),
            ("allow_plaintext", Plain::write(allow_plaintext)),
            ("allow_unnamed_cluster", Plain::write(allow_unnamed_cluster)),
            ("receive_buffer", Bytes::write(receive_buffer)),
            ("udp_offload", Plain::write(udp_offload)),
        ];
        let general = general_fields(node).into_iter();
        fields.extend(general.filter(|(key, _)| *key != "seeds"));
        let protocol = ProtocolTable::of(node).fields().into_iter();
        let protocol = protocol.map(|(key, value)| (key.into(), value));
        fields.push(("streams", StreamsTable::write(streams)));
        fields.push(("tls", tls.as_ref().map_or(Raw::Null, TlsTable::write)));
        fields.push(("protocol", Raw::Table(protocol.collect())));
        write_table(fields, to)
    }
}

/// Reads this type's fields and those of [`node`](Config::node) from one table.
///
/// ```
/// #[derive(serde::Deserialize)]
/// struct Settings {
///     gossip: gossip_core::adapter::Config,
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
/// Only `name` is required, and `bind` defaults to `127.0.0.1:7946`. The `protocol` table is the
/// same as the agent's. Its keys are also accepted at the top level, for sources without nesting.
/// If `allow_unnamed_cluster` is missing, an explicit `cluster = ""` sets it.
/// The `Deserialize` implementation of [the core's `Config`](crate::Config) describes the values.
impl<'de> Deserialize<'de> for Config {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let mut table = AdapterTable::default();
        read_table(&mut table, from)?;
        let name = table.name.ok_or_else(|| {
            D::Error::custom("missing field `name`: give the node a unique name, like \"web-1\"")
        })?;
        let defaults = Self::new(name, DEFAULT_BIND);
        let states_empty_name = table.node.states_empty_cluster();
        Ok(Self {
            node: table.node.into_config()?,
            name: defaults.name,
            bind: table.bind.unwrap_or(defaults.bind),
            advertise: table.advertise.unwrap_or(defaults.advertise),
            advertise_host: table.advertise_host.unwrap_or(defaults.advertise_host),
            seeds: table.seeds.unwrap_or(defaults.seeds),
            resolve_every: table.resolve_every.unwrap_or(defaults.resolve_every),
            transport: table.transport.unwrap_or(defaults.transport),
            streams: table.streams.into_limits(),
            tls: table.tls.map(TlsTable::into_files).transpose()?,
            allow_plaintext: table.allow_plaintext.unwrap_or(defaults.allow_plaintext),
            allow_unnamed_cluster: table.allow_unnamed_cluster.unwrap_or(states_empty_name),
            receive_buffer: table.receive_buffer.unwrap_or(defaults.receive_buffer),
            udp_offload: table.udp_offload.unwrap_or(defaults.udp_offload),
        })
    }
}
