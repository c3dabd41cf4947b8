//! The memory overhead of map data beyond its encoded size (rule M13).
//!
//! Senders and receivers use the same figures, so a sender never exceeds the receiver's budget for
//! a datagram. The budget prevents a peer from causing large allocations with little traffic.

use super::write::Write;

/// The overhead of one buffered part of a peer's list of live versions, in bytes.
pub(super) const LIVE_SET_PART_OVERHEAD_BYTES: usize = 64;

/// The size of a log, its index entry and its entry in the apply order, in bytes.
pub(super) const LOG_OVERHEAD_BYTES: usize = 112;

/// The overhead of a write in the slab, the key index and the apply order, in bytes.
const WRITE_OVERHEAD_BYTES: usize = 80;

/// The additional overhead of a tombstone or a write with a TTL, for its entry in the expiry or
/// tombstone index.
const EXPIRY_OVERHEAD_BYTES: usize = 48;

/// The overhead of a write, in bytes. `None` stands for a fragment, which counts as a write with a
/// TTL because it may turn out to be one.
pub(super) fn of_write(write: Option<&Write<'_>>) -> usize {
    match write {
        Some(write) if write.value.is_some() && write.lifetime.is_none() => WRITE_OVERHEAD_BYTES,
        _ => WRITE_OVERHEAD_BYTES.saturating_add(EXPIRY_OVERHEAD_BYTES),
    }
}
