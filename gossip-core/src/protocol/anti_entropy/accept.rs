//! Decides whether an incoming delta is applied, staged or rejected.

use super::apply::apply;
use super::machine::{AntiEntropy, held};
use super::staging::{Acceptance, Sent};
use super::step::DeltaOutcome;
use crate::base::identity::{Name, NodeId};
use crate::base::logging::log_limited;
use crate::base::memory_budget::MemoryBudget;
use crate::base::origin::Origin;
use crate::context::{Effects, Env, Members, count};
use crate::model::member_log::attribute::{
    HELD_VOTE_BYTES, NAME, VOTES, decode_votes, last_address, max_log_bytes,
};
use crate::model::member_log::entry::Entries;
use crate::model::member_log::log::{CompleteDelta, Log};
use crate::model::membership::capacity::CapacityPool;
use crate::model::membership::change::MemberChange;
use crate::wire::message::Delta;

/// The bytes that a new member takes in the table, excluding its log.
pub(crate) const NEW_MEMBER_BYTES: usize = 112;

/// The number of refused logs from which on the parts of all non-members are ignored. That bounds
/// the list by this plus the size of the table.
const MAX_REFUSED: usize = 64;

/// A received delta of a member's log, with the facts that decide whether it is accepted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IncomingDelta<'a> {
    pub(crate) delta: &'a Delta<'a>,
    pub(crate) sent: Sent,
    /// Whether the delta describes a member that left or was removed so long ago that such records
    /// have already been deleted from the member table.
    pub(crate) is_pruned: bool,
}

impl AntiEntropy {
    /// Processes a delta about another member, which the caller has checked is ahead of the local
    /// log. Returns the outcome and, if the delta was applied, what it changed.
    pub(crate) fn accept(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        incoming: IncomingDelta<'_>,
        budget: &mut MemoryBudget,
    ) -> (DeltaOutcome, Option<MemberChange>) {
        let IncomingDelta {
            delta,
            sent,
            is_pruned,
        } = incoming;
        let nothing = (DeltaOutcome::Done, None);
        let (generation, frontier) = members.known(delta.origin);
        debug_assert!((delta.generation, delta.frontier) > (generation, frontier));
        debug_assert_ne!(delta.origin, env.own_id, "only this node writes its log");
        debug_assert!(delta.is_consistent(), "decoding has checked it");
        if delta.generation > generation
            && let Err(refused) = effects
                .hlc
                .observe(&env.clock, env.now, delta.generation.stamp())
        {
            let address = last_address(delta.entries);
            effects.reject_stamp(env, members, delta.origin, address, refused.ahead);
            return nothing;
        }
        if self.relocations.should_defer(env, members, effects, delta) {
            return nothing;
        }
        let is_unknown = frontier == 0;
        if is_unknown && is_pruned {
            return nothing;
        }
        // The member's capacity pool is certain only once the delta is complete.
        if !has_capacity_for(env, members, delta.origin, CapacityPool::Living)
            && !has_capacity_for(env, members, delta.origin, CapacityPool::Gone)
        {
            refuse(
                env,
                effects,
                delta.origin,
                delta.entries,
                CapacityPool::Living,
            );
            return nothing;
        }
        let newcomer = if is_unknown { NEW_MEMBER_BYTES } else { 0 };
        if !budget.take(vote_bytes(delta.entries).saturating_add(newcomer)) {
            count(&mut effects.metrics.refused_members);
            return (DeltaOutcome::Full, None);
        }
        let held = held(&members.table, delta.origin);
        let max_bytes = max_log_bytes(env.config.max_state);
        match self.staging.accept(held, delta, sent, max_bytes) {
            Acceptance::Whole(complete) => (
                DeltaOutcome::Done,
                admit_and_apply(env, members, effects, delta.origin, &complete, max_bytes),
            ),
            Acceptance::Completed(staged) => {
                let complete = staged.complete();
                let change =
                    admit_and_apply(env, members, effects, delta.origin, &complete, max_bytes);
                if change.is_none() {
                    self.record_refused(members, delta);
                }
                (DeltaOutcome::Done, change)
            }
            Acceptance::Stale => nothing,
            Acceptance::Kept | Acceptance::Gap | Acceptance::Duplicate
                if self.was_refused(members, delta) =>
            {
                self.staging.discard(delta.origin);
                nothing
            }
            // A node that is far behind expects duplicates from several peers (rule T8).
            Acceptance::Duplicate if self.is_behind() => nothing,
            Acceptance::Duplicate => (DeltaOutcome::Lacks, None),
            Acceptance::Kept if sent == Sent::InParts => (DeltaOutcome::Staged, None),
            Acceptance::Kept | Acceptance::Gap => (DeltaOutcome::Lacks, None),
            Acceptance::TooLarge => {
                refuse_oversized(env, members, effects, delta.origin);
                self.staging.discard(delta.origin);
                self.record_refused(members, delta);
                nothing
            }
        }
    }

    /// Whether the parts of a delta's log are ignored. As progress or as gaps, they would trigger
    /// requests for that log without end (rule E12a).
    fn was_refused(&self, members: &Members, delta: &Delta<'_>) -> bool {
        self.refused.len() >= MAX_REFUSED && !members.table.is_living(delta.origin)
            || self.refused.contains(&writer_of(delta))
    }

    fn record_refused(&mut self, members: &Members, delta: &Delta<'_>) {
        if !self.was_refused(members, delta) {
            self.refused.retain(|it| it.id != delta.origin);
            self.refused.push(writer_of(delta));
        }
    }
}

const fn writer_of(delta: &Delta<'_>) -> Origin {
    Origin {
        id: delta.origin,
        generation: delta.generation,
    }
}

/// Applies a complete delta if the table has capacity for the member and the log stays within
/// `max_bytes` bytes.
fn admit_and_apply(
    env: &Env,
    members: &mut Members,
    effects: &mut Effects,
    id: NodeId,
    complete: &CompleteDelta<'_>,
    max_bytes: usize,
) -> Option<MemberChange> {
    let account = CapacityPool::from_entries(complete.entries, complete.after == 0);
    if !has_capacity_for(env, members, id, account) {
        refuse(env, effects, id, complete.entries, account);
        None
    } else if exceeds_limit(held(&members.table, id), complete, max_bytes) {
        refuse_oversized(env, members, effects, id);
        None
    } else {
        apply(env, members, effects, id, complete)
    }
}

fn refuse_oversized(env: &Env, members: &mut Members, effects: &mut Effects, id: NodeId) {
    count(&mut effects.metrics.refused_state);
    members.on_oversized(id);
    log_limited!(warn, effects.logger, env.now, "repair", "rejected a member log above max_state",
        member = %id);
}

/// Whether applying a complete delta would make a log larger than `max_bytes`. The delta may
/// overwrite entries, so if the sum of the sizes exceeds the limit, it is applied to a copy.
fn exceeds_limit(held: Option<&Log>, complete: &CompleteDelta<'_>, max_bytes: usize) -> bool {
    let size = held.map_or(0, Log::size);
    if size.saturating_add(complete.entries.len()) <= max_bytes {
        return false;
    }
    let mut log = held.cloned().unwrap_or_default();
    log.apply(complete);
    log.size() > max_bytes
}

/// Whether the table has capacity for a member.
pub(crate) fn has_capacity_for(
    env: &Env,
    members: &Members,
    id: NodeId,
    account: CapacityPool,
) -> bool {
    let held = members.table.state(id);
    members.table.has_capacity_for(&env.config, held, account)
}

/// Counts a member that was rejected for lack of capacity, and reports it if it is live.
fn refuse(env: &Env, effects: &mut Effects, id: NodeId, entries: &[u8], account: CapacityPool) {
    count(&mut effects.metrics.refused_members);
    if account == CapacityPool::Living {
        let name = Entries::new(entries).find(|entry| entry.key == NAME);
        let name = name.and_then(|entry| core::str::from_utf8(entry.value?).ok());
        let name = name.and_then(|name| Name::new(name).ok());
        effects.emit_table_full(env, id, name.unwrap_or_else(Name::placeholder));
    }
}

/// The additional memory, in bytes, for storing the votes in these encoded entries.
fn vote_bytes(entries: &[u8]) -> usize {
    let lists = Entries::new(entries).filter(|entry| entry.key == VOTES);
    let ballots = lists.flat_map(|entry| decode_votes(entry.value.unwrap_or_default()));
    ballots.count().saturating_mul(HELD_VOTE_BYTES)
}

#[cfg(test)]
pub(super) mod tests {
    use core::assert_matches;

    use super::*;
    use crate::api::event::Event;
    use crate::base::hlc::Stamp;
    use crate::base::identity::Generation;
    use crate::base::time::UnixTime;
    use crate::model::member_log::attribute::Declared;
    use crate::model::member_log::log::Log;
    use crate::model::membership::MemberState;
    use crate::protocol::anti_entropy::step::CatchUpProgress;
    use crate::protocol::testing::{Context, WALL, address, context, generation, log_of};

    pub(in crate::protocol::anti_entropy) const ID: NodeId = NodeId::from_u64(1);

    /// The delta of a log for the versions in `(after, upto]`.
    pub(in crate::protocol::anti_entropy) fn delta(log: &Log, after: u64, upto: u64) -> Delta<'_> {
        let rest = log.after(after).rest();
        let tail = log.after(upto).rest();
        Delta {
            origin: ID,
            generation: log.generation(),
            after,
            upto,
            frontier: log.frontier(),
            floor: log.floor(),
            entries: &rest[..rest.len() - tail.len()],
        }
    }

    /// Returns the outcome for a delta, and whether it was applied.
    fn accept(
        context: &mut Context,
        sync: &mut AntiEntropy,
        delta: &Delta<'_>,
        sent: Sent,
    ) -> (DeltaOutcome, bool) {
        let mut budget = MemoryBudget::of(1400);
        let (outcome, change) = sync.accept(
            &context.env,
            &mut context.members,
            &mut context.effects,
            IncomingDelta {
                delta,
                sent,
                is_pruned: false,
            },
            &mut budget,
        );
        (outcome, change.is_some())
    }

    fn member() -> Log {
        log_of(generation(), 1, Declared::Up)
    }

    #[test]
    fn complete_delta_is_applied_at_once() {
        let mut context = context(|_| ());
        let (mut sync, log) = (AntiEntropy::default(), member());
        let mut budget = MemoryBudget::of(1400);
        let all = delta(&log, 0, 2);
        let (outcome, change) = sync.accept(
            &context.env,
            &mut context.members,
            &mut context.effects,
            IncomingDelta {
                delta: &all,
                sent: Sent::Alone,
                is_pruned: false,
            },
            &mut budget,
        );
        assert_eq!(outcome, DeltaOutcome::Done);
        assert!(change.unwrap().is_new);
        assert_eq!(context.members.known(ID), (generation(), 2));
        assert_eq!(
            context.members.table.get(ID).unwrap().state(),
            MemberState::Live
        );
    }

    #[test]
    fn parts_are_staged_and_a_lone_part_triggers_a_request() {
        let mut context = context(|_| ());
        let (mut sync, log) = (AntiEntropy::default(), member());
        let (first, second) = (delta(&log, 0, 1), delta(&log, 1, 2));
        let sent = Sent::InParts;
        assert_eq!(
            accept(&mut context, &mut sync, &second, sent),
            (DeltaOutcome::Staged, false)
        );
        assert_eq!(
            accept(&mut context, &mut sync, &first, sent),
            (DeltaOutcome::Done, true)
        );
        let mut sync = AntiEntropy::default();
        let mut other = crate::protocol::testing::context(|_| ());
        let alone = accept(&mut other, &mut sync, &first, Sent::Alone);
        assert_eq!(alone, (DeltaOutcome::Lacks, false));
        assert_eq!(
            sync.resume(&other.members, ID).map(|prefix| prefix.upto),
            Some(1)
        );
        sync.discard(ID);
        assert_eq!(sync.resume(&other.members, ID), None);
    }

    #[test]
    fn duplicate_part_triggers_a_request_except_during_catch_up() {
        for is_behind in [false, true] {
            let mut context = context(|_| ());
            let (mut sync, log) = (AntiEntropy::default(), member());
            if is_behind {
                let progress = CatchUpProgress::Incomplete;
                context.learn(8);
                sync.catch_up.on_step(
                    &context.env,
                    &context.members,
                    &mut context.effects,
                    address(9),
                    progress,
                );
            }
            assert_eq!(sync.is_behind(), is_behind);
            let part = delta(&log, 1, 2);
            let sent = Sent::InParts;
            assert_eq!(
                accept(&mut context, &mut sync, &part, sent),
                (DeltaOutcome::Staged, false)
            );
            let again = accept(&mut context, &mut sync, &part, sent);
            let expected = if is_behind {
                DeltaOutcome::Done
            } else {
                DeltaOutcome::Lacks
            };
            assert_eq!(again, (expected, false));
        }
    }

    #[test]
    fn future_generation_is_rejected_and_reported() {
        let mut context = context(|_| ());
        let mut sync = AntiEntropy::default();
        let year = UnixTime::from_millis(WALL.as_millis() + 365 * 86_400_000);
        let log = log_of(Generation::new(Stamp::at(year)), 1, Declared::Up);
        let all = delta(&log, 0, 2);
        let outcome = accept(&mut context, &mut sync, &all, Sent::Alone);
        assert_eq!(outcome, (DeltaOutcome::Done, false));
        assert_eq!(context.effects.metrics.refused_skew, 1);
        let emitted = context.effects.drain_events().next();
        assert_matches!(emitted, Some(Event::ClockSkew { id: ID, .. }));
    }

    #[test]
    fn full_table_and_pruning_reject_only_unknown_members() {
        let mut context = context(|config| config.max_members = 2);
        let mut sync = AntiEntropy::default();
        let log = member();
        let all = delta(&log, 0, 2);
        let mut budget = MemoryBudget::of(1400);
        let (_, change) = sync.accept(
            &context.env,
            &mut context.members,
            &mut context.effects,
            IncomingDelta {
                delta: &all,
                sent: Sent::Alone,
                is_pruned: true,
            },
            &mut budget,
        );
        assert!(change.is_none(), "it was pruned");
        context.learn(2);
        let refused = accept(&mut context, &mut sync, &all, Sent::Alone);
        assert_eq!(refused, (DeltaOutcome::Done, false));
        assert_eq!(context.effects.metrics.refused_members, 1);
        let known = log_of(generation(), 2, Declared::Leaving);
        let mut updates = known.clone();
        updates.write(0, b"a", None);
        let updates = Delta {
            origin: NodeId::from_u64(2),
            ..delta(&updates, 0, 3)
        };
        let outcome = accept(&mut context, &mut sync, &updates, Sent::Alone);
        assert_eq!(outcome, (DeltaOutcome::Done, true));
    }

    #[test]
    fn memory_budget_limits_new_members_per_datagram() {
        let mut context = context(|_| ());
        let (mut sync, log) = (AntiEntropy::default(), member());
        let mut budget = MemoryBudget::of(0);
        let mut received_bytes = 0;
        for n in 1..100 {
            let all = Delta {
                origin: NodeId::from_u64(n),
                ..delta(&log, 0, 2)
            };
            let (outcome, change) = sync.accept(
                &context.env,
                &mut context.members,
                &mut context.effects,
                IncomingDelta {
                    delta: &all,
                    sent: Sent::Alone,
                    is_pruned: false,
                },
                &mut budget,
            );
            assert_eq!(outcome == DeltaOutcome::Full, change.is_none());
            received_bytes += usize::from(change.is_some());
        }
        assert_eq!(received_bytes, 1024 / NEW_MEMBER_BYTES);
    }

    #[test]
    fn a_log_that_outgrows_its_limit_is_refused_with_all_its_parts() {
        let mut context = context(|config| config.max_state = 0);
        let mut sync = AntiEntropy::default();
        let mut log = member();
        for n in 0..40_u8 {
            log.write(0, &[n + 32], Some(&[0; 1000]));
        }
        let frontier = log.frontier();
        let part = accept(&mut context, &mut sync, &delta(&log, 0, 1), Sent::InParts);
        assert_eq!(part, (DeltaOutcome::Staged, false));
        let all = accept(
            &mut context,
            &mut sync,
            &delta(&log, 0, frontier),
            Sent::Alone,
        );
        assert_eq!(all, (DeltaOutcome::Done, false));
        assert_eq!(context.effects.metrics.refused_state, 1);
        assert_eq!(sync.resume(&context.members, ID), None);
    }
}
