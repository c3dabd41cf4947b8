//! Anti-entropy: two nodes compare their tables and send each other the newer data (Demers et al.,
//! Epidemic Algorithms for Replicated Database Maintenance, 1987).
//!
//! [`AntiEntropy`] owns the partial deltas and the little state that is kept between exchanges.
//!
//! - [round] decides when rounds run and which peers they contact.
//! - [absent_seeds] selects the seeds that a round looks for, and [seed_duty] who always does.
//! - [encoding] decides what a SYN contains and encodes the steps, using [items].
//! - [exchange] is the session between two nodes, and [step] one step of it.
//! - [updates] advertises recent changes.
//! - [narrowing] locates other differences, using a [filter] if most of a region differs.
//! - [accept] validates deltas, and [staging] holds their parts until they are complete.
//! - [catch_up] fetches regions from several peers in parallel when this node is far behind.
//! - [healing] starts a catch-up shortly after a partition heals or a mass join.
//! - [backlog] thins out the SYNs that have waited during a pause.
//! - [relocations] checks a member's old address before accepting a new one.
//! - [apply] applies a complete delta to the table.
//!
//! # Invariants
//!
//! - A complete delta is applied atomically.
//! - Answering a step requires no state from earlier steps.
//! - The memory retained for a datagram is bounded by its length.

pub(crate) mod absent_seeds;
pub(crate) mod accept;
pub(crate) mod apply;
mod backlog;
mod catch_up;
pub(crate) mod encoding;
pub(crate) mod exchange;
pub(crate) mod filter;
mod healing;
pub(crate) mod items;
mod machine;
mod narrowing;
mod relocations;
pub(crate) mod round;
mod seed_duty;
pub(crate) mod staging;
pub(crate) mod step;
#[cfg(test)]
mod tests;
pub(crate) mod updates;

pub(crate) use apply::apply_refused_leave;
pub(crate) use machine::AntiEntropy;
pub(crate) use step::DeltaOutcome;
