//! Renews a void vote against a member that stays down (rule F16).
//!
//! A member's last entries can arrive after its death, for example when a partition heals. They
//! void the votes against it. Most nodes then probe the member, but a node behind configured
//! bridges has no evidence other than votes.
//!
//! # Invariants
//!
//! - A vote is renewed at most once per silence, so votes and refutations never form a cycle.

use super::machine::Failure;
use super::own_votes::vote_against;
use super::timing::UNREFUTED_INTERVALS;
use super::votes::Renewal;
use crate::base::identity::NodeId;
use crate::context::{Effects, Env, Members};
use crate::model::member_log::attribute::PublishedVote;
use crate::model::membership::{MemberState, Table};

impl Failure {
    /// Renews the votes that have been void for `UNREFUTED_INTERVALS`, if their subjects have stayed
    /// down.
    pub(super) fn review_void_votes(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
    ) {
        let before = core::mem::take(&mut self.renewals);
        for vote in &self.votes.own {
            let subject = members.table.get(vote.subject);
            let Some(subject) = subject.filter(|it| self.observes_silence(it.id())) else {
                continue;
            };
            let (generation, latest) = subject.log().known();
            let is_void = vote.generation == generation && vote.frontier < latest;
            // A remote bridge is no witness: its own link may be all that has failed.
            let is_witness = || {
                self.observers(env, members, vote.subject)
                    .contains(&env.own_id)
            };
            let is_needed = is_void
                && subject.state() == MemberState::Down
                && is_beyond_some_gateway(&members.table, vote.subject)
                && is_witness();
            let renewal = match before.get(&vote.subject).copied() {
                Some(cast @ Renewal::Cast(_)) => cast,
                _ if !is_needed => continue,
                None => Renewal::WaitingSince(env.now),
                Some(Renewal::WaitingSince(since)) => {
                    if env.now - since < env.intervals(UNREFUTED_INTERVALS) {
                        Renewal::WaitingSince(since)
                    } else {
                        effects.stale.own_votes = true;
                        Renewal::Cast(vote_against(env, subject))
                    }
                }
            };
            self.renewals.insert(vote.subject, renewal);
        }
    }

    /// Returns the vote that replaces a published one, or else that vote itself.
    pub(super) fn renewed(&self, vote: &PublishedVote) -> PublishedVote {
        match self.renewals.get(&vote.subject) {
            Some(Renewal::Cast(new)) if new.generation == vote.generation => *new,
            _ => *vote,
        }
    }
}

/// Whether some nodes cannot probe a member, because their datacenter has configured bridges.
fn is_beyond_some_gateway(table: &Table, id: NodeId) -> bool {
    let datacenters = table.datacenters();
    let mut others = datacenters.others(table.datacenter_of(id), 0);
    others.any(|(other, _)| !datacenters.may_cross(other, id))
}
