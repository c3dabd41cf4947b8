//! Distinguishes the survivors of a remote mass failure from dead members without a vote against
//! them.
//!
//! A live member votes against the down members near it on the ring (rule F36). If the survivors
//! cannot vote against all dead members, the remaining ones stand out because they cast no such
//! votes. A node without a route has no other evidence, because a firewall silences survivors too.

use super::verdict::Evidence;
use super::votes::has_votes;
use crate::base::identity::NodeId;
use crate::base::time::UnixTime;
use crate::model::member_log::attribute::{VOTES, decode_votes};
use crate::model::membership::Record;

/// The number of votes from which a live member may be too busy to observe a further down one. It
/// observes at most 32 members, of which up to 16 are neighbours, and sets aside a slot for each
/// nearby down member, even one that it observes already.
const BUSY_VOTES: usize = 8;

impl Evidence<'_> {
    /// Whether a member may be one of the dead that the survivors cannot vote against (rule D1a).
    pub(super) fn may_be_dead_without_vote(&self, id: NodeId) -> bool {
        self.lacks_votes_around(id) && self.omits_vote(id) && self.has_unvoted_deaths(id)
    }

    /// Whether a member stays down although the reason to probe it has ended (rule D11). The votes
    /// around it lapse for a moment when the survivors remove the dead that they vote against.
    pub(super) fn outlasts_probe(&self, id: NodeId) -> bool {
        let is_old = |record: &Record| record.since() <= self.settled_before;
        self.table.is_down(id)
            && self.table.get(id).is_some_and(is_old)
            && self.lacks_votes_around(id)
            && self.has_cast_all_votes(id)
    }

    /// Whether the votes of its datacenter show that a member has outlived its observers (rule N4a).
    pub(super) fn is_survivor(&self, member: &Record) -> bool {
        let id = member.id();
        if has_votes(member) {
            !self.omits_vote(id)
        } else {
            self.lacks_votes_around(id) && !self.has_unvoted_deaths(id)
        }
    }

    /// Whether a member fails to vote against one near it that is down, or silent for this node.
    fn omits_vote(&self, id: NodeId) -> bool {
        if !self.has_cast_all_votes(id) {
            return false;
        }
        let mut lost = self.table.local_ring(id).down_nearby(id, self.neighbours);
        for observer in self.observers(id) {
            if self.finds_silent(observer) {
                lost.push(observer);
            }
        }
        lost.iter().any(|other| !self.votes_against(id, *other))
    }

    /// Whether the votes in this member's datacenter end before the dead do: next to a member with a
    /// vote against it is one without, which does not vote against it either.
    ///
    /// This depends on votes alone. Otherwise, live members that were marked down during an outage
    /// would keep each other down.
    fn has_unvoted_deaths(&self, id: NodeId) -> bool {
        let ring = self.table.local_ring(id);
        for dead in self.votes.subjects() {
            if !self.table.share_datacenter(dead, id) || !self.has_vote_from_there(dead, self.now) {
                continue;
            }
            for next in ring.around(dead, 2, ring.down()) {
                let is_unvoted = !self.has_vote_from_there(next, self.now);
                if is_unvoted && self.has_cast_all_votes(next) && !self.votes_against(next, dead) {
                    return true;
                }
            }
        }
        false
    }

    /// Whether a member has fewer than `BUSY_VOTES` votes, and has written nothing for
    /// `FIRST_VOTE_INTERVALS`.
    fn has_cast_all_votes(&self, id: NodeId) -> bool {
        let Some(record) = self.table.get(id) else {
            return false;
        };
        let log = record.log();
        let age = log.entries().last().map_or(0, |entry| entry.age);
        let start = log.generation().stamp().time().as_millis();
        let last_write = UnixTime::from_millis(start.saturating_add(age));
        let is_quiet = self.settling.has_passed_since(last_write);
        let votes = decode_votes(log.get(VOTES).unwrap_or_default()).count();
        is_quiet && votes < BUSY_VOTES && !self.votes.is_full(id)
    }

    /// Whether `voter` publishes a vote against `subject`, even a void one.
    fn votes_against(&self, voter: NodeId, subject: NodeId) -> bool {
        let votes = self.votes.against(subject);
        votes.iter().any(|vote| vote.observer == voter)
    }
}
