//! Replication of the shared map: local writes, eager push and anti-entropy.
//!
//! [`SharedMap`] owns this node's [replica] and routes every input to the module that handles it:
//! - `commands` executes the application's commands and emits change events;
//! - `sending` answers requests with deltas;
//! - `receiving` requests a delta from one peer at a time, and requests lost chunks again;
//! - `pushing` sends new writes down a push tree;
//! - `repair` keeps the recent batches and requests missing ones;
//! - `first_sync` detects when this node first has the complete map;
//! - `stepping` schedules the steps of long operations, such as merging a large delta;
//! - `writing` encodes the messages;
//! - `limits` derives the size limits from the configuration;
//! - `overflow` reports peers whose writes exceed those limits;
//! - `reclaim` frees expired values and tombstones, and `clock_quorum` confirms expiry for it;
//! - `upkeep` closes and prunes the logs of departed nodes.
//!
//! The protocol:
//! - A SYN carries the map's digest (hash and prune stamp) and its recently advanced frontiers,
//!   unless the map is empty.
//! - A node that sees a difference sends what the peer lacks and requests what it lacks itself. A
//!   peer that missed only recent writes gets batches; any other gets a delta.
//! - If the advertised frontiers do not account for the peer's hash, the node sends its full
//!   version vector, which may take several datagrams.
//! - A delta is requested from one peer at a time, in windows of datagrams that adapt to loss and
//!   latency.
//! - New writes travel down a push tree. Lost ones are requested by version range.

#[cfg(feature = "map")]
mod clock_quorum;
#[cfg(feature = "map")]
mod commands;
#[cfg(feature = "map")]
mod first_sync;
#[cfg(feature = "map")]
mod limits;
#[cfg(feature = "map")]
mod machine;
#[cfg(feature = "map")]
mod overflow;
#[cfg(feature = "map")]
mod pushing;
#[cfg(feature = "map")]
mod receiving;
#[cfg(feature = "map")]
mod reclaim;
#[cfg(feature = "map")]
mod repair;
#[cfg_attr(
    not(feature = "unstable"),
    allow(
        dead_code,
        unreachable_pub,
        unused_imports,
        unnameable_types,
        reason = "some of it is for tests that take the replica apart, and little is used without a map"
    )
)]
pub mod replica;
#[cfg(feature = "map")]
mod sending;
#[cfg(feature = "map")]
mod stepping;
#[cfg(feature = "map")]
mod upkeep;
#[cfg(feature = "map")]
mod writing;

#[cfg(feature = "map")]
pub(crate) use machine::SharedMap;
#[cfg(feature = "map")]
pub(crate) use sending::Peer;
