//! Whether a node has found its cluster through its seeds.

use std::net::SocketAddr;

use gossip_mio::gossip_core::Node;

/// Whether this node has seeds other than itself, and knows no other member.
pub(crate) fn are_silent(node: &Node, local: SocketAddr) -> bool {
    let own = node.member(node.id()).map(|own| own.address());
    let mut others = node.seeds().iter();
    node.members().nth(1).is_none() && others.any(|seed| *seed != local && Some(*seed) != own)
}
