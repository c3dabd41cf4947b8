//! Lets watches visit only the members that have changed.

use alloc::vec::Vec;

use super::machine::Node;
use crate::base::identity::NodeId;

/// Changes whenever the status, address or attributes of any member may have changed.
#[derive(Debug, Default, PartialEq, Eq)]
#[cfg_attr(
    not(feature = "unstable-hosting"),
    allow(unreachable_pub, reason = "exported by `hosting`")
)]
pub struct MembersRevision {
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

    /// The members that may have changed from an earlier revision to the current one, possibly with
    /// duplicates. `None` if there are too many to know.
    pub(crate) fn members_between(
        &self,
        earlier: &MembersRevision,
        current: &MembersRevision,
    ) -> Option<Vec<NodeId>> {
        let mut ids: Vec<NodeId> = self.members.table.changed_since(earlier.table)?.collect();
        if earlier.suspects != current.suspects {
            ids.extend(earlier.suspects.iter().chain(&current.suspects));
        }
        Some(ids)
    }
}
