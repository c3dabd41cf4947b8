//! Distinguishes the survivors of a remote mass failure from dead members without a vote against
//! them.
//!
//! A live member votes against the down members near it on the ring (rule F36). If the survivors
//! cannot vote against all dead members, the remaining ones stand out because they cast no such
//! votes. A node without a route has no other evidence, because a firewall silences survivors too.

use alloc::vec::Vec;

use super::machine::MAX_OBSERVED;
use super::verdict::Evidence;
use super::votes::has_votes;
use crate::base::compact;
use crate::base::identity::NodeId;
use crate::base::time::{Instant, UnixTime};
use crate::model::member_log::attribute::{VOTES, decode_votes};
use crate::model::membership::Record;
use crate::model::membership::ring::MAX_NEARBY_DOWN;

/// The maximum number of a bridge's observation slots that are assumed to hold neighbours.
const MAX_BRIDGE_NEIGHBOURS: usize = 16;

/// The number of omitted votes from which a member counts as dead without a probe. With one, a
/// single mistake would spread around the ring, since no member votes against a live neighbour.
const MIN_OMITTED_VOTES: usize = 4;

impl Evidence<'_> {
    /// Returns the live members that this node cannot probe, and whose silence it infers from a
    /// mass failure of their datacenter (rule D1a).
    pub(super) fn silent_after_mass_failure(&self) -> Vec<NodeId> {
        // A degraded node may have missed the votes that would show a member to be alive.
        if self.table.may_cross(self.own) || self.is_degraded {
            return Vec::new();
        }
        // By now, the live observers of these dead have voted too.
        let since = self.settled_before;
        let mut dead = self.dead_of_mass_failures(since);
        dead.retain(|id| {
            let is_unrefuted = |record| self.is_long_unrefuted(record);
            self.table.is_live(*id)
                && (!self.has_saturated_voter(*id, since)
                    || self.table.get(*id).is_some_and(is_unrefuted))
        });
        dead
    }

    /// Returns the members of other datacenters that a saturated member has voted against since
    /// `time`, and those that follow them on the ring without voting against them. Sorted by id.
    ///
    /// Like `has_unvoted_deaths`, this depends on votes alone.
    pub(super) fn dead_of_mass_failures(&self, time: Instant) -> Vec<NodeId> {
        let mut dead = Vec::new();
        let local = self.table.datacenter_of(self.own);
        for (_, ring) in self.table.datacenters().others(local, 0) {
            let first = ring.live().first();
            if first.is_some_and(|id| self.lacks_votes_around(*id)) {
                let mut members = ring.live().to_vec();
                members.extend_from_slice(ring.down());
                compact::sort(&mut members);
                self.find_dead_along(&members, time, &mut dead);
                members.reverse();
                self.find_dead_along(&members, time, &mut dead);
            }
        }
        dead
    }

    /// Follows a ring in one direction, and adds its dead members to the sorted list `dead`.
    fn find_dead_along(&self, members: &[NodeId], time: Instant, dead: &mut Vec<NodeId>) {
        // The dead that the next member would observe, each with its number of observers so far.
        let mut nearby: Vec<(NodeId, usize)> = Vec::new();
        // The second lap continues a series of deaths that wraps around the ring.
        for &id in members.iter().chain(members) {
            if let Err(at) = dead.binary_search(&id) {
                let omitted = nearby.iter().filter(|it| !self.votes_against(id, it.0));
                let may_be_dead = omitted.count() >= MIN_OMITTED_VOTES
                    && !self.votes.saturated().contains(&id)
                    && !self.is_oversized(id);
                let is_dead = self.has_saturated_voter(id, time)
                    || (may_be_dead && self.has_cast_all_votes(id));
                if !is_dead {
                    // A survivor ends the series. A member that may lack capacity does not.
                    nearby.retain_mut(|(_, observers)| {
                        *observers = observers.saturating_add(1);
                        may_be_dead && *observers < self.neighbours.div_euclid(2)
                    });
                    continue;
                }
                dead.insert(at, id);
            }
            if nearby.len() == MAX_NEARBY_DOWN {
                nearby.remove(0);
            }
            nearby.push((id, 0));
        }
    }

    /// Whether a saturated member of its datacenter has had a valid vote against a member since
    /// `time`.
    fn has_saturated_voter(&self, id: NodeId, time: Instant) -> bool {
        let mut votes = self.votes.valid_against(self.table.get(id), time);
        votes.any(|vote| {
            self.votes.saturated().contains(&vote.observer)
                && self.table.share_datacenter(vote.observer, id)
        })
    }

    /// Whether saturated members of this one's datacenter have removed some of the dead, and have
    /// yet to vote against the next (rules F41, F47).
    pub(super) fn has_lapsing_votes_around(&self, id: NodeId) -> bool {
        let is_saturated_there = |voter: NodeId| {
            self.votes.saturated().contains(&voter)
                && self.table.is_live(voter)
                && self.table.share_datacenter(voter, id)
        };
        self.votes.by_subject().any(|(subject, votes)| {
            !self.table.is_living(subject) && votes.iter().any(|it| is_saturated_there(it.observer))
        })
    }

    /// Whether a member has few votes, and the votes in its datacenter end before the dead do.
    pub(super) fn is_among_unvoted_deaths(&self, id: NodeId) -> bool {
        self.has_cast_all_votes(id) && self.has_unvoted_deaths(id)
    }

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

    /// Whether the votes in this member's datacenter end before the dead do: near a member with a
    /// vote against it is one without, which does not vote against it either.
    ///
    /// This depends on votes alone. Otherwise, live members that were marked down during an outage
    /// would keep each other down.
    fn has_unvoted_deaths(&self, id: NodeId) -> bool {
        let ring = self.table.local_ring(id);
        // The adjacent members are not enough: they may have voted before they died themselves.
        let observers = self.neighbours.min(self.table.min_neighbours().into());
        for dead in self.votes.subjects() {
            if !self.table.share_datacenter(dead, id) || !self.has_vote_from_there(dead, self.now) {
                continue;
            }
            for next in ring.around(dead, observers, ring.down()) {
                let is_unvoted = !self.has_vote_from_there(next, self.now);
                if is_unvoted && self.has_cast_all_votes(next) && !self.votes_against(next, dead) {
                    return true;
                }
            }
        }
        false
    }

    /// Whether a member has capacity for more votes, and has written nothing for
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
        is_quiet && votes < self.assured_votes(record) && !self.votes.is_full(id)
    }

    /// Returns the number of votes that a live member casts before it may omit one (rule D1a).
    ///
    /// Its neighbours take some of its observation slots. A down member can take two of the rest,
    /// because a slot is reserved for each nearby one, even if it is observed already.
    fn assured_votes(&self, member: &Record) -> usize {
        let mut neighbours = usize::from(member.neighbours());
        if self.table.is_bridge(member.id()) {
            // It also has neighbours on the bridge ring.
            neighbours = neighbours.saturating_mul(2).min(MAX_BRIDGE_NEIGHBOURS);
        }
        MAX_OBSERVED.saturating_sub(neighbours).div_euclid(2)
    }

    /// Whether `voter` publishes a vote against `subject`, even a void one.
    fn votes_against(&self, voter: NodeId, subject: NodeId) -> bool {
        let votes = self.votes.against(subject);
        votes.iter().any(|vote| vote.observer == voter)
    }
}
