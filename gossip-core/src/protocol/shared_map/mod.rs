//! Replication of the shared map: local writes, eager push and anti-entropy.
//!
//! [`SharedMap`] owns this node's replica and routes every input to the module that handles it:
//! - `dispatch` is the entry point for messages and timers;
//! - `commands` executes the application's commands and emits change events;
//! - `member_state` writes this node's member state, and `orphans` ends that of departed members;
//! - `sending` answers requests with deltas, and `backlog` limits their size;
//! - `receiving` fetches deltas from the `sources` that `requesting` asks;
//! - `pushing` sends new writes down a push tree, at the rate that `push_budget` allows;
//! - `collecting` lets the small writes of many members share datagrams;
//! - `offers` and `spreading` have the writes that cannot be pushed fetched along a tree;
//! - `repair` keeps the recent batches and requests missing ones;
//! - `first_sync` decides when this node has its cluster's map, from `sync_evidence` about the
//!   members in `sync_peers`, and `syncing` connects it to the messages;
//! - `confirming` learns what peers hold, for `hand_over` and `replication_waits`;
//! - `forks` keeps the branches of a reverted node's log apart;
//! - `lag` measures how far this node is behind;
//! - `stepping` schedules the steps of long operations, such as merging a large delta;
//! - `encoding` encodes the messages;
//! - `limits` derives the size limits from the configuration;
//! - `overflow` reports peers whose writes exceed those limits;
//! - `reclaim` frees expired values and tombstones, and `clock_quorum` confirms expiry for it;
//! - `folding` folds the counter subtotals of departed nodes;
//! - `upkeep` closes and prunes the logs of departed nodes.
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

mod backlog;
mod clock_quorum;
mod collecting;
mod commands;
#[cfg(feature = "compression")]
mod compressing;
mod confirming;
mod dispatch;
pub(crate) mod encoding;
mod exchange;
mod fetch;
mod first_sync;
mod folding;
mod forks;
mod hand_over;
mod lag;
mod limits;
mod machine;
mod member_state;
mod offers;
mod orphans;
mod overflow;
mod push_breaker;
mod push_budget;
mod push_pauses;
mod pushing;
mod receiving;
mod reclaim;
mod repair;
mod replication_waits;
mod requesting;
mod sending;
mod sources;
mod spreading;
mod stepping;
mod streaming;
mod suspicion;
mod sync_evidence;
mod sync_peers;
mod sync_rule;
mod sync_witness;
mod syncing;
mod upkeep;

pub(crate) use commands::NewValue;
#[cfg(feature = "compression")]
pub(crate) use compressing::allows_compression;
pub(crate) use dispatch::Incoming;
pub(crate) use forks::answers_checks;
pub(crate) use hand_over::Share;
pub(crate) use machine::SharedMap;
pub use replication_waits::ReplicationWait;
pub(crate) use sending::{FlowAction, Peer};
