//! What a leaving node with unconfirmed data waits for (rule N5b), as a pure function.
//!
//! A member that is down has either died or is running behind a partition, and no node can tell
//! which. The rule presumes it dead unless this node is the likelier one to be cut off.
//! `leave_timeout` ends every wait.

#[cfg(test)]
mod model;

use crate::model::membership::loss::{Census, Side};

/// What a leaving node knows about the members that could take its data.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaveFacts {
    /// A member is live and has not begun to leave.
    pub(crate) has_staying: bool,
    /// This node has just answered a process that its table does not show as live yet.
    pub(crate) has_arriving: bool,
    /// This node has not found its cluster, and is still looking for it.
    pub(crate) seeks_cluster: bool,
    /// Other members are leaving too, and what they know has had no time to arrive.
    pub(crate) may_lack_members: bool,
    pub(crate) loss: Option<LossFacts>,
}

/// The members that were marked down last.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LossFacts {
    pub(crate) age: LossAge,
    pub(crate) census: Census,
    /// One of the lost members was last seen with all of the data.
    pub(crate) has_copy: bool,
}

/// When members were marked down, relative to the start of the leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum LossAge {
    DuringLeave,
    Recent,
    Old,
}

/// What a hand-over waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaveWait {
    /// The confirmation of a member that stays.
    Confirmation,
    /// The log of a process that is joining, and may be synced already.
    Arrival,
    /// A response from a seed.
    Seeds,
    /// The end of what may be a partition.
    Reconnection,
    /// The tables of other leaving members, which may list one that stays.
    MemberTables,
}

/// What a node with unconfirmed data waits for. `None` if no member can take the data.
pub(crate) fn leave_wait(facts: LeaveFacts) -> Option<LeaveWait> {
    if facts.has_staying {
        Some(LeaveWait::Confirmation)
    } else if facts.has_arriving {
        Some(LeaveWait::Arrival)
    } else if facts.seeks_cluster {
        Some(LeaveWait::Seeds)
    } else if (facts.loss).is_some_and(|loss| !loss.has_copy && awaits_lost(loss)) {
        Some(LeaveWait::Reconnection)
    } else if facts.may_lack_members {
        Some(LeaveWait::MemberTables)
    } else {
        None
    }
}

fn awaits_lost(loss: LossFacts) -> bool {
    match loss.age {
        // These members were expected to take the data when the leave was ordered.
        LossAge::DuringLeave => true,
        LossAge::Recent => loss.census.may_be_cut_off(),
        // One broken link is likelier than the death of all other members at once.
        LossAge::Old => loss.census.side() == Side::Alone && loss.census.lost > 1,
    }
}
