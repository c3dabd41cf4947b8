//! Decides when a joining node may come up (rule N3c).
//!
//! A node that has restarted without its data cannot distinguish a first start from a restart
//! beside a running cluster, and neither can the other such nodes that it meets.
//!
//! # Invariants
//!
//! - Unless it is exempt, a node comes up only beside a member that is up, or after it has waited
//!   for one. So a member that is up stands for a cluster that has been found or started.
//! - The wait counts only time in which the node runs and could start a cluster.

use core::time::Duration;

use super::arrivals::Arrivals;
use crate::base::identity::NodeId;
use crate::base::time::Instant;
use crate::context::{Env, Members};
use crate::model::member_log::attribute::Declared;

/// Intervals in which the members of a running cluster miss a seed, look it up and call it.
const CALL_INTERVALS: f64 = 3.0;

/// The end of a wait for a running cluster that begins now. It outlasts a tolerated pause of the
/// members.
pub(super) fn end_of_wait(env: &Env) -> Instant {
    let intervals = CALL_INTERVALS + env.config.acceptable_pause;
    env.now + env.config.interval.mul_f64(intervals)
}

/// What a joining node knows about the cluster that it looks for.
#[derive(Debug, Default)]
pub(super) struct Search {
    /// Whether it may start a cluster without waiting.
    is_exempt: bool,
    /// Whether it has learned of a member that is up, or has that member's map.
    has_found_cluster: bool,
    /// When it may start a cluster. `None` while it could not.
    ends_at: Option<Instant>,
    /// The processes that have sent a message, and may turn out to be up.
    pub(super) callers: Arrivals,
}

impl Search {
    /// Whether the node may come up now, provided that it has a peer or needs none.
    pub(super) fn is_over(&self, env: &Env) -> bool {
        !self.is_needed(env) || self.ends_at.is_some_and(|at| at <= env.now)
    }

    /// Whether the node has neither found a cluster, nor is exempt from looking for one.
    pub(super) const fn is_needed(&self, env: &Env) -> bool {
        !(self.is_exempt || self.has_found_cluster || env.config.bootstrap)
    }

    pub(super) const fn has_found_cluster(&self) -> bool {
        self.has_found_cluster
    }

    /// The end of the wait, if it has begun.
    pub(super) const fn ends_at(&self) -> Option<Instant> {
        self.ends_at
    }

    pub(super) const fn exempt(&mut self) {
        self.is_exempt = true;
    }

    pub(super) const fn on_cluster_found(&mut self) {
        self.has_found_cluster = true;
    }

    pub(super) fn begin(&mut self, env: &Env) {
        self.ends_at = Some(end_of_wait(env));
    }

    /// Gives the wait up, because the node is alone and may not start a cluster alone.
    pub(super) const fn abandon(&mut self) {
        self.ends_at = None;
        self.has_found_cluster = false;
    }

    /// Extends the wait by a time in which the node has read no calls.
    pub(super) fn on_pause(&mut self, gap: Duration) {
        self.ends_at = self.ends_at.map(|at| at + gap);
    }
}

/// Whether a member's log shows that a cluster has been started.
#[cfg_attr(
    not(feature = "map"),
    expect(unused_variables, reason = "no map to compare")
)]
pub(super) fn stands_for_cluster(env: &Env, members: &Members, id: NodeId) -> bool {
    let table = &members.table;
    // A member without a map can be up although no node has waited for the holders of one.
    #[cfg(feature = "map")]
    if table.is_without_map(id) && !table.is_without_map(env.own_id) {
        return false;
    }
    table
        .get(id)
        .is_some_and(|it| it.declared() == Declared::Up)
}
