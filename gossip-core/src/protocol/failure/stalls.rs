//! Withholds votes and verdicts while this node hears no member at all (rule F29).
//!
//! If every member falls silent at once, the likely cause is this node's link or the network, and
//! most such *stalls* end within seconds. Observations and probes run as usual meanwhile, so the
//! node learns that it is isolated as early as it would otherwise mark its peers down.
//!
//! # Invariants
//!
//! - No vote or verdict is withheld for more than `Stalls::max_withheld`, even if stalls repeat.
//! - Nothing is withheld about a member that was heard since the stall began, whose traffic is
//!   refused, or that another member votes against.

use super::machine::Failure;
use super::observation::{Observation, last_heard};
use super::stall_state::PINGS_PER_CHECK;
use crate::base::identity::NodeId;
use crate::base::time::Instant;
use crate::context::{Effects, Env, Members};
use crate::model::member_log::attribute::VOTES;
use crate::model::member_log::log::Log;
use crate::model::membership::{MemberState, Record, Reported};

/// The number of further intervals for which a member stays lost without a verdict. Another node
/// behind the same cut may release its votes a little later, and appears to vouch until then.
const RELEASE_INTERVALS: u32 = 2;

impl Failure {
    /// Whether this node hears no member, although it has pinged them.
    #[cfg(feature = "map")]
    pub(crate) fn is_stalled(&self, env: &Env) -> bool {
        self.stalls.is_stalled(env)
    }

    /// Whether a member would be down if this node did not withhold the verdict.
    pub(crate) fn is_verdict_withheld(&self, id: NodeId) -> bool {
        self.stalls.withheld_since(id).is_some()
    }

    /// Whether this node finds an observed member silent, but has not voted against it yet.
    pub(super) fn is_vote_withheld(&self, env: &Env, members: &Members, id: NodeId) -> bool {
        let since = self.observation(id).and_then(Observation::silent_since);
        since.is_some_and(|since| self.may_withhold(env, members, id, since))
            && self.votes.own.iter().all(|vote| vote.subject != id)
    }

    /// Whether a stall explains the silence of a member that was found to have failed at `since`.
    fn may_withhold(&self, env: &Env, members: &Members, id: NodeId, since: Instant) -> bool {
        let (Some(stall), Some(record)) = (self.stalls.latest(), members.table.get(id)) else {
            return false;
        };
        !stall.has_expired(env.now)
            && env.now - since < self.stalls.max_withheld()
            && is_up(record)
            && !self.observation(id).is_some_and(Observation::is_refused)
            && last_heard(&self.observations, record).is_none_or(|at| at < stall.began())
            && !self.votes.has_valid_against(Some(record), env.now)
    }

    /// Withholds the verdict that a member is down, if a stall explains it. Returns whether it did.
    pub(super) fn withhold_verdict(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        id: NodeId,
    ) -> bool {
        let since = self.stalls.withheld_since(id).unwrap_or(env.now);
        if !self.may_withhold(env, members, id, since) {
            return false;
        }
        if self.stalls.withhold(env, id) {
            self.probing.probes.cancel_probe(id);
            effects.stale.deadlines = true;
        }
        true
    }

    /// Whether this node has found a member silent since the latest stall began.
    pub(super) fn is_silent_since_stall(&self, env: &Env, members: &Members, id: NodeId) -> bool {
        let since = || self.evidence(env, members).silent_since(id);
        self.stalls
            .latest()
            .is_some_and(|it| it.is_confirmed(env) && since() >= Some(it.began()))
    }

    /// Drops the withheld verdicts that have been applied, or whose members are back.
    pub(super) fn review_withheld(&mut self, env: &Env, members: &Members) {
        self.retain_withheld(|this, id, since| {
            let is_unheard =
                |it| is_up(it) && last_heard(&this.observations, it).is_none_or(|at| at < since);
            members.table.get(id).is_some_and(is_unheard)
                && env.now < since + this.stalls.max_withheld() + env.intervals(RELEASE_INTERVALS)
                && (this.finds_silent(id) || this.may_withhold(env, members, id, since))
        });
    }

    fn retain_withheld(&mut self, keeps: impl Fn(&Self, NodeId, Instant) -> bool) {
        for index in (0..self.stalls.withheld().len()).rev() {
            if let Some(&(id, since)) = self.stalls.withheld().get(index)
                && !keeps(self, id, since)
            {
                self.stalls.release(index);
            }
        }
    }

    /// Begins a stall if no member was heard for an interval, checks one that lasts, and releases
    /// what has been withheld for long enough.
    pub(super) fn review_stall(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        let others = members.table.iter().filter(|it| it.id() != env.own_id);
        // The silence of an only peer says nothing about the network.
        if self.stall_begins_at(env).is_some_and(|at| at <= env.now)
            && others.filter(|it| is_up(it)).nth(1).is_some()
        {
            self.stalls.begin(env, |doublings| {
                let delays = self
                    .observations
                    .iter()
                    .map(|it| it.damping_delay(doublings));
                delays.min().unwrap_or_default()
            });
        }
        if self.stalls.is_recent()
            && (self.observations.iter()).any(|it| {
                it.silent_since() == Some(env.now) && self.is_vote_withheld(env, members, it.id)
            })
        {
            self.stalls.start_countdown(env);
        }
        if self.stalls.is_recent() {
            effects.stale.verdicts = true;
            effects.stale.own_votes = true;
        }
        if let Some(check) = self.stalls.review(env, self.congestion.rtt()) {
            ping_sample(env, members, effects, check.offset);
            if let Some(id) = check.last_sender
                && members.table.is_live(id)
            {
                effects.ping(id);
            }
        }
    }

    /// When a stall begins unless a member is heard first.
    fn stall_begins_at(&self, env: &Env) -> Option<Instant> {
        if self.observations.iter().any(Observation::is_overdue) {
            self.stalls.earliest_begin(env)
        } else {
            None
        }
    }

    /// When [`Failure::review_stall`] is next due.
    pub(super) fn next_stall_review(&self, env: &Env) -> Option<Instant> {
        let silences = self
            .observations
            .iter()
            .filter_map(Observation::silent_since);
        self.stalls.next_review(self.stall_begins_at(env), silences)
    }

    /// Whether a message from this member would show that a stalled link works again.
    pub(super) fn is_behind_stall(&self, env: &Env, id: NodeId) -> bool {
        self.stalls.latest().is_some_and(|stall| {
            let is_unheard = |it: &Observation| it.heard() < Some(stall.began());
            self.finds_silent(id)
                || stall.is_confirmed(env) && self.observation(id).is_some_and(is_unheard)
        })
    }

    /// Whether a neighbour has cast and withdrawn a vote while this node was stalled. `old` is its
    /// previous log. If the whole network had stalled, it would not have voted (rule F19a).
    pub(crate) fn has_missed_vote(
        &self,
        env: &Env,
        members: &Members,
        id: NodeId,
        old: &Log,
    ) -> bool {
        let is_rewritten = |record: &Record| {
            let (log, votes) = (record.log(), old.get(VOTES).unwrap_or_default());
            log.generation() == old.generation()
                && log
                    .after(old.frontier())
                    .any(|it| it.key == VOTES && it.value == Some(votes))
        };
        self.stalls.latest().is_some_and(|it| it.is_confirmed(env))
            && self.neighbours.contains(&id)
            && members.table.get(id).is_some_and(is_rewritten)
    }

    /// Discards the probes of live members, since they may have run during the stall. The next round
    /// repeats those that are still needed.
    pub(super) fn discard_stalled_probes(&mut self, members: &Members, effects: &mut Effects) {
        self.probing.probes.forget(|id| members.table.is_live(id));
        self.retain_withheld(|this, id, _| this.observes_silence(id));
        effects.stale.verdicts = true;
    }

    /// Records evidence that some member is alive, which ends a stall.
    pub(super) fn on_any_heard(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        let has_ended_stall = self.stalls.on_heard(env);
        if !has_ended_stall {
            return;
        }
        self.review_stall(env, members, effects);
        effects.stale.deadlines = true;
        for it in &self.observations {
            if (it.is_overdue() || it.is_silent()) && members.table.is_live(it.id) {
                effects.ping(it.id);
            }
        }
    }
}

/// Whether a verdict on a member would cause an event.
fn is_up(record: &Record) -> bool {
    record.state() == MemberState::Live && record.reported() == Reported::Up
}

/// Pings the members of this datacenter from `offset` places after this node, and the next bridge
/// of another datacenter.
fn ping_sample(env: &Env, members: &Members, effects: &mut Effects, offset: usize) {
    let table = &members.table;
    let local = table.local_ring(env.own_id).live();
    let first = local
        .partition_point(|id| *id < env.own_id)
        .saturating_add(offset);
    let sample = local
        .iter()
        .cycle()
        .skip(first)
        .take(local.len().min(PINGS_PER_CHECK));
    for id in sample.filter(|id| **id != env.own_id) {
        effects.ping(*id);
    }
    let bridges = table.datacenters().bridges().live();
    let next = bridges
        .partition_point(|id| *id < env.own_id)
        .saturating_add(offset / PINGS_PER_CHECK);
    let mut in_turn = bridges.iter().cycle().skip(next).take(bridges.len());
    if let Some(id) = in_turn.find(|id| !table.share_datacenter(env.own_id, **id)) {
        effects.ping(*id);
    }
}
