//! The shared map of a node: local writes, pushed writes, and the exchange of what differs.
//!
//! [`SharedMap`] is the machine. It owns this node's [replica] of the map and gives every input to the part
//! that deals with it:
//! - `commands` does what the application wants, and tells it what has changed,
//! - `sending` answers requests with deltas,
//! - `receiving` asks one peer at a time for a delta, and asks again for what does not arrive,
//! - `pushing` sends new writes down a tree,
//! - `repair` keeps the runs that came by lately, and asks for those that are missing,
//! - `first_sync` finds out when this node has the whole map for the first time,
//! - `stepping` schedules the steps of long operations, such as merging a large delta,
//! - `writing` writes the messages,
//! - `limits` derives the size limits from the configuration,
//! - `overflow` reports peers whose writes exceed those limits,
//! - `reclaim` frees expired values and tombstones, and `clock_quorum` confirms expiry for it,
//! - `upkeep` looks after the logs of nodes that are gone.
//!
//! The conversation:
//! - A SYN tells the map's summary (hash and prune stamp), unless the map is empty, and the frontiers that
//!   rose lately.
//! - A node that sees a difference sends the peer what the peer lacks, and asks for what it lacks itself. A peer
//!   that has missed only the latest gets runs, another one a delta.
//! - If the frontiers that were told do not explain the peer's hash, the node tells all of its own
//!   frontiers, which may take several datagrams.
//! - A delta is asked for a window of datagrams at a time, from one peer at a time. The window adapts to what
//!   arrives.
//! - New writes go down a push tree. What is missed there is asked for by name.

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
