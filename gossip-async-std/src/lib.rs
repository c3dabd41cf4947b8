//! A gossip cluster node that runs as an [async-std](https://docs.rs/async-std) task.
//!
//! The protocol is in [`gossip_core`], which does no I/O. This crate adds a socket, a clock and a
//! task. [`spawn`] starts a node and returns:
//!
//! - a cloneable [`Handle`] for any task or thread: [`Handle::map`] reads and writes the shared map,
//!   and [`Handle::leave_and_wait`] or [`Handle::shutdown`] stops the node;
//! - [`Events`], a `Stream` over the node's bounded event queue. A stalled
//!   consumer never blocks the node, and receives `Event::Lagged` if it has missed events.
//!
//! All futures are cancel-safe. The node stops when it has left, or when [`Handle::shutdown`] is
//! called. It leaves when the process exits, or when every [`Handle`], every [`Current`] and the
//! [`Events`] have been dropped. That blocks for at most 2 s, until a peer has the node's writes.
//!
//! Off loopback, a node [needs a key or TLS](Config::check_protection).
//!
//! The `tracing` feature logs under targets that start with `gossip::`.
//!
//! async-std is discontinued. The crate's README explains what to use instead.
//!
//! ```
//! use futures_lite::StreamExt;
//! use gossip_async_std::{Config, MemberFilter, spawn};
//!
//! # async_std::task::block_on(async {
//! let loopback = "127.0.0.1:0".parse()?; // port 0: the system chooses one
//! let (alice, _) = spawn(Config::new("alice", loopback)).await?;
//! alice.set("role", "db")?;
//!
//! let mut config = Config::new("bob", loopback);
//! config.seeds = vec![alice.local_addr().to_string()];
//! let (bob, _) = spawn(config).await?;
//!
//! let mut databases = bob.watch_members_where(MemberFilter::up().attribute("role", "db"));
//! let found = databases.find(|members| !members.is_empty()).await.unwrap();
//! assert_eq!(found[0].name, "alice");
//!
//! bob.leave_and_wait().await?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! # }).unwrap();
//! ```
#![cfg_attr(docsrs, feature(doc_cfg))]

mod alarm;
mod reactor;
mod start;
mod task;

#[cfg(feature = "encryption")]
pub use gossip_core::SecretKey;
pub use gossip_core::member_state::{StateChange, StateOwner, StateSnapshot, StateUpdate};
pub use gossip_core::placement::Ring;
pub use gossip_core::{
    self, Admission, AtomicBatch, BatchOperation, Command, CommandError, Event, HandOver, Key,
    KeyError, Member, MemberSnapshot, Metrics, Name, Node, NodeId, Policy, Readiness, Severity,
    Status, Targets, Unconfirmed, Value, ValueError,
};
pub use gossip_net::{
    self, Answer, Answers, Blocking, CloseError, Config, Counter, Current, Durations, Entries,
    Events, Faults, Handle, LeaveError, MapCopy, MapPage, MapUpdate, MapView, MapWatch,
    MemberFilter, MemberStateWatch, MemberWatch, MemberWithState, Message, Messages, Metric,
    MetricKind, MetricSample, NameTaken, NoAgreement, NoEvent, NotReady, NotReplicated, PageWatch,
    Placement, Queries, Query, QueryOutcome, Request, RequestError, RingWatch, SendError, Server,
    SharedSet, SpawnError, StateView, StateWatch, StreamLimits, StreamStatistics, Subscription,
    Tls, TlsCause, TlsError, TlsFailure, TlsFiles, TlsStatus, TransportKind, TransportStats,
    WriteError, transport,
};
#[cfg(feature = "json")]
pub use gossip_net::{JsonError, JsonWatch};
#[cfg(feature = "store")]
pub use gossip_store::{Inspection, NotStored, OpenError, Store};
#[cfg(feature = "store")]
pub use start::restore;
pub use start::{Builder, OwnTask, spawn};
