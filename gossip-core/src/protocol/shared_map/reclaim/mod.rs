//! Reclaiming: frees the data that no replica needs any more.
//!
//! This group owns the schedules; the replica does the work. Its parts run independently:
//!
//! - `collection` frees expired values and tombstones, and `clock_quorum` and `overdue` confirm expiry
//!   for it;
//! - `expiry_clock` hides values when they expire;
//! - `expiry_grace` decides how long it keeps the tombstones of expired values;
//! - `orphans` ends the member state of departed members;
//! - `folding` folds their counter subtotals;
//! - `upkeep` closes their logs, and prunes those that the other parts have emptied.

pub(super) mod clock_quorum;
pub(super) mod collection;
pub(super) mod expiry_clock;
mod expiry_grace;
pub(super) mod folding;
pub(super) mod orphans;
mod overdue;
pub(super) mod upkeep;
