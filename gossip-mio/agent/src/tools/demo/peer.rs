//! One node of the demo, and what it knows.

use std::collections::HashSet;
use std::net::SocketAddr;

use gossip_mio::Handle;
use gossip_mio::gossip_core::{Event, Generation, Key, Node, NodeId, Status};

use super::step::{NEW_SCHEMA, WARM_UP_HEARTBEATS};
use crate::output::printable::plain_bytes;

/// A running node.
pub(super) struct Peer {
    pub(super) name: String,
    pub(super) id: NodeId,
    /// The address that it advertises.
    pub(super) address: SocketAddr,
    pub(super) handle: Handle,
    /// The members that are down according to the events handled so far. A step that waits for
    /// these leaves no verdict in the queue for a later step to misread.
    pub(super) marked_down: HashSet<NodeId>,
}

impl Peer {
    pub(super) fn on_event(&mut self, event: &Event) {
        match event {
            Event::MemberDown { id, .. } => _ = self.marked_down.insert(*id),
            Event::MemberUp { id, .. } => _ = self.marked_down.remove(id),
            _ => {}
        }
    }

    /// The value that a read of a map key returns.
    pub(super) fn value(&self, key: &Key) -> Option<String> {
        self.handle
            .map()
            .get(key)
            .map(|it| plain_bytes(it.as_bytes()))
    }

    /// The concurrent values of a map key, the latest first.
    pub(super) fn siblings(&self, key: &Key) -> Vec<String> {
        self.handle.read(|node| {
            let siblings = node.siblings(key).into_iter();
            siblings.map(|it| plain_bytes(it.value)).collect()
        })
    }

    /// Whether this node sees all `nodes` members, and no vote against any of them.
    pub(super) fn is_reunited(&self, nodes: usize) -> bool {
        let has_votes = |node: &Node| node.members().any(|it| node.votes(it.id()).count() > 0);
        self.marked_down.is_empty() && self.knows(nodes) && !self.handle.read(has_votes)
    }

    pub(super) fn status_of(&self, id: NodeId) -> Option<Status> {
        self.handle
            .read(|node| node.member(id).map(|member| member.status()))
    }

    pub(super) fn generation_of(&self, id: NodeId) -> Option<Generation> {
        self.handle
            .read(|node| node.member(id).map(|member| member.generation()))
    }

    pub(super) fn knows(&self, nodes: usize) -> bool {
        self.live_members() == nodes
    }

    /// The number of members that this node sees up or suspect, including itself.
    pub(super) fn live_members(&self) -> usize {
        self.handle.read(|node| {
            let up = |status| matches!(status, Status::Up | Status::Suspect);
            node.members().filter(|m| up(m.status())).count()
        })
    }

    /// Whether this node has received `WARM_UP_HEARTBEATS` heartbeats from each neighbour.
    pub(super) fn has_heartbeat_samples(&self) -> bool {
        self.handle.read(|node| {
            let mut heard = node.members().filter_map(|member| member.heartbeat());
            heard.all(|count| count >= WARM_UP_HEARTBEATS)
        })
    }

    /// Whether this node has the new schema and sees that all others have it.
    pub(super) fn sees_agreement(&self, key: &Key) -> bool {
        self.handle.read(|node| {
            own(node, key) == Some(NEW_SCHEMA.as_bytes()) && node.agreement(key).is_reached()
        })
    }
}

/// The node's own value of an attribute.
pub(super) fn own<'a>(node: &'a Node, key: &Key) -> Option<&'a [u8]> {
    node.member(node.id())?.attribute(key)
}
