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
//! - `uplink` knows whether this node's own link is full;
//! - `lag` measures how far this node is behind;
//! - `work_schedule` schedules the slices of long operations, such as merging a large delta;
//! - `limits` derives the size limits from the configuration.
//!
//! # How a write reaches a peer
//!
//! A *batch* is a range of one writer's log. Peers keep batches for five rounds, and apply them at
//! once. A *delta* is everything that a peer lacks, and is applied only when it is complete.
//!
//! | Way | It is taken if | Module |
//! |---|---|---|
//! | Pushed batch | The write fits a datagram. This is the ordinary case | `push::batches` |
//! | Collected batch | Many members write, so their batches share datagrams | `push::collecting` |
//! | Requested batch | The peer sees a gap, because a push was lost | `push::repair` |
//! | Batch for a digest | A SYN shows that the peer lacks only recent writes | `transfer::exchange` |
//! | Offered delta | The write is too large to push, or pushes overload the queue or the link | `push::offers` |
//! | Delta for a digest | A SYN shows that the peer lacks older writes | `transfer::exchange` |
//! | Step | That backlog is long, and writes continue | `transfer::backlog` |
//! | Imported delta | The write is in another datacenter, and one bridge fetches it for all | `transfer::imports` |
//! | Initial sync | The peer has just joined | `first_sync` |
//!
//! The writer chooses between pushing and offering by the size of the write. The peer chooses
//! between the others: it requests batches while their versions are recent, and otherwise one delta
//! at a time. Digests alone would deliver every write, so all other ways only save time or traffic.
//!
//! A digest is the hash of a version vector, with the frontiers that advanced recently. If those do
//! not explain the hash, the peers exchange their vectors. A delta travels in a flow, or in
//! requested windows if a peer has no flows.

mod commands;
mod confirm;
mod counters;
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
mod uplink;
mod work_schedule;

pub(crate) use commands::NewValue;
pub(crate) use confirm::hand_over::Share;
pub use confirm::replication_waits::ReplicationWait;
pub(crate) use dispatch::Incoming;
pub(crate) use forks::answers_checks;
pub(crate) use limits::check_write_size;
pub(crate) use machine::SharedMap;
#[cfg(feature = "compression")]
pub(crate) use push::compressing::allows_compression;
pub(crate) use transfer::sending::{FlowAction, Peer};
