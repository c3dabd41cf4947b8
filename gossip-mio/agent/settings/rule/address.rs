//! The patterns for an address in `where`. Its text is `IP:PORT`, but operators think of hosts.

use std::net::SocketAddr;

use gossip_mio::gossip_core::AddressRange;

use super::Pattern;

pub(super) fn is_field(field: &str) -> bool {
    matches!(field, "address" | "current_address" | "advertised_address")
}

/// Whether the pattern is the IP of an address, a range with it, or an IPv4 glob without a port.
pub(super) fn selects(pattern: &Pattern, address: &str) -> bool {
    let (Ok(address), text) = (address.parse::<SocketAddr>(), &pattern.0) else {
        return false;
    };
    let ip = address.ip();
    match text.parse::<AddressRange>() {
        Ok(range) => range.contains(ip),
        Err(_) if text.contains(':') => text.parse() == Ok(address),
        Err(_) => text.contains('.') && pattern.matches(&ip.to_string()),
    }
}

/// Why the pattern matches no address, if so.
pub(super) fn problem(field: &str, pattern: &Pattern) -> Option<String> {
    let text = pattern.0.as_str();
    let error = text.parse::<AddressRange>().err()?;
    let is_glob = text.contains(['*', '?'])
        && (text.chars()).all(|c| c.is_ascii_hexdigit() || ".:[]%*?".contains(c));
    // The empty pattern matches an event without an address.
    let can_match = is_glob || text.is_empty() || text.parse::<SocketAddr>().is_ok();
    (!can_match).then(|| format!("{field} cannot match `{text}`; {error}"))
}
