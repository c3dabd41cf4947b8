//! The `bind` and `advertise` settings.

use std::net::SocketAddr;

use gossip_mio::Config;
use gossip_net::internal::config_file::DEFAULT_PORT;

use crate::base::parse;

/// Parses the address to bind, whose port is optional.
pub(super) fn parse_bind(text: &str) -> Result<SocketAddr, String> {
    // IPv6 needs its brackets, or the port of `::1:7946` would become part of the address.
    parse::address(text).or_else(|_| parse::address(&format!("{text}:{DEFAULT_PORT}")))
}

/// Replaces an interface name in the IPv6 zone of `bind` by its index, which takes a system call.
pub(super) fn resolve_zone(table: &mut toml::Table) {
    if let Some(toml::Value::String(text)) = table.get_mut("bind")
        && text.contains('%')
        && let Ok(address) = parse_bind(text)
    {
        *text = address.to_string();
    }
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
