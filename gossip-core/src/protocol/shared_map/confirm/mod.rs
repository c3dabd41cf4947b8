//! Confirmation: learns which versions other members hold.
//!
//! This group owns the waits for replication. `routing` asks peers for their versions, and passes
//! the answers to `hand_over` (a graceful leave) and `replication_waits` (the application's waits).

pub(super) mod hand_over;
pub(super) mod replication_waits;
pub(super) mod routing;
