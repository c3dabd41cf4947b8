//! Replication of the shared map: local writes, eager push and anti-entropy.
//!
//! [`SharedMap`] owns this node's replica, and routes every input to one of five groups:
//! - [`push`] delivers new writes at once;
//! - [`transfer`] finds and delivers whatever a replica lacks;
//! - [`first_sync`] decides when this node has its cluster's map;
//! - [`confirm`] learns what peers hold;
//! - [`reclaim`] frees expired values, tombstones and the logs of departed nodes.
//!
//! The other modules serve all groups:
//! - `dispatch` is the entry point for messages and timers, and `encoding` encodes messages;
//! - `commands` and `member_state` execute the application's commands;
//! - `forks` and `suspicion` keep the branches of a reverted node's log apart;
//! - `lag` measures how far this node is behind;
//! - `work_schedule` schedules the steps of long operations, such as merging a large delta;
//! - `limits` derives the size limits from the configuration.
//!
//! The protocol:
//! - A SYN carries the map's digest (hash and prune stamp) and its recently advanced frontiers,
//!   unless the map is empty.
//! - A node that sees a difference sends what the peer lacks and requests what it lacks itself. A
//!   peer that missed only recent writes gets batches; any other gets a delta.
//! - If the advertised frontiers do not account for the peer's hash, the node sends its version
//!   vector. A long one is first abridged to its active logs.
//! - A delta travels in a flow, or in requested windows if a peer has no flows. While one is slow,
//!   other peers are tried too.
//! - New writes travel down a push tree. Lost ones are requested by version range.

mod commands;
mod confirm;
mod dispatch;
pub(crate) mod encoding;
mod first_sync;
mod forks;
mod lag;
mod limits;
mod machine;
mod member_state;
mod push;
mod reclaim;
mod suspicion;
mod transfer;
mod work_schedule;

pub(crate) use commands::NewValue;
pub(crate) use confirm::hand_over::Share;
pub use confirm::replication_waits::ReplicationWait;
pub(crate) use dispatch::Incoming;
pub(crate) use forks::answers_checks;
pub(crate) use machine::SharedMap;
#[cfg(feature = "compression")]
pub(crate) use push::compressing::allows_compression;
pub(crate) use transfer::sending::{FlowAction, Peer};
