//! The map's size and clock limits, derived from the configuration.

use core::time::Duration;

use crate::api::command::CommandError;
use crate::base::hlc::Stamp;
use crate::base::identity::NodeId;
use crate::base::key_value::{Key, Value};
use crate::base::memory_budget::MemoryBudget;
use crate::context::{Effects, Env, Members};
use crate::model::replica::{ApplyLimits, Map};

/// The configured `max_map`, in bytes.
pub(super) fn max_map(env: &Env) -> usize {
    usize::try_from(env.config.max_map).unwrap_or(usize::MAX)
}

/// Checks a local write against `max_key` and `max_value`.
///
/// # Errors
/// [`CommandError::KeyTooLong`] or [`CommandError::ValueTooLarge`].
pub(crate) fn check_write_size(
    env: &Env,
    key: &Key,
    value: Option<&Value>,
) -> Result<(), CommandError> {
    let size = key.as_str().len();
    let limit = usize::try_from(env.config.max_key).unwrap_or(usize::MAX);
    if size > limit {
        return Err(CommandError::KeyTooLong { size, limit });
    }
    let size = value.map_or(0, Value::len);
    let limit = usize::try_from(env.config.max_value).unwrap_or(usize::MAX);
    if size > limit {
        return Err(CommandError::ValueTooLarge { size, limit });
    }
    Ok(())
}

/// The limits for a chunk of this length.
pub(super) fn limits(env: &Env, members: &Members, bytes: usize) -> ApplyLimits {
    // Allow `max_tombstones` each for empty logs and pruned origins.
    let departed_logs = env.config.max_tombstones.saturating_mul(2);
    let departed_logs = usize::try_from(departed_logs).unwrap_or(usize::MAX);
    ApplyLimits {
        stamp: env.clock.limit(env.now),
        // The sides of a partition fill their maps independently, and a new node must be able to
        // load the merged result (rule M12c).
        bytes: max_map(env).saturating_mul(4),
        logs: members.table.len().saturating_add(departed_logs),
        room: MemoryBudget::of(bytes).left(),
    }
}

/// The size up to which the map accepts pushed values: twice `max_map`.
pub(super) fn max_bytes_with_pushes(env: &Env) -> usize {
    max_map(env).saturating_mul(2)
}

/// The bytes that count against `max_map` for a local write. Values that have expired or lost a
/// conflict take some rounds to free. They are exempt up to half of `max_map`, so that they do not
/// block writes meanwhile.
pub(super) fn used_bytes(env: &Env, map: &Map) -> usize {
    let unreadable = map.expired_bytes().saturating_add(map.loser_bytes());
    let exempt = unreadable.min(max_map(env).div_euclid(2));
    let values = map.bytes().saturating_sub(map.dead_bytes());
    values.saturating_sub(exempt)
}

/// Counts and reports a stamp that is too far in the future.
pub(super) fn refuse_stamp(
    env: &Env,
    members: &Members,
    effects: &mut Effects,
    id: NodeId,
    stamp: Stamp,
) {
    let wall = env.clock.wall(env.now).as_millis();
    let ahead = stamp.time().as_millis().saturating_sub(wall);
    effects.reject_stamp(env, members, id, None, Duration::from_millis(ahead));
}
