//! Leaderless cluster membership, failure detection and eventually consistent shared state, as a
//! sans-IO state machine.
//!
//! A [`Node`] finds its cluster through a few seed addresses, and provides:
//!
//! - **membership** with phi-accrual failure detection ([`Node::members`], [`Event`]);
//! - **attributes** that each node publishes about itself ([`Command::Set`],
//!   [`Member::attributes`]), and notification when all members agree on one ([`Command::Watch`]);
//! - a **shared map**, a CRDT that any node can write, even during a partition ([`map`]);
//! - **member state**, larger keys that one node writes and that end with it ([`member_state`]);
//! - best-effort **broadcasts** ([`Command::Broadcast`]) and **queries** ([`Command::Query`]);
//! - **direct messages**, best effort ([`Command::Send`]) or acknowledged ([`Command::SendAcked`]).
//!
//! The repository's `docs/guarantees.md` states the guarantees and their exceptions, and
//! `docs/concepts.md` has a glossary.
//!
//! # Inputs and outputs
//!
//! A [`Node`] opens no socket, reads no clock and starts no thread, so the same code runs in an
//! event loop, a simulator or a microcontroller. The caller supplies inputs and polls for outputs:
//!
//! | Input | Output |
//! |---|---|
//! | [`handle_datagram`](Node::handle_datagram) | [`poll_transmit`](Node::poll_transmit): datagrams to send |
//! | [`handle_command`](Node::handle_command) | [`poll_event`](Node::poll_event): what changed |
//! | [`handle_timeout`](Node::handle_timeout) | [`poll_timeout`](Node::poll_timeout): the next deadline |
//!
//! Most applications use an adapter instead: `gossip_net::tokio` for a tokio task, or `gossip-mio`
//! for a thread that serves blocking code and any async runtime. To write your own loop, start from
//! [the list of steps](Node#driving-a-node), `examples/std_udp.rs` or `examples/tokio_udp.rs`.
//!
//! # Example
//!
//! Two nodes, with neither a network nor a real clock:
//!
//! ```
//! use core::time::Duration;
//! use gossip_core::{Command, Config, Identity, Instant, Key, Node, UnixTime, Value};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let wall = UnixTime::from_millis(1_767_225_600_000);
//! let node = |name: &str, address: &str, seed: &[&str], random| {
//!     let mut config = Config::lan();
//!     config.seeds = seed.iter().map(|seed| seed.parse()).collect::<Result<_, _>>()?;
//!     let identity = Identity::new(name, address.parse()?)?;
//!     // Fixed random bytes are for tests only.
//!     let node = Node::new(config, identity, [random; 32], Instant::ORIGIN, wall)?;
//!     Ok::<_, Box<dyn std::error::Error>>(node)
//! };
//! let mut nodes = [
//!     node("a", "10.0.0.1:7946", &[], 1)?,
//!     node("b", "10.0.0.2:7946", &["10.0.0.1:7946"], 2)?,
//! ];
//! let addresses = ["10.0.0.1:7946".parse()?, "10.0.0.2:7946".parse()?];
//! let role = Key::new("role")?;
//! let set = Command::Set { key: role.clone(), value: Value::new("database")? };
//! nodes[1].handle_command(Instant::ORIGIN, set)?;
//!
//! // Run for three seconds in steps of 10 ms, delivering every datagram immediately.
//! for step in 0..300 {
//!     let now = Instant::from_origin(Duration::from_millis(10 * step));
//!     for from in [0, 1] {
//!         let mut buffer = [0; 1400];
//!         nodes[from].handle_timeout(now);
//!         while let Some(datagram) = nodes[from].poll_transmit(now, &mut buffer) {
//!             let to = addresses.iter().position(|address| *address == datagram.to).unwrap();
//!             nodes[to].handle_datagram(now, addresses[from], datagram.payload);
//!         }
//!     }
//! }
//! let b = nodes[0].member(nodes[1].id()).expect("b has joined");
//! assert_eq!(b.attribute(&role), Some(&b"database"[..]));
//! # Ok(())
//! # }
//! ```
//!
//! # Contract
//!
//! The caller follows the steps in [Driving a node](Node#driving-a-node). In return, the node:
//!
//! 1. Is deterministic: the same seed and inputs produce the same bytes.
//! 2. Never fails on network input. It drops unusable datagrams and counts them in [`Metrics`].
//! 3. Bounds its memory, mostly through [`Config`]. A full outbox drops messages that anti-entropy
//!    will repair. A full event queue is replaced by one [`Event::Lagged`], and reads stay correct.
//! 4. Does not allocate while the cluster is idle.
//!
//! # Member lifecycle
//!
//! A member's [id](NodeId) is a hash of its name, so a restarted node is the same member with a
//! higher [`Generation`]. A member is *suspected* when its phi exceeds
//! [`phi_suspect`](Config::phi_suspect). It is *down* when a majority of its observers find it
//! silent, or when neither it nor any observer can be reached ([`DownReason`]). It is *removed*
//! once it has been down or gone for [`remove_after`](Config::remove_after).
//!
//! # Features
//!
//! Without `std`, the crate needs only `alloc`.
//!
//! - `map` (default): the [shared map](map). Without it, a node is smaller, ignores map traffic and
//!   rejects map commands with [`CommandError::NoMap`].
//! - `queries` (default): without it, a node rejects [`Command::Query`] with
//!   [`CommandError::NoQueries`] and answers no queries.
//! - `messages` (default): without it, a node rejects [`Command::Send`] with
//!   [`CommandError::NoMessages`] and lacks [`Capability::Messages`].
//! - `broadcast-channel` (default): without it, a node lacks [`Capability::BroadcastChannel`], and
//!   the whole cluster sends broadcasts through the member logs.
//! - `compression`: LZ4 compression of write batches, through `Config::compression`. Implies `map`.
//! - `coordinates`: network coordinates, through `Config::coordinates` and `Node::estimate_rtt`.
//! - `store`: persistence through `Node::poll_store` and `Node::restore`.
//! - `std`: conversions from `std` clock types and `Node::rejections`.
//!   Implies all of the above.
//! - `encryption`: XChaCha20-Poly1305 with shared keys (`Config::keys`). Without a key, any host
//!   that can reach the port can act as a member.
//! - `fast-encryption`: `encryption` in assembly, on x86-64 and AArch64. Needs a C compiler.
//! - `serde`: `Serialize` for events, commands, members and metrics, and `Deserialize` for those
//!   that own their data. It needs a self-describing format such as JSON. Ids, generations,
//!   timestamps and keys are strings. Values are strings, or `{"hex":"00ff"}` if they are not
//!   UTF-8. Fields ending in `_s` are seconds, and those in `_ms` milliseconds. Encryption keys are
//!   never serialised.
//! - `json`: `Value::from_json` and `Value::parse_json`. Implies `std` and `serde`.
//! - `tracing`: logging through [`tracing`](https://docs.rs/tracing), under targets that start with
//!   `gossip::`. The manual (`docs/reference/events.md`) lists the targets and levels.
//! - `unstable`: map internals for tests, exempt from the compatibility promise.
//! - `unstable-hosting`: the `hosting` module, for `gossip-net`. Exempt in the same way.
#![no_std]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(
    not(test),
    warn(
        clippy::std_instead_of_core,
        clippy::std_instead_of_alloc,
        clippy::alloc_instead_of_core,
        clippy::arithmetic_side_effects
    )
)]

extern crate alloc;
#[cfg(any(test, feature = "std"))]
extern crate std;

// The layers. Each imports only from those before it.
//
// 1. `base`: plain types and small mechanisms.
// 2. `api`: the data that an application exchanges with a node.
// 3. `model`: the replicated data structures.
// 4. `wire`: frames, messages and items.
// 5. `context`: what the protocol components share.
// 6. `protocol`: the components.
// 7. `node`: the router that connects them.
mod api;
mod base;
mod context;
mod model;
mod node;
mod protocol;
mod wire;

// Built on top of the layers.
#[cfg(feature = "json")]
mod json;
pub mod map;
#[cfg(feature = "map")]
pub mod member_state;
pub mod placement;
#[cfg(feature = "serde")]
mod serde_repr;
#[cfg(test)]
#[cfg(feature = "std")]
mod spec_tests;
pub mod split;
#[doc(hidden)]
pub mod util;

pub use crate::api::batch::{AtomicBatch, BatchOperation, MAX_BATCH_BYTES, MAX_BATCH_OPERATIONS};
pub use crate::api::command::{
    Command, CommandError, MAX_BROADCASTS, MAX_REPLICATION_WAITS, MAX_WATCHED,
};
#[cfg(feature = "compression")]
pub use crate::api::config::Compression;
pub use crate::api::config::preset::Preset;
#[cfg(feature = "encryption")]
pub use crate::api::config::secret::{Encryption, MAX_KEYS, SecretKey, SecretKeyError};
pub use crate::api::config::{
    AddressRange, AddressRangeError, Admission, Config, ConfigError, ConfigWarning, Dissemination,
    Mode, PhiModel, Setting, SettingsDigest,
};
#[cfg(feature = "coordinates")]
pub use crate::api::coordinate::Coordinate;
pub use crate::api::event::{
    ClockDeviation, DownReason, Event, JoinCause, Severity, SuspicionReason, UpCause,
};
pub use crate::api::hand_over::{HandOver, Unconfirmed};
pub use crate::api::message::{MAX_PENDING_MESSAGES, MessageId, SendFailure};
pub use crate::api::metrics::{Dropped, Metrics, Sample, SampleKind};
pub use crate::api::seed::{Seed, SeedError, SeedList};
#[cfg(feature = "store")]
pub use crate::api::store::{CloseError, RestoreError, StoreBatch};
pub use crate::base::capability::{Capability, MemberName};
pub use crate::base::hlc::Stamp;
pub use crate::base::identity::{
    Generation, Identity, IdentityError, MAX_NAME, Name, NameError, NodeId, NodeIdError,
};
pub use crate::base::key_value::{
    Key, KeyError, MAX_KEY, MAX_MAP_KEY, MAX_MAP_VALUE, MAX_VALUE, Policy, Value, ValueError,
};
#[doc(hidden)]
pub use crate::base::logging;
pub use crate::base::query_id::{AnswerToken, MAX_QUERIES, QueryId, Targets};
pub use crate::base::time::{Instant, UnixTime};
#[cfg(feature = "json")]
pub use crate::json::JsonError;
#[cfg(feature = "unstable")]
#[doc(hidden)]
pub use crate::model::replica;
#[cfg(feature = "store")]
pub use crate::node::StoreSummary;
#[cfg(feature = "map")]
pub use node::ReplicationWait;
#[cfg(feature = "unstable-hosting")]
pub use node::hosting;
pub use node::{
    Agreement, Broadcast, Heartbeats, Member, MemberSnapshot, Node, OutdatedCluster, Readiness,
    Shown, Standing, Status, Transmit, Vote,
};
#[cfg(feature = "std")]
pub use node::{MAX_REJECTED_SENDERS, RejectReason, Rejection};
pub use wire::dissect::{Dissection, Unreadable};
