//! This node itself: how far it has come, what it says of itself, and other nodes of its name.
//!
//! [`Local`] is the machine. It owns the standing of the node, its open name conflict, its broadcasts
//! and the attributes that the application watches. What the node says of itself stands in its own log,
//! in the table, like the logs of all others. This machine decides what is written there. But the node writes what follows
//! from its identity and its configuration, and failure detection writes the votes.
//!
//! | part | what it does |
//! |---|---|
//! | [`lifecycle`] | joins, leaves, refutes votes, raises the generation |
//! | [`readiness`] | decides whether the node is ready to serve |
//! | [`name_conflict`] | settles which of two live nodes keeps a name |
//! | [`attributes`] | writes what the application sets |
//! | [`broadcast`] | writes events of the application, and tells those of others |
//! | [`agreement`] | compares what the members show of an attribute |
//! | [`settings`] | publishes and compares the digests of the settings |
//!
//! # Invariants
//!
//! - The standing only moves forward: joining, up, leaving, left. A node may skip some of these.
//! - A node that has left is silent: none of its timers is set.
//! - The own generation only grows.

pub(crate) mod agreement;
pub(crate) mod attributes;
pub(crate) mod broadcast;
mod lifecycle;
mod name_conflict;
pub(crate) mod readiness;
pub(crate) mod settings;
#[cfg(test)]
mod tests;

use crate::command::Key;
use crate::context::Context;
use crate::state::attribute::Declared;
use crate::time::UnixTime;
use agreement::Watches;
use broadcast::Broadcasts;
use lifecycle::Joining;
pub(crate) use lifecycle::{Farewell, raise_generation, request_new_generation};
pub(crate) use name_conflict::NameClaim;
use name_conflict::NameConflict;

/// How far this node itself has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
pub enum Standing {
    /// The node learns the table from its seeds. It has not announced itself yet.
    Joining,
    /// The node has announced itself.
    Up,
    /// The node announces its departure.
    Leaving,
    /// The node is silent: it has left, or has lost its name to another node.
    Left,
}

/// What a node knows of itself beyond its log. See the [module](self).
#[derive(Debug)]
pub(crate) struct Local {
    standing: Standing,
    joining: Joining,
    readiness: readiness::Tracker,
    /// When this node announced itself, by the clocks of the members that it knew.
    up_since: UnixTime,
    /// How often the departure has been announced.
    farewells: u8,
    /// The other node of this name that has been asked who is older, while the conflict is open.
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

    /// How far this node has come.
    pub(crate) const fn standing(&self) -> Standing {
        self.standing
    }

    /// Whether this node is silent for good.
    pub(crate) fn has_left(&self) -> bool {
        self.standing == Standing::Left
    }

    /// The own status as peers are told it.
    const fn declared(&self) -> Declared {
        match self.standing {
            Standing::Joining => Declared::Joining,
            Standing::Up => Declared::Up,
            // It has said goodbye once, and does not take that back.
            Standing::Leaving if self.farewells > 0 => Declared::Left,
            Standing::Leaving => Declared::Leaving,
            Standing::Left => Declared::Left,
        }
    }

    /// Ends the broadcasts of this node that have expired, and corrects those that only seem so.
    pub(crate) fn end_broadcasts(&mut self, context: &mut Context) {
        debug_assert!(!self.has_left());
        self.broadcasts.end(context);
        self.broadcasts.correct(context);
        self.broadcasts.review_undecided(context);
    }

    /// Whether all live members show the same of an attribute, as far as this node may say so. `None` unless
    /// the attribute is watched. O(1).
    pub(crate) fn is_agreed(&self, key: &Key) -> Option<bool> {
        Some(self.watches.is_agreed(key)? && self.standing == Standing::Up)
    }

    /// Brings the watched attributes up to date with the table, and tells the application what has
    /// changed. A node that has not joined or is leaving tells nothing.
    pub(crate) fn review_agreements(&mut self, context: &mut Context) {
        debug_assert!(!self.has_left());
        self.watches.review(context, self.standing);
    }
}
