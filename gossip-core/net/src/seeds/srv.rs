//! DNS SRV lookups, which the system resolver does not offer.

use std::net::SocketAddr;
use std::{io, thread};

use hickory_resolver::config::{ResolverConfig, ResolverOpts};
use hickory_resolver::lookup::Lookup;
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::{Name, RData};
use hickory_resolver::{Resolver, system_conf};

/// The maximum number of targets that are resolved for one name.
const MAX_TARGETS: usize = 32;
/// The number of targets that are resolved at a time.
const PARALLEL_TARGETS: usize = 4;
/// The limit that resolv.conf(5) puts on its `attempts` option.
const MAX_ATTEMPTS: usize = 5;

type HostLookup = fn(&str) -> io::Result<Vec<SocketAddr>>;

/// An SRV record. Its weight is ignored, because a node contacts all of its seeds.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Target {
    priority: u16,
    host: String,
    port: u16,
}

/// Resolves an SRV name at the system's name servers, and its targets with `host`.
///
/// Each lookup builds its own resolver, so that it sees the current `resolv.conf` and no cache.
pub(crate) fn resolve(name: &str, host: HostLookup) -> io::Result<Vec<SocketAddr>> {
    let (config, options) = system_config()
        .map_err(|error| io::Error::other(format!("cannot read the DNS configuration: {error}")))?;
    // A thread of its own, because the caller may already be inside a tokio runtime.
    let targets = thread::scope(|scope| {
        let lookup =
            thread::Builder::new().spawn_scoped(scope, || targets(&config, &options, name))?;
        lookup.join().unwrap_or_else(|_| Err(panicked()))
    })?;
    addresses(&targets, host)
}

/// Without the file or a `nameserver` line, resolv.conf(5) selects the server on this host.
#[cfg(all(unix, not(any(target_os = "android", target_vendor = "apple"))))]
fn system_config() -> io::Result<(ResolverConfig, ResolverOpts)> {
    let text = match std::fs::read("/etc/resolv.conf") {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        result => result?,
    };
    let with_default = [text.as_slice(), b"\nnameserver 127.0.0.1\n"].concat();
    system_conf::parse_resolv_conf(text)
        .or_else(|_| system_conf::parse_resolv_conf(with_default))
        .map_err(io::Error::other)
}

#[cfg(not(all(unix, not(any(target_os = "android", target_vendor = "apple")))))]
fn system_config() -> io::Result<(ResolverConfig, ResolverOpts)> {
    system_conf::read_system_conf().map_err(io::Error::other)
}

/// The absolute names that `name` may stand for, in the order of resolv.conf(5).
fn search_list(config: &ResolverConfig, ndots: usize, name: &Name) -> Vec<Name> {
    let root = Name::root();
    let mut domains = Vec::new();
    if !name.is_fqdn() {
        domains.extend((usize::from(name.num_labels()) > ndots).then_some(&root));
        domains.extend(config.search().iter().chain(config.domain()));
    }
    domains.push(&root);
    let mut names = Vec::new();
    for domain in domains {
        // A name that becomes too long is skipped.
        let absolute = name.clone().append_domain(domain).ok();
        names.extend(absolute.filter(|absolute| !names.contains(absolute)));
    }
    names
}

/// Queries the servers in their listed order, until one has the records or denies that they exist.
///
/// Each gets its own resolver, because hickory's pool races its servers and stops at a refusal.
async fn query(
    config: &ResolverConfig,
    options: &ResolverOpts,
    name: &Name,
) -> Result<Option<Lookup>, NetError> {
    let mut failure = None;
    let rounds = 0..options.attempts.clamp(1, MAX_ATTEMPTS);
    for server in rounds.flat_map(|_| config.name_servers()) {
        let single = ResolverConfig::from_name_servers(vec![server.clone()]);
        let mut builder = Resolver::builder_with_config(single, TokioRuntimeProvider::default());
        builder.options_mut().clone_from(options);
        // hickory counts only retries.
        builder.options_mut().attempts = 0;
        match builder.build()?.srv_lookup(name.clone()).await {
            Ok(answer) => return Ok((!answer.answers().is_empty()).then_some(answer)),
            Err(error) if error.is_no_records_found() => return Ok(None),
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    failure.map_or(Ok(None), Err)
}

/// The records of the first name in the search list that has any.
async fn search(config: &ResolverConfig, options: &ResolverOpts, name: &str) -> io::Result<Lookup> {
    // The strict parser refuses an underscore inside a label.
    let name = Name::from_str_relaxed(name).map_err(io::Error::other)?;
    let mut failure = None;
    for name in search_list(config, options.ndots, &name) {
        match query(config, options, &name).await {
            Ok(Some(answer)) => return Ok(answer),
            Ok(None) => {}
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    Err(failure.map_or_else(
        || io::Error::other("it has no SRV record"),
        io::Error::other,
    ))
}

fn targets(config: &ResolverConfig, options: &ResolverOpts, name: &str) -> io::Result<Vec<Target>> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let answer = runtime.block_on(search(config, options, name))?;
    let targets = answer
        .answers()
        .iter()
        .filter_map(|record| match &record.data {
            // The root as a target means that the service is not available (RFC 2782).
            RData::SRV(srv) if !srv.target.is_root() && srv.port != 0 => Some(Target {
                priority: srv.priority,
                host: srv.target.to_lowercase().to_ascii(),
                port: srv.port,
            }),
            _ => None,
        });
    let mut targets: Vec<_> = targets.collect();
    targets.sort_unstable();
    targets.dedup();
    targets.truncate(MAX_TARGETS);
    Ok(targets)
}

/// The addresses of the targets that resolve. Fails only if none does.
fn addresses(targets: &[Target], lookup: HostLookup) -> io::Result<Vec<SocketAddr>> {
    let resolve = |Target { host, port, .. }: &Target| {
        // The hosts file matches only names without the trailing dot.
        let relative = host.trim_end_matches('.');
        lookup(&format!("{host}:{port}"))
            .or_else(|_| lookup(&format!("{relative}:{port}")))
            .map_err(|error| io::Error::other(format!("its target {relative}: {error}")))
    };
    let (mut addresses, mut failure) = (Vec::new(), None);
    for batch in targets.chunks(PARALLEL_TARGETS) {
        thread::scope(|scope| {
            let spawn =
                |target| thread::Builder::new().spawn_scoped(scope, move || resolve(target));
            for thread in batch.iter().map(spawn).collect::<Vec<_>>() {
                match thread.and_then(|thread| thread.join().map_err(|_| panicked())?) {
                    Ok(found) => addresses.extend(found),
                    Err(error) => failure = failure.take().or(Some(error)),
                }
            }
        });
    }
    if addresses.is_empty() {
        return Err(failure.unwrap_or_else(|| io::Error::other("its SRV records have no target")));
    }
    Ok(addresses)
}

fn panicked() -> io::Error {
    io::Error::other("the lookup panicked")
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use hickory_resolver::config::NameServerConfig;

    use super::*;

    /// Looks a name up at a mock server on loopback that answers with `(priority, port, target)`.
    fn look_up(records: &[(u16, u16, &str)]) -> io::Result<Vec<Target>> {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        let mut server = NameServerConfig::udp(address.ip());
        server.connections[0].port = address.port();
        let config = ResolverConfig::from_name_servers(vec![server]);
        let mut options = ResolverOpts::default();
        options.edns0 = false;
        let serve = || {
            let mut query = [0; 512];
            // An empty datagram stops the server.
            while let (length @ 1.., client) = socket.recv_from(&mut query).unwrap() {
                let mut answer = query[..length].to_vec();
                answer[2..4].copy_from_slice(&[0x81, 0x80]);
                answer[7] = records.len().try_into().unwrap();
                for (priority, port, target) in records {
                    let mut data = [*priority, 0, *port].map(u16::to_be_bytes).concat();
                    for label in target.split('.') {
                        data.push(label.len().try_into().unwrap());
                        data.extend(label.bytes());
                    }
                    answer.extend([0xc0, 12, 0, 33, 0, 1, 0, 0, 0, 5, 0]);
                    answer.push(data.len().try_into().unwrap());
                    answer.extend(data);
                }
                socket.send_to(&answer, client).unwrap();
            }
        };
        thread::scope(|scope| {
            scope.spawn(serve);
            let found = targets(&config, &options, "_gossip._udp.peers.test.");
            socket.send_to(&[], address).unwrap();
            found
        })
    }

    /// Knows `a.` from DNS and `b` from the hosts file.
    fn mock_host(name: &str) -> io::Result<Vec<SocketAddr>> {
        match name.split_once(':').unwrap() {
            ("a.", port) => Ok(vec![format!("10.0.0.9:{port}").parse().unwrap()]),
            ("b", port) => Ok(vec![format!("10.0.0.2:{port}").parse().unwrap()]),
            _ => Err(io::Error::other("no such host")),
        }
    }

    fn resolved(records: &[(u16, u16, &str)]) -> String {
        match look_up(records).and_then(|targets| addresses(&targets, mock_host)) {
            Ok(found) => format!("{found:?}"),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn targets_are_ordered_by_priority_and_name_and_may_fail_individually() {
        let mut records = [(1, 1, "a."), (0, 2, "B."), (0, 3, "gone."), (0, 4, "a.")];
        for _ in 0..2 {
            assert_eq!(resolved(&records), "[10.0.0.9:4, 10.0.0.2:2, 10.0.0.9:1]");
            records.reverse();
        }
    }

    #[test]
    fn search_domains_come_first_for_a_name_with_fewer_than_ndots_dots() {
        let name = |text| Name::from_ascii(text).unwrap();
        let config =
            ResolverConfig::from_parts(Some(name("y")), vec![name("x"), name("y")], vec![]);
        for (text, ndots, expected) in [
            ("a.b", 1, "a.b. a.b.x. a.b.y."),
            ("a.b", 2, "a.b.x. a.b.y. a.b."),
            ("a.b.", 5, "a.b."),
        ] {
            let names = search_list(&config, ndots, &name(text));
            let names: Vec<_> = names.iter().map(Name::to_ascii).collect();
            assert_eq!(names.join(" "), expected);
        }
    }

    #[test]
    fn a_name_without_a_usable_target_is_an_error() {
        assert_eq!(resolved(&[]), "it has no SRV record");
        let unusable = [(0, 1, ""), (0, 0, "a.")];
        assert_eq!(resolved(&unusable), "its SRV records have no target");
        assert_eq!(
            resolved(&[(0, 1, "gone.")]),
            "its target gone: no such host"
        );
    }
}
