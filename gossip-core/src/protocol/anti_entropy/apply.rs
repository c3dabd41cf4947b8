//! Applies complete deltas to the table.
//!
//! `apply` modifies the table and returns a [`MemberChange`]. The node passes it to the other
//! components, and then emits events through [`member_events`](crate::protocol::member_events).

use crate::base::identity::{Generation, Name, NodeId};
use crate::base::logging::log;
use crate::context::{Effects, Env, Members, add};
use crate::model::member_log::attribute::{ADDRESS, Declared, STATUS, VOTES};
use crate::model::member_log::entry::Entries;
use crate::model::member_log::log::{CompleteDelta, Log};
use crate::model::membership::capacity::CapacityPool;
use crate::model::membership::change::MemberChange;
use crate::model::membership::observers::is_near;
use crate::model::membership::{MemberState, Record};
use crate::wire::message::Delta;

/// Applies a complete delta about another member to the table.
pub(super) fn apply(
    env: &Env,
    members: &mut Members,
    effects: &mut Effects,
    id: NodeId,
    delta: &CompleteDelta<'_>,
) -> Option<MemberChange> {
    debug_assert_ne!(id, env.own_id, "only this node writes its log");
    let now = env.now;
    let held = members.table.get(id);
    let old = held.map_or_else(|| Log::new(Generation::ZERO), |record| record.log().clone());
    let was = held.map_or(MemberState::Live, |record| record.state());
    let name = held.map_or_else(Name::placeholder, Record::display_name);
    let down = held.filter(|record| record.state() == MemberState::Down);
    let down_at = down.and_then(Record::address);
    members.table.apply(id, now, delta);
    members.recent_changes.record(id, now);
    members.retain_oversized(|other| other != id);
    count_entries(effects, delta, &old);
    log!(trace, effects.logger, "repair", "applied a member log delta",
        member = %id, after = delta.after, frontier = delta.frontier);

    let Some(record) = members.table.get(id) else {
        debug_assert!(false, "the table has taken over the claim");
        return None;
    };
    let new = record.log();
    debug_assert_eq!(new.generation(), delta.generation);
    debug_assert!(new.frontier() >= delta.frontier);
    let restarted = old.frontier() > 0 && new.generation() > old.generation();
    let is_new = old.frontier() == 0;
    // An empty log, without even an address, belongs to no running node.
    let is_removed = new.size() == 0 || new.removed_at().is_some();
    let state = if is_removed {
        MemberState::Removed
    } else {
        state_of(record, was, restarted)
    };
    let moved = old.get(ADDRESS) != new.get(ADDRESS);
    let votes = new.get(VOTES).unwrap_or_default().to_vec();

    let changed = members.table.set_state(id, now, state);
    let k = usize::from(env.config.neighbours);
    effects.stale.neighbours |=
        changed || (is_new || moved) && is_near(&members.table, env.own_id, id, k);
    effects.stale.verdicts |= changed;
    let is_removed_now = changed && is_removed && !is_new;
    Some(MemberChange {
        id,
        old,
        was,
        is_new,
        restarted,
        is_removed,
        removed_name: is_removed_now.then_some(name),
        address_when_removed: down_at.filter(|_| is_removed_now),
        votes,
    })
}

/// Marks a member as left if a part of its oversized log says so (rule E12a). The log stays as it
/// is, because peers that fetched it from this node would miss the refused entries for good.
pub(crate) fn apply_refused_leave(
    env: &Env,
    members: &mut Members,
    effects: &mut Effects,
    delta: &Delta<'_>,
) -> Option<MemberChange> {
    let id = delta.origin;
    members.oversized().binary_search(&id).ok()?;
    let record = members
        .table
        .get(id)
        .filter(|it| it.log().generation() == delta.generation)?;
    let status = Entries::new(delta.entries)
        .find(|entry| entry.key == STATUS)?
        .value?;
    if Declared::decode(status) != Declared::Left
        || !members.table.is_living(id)
        || !members
            .table
            .has_capacity_for(&env.config, Some(record.state()), CapacityPool::Gone)
    {
        return None;
    }
    let (old, was) = (record.log().clone(), record.state());
    members.table.set_state(id, env.now, MemberState::Left);
    members.retain_oversized(|_| true);
    (effects.stale.neighbours, effects.stale.verdicts) = (true, true);
    Some(MemberChange {
        id,
        votes: old.get(VOTES).unwrap_or_default().to_vec(),
        old,
        was,
        is_new: false,
        restarted: false,
        is_removed: false,
        removed_name: None,
        address_when_removed: None,
    })
}

/// Adds the entries of a complete delta that the old log did not hold to the `entries_applied`
/// metric.
fn count_entries(effects: &mut Effects, delta: &CompleteDelta<'_>, old: &Log) {
    let after = if delta.after == 0 { 0 } else { old.frontier() };
    let entries = Entries::new(delta.entries).after(after);
    let n = Entries::new(entries).count();
    add(&mut effects.metrics.entries_applied, n);
}

/// The state of a member after a delta that did not remove it. `was` is its state before.
fn state_of(record: &Record, was: MemberState, restarted: bool) -> MemberState {
    if record.declared() == Declared::Left {
        MemberState::Left
    } else if was == MemberState::Down && !restarted {
        MemberState::Down
    } else {
        // If it was removed, it has written since, so it is alive.
        MemberState::Live
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;
    use core::assert_matches;

    use super::*;
    use crate::api::event::Event;
    use crate::model::member_log::attribute::STATUS;
    use crate::model::membership::Report;
    use crate::protocol::member_events::{
        Attributes, assume, emit_attributes, emit_removed, emit_status,
    };
    use crate::protocol::testing::{Context, address, context, generation, log_of};

    /// Applies a log and returns the resulting events.
    fn learn(context: &mut Context, number: u16, log: &Log) -> Vec<Event> {
        let id = NodeId::from_u64(u64::from(number));
        let change = apply(
            &context.env,
            &mut context.members,
            &mut context.effects,
            id,
            &log.delta_after(0),
        )
        .unwrap();
        if let Some(name) = change.removed_name.clone() {
            emit_removed(&mut context.members, &mut context.effects, id, name);
        }
        if emit_status(
            &context.env,
            &mut context.members,
            &mut context.effects,
            &change,
            log.generation(),
        ) == Attributes::Reported
        {
            emit_attributes(&context.members, &mut context.effects, id, &change.old);
        }
        context.effects.drain_events().collect()
    }

    fn record(context: &mut Context, number: u16) -> &mut Record {
        let id = NodeId::from_u64(u64::from(number));
        context.members.table.get_mut(id).unwrap()
    }

    fn attribute(events: &[Event]) -> Option<&[u8]> {
        events.iter().find_map(|event| match event {
            Event::AttributeChanged { value, .. } => Some(value.as_ref()?.as_bytes()),
            _ => None,
        })
    }

    #[test]
    fn attributes_are_deferred_until_member_up() {
        let mut context = context(|_| ());
        let mut log = log_of(generation(), 1, Declared::Joining);
        log.write(0, b"role", Some(b"db"));
        assert_eq!(learn(&mut context, 1, &log), []);
        assert!(!record(&mut context, 1).is_unreported(), "it joins");
        log.write(0, STATUS, Some(Declared::Up.encode()));
        assert_eq!(learn(&mut context, 1, &log), []);
        assert!(record(&mut context, 1).is_unreported());
        assume(&mut context.members, NodeId::from_u64(1), Report::Up);
        log.write(0, b"role", Some(b"web"));
        let events = learn(&mut context, 1, &log);
        assert_eq!(attribute(&events), Some(&b"web"[..]));
    }

    #[test]
    fn a_new_address_is_reported_once_unless_member_up_will_carry_it() {
        use crate::model::member_log::attribute::encode_address;

        let mut context = context(|_| ());
        let mut log = log_of(generation(), 1, Declared::Up);
        learn(&mut context, 1, &log);
        for (report, port, is_reported) in [
            (Report::Up, 2, true),
            (Report::Up, 2, false),
            (Report::Ended, 3, false),
            (Report::Up, 1, true),
        ] {
            assume(&mut context.members, NodeId::from_u64(1), report);
            log.write(0, ADDRESS, Some(&encode_address(address(port))));
            let moved = is_reported.then(|| Event::MemberMoved {
                id: NodeId::from_u64(1),
                name: record(&mut context, 1).display_name(),
                address: address(port),
            });
            assert_eq!(learn(&mut context, 1, &log), moved.as_slice());
        }
        let later = Generation::new(generation().stamp().next());
        assert_eq!(learn(&mut context, 1, &log_of(later, 4, Declared::Up)), []);
    }

    #[test]
    fn restarted_member_is_reported_again_once_up() {
        let mut context = context(|_| ());
        learn(&mut context, 1, &log_of(generation(), 1, Declared::Up));
        assume(&mut context.members, NodeId::from_u64(1), Report::Up);
        let later = Generation::new(generation().stamp().next());
        let mut second = log_of(later, 1, Declared::Joining);
        learn(&mut context, 1, &second);
        assert!(record(&mut context, 1).has_unreported_restart());
        assert!(!record(&mut context, 1).is_unreported());
        second.write(0, STATUS, Some(Declared::Up.encode()));
        learn(&mut context, 1, &second);
        assert!(record(&mut context, 1).is_unreported());
    }

    #[test]
    fn leaving_and_removal_are_reported_once() {
        let mut context = context(|_| ());
        let mut log = log_of(generation(), 1, Declared::Up);
        learn(&mut context, 1, &log);
        assume(&mut context.members, NodeId::from_u64(1), Report::Up);
        log.write(0, STATUS, Some(Declared::Left.encode()));
        let events = learn(&mut context, 1, &log);
        assert_matches!(events[..], [Event::MemberLeft { .. }]);
        log.write(0, b"role", Some(b"db"));
        log.make_tombstone(0);
        let events = learn(&mut context, 1, &log);
        assert_matches!(events[..], [Event::MemberRemoved { .. }]);
        log.write(0, b"role", Some(b"db"));
        log.make_tombstone(0);
        assert_eq!(learn(&mut context, 1, &log), []);
    }

    #[test]
    fn member_that_leaves_while_rejoining_is_reported_left() {
        let mut context = context(|_| ());
        learn(&mut context, 1, &log_of(generation(), 1, Declared::Up));
        assume(&mut context.members, NodeId::from_u64(1), Report::Up);
        let later = Generation::new(generation().stamp().next());
        let mut second = log_of(later, 1, Declared::Joining);
        assert_eq!(learn(&mut context, 1, &second), []);
        second.write(0, STATUS, Some(Declared::Left.encode()));
        let events = learn(&mut context, 1, &second);
        assert_matches!(events[..], [Event::MemberLeft { .. }]);
    }

    #[test]
    fn down_member_that_restarts_to_leave_is_not_reported() {
        let mut context = context(|_| ());
        learn(&mut context, 1, &log_of(generation(), 1, Declared::Up));
        assume(&mut context.members, NodeId::from_u64(1), Report::Ended);
        let later = Generation::new(generation().stamp().next());
        let mut second = log_of(later, 1, Declared::Up);
        assert_eq!(learn(&mut context, 1, &second), []);
        second.write(0, STATUS, Some(Declared::Left.encode()));
        assert_eq!(learn(&mut context, 1, &second), []);
    }

    #[test]
    fn departure_of_an_unreported_member_emits_nothing() {
        let mut context = context(|_| ());
        let mut log = log_of(generation(), 1, Declared::Up);
        learn(&mut context, 1, &log);
        log.write(0, STATUS, Some(Declared::Left.encode()));
        assert_eq!(learn(&mut context, 1, &log), []);
    }

    #[test]
    fn new_entries_alone_do_not_revive_a_member() {
        let mut context = context(|_| ());
        let id = context.learn(1);
        let now = context.env.now;
        context.members.table.set_state(id, now, MemberState::Down);
        let mut log = log_of(generation(), 1, Declared::Up);
        log.write(0, b"role", Some(b"db"));
        learn(&mut context, 1, &log);
        assert_eq!(
            context.members.table.get(id).unwrap().state(),
            MemberState::Down
        );
        log.make_tombstone(0);
        log.write(0, b"role", None);
        let change = apply(
            &context.env,
            &mut context.members,
            &mut context.effects,
            id,
            &log.delta_after(0),
        )
        .unwrap();
        assert_eq!(change.address_when_removed, Some(address(1)));
    }
}
