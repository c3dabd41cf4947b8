//! Shortens a new node's probes of the members that died before it started (rule F34).
//!
//! After a mass failure, most observers of a dead member are dead too, and appear to vouch for it.
//! A new node would have to probe them all, which takes seconds. It infers their silence instead.
//!
//! # Invariants
//!
//! - The votes of a single member cause no inference, because that member may be degraded.
//! - Nothing is inferred about a member that this node has heard.

use alloc::vec::Vec;

use super::loss::probe_timeout;
use super::machine::Failure;
use super::settling::is_settled;
use super::votes::{MIN_VOTERS, has_votes};
use crate::base::identity::NodeId;
use crate::context::{Effects, Env, Members};
use crate::model::membership::{Record, Reported};

impl Failure {
    /// Infers the silence of the local members that the cluster has marked down.
    pub(super) fn infer_earlier_deaths(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
    ) {
        if !self.has_silence_reports() || is_settled(env, members, env.own_id) {
            return;
        }
        let table = &members.table;
        let is_mass_failure = self.is_mass_failure(env, members);
        let timeout = probe_timeout(env.config.interval);
        let mut dead: Vec<NodeId> = Vec::new();
        let mut has_timed_out = false;
        // Members that are down already would otherwise vouch for the others.
        for record in table.iter() {
            let id = record.id();
            let is_unknown = record.reported() == Reported::Never && record.heard().is_none();
            let is_local_peer = id != env.own_id && table.share_datacenter(env.own_id, id);
            if !is_unknown || !is_local_peer || !table.is_living(id) {
                continue;
            }
            let votes = self.votes.valid_against(Some(record), env.now);
            let voters = votes.filter(|vote| table.share_datacenter(vote.observer, id));
            if voters.count() >= MIN_VOTERS
                || (is_mass_failure && casts_no_vote(env, members, record))
            {
                dead.push(id);
                has_timed_out |= self.probing.probes.unanswered(id, timeout).unwrap_or(0) > 0;
            }
        }
        // The voters may be cut off from members that this node can reach. Those answer in time.
        if has_timed_out {
            for id in dead {
                self.probing.probes.infer_silence(id, env.now);
            }
            effects.stale.verdicts = true;
        }
    }

    /// Whether more local members have died than the survivors can vote against. Every survivor
    /// then casts votes, so hearing one that casts none disproves it.
    fn is_mass_failure(&self, env: &Env, members: &Members) -> bool {
        let mut saturated = 0_usize;
        for id in members.table.local_ring(env.own_id).live() {
            let Some(record) = members.table.get(*id).filter(|it| it.heard().is_some()) else {
                continue;
            };
            if casts_no_vote(env, members, record) {
                return false;
            }
            saturated = saturated.saturating_add(self.votes.saturated().contains(id).into());
        }
        saturated >= MIN_VOTERS
    }
}

/// Whether a member publishes no vote, although it has had the time to cast one.
fn casts_no_vote(env: &Env, members: &Members, record: &Record) -> bool {
    !has_votes(record) && is_settled(env, members, record.id())
}
