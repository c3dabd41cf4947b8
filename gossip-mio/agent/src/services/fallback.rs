//! The peers that the `auto` transport reaches over TCP, for the log, `status` and `doctor`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use gossip_mio::gossip_core::{Name, Node, NodeId, Status};
use gossip_mio::{Handle, TransportStats};

use crate::output::report::{Line, Tone};

/// The maximum number of lines per poll. Further changes wait for the next one.
const MAX_LINES_PER_POLL: usize = 32;

/// An address, and the member that advertises it or sends from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Peer {
    pub(crate) address: SocketAddr,
    pub(crate) member: Option<(NodeId, Name)>,
}

/// Looks up the members at these addresses. The result is sorted by address.
pub(crate) fn identify(handle: &Handle, addresses: &[SocketAddr]) -> Vec<Peer> {
    let mut members: BTreeMap<_, _> = addresses.iter().map(|at| (unscoped(*at), None)).collect();
    if !members.is_empty() {
        handle.read(|node| find_members(node, &mut members));
    }
    let peer = |(address, member)| Peer { address, member };
    members.into_iter().map(peer).collect()
}

fn find_members(node: &Node, members: &mut BTreeMap<SocketAddr, Option<(NodeId, Name)>>) {
    for member in node.members() {
        let addresses = [Some(member.address()), node.source_address(member.id())];
        // A live member may have taken over the address of one that is gone.
        let is_gone = matches!(member.status(), Status::Down | Status::Left);
        for address in addresses.iter().flatten() {
            if let Some(slot) = members.get_mut(address)
                && (slot.is_none() || !is_gone)
            {
                *slot = Some((member.id(), member.name()));
            }
        }
    }
}

/// The node's addresses have no IPv6 scope id and are never IPv4-mapped.
fn unscoped(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// The peers whose fallback has been logged.
#[derive(Debug, Default)]
pub(crate) struct FallbackLog {
    on_tcp: BTreeSet<SocketAddr>,
}

impl FallbackLog {
    /// Returns a line for each peer that has changed its protocol since the last call.
    pub(crate) fn poll(&mut self, handle: &Handle) -> Vec<Line> {
        let (fallen, restored) = self.changes(&handle.transport_stats());
        let fallen = identify(handle, &fallen).into_iter().map(|peer| {
            let line = Line::new("tcp_fallback", "on TCP", Tone::Doubt);
            describe(line, peer, "does not answer over UDP; using TCP")
        });
        let restored = identify(handle, &restored).into_iter().map(|peer| {
            let line = Line::new("udp_restored", "on UDP", Tone::Good);
            describe(line, peer, "answers over UDP again")
        });
        fallen.chain(restored).collect()
    }

    /// The addresses that have fallen back, and those that have returned to UDP.
    fn changes(&mut self, stats: &TransportStats) -> (Vec<SocketAddr>, Vec<SocketAddr>) {
        let current: BTreeSet<_> = stats.fallback_peers.iter().copied().collect();
        let mut restored = Vec::new();
        self.on_tcp.retain(|address| {
            if current.contains(address) {
                return true;
            }
            // The transport also forgets a peer that is gone or idle, which is not a recovery.
            if !stats.recovered_peers.contains(address) {
                return false;
            }
            let is_deferred = restored.len() >= MAX_LINES_PER_POLL;
            if !is_deferred {
                restored.push(*address);
            }
            is_deferred
        });
        let fallen = current.difference(&self.on_tcp).copied();
        let fallen: Vec<_> = fallen.take(MAX_LINES_PER_POLL - restored.len()).collect();
        self.on_tcp.extend(&fallen);
        (fallen, restored)
    }
}

fn describe(line: Line, Peer { address, member }: Peer, what: &str) -> Line {
    let line = match member {
        Some((id, name)) => line.about(id, name.to_string()),
        None => line,
    };
    line.with("address", address.to_string())
        .with_details(format!("{address} {what}"))
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// The numbers of fallbacks and recoveries that are logged, given the peers' ports.
    fn poll(log: &mut FallbackLog, on_tcp: Range<u16>, recovered: Range<u16>) -> (usize, usize) {
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let mut stats = TransportStats::default();
        stats.fallback_peers = on_tcp.map(address).collect();
        stats.recovered_peers = recovered.map(address).collect();
        let (fallen, restored) = log.changes(&stats);
        (fallen.len(), restored.len())
    }

    #[test]
    fn a_peer_that_disappears_is_not_logged_as_restored() {
        let mut log = FallbackLog::default();
        assert_eq!(poll(&mut log, 1..4, 0..0), (3, 0));
        assert_eq!(poll(&mut log, 1..4, 0..0), (0, 0));
        assert_eq!(poll(&mut log, 1..2, 2..3), (0, 1));
        assert_eq!(poll(&mut log, 1..2, 2..3), (0, 0));
        assert_eq!(poll(&mut log, 1..4, 0..0), (2, 0));
    }

    #[test]
    fn a_burst_of_changes_is_spread_over_several_polls() {
        let mut log = FallbackLog::default();
        assert_eq!(poll(&mut log, 0..40, 0..0), (32, 0));
        assert_eq!(poll(&mut log, 0..40, 0..0), (8, 0));
        assert_eq!(poll(&mut log, 40..41, 0..40), (0, 32));
        assert_eq!(poll(&mut log, 40..41, 0..40), (1, 8));
    }
}
