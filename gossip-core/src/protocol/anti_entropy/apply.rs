//! Applies complete deltas to the table and emits the resulting events.
//!
//! `apply` modifies the table and returns a [`MemberChange`]. The node passes it to the other
//! components, and then emits events through [`emit_status`] and [`emit_attributes`].

use alloc::vec::Vec;
use core::net::SocketAddr;

use smallvec::SmallVec;

use crate::api::event::Event;
use crate::base::identity::{Generation, Name, NodeId};
use crate::base::key_value::{Key, Value};
use crate::context::{Effects, Env, Members, add};
use crate::model::member_log::attribute::{ADDRESS, Declared, STATUS, VOTES, user_key};
use crate::model::member_log::entry::Entries;
use crate::model::member_log::log::{Claim, Log, keys};
use crate::model::membership::observers::is_near;
use crate::model::membership::{MemberState, Record, Told};

/// What a complete delta changed about a member, for the other components.
#[derive(Debug)]
pub(crate) struct MemberChange {
    pub(crate) id: NodeId,
    /// The previous log.
    pub(crate) old: Log,
    /// The previous condition.
    pub(crate) was: MemberState,
    /// Whether the member was unknown before.
    pub(crate) is_new: bool,
    /// Whether the member's generation changed.
    pub(crate) restarted: bool,
    /// Whether the new log marks the member as removed.
    pub(crate) is_removed: bool,
    /// The member's last address, if this delta removed it while it was down.
    pub(crate) address_when_removed: Option<SocketAddr>,
    /// The member's current vote list, encoded.
    pub(crate) votes: Vec<u8>,
}

/// Whether a member's attribute changes are reported to the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Attributes {
    /// Reported, because the application knows the member.
    Told,
    /// Deferred until the member is reported as up.
    HeldBack,
}

/// Applies a complete delta about another member to the table.
pub(super) fn apply(
    env: &Env,
    members: &mut Members,
    effects: &mut Effects,
    id: NodeId,
    claim: &Claim<'_>,
) -> Option<MemberChange> {
    debug_assert_ne!(id, env.own_id, "only this node writes its log");
    let now = env.now;
    let held = members.table.get(id);
    let old = held.map_or_else(|| Log::new(Generation::ZERO), |record| record.log.clone());
    let was = held.map_or(MemberState::Live, |record| record.condition);
    let name = held.map_or_else(Name::placeholder, Record::display_name);
    let down = held.filter(|record| record.condition == MemberState::Down);
    let down_at = down.and_then(Record::address);
    members.table.apply(id, now, claim);
    if let Some(record) = members.table.get_mut(id) {
        record.served = 0;
    }
    members.recent_changes.note(id, now);
    count_entries(effects, claim, &old);

    let Some(record) = members.table.get(id) else {
        debug_assert!(false, "the table has taken over the claim");
        return None;
    };
    let new = &record.log;
    debug_assert_eq!(new.generation(), claim.generation);
    debug_assert!(new.frontier() >= claim.frontier);
    let restarted = old.frontier() > 0 && new.generation() > old.generation();
    let is_new = old.frontier() == 0;
    // An empty log, without even an address, belongs to no running node.
    let is_removed = new.size() == 0 || new.buried().is_some();
    let condition = if is_removed {
        MemberState::Removed
    } else {
        condition_of(record, was, restarted)
    };
    let moved = old.get(ADDRESS) != new.get(ADDRESS);
    let votes = new.get(VOTES).unwrap_or_default().to_vec();

    let changed = members.table.set_state(id, now, condition);
    let k = usize::from(env.config.neighbours);
    effects.stale.neighbours |=
        changed || (is_new || moved) && is_near(&members.table, env.own_id, id, k);
    effects.stale.verdicts |= changed;
    let is_removed_now = changed && is_removed && !is_new;
    if is_removed_now {
        effects.emit(Event::MemberRemoved { id, name });
    }
    Some(MemberChange {
        id,
        old,
        was,
        is_new,
        restarted,
        is_removed,
        address_when_removed: down_at.filter(|_| is_removed_now),
        votes,
    })
}

/// Counts the entries of a complete delta that the old log did not hold.
fn count_entries(effects: &mut Effects, claim: &Claim<'_>, old: &Log) {
    let after = if claim.after == 0 { 0 } else { old.frontier() };
    let entries = Entries::new(claim.run).after(after);
    let n = Entries::new(entries).count();
    add(&mut effects.metrics.entries_applied, n);
}

/// The condition of a member whose log is not a member tombstone.
fn condition_of(record: &Record, was: MemberState, restarted: bool) -> MemberState {
    if record.declared() == Declared::Left {
        MemberState::Left
    } else if was == MemberState::Down && !restarted {
        MemberState::Down
    } else {
        // If it was removed, it has written since, so it is alive.
        MemberState::Live
    }
}

/// Emits `MemberLeft` if a reported member has left, and records a restart. `told` is the
/// generation under which the member was reported as up.
pub(crate) fn emit_status(
    env: &Env,
    members: &mut Members,
    effects: &mut Effects,
    change: &MemberChange,
    told: Generation,
) -> Attributes {
    let (id, now) = (change.id, env.now);
    let before = change
        .old
        .get(STATUS)
        .map(Declared::decode)
        .filter(|_| change.was != MemberState::Removed);
    let Some(record) = members.table.get_mut(id) else {
        debug_assert!(false, "a member that has changed is in the table");
        return Attributes::HeldBack;
    };
    record.returns |= change.restarted && record.told != Told::Never;
    let took_part = matches!(before, Some(Declared::Up | Declared::Leaving));
    if record.is_unreported() && (change.restarted || !took_part) {
        // The wait to report the member as up starts now.
        record.since = now;
        record.is_doubted = false;
    }
    if record.told == Told::Never {
        return Attributes::HeldBack;
    }
    let has_left = record.condition == MemberState::Left && change.was != MemberState::Left;
    // The application considers a member up until another event, even if it has restarted and
    // leaves before rejoining. A member that was marked down may also turn out to have left.
    let ends = record.told == Told::Up || took_part && !record.returns;
    if has_left && ends {
        record.told = Told::Ended;
        let event = Event::MemberLeft {
            id,
            name: record.display_name(),
            generation: told,
        };
        effects.emit(event);
    }
    Attributes::Told
}

/// Emits an event for each attribute of a member that differs from the log `old`.
pub(crate) fn emit_attributes(members: &Members, effects: &mut Effects, id: NodeId, old: &Log) {
    let record = members.table.get(id);
    let changes = record.map(|record| changes(old, &record.log));
    for (key, value) in changes.into_iter().flatten() {
        effects.emit(Event::AttributeChanged { id, key, value });
    }
}

/// Returns the application keys whose values differ between two states of a log, with their new
/// values. O(n log n) in the total number of entries.
fn changes(old: &Log, new: &Log) -> SmallVec<[(Key, Option<Value>); 2]> {
    let same_generation = old.generation() == new.generation();
    let mut changes = SmallVec::new();
    let mut note = |key: &[u8], value: Option<&[u8]>| {
        let Some(Ok(key)) = user_key(key).map(Key::new) else {
            return;
        };
        if let Ok(value) = value.map(Value::new).transpose() {
            changes.push((key, value));
        }
    };
    let known = if same_generation { old.frontier() } else { 0 };
    let complete = same_generation && new.floor() <= known;
    // If the old log was only extended, only keys written since then can differ.
    let later = new.after(if complete { known } else { 0 });
    let keys = keys(later);
    let find = |key: &[u8]| keys.binary_search_by_key(&key, |(key, _)| *key);
    let mut before = alloc::vec![None; keys.len()];
    for entry in old.entries() {
        match find(entry.key).map(|at| before.get_mut(at)) {
            Ok(Some(before)) => *before = entry.value,
            Err(_) if !complete && entry.value.is_some() => note(entry.key, None),
            _ => {}
        }
    }
    for entry in later {
        let before = find(entry.key).ok().and_then(|at| *before.get(at)?);
        if entry.version > known && before != entry.value {
            note(entry.key, entry.value);
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hlc::Stamp;
    use crate::protocol::testing::{Context, address, context, generation, log_of};
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn shown(log: &Log) -> BTreeMap<&[u8], &[u8]> {
        let entries = log.entries();
        entries
            .filter_map(|entry| Some((entry.key, entry.value?)))
            .collect()
    }

    /// Applies a log and returns the resulting events.
    fn learn(context: &mut Context, number: u16, log: &Log) -> Vec<Event> {
        let id = NodeId::from_u64(u64::from(number));
        let change = apply(
            &context.env,
            &mut context.members,
            &mut context.effects,
            id,
            &log.claim_after(0),
        )
        .unwrap();
        if emit_status(
            &context.env,
            &mut context.members,
            &mut context.effects,
            &change,
            log.generation(),
        ) == Attributes::Told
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
    fn the_attributes_of_a_member_are_held_back_until_it_is_told_to_be_up() {
        let mut context = context(|_| ());
        let mut log = log_of(generation(), 1, Declared::Joining);
        log.write(0, b"role", Some(b"db"));
        assert_eq!(learn(&mut context, 1, &log), []);
        assert!(!record(&mut context, 1).is_unreported(), "it joins");
        log.write(0, STATUS, Some(Declared::Up.encode()));
        assert_eq!(learn(&mut context, 1, &log), []);
        assert!(record(&mut context, 1).is_unreported());
        record(&mut context, 1).told = Told::Up;
        log.write(0, b"role", Some(b"web"));
        let events = learn(&mut context, 1, &log);
        assert_eq!(attribute(&events), Some(&b"web"[..]));
    }

    #[test]
    fn a_member_that_has_restarted_is_to_be_told_again_once_it_is_up() {
        let mut context = context(|_| ());
        learn(&mut context, 1, &log_of(generation(), 1, Declared::Up));
        record(&mut context, 1).told = Told::Up;
        let later = Generation::new(generation().stamp().next());
        let mut second = log_of(later, 1, Declared::Joining);
        learn(&mut context, 1, &second);
        assert!(record(&mut context, 1).returns);
        assert!(!record(&mut context, 1).is_unreported());
        second.write(0, STATUS, Some(Declared::Up.encode()));
        learn(&mut context, 1, &second);
        assert!(record(&mut context, 1).is_unreported());
    }

    #[test]
    fn leaving_and_removal_are_told_once() {
        let mut context = context(|_| ());
        let mut log = log_of(generation(), 1, Declared::Up);
        learn(&mut context, 1, &log);
        record(&mut context, 1).told = Told::Up;
        log.write(0, STATUS, Some(Declared::Left.encode()));
        let events = learn(&mut context, 1, &log);
        assert!(matches!(events[..], [Event::MemberLeft { .. }]));
        log.write(0, b"role", Some(b"db"));
        log.bury(0);
        let events = learn(&mut context, 1, &log);
        assert!(matches!(events[..], [Event::MemberRemoved { .. }]));
        log.write(0, b"role", Some(b"db"));
        log.bury(0);
        assert_eq!(learn(&mut context, 1, &log), []);
    }

    #[test]
    fn a_member_that_restarts_and_leaves_before_it_has_joined_again_is_told_to_have_left() {
        let mut context = context(|_| ());
        learn(&mut context, 1, &log_of(generation(), 1, Declared::Up));
        record(&mut context, 1).told = Told::Up;
        let later = Generation::new(generation().stamp().next());
        let mut second = log_of(later, 1, Declared::Joining);
        assert_eq!(learn(&mut context, 1, &second), []);
        second.write(0, STATUS, Some(Declared::Left.encode()));
        let events = learn(&mut context, 1, &second);
        assert!(matches!(events[..], [Event::MemberLeft { .. }]));
    }

    #[test]
    fn a_member_that_was_held_down_and_restarts_to_leave_is_not_told_again() {
        let mut context = context(|_| ());
        learn(&mut context, 1, &log_of(generation(), 1, Declared::Up));
        record(&mut context, 1).told = Told::Ended;
        let later = Generation::new(generation().stamp().next());
        let mut second = log_of(later, 1, Declared::Up);
        assert_eq!(learn(&mut context, 1, &second), []);
        second.write(0, STATUS, Some(Declared::Left.encode()));
        assert_eq!(learn(&mut context, 1, &second), []);
    }

    #[test]
    fn nothing_is_told_of_the_end_of_a_member_that_was_never_told_to_be_up() {
        let mut context = context(|_| ());
        let mut log = log_of(generation(), 1, Declared::Up);
        learn(&mut context, 1, &log);
        log.write(0, STATUS, Some(Declared::Left.encode()));
        assert_eq!(learn(&mut context, 1, &log), []);
    }

    #[test]
    fn a_member_that_is_down_stays_so_whatever_others_tell_of_the_same_generation() {
        let mut context = context(|_| ());
        let id = context.learn(1);
        let now = context.env.now;
        context.members.table.set_state(id, now, MemberState::Down);
        let mut log = log_of(generation(), 1, Declared::Up);
        log.write(0, b"role", Some(b"db"));
        learn(&mut context, 1, &log);
        assert_eq!(
            context.members.table.get(id).unwrap().condition,
            MemberState::Down
        );
        log.bury(0);
        log.write(0, b"role", None);
        let change = apply(
            &context.env,
            &mut context.members,
            &mut context.effects,
            id,
            &log.claim_after(0),
        )
        .unwrap();
        assert_eq!(change.address_when_removed, Some(address(1)));
    }

    proptest! {
        /// Exactly the keys whose values changed are reported, once each, after any sequence of
        /// writes, deletes, garbage collection and restarts.
        #[test]
        fn each_changed_attribute_is_reported_once(
            writes in proptest::collection::vec((0_u8..6, any::<Option<bool>>(), any::<bool>()), 1..60),
            copy_at in 0_usize..60, restarts in any::<bool>(),
        ) {
            let generation = |n| Generation::new(Stamp::from_bits(n));
            let mut log = Log::new(generation(1));
            let mut old = Log::default();
            for (step, (key, value, collect)) in writes.into_iter().enumerate() {
                let age = u64::try_from(step).unwrap();
                let value = value.map(|v| [u8::from(v)]);
                log.write(age, &[key + 97], value.as_ref().map(|v| &v[..]));
                if collect {
                    log.collect(age.saturating_sub(3));
                }
                if step == copy_at {
                    old = log.clone();
                    if restarts {
                        log.reissue(generation(2), age);
                    }
                }
            }
            let told = changes(&old, &log);
            let mut after: BTreeMap<Vec<u8>, Vec<u8>> = BTreeMap::new();
            for (key, value) in shown(&old) {
                after.insert(key.to_vec(), value.to_vec());
            }
            for (key, value) in told {
                let key = key.as_str().as_bytes().to_vec();
                let before = match value {
                    Some(value) => after.insert(key, value.as_bytes().to_vec()) != Some(value.as_bytes().to_vec()),
                    None => after.remove(&key).is_some(),
                };
                prop_assert!(before, "what is told differs");
            }
            let expected: BTreeMap<Vec<u8>, Vec<u8>> =
                shown(&log).into_iter().map(|(k, v)| (k.to_vec(), v.to_vec())).collect();
            prop_assert_eq!(after, expected);
        }
    }
}
