//! Finds a time that the wall clocks of a majority of the members have passed (rule M4a).
//!
//! The node picks a target time and counts the members that advertise a later clock. A correct
//! clock never goes back, so the count can span as many rounds as a large cluster needs.

use alloc::collections::BTreeSet;

use crate::base::identity::NodeId;
use crate::base::time::UnixTime;
use crate::context::{Env, Members};
use crate::model::membership::MemberState;
use crate::model::membership::loss::Census;

/// Collects confirmations of one target time after another.
#[derive(Debug, Default)]
pub(crate) struct ClockQuorum {
    /// `None` while no confirmation is needed.
    target: Option<UnixTime>,
    /// The peers whose clocks have passed `target`.
    passed: BTreeSet<NodeId>,
    confirmed: Option<UnixTime>,
}

impl ClockQuorum {
    /// The latest time that a majority has passed.
    pub(crate) const fn confirmed(&self) -> Option<UnixTime> {
        self.confirmed
    }

    /// Discards the confirmed time. The count for the next one continues.
    pub(crate) const fn revoke(&mut self) {
        self.confirmed = None;
    }

    pub(crate) fn on_peer_clock(
        &mut self,
        env: &Env,
        members: &Members,
        peer: NodeId,
        wall: UnixTime,
    ) {
        if self.target.is_some_and(|target| wall >= target) && is_member(env, members, peer) {
            self.passed.insert(peer);
        }
    }

    /// Confirms the target once most of `voters` clocks, the local one included, have passed it.
    /// `now` is the local time, which becomes the next target.
    pub(crate) fn on_round(&mut self, env: &Env, members: &Members, now: UnixTime, voters: usize) {
        // A time in the future came from a clock that has been set back since.
        self.confirmed = self.confirmed.map(|time| time.min(now));
        let target = self.target.map_or(now, |target| target.min(now));
        self.target = Some(target);
        let is_majority =
            |peers: usize| !Census::among(peers.saturating_add(1), voters).may_be_cut_off();
        if is_majority(self.passed.len()) {
            self.passed.retain(|peer| is_member(env, members, *peer));
        }
        if is_majority(self.passed.len()) {
            (self.confirmed, self.target) = (Some(target), Some(now));
            self.passed.clear();
        }
    }
}

fn is_member(env: &Env, members: &Members, id: NodeId) -> bool {
    let state = members.table.state(id);
    id != env.own_id && matches!(state, Some(MemberState::Live | MemberState::Down))
}
