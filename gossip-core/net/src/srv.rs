//! DNS SRV lookups, which the system resolver does not offer.

use std::io;
use std::net::SocketAddr;
use std::thread;

use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::RData;
use hickory_resolver::{Resolver, ResolverBuilder};

/// The maximum number of targets that are resolved for one name.
const MAX_TARGETS: usize = 32;
/// The number of targets that are resolved at a time.
const PARALLEL_TARGETS: usize = 4;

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
    let builder = Resolver::builder_tokio()
        .map_err(|error| io::Error::other(format!("cannot read the DNS configuration: {error}")))?;
    // A thread of its own, because the caller may already be inside a tokio runtime.
    let targets = thread::scope(|scope| {
        let lookup = thread::Builder::new().spawn_scoped(scope, || targets(builder, name))?;
        lookup.join().unwrap_or_else(|_| Err(panicked()))
    })?;
    addresses(&targets, host)
}

fn targets(builder: ResolverBuilder<TokioRuntimeProvider>, name: &str) -> io::Result<Vec<Target>> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let lookup = async { builder.build()?.srv_lookup(name).await };
    let answer = runtime.enable_all().build()?.block_on(lookup);
    let answer = answer.map_err(|error: NetError| match error.is_no_records_found() {
        true => io::Error::other("it has no SRV record"),
        false => io::Error::other(error),
    })?;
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

    use hickory_resolver::config::{NameServerConfig, ResolverConfig};

    use super::*;

    /// Looks a name up at a mock server on loopback that answers with `(priority, port, target)`.
    fn look_up(records: &[(u16, u16, &str)]) -> io::Result<Vec<Target>> {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        let mut server = NameServerConfig::udp(address.ip());
        server.connections[0].port = address.port();
        let config = ResolverConfig::from_name_servers(vec![server]);
        let mut builder = Resolver::builder_with_config(config, TokioRuntimeProvider::default());
        builder.options_mut().edns0 = false;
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
            let found = targets(builder, "_gossip._udp.peers.test.");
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
