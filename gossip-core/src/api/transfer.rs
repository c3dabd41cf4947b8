//! The progress of incoming map transfers.

use core::time::Duration;

use crate::base::identity::NodeId;

/// A delta of the shared map that a node is receiving. See `Node::map_transfers`.
///
/// Its total size is unknown, because the sender produces it piece by piece.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Transfer {
    /// The member that sends it.
    pub from: NodeId,
    /// The size of the part that has arrived, in bytes.
    pub bytes: usize,
    /// The time since it began.
    pub elapsed: Duration,
}
