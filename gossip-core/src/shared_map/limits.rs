//! The map's size and clock limits, derived from the configuration.

use core::time::Duration;

use super::replica::{ApplyLimits, Map};
use crate::context::Context;
use crate::hlc::Stamp;
use crate::identity::NodeId;
use crate::state::room::MemoryBudget;

/// The configured `max_map`, in bytes.
pub(super) fn max_map(context: &Context) -> usize {
    usize::try_from(context.config.max_map).unwrap_or(usize::MAX)
}

/// The limits for a chunk of this length.
pub(super) fn limits(context: &Context, bytes: usize) -> ApplyLimits {
    // Allow `max_tombstones` each for empty logs and pruned origins.
    let departed_logs = context.config.max_tombstones.saturating_mul(2);
    let departed_logs = usize::try_from(departed_logs).unwrap_or(usize::MAX);
    ApplyLimits {
        stamp: context.clock.limit(context.now),
        // The sides of a partition fill their maps independently, and a new node must be able to
        // load the merged result (M12c).
        bytes: max_map(context).saturating_mul(4),
        logs: context.table.len().saturating_add(departed_logs),
        room: MemoryBudget::of(bytes).left(),
    }
}

/// The size up to which the map accepts pushed values: twice `max_map`.
pub(super) fn max_bytes_with_pushes(context: &Context) -> usize {
    max_map(context).saturating_mul(2)
}

/// The bytes that count against `max_map` for a local write. Expired values that cannot be erased
/// yet are exempt up to half of `max_map`, so that a full store does not block writes after a long
/// outage.
pub(super) fn used_bytes(context: &Context, map: &Map) -> usize {
    let exempt = map.expired_bytes().min(max_map(context).div_euclid(2));
    let values = map.bytes().saturating_sub(map.dead_bytes());
    values.saturating_sub(exempt)
}

/// Counts and reports a stamp that is too far in the future.
pub(super) fn refuse_stamp(context: &mut Context, id: NodeId, stamp: Stamp) {
    let wall = context.clock.wall(context.now).as_millis();
    let ahead = stamp.time().as_millis().saturating_sub(wall);
    context.refuse_skew(id, None, Duration::from_millis(ahead));
}
