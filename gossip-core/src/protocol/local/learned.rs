//! Whether this node has learned which members its cluster has (rule U1a).

use alloc::vec::Vec;

use super::machine::{Learning, Local};
use super::readiness::Tracker;
use super::standing::Standing;
#[cfg(feature = "store")]
use crate::base::hlc::Stamp;
use crate::base::identity::NodeId;
use crate::context::{Env, Members};

/// Intervals for which a restored node waits for stored members that its peers do not know either.
/// They may be gone for good.
#[cfg(feature = "store")]
const STORED_MEMBER_WAIT_INTERVALS: u32 = 30;

impl Learning {
    /// Whether nothing suggests that the cluster has members that this node does not know.
    fn knows_all_members(&mut self, env: &Env, members: &Members, seeds: &Tracker) -> bool {
        let is_known = |id: &mut NodeId| members.table.get(*id).is_some();
        while self.stored_members.pop_if(is_known).is_some() {}
        if self.has_peer_table || env.config.bootstrap {
            let is_overdue = self.stored_members_deadline.is_some_and(|at| at <= env.now);
            return self.stored_members.is_empty()
                || is_overdue && self.unclassified_since.is_none();
        }
        self.stored_members_deadline.is_none() && seeds.is_own_only_seed(env)
    }
}

#[cfg(feature = "store")]
impl Learning {
    pub(super) const fn has_unclassified(&self) -> bool {
        self.unclassified_since.is_some()
    }

    /// Once the wait for the stored members of an earlier release is over, returns those that must
    /// count as outdated (rule U1c).
    pub(super) fn take_unclassified(
        &mut self,
        env: &Env,
        members: &Members,
    ) -> Option<Vec<NodeId>> {
        let is_overdue = self.stored_members_deadline.is_some_and(|at| at <= env.now);
        let has_table = self.has_peer_table || env.config.bootstrap;
        let is_over = self.stored_members.is_empty() || is_overdue && has_table;
        let stopped = self.unclassified_since.take_if(|_| is_over)?;
        // A peer that kept running knows every member that was not removed.
        let kept_running = members.table.iter().any(|record| {
            record.id() != env.own_id
                && record.heard().is_some()
                && record.log().generation().stamp() < stopped
        });
        let ids = self.stored_members.iter().copied();
        Some(
            ids.filter(|id| !kept_running && members.table.get(*id).is_none())
                .collect(),
        )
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

    /// Whether this node has never known all members that a peer knows, and may not start a cluster.
    #[cfg(feature = "map")]
    pub(crate) fn awaits_table(&self, env: &Env) -> bool {
        !self.learning.has_peer_table && !self.readiness.may_start_cluster(env)
    }

    /// Records that this node knows all members that a peer knows.
    pub(super) const fn on_peer_table(&mut self) {
        self.learning.has_peer_table = true;
    }

    /// Records the other members that a store lists. `unclassified_since` is its last stamp, if any
    /// of them may be outdated without being listed as such.
    #[cfg(feature = "store")]
    pub(crate) fn set_stored_members(
        &mut self,
        env: &Env,
        ids: Vec<NodeId>,
        unclassified_since: Option<Stamp>,
    ) {
        self.learning.unclassified_since = unclassified_since.filter(|_| !ids.is_empty());
        let deadline = env.in_intervals(STORED_MEMBER_WAIT_INTERVALS);
        self.learning.stored_members_deadline = (!ids.is_empty()).then_some(deadline);
        self.learning.stored_members = ids;
    }
}
