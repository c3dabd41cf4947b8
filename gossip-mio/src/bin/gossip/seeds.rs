//! Diagnoses why no seed answers.

use std::net::SocketAddr;

use gossip_mio::gossip_core::{Metrics, Node};

/// A seed that does not answer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Silent {
    pub(crate) seed: SocketAddr,
    /// Why it cannot answer, if that is known.
    pub(crate) reason: Option<&'static str>,
}

/// Diagnoses each seed of a node that has had no answer. `local` is its bound address.
pub(crate) fn silent(node: &Node, local: SocketAddr) -> Vec<Silent> {
    let own = node.member(node.id()).map(|own| own.address());
    let seeds = node.seeds().iter().copied();
    let silent = seeds.map(|seed| {
        let is_own = seed == local || Some(seed) == own;
        Silent {
            seed,
            reason: reason(seed, local, is_own),
        }
    });
    silent.collect()
}

/// Whether this node has a seed other than itself, but knows no other member.
#[cfg(unix)]
pub(crate) fn are_silent(node: &Node, local: SocketAddr) -> bool {
    let own = node.member(node.id()).map(|own| own.address());
    let mut others = node.seeds().iter();
    node.members().nth(1).is_none() && others.any(|seed| *seed != local && Some(*seed) != own)
}

fn reason(seed: SocketAddr, local: SocketAddr, is_own: bool) -> Option<&'static str> {
    if is_own {
        Some("the seed is this node itself")
    } else if seed.is_ipv6() && local.is_ipv4() {
        Some("the node is bound to an IPv4 address, but the seed is IPv6")
    } else if seed.is_ipv4() && local.is_ipv6() && !local.ip().is_unspecified() {
        Some("the node is bound to an IPv6 address, but the seed is IPv4")
    } else if local.ip().is_loopback() && !seed.ip().is_loopback() {
        Some("the node is bound to a loopback address and cannot reach other hosts; change --bind")
    } else {
        None
    }
}

/// A diagnosis of the datagrams that this node has refused, which may be its seeds' replies.
pub(crate) fn refused(metrics: &Metrics) -> Option<&'static str> {
    let dropped = &metrics.dropped;
    if dropped.cluster > 0 {
        Some("datagrams from another cluster: compare --cluster")
    } else if dropped.key > 0 {
        Some("datagrams encrypted with an unknown key: compare the agents with gossip keys list")
    } else if dropped.plaintext > 0 {
        Some(
            "plaintext datagrams, but this node requires encryption: compare --key-file and --encryption",
        )
    } else if dropped.stranger > 0 {
        Some("datagrams from nodes that are not admitted: compare --admit and --admit-name")
    } else if dropped.version > 0 {
        Some("datagrams of another protocol version: upgrade all nodes")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_that_cannot_answer_is_told_with_the_reason() {
        let address = |text: &str| text.parse::<SocketAddr>().unwrap();
        let four = address("10.0.0.1:7946");
        let six = address("[fd00::1]:7946");
        let any = address("[::]:7946");
        assert_eq!(reason(four, four, false), None);
        assert!(reason(four, four, true).unwrap().contains("itself"));
        assert!(reason(six, four, false).unwrap().contains("IPv6"));
        assert!(reason(four, six, false).unwrap().contains("IPv4"));
        assert_eq!(reason(four, any, false), None, "it may hear both");
        let own = address("127.0.0.1:7946");
        assert!(reason(four, own, false).unwrap().contains("--bind"));
        assert_eq!(reason(own, own, false), None);
    }

    #[test]
    fn what_was_refused_says_why_nobody_is_heard() {
        let mut metrics = Metrics::default();
        assert_eq!(refused(&metrics), None);
        metrics.dropped.key = 1;
        assert!(refused(&metrics).unwrap().contains("key"));
        metrics.dropped.cluster = 1;
        assert!(refused(&metrics).unwrap().contains("cluster"));
    }
}
