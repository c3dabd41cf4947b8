//! Tracks what has been reported to the application about each member, and emits the member events.
//!
//! Other components decide when a member is up, down or removed. This module decides whether the
//! application hears of it, and is the only one that writes a member's [`Reported`] state.
//!
//! | Input | State | Next state | Event |
//! |---|---|---|---|
//! | up ([`emit_up`]) | `Never` | `Up` | `MemberUp` (joined), then all attributes |
//! | | `Up` or `Ended`, restarted | `Up` | `MemberUp` (restarted) |
//! | | `Ended` | `Up` | `MemberUp` (recovered) |
//! | down ([`emit_down`]) | `Up` | `Ended` | `MemberDown` |
//! | left ([`emit_status`]) | `Up` | `Ended` | `MemberLeft` |
//! | | `Ended`, not restarted, was up or leaving | `Ended` | `MemberLeft` |
//! | new address ([`emit_status`]) | `Up`, not restarted | `Up` | `MemberMoved` |
//! | restart ([`emit_status`]) | `Up` or `Ended` | the same, restarted | none |
//! | attributes ([`emit_attributes`]) | `Up` or `Ended` | the same | `AttributeChanged` |
//! | removed ([`emit_removed`]) | any | `Never` | `MemberRemoved` |
//!
//! Any other combination changes and emits nothing. "Restarted" is
//! [`Record::has_unreported_restart`]. It lasts until the member is reported as up or removed, and
//! until then `MemberDown` and `MemberLeft` carry the generation from [`ReportedGenerations`].

use alloc::vec::Vec;

use crate::api::event::{DownReason, Event, UpCause};
use crate::base::compact::ShortList;
use crate::base::identity::{Generation, Name, NodeId};
use crate::base::key_value::{Key, Value};
use crate::context::{Effects, Env, Members};
use crate::model::member_log::attribute::{ADDRESS, Declared, STATUS, user_key};
use crate::model::member_log::log::{Log, keys};
use crate::model::membership::change::MemberChange;
use crate::model::membership::ownership::{Group, ReportFields};
use crate::model::membership::{MemberState, Record, Report, Reported};

/// The permission to write what has been reported about a member.
pub(crate) struct ReportKey(());

impl Group for ReportFields {
    type Key = ReportKey;
}

/// Whether a member's attribute changes are reported to the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Attributes {
    /// Reported, because the application knows the member.
    Reported,
    /// Deferred until the member is reported as up.
    HeldBack,
}

/// Whether the application already knew a member that is reported as up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReportKind {
    /// Reported for the first time. Its attributes are reported next.
    New,
    /// Reported before.
    Old,
}

/// The failure detector's view of a member, as included in an event.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Suspicion {
    /// The member's phi, if this node observes it.
    pub(crate) phi: Option<f64>,
    /// The number of valid votes against the member.
    pub(crate) votes: usize,
}

/// For members that restarted while reported as up, the generation that the application still
/// knows. They are few, so the member record has no field for it.
#[derive(Debug, Default)]
pub(crate) struct ReportedGenerations(Vec<(NodeId, Generation)>);

impl ReportedGenerations {
    /// Records that a member has restarted from the generation `before`. Call it before
    /// [`emit_status`].
    pub(crate) fn on_restart(&mut self, members: &Members, id: NodeId, before: Generation) {
        let reported_up = |id| {
            let record = members.table.get(id);
            record.filter(|record: &&Record| record.reported() == Reported::Up)
        };
        self.0
            .retain(|(id, _)| reported_up(*id).is_some_and(Record::has_unreported_restart));
        if reported_up(id).is_some_and(|record| !record.has_unreported_restart()) {
            self.0.push((id, before));
        }
    }

    /// Returns the generation under which a member was last reported as up.
    pub(crate) fn of(&self, record: &Record) -> Generation {
        let reported = self.0.iter().find(|(id, _)| *id == record.id());
        reported.map_or(record.log().generation(), |(_, generation)| *generation)
    }
}

/// Emits `MemberUp`.
pub(crate) fn emit_up(
    members: &mut Members,
    effects: &mut Effects,
    generations: &mut ReportedGenerations,
    id: NodeId,
    suspicion: Suspicion,
) -> ReportKind {
    generations.0.retain(|(other, _)| *other != id);
    let Some(record) = members.table.get(id) else {
        debug_assert!(false, "a member that is unknown is up");
        return ReportKind::Old;
    };
    let (report, cause) = match record.reported() {
        Reported::Never => (ReportKind::New, UpCause::Joined),
        _ if record.has_unreported_restart() => (ReportKind::Old, UpCause::Restarted),
        Reported::Up | Reported::Ended => (ReportKind::Old, UpCause::Recovered),
    };
    let record = members.table.report(ReportKey(()), id, Report::Up);
    let Some((record, address)) = record.zip(record.and_then(Record::address)) else {
        debug_assert!(false, "a member without an address is not reported");
        return ReportKind::Old;
    };
    effects.emit(Event::MemberUp {
        id,
        name: record.display_name(),
        address,
        generation: record.log().generation(),
        cause,
        phi: suspicion.phi,
        votes: suspicion.votes,
    });
    report
}

/// Emits `MemberDown` if the member was reported as up.
pub(crate) fn emit_down(
    members: &mut Members,
    effects: &mut Effects,
    generations: &ReportedGenerations,
    id: NodeId,
    suspicion: Suspicion,
    reason: DownReason,
) {
    let record = members.table.get(id);
    let Some(record) = record.filter(|record| record.reported() == Reported::Up) else {
        return;
    };
    effects.emit(Event::MemberDown {
        id,
        name: record.display_name(),
        generation: generations.of(record),
        phi: suspicion.phi,
        votes: suspicion.votes,
        reason,
    });
    members.table.report(ReportKey(()), id, Report::Ended);
}

/// Emits `MemberRemoved`. `name` is the name before the removal, since a tombstone has none.
pub(crate) fn emit_removed(members: &mut Members, effects: &mut Effects, id: NodeId, name: Name) {
    members.table.report(ReportKey(()), id, Report::Removed);
    effects.emit(Event::MemberRemoved { id, name });
}

/// Emits `MemberMoved` or `MemberLeft` for a reported member, and records a restart. `generation`
/// is the generation under which the member was reported as up.
pub(crate) fn emit_status(
    env: &Env,
    members: &mut Members,
    effects: &mut Effects,
    change: &MemberChange,
    generation: Generation,
) -> Attributes {
    let (id, now) = (change.id, env.now);
    let before = change
        .old
        .get(STATUS)
        .map(Declared::decode)
        .filter(|_| change.was != MemberState::Removed);
    if change.restarted {
        members.table.report(ReportKey(()), id, Report::RestartDue);
    }
    let Some(record) = members.table.get(id) else {
        debug_assert!(false, "a member that has changed is in the table");
        return Attributes::HeldBack;
    };
    // In every other state, the next `MemberUp` has the address.
    if record.reported() == Reported::Up
        && !record.has_unreported_restart()
        && change.old.get(ADDRESS) != record.log().get(ADDRESS)
        && let Some(address) = record.address()
    {
        let name = record.display_name();
        effects.emit(Event::MemberMoved { id, name, address });
    }
    let was_up = matches!(before, Some(Declared::Up | Declared::Leaving));
    let begins_wait = record.is_unreported() && (change.restarted || !was_up);
    let is_known = record.reported() != Reported::Never;
    let has_left = record.state() == MemberState::Left && change.was != MemberState::Left;
    // The application considers a member up until another event, even if it has restarted and
    // leaves before rejoining. A member that was marked down may also turn out to have left.
    let ends = record.reported() == Reported::Up || was_up && !record.has_unreported_restart();
    if is_known && has_left && ends {
        let event = Event::MemberLeft {
            id,
            name: record.display_name(),
            generation,
        };
        effects.emit(event);
        members.table.report(ReportKey(()), id, Report::Ended);
    }
    if begins_wait {
        // The wait to report the member as up starts now.
        members.table.reenter_state(id, now);
    }
    if is_known {
        Attributes::Reported
    } else {
        Attributes::HeldBack
    }
}

/// Emits an event for each attribute of a member that differs from the log `old`.
pub(crate) fn emit_attributes(members: &Members, effects: &mut Effects, id: NodeId, old: &Log) {
    let record = members.table.get(id);
    let changes = record.map(|record| changes(old, record.log()));
    for (key, value) in changes.into_iter().flatten() {
        effects.emit(Event::AttributeChanged { id, key, value });
    }
}

/// Returns the application keys whose values differ between two states of a log, with their new
/// values. O(n log n) in the total number of entries.
fn changes(old: &Log, new: &Log) -> ShortList<(Key, Option<Value>), 2> {
    let same_generation = old.generation() == new.generation();
    let mut changes = ShortList::new();
    let mut emit_change = |key: &[u8], value: Option<&[u8]>| {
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
            Err(_) if !complete && entry.value.is_some() => emit_change(entry.key, None),
            _ => {}
        }
    }
    for entry in later {
        let before = find(entry.key).ok().and_then(|at| *before.get(at)?);
        if entry.version > known && before != entry.value {
            emit_change(entry.key, entry.value);
        }
    }
    changes
}

/// Updates what has been reported about a member without emitting an event.
#[cfg(test)]
pub(crate) fn assume(members: &mut Members, id: NodeId, report: Report) {
    assert!(members.table.report(ReportKey(()), id, report).is_some());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hlc::Stamp;
    use crate::model::member_log::attribute::ADDRESS;
    use crate::protocol::testing::context;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn shown(log: &Log) -> BTreeMap<&[u8], &[u8]> {
        let entries = log.entries();
        entries
            .filter_map(|entry| Some((entry.key, entry.value?)))
            .collect()
    }

    proptest! {
        #[test]
        fn unreported_members_match_a_scan(
            steps in proptest::collection::vec((2_u8..6, 0..5, 0..4_usize), 1..60),
        ) {
            use MemberState::{Down, Left, Live, Removed};
            let mut context = context(|_| ());
            let now = context.env.now;
            for (id, step, choice) in steps {
                let (id, table) = (NodeId::from_u64(id.into()), &mut context.members.table);
                table.ensure(id, now);
                let status = [Declared::Joining, Declared::Up, Declared::Up, Declared::Leaving];
                let status = Some(status[choice].encode());
                let address = (choice > 0).then_some(&[127, 0, 0, 1, 1, 1][..]);
                let report = [Report::Up, Report::Ended, Report::Removed, Report::RestartDue];
                match step {
                    0 => _ = table.change_log(id, |log| log.write(0, STATUS, status)),
                    1 => _ = table.change_log(id, |log| log.write(0, ADDRESS, address)),
                    2 => _ = table.set_state(id, now, [Live, Down, Left, Removed][choice]),
                    3 => _ = table.report(ReportKey(()), id, report[choice]),
                    _ => table.prune(|_| true),
                }
                let scanned = table.iter().filter(|it| it.is_unreported()).map(Record::id);
                prop_assert!(table.unreported().map(Record::id).eq(scanned));
            }
        }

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
            let emitted = changes(&old, &log);
            let mut after: BTreeMap<Vec<u8>, Vec<u8>> = BTreeMap::new();
            for (key, value) in shown(&old) {
                after.insert(key.to_vec(), value.to_vec());
            }
            for (key, value) in emitted {
                let key = key.as_str().as_bytes().to_vec();
                let before = match value {
                    Some(value) => after.insert(key, value.as_bytes().to_vec()) != Some(value.as_bytes().to_vec()),
                    None => after.remove(&key).is_some(),
                };
                prop_assert!(before, "each event reports a real change");
            }
            let expected: BTreeMap<Vec<u8>, Vec<u8>> =
                shown(&log).into_iter().map(|(k, v)| (k.to_vec(), v.to_vec())).collect();
            prop_assert_eq!(after, expected);
        }
    }
}
