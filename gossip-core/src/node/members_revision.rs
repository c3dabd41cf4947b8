//! Lets watches skip an unchanged member table.

use alloc::vec::Vec;

use super::machine::Node;
use crate::base::identity::NodeId;

/// Changes whenever the status, address or attributes of any member may have changed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct MembersRevision {
    table: u32,
    /// Suspicion is local to the failure detector and leaves the table unchanged.
    suspects: Vec<NodeId>,
}

impl Node {
    /// O(ring neighbours).
    pub(crate) fn members_revision(&self) -> MembersRevision {
        MembersRevision {
            table: self.members.table.revision(),
            suspects: self.failure.suspects().collect(),
        }
    }
}
