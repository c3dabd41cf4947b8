//! A snapshot of a node's member table, as plain data that a test can forge.

use core::net::SocketAddr;

use gossip_core::{Generation, Node, NodeId, Standing, Status};

/// One node's view of the cluster at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// The node.
    pub viewer: NodeId,
    /// Its lifecycle state.
    pub standing: Standing,
    /// The hash of its member table.
    pub table_hash: u128,
    /// Its count of live members.
    pub live: u64,
    /// Its members, sorted by id.
    pub members: Vec<MemberView>,
}

/// A position in a member's log: one entry of a version vector.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mark {
    /// The member's generation.
    pub generation: Generation,
    /// The highest version known.
    pub frontier: u64,
}

/// One member in a view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberView {
    /// The member's id.
    pub id: NodeId,
    /// Its address.
    pub address: SocketAddr,
    /// The known position in its log.
    pub mark: Mark,
    /// Its status.
    pub status: Status,
    /// Its attributes, in the order in which they were written.
    pub attributes: Vec<Attribute>,
    /// The unexpired broadcasts in its log, sorted by number.
    pub broadcasts: Vec<(u64, Vec<u8>)>,
}

/// One attribute: its key and its value.
pub type Attribute = (String, Vec<u8>);

impl View {
    /// Takes a snapshot of a node's view.
    #[must_use]
    pub fn of(node: &Node) -> Self {
        Self {
            viewer: node.id(),
            standing: node.standing(),
            table_hash: node.table_hash(),
            live: node.metrics().live,
            members: node
                .members()
                .map(|member| MemberView {
                    id: member.id(),
                    address: member.address(),
                    mark: Mark {
                        generation: member.generation(),
                        frontier: member.frontier(),
                    },
                    status: member.status(),
                    attributes: member
                        .attributes()
                        .map(|(key, value)| (key.to_owned(), value.to_owned()))
                        .collect(),
                    broadcasts: member
                        .logged_broadcasts()
                        .map(|broadcast| (broadcast.number, broadcast.payload.to_owned()))
                        .collect(),
                })
                .collect(),
        }
    }

    /// The member with this id.
    #[must_use]
    pub(crate) fn member(&self, id: NodeId) -> Option<&MemberView> {
        let at = self.members.binary_search_by_key(&id, |member| member.id);
        at.ok().and_then(|at| self.members.get(at))
    }
}

impl MemberView {
    /// The value of an attribute.
    #[must_use]
    pub(crate) fn attribute(&self, key: &str) -> Option<&[u8]> {
        let found = self.attributes.iter().find(|(name, _)| name == key);
        found.map(|(_, value)| value.as_slice())
    }
}

impl core::fmt::Display for Mark {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(
            f,
            "version {} of generation {}",
            self.frontier, self.generation
        )
    }
}
