//! The lifecycle states.

/// The lifecycle state of the local node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
pub enum Standing {
    /// The node is learning the member table from its seeds, and has not declared itself up yet.
    Joining,
    /// The node has joined the cluster.
    Up,
    /// The node is announcing its departure.
    Leaving,
    /// The node has stopped: it has left, or has lost its name to another node.
    Left,
}
