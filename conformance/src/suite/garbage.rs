//! Datagrams that a node must drop and count, one for each reason.

use std::net::SocketAddr;

use gossip_core::{Config, Dropped, Identity, Instant, Node, UnixTime};

use super::stage::{Check, Failure, fail};

/// An invalid datagram, and the counter that must record it.
#[derive(Clone, Debug)]
pub(super) struct Garbage {
    pub(super) reason: &'static str,
    pub(super) datagram: Vec<u8>,
    pub(super) counter: fn(&Dropped) -> u64,
}

/// One invalid datagram of each kind, for a node with this name, cluster and address.
///
/// Each is derived from a valid datagram, so it has exactly one defect.
pub(super) fn for_node(name: &str, cluster: &str, to: SocketAddr) -> Check<Vec<Garbage>> {
    let good = greeting("stranger", cluster, to)?;
    let garbage = |reason, datagram, counter| Garbage {
        reason,
        datagram,
        counter,
    };
    let changed = |at: usize, xor: u8| {
        let mut datagram = good.clone();
        if let Some(byte) = datagram.get_mut(at) {
            *byte ^= xor;
        }
        datagram
    };
    let last = good.len().saturating_sub(1);
    Ok(vec![
        garbage("empty", Vec::new(), |dropped| dropped.length),
        garbage("oversize", oversize(&good), |dropped| dropped.length),
        garbage("wrong-version", changed(0, 0x40), |dropped| dropped.version),
        garbage("wrong-cluster", greeting("stranger", "x", to)?, |d| {
            d.cluster
        }),
        garbage("damaged", changed(last, 1), |dropped| dropped.checksum),
        garbage("self-addressed", greeting(name, cluster, to)?, |d| d.own),
    ])
}

/// Invalid datagrams of 1,000 bytes each, which is enough to show in memory use if a node retains
/// them.
pub(super) fn large(cluster: &str, to: SocketAddr) -> Check<[Vec<u8>; 3]> {
    let damaged = greeting("stranger", cluster, to)?;
    let foreign = greeting("stranger", "x", to)?;
    let mut future = damaged.clone();
    if let Some(version) = future.first_mut() {
        *version ^= 0x40;
    }
    Ok([damaged, foreign, future].map(|mut datagram| {
        datagram.resize(1000, 0);
        datagram
    }))
}

/// An oversized datagram that starts with a valid one. If an adapter truncated it to the node's
/// limit, it would be counted as a checksum error.
fn oversize(good: &[u8]) -> Vec<u8> {
    let mut datagram = good.to_vec();
    datagram.resize(9000, 0);
    datagram
}

/// The first datagram that a node with this name and cluster sends to a seed at `to`.
fn greeting(name: &str, cluster: &str, to: SocketAddr) -> Check<Vec<u8>> {
    let mut config = Config::local();
    cluster.clone_into(&mut config.cluster);
    config.seeds = vec![to];
    // This address is never used, because the receiver drops the datagram.
    let identity = Identity::new(name, SocketAddr::from(([127, 0, 0, 1], 9)))
        .map_err(|error| Failure(error.to_string()))?;
    let (now, wall) = (Instant::ORIGIN, UnixTime::from_millis(1_750_000_000_000));
    let mut node = Node::new(config, identity, [1; 32], now, wall)
        .map_err(|error| Failure(error.to_string()))?;
    let mut buffer = vec![0; node.max_datagram()];
    match node.poll_transmit(now, &mut buffer) {
        Some(transmit) => Ok(transmit.payload.to_vec()),
        None => fail("a new node sent nothing to its seed"),
    }
}
