//! How long an erased value is kept as a tombstone (rule M14b).
//!
//! Every replica that holds the value erases it by itself, so its tombstone serves only members that
//! are away. It spares them the list of live versions, and it hides their older concurrent values.

use alloc::vec::Vec;
use core::time::Duration;

use crate::base::identity::NodeId;
use crate::base::time::{Instant, UnixTime};
use crate::context::{Env, Members};
use crate::model::membership::{MemberState, Record};

/// The time in which a write reaches every member, or a member that it misses is marked down.
const MIN_GRACE_INTERVALS: u32 = 60;

/// The longest grace period. A member that has been away for longer may never return.
const MAX_GRACE: Duration = Duration::from_hours(1);

/// The time that a member may take to catch up after its return.
const RETURN_INTERVALS: u32 = 300;

/// The time in which a node finds out who is away, after its sync or a break.
const DETECTION_INTERVALS: u32 = 30;

/// A longer time between two rounds is a break. The wall clock measures it, because tombstones also
/// age while the host sleeps.
const MAX_ROUND_GAP_INTERVALS: u32 = 3;

/// The grace period of erased values.
#[derive(Debug, Default)]
pub(crate) struct ExpiryGrace {
    /// The last round in which a member was away.
    last_absence: Option<Instant>,
    /// The members in this node's store that it has not learned of since its restart.
    unseen: Vec<NodeId>,
    /// The first and the last round in which this node has watched the members without a break.
    watched: Option<(Instant, UnixTime)>,
    current: Option<Duration>,
}

impl ExpiryGrace {
    #[cfg(feature = "store")]
    pub(crate) fn restore(&mut self, members: Vec<NodeId>) {
        self.unseen = members;
    }

    /// `None` while this node may not know who is away.
    pub(super) const fn current(&self) -> Option<Duration> {
        self.current
    }

    /// Suspends the early collection until the next [`on_round`](Self::on_round).
    pub(crate) const fn suspend(&mut self) {
        self.current = None;
    }

    /// Extends the grace period while a member is away. When that began is unknown after a restart.
    /// O(members) unless all are live.
    pub(crate) fn on_round(&mut self, env: &Env, members: &Members, uptime: Duration) {
        (self.unseen).retain(|id| uptime < MAX_GRACE && members.table.get(*id).is_none());
        // Nodes that restart together have no record of the members that they cannot reach.
        if !self.unseen.is_empty() || is_any_away(env, members) {
            self.last_absence = Some(env.now);
        }
        self.last_absence
            .take_if(|at| env.now - *at > env.intervals(RETURN_INTERVALS));
        let detection_time = env.intervals(DETECTION_INTERVALS);
        let wall = env.clock.wall(env.now);
        let max_gap = env.intervals(MAX_ROUND_GAP_INTERVALS);
        let unbroken = (self.watched).filter(|(_, last)| wall <= last.saturating_add(max_gap));
        let first = unbroken.map_or(env.now, |(first, _)| first);
        self.watched = Some((first, wall));
        let may_be_away = self.last_absence.is_some() || env.now - first < detection_time;
        self.current = Some(match may_be_away {
            true => MAX_GRACE,
            false => env.intervals(MIN_GRACE_INTERVALS).min(MAX_GRACE),
        });
    }
}

/// Whether a member with a map has gone away, and may still return.
fn is_any_away(env: &Env, members: &Members) -> bool {
    let is_away = |it: &Record| {
        it.state() != MemberState::Live && env.now - it.since() < MAX_GRACE && it.has_map()
    };
    !members.table.are_all_live() && members.table.iter().any(is_away)
}
