//! A gossip cluster node that runs on its own thread.
//!
//! The protocol is in [`gossip_core`], which does no I/O. This crate adds a socket, a clock and one
//! [mio](https://docs.rs/mio) event loop per node. [`spawn`] starts a node and returns:
//!
//! - a cloneable [`Handle`] for any thread: [`map`](gossip_net::Handle::map) reads and writes the shared map,
//!   [`watch_members`](gossip_net::Handle::watch_members) follows the membership, and [`Handle::leave_and_wait`] or
//!   [`shutdown`](gossip_net::Handle::shutdown) stops the node;
//! - [`Events`], an iterator over the node's bounded event queue. A stalled consumer never blocks
//!   the node, and receives `Event::Lagged` if it has missed events.
//!
//! An idle node sleeps until its next deadline. The node stops when it has left, or when
//! [`shutdown`](gossip_net::Handle::shutdown) is called. It leaves when the process exits, or when
//! every [`Handle`], every [`Current`] and the [`Events`] have been dropped. That blocks for at most
//! 2 s, until a peer has the node's writes.
//!
//! Off loopback, a node [needs a key or TLS](Config::check_protection).
//!
//! Two nodes that discover each other:
//!
//! ```
//! use gossip_mio::{Config, MemberFilter, spawn};
//!
//! let loopback = "127.0.0.1:0".parse()?; // port 0: the system chooses one
//! let (alice, _) = spawn(Config::new("alice", loopback))?;
//! alice.set("role", "db")?;
//!
//! let mut config = Config::new("bob", loopback);
//! config.seeds = vec![alice.local_addr().to_string()];
//! let (bob, _) = spawn(config)?;
//!
//! let mut databases = bob.watch_members_where(MemberFilter::up().attribute("role", "db"));
//! let found = databases.find(|members| !members.is_empty()).unwrap();
//! assert_eq!(found[0].name, "alice");
//!
//! bob.leave_and_wait()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Features
//!
//! - `async`: the `nonblocking` module, an async API for tokio, smol or any other runtime.
//! - `store`: persistence of the map, the attributes and peers' addresses (`restore`).
//! - `encryption` (default): authenticated encryption with shared keys.
//! - `fast-encryption`: `encryption` in assembly, on x86-64 and AArch64. Needs a C compiler.
//! - `json`: JSON documents in the shared map.
//! - `serde`: serde support for events, commands, members and metrics.
//! - `srv`: seeds that are DNS SRV names.
//! - `tls`: mutual TLS over TCP, with rustls and ring.
//! - `tracing`: logging under targets that start with `gossip::`.
#![cfg_attr(docsrs, feature(doc_cfg))]

mod event_loop;
mod handle;
#[cfg(feature = "async")]
pub mod nonblocking;
mod reactor;
mod start;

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
    Faults, LeaveError, MapCopy, MapPage, MapUpdate, MapView, MapWatch, MemberFilter,
    MemberStateWatch, MemberWatch, MemberWithState, Message, Messages, Metric, MetricKind,
    MetricSample, NameTaken, NoAgreement, NoEvent, NotReady, NotReplicated, PageWatch, Placement,
    Queries, Query, QueryOutcome, Request, RequestError, RingWatch, SendError, Server, SharedSet,
    SpawnError, StateView, StateWatch, StreamLimits, StreamStatistics, Subscription, Tls, TlsCause,
    TlsError, TlsFailure, TlsFiles, TlsStatus, TransportKind, TransportStats, WriteError,
    transport,
};
#[cfg(feature = "json")]
pub use gossip_net::{JsonError, JsonWatch};
#[cfg(feature = "store")]
pub use gossip_store::{Inspection, NotStored, OpenError, Store};
pub use handle::Handle;
#[cfg(feature = "store")]
pub use start::restore;
pub use start::{Builder, Events, OwnThread, spawn};
