//! The outcome of a graceful leave.

use core::fmt;

/// What became of a leaving node's data. See [`Node::hand_over`](crate::Node::hand_over).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "drain")]
pub enum HandOver {
    /// Members that stay have confirmed the node's map and broadcasts, or it had none.
    Complete,
    /// No member stays to take the node's data: it was alone or the last to leave, or all members
    /// are leaving or presumed dead. Without a store, the map ends with the cluster.
    NoPeer,
    /// [`Config::leave_timeout`](crate::Config::leave_timeout) passed first, so data may be lost.
    Incomplete(Unconfirmed),
}

/// The data that a leaving node could not hand over in time. It may have arrived all the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Unconfirmed {
    /// Writes to the shared map, by this node or by others.
    pub map: bool,
    /// Unexpired broadcasts of this node.
    pub broadcasts: bool,
    /// Answers that could not be sent, or that the handlers of calls had not given yet.
    pub answers: bool,
}

impl fmt::Display for Unconfirmed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("no member confirmed this node's")?;
        let kinds = [
            (self.map, "map writes"),
            (self.broadcasts, "broadcasts"),
            (self.answers, "query answers"),
        ];
        let mut separator = " ";
        for (_, kind) in kinds.into_iter().filter(|(is_listed, _)| *is_listed) {
            write!(f, "{separator}{kind}")?;
            separator = " and ";
        }
        f.write_str(
            " before it left, so they may be lost: check the network, or raise leave_timeout",
        )
    }
}

impl core::error::Error for Unconfirmed {}
