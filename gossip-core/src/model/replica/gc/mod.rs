//! Freeing space: expired values, tombstones, losing values and the logs of departed writers.

mod collect;
pub(super) mod context_trim;
mod expiry;
pub(super) mod expiry_index;
pub(super) mod garbage;
pub(super) mod prune;
pub(super) mod pruned_origins;
pub(super) mod tombstones;
