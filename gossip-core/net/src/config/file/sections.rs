//! The addresses and the tables of a [`ConfigFile`](super::ConfigFile).

use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::secrets::{self, Level};
use super::value::{Plain, duration, path, plain, read, size, table_like, write_duration};
use crate::config::advertise::{AdvertiseError, AdvertisedHost};
use crate::config::stream_limits::StreamLimits;
use crate::config::tls::TlsFiles;

/// The port of a `bind` address that has none.
pub const DEFAULT_PORT: u16 = 7946;

/// Reads an address whose port is optional.
pub(super) fn bind<'de, D: Deserializer<'de>>(from: D) -> Result<SocketAddr, D::Error> {
    read(from, SocketAddr::FORM, |text: String| {
        // IPv6 needs its brackets, or the port of `::1:7946` would become part of the address.
        let address = text.parse();
        let address = address.or_else(|_| format!("{text}:{DEFAULT_PORT}").parse());
        address.ok()
    })
}

/// Writes an address as the text that [`bind`] reads. Serde's own form is binary in a binary format.
pub(super) fn write_bind<S: Serializer>(address: &SocketAddr, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(address)
}

/// The address to advertise, or the name to derive it from at start.
#[derive(Clone, Debug, Serialize)]
#[serde(into = "String")]
#[non_exhaustive]
pub enum Advertise {
    /// An address. Port 0 stands for the bound port.
    Address(SocketAddr),
    /// An interface or a host name, with an optional port.
    Host(String),
}

impl FromStr for Advertise {
    type Err = AdvertiseError;

    fn from_str(text: &str) -> Result<Self, AdvertiseError> {
        if let Ok(address) = text.parse() {
            return Ok(Self::Address(address));
        }
        let AdvertisedHost { host, port } = text.parse()?;
        Ok(match host.parse() {
            Ok(ip) => Self::Address(SocketAddr::new(ip, port)),
            Err(_) => Self::Host(text.to_owned()),
        })
    }
}

impl<'de> Deserialize<'de> for Advertise {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text: String = plain(from)?;
        text.parse().map_err(D::Error::custom)
    }
}

impl From<Advertise> for String {
    fn from(advertise: Advertise) -> Self {
        match advertise {
            Advertise::Address(address) => address.to_string(),
            Advertise::Host(host) => host,
        }
    }
}

/// The `encryption` table.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct EncryptionTable {
    /// The file with the keys. Only the agent reads one.
    #[serde(with = "path")]
    pub key_file: Option<PathBuf>,
    /// The encryption level, if it is set.
    #[serde(deserialize_with = "secrets::level")]
    pub level: Option<Level>,
    /// Whether members may change the key file.
    #[serde(deserialize_with = "plain")]
    pub accept_key_changes: bool,
}

impl EncryptionTable {
    pub(super) fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        table_like(from, "level = \"prefer\"")
    }
}

/// The `tls` table: the fields of [`TlsFiles`], which several sources may provide together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct TlsTable {
    /// [`TlsFiles::ca`].
    #[serde(with = "path")]
    pub ca: Option<PathBuf>,
    /// [`TlsFiles::cert`].
    #[serde(with = "path")]
    pub cert: Option<PathBuf>,
    /// [`TlsFiles::key`].
    #[serde(with = "path")]
    pub key: Option<PathBuf>,
    /// [`TlsFiles::name`].
    #[serde(deserialize_with = "plain")]
    pub name: Option<String>,
    /// [`TlsFiles::check_every`].
    #[serde(deserialize_with = "period", serialize_with = "write_duration")]
    pub check_every: Option<Duration>,
}

/// Reads a duration or a null, which is what a table that is off writes.
fn period<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
    #[derive(Deserialize)]
    #[serde(transparent)]
    struct Period(#[serde(deserialize_with = "duration")] Duration);

    Ok(Option::deserialize(from)?.map(|Period(period)| period))
}

impl TlsTable {
    pub(super) fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        table_like(
            from,
            "ca = \"ca.pem\", cert = \"cert.pem\", key = \"key.pem\"",
        )
    }

    pub(super) fn of(files: &TlsFiles) -> Self {
        Self {
            ca: Some(files.ca.clone()),
            cert: Some(files.cert.clone()),
            key: Some(files.key.clone()),
            name: files.name.clone(),
            check_every: Some(files.check_every),
        }
    }

    /// Whether any key is set.
    #[must_use]
    pub fn is_on(&self) -> bool {
        *self != Self::default()
    }

    /// The files, or the key that is missing. An incomplete table never means plaintext.
    pub(super) fn files(&self) -> Result<Option<TlsFiles>, &'static str> {
        if !self.is_on() {
            return Ok(None);
        }
        let mut files = TlsFiles::new(
            self.ca.clone().ok_or("ca")?,
            self.cert.clone().ok_or("cert")?,
            self.key.clone().ok_or("key")?,
        );
        files.name.clone_from(&self.name);
        files.check_every = self.check_every.unwrap_or(files.check_every);
        Ok(Some(files))
    }
}

/// The `streams` table.
#[derive(Serialize, Deserialize)]
#[serde(
    remote = "StreamLimits",
    default = "StreamLimits::default",
    deny_unknown_fields
)]
struct StreamsTable {
    #[serde(deserialize_with = "plain")]
    max_outbound: usize,
    #[serde(deserialize_with = "plain")]
    max_inbound: usize,
    #[serde(deserialize_with = "duration", serialize_with = "write_duration")]
    connect_timeout: Duration,
    #[serde(deserialize_with = "duration", serialize_with = "write_duration")]
    handshake_timeout: Duration,
    #[serde(deserialize_with = "duration", serialize_with = "write_duration")]
    idle_timeout: Duration,
    #[serde(deserialize_with = "duration", serialize_with = "write_duration")]
    stall_timeout: Duration,
    #[serde(deserialize_with = "size")]
    max_queue_bytes: usize,
    #[serde(deserialize_with = "size")]
    max_total_queue_bytes: usize,
}

/// Writes every field, in the form of the `streams` table of the adapters' `Config`.
impl Serialize for StreamLimits {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        StreamsTable::serialize(self, to)
    }
}

/// Reads the `streams` table of the adapters' `Config`. Missing fields keep their defaults.
impl<'de> Deserialize<'de> for StreamLimits {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        StreamsTable::deserialize(from)
    }
}
