//! Repairs missed pushes by requesting the affected logs.

use alloc::vec::Vec;

use smallvec::SmallVec;

use super::asking::{ADVERTISED_NEWEST, ADVERTISED_ROTATING, Asking, GRACE, MESSAGES, any_other};
use super::retries::RetryTable;
use crate::base::identity::{Generation, NodeId};
use crate::context::{Answer, Effects, Env, Members, Outgoing, Planned, Timer};
use crate::protocol::anti_entropy::step::{LAST_EXCHANGE_STEP, MAX_STEP_DATAGRAMS};

/// The number of attempts after which a gap is left to regular rounds.
const MAX_LOG_REPAIR_ATTEMPTS: u32 = 24;

/// The maximum number of logs under repair at once.
const MAX_MISSING_LOGS: usize = 64;

/// Intervals for which a change is advertised in pushes.
const PUSH_SUMMARY_INTERVALS: u32 = 4;

/// The logs under repair.
#[derive(Debug, Default)]
pub(crate) struct PushRepair {
    /// The logs of which a peer has more than this node, with its generation and frontier.
    missing: RetryTable<NodeId, (Generation, u64)>,
    pub(crate) asking: Asking,
    /// The position in the rotation of advertised changes.
    turn: usize,
}

impl PushRepair {
    /// Records a peer's generation and frontier of a log, and schedules a request if this node is
    /// behind.
    pub(crate) fn note(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        origin: NodeId,
        known: (Generation, u64),
        shown_by: NodeId,
    ) {
        if origin == env.own_id || members.known(origin) >= known {
            return;
        }
        if let Some(missing) = self.missing.get_mut(origin) {
            missing.wanted = missing.wanted.max(known);
            return;
        }
        if self.missing.len() >= MAX_MISSING_LOGS {
            return;
        }
        let next = env.now.saturating_add(GRACE);
        self.missing.insert(origin, known, shown_by, next);
        effects.timers.advance(Timer::Missing, next);
    }

    /// Selects the logs whose summaries a push carries (P8b).
    pub(crate) fn tell(&mut self, env: &Env, members: &Members) -> SmallVec<[NodeId; 4]> {
        let mut told = SmallVec::new();
        if !self.asking.has_missed(env.now) {
            return told;
        }
        let fresh = || members.changed_within(env, PUSH_SUMMARY_INTERVALS);
        told.extend(fresh().take(ADVERTISED_NEWEST));
        let others = fresh().count().saturating_sub(ADVERTISED_NEWEST);
        for _ in 0..ADVERTISED_ROTATING.min(others) {
            self.turn = self.turn.saturating_add(1).checked_rem(others).unwrap_or(0);
            told.extend(fresh().nth(ADVERTISED_NEWEST.saturating_add(self.turn)));
        }
        told
    }

    /// Sends the requests that are due.
    pub(crate) fn on_due(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        let now = env.now;
        self.missing.retain(|log| {
            log.tries < MAX_LOG_REPAIR_ATTEMPTS && members.known(log.key()) < log.wanted
        });
        let other = any_other(env, members, effects);
        let mut requests: Vec<(NodeId, Vec<Planned>)> = Vec::new();
        for log in self.missing.due(now) {
            let origin = log.key();
            let to = log.attempt(env, members, &self.asking, origin, other);
            let Some(to) = to else { continue };
            let want = Planned::Want(origin);
            let is_room = requests.len() < MESSAGES;
            match requests.iter_mut().find(|(asked, _)| *asked == to) {
                Some((_, plan)) => plan.push(want),
                None if is_room => requests.push((to, Vec::from([want]))),
                None => {}
            }
        }
        for (to, plan) in requests {
            self.asking.note_asked(env, to);
            let request = Answer::unasked(
                to,
                LAST_EXCHANGE_STEP.saturating_sub(1),
                plan,
                MAX_STEP_DATAGRAMS,
            );
            effects.send(Outgoing::Answer(request));
        }
        let next = self.missing.deadline(now);
        effects.timers.set(Timer::Missing, next);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::Receiver;
    use crate::model::member_log::attribute::Declared;
    use crate::protocol::testing::{Context, at, context, generation, log_of};

    /// The receivers and plans of the queued requests.
    fn asked(context: &mut Context) -> Vec<(Receiver, Vec<Planned>)> {
        let asked = context
            .effects
            .drain_messages()
            .filter_map(|message| match message {
                Outgoing::Answer(answer) => Some((answer.to, answer.plan)),
                _ => None,
            });
        asked.collect()
    }

    #[test]
    fn what_is_missing_is_asked_for_once_others_had_time_to_bring_it() {
        let mut context = context(|_| ());
        let (by, origin, other) = (context.learn(2), context.learn(3), context.learn(4));
        let mut repair = PushRepair::default();
        repair.note(
            &context.env,
            &context.members,
            &mut context.effects,
            origin,
            (generation(), 2),
            by,
        );
        let own = context.env.own_id;
        repair.note(
            &context.env,
            &context.members,
            &mut context.effects,
            own,
            (generation(), 9),
            by,
        );
        assert_eq!(repair.missing.len(), 0, "nothing is missing");
        repair.note(
            &context.env,
            &context.members,
            &mut context.effects,
            origin,
            (generation(), 3),
            by,
        );
        repair.note(
            &context.env,
            &context.members,
            &mut context.effects,
            other,
            (generation(), 3),
            by,
        );
        context.env.now = at(14);
        repair.on_due(&context.env, &context.members, &mut context.effects);
        assert_eq!(asked(&mut context), []);
        let mut log = log_of(generation(), 4, Declared::Up);
        log.write(1, b"k", Some(b"v"));
        context
            .members
            .table
            .apply(other, context.env.now, &log.claim_after(0));
        context.env.now = at(15);
        repair.on_due(&context.env, &context.members, &mut context.effects);
        let want = Vec::from([Planned::Want(origin)]);
        assert_eq!(asked(&mut context), [(Receiver::Member(by), want)]);
    }

    #[test]
    fn what_nobody_can_give_is_asked_for_a_bounded_number_of_times() {
        let mut context = context(|_| ());
        let by = context.learn(2);
        let mut repair = PushRepair::default();
        for member in 10..200 {
            let origin = context.learn(member);
            repair.note(
                &context.env,
                &context.members,
                &mut context.effects,
                origin,
                (generation(), u64::MAX),
                by,
            );
        }
        assert_eq!(repair.missing.len(), MAX_MISSING_LOGS);
        let mut messages = 0;
        while let Some(next) = context.effects.timers.next() {
            context.env.now = next;
            context.effects.timers.clear();
            repair.on_due(&context.env, &context.members, &mut context.effects);
            let asked = asked(&mut context).len();
            assert!(asked <= MESSAGES);
            messages += asked;
        }
        assert_eq!(repair.missing.len(), 0);
        // All logs are requested from one member, except on every third attempt.
        assert_eq!(messages, 17 + 7 * MESSAGES);
    }

    #[test]
    fn pushes_tell_of_other_logs_while_something_is_missing() {
        let mut context = context(|_| ());
        for member in 2..8 {
            let id = context.learn(member);
            context.members.recent_changes.note(id, context.env.now);
        }
        let mut repair = PushRepair::default();
        assert!(repair.tell(&context.env, &context.members).is_empty());
        repair.asking.note_missed(&context.env);
        let mut told: Vec<NodeId> = Vec::new();
        for _ in 0..4 {
            let now = repair.tell(&context.env, &context.members);
            assert_eq!(now.len(), ADVERTISED_NEWEST + ADVERTISED_ROTATING);
            told.extend(now);
        }
        told.sort_unstable();
        told.dedup();
        assert_eq!(told.len(), 6, "each in its turn");
        context.env.now = context.env.in_intervals(3);
        assert!(repair.tell(&context.env, &context.members).is_empty());
    }
}
