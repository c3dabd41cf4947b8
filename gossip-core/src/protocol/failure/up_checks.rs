//! Decides when a member is reported to the application as up (N4a).
//!
//! A log still says `Up` long after its writer has died, so a new or recovered member is first
//! checked for liveness. It is reported immediately if:
//!
//! - this node hears it; or
//! - its latest entry is recent and there is no evidence against it.
//!
//! Otherwise, if there is no evidence against it, it is reported once this node has synchronised
//! with some member. A node that hears nobody waits. If there is evidence against the member, or if
//! synchronisation does not happen although others are heard, this node probes the member and the
//! bridges of its datacenter. A member that goes down in the meantime is never reported.

use alloc::vec::Vec;
use core::time::Duration;

use super::own_votes::LATE_VOTE_INTERVALS;
use super::verdict::Evidence;
use super::verdicts::MAX_EVALUATIONS_PER_INTERVAL;
use super::{Failure, SETTLING_INTERVALS};
use crate::base::identity::{Generation, NodeId};
use crate::base::time::{Instant, UnixTime, millis, part};
use crate::context::{Effects, Env, Members};
use crate::model::member_log::entry::Entry;
use crate::model::membership::ownership::{DoubtFields, Group};
use crate::model::membership::{Record, Reported};
use crate::protocol::clock_skew::ClockSkew;
use crate::protocol::member_events::{Acquaintance, Suspicion, emit_up};

/// The permission to write whether a member is doubted.
pub(crate) struct DoubtKey(());

impl Group for DoubtFields {
    type Key = DoubtKey;
}

/// Intervals to wait for synchronisation before probing the member directly.
const SYNC_WAIT_INTERVALS: u32 = 3;

/// Intervals after which a doubted member is reported anyway, if it has neither responded nor gone
/// down. A verdict takes twelve, and several times that under partial connectivity.
const DOUBT_INTERVALS: u32 = 12 * 4;

/// Event queue slots reserved per member. A batch reports at most `event_queue / EVENT_SLOTS_PER_MEMBER`
/// members.
const EVENT_SLOTS_PER_MEMBER: u16 = 16;

/// State for the members that have yet to be reported as up.
#[derive(Debug, Default)]
pub(super) struct UpReports {
    /// Whether any member may be unreported.
    are_due: bool,
    /// Whether the last batch was truncated so that the application can drain its events.
    is_truncated: bool,
    /// The earliest time of the next scan.
    next: Instant,
    /// When this node last synchronised with a member.
    learned_at: Option<Instant>,
    /// When this node last heard any member. `hears_since` is the end of the last long gap.
    heard_at: Option<Instant>,
    hears_since: Instant,
    /// A member that this node has heard, preferably one in its own datacenter.
    heard: Option<NodeId>,
    /// Datagrams received before this time may have been queued during a process pause, so they do
    /// not prove that their senders are still alive.
    trusted_from: Instant,
}

impl UpReports {
    /// Whether any member may be unreported.
    pub(super) const fn are_due(&self) -> bool {
        self.are_due
    }
}

/// What to do with an unreported member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReportAction {
    Introduce,
    Wait,
    Ask,
}

impl Failure {
    /// Records that this node has synchronised with a member.
    pub(crate) fn on_learned(&mut self, now: Instant) {
        if now >= self.introductions.trusted_from {
            self.introductions.learned_at = Some(now);
        }
    }

    /// Records that a message has arrived from any sender.
    pub(super) fn note_heard(&mut self, env: &Env) {
        let introductions = &mut self.introductions;
        if introductions.heard_at < Some(env.intervals_ago(SYNC_WAIT_INTERVALS)) {
            introductions.hears_since = env.now;
        }
        introductions.heard_at = Some(env.now);
    }

    /// Records a sender, until one from the local datacenter has been heard.
    pub(super) fn note_heard_near(&mut self, env: &Env, members: &Members, id: NodeId) {
        if self.is_alone(env, members) {
            self.introductions.heard = Some(id);
        }
    }

    /// Whether this node has heard no member of its own datacenter since it started.
    fn is_alone(&self, env: &Env, members: &Members) -> bool {
        let datacenter = |id| members.table.datacenter_of(id);
        self.introductions.heard.map(datacenter) != Some(datacenter(env.own_id))
    }

    /// Handles a process pause of `gap`. Queued datagrams do not prove current liveness, and probed
    /// members could not respond during the pause.
    pub(super) fn discount_pause(&mut self, env: &Env, members: &mut Members, gap: Duration) {
        self.introductions.trusted_from = env.in_intervals(1);
        members.table.discount_pause(env.now, gap);
    }

    /// Records that a member has restarted from the generation `before`.
    pub(crate) fn record_restart(&mut self, members: &Members, id: NodeId, before: Generation) {
        self.reported_generations.on_restart(members, id, before);
    }

    /// Returns the generation under which a member was last reported as up.
    pub(crate) fn reported_generation(&self, record: &Record) -> Generation {
        self.reported_generations.of(record)
    }

    /// Returns what a member event says about the suspicion of a member.
    pub(super) fn suspicion(&self, env: &Env, members: &Members, id: NodeId) -> Suspicion {
        Suspicion {
            phi: self.phi(env.now, id),
            votes: self.count_votes(env, members, id),
        }
    }

    /// Returns when the next batch is due, if the last one was truncated.
    pub(crate) fn next_introductions(&self) -> Option<Instant> {
        let introductions = &self.introductions;
        introductions.is_truncated.then_some(introductions.next)
    }

    /// Schedules a scan if the member is unreported.
    pub(crate) fn record_unreported(&mut self, members: &Members, id: NodeId) {
        self.introductions.are_due |= members.table.get(id).is_some_and(Record::is_unreported);
    }

    /// Returns the members to report as up now, considering only `one` if it is given.
    pub(crate) fn ready_to_report(
        &mut self,
        env: &Env,
        members: &mut Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
        one: Option<NodeId>,
    ) -> Vec<NodeId> {
        let mut ready = Vec::new();
        let mut asked: Vec<NodeId> = Vec::new();
        let now = env.now;
        if !self.introductions.are_due || one.is_none() && now < self.introductions.next {
            return ready;
        }
        let evidence = self.evidence(env, members);
        let settled = settled_start(env, members, clocks);
        let may_speak = self.has_silence_reports() || members.table.down_len() > 0;
        let (mut waits, mut is_cut) = (false, false);
        // A member may have many attributes, and a batch must fit in the event queue.
        let most = usize::from(env.config.event_queue / EVENT_SLOTS_PER_MEMBER).max(1);
        let mut look = |record: &Record| {
            if !record.is_unreported() || record.id() == env.own_id {
                return;
            }
            if ready.len() >= most {
                is_cut = true;
                return;
            }
            let is_unvouched = || may_lack_votes(env, members, &evidence, record);
            let doubts =
                || may_speak && (evidence.has_evidence_against(record, settled) || is_unvouched());
            match self.next_step(env, members, &evidence, record, doubts) {
                ReportAction::Introduce => ready.push(record.id()),
                ReportAction::Wait => waits = true,
                ReportAction::Ask => asked.extend(evidence.asked_about(record)),
            }
        };
        match one {
            Some(id) => members.table.get(id).into_iter().for_each(look),
            None => {
                members.table.iter().for_each(&mut look);
                self.introductions.is_truncated = is_cut;
                self.introductions.are_due = is_cut || waits || !asked.is_empty();
                let pause = part(env.config.interval, MAX_EVALUATIONS_PER_INTERVAL);
                self.introductions.next = now.saturating_add(pause);
            }
        }
        for id in asked {
            // A node that cannot probe the member relies on other nodes.
            let can_answer = members.table.reaches(env.own_id, id);
            if let Some(record) = members.table.get_mut(id)
                && can_answer
                && record.is_unreported()
            {
                effects.stale.neighbours |= record.begin_doubt(DoubtKey(()));
            }
            self.probe_in_doubt(env, members, effects, id);
        }
        ready
    }

    fn next_step(
        &self,
        env: &Env,
        members: &Members,
        evidence: &Evidence<'_>,
        record: &Record,
        has_evidence_against: impl FnOnce() -> bool,
    ) -> ReportAction {
        let is_heard =
            evidence.has_heard(record) && record.heard() >= Some(self.introductions.trusted_from);
        if is_heard {
            return ReportAction::Introduce;
        }
        let waited = env.now.saturating_since(record.since());
        if record.is_doubted() || has_evidence_against() {
            return match waited < env.intervals(DOUBT_INTERVALS) {
                true => ReportAction::Ask,
                false => ReportAction::Introduce,
            };
        }
        let has_learned = self.introductions.learned_at >= Some(record.since());
        // Votes about the member take time to arrive, and only while this node hears others.
        let known_since = record.since().max(self.introductions.trusted_from);
        let listens_since = known_since.max(self.introductions.hears_since);
        let learns_until = listens_since.saturating_add(env.intervals(SYNC_WAIT_INTERVALS));
        let is_late = self.introductions.heard_at >= Some(learns_until);
        // Only local members vote against local members. If all have died, there are no votes.
        let is_alone = self.is_alone(env, members)
            && record.datacenter_id() == members.table.datacenter_of(env.own_id);
        if is_fresh(env, record) || !is_alone && has_learned {
            ReportAction::Introduce
        } else if is_late {
            ReportAction::Ask
        } else {
            ReportAction::Wait
        }
    }

    /// Emits `MemberUp` for a member.
    pub(crate) fn introduce(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        id: NodeId,
    ) -> Acquaintance {
        if let Some(record) = members.table.get_mut(id) {
            effects.stale.neighbours |= record.end_doubt(DoubtKey(()));
        }
        let suspicion = self.suspicion(env, members, id);
        emit_up(
            members,
            effects,
            &mut self.reported_generations,
            id,
            suspicion,
        )
    }
}

/// Whether a newly learned member may be dead without a vote against it, because more members of
/// the local datacenter have died than a survivor can vote against. Its observers would appear to
/// vouch for it while being dead themselves.
fn may_lack_votes(env: &Env, members: &Members, evidence: &Evidence<'_>, record: &Record) -> bool {
    record.reported() == Reported::Never
        && evidence.lacks_votes_around(env.own_id)
        && record.datacenter_id() == members.table.datacenter_of(env.own_id)
        && !is_fresh(env, record)
}

/// Returns the latest start time, by the cluster's clocks, of a member that has run long enough to
/// find others silent.
fn settled_start(env: &Env, members: &Members, clocks: &ClockSkew) -> UnixTime {
    let settling = env.intervals(SETTLING_INTERVALS).as_secs();
    let now = clocks.cluster_time(env, members).as_millis();
    UnixTime::from_millis(now.saturating_sub(settling.saturating_mul(1000)))
}

/// Whether a member's latest entry is so recent that its failure could not be known yet. False if
/// the local clock is behind, since the entry's age is then unknown.
fn is_fresh(env: &Env, record: &Record) -> bool {
    let began = record.log().generation();
    let lately = env.intervals(LATE_VOTE_INTERVALS);
    let is_ahead = began.stamp().time() > env.clock.wall(env.now).saturating_add(lately);
    let lately = millis(lately);
    let latest = record.log().entries().last();
    let is_new = |entry: Entry<'_>| env.age_of(began).saturating_sub(entry.age) <= lately;
    !is_ahead && latest.is_some_and(is_new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::member_log::attribute::PublishedVote;
    use crate::protocol::testing::{Context, context};

    #[test]
    fn member_is_probed_when_vote_lists_are_saturated() {
        let mut context = context(|_| ());
        let mut failure = Failure::new(&context.env.config);
        context.env.now = context.env.in_intervals(100);
        let [survivor, dead, member, _] = [2, 3, 4, 5].map(|member| context.learn(member));
        context
            .members
            .table
            .get_mut(member)
            .unwrap()
            .assume_reported(Reported::Never);
        let ((generation, frontier), now) = (context.members.known(dead), context.env.now);
        let vote = PublishedVote {
            subject: dead,
            generation,
            frontier,
            age: 0,
        };
        let (none, full) = (core::iter::empty(), core::iter::once(vote));
        failure.votes.replace(now, survivor, 1, none, full, |_| now);
        let doubts = |context: &Context| {
            let (evidence, record) = (
                failure.evidence(&context.env, &context.members),
                context.members.table.get(member).unwrap(),
            );
            let is_unvouched = evidence.has_evidence_against(
                record,
                settled_start(&context.env, &context.members, &context.clocks),
            );
            (
                is_unvouched,
                may_lack_votes(&context.env, &context.members, &evidence, record),
            )
        };
        assert!(doubts(&context).0, "its observers are new");
        context.env.now = context.env.in_intervals(SETTLING_INTERVALS);
        assert_eq!(doubts(&context), (false, true));
    }
}
