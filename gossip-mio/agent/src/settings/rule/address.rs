//! The patterns for an address in `where`. Its text is `IP:PORT`, but operators think of hosts.

use std::net::SocketAddr;

use gossip_mio::gossip_core::AddressRange;

use super::Pattern;

const WILDCARDS: [char; 2] = ['*', '?'];

pub(super) fn is_field(field: &str) -> bool {
    matches!(field, "address" | "current_address" | "advertised_address")
}

/// Whether the pattern is the IP of an address, a range with it, or a glob without a port.
pub(super) fn selects(pattern: &Pattern, address: &str) -> bool {
    let (Ok(address), text) = (address.parse::<SocketAddr>(), &pattern.0) else {
        return false;
    };
    let ip = address.ip();
    match text.parse::<AddressRange>() {
        Ok(range) => range.contains(ip),
        Err(_) if ip.is_ipv6() && is_ipv6_glob(text) => {
            let bare = text.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
            Pattern(bare.unwrap_or(text).to_ascii_lowercase()).matches(&ip.to_string())
        }
        Err(_) if text.contains(':') => text.parse() == Ok(address),
        Err(_) => text.contains('.') && pattern.matches(&ip.to_string()),
    }
}

/// Whether a glob can describe an IPv6 address. One such as `*:80` describes a port instead.
fn is_ipv6_glob(text: &str) -> bool {
    let is_port = text.starts_with(WILDCARDS) && text.matches(':').count() < 2;
    text.contains(WILDCARDS) && !is_port
}

/// Why the pattern matches no address, if so.
pub(super) fn problem(field: &str, pattern: &Pattern) -> Option<String> {
    let text = pattern.0.as_str();
    let error = text.parse::<AddressRange>().err()?;
    let is_glob = text.contains(WILDCARDS)
        && (text.chars()).all(|c| c.is_ascii_hexdigit() || ".:[]%*?".contains(c));
    let is_padded =
        |group: &str| matches!(group.as_bytes(), [b'0', next, ..] if next.is_ascii_hexdigit());
    if is_glob && text.split(['[', ':', '.']).any(is_padded) {
        return Some(format!(
            "{field} cannot match `{text}`; leave out the leading zeros"
        ));
    }
    // The empty pattern matches an event without an address.
    let can_match = is_glob || text.is_empty() || text.parse::<SocketAddr>().is_ok();
    (!can_match).then(|| format!("{field} cannot match `{text}`; {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv6_glob_needs_neither_brackets_nor_a_port() {
        for (text, expected) in [
            ("fd00:9::*", true),
            ("FD00:*", true),
            ("fd00*", true),
            ("*::8?", true),
            ("[fd00:9::*]", true),
            ("[fd00:9::*]:7946", true),
            ("*:7946", true),
            ("fd00:8::*", false),
            ("[fd00:9::*]:80", false),
            // This is a port, not the last group.
            ("*:80", false),
        ] {
            let pattern = Pattern(text.to_owned());
            let matches = pattern.matches_field("address", &"[fd00:9::80]:7946".into());
            assert_eq!(matches, expected, "{text}");
            assert_eq!(problem("address", &pattern), None);
        }
    }
}
