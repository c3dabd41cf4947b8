//! The state of the local component.

use core::net::SocketAddr;

use super::agreement::Watches;
use super::arrivals::Arrivals;
use super::broadcast::Broadcasts;
use super::departure::{Departure, LeaveStage};
use super::readiness::Tracker;
use super::standing::Standing;
use super::start_rule::Search;
use crate::api::event::JoinCause;
use crate::base::identity::Generation;
use crate::base::key_value::Key;
use crate::base::time::{Instant, UnixTime};
use crate::context::{Effects, Env, Members};
use crate::model::member_log::attribute::Declared;
use crate::protocol::clock_skew::ClockSkew;

/// The local node's state beyond its log. See the [module](super).
#[derive(Debug)]
pub(crate) struct Local {
    pub(super) standing: Standing,
    pub(super) joining: Joining,
    pub(super) readiness: Tracker,
    /// When this node came up, by the clocks of the members that it knew.
    pub(super) up_since: UnixTime,
    /// The leave that was requested, if any.
    pub(super) departure: Option<Departure>,
    pub(crate) arrivals: Arrivals,
    /// How many times `Left` has been pushed.
    pub(super) leave_pushes: u8,
    /// The open conflict with another node of this name, if any.
    pub(super) conflict: Option<NameConflict>,
    /// When `ReportedDown` was last emitted, and this node's generation and frontier after that.
    pub(super) reported_down: Option<(Instant, (Generation, u64))>,
    pub(crate) broadcasts: Broadcasts,
    pub(crate) watches: Watches,
}

impl Local {
    pub(crate) fn new() -> Self {
        Self {
            standing: Standing::Joining,
            joining: Joining::default(),
            readiness: Tracker::default(),
            up_since: UnixTime::from_millis(0),
            departure: None,
            arrivals: Arrivals::default(),
            leave_pushes: 0,
            conflict: None,
            reported_down: None,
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

    /// The leave that was requested, if any.
    pub(crate) const fn departure(&self) -> Option<Departure> {
        self.departure
    }

    /// Whether this node is leaving, but its application is still finishing its work.
    pub(crate) fn is_draining(&self) -> bool {
        !self.has_left()
            && self
                .departure
                .is_some_and(|it| it.stage == LeaveStage::Draining)
    }

    /// Whether the application may write, send and query.
    pub(crate) fn accepts_commands(&self) -> bool {
        matches!(self.standing, Standing::Joining | Standing::Up) || self.is_draining()
    }

    pub(crate) const fn departure_mut(&mut self) -> Option<&mut Departure> {
        self.departure.as_mut()
    }

    /// The status that this node publishes.
    pub(super) const fn declared(&self) -> Declared {
        match self.standing {
            Standing::Joining => Declared::Joining,
            Standing::Up => Declared::Up,
            // Once `Left` is published, it must not revert to `Leaving`.
            Standing::Leaving if self.leave_pushes > 0 => Declared::Left,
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

/// The state of a join.
#[derive(Debug)]
pub(super) struct Joining {
    /// The cause to report if the join completes now.
    pub(super) cause: JoinCause,
    /// The deadline of the join.
    pub(super) latest: Instant,
    /// Whether the node is waiting for reordered parts of a response, and will then contact a seed
    /// again.
    pub(super) retries_seed: bool,
    /// The position in the rotation of seeds.
    pub(super) turn: usize,
    /// Whether the node is up but has not emitted `Joined` yet.
    pub(super) is_joined_pending: bool,
    /// Whether the join has timed out while the node was alone and could not start a cluster.
    pub(super) has_timed_out_alone: bool,
    /// Whether the application has declared the node synced, so that it needs no peer.
    pub(super) is_forced: bool,
    pub(super) search: Search,
}

impl Default for Joining {
    fn default() -> Self {
        Self {
            cause: JoinCause::NoAnswer,
            latest: Instant::ORIGIN,
            retries_seed: false,
            turn: 0,
            is_joined_pending: false,
            has_timed_out_alone: false,
            is_forced: false,
            search: Search::default(),
        }
    }
}

/// An open conflict with another node of this name.
#[derive(Clone, Copy, Debug)]
pub(super) struct NameConflict {
    pub(super) address: SocketAddr,
    /// The greatest generation in which peers hold entries under this node's id that it did not
    /// write.
    pub(super) remembered: Option<Generation>,
    /// Whether the other node has responded and that was reported.
    pub(super) reported: bool,
    /// Whether the other node claims to be older and has yet to prove its address by echoing a
    /// token.
    pub(super) is_unproven: bool,
    /// Whether the other node has proved that it is older, so that this node has stopped.
    pub(super) is_lost: bool,
}
