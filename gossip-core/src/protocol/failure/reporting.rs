//! Scans for members that are not reported as up yet, and reports or probes them as the
//! [liveness checks](super::up_checks) decide.

use alloc::vec::Vec;
use core::ops::ControlFlow;
use core::time::Duration;

use super::machine::Failure;
use super::settling::Settling;
use super::transitions::MAX_EVALUATIONS_PER_INTERVAL;
use super::up_checks::{ReportAction, Scan, is_fresh};
use super::verdict::Evidence;
use crate::base::identity::{Generation, NodeId};
use crate::base::time::{Instant, part};
use crate::context::{Effects, Env, Members};
use crate::model::membership::ownership::{DoubtFields, Group};
use crate::model::membership::{Record, Reported};
use crate::protocol::clock_skew::ClockSkew;
use crate::protocol::member_events::{ReportKind, Suspicion, emit_up};

/// The permission to write whether a member is doubted: not reported as up yet, and probed to check
/// that it is alive.
pub(crate) struct DoubtKey(());

impl Group for DoubtFields {
    type Key = DoubtKey;
}

/// Event queue slots reserved for each member that is reported as up. A batch reports at most
/// `event_queue / EVENT_SLOTS_PER_MEMBER` members.
const EVENT_SLOTS_PER_MEMBER: u16 = 16;

/// The number of waiting members that a scan may check at the full rate. With more, scans are
/// spaced out in proportion, so that their cost per interval does not grow with the table.
const MAX_WAITING_AT_FULL_RATE: u32 = 1024;

impl Failure {
    /// Records that this node has synchronised its member table with a peer.
    pub(crate) fn on_learned(&mut self, now: Instant) {
        self.up_reports.on_learned(now);
    }

    /// Handles a process pause of `gap`. Queued datagrams do not prove current liveness, and probed
    /// members could not respond during the pause.
    pub(super) fn discount_pause(&mut self, env: &Env, members: &mut Members, gap: Duration) {
        self.up_reports.on_pause(env);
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

    /// Returns a member's phi and the number of votes against it, for inclusion in an event.
    pub(super) fn suspicion(&self, env: &Env, members: &Members, id: NodeId) -> Suspicion {
        Suspicion {
            phi: self.phi(env.now, id),
            votes: self.count_votes(env, members, id),
        }
    }

    /// Returns when the next batch of `MemberUp` events is due, if the last one was truncated.
    pub(crate) fn next_up_reports(&self) -> Option<Instant> {
        self.up_reports.next_batch()
    }

    /// Schedules a scan for members to report as up, if this one has yet to be reported.
    pub(crate) fn record_unreported(&mut self, members: &Members, id: NodeId) {
        if members.table.get(id).is_some_and(Record::is_unreported) {
            self.up_reports.schedule_scan();
        }
    }

    /// Whether a member has yet to be reported as up.
    pub(crate) fn awaits_report(&self, members: &Members, id: NodeId) -> bool {
        self.up_reports.are_due() && members.table.get(id).is_some_and(Record::is_unreported)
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
        let mut to_probe: Vec<NodeId> = Vec::new();
        let now = env.now;
        if !self.up_reports.are_due() || (one.is_none() && now < self.up_reports.next_scan()) {
            return ready;
        }
        let evidence = self.evidence(env, members);
        let settling = Settling::at(env, clocks.cluster_time(env, members));
        let may_have_evidence = self.has_silence_reports() || members.table.down_len() > 0;
        let mut waits = false;
        let mut waiting = 0_u32;
        // A member may have many attributes, and a batch must fit in the event queue.
        let max = usize::from(env.config.event_queue / EVENT_SLOTS_PER_MEMBER).max(1);
        let visit = |record: &Record| {
            if record.id() == env.own_id {
                return ControlFlow::Continue(());
            }
            if ready.len() >= max {
                return ControlFlow::Break(());
            }
            // Without a route to the member, a fresh entry is the best evidence that there can be.
            let is_proven =
                || !members.table.reaches(env.own_id, record.id()) && is_fresh(env, record);
            let doubts = || {
                may_have_evidence
                    && (evidence.is_contested(record.id())
                        || (!is_proven() && evidence.is_unvouched(record, settling))
                        || may_lack_votes(env, members, &evidence, record))
            };
            match self
                .up_reports
                .next_step(env, members, &evidence, record, settling, doubts)
            {
                ReportAction::Report => {
                    ready.push(record.id());
                    return ControlFlow::Continue(());
                }
                ReportAction::Wait => waits = true,
                ReportAction::SendProbe => to_probe.extend(evidence.probe_targets(record)),
            }
            waiting = waiting.saturating_add(1);
            ControlFlow::Continue(())
        };
        match one {
            Some(id) => {
                let record = members.table.get(id).filter(|it| it.is_unreported());
                let _ = record.into_iter().try_for_each(visit);
            }
            None => {
                let is_cut = members.table.unreported().try_for_each(visit).is_break();
                let pause = part(env.config.interval, MAX_EVALUATIONS_PER_INTERVAL)
                    .saturating_mul(waiting.div_ceil(MAX_WAITING_AT_FULL_RATE).max(1));
                let scan = Scan {
                    is_truncated: is_cut,
                    has_pending: waits || !to_probe.is_empty(),
                };
                self.up_reports.on_scan(scan, now + pause);
            }
        }
        for id in to_probe {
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

    /// Emits `MemberUp` for a member.
    pub(crate) fn report_up(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        id: NodeId,
    ) -> ReportKind {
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
/// its datacenter have died than a survivor can vote against. Its observers may be dead too, so the
/// absence of their votes proves nothing.
fn may_lack_votes(env: &Env, members: &Members, evidence: &Evidence<'_>, record: &Record) -> bool {
    let (table, id) = (&members.table, record.id());
    // No probe ends the doubt about a remote survivor, so its own votes must.
    let awaits_inference = || !table.may_cross(env.own_id) && evidence.is_among_unvoted_deaths(id);
    record.reported() == Reported::Never
        && evidence.lacks_votes_around(id)
        && !is_fresh(env, record)
        && (table.share_datacenter(env.own_id, id) || awaits_inference())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::member_log::attribute::PublishedVote;
    use crate::model::membership::Report;
    use crate::protocol::failure::timing::FIRST_VOTE_INTERVALS;
    use crate::protocol::member_events::assume;
    use crate::protocol::testing::{Context, context};

    #[test]
    fn scans_are_spaced_out_while_many_members_wait() {
        for (waiting, pause_ms) in [(1024, 20), (1025, 40)] {
            let mut context = context(|_| ());
            let mut failure = Failure::new(&context.env.config);
            for number in (2..).take(waiting) {
                let id = context.learn(number);
                assume(&mut context.members, id, Report::Removed);
                failure.record_unreported(&context.members, id);
            }
            context.env.now = context.env.in_intervals(100);
            let Context {
                env,
                members,
                clocks,
                effects,
                ..
            } = &mut context;
            assert_eq!(
                failure.ready_to_report(env, members, clocks, effects, None),
                []
            );
            let pause = failure.up_reports.next_scan() - env.now;
            assert_eq!(pause, Duration::from_millis(pause_ms));
        }
    }

    #[test]
    fn member_is_probed_when_vote_lists_are_saturated() {
        let mut context = context(|_| ());
        let mut failure = Failure::new(&context.env.config);
        context.env.now = context.env.in_intervals(100);
        let [survivor, dead, member, _] = [2, 3, 4, 5].map(|member| context.learn(member));
        assume(&mut context.members, member, Report::Removed);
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
            let is_unvouched = evidence.is_unvouched(record, evidence.settling);
            (
                is_unvouched,
                may_lack_votes(&context.env, &context.members, &evidence, record),
            )
        };
        assert!(doubts(&context).0, "its observers are new");
        context.env.now = context.env.in_intervals(FIRST_VOTE_INTERVALS);
        assert_eq!(doubts(&context), (false, true));
    }
}
