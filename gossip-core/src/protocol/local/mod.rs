//! The local node: its lifecycle, its published state and conflicts over its name.
//!
//! [`Local`] owns the node's lifecycle state, any open name conflict, its broadcasts and the
//! watched attributes. The node's published state is its log in the table, like any other member's.
//! This component decides what is written there, except that `Node` writes the identity and
//! configuration, and failure detection writes the votes.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`machine`], [`standing`] | the state |
//! | [`lifecycle`] | joins, leaves, refutes votes, raises the generation |
//! | [`start_rule`] | decides when a joining node may start a cluster |
//! | [`departure`] | tracks the stages of a leave, and collects the facts for [`leave_rule`] |
//! | [`leave_rule`] | decides what the hand-over of a leave waits for |
//! | [`arrivals`] | remembers the joining processes that the table does not show yet |
//! | [`readiness`] | decides whether the node is ready to serve |
//! | [`name_conflict`] | decides which of two live nodes keeps a name |
//! | [`attributes`] | writes the application's attributes |
//! | [`broadcast`] | writes broadcasts and delivers those of others |
//! | [`agreement`] | compares the members' values of an attribute |
//! | [`settings`] | publishes and compares the digests of the settings |
//!
//! # Invariants
//!
//! - The standing only moves forward: joining, up, leaving, left. A node may skip states.
//! - A node that has left sends nothing and has no timers.
//! - The generation only grows, except when a skewed clock is corrected (rule C4).

pub(crate) mod agreement;
mod arrivals;
pub(crate) mod attributes;
pub(crate) mod broadcast;
pub(crate) mod departure;
pub(crate) mod leave_rule;
pub(crate) mod lifecycle;
mod machine;
mod name_conflict;
pub(crate) mod readiness;
pub(crate) mod settings;
mod standing;
mod start_rule;
#[cfg(test)]
mod tests;

pub(crate) use lifecycle::{LeaveStep, raise_generation};
pub(crate) use machine::Local;
pub(crate) use name_conflict::NameClaim;
pub use standing::Standing;
