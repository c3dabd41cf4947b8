//! How long an erased value is kept as a tombstone (rule M14b).
//!
//! Every replica that holds the value erases it by itself, so its tombstone serves only members that
//! are away. It spares them the list of live versions, and it hides their older concurrent values.

use core::time::Duration;

use crate::base::time::Instant;
use crate::context::{Env, Members};
use crate::model::membership::{MemberState, Record};

/// The time in which a write reaches every member, or a member that it misses is marked down.
const MIN_GRACE_INTERVALS: u32 = 60;

/// The longest grace period. A member that has been away for longer may never return.
const MAX_GRACE: Duration = Duration::from_hours(1);

/// The time that a member may take to catch up after its return.
const RETURN_INTERVALS: u32 = 300;

/// The grace period of erased values.
#[derive(Debug, Default)]
pub(crate) struct ExpiryGrace {
    /// The last round in which a member was away.
    last_absence: Option<Instant>,
    /// The size of the cluster before this node's restart, until it knows as many members again.
    stored_members: usize,
    current: Option<Duration>,
}

impl ExpiryGrace {
    #[cfg(feature = "store")]
    pub(super) const fn restore(&mut self, members: usize) {
        self.stored_members = members;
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
        if members.table.len() >= self.stored_members || uptime >= MAX_GRACE {
            self.stored_members = 0;
        }
        // Nodes that restart together have no record of the members that they cannot reach.
        if self.stored_members > 0 || is_any_away(env, members) {
            self.last_absence = Some(env.now);
        }
        self.last_absence
            .take_if(|at| env.now - *at > env.intervals(RETURN_INTERVALS));
        self.current = Some(match self.last_absence {
            Some(_) => MAX_GRACE,
            None => env.intervals(MIN_GRACE_INTERVALS).min(MAX_GRACE),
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
