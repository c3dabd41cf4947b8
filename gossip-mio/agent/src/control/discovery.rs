//! Prometheus HTTP service discovery: the live members as scrape targets.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;
use std::sync::Arc;

use gossip_mio::gossip_core::{self, Key, MemberSnapshot, Status};

use super::Control;
use super::filter::MemberFilter;
use crate::api::cluster::TargetGroup;
use crate::base::parse;
use crate::http::message::Request;
use crate::http::refusal::{Refusal, wrong};
use crate::output::printable::{plain, plain_bytes};
use crate::services::cut_off::Filter;

/// The limits on the `where` parameters, which are matched against every member.
const MAX_FILTERS: usize = 16;
const MAX_FILTER_BYTES: usize = 256;

/// The length limits of a DNS name and of each of its labels.
const MAX_HOST_BYTES: usize = 253;
const MAX_HOST_LABEL_BYTES: usize = 63;

impl Control {
    /// One target group for each live member that the request selects.
    pub(super) fn discovery(&self, request: &Request) -> Result<Vec<TargetGroup>, Refusal> {
        let selector = Arc::new(Selector::parse(request)?);
        // Members are copied in pages. Matching and formatting happen outside the node's lock.
        let live = self.snapshots(|member| selector.selects(member));
        let selecting = Arc::clone(&selector);
        let filter: Arc<Filter> = Arc::new(move |member| selecting.filter.accepts(member));
        // Prometheus keeps its targets after an error, but would replace them with a partial list.
        let members = (self.diagnosis.cut_off.members(&filter, live))
            .map_err(|doubt| Refusal::with_remedy(503, doubt.reason(), doubt.remedy()))?;
        Ok(members.iter().map(|one| selector.group(one)).collect())
    }
}

/// The parameters of a request: which members to list, and where to scrape them.
#[derive(Debug, Default)]
struct Selector {
    filter: MemberFilter,
    port: Option<NonZeroU16>,
    port_attribute: Option<Key>,
    address_attribute: Option<Key>,
}

impl Selector {
    fn parse(request: &Request) -> Result<Self, Refusal> {
        let mut selector = Self::default();
        for (name, value) in &request.parameters {
            let key = || match Key::new(value) {
                Ok(key) if !value.is_empty() => Ok(key),
                _ => Err(wrong(format!(
                    "{name} is not an attribute key: use a form like {name}=metrics"
                ))),
            };
            let is_repeated = match name.as_str() {
                "where" => {
                    selector.filter.attributes.push(condition(value)?);
                    false
                }
                "dc" => selector.filter.datacenter.replace(value.clone()).is_some(),
                "port" => {
                    let invalid = |_| wrong("port is invalid: use a number from 1 to 65535");
                    let port = value.parse().map_err(invalid)?;
                    selector.port.replace(port).is_some()
                }
                "port_attribute" => selector.port_attribute.replace(key()?).is_some(),
                "address_attribute" => selector.address_attribute.replace(key()?).is_some(),
                // A misspelled filter would otherwise select every member.
                _ => {
                    let error = format!("unknown parameter {}", plain(name));
                    let remedy = "use where, dc, port, port_attribute or address_attribute";
                    return Err(Refusal::with_remedy(400, error, remedy));
                }
            };
            if is_repeated {
                return Err(wrong(format!("{name} is repeated: give it once")));
            }
        }
        if selector.filter.attributes.len() > MAX_FILTERS {
            let sentence = format!("too many where parameters: use at most {MAX_FILTERS}");
            return Err(wrong(sentence));
        }
        let attributes = [&selector.port_attribute, &selector.address_attribute];
        if selector.port.is_none() && attributes.iter().all(|key| key.is_none()) {
            return Err(wrong(
                "the port to scrape is missing: add port=9100, port_attribute=KEY or address_attribute=KEY",
            ));
        }
        Ok(selector)
    }

    /// Suspected members stay listed, so that a short delay leaves no gap in their series.
    fn selects(&self, member: &MemberSnapshot) -> bool {
        matches!(member.status, Status::Up | Status::Suspect) && self.filter.accepts(member)
    }

    /// A member's target group. Without a usable address it has no target, which Prometheus
    /// ignores, and a label that explains why.
    fn group(&self, member: &MemberSnapshot) -> TargetGroup {
        let target = self.target(member);
        let own = [
            ("name", Some(member.name.to_string())),
            ("id", Some(member.id.to_string())),
            ("status", Some(member.status.to_string())),
            ("address", Some(member.address.to_string())),
            ("datacenter", member.datacenter.clone()),
            ("error", target.clone().err()),
        ];
        let own = own.into_iter();
        let own = own.filter_map(|(name, value)| Some((name.to_owned(), value?)));
        let attributes = attribute_labels(&member.attributes).into_iter();
        let attributes = attributes.map(|(name, value)| (format!("attribute_{name}"), value));
        let labels = (own.chain(attributes))
            .map(|(name, value)| (format!("__meta_gossip_{name}"), value))
            .collect();
        TargetGroup {
            targets: Vec::from_iter(target),
            labels,
        }
    }

    /// A member's `HOST:PORT`. A missing attribute falls back to the next source, but an invalid
    /// one is an error, because the fallback would scrape something that the member did not mean.
    fn target(&self, member: &MemberSnapshot) -> Result<String, String> {
        let address = self.address_attribute.as_ref();
        let address = read(member, address, "HOST or HOST:PORT", endpoint)?;
        let (host, port) = address.unwrap_or((Host::Advertised, None));
        let port = match port {
            Some(port) => port,
            None => {
                let key = self.port_attribute.as_ref();
                let port = read(member, key, "a port", |text| text.parse().ok())?;
                port.or(self.port).ok_or("the member publishes no port")?
            }
        };
        let mut address = match host {
            Host::Name(name) => return Ok(format!("{name}:{port}")),
            Host::Ip(address) if !address.ip().is_unspecified() => address,
            // A service that listens on all interfaces is reachable at the member's address.
            Host::Ip(_) | Host::Advertised => member.address,
        };
        if address.ip().is_unspecified() {
            return Err("the member publishes no address".to_owned());
        }
        address.set_port(port.get());
        Ok(address.to_string())
    }
}

fn condition(text: &str) -> Result<(String, String), Refusal> {
    if text.len() > MAX_FILTER_BYTES {
        let sentence = format!("where is too long: use at most {MAX_FILTER_BYTES} bytes");
        return Err(wrong(sentence));
    }
    let invalid = |_| wrong("where is not KEY=GLOB: use a form like where=role=db*");
    let (key, glob) = parse::attribute_glob(text).map_err(invalid)?;
    Ok((key.to_string(), glob))
}

/// Parses an attribute, if the request names one and the member has it.
fn read<T>(
    member: &MemberSnapshot,
    key: Option<&Key>,
    expected: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<Option<T>, String> {
    let found = key.and_then(|key| member.attributes.get_key_value(key));
    let parsed = found.map(|(key, value)| {
        let parsed = value.as_str().and_then(|text| parse(text.trim()));
        parsed.ok_or_else(|| format!("the attribute {key} is not {expected}"))
    });
    parsed.transpose()
}

/// The host of a target.
enum Host {
    /// The IP address that the member advertises for gossip.
    Advertised,
    /// An IP address with its IPv6 scope. The port is ignored.
    Ip(SocketAddr),
    Name(String),
}

/// Parses `HOST`, `HOST:PORT` or `:PORT`.
fn endpoint(text: &str) -> Option<(Host, Option<NonZeroU16>)> {
    if let Ok(ip) = text.parse::<IpAddr>() {
        return Some((Host::Ip(SocketAddr::new(ip, 0)), None));
    }
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !text.ends_with(']') => (host, Some(port.parse().ok()?)),
        _ => (text, None),
    };
    let host = match format!("{host}:0").parse() {
        Ok(address) => Host::Ip(address),
        Err(_) if host.is_empty() && port.is_some() => Host::Advertised,
        Err(_) if is_host_name(host) => Host::Name(host.to_owned()),
        Err(_) => return None,
    };
    Some((host, port))
}

/// A numeric last label means a malformed IP address, or a port without its colon.
fn is_host_name(text: &str) -> bool {
    let is_label = |label: &str| {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        (1..=MAX_HOST_LABEL_BYTES).contains(&label.len()) && label.chars().all(is_allowed)
    };
    let name = text.trim_suffix('.');
    let last = name.rsplit('.').next().unwrap_or_default();
    name.len() <= MAX_HOST_BYTES
        && name.split('.').all(is_label)
        && !last.chars().all(|c| c.is_ascii_digit())
}

/// The attributes under distinct names that consist of ASCII letters, digits and underscores.
///
/// One invalid label name makes Prometheus 2 reject the whole response. A key that is already valid
/// keeps its name, and other keys that collide get `_2`, `_3` and so on, in key order.
fn attribute_labels(attributes: &BTreeMap<Key, gossip_core::Value>) -> BTreeMap<String, String> {
    let is_invalid = |c: char| !c.is_ascii_alphanumeric() && c != '_';
    let (renamed, valid): (Vec<_>, Vec<_>) =
        (attributes.iter()).partition(|(key, _)| key.as_str().contains(is_invalid));
    let mut labels = BTreeMap::new();
    // Resuming from the last suffix avoids quadratic time when many keys collide.
    let mut suffixes = BTreeMap::<String, usize>::new();
    for (key, value) in valid.into_iter().chain(renamed) {
        let base = key.as_str().replace(is_invalid, "_");
        let mut name = base.clone();
        while labels.contains_key(&name) {
            let suffix = suffixes.entry(base.clone()).or_insert(1);
            *suffix += 1;
            name = format!("{base}_{suffix}");
        }
        labels.insert(name, label_value(value));
    }
    labels
}

/// Label values must be UTF-8, so the bytes of any other value are escaped.
fn label_value(value: &gossip_core::Value) -> String {
    match value.as_str() {
        Some(text) => text.to_owned(),
        None => plain_bytes(value.as_bytes()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use gossip_mio::{Config, spawn};
    use serde_json::json;

    use super::*;

    fn member(address: &str, attributes: &[(&str, &[u8])]) -> MemberSnapshot {
        static TEMPLATE: LazyLock<MemberSnapshot> = LazyLock::new(|| {
            let (handle, _) = spawn(Config::new("a", "127.0.0.1:0".parse().unwrap())).unwrap();
            handle.members().remove(0)
        });
        let owned = |(key, value): &(&str, &[u8])| {
            let value = gossip_core::Value::new(*value).unwrap();
            (Key::new(key).unwrap(), value)
        };
        let mut member = TEMPLATE.clone();
        member.status = Status::Up;
        member.address = address.parse().unwrap();
        member.attributes = attributes.iter().map(owned).collect();
        member
    }

    fn selector(parameters: &str) -> Result<Selector, Refusal> {
        let target = format!("/v1/discovery?{parameters}");
        Selector::parse(&Request::new("GET", &target, Vec::new()))
    }

    #[test]
    fn an_address_attribute_gives_the_host_the_port_or_both() {
        let selector = selector("address_attribute=at&port=80").unwrap();
        let target = |value: &[u8]| selector.target(&member("10.0.0.1:7946", &[("at", value)]));
        for (value, expected) in [
            ("10.0.0.2:9100", "10.0.0.2:9100"),
            (" 10.0.0.2\r\n", "10.0.0.2:80"),
            (":9100", "10.0.0.1:9100"),
            ("0.0.0.0:9100", "10.0.0.1:9100"),
            ("[::]:9100", "10.0.0.1:9100"),
            ("2001:db8::1", "[2001:db8::1]:80"),
            ("[2001:db8::1]", "[2001:db8::1]:80"),
            ("[fe80::1%2]:9100", "[fe80::1%2]:9100"),
            ("db-1.example.:9100", "db-1.example.:9100"),
            ("db_1", "db_1:80"),
        ] {
            assert_eq!(target(value.as_bytes()).as_deref(), Ok(expected));
        }
        let long = "a.".repeat(200);
        for value in [
            "",
            ":",
            "9100",
            "db:0",
            "db:65536",
            "db:",
            "10.0.0.256",
            "http://db:9100",
            "db/metrics",
            "user@db:9100",
            "a b",
            "a..b",
            "[db]:9100",
            &long,
        ] {
            assert!(target(value.as_bytes()).is_err(), "{value}");
        }
        assert!(target(b"\xff").is_err());
    }

    #[test]
    fn only_a_missing_attribute_falls_back_to_the_next_source() {
        let selector = selector("address_attribute=at&port_attribute=p&port=3").unwrap();
        let target = |set: &[(&str, &[u8])]| selector.target(&member("[2001:db8::1]:7946", set));
        assert_eq!(target(&[("at", b"db:1"), ("p", b"2")]).unwrap(), "db:1");
        assert_eq!(target(&[("at", b"db"), ("p", b"2")]).unwrap(), "db:2");
        assert_eq!(target(&[("p", b"2")]).unwrap(), "[2001:db8::1]:2");
        assert_eq!(target(&[]).unwrap(), "[2001:db8::1]:3");
        for port in ["", "0", "65536", "-1", "http"] {
            let error = target(&[("p", port.as_bytes())]).unwrap_err();
            assert_eq!(error, "the attribute p is not a port");
        }
        let error = selector.target(&member("0.0.0.0:0", &[])).unwrap_err();
        assert_eq!(error, "the member publishes no address");
    }

    #[test]
    fn up_and_suspected_members_that_match_every_filter_are_selected() {
        let selector = selector("port=1&where=role=db*&where=zone=*&dc=eu*").unwrap();
        let placed = |datacenter: &str, set: &[(&str, &[u8])]| {
            let mut member = member("10.0.0.1:1", set);
            member.datacenter = Some(datacenter.to_owned());
            member
        };
        for other in [
            placed("eu", &[("role", b"db")]),
            placed("eu", &[("role", b"web"), ("zone", b"a")]),
            placed("us", &[("role", b"db"), ("zone", b"a")]),
        ] {
            assert!(!selector.selects(&other), "{other:?}");
        }
        let mut matching = placed("eu", &[("role", b"db-1"), ("zone", b"")]);
        for (status, expected) in [
            (Status::Up, true),
            (Status::Suspect, true),
            (Status::Joining, false),
            (Status::Leaving, false),
            (Status::Left, false),
            (Status::Down, false),
        ] {
            matching.status = status;
            assert_eq!(selector.selects(&matching), expected, "{status}");
        }
    }

    #[test]
    fn no_attribute_is_lost_when_names_collide_or_values_are_binary() {
        let set: [(&str, &[u8]); 6] = [
            ("a-b", b"dash"),
            ("a.b", b"dot"),
            ("a_b", b"valid"),
            ("a_b_2", b"taken"),
            ("1é", "\"é\"\n".as_bytes()),
            ("raw", b"a\xffb"),
        ];
        let labels = attribute_labels(&member("10.0.0.1:1", &set).attributes);
        let expected = json!({
            "1_": "\"é\"\n",
            "a_b": "valid",
            "a_b_2": "taken",
            "a_b_3": "dash",
            "a_b_4": "dot",
            "raw": "a\\xffb",
        });
        assert_eq!(json!(labels), expected);
    }

    #[test]
    fn invalid_parameters_are_refused_with_a_remedy() {
        let many = format!("port=1{}", "&where=a=b".repeat(MAX_FILTERS + 1));
        let long = format!("port=1&where=a={}", "*".repeat(MAX_FILTER_BYTES));
        for (parameters, cause) in [
            ("", "the port to scrape is missing"),
            ("port=0", "port is invalid"),
            ("port=1&port=2", "port is repeated"),
            ("port_attribute", "port_attribute is not an attribute key"),
            ("port=1&role=db", "unknown parameter role"),
            ("port=1&where=role", "where is not KEY=GLOB"),
            (&many, "too many where parameters"),
            (&long, "where is too long"),
        ] {
            let refusal = selector(parameters).unwrap_err();
            let body = refusal.value();
            assert_eq!((refusal.status, &body["error"]), (400, &cause.into()));
            assert!(body["remedy"].is_string(), "{body}");
        }
    }
}
