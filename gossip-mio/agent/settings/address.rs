//! The `bind` and `advertise` settings.

use std::net::SocketAddr;
use std::str::FromStr;

use gossip_mio::Config;
use gossip_mio::gossip_core::adapter::{AdvertiseError, AdvertisedHost};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use crate::base::parse;

pub(super) const DEFAULT_PORT: u16 = 7946;

/// The address to advertise, or the name to derive it from at start.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) enum Advertise {
    Address(SocketAddr),
    Host(String),
}

impl Advertise {
    pub(super) fn apply(&self, config: &mut Config) {
        match self {
            Self::Address(address) => config.advertise = Some(*address),
            Self::Host(host) => config.advertise_host = Some(host.clone()),
        }
    }
}

impl FromStr for Advertise {
    type Err = AdvertiseError;

    fn from_str(text: &str) -> Result<Self, AdvertiseError> {
        if let Ok(address) = text.parse() {
            return Ok(Self::Address(address));
        }
        let AdvertisedHost { host, port, .. } = text.parse()?;
        Ok(match host.parse() {
            Ok(ip) => Self::Address(SocketAddr::new(ip, port)),
            Err(_) => Self::Host(text.to_owned()),
        })
    }
}

impl TryFrom<String> for Advertise {
    type Error = AdvertiseError;

    fn try_from(text: String) -> Result<Self, AdvertiseError> {
        text.parse()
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

/// Parses the address to bind, whose port is optional.
pub(super) fn parse_bind(text: &str) -> Result<SocketAddr, String> {
    // IPv6 needs its brackets, or the port of `::1:7946` would become part of the address.
    parse::address(text).or_else(|_| parse::address(&format!("{text}:{DEFAULT_PORT}")))
}

/// Reads `bind` like its flag, which accepts an interface name as an IPv6 zone.
pub(super) fn bind<'de, D: Deserializer<'de>>(from: D) -> Result<SocketAddr, D::Error> {
    let text = String::deserialize(from)?;
    parse_bind(&text).map_err(|_| D::Error::custom("invalid socket address"))
}

/// A copy of `config` with placeholders for what only the running agent knows: the port that the
/// system picks, and an address that depends on the host's interfaces or on DNS.
pub(super) fn with_placeholders(config: &Config) -> Config {
    let mut config = config.clone();
    config.bind.set_port(config.bind.port().max(1));
    if config.advertise_host.is_some() || config.bind.ip().to_canonical().is_unspecified() {
        config.advertise.get_or_insert(([127, 0, 0, 1], 0).into());
    }
    config
}
