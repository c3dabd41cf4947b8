//! The stages and deadlines of a graceful leave, and the facts that end its hand-over (rules
//! N5 to N5c).

use super::arrivals::Arrivals;
use super::leave_rule::{LeaveFacts, LeaveWait, LossAge, LossFacts, leave_wait};
use crate::api::hand_over::{HandOver, Unconfirmed};
use crate::base::identity::NodeId;
use crate::base::time::Instant;
use crate::base::time::part;
use crate::context::{Env, Members};
use crate::model::membership::loss::MemberLoss;
use crate::model::membership::{MemberState, Record};

/// Intervals for which a loss of members is recent. Members that are marked down within this time
/// count as lost together.
const RECENT_LOSS_INTERVALS: u32 = 60;

/// How far a leave has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaveStage {
    /// The application finishes the work that it has, and may still issue commands. The node takes
    /// no new work.
    Draining,
    /// The node declares `Leaving`, and waits for members to confirm its data.
    HandingOver,
    /// The hand-over has ended, and the node pushes `Left`.
    Ended(HandOver),
}

/// The state of one kind of data that a leaving node hands over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// There is none, or members that stay have it.
    Confirmed,
    /// A member may still confirm it.
    Awaited(LeaveWait),
    /// There is no member to take it.
    NoPeer,
}

impl Progress {
    /// Whether a member that lacks the data may be running, so that giving up is a failure.
    pub(crate) fn is_owed(self) -> bool {
        matches!(self, Self::Awaited(wait) if wait != LeaveWait::MemberTables)
    }
}

/// What is known about the copies of unconfirmed data.
#[derive(Clone, Copy)]
pub(crate) struct Holding<'a> {
    /// Whether this process wrote any of it, rather than restoring it from a store.
    pub(crate) is_new: bool,
    /// Whether a member is able to take it.
    pub(crate) accepts: fn(&Record) -> bool,
    /// The members that were last seen with all of it.
    pub(crate) copies: &'a [NodeId],
}

/// A leave in progress.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Departure {
    pub(crate) stage: LeaveStage,
    pub(crate) began: Instant,
    /// Whether the node had joined its cluster, or was entitled to start one.
    pub(crate) knows_cluster: bool,
    /// Until when a node that was still joining waits for its seeds.
    pub(super) joins_until: Instant,
    /// Until when even a node that has started a cluster waits for them, if it has new data.
    pub(super) expects_seeds_until: Option<Instant>,
    /// Until when it waits likewise for the call of a running cluster (rule N3c).
    pub(crate) expects_call_until: Option<Instant>,
    /// Whether an answer was still unsent when the node declared `Leaving`.
    pub(crate) has_unsent_answers: bool,
    /// Whether the application had work at the previous step.
    pub(super) had_work: bool,
}

impl Departure {
    /// Whether the node still waits for answers and direct messages. They get half of the timeout,
    /// because they may depend on an application that never responds.
    pub(crate) fn waits_for_applications(&self, env: &Env) -> bool {
        env.now - self.began < part(env.config.leave_timeout, 2)
    }

    /// Whether the node has not found its cluster, and its seeds may still answer.
    pub(crate) fn awaits_seeds(&self, env: &Env) -> bool {
        let limit = self.began + env.config.leave_timeout;
        (!self.knows_cluster && env.now < self.joins_until)
            || [self.expects_seeds_until, self.expects_call_until]
                .into_iter()
                .flatten()
                .any(|at| env.now < at.min(limit))
    }

    /// Decides whether draining goes on (rule N5c). It outlasts the work by one step, in which the
    /// application can handle the last message that it has taken.
    pub(crate) fn keeps_draining(&mut self, env: &Env, has_work: bool) -> bool {
        let had_work = core::mem::replace(&mut self.had_work, has_work);
        (has_work || had_work) && self.waits_for_applications(env)
    }

    /// Decides whether unconfirmed data is worth waiting for (rule N5b). O(members).
    pub(crate) fn progress(
        &self,
        env: &Env,
        members: &Members,
        arrivals: &Arrivals,
        holding: Holding<'_>,
    ) -> Progress {
        let others = || members.table.iter().filter(|it| it.id() != env.own_id);
        let able = || others().filter(|it| (holding.accepts)(it));
        let recent = env.intervals(RECENT_LOSS_INTERVALS);
        let loss = MemberLoss::latest(able, recent).map(|loss| LossFacts {
            age: match loss.at {
                at if at > self.began => LossAge::DuringLeave,
                at if self.began - at < recent => LossAge::Recent,
                _ => LossAge::Old,
            },
            census: loss.census,
            has_copy: able().any(|it| loss.includes(it) && holding.copies.contains(&it.id())),
        });
        let leaves_too = |record: &Record| match record.state() {
            MemberState::Live => !record.is_staying(),
            MemberState::Left => record.since() > self.began,
            MemberState::Down | MemberState::Removed => false,
        };
        let facts = LeaveFacts {
            has_staying: able().any(Record::is_staying),
            has_arriving: arrivals.is_pending(env, members),
            seeks_cluster: others().next().is_none()
                && match holding.is_new {
                    true => !self.knows_cluster || self.awaits_seeds(env),
                    false => !self.knows_cluster && env.now < self.joins_until,
                },
            may_lack_members: env.now - self.began < env.config.interval
                && others().any(leaves_too),
            loss,
        };
        leave_wait(facts).map_or(Progress::NoPeer, Progress::Awaited)
    }

    /// The outcome of the hand-over, or `None` if it has to go on.
    pub(crate) fn outcome(
        &self,
        env: &Env,
        map: Progress,
        broadcasts: Progress,
    ) -> Option<HandOver> {
        let unconfirmed = Unconfirmed {
            map: map.is_owed(),
            broadcasts: broadcasts.is_owed(),
            answers: self.has_unsent_answers,
        };
        let has_time = env.now - self.began < env.config.leave_timeout;
        let is_awaited = |progress| matches!(progress, Progress::Awaited(_));
        if has_time && (is_awaited(map) || is_awaited(broadcasts)) {
            None
        } else if unconfirmed != Unconfirmed::default() {
            Some(HandOver::Incomplete(unconfirmed))
        } else if map != Progress::Confirmed || broadcasts != Progress::Confirmed {
            Some(HandOver::NoPeer)
        } else {
            Some(HandOver::Complete)
        }
    }
}

/// The number of members that are asked for a confirmation at once, so that one lost datagram or
/// slow member costs no time.
#[cfg(any(feature = "map", feature = "broadcast-channel"))]
pub(crate) const PEERS_PER_REQUEST: usize = 3;

/// Samples the eligible members that stay and that this node may contact. O(members).
///
/// A bridge fills the sample with members to which it has no route, because no firewall need be in
/// the way.
#[cfg(any(feature = "map", feature = "broadcast-channel"))]
pub(crate) fn sample_staying(
    env: &Env,
    members: &Members,
    effects: &mut crate::context::Effects,
    audience: crate::model::membership::Audience,
    count: usize,
    is_eligible: impl Fn(&Record) -> bool,
) -> smallvec::SmallVec<NodeId, 16> {
    use crate::model::membership::peers::sample;
    use alloc::vec::Vec;

    let (table, own) = (&members.table, env.own_id);
    let overlay = table.overlay(audience);
    let eligible = table.iter().filter(|it| it.is_staying() && is_eligible(it));
    let (routed, others): (Vec<_>, Vec<_>) =
        (eligible.map(Record::id)).partition(|id| overlay.reaches(own, *id));
    let mut chosen = sample(&routed, own, count, &mut effects.rng);
    if overlay.may_cross(own) {
        let missing = count.saturating_sub(chosen.len());
        chosen.extend(sample(&others, own, missing, &mut effects.rng));
    }
    chosen
}
