//! Member removal, member tombstones and their pruning.
//!
//! A **member tombstone** records a removal. Its version is one that the member has not written, so
//! it spreads by anti-entropy. A node that has marked the member down accepts it. A member that is
//! still alive writes above the tombstone and returns.
//!
//! Tombstones are part of the table hash, so all replicas must prune them together. Each node keeps
//! a **prune time** in Unix seconds, sends it in every exchange step and merges it by taking the
//! maximum. Tombstones created at or before the prune time are dropped and not accepted again. A
//! tombstone carries its time of removal. If two nodes removed a member at different times, the
//! tombstone stays until the prune time has passed both.
//!
//! A node advances the prune time if:
//!
//! - it has held a tombstone for longer than `forget_after`;
//! - it holds more than `max_tombstones` tombstones; or
//! - tombstones and members that left use more than half of their capacity.
//!
//! Members that left at or before the prune time are pruned too; their logs record when they left.
//!
//! The prune time stays at least [`MIN_TOMBSTONE_INTERVALS`] intervals in the past, by when every
//! node has finished removing the member. A replica that was offline past the prune time may still
//! reintroduce a member, which is then found silent and removed again.

use alloc::vec::Vec;

use super::removed_addresses::RemovedAddresses;
use crate::base::compact;
use crate::base::hlc::WallClock;
use crate::base::identity::NodeId;
use crate::base::rng::chance;
use crate::base::time::{Instant, UnixTime, millis, nanos};
use crate::context::{Effects, Env, Members};
use crate::model::member_log::attribute::{Declared, MEMBER_TOMBSTONE, STATUS};
use crate::model::member_log::entry::{Entries, Entry};
use crate::model::member_log::log::Log;
use crate::model::membership::member::{Reported, unix_seconds_at};
use crate::model::membership::{MemberState, Record};
use crate::protocol::member_events::emit_removed;
use crate::wire::message::Delta;

/// The minimum number of intervals for which a tombstone is kept, regardless of the limits.
const MIN_TOMBSTONE_INTERVALS: u32 = 64;

/// The minimum number of member records checked per round for removal and garbage collection. It
/// can be small, because both take days.
const MIN_RECORDS_PER_ROUND: usize = 4;

/// The maximum number of rounds for one pass over the table, so that churn cannot outpace it.
const MAX_ROUNDS_PER_PASS: usize = 64;

/// Intervals for which a node must know of a departure before it relies on another node's time of
/// it. By then it has compared its clock with those of its peers.
const MIN_KNOWN_INTERVALS: u32 = 64;

/// Intervals before a node starts to back off from a member that it has never heard (rule N12a).
const UNHEARD_BACKOFF_INTERVALS: u32 = 16;

/// The component that removes members and prunes their tombstones. See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Removal {
    /// Tombstones created at or before this time, in Unix seconds, are pruned.
    prune_time: u64,
    /// The addresses of members that were removed while down, which this node still contacts.
    pub(crate) removed_addresses: RemovedAddresses,
    /// The table index of the last record checked.
    cursor: usize,
}

impl Removal {
    /// The Unix time, in seconds, up to which the records of departed members are pruned.
    pub(crate) const fn prune_time(&self) -> u64 {
        self.prune_time
    }

    /// Starts an exchange with the removed address at index `at`, if there is one.
    pub(crate) fn contact_removed(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        at: usize,
    ) {
        let Some((id, address)) = self.removed_addresses.get(at) else {
            return;
        };
        if members.table.is_living(id) {
            self.removed_addresses.forget(id);
        } else if may_return(env, members, effects, id) {
            effects.begin_exchange(env, address);
        }
    }

    /// Raises the prune time to `proposed`, a peer's or a locally computed value. Returns whether
    /// it rose, in which case the caller must call [`prune_up_to`].
    ///
    /// A value in the future comes from a skewed clock and is ignored.
    pub(crate) fn raise_prune_time(&mut self, env: &Env, proposed: u64) -> bool {
        let second = second(&env.clock, env.now);
        if self.prune_time > second {
            // This node's clock was ahead when the prune time was set.
            self.prune_time = 0;
        }
        let is_later = proposed > self.prune_time && proposed <= second;
        if is_later {
            self.prune_time = proposed;
        }
        is_later
    }

    /// Whether a delta describes a member that left or was removed at or before the prune time.
    pub(crate) fn is_pruned(&self, env: &Env, delta: &Delta<'_>) -> bool {
        let last = Entries::new(delta.entries)
            .find(|entry| entry.key == MEMBER_TOMBSTONE || is_left_status(entry));
        last.is_some_and(|last| {
            let gone = unix_seconds_at(delta.generation, last.age);
            gone.min(second(&env.clock, env.now)) <= self.prune_time
        })
    }

    /// The number of records to check in this round.
    pub(crate) fn records_this_round(members: &Members) -> usize {
        let total = members.table.len();
        // If all members are live, only attribute tombstones need collecting, and `max_state`
        // bounds those.
        let records = match members.table.are_all_live() {
            true => MIN_RECORDS_PER_ROUND,
            false => total
                .div_ceil(MAX_ROUNDS_PER_PASS)
                .max(MIN_RECORDS_PER_ROUND),
        };
        records.min(total)
    }

    /// Advances to the next record. Returns whether that starts a new pass over the table.
    pub(crate) fn advance(&mut self, members: &Members) -> bool {
        self.cursor = self.cursor.saturating_add(1);
        let is_first = self.cursor >= members.table.len();
        if is_first {
            self.cursor = 0;
        }
        is_first
    }

    /// The record to check now.
    pub(crate) fn current<'a>(&self, members: &'a Members) -> Option<&'a Record> {
        members.table.record_at(self.cursor)
    }

    /// Removes a member, leaving a tombstone so that it is not resurrected.
    pub(crate) fn remove(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        id: NodeId,
    ) {
        debug_assert_ne!(id, env.own_id, "a node does not remove itself");
        let record = members.table.get(id);
        debug_assert!(record.is_some(), "only a known member can be removed");
        let Some(record) = record else {
            return;
        };
        debug_assert_ne!(record.state(), MemberState::Removed, "once is enough");
        let (name, generation) = (record.display_name(), record.log().generation());
        if record.state() == MemberState::Down
            && let Some(address) = record.address()
        {
            self.removed_addresses.record(id, address);
        }
        // All nodes agree on when a member left. For a down member, each uses its own time of
        // removal.
        let left = record.log().entries().find(is_left_status);
        let now = env.age_of(generation);
        let age = left.map_or(now, |left| left.age.min(now));
        members.table.change_log(id, |log| log.make_tombstone(age));
        members.recent_changes.record(id, env.now);
        members.table.set_state(id, env.now, MemberState::Removed);
        effects.stale.neighbours = true;
        effects.stale.verdicts = true;
        emit_removed(members, effects, id, name);
    }
}

/// Whether to contact a down or removed member now (rule N12a).
///
/// A member that was never heard may be forged to direct traffic at its address. After *n* times
/// [`UNHEARD_BACKOFF_INTERVALS`] intervals, only one attempt in *n* is made. Attempts never stop,
/// because the member may be behind a partition that predates this node.
pub(crate) fn may_return(env: &Env, members: &Members, effects: &mut Effects, id: NodeId) -> bool {
    let unheard = members
        .table
        .get(id)
        .filter(|record| record.heard().is_none());
    let Some(record) = unheard else {
        return true;
    };
    let gone_for = nanos(env.now - record.since());
    let times = gone_for.div_euclid(nanos(env.intervals(UNHEARD_BACKOFF_INTERVALS)).max(1));
    let times = usize::try_from(times).unwrap_or(usize::MAX);
    chance(&mut effects.rng, 1, times.max(1))
}

/// Whether an entry says that the member has left.
fn is_left_status(entry: &Entry<'_>) -> bool {
    let is_left = |value| Declared::decode(value) == Declared::Left;
    entry.key == STATUS && entry.value.is_some_and(is_left)
}

/// Returns the members that left at or before `prune_time`.
pub(crate) fn left_up_to(env: &Env, members: &Members, prune_time: u64) -> Vec<NodeId> {
    let has_left =
        |record: &&Record| record.state() == MemberState::Left && record.id() != env.own_id;
    let left = members.table.iter().filter(has_left);
    let over = left.filter(|record| gone(&env.clock, env.now, record) <= prune_time);
    over.map(|record| record.id()).collect()
}

/// Prunes the tombstones created at or before `prune_time`.
pub(crate) fn prune_up_to(env: &Env, members: &mut Members, prune_time: u64) {
    let (clock, now) = (&env.clock, env.now);
    members
        .table
        .prune(|record| gone(clock, now, record) <= prune_time);
    let table = &members.table;
    members.recent_changes.retain(|id| table.get(id).is_some());
}

/// Whether a member left at least `remove_after` ago.
pub(crate) fn has_left_for_long(env: &Env, record: &Record) -> bool {
    record.state() == MemberState::Left
        && record.id() != env.own_id
        && env.now - record.since() >= env.config.remove_after
}

/// Whether a member departed before this process could meet it, so that only the logs can show how
/// long ago that was (rule N9).
pub(crate) fn has_departed_unseen(env: &Env, record: &Record) -> bool {
    matches!(record.state(), MemberState::Left | MemberState::Down)
        && record.id() != env.own_id
        && record.heard().is_none()
        && record.reported() == Reported::Never
        && env.now - record.since() >= env.intervals(MIN_KNOWN_INTERVALS)
}

/// When a member left, by its own clock.
pub(crate) fn left_at(record: &Record) -> Option<UnixTime> {
    let age = record.log().entries().find(is_left_status)?.age;
    let start = record.log().generation().stamp().time().as_millis();
    Some(UnixTime::from_millis(start.saturating_add(age)))
}

/// Returns the age up to which a log's attribute tombstones can be collected, if any are older than
/// `gc_grace`.
pub(crate) fn collectable(env: &Env, log: &Log) -> Option<u64> {
    let grace = millis(env.config.gc_grace);
    let age = env.age_of(log.generation()).checked_sub(grace)?;
    log.has_tombstone(age).then_some(age)
}

/// Returns the Unix time, in seconds, up to which departed members must be pruned to meet the
/// limits on their age and number, or 0 if none must (rule N15).
pub(crate) fn due_prune_time(env: &Env, members: &Members) -> u64 {
    let second = second(&env.clock, env.now);
    let lingers = second.saturating_sub(env.intervals(MIN_TOMBSTONE_INTERVALS).as_secs());
    let kept = env.config.forget_after.as_secs();
    // Wait a sixteenth longer than necessary, so that tombstones are pruned in batches.
    let latest = second.saturating_sub(kept.saturating_add(kept.div_euclid(16)));
    let is_overdue = members
        .table
        .iter()
        .any(|record| is_removed(record.state()) && gone(&env.clock, env.now, record) <= latest);
    let overdue = if is_overdue {
        second.saturating_sub(kept)
    } else {
        0
    };
    let of_removed = excess_prune_time(env, members, env.config.max_tombstones, is_removed);
    // Keep half of the capacity free for members that depart in the meantime.
    let of_gone = excess_prune_time(env, members, env.config.max_members.div_euclid(2), is_gone);
    overdue.max(of_removed).max(of_gone).min(lingers)
}

const fn is_removed(state: MemberState) -> bool {
    matches!(state, MemberState::Removed)
}

const fn is_gone(state: MemberState) -> bool {
    matches!(state, MemberState::Left | MemberState::Removed)
}

/// Returns the Unix time, in seconds, up to which to prune so that at most `max` records remain in
/// a state that `counts`. 0 if there are no more than that.
fn excess_prune_time(
    env: &Env,
    members: &Members,
    max: u32,
    counts: fn(MemberState) -> bool,
) -> u64 {
    let max = usize::try_from(max).unwrap_or(usize::MAX);
    let records = members.table.iter();
    let counted = records.filter(|record| counts(record.state()));
    let count = counted.clone().count();
    if count <= max {
        return 0;
    }
    // Drop an eighth more than necessary, so that records are pruned in batches.
    let over = count.saturating_sub(max).saturating_add(max.div_euclid(8));
    let mut at: Vec<u64> = counted
        .map(|record| gone(&env.clock, env.now, record))
        .collect();
    compact::sort(&mut at);
    let last = over.min(count).saturating_sub(1);
    at.get(last).copied().unwrap_or(0)
}

/// The Unix time, in seconds.
fn second(clock: &WallClock, now: Instant) -> u64 {
    clock.wall(now).as_millis().div_euclid(1000)
}

/// Returns when a member left or was removed, in Unix seconds.
///
/// The result is capped at the time when this node learned of it. A later time is forged or comes
/// from a skewed clock.
fn gone(clock: &WallClock, now: Instant, record: &Record) -> u64 {
    let ago = (now - record.since()).as_secs();
    let learned = second(clock, now).saturating_sub(ago);
    let left_entry = record.log().entries().find(is_left_status);
    let left =
        left_entry.map(|left_entry| unix_seconds_at(record.log().generation(), left_entry.age));
    record.removed_at().or(left).unwrap_or(learned).min(learned)
}

#[cfg(test)]
mod tests {
    use core::assert_matches;
    use core::time::Duration;

    use super::*;
    use crate::api::config::Config;
    use crate::api::event::Event;
    use crate::context::Outgoing;
    use crate::protocol::testing::{Context, OWN, WALL, address, at, context, generation, log_of};

    fn wall() -> u64 {
        WALL.as_millis().div_euclid(1000)
    }

    fn raise(removal: &mut Removal, context: &mut Context, proposed: u64) {
        if removal.raise_prune_time(&context.env, proposed) {
            prune_up_to(&context.env, &mut context.members, proposed);
        }
    }

    /// A node that removed members 1, 2 and 3 after 10, 20 and 30 s.
    fn after_three_removals(change: impl FnOnce(&mut Config)) -> (Removal, Context) {
        let (mut removal, mut context) = (Removal::default(), context(change));
        for number in 1..=3 {
            let id = context.learn(number);
            context.env.now = at(10_000 * u64::from(number));
            removal.remove(&context.env, &mut context.members, &mut context.effects, id);
        }
        (removal, context)
    }

    #[test]
    fn tombstones_up_to_the_prune_time_are_pruned_and_not_accepted_again() {
        let (mut removal, mut context) = after_three_removals(|_| {});
        let hash = context.members.table.hash();
        let first = context
            .members
            .table
            .get(NodeId::from_u64(1))
            .unwrap()
            .log()
            .clone();
        context.env.now = at(40_000);
        raise(&mut removal, &mut context, wall() + 20);
        assert_eq!(context.members.table.len(), 2);
        assert!(context.members.table.get(NodeId::from_u64(3)).is_some());
        let delta = Delta {
            origin: NodeId::from_u64(1),
            generation: generation(),
            after: 0,
            upto: first.frontier(),
            frontier: first.frontier(),
            floor: first.frontier(),
            entries: first.after(0).rest(),
        };
        assert!(removal.is_pruned(&context.env, &delta));
        removal.prune_time = 0;
        assert!(!removal.is_pruned(&context.env, &delta));
        raise(&mut removal, &mut context, wall() + 40);
        assert_eq!(context.members.table.len(), 1);
        assert_ne!(context.members.table.hash(), hash);
        assert_eq!(
            context.members.table.hash(),
            context.members.table.own_contribution(OWN)
        );
    }

    /// A member that left is pruned by the time in its log, regardless of when this node learned of
    /// it.
    #[test]
    fn members_that_left_up_to_the_prune_time_are_pruned_and_not_accepted_again() {
        let (mut removal, mut context) = (Removal::default(), context(|_| {}));
        let mut log = log_of(generation(), 1, Declared::Up);
        log.write(20_000, STATUS, Some(Declared::Left.encode()));
        let id = NodeId::from_u64(1);
        context.env.now = at(90_000);
        context
            .members
            .table
            .apply(id, context.env.now, &log.delta_after(0));
        context
            .members
            .table
            .set_state(id, context.env.now, MemberState::Left);
        assert_eq!(left_up_to(&context.env, &context.members, wall() + 19), []);
        assert_eq!(
            left_up_to(&context.env, &context.members, wall() + 20),
            [id]
        );
        removal.remove(&context.env, &mut context.members, &mut context.effects, id);
        let record = context.members.table.get(id).unwrap();
        assert_eq!(
            record.removed_at(),
            Some(wall() + 20),
            "as at all other nodes"
        );
        raise(&mut removal, &mut context, wall() + 20);
        assert!(context.members.table.get(id).is_none());
        let delta = Delta {
            origin: id,
            generation: generation(),
            after: 0,
            upto: log.frontier(),
            frontier: log.frontier(),
            floor: 0,
            entries: log.entries().rest(),
        };
        assert!(removal.is_pruned(&context.env, &delta));
        removal.prune_time -= 1;
        assert!(!removal.is_pruned(&context.env, &delta));
    }

    #[test]
    fn a_prune_time_in_the_future_is_ignored() {
        let (mut removal, mut context) = after_three_removals(|_| {});
        context.env.now = at(40_000);
        raise(&mut removal, &mut context, wall() + 41);
        raise(&mut removal, &mut context, u64::MAX);
        assert_eq!((context.members.table.len(), removal.prune_time), (4, 0));
        // The node's own prune time is also discarded if it was set while the clock was ahead.
        removal.prune_time = wall() + 1_000_000;
        raise(&mut removal, &mut context, wall() + 10);
        assert_eq!(
            (context.members.table.len(), removal.prune_time),
            (3, wall() + 10)
        );
    }

    fn prune_due(removal: &mut Removal, context: &mut Context, second: u64) -> usize {
        context.env.now = at(second * 1000);
        let due = due_prune_time(&context.env, &context.members);
        raise(removal, context, due);
        context.members.table.len()
    }

    #[test]
    fn old_tombstones_are_pruned_and_young_ones_linger() {
        let (mut removal, mut context) = after_three_removals(|config| {
            config.gc_grace = Duration::from_mins(1);
            config.forget_after = Duration::from_secs(160);
        });
        let (removal, context) = (&mut removal, &mut context);
        assert_eq!(prune_due(removal, context, 179), 4, "160 s and a sixteenth");
        assert_eq!(prune_due(removal, context, 181), 2, "older than 160 s");
        context.env.config.max_tombstones = 0;
        context.env.config.forget_after = Duration::from_hours(1);
        assert_eq!(
            prune_due(removal, context, 93),
            2,
            "younger than 64 intervals"
        );
        assert_eq!(prune_due(removal, context, 94), 1);
    }

    /// However many members leave at once, their removal takes about a minute.
    #[test]
    fn many_members_that_left_are_removed_in_as_many_rounds_as_few() {
        for members in [10, 100, 3000] {
            let (mut removal, mut context) = (Removal::default(), context(|_| {}));
            for number in 1..=members {
                let id = context.learn(number);
                context
                    .members
                    .table
                    .set_state(id, at(0), MemberState::Left);
            }
            context.env.now += context.env.config.remove_after;
            for _ in 0..=MAX_ROUNDS_PER_PASS {
                for _ in 0..Removal::records_this_round(&context.members) {
                    removal.advance(&context.members);
                    let Some(record) = removal.current(&context.members) else {
                        continue;
                    };
                    if has_left_for_long(&context.env, record) {
                        let id = record.id();
                        removal.remove(
                            &context.env,
                            &mut context.members,
                            &mut context.effects,
                            id,
                        );
                    }
                }
            }
            let of = |state| move |record: &&Record| record.state() == state;
            let left = context
                .members
                .table
                .iter()
                .filter(of(MemberState::Left))
                .count();
            let removed = context
                .members
                .table
                .iter()
                .filter(of(MemberState::Removed))
                .count();
            assert_eq!((left, removed > 0), (0, true), "of {members}");
        }
    }
    #[test]
    fn removed_down_member_is_contacted_until_it_returns() {
        let (mut removal, mut context) = (Removal::default(), context(|_| {}));
        let (down, left) = (context.learn(7), context.learn(8));
        context
            .members
            .table
            .get_mut(down)
            .unwrap()
            .assume_heard(at(0));
        context
            .members
            .table
            .set_state(down, at(0), MemberState::Down);
        context
            .members
            .table
            .set_state(left, at(0), MemberState::Left);
        removal.remove(
            &context.env,
            &mut context.members,
            &mut context.effects,
            down,
        );
        removal.remove(
            &context.env,
            &mut context.members,
            &mut context.effects,
            left,
        );
        assert_eq!(
            removal.removed_addresses.len(),
            1,
            "the other one announced its departure"
        );
        removal.contact_removed(&context.env, &context.members, &mut context.effects, 0);
        let contacted: Vec<_> = context.effects.drain_messages().collect();
        assert_matches!(contacted[..], [Outgoing::Syn { to }] if to.address() == Some(address(7))
        );

        context
            .members
            .table
            .set_state(down, at(0), MemberState::Live);
        removal.contact_removed(&context.env, &context.members, &mut context.effects, 0);
        assert_eq!(
            (
                removal.removed_addresses.len(),
                context.effects.drain_messages().count()
            ),
            (0, 0)
        );
    }

    #[test]
    fn removal_changes_the_hash_and_is_advertised() {
        let (mut removal, mut context) = (Removal::default(), context(|_| {}));
        let id = context.learn(1);
        let hash = context.members.table.hash();
        context.env.now = at(5_000);
        removal.remove(&context.env, &mut context.members, &mut context.effects, id);
        let record = context.members.table.get(id).unwrap();
        assert_eq!(
            (record.state(), record.address()),
            (MemberState::Removed, None)
        );
        assert_eq!(record.removed_at(), Some(wall() + 5));
        assert_ne!(context.members.table.hash(), hash);
        let updates = context
            .members
            .recent_changes
            .since(context.env.now, Duration::ZERO);
        assert_eq!(updates.collect::<Vec<_>>(), [id]);
        let emitted: Vec<_> = context.effects.drain_events().collect();
        assert_matches!(emitted[..], [Event::MemberRemoved { id: emitted, .. }] if emitted == id);
    }
}
