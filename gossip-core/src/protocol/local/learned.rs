//! Whether this node has learned which members its cluster has (rule U1a).

use alloc::vec::Vec;

use super::machine::Local;
use super::readiness::Tracker;
use super::standing::Standing;
use crate::base::identity::NodeId;
use crate::base::time::Instant;
use crate::context::{Env, Members};

/// Intervals for which a restored node waits for stored members that its peers do not know either.
/// They may be gone for good.
#[cfg(feature = "store")]
const STORED_MEMBER_WAIT_INTERVALS: u32 = 30;

/// The evidence that the member table is complete.
#[derive(Debug, Default)]
pub(super) struct Learning {
    /// Whether an exchange has shown that this node knows all members that a peer knows.
    has_peer_table: bool,
    /// Stored members that may be missing from the table.
    stored_members: Vec<NodeId>,
    stored_members_deadline: Option<Instant>,
}

impl Learning {
    /// Whether nothing suggests that the cluster has members that this node does not know.
    fn knows_all_members(&mut self, env: &Env, members: &Members, seeds: &Tracker) -> bool {
        let is_known = |id: &mut NodeId| members.table.get(*id).is_some();
        while self.stored_members.pop_if(is_known).is_some() {}
        if self.has_peer_table || env.config.bootstrap {
            let is_overdue = self.stored_members_deadline.is_some_and(|at| at <= env.now);
            return self.stored_members.is_empty() || is_overdue;
        }
        self.stored_members_deadline.is_none() && seeds.is_own_only_seed(env)
    }
}

impl Local {
    /// Latches whether this node has learned which members its cluster has. Readiness is not
    /// enough: the first seed becomes ready on its own after a restart.
    pub(crate) fn review_learned(&mut self, env: &Env, members: &mut Members) {
        if !members.is_learned
            && self.standing == Standing::Up
            && (self.learning).knows_all_members(env, members, &self.readiness)
        {
            members.is_learned = true;
            self.learning.stored_members = Vec::new();
        }
    }

    /// Records that this node knows all members that a peer knows.
    pub(super) const fn on_peer_table(&mut self) {
        self.learning.has_peer_table = true;
    }

    /// Records the other members that a store lists.
    #[cfg(feature = "store")]
    pub(crate) fn set_stored_members(&mut self, env: &Env, ids: Vec<NodeId>) {
        let deadline = env.in_intervals(STORED_MEMBER_WAIT_INTERVALS);
        self.learning.stored_members_deadline = (!ids.is_empty()).then_some(deadline);
        self.learning.stored_members = ids;
    }
}
