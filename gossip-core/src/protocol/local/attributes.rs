//! Writes the application's attributes to this node's log.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::api::command::{CommandError, check_small};
use crate::api::event::Event;
use crate::base::key_value::{Key, Value};
use crate::context::{Effects, Env, Members};
use crate::model::member_log::attribute::{
    CAPABILITIES, CHANNEL_MARKER, COORDINATE, LOG_TOMBSTONE_DIVISOR, MAP_WITNESS,
    MEMBERSHIP_SETTINGS, SEED_DUTY,
};
use crate::model::member_log::entry::Entry;
use crate::model::member_log::log::Log;

/// The entries that use the protocol's reserve, so that attributes never displace them.
const RESERVED_ENTRIES: [&[u8]; 6] = [
    CAPABILITIES,
    CHANNEL_MARKER,
    MAP_WITNESS,
    COORDINATE,
    SEED_DUTY,
    MEMBERSHIP_SETTINGS,
];

/// Writes or deletes several attributes atomically.
///
/// # Errors
/// As for [`set`]. Only the result must fit, not each step towards it. Nothing is changed.
pub(crate) fn set_many(
    env: &Env,
    members: &mut Members,
    effects: &mut Effects,
    changes: &[(Key, Option<Value>)],
) -> Result<(), CommandError> {
    for (key, value) in changes {
        check_small(Some(key), value.as_ref())?;
    }
    let Some(mut trial) = members.own_log(env).cloned() else {
        return Ok(());
    };
    let before = live_size(&trial);
    // No change that fits gets this far, and each write takes time in proportion to the log.
    let hopeless = max_state(env)
        .saturating_mul(2)
        .saturating_add(trial.size());
    let mut writes = Vec::new();
    for (key, value) in changes {
        let (key, value) = (key.as_str().as_bytes(), value.as_ref().map(Value::as_bytes));
        if trial.get(key) != value {
            check_entry(env, key, value)?;
            trial.write(env.age(), key, value);
            check_growth(env, hopeless, trial.size())?;
            writes.push((key, value));
        }
    }
    check_growth(env, before, live_size(&trial))?;
    for (key, value) in writes {
        effects.publish(env, members, key, value);
    }
    collect_early(env, members);
    Ok(())
}

/// Writes the stored attributes that fit, in their order, and reports the others.
pub(crate) fn restore(
    env: &Env,
    members: &mut Members,
    effects: &mut Effects,
    stored: Vec<(Key, Value)>,
) {
    let mut attributes = BTreeMap::new();
    for (key, value) in stored {
        if set(
            env,
            members,
            effects,
            key.as_str().as_bytes(),
            Some(value.as_bytes()),
        )
        .is_err()
        {
            attributes.insert(key, value);
        }
    }
    if !attributes.is_empty() {
        effects.emit(Event::AttributesNotRestored { attributes });
    }
}

/// Writes or deletes an attribute. Does nothing if that would not change its value.
///
/// # Errors
/// [`CommandError`] if the entry does not fit in a datagram or the state is full. Nothing is
/// changed.
pub(crate) fn set(
    env: &Env,
    members: &mut Members,
    effects: &mut Effects,
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<(), CommandError> {
    let Some(own) = members.own_log(env) else {
        return Ok(());
    };
    let (mut before, mut replaced, mut old) = (0_usize, 0, None);
    for (entry, size) in counted_sizes(own) {
        before = before.saturating_add(size);
        if entry.key == key {
            replaced = size;
            old = entry.value;
        }
    }
    if old == value {
        return Ok(());
    }
    check_entry(env, key, value)?;
    if value.is_some() {
        let added = own.size_of_next(env.age(), key, value);
        let after = before.saturating_sub(replaced).saturating_add(added);
        check_growth(env, before, after)?;
    }
    effects.publish(env, members, key, value);
    collect_early(env, members);
    Ok(())
}

/// Each entry with the bytes that count towards `max_state`. Tombstones have none, since they are
/// collected when live entries need the space.
fn counted_sizes(own: &Log) -> impl Iterator<Item = (Entry<'_>, usize)> {
    own.entries().with_bytes().map(|(entry, bytes)| {
        let is_exempt = entry.value.is_none() || RESERVED_ENTRIES.contains(&entry.key);
        (entry, if is_exempt { 0 } else { bytes.len() })
    })
}

fn live_size(own: &Log) -> usize {
    counted_sizes(own).map(|(_, size)| size).sum()
}

fn check_entry(env: &Env, key: &[u8], value: Option<&[u8]>) -> Result<(), CommandError> {
    let size = key.len().saturating_add(value.map_or(0, <[u8]>::len));
    let limit = env.max_entry_bytes();
    if size > limit {
        return Err(CommandError::EntryTooLarge { size, limit });
    }
    Ok(())
}

/// Refuses a size above both `max_state` and `allowed`. A state over its limit may thus shrink.
fn check_growth(env: &Env, allowed: usize, size: usize) -> Result<(), CommandError> {
    let limit = max_state(env);
    if size > limit && size > allowed {
        return Err(CommandError::StateFull { size, limit });
    }
    Ok(())
}

fn max_state(env: &Env) -> usize {
    usize::try_from(env.config.max_state).unwrap_or(usize::MAX)
}

/// Garbage-collects this node's oldest tombstones early if the log exceeds `max_state` (rule T4a).
/// The most recent are kept, because a peer that has missed a collected one must be sent the whole
/// log.
fn collect_early(env: &Env, members: &mut Members) {
    let limit = max_state(env);
    let Some(own) = members.own_log(env) else {
        return;
    };
    let min = limit.div_euclid(LOG_TOMBSTONE_DIVISOR);
    let Some(over) = own.size().checked_sub(limit) else {
        return;
    };
    let dead = own.dead_size();
    if dead > min {
        // Collect an eighth more than necessary, so that collection happens in batches.
        let bytes = over.saturating_add(limit.div_euclid(8));
        let bytes = bytes.min(dead.saturating_sub(min.div_euclid(2)));
        let own = env.own_id;
        members
            .table
            .change_log(own, |log| log.collect_earliest(bytes));
    }
}
