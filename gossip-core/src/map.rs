//! Types for reading the shared map.
//!
//! Any node can write any key, including during a partition. [`Command::Put`](crate::Command::Put)
//! and [`Delete`](crate::Command::Delete) write; `Node::get`, `siblings` and `entries` read;
//! [`Event::MapChanged`](crate::Event::MapChanged) reports changes.
//!
//! - A write replaces every value of its key that its node had seen.
//! - Writes are *concurrent* if neither node had seen the other's. Their [`Policy`](crate::Policy)
//!   decides whether the latest wins, or all remain as *siblings* until
//!   [`Command::Resolve`](crate::Command::Resolve) replaces them.
//!   [`Event::Conflict`](crate::Event::Conflict) reports this.
//! - Nodes that have received the same writes return the same values.
//! - A delete outlasts its tombstone: a node that returns with the old value drops it.
//! - A [counter](crate::Command::Add) reads as the sum of its writers' subtotals.
//! - An [`AtomicBatch`](crate::AtomicBatch) changes several keys at once on every node.
//! - Each node expires a value with a TTL independently.
//!
//! The repository's `docs/guarantees.md` lists the exceptions, and this crate's
//! `docs/protocol/map.md` has the rules.

#[cfg(feature = "map")]
pub use crate::api::forecast::CapacityForecast;
#[cfg(feature = "map")]
pub use crate::api::transfer::Transfer;
pub use crate::base::origin::{MAX_CONFLICT_VERSIONS, Origin, Version};
pub use crate::model::replica::Reading;
