//! The local node: its lifecycle, its published state and conflicts over its name.
//!
//! [`Local`] owns the node's lifecycle state, any open name conflict, its broadcasts and the
//! watched attributes. The node's published state is its log in the table, like any other member's.
//! This component decides what is written there, except that `Node` writes the identity and
//! configuration, and failure detection writes the votes.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`lifecycle`] | joins, leaves, refutes votes, raises the generation |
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
//! - The generation only grows, except when a skewed clock is corrected (C4).

pub(crate) mod agreement;
pub(crate) mod attributes;
pub(crate) mod broadcast;
mod lifecycle;
mod name_conflict;
pub(crate) mod readiness;
pub(crate) mod settings;
#[cfg(test)]
mod tests;

use crate::base::key_value::Key;
use crate::base::time::UnixTime;
use crate::context::{Effects, Env, Members};
use crate::model::member_log::attribute::Declared;
use crate::protocol::clock_skew::ClockSkew;
use agreement::Watches;
use broadcast::Broadcasts;
use lifecycle::Joining;
pub(crate) use lifecycle::{LeaveStep, raise_generation, request_new_generation};
pub(crate) use name_conflict::NameClaim;
use name_conflict::NameConflict;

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

/// The local node's state beyond its log. See the [module](self).
#[derive(Debug)]
pub(crate) struct Local {
    standing: Standing,
    joining: Joining,
    readiness: readiness::Tracker,
    /// When this node came up, by the clocks of the members that it knew.
    up_since: UnixTime,
    /// How many times `Left` has been pushed.
    farewells: u8,
    /// The open conflict with another node of this name, if any.
    conflict: Option<NameConflict>,
    pub(crate) broadcasts: Broadcasts,
    pub(crate) watches: Watches,
}

impl Local {
    pub(crate) fn new() -> Self {
        Self {
            standing: Standing::Joining,
            joining: Joining::default(),
            readiness: readiness::Tracker::default(),
            up_since: UnixTime::from_millis(0),
            farewells: 0,
            conflict: None,
            broadcasts: Broadcasts::default(),
            watches: Watches::default(),
        }
    }

    /// This node's lifecycle state.
    pub(crate) const fn standing(&self) -> Standing {
        self.standing
    }

    /// Whether this node has stopped permanently.
    pub(crate) fn has_left(&self) -> bool {
        self.standing == Standing::Left
    }

    /// The status that this node publishes.
    const fn declared(&self) -> Declared {
        match self.standing {
            Standing::Joining => Declared::Joining,
            Standing::Up => Declared::Up,
            // Once `Left` is published, it must not revert to `Leaving`.
            Standing::Leaving if self.farewells > 0 => Declared::Left,
            Standing::Leaving => Declared::Leaving,
            Standing::Left => Declared::Left,
        }
    }

    /// Expires this node's broadcasts, and corrects for clock skew in their expiry.
    pub(crate) fn end_broadcasts(
        &mut self,
        env: &Env,
        members: &mut Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
    ) {
        debug_assert!(!self.has_left());
        self.broadcasts.end(env, members, effects);
        self.broadcasts.correct(env, members, clocks, effects);
        self.broadcasts
            .review_undecided(env, members, clocks, effects);
    }

    /// Whether this node is up and all live members agree on an attribute. `None` unless the
    /// attribute is watched. O(1).
    pub(crate) fn is_agreed(&self, key: &Key) -> Option<bool> {
        Some(self.watches.is_agreed(key)? && self.standing == Standing::Up)
    }

    /// Updates the watched attributes and, if this node is up, emits the resulting events.
    pub(crate) fn review_agreements(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
    ) {
        debug_assert!(!self.has_left());
        self.watches.review(env, members, effects, self.standing);
    }
}
