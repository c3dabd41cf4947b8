//! The syntax of seeds, and the list that holds the results of their lookups.
//!
//! A node knows seeds only by address. An adapter parses the configured text here, resolves the
//! names, and records the results in a [`SeedList`].

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::net::{IpAddr, Ipv6Addr, SocketAddr};
use core::str::FromStr;
use core::time::Duration;

/// The delay after a failed lookup, and the minimum period of lookups.
pub(crate) const SEED_RETRY_DELAY: Duration = Duration::from_secs(2);

/// A configured seed: an IP address or a host name, each with an optional port, or an SRV name.
///
/// ```
/// use gossip_core::Seed;
/// assert!(matches!("10.0.0.1:7946".parse(), Ok(Seed::Address(_))));
/// assert_eq!("gossip.example".parse(), Ok(Seed::Name("gossip.example:7946".into())));
/// assert!(Seed::is_srv("_gossip._udp.example"));
/// assert!("gossip.example:0".parse::<Seed>().is_err());
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seed {
    /// An address, which needs no lookup.
    Address(SocketAddr),
    /// A name to resolve: `host:port` with a nonzero port, or an [SRV name](Self::is_srv). The host
    /// may also be an IPv6 address with a named zone, such as `[fe80::1%eth0]`.
    Name(String),
}

impl Seed {
    /// The port of a seed that specifies none.
    pub const DEFAULT_PORT: u16 = 7946;

    /// Whether `name` is an SRV name: `_service._protocol.domain`, without a port.
    #[must_use]
    pub fn is_srv(name: &str) -> bool {
        let mut labels = name.split('.');
        let mut has_underscore = || labels.next().is_some_and(|label| label.starts_with('_'));
        has_underscore() && has_underscore() && is_host_name(name)
    }
}

impl FromStr for Seed {
    type Err = SeedError;

    fn from_str(text: &str) -> Result<Self, SeedError> {
        if Self::is_srv(text) {
            return Ok(Self::Name(text.to_owned()));
        }
        let refused = || SeedError(text.to_owned());
        let (host, port) = split_host_port(text).ok_or_else(refused)?;
        let full = match port {
            Some(0) => return Err(refused()),
            Some(_) => text.to_owned(),
            None if host.contains(':') => format!("[{host}]:{}", Self::DEFAULT_PORT),
            None => format!("{host}:{}", Self::DEFAULT_PORT),
        };
        Ok(full.parse().map_or(Self::Name(full), Self::Address))
    }
}

/// Splits `host` or `host:port`, and removes the brackets around an IPv6 address.
#[must_use]
#[cfg_attr(
    not(feature = "unstable-hosting"),
    allow(unreachable_pub, reason = "exported by `hosting`")
)]
pub fn split_host_port(text: &str) -> Option<(&str, Option<u16>)> {
    if let Some(bracketed) = text.strip_prefix('[') {
        let (host, rest) = bracketed.split_once(']')?;
        let port = match rest {
            "" => None,
            _ => Some(rest.strip_prefix(':')?.parse().ok()?),
        };
        return is_ipv6(host).then_some((host, port));
    }
    let with_port = text.rsplit_once(':');
    match with_port.and_then(|(host, port)| Some((host, port.parse().ok()?))) {
        Some((host, port)) if is_host_name(host) => Some((host, Some(port))),
        // `fd00::1:7946` is a valid address, but more likely an address and a port.
        Some((host, _)) if is_ipv6(host) => None,
        _ => {
            // The system resolver would read a lone port or `10.0.1` as an IPv4 address.
            let is_numeric = text.chars().all(|c| c.is_ascii_digit() || c == '.');
            let is_ip = text.parse::<IpAddr>().is_ok() || is_ipv6(text);
            (is_ip || (is_host_name(text) && !is_numeric)).then_some((text, None))
        }
    }
}

fn is_host_name(text: &str) -> bool {
    let is_allowed = |c: char| c.is_alphanumeric() || matches!(c, '.' | '-' | '_');
    !text.is_empty() && text.chars().all(is_allowed)
}

/// Whether `text` is an IPv6 address with an optional zone.
fn is_ipv6(text: &str) -> bool {
    match text.split_once('%') {
        Some((ip, zone)) => ip.parse::<Ipv6Addr>().is_ok() && is_host_name(zone),
        None => text.parse::<Ipv6Addr>().is_ok(),
    }
}

/// This text is not a [`Seed`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "seed {0:?} is not host:port: use a form like 10.0.0.1:7946, [2001:db8::1]:7946, gossip.example or _gossip._udp.example"
)]
pub struct SeedError(pub String);

/// The seeds of one node in their configured order, with the latest addresses of each name.
///
/// The `gossip-net` crate has a resolver that maintains this list. An adapter with its own resolver
/// repeats these steps:
///
/// 1. resolve all [`names`](Self::names);
/// 2. record each result with [`found`](Self::found) or [`missed`](Self::missed);
/// 3. pass the list to [`Node::handle_seeds`](crate::Node::handle_seeds);
/// 4. wait for the [`pause`](Self::pause).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SeedList {
    entries: Vec<SeedEntry>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct SeedEntry {
    /// `None` for a seed that is an address.
    name: Option<String>,
    addresses: Vec<SocketAddr>,
    /// Why the latest lookup failed.
    error: Option<String>,
}

impl SeedEntry {
    fn new(seed: Seed) -> Self {
        let (name, addresses) = match seed {
            Seed::Address(address) => (None, [address].into()),
            Seed::Name(name) => (Some(name), Vec::new()),
        };
        Self {
            name,
            addresses,
            error: None,
        }
    }
}

impl SeedList {
    /// Builds a list of the `known` addresses, followed by the parsed `texts`.
    ///
    /// # Errors
    /// [`SeedError`] names the first text that is not a [`Seed`].
    pub fn parse(known: &[SocketAddr], texts: &[String]) -> Result<Self, SeedError> {
        let known = known.iter().map(|address| Ok(Seed::Address(*address)));
        let seeds = known.chain(texts.iter().map(|text| text.parse()));
        let entries = seeds.map(|seed| seed.map(SeedEntry::new));
        Ok(Self {
            entries: entries.collect::<Result<_, _>>()?,
        })
    }

    /// Appends a seed that needs no lookup.
    pub fn push(&mut self, address: SocketAddr) {
        self.entries.push(SeedEntry::new(Seed::Address(address)));
    }

    /// All addresses known so far, in the order of the seeds.
    #[must_use]
    pub fn addresses(&self) -> Vec<SocketAddr> {
        let addresses = self.entries.iter().flat_map(|entry| &entry.addresses);
        addresses.copied().collect()
    }

    /// Whether every seed has an address.
    #[must_use]
    pub fn is_resolved(&self) -> bool {
        self.entries.iter().all(|entry| !entry.addresses.is_empty())
    }

    /// The names to resolve, each as in [`Seed::Name`].
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        let names = self.entries.iter().filter_map(|entry| entry.name.clone());
        names.collect()
    }

    /// Each name with its latest addresses.
    pub(crate) fn named_addresses(&self) -> impl Iterator<Item = (&str, &[SocketAddr])> {
        let entries = self.entries.iter();
        entries.filter_map(|entry| Some((entry.name.as_deref()?, entry.addresses.as_slice())))
    }

    /// Records the addresses of a name, in the given order.
    ///
    /// Addresses of a family that a socket bound to `local` cannot reach are dropped. A socket
    /// bound to `[::]` reaches both families. If no address remains, the lookup counts as failed.
    pub fn found(
        &mut self,
        name: &str,
        addresses: impl IntoIterator<Item = SocketAddr>,
        local: SocketAddr,
    ) {
        let is_dual = local.ip() == Ipv6Addr::UNSPECIFIED;
        let is_ipv4 = local.ip().to_canonical().is_ipv4();
        let reachable = addresses
            .into_iter()
            .filter(|address| is_dual || address.is_ipv4() == is_ipv4);
        let reachable: Vec<_> = reachable.collect();
        if reachable.is_empty() {
            let family = if is_ipv4 { "IPv4" } else { "IPv6" };
            return self.missed(name, format_args!("it has no {family} address"));
        }
        for entry in self.named(name) {
            entry.addresses.clone_from(&reachable);
            entry.error = None;
        }
    }

    /// Records a failed lookup. The name keeps its previous addresses, so that a DNS outage does
    /// not leave the node without seeds.
    pub fn missed(&mut self, name: &str, reason: impl fmt::Display) {
        for entry in self.named(name) {
            entry.error = Some(reason.to_string());
        }
    }

    /// Copies the lookup results of the names that are also in `previous`.
    pub fn inherit(&mut self, previous: &Self) {
        for entry in self.entries.iter_mut().filter(|entry| entry.name.is_some()) {
            if let Some(old) = previous.entries.iter().find(|old| old.name == entry.name) {
                entry.clone_from(old);
            }
        }
    }

    /// The names whose latest lookup failed, each with the reason.
    #[must_use]
    pub fn unresolved(&self) -> Vec<(String, String)> {
        let failed = |entry: &SeedEntry| Some((entry.name.clone()?, entry.error.clone()?));
        self.entries.iter().filter_map(failed).collect()
    }

    /// The delay before the next lookup: `every`, but at least two seconds, and two seconds if the
    /// latest lookup of any name failed. A seed that has moved needs an earlier lookup, for which
    /// [`Node::seed_lookup_period`](crate::Node::seed_lookup_period) asks.
    #[must_use]
    pub fn pause(&self, every: Duration) -> Duration {
        match self.entries.iter().any(|entry| entry.error.is_some()) {
            true => SEED_RETRY_DELAY,
            false => every.max(SEED_RETRY_DELAY),
        }
    }

    fn named(&mut self, name: &str) -> impl Iterator<Item = &mut SeedEntry> {
        let entries = self.entries.iter_mut();
        entries.filter(move |entry| entry.name.as_deref() == Some(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::vec;

    fn address(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn a_seed_is_an_address_or_a_name_with_an_optional_port() {
        for (text, expected) in [
            ("10.0.0.1:1", "10.0.0.1:1"),
            ("10.0.0.1", "10.0.0.1:7946"),
            ("[::1]:1", "[::1]:1"),
            ("[fd00::1:2]", "[fd00::1:2]:7946"),
            ("fd00::1", "[fd00::1]:7946"),
            ("fe80::1%2", "[fe80::1%2]:7946"),
        ] {
            assert_eq!(text.parse(), Ok(Seed::Address(address(expected))));
        }
        for (text, expected) in [
            ("localhost", "localhost:7946"),
            ("a-0.a_svc.example:1", "a-0.a_svc.example:1"),
            ("fe80::1%eth0", "[fe80::1%eth0]:7946"),
            ("[fe80::1%eth0]:1", "[fe80::1%eth0]:1"),
            ("_gossip._udp.example", "_gossip._udp.example"),
            ("_gossip.example", "_gossip.example:7946"),
        ] {
            assert_eq!(text.parse(), Ok(Seed::Name(expected.to_owned())));
        }
    }

    #[test]
    fn a_name_with_a_port_is_never_an_srv_name() {
        assert!(Seed::is_srv("_gossip._udp.example."));
        assert!(!Seed::is_srv("_gossip._udp.example:7946"));
    }

    #[test]
    fn invalid_seeds_are_rejected_with_examples() {
        for text in [
            "",
            "7946",
            "10.0.1",
            ":7946",
            "host:",
            "host:0",
            "host:65536",
            "10.0.0.1:0",
            "::1:7946",
            "fe80::1%eth0:7946",
            "[::1]7946",
            "[fe80::1%]:1",
            "[host]:1",
            "a b:1",
            "_a._b c",
            "http://a:1",
        ] {
            let error = text.parse::<Seed>().unwrap_err().to_string();
            assert!(
                error.starts_with(&format!("seed {text:?} is not host:port")),
                "{error}"
            );
        }
    }

    #[test]
    fn addresses_keep_the_configured_order() {
        let (one, two) = (address("10.0.0.9:1"), address("10.0.0.2:1"));
        let texts = ["a:1".to_owned(), two.to_string()];
        let mut seeds = SeedList::parse(&[], &texts).unwrap();
        assert_eq!((seeds.is_resolved(), seeds.addresses()), (false, vec![two]));
        seeds.found("a:1", [one], two);
        assert_eq!(seeds.addresses(), [one, two]);
        assert!(seeds.is_resolved());

        let mut reordered = SeedList::parse(&[two], &texts[..1]).unwrap();
        reordered.inherit(&seeds);
        assert_eq!(reordered.addresses(), [two, one]);
    }

    #[test]
    fn a_name_keeps_its_addresses_while_it_cannot_be_looked_up() {
        let (one, two) = (address("10.0.0.1:1"), address("10.0.0.2:1"));
        let (other_family, local) = (address("[::1]:1"), address("127.0.0.1:9"));
        let (minute, name) = (Duration::from_mins(1), "gossip.example:1");
        let mut seeds = SeedList::parse(&[one], &[name.to_owned()]).unwrap();
        assert_eq!(
            (seeds.addresses(), seeds.names()),
            (vec![one], vec![name.to_owned()])
        );

        seeds.found(name, [other_family, two], local);
        assert_eq!(seeds.addresses(), [one, two]);
        assert_eq!((seeds.unresolved(), seeds.pause(minute)), (vec![], minute));
        assert_eq!(seeds.pause(Duration::ZERO), SEED_RETRY_DELAY);

        seeds.missed(name, "no answer");
        assert_eq!(seeds.addresses(), [one, two]);
        let expected = [(name.to_owned(), "no answer".to_owned())];
        assert_eq!(
            (seeds.unresolved(), seeds.pause(minute)),
            (expected.into(), SEED_RETRY_DELAY)
        );

        seeds.found(name, [other_family], local);
        assert_eq!(seeds.addresses(), [one, two]);
        assert_eq!(seeds.unresolved()[0].1, "it has no IPv4 address");

        seeds.found(name, [other_family, two], address("[::]:9"));
        assert_eq!(seeds.addresses(), [one, other_family, two]);
    }

    #[test]
    fn if_one_seed_is_wrong_all_are_refused() {
        let texts = ["10.0.0.1:1".to_owned(), "no where".to_owned()];
        let refused = SeedList::parse(&[], &texts).unwrap_err();
        assert_eq!(refused, SeedError("no where".to_owned()));
    }
}
