//! The identity of a writer, and of one of its writes.

use crate::base::fixed;
use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, NodeId};
use crate::base::key_value::Value;
use serde::{Deserialize, Serialize};

/// A node id with a generation: the sole writer of one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Origin {
    /// The node.
    #[serde(with = "fixed")]
    pub id: NodeId,
    /// The generation.
    #[serde(with = "fixed")]
    pub generation: Generation,
}

/// The maximum number of versions in each list of an [`Event::Conflict`](crate::Event::Conflict).
/// `Node::siblings` returns all current siblings.
pub const MAX_CONFLICT_VERSIONS: usize = 16;

/// A current or former value of a key, with its writer and stamp.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Version {
    /// The node that wrote it.
    pub writer: NodeId,
    /// The time of the write, by the writer's clock.
    pub stamp: Stamp,
    /// The value, or `None` for a delete.
    pub value: Option<Value>,
}
