//! Repairs missed pushes by requesting the affected logs.

use alloc::vec::Vec;

use smallvec::SmallVec;

use super::retries::RetryTable;
use super::timing::{
    ADVERTISED_NEWEST, ADVERTISED_ROTATING, MAX_REPAIR_REQUESTS, REPAIR_GRACE, RepairTiming,
    any_other,
};
use crate::base::identity::{Generation, NodeId};
use crate::base::logging::log;
use crate::context::{Answer, Effects, Env, Members, Outgoing, Planned, Timer};
use crate::model::membership::Audience;
use crate::protocol::anti_entropy::step::{LAST_EXCHANGE_STEP, MAX_STEP_DATAGRAMS};

/// The number of requests for a missed log update after which it is left to periodic anti-entropy.
const MAX_LOG_REPAIR_ATTEMPTS: u32 = 24;

/// The maximum number of logs under repair at once.
const MAX_MISSING_LOGS: usize = 64;

/// For how many gossip intervals after a log changes pushes may advertise its latest version.
const PUSH_SUMMARY_INTERVALS: u32 = 4;

/// The member logs for which this node has missed a push, and is requesting the missing entries.
#[derive(Debug, Default)]
pub(crate) struct PushRepair {
    /// The logs of which a peer has more than this node, with the peer's generation and latest
    /// version.
    missing: RetryTable<NodeId, (Generation, u64)>,
    pub(crate) timing: RepairTiming,
    /// Which of the older recent changes a push advertised last. They take turns.
    turn: usize,
}

impl PushRepair {
    /// Records the generation and latest version that the peer `source` has of a member's log, and
    /// schedules a request if this node is behind.
    pub(crate) fn record(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        origin: NodeId,
        known: (Generation, u64),
        source: NodeId,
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
        let next = env.now + REPAIR_GRACE;
        self.missing.insert(origin, known, source, next);
        effects.timers.advance(Timer::Missing, next);
    }

    /// Selects the recently changed logs whose latest versions a push advertises, so that its
    /// receiver can detect missed pushes (rule P8b).
    pub(crate) fn select_summaries(&mut self, env: &Env, members: &Members) -> SmallVec<NodeId, 8> {
        let mut advertised = SmallVec::new();
        if !self.timing.has_recent_miss(env.now) {
            return advertised;
        }
        let fresh = || members.changed_within(env, PUSH_SUMMARY_INTERVALS);
        advertised.extend(fresh().take(ADVERTISED_NEWEST));
        let others = fresh().count().saturating_sub(ADVERTISED_NEWEST);
        for _ in 0..ADVERTISED_ROTATING.min(others) {
            self.turn = self.turn.saturating_add(1).checked_rem(others).unwrap_or(0);
            advertised.extend(fresh().nth(ADVERTISED_NEWEST.saturating_add(self.turn)));
        }
        advertised
    }

    /// Leaves all missing logs to periodic anti-entropy.
    pub(crate) fn abandon(&mut self) {
        self.missing.retain(|_| false);
    }

    /// Sends the requests that are due.
    pub(crate) fn on_due(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        let now = env.now;
        self.missing.retain(|log| {
            log.tries < MAX_LOG_REPAIR_ATTEMPTS && members.known(log.key()) < log.wanted
        });
        let other = any_other(env, members, effects, Audience::All);
        let mut requests: Vec<(NodeId, Vec<Planned>)> = Vec::new();
        for log in self.missing.due(now) {
            let origin = log.key();
            let to = log.attempt(env, members, &self.timing, origin, other);
            let Some(to) = to else { continue };
            let want = Planned::Want(origin);
            let has_capacity = requests.len() < MAX_REPAIR_REQUESTS;
            match requests.iter_mut().find(|(requested, _)| *requested == to) {
                Some((_, plan)) => plan.push(want),
                None if has_capacity => requests.push((to, Vec::from([want]))),
                None => {}
            }
        }
        for (to, plan) in requests {
            self.timing.record_request(env, to);
            log!(debug, effects.logger, "repair", "requested missed member log entries",
                peer = %to, logs = plan.len());
            let request = Answer::unsolicited(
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
    fn requested(context: &mut Context) -> Vec<(Receiver, Vec<Planned>)> {
        let requested = context
            .effects
            .drain_messages()
            .filter_map(|message| match message {
                Outgoing::Answer(answer) => Some((answer.to, answer.plan)),
                _ => None,
            });
        requested.collect()
    }

    #[test]
    fn missing_data_is_requested_after_a_grace_period() {
        let mut context = context(|_| ());
        let (by, origin, other) = (context.learn(2), context.learn(3), context.learn(4));
        let mut repair = PushRepair::default();
        repair.record(
            &context.env,
            &context.members,
            &mut context.effects,
            origin,
            (generation(), 2),
            by,
        );
        let own = context.env.own_id;
        repair.record(
            &context.env,
            &context.members,
            &mut context.effects,
            own,
            (generation(), 9),
            by,
        );
        assert_eq!(repair.missing.len(), 0, "nothing is missing");
        repair.record(
            &context.env,
            &context.members,
            &mut context.effects,
            origin,
            (generation(), 3),
            by,
        );
        repair.record(
            &context.env,
            &context.members,
            &mut context.effects,
            other,
            (generation(), 3),
            by,
        );
        context.env.now = at(14);
        repair.on_due(&context.env, &context.members, &mut context.effects);
        assert_eq!(requested(&mut context), []);
        let mut log = log_of(generation(), 4, Declared::Up);
        log.write(1, b"k", Some(b"v"));
        context
            .members
            .table
            .apply(other, context.env.now, &log.delta_after(0));
        context.env.now = at(15);
        repair.on_due(&context.env, &context.members, &mut context.effects);
        let want = Vec::from([Planned::Want(origin)]);
        assert_eq!(requested(&mut context), [(Receiver::Member(by), want)]);
    }

    #[test]
    fn repair_attempts_are_bounded() {
        let mut context = context(|_| ());
        let by = context.learn(2);
        let mut repair = PushRepair::default();
        for member in 10..200 {
            let origin = context.learn(member);
            repair.record(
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
            let requested = requested(&mut context).len();
            assert!(requested <= MAX_REPAIR_REQUESTS);
            messages += requested;
        }
        assert_eq!(repair.missing.len(), 0);
        // All logs are requested from one member, except on every third attempt.
        assert_eq!(messages, 17 + 7 * MAX_REPAIR_REQUESTS);
    }

    #[test]
    fn pushes_carry_summaries_after_a_miss() {
        let mut context = context(|_| ());
        for member in 2..8 {
            let id = context.learn(member);
            context.members.recent_changes.record(id, context.env.now);
        }
        let mut repair = PushRepair::default();
        assert!(
            repair
                .select_summaries(&context.env, &context.members)
                .is_empty()
        );
        repair.timing.record_miss(&context.env);
        let mut advertised: Vec<NodeId> = Vec::new();
        for _ in 0..4 {
            let now = repair.select_summaries(&context.env, &context.members);
            assert_eq!(now.len(), ADVERTISED_NEWEST + ADVERTISED_ROTATING);
            advertised.extend(now);
        }
        advertised.sort_unstable();
        advertised.dedup();
        assert_eq!(advertised.len(), 6, "each in its turn");
        context.env.now = context.env.in_intervals(3);
        assert!(
            repair
                .select_summaries(&context.env, &context.members)
                .is_empty()
        );
    }
}
