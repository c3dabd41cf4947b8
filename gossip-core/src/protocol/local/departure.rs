//! The stages and deadlines of a graceful leave, and the decision when its hand-over ends (rules
//! N5 to N5c).

use crate::api::hand_over::{HandOver, Unconfirmed};
use crate::base::identity::NodeId;
use crate::base::time::Instant;
#[cfg(any(feature = "queries", feature = "messages"))]
use crate::base::time::part;
use crate::context::{Env, Members};
use crate::model::membership::{MemberState, Record};

/// How far a leave has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaveStage {
    /// Open queries are being answered. The node still declares `Up`, because a requester stops
    /// waiting for a member that is leaving.
    Answering,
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
    Awaited,
    /// There is no member to take it.
    NoPeer,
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
    pub(super) began: Instant,
    /// Whether the node had joined its cluster, or was entitled to start one.
    pub(super) knows_cluster: bool,
    /// Until when a node that was still joining waits for its seeds.
    pub(super) joins_until: Instant,
    /// Whether an answer was still unsent when the node declared `Leaving`.
    pub(crate) has_unsent_answers: bool,
}

impl Departure {
    /// Whether the node still waits for answers and direct messages. They get half of the timeout,
    /// because they may depend on an application that never responds.
    #[cfg(any(feature = "queries", feature = "messages"))]
    pub(crate) fn waits_for_applications(&self, env: &Env) -> bool {
        env.now.saturating_since(self.began) < part(env.config.leave_timeout, 2)
    }

    /// Decides whether unconfirmed data is worth waiting for (rule N5b). O(members).
    pub(crate) fn progress(&self, env: &Env, members: &Members, holding: Holding<'_>) -> Progress {
        let (mut is_alone, mut has_down, mut has_copy) = (true, false, false);
        for record in members.table.iter().filter(|it| it.id() != env.own_id) {
            is_alone = false;
            if !(holding.accepts)(record) {
                continue;
            }
            if record.is_staying() {
                return Progress::Awaited;
            }
            if record.state() == MemberState::Down {
                has_down = true;
                has_copy |= holding.copies.contains(&record.id());
            }
        }
        let awaits_seeds =
            is_alone && !self.knows_cluster && (holding.is_new || env.now < self.joins_until);
        if awaits_seeds || (has_down && !has_copy) {
            Progress::Awaited
        } else {
            Progress::NoPeer
        }
    }

    /// The outcome of the hand-over, or `None` if it has to go on.
    pub(crate) fn outcome(
        &self,
        env: &Env,
        map: Progress,
        broadcasts: Progress,
    ) -> Option<HandOver> {
        let unconfirmed = Unconfirmed {
            map: map == Progress::Awaited,
            broadcasts: broadcasts == Progress::Awaited,
            answers: self.has_unsent_answers,
        };
        let has_time = env.now.saturating_since(self.began) < env.config.leave_timeout;
        if has_time && (unconfirmed.map || unconfirmed.broadcasts) {
            None
        } else if unconfirmed != Unconfirmed::default() {
            Some(HandOver::Incomplete(unconfirmed))
        } else if map == Progress::NoPeer || broadcasts == Progress::NoPeer {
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
#[cfg(any(feature = "map", feature = "broadcast-channel"))]
pub(crate) fn sample_staying(
    env: &Env,
    members: &Members,
    effects: &mut crate::context::Effects,
    count: usize,
    is_eligible: impl Fn(&Record) -> bool,
) -> smallvec::SmallVec<[NodeId; 16]> {
    let (table, own) = (&members.table, env.own_id);
    let eligible = table.iter().filter(|it| it.is_staying() && is_eligible(it));
    let ids = eligible.map(Record::id);
    let ids: alloc::vec::Vec<_> =
        (ids.filter(|id| *id != own && table.reaches(own, *id))).collect();
    crate::model::membership::peers::sample(&ids, own, count, &mut effects.rng)
}
