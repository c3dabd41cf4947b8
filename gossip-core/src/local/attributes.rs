//! Writes the application's attributes to this node's log.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::command::{CommandError, Key, Value};
use crate::context::Context;
use crate::event::Event;
use crate::state::attribute::{LOG_TOMBSTONE_DIVISOR, MEMBERSHIP_SETTINGS};
use crate::state::log::Log;

/// Writes or deletes several attributes atomically.
///
/// # Errors
/// As for [`set`], for the first change that is rejected. Nothing is changed.
pub(crate) fn set_many(
    context: &mut Context,
    changes: &[(Key, Option<Value>)],
) -> Result<(), CommandError> {
    let changes = changes.iter().map(|(key, value)| {
        let value = value.as_ref().map(Value::as_bytes);
        (key.as_str().as_bytes(), value)
    });
    let Some(mut trial) = context.own_log().cloned() else {
        return Ok(());
    };
    for (key, value) in changes.clone() {
        check(context, &trial, key, value)?;
        trial.write(context.age(), key, value);
    }
    for (key, value) in changes {
        set(context, key, value)?;
    }
    Ok(())
}

/// Writes the stored attributes that fit, in their order, and reports the others.
pub(crate) fn restore(context: &mut Context, stored: Vec<(Key, Value)>) {
    let mut attributes = BTreeMap::new();
    for (key, value) in stored {
        if set(context, key.as_str().as_bytes(), Some(value.as_bytes())).is_err() {
            attributes.insert(key, value);
        }
    }
    if !attributes.is_empty() {
        context.tell(Event::AttributesNotRestored { attributes });
    }
}

/// Writes or deletes an attribute. Does nothing if that would not change its value.
///
/// # Errors
/// [`CommandError`] if the entry does not fit in a datagram or the state is full. Nothing is
/// changed.
pub(crate) fn set(
    context: &mut Context,
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<(), CommandError> {
    let own = context.own_log().filter(|own| own.get(key) != value);
    let Some(own) = own else {
        return Ok(());
    };
    check(context, own, key, value)?;
    context.write(key, value);
    collect_early(context);
    Ok(())
}

/// Checks a write against the size limits.
fn check(
    context: &Context,
    own: &Log,
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<(), CommandError> {
    let size = key.len().saturating_add(value.map_or(0, <[u8]>::len));
    let limit = context.entry_limit();
    if size > limit {
        return Err(CommandError::EntryTooLarge { size, limit });
    }
    // Tombstones do not count, since they are collected when live entries need the space. The
    // membership digest is in the protocol's reserve, so that what fit in 0.2.0 still fits.
    let exempt = own
        .dead_size()
        .saturating_add(own.size_of(MEMBERSHIP_SETTINGS));
    let size = own.size_with(context.age(), key, value);
    let size = size.saturating_sub(exempt);
    let limit = max_state(context);
    // A write that shrinks the state is allowed even if the state is over its limit.
    if value.is_some() && size > limit && size > own.size().saturating_sub(exempt) {
        return Err(CommandError::StateFull { size, limit });
    }
    Ok(())
}

fn max_state(context: &Context) -> usize {
    usize::try_from(context.config.max_state).unwrap_or(usize::MAX)
}

/// Collects this node's oldest tombstones early if the log exceeds `max_state` (T4a). The most
/// recent are kept, because a peer below the GC watermark must be sent the whole log.
fn collect_early(context: &mut Context) {
    let limit = max_state(context);
    let Some(own) = context.own_log() else {
        return;
    };
    let least = limit.div_euclid(LOG_TOMBSTONE_DIVISOR);
    let (over, dead) = (own.size().checked_sub(limit), own.dead_size());
    if let Some(over) = over.filter(|_| dead > least) {
        // Collect an eighth more than necessary, so that collection happens in batches.
        let bytes = over.saturating_add(limit.div_euclid(8));
        let bytes = bytes.min(dead.saturating_sub(least.div_euclid(2)));
        let own = context.own;
        context
            .table
            .change_log(own, |log| log.collect_earliest(bytes));
    }
}
