//! The async API, for tokio, smol, async-std or any other runtime.
//!
//! Its [`Handle`] is that of `gossip-net` and `gossip-async-std`. The methods that wait, such as
//! [`Handle::wait_agreement`] and [`Handle::join`], are futures, and [`Events`] is a `Stream`.
//! None of them needs a runtime's timers, because the node's thread tracks the timeouts. All
//! futures are cancel-safe: dropping one loses no event and leaves no state in the node.
//!
//! Dropping the last handle makes the node leave, and blocks for at most 2 s, until a peer has its
//! writes. After [`Handle::leave_and_wait`], the drop does not block.
//!
//! # Why the node has its own thread
//!
//! The failure detector depends on regular heartbeats. If the node were a task, another task that
//! computed or blocked for a few seconds would delay them, and peers would mark a live node down.
//! On its own thread, the node keeps answering and voting while the application is stalled.
//! Unconsumed events wait in the node's bounded queue, and `Event::Lagged` reports an overflow.
//!
//! ```
//! use futures_lite::StreamExt; // or that of tokio-stream or futures
//! use gossip_mio::nonblocking::{Config, MemberFilter, spawn};
//!
//! # futures_lite::future::block_on(async {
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

pub use gossip_core::member_state::{StateChange, StateOwner, StateSnapshot, StateUpdate};
use gossip_net::{AdapterBuilder, Spawner, Spawning};
pub use gossip_net::{Events, Handle};

pub use crate::{
    Answer, Answers, CloseError, Config, Current, Entries, Faults, LeaveError, MapCopy, MapPage,
    MapUpdate, MapWatch, MemberFilter, MemberStateWatch, MemberWatch, MemberWithState, Message,
    Messages, NameTaken, NoAgreement, NotReady, NotReplicated, PageWatch, Placement, Queries,
    Query, QueryOutcome, Request, RequestError, Ring, RingWatch, SendError, Server, SpawnError,
    StateView, StateWatch, StreamLimits, StreamStatistics, Subscription, Tls, TlsCause, TlsError,
    TlsFailure, TlsFiles, TlsStatus, TransportKind, TransportStats, gossip_core, transport,
};
#[cfg(feature = "store")]
pub use crate::{NotStored, OpenError, Store};

/// Starts a node on its own thread. It begins to join immediately.
///
/// This is `async` to match `gossip-async-std`, and completes at the first poll. If
/// `Config::advertise_host` is a host name, that poll blocks for the lookup.
///
/// # Errors
/// [`SpawnError`] gives the cause and the remedy. Nothing is left running.
#[doc(alias = "start")]
pub async fn spawn(config: Config) -> Result<(Handle, Events), SpawnError> {
    let (handle, events) = crate::spawn(config)?;
    Ok((handle.into(), events.into()))
}

/// Starts a node from its store, like [`crate::restore`].
///
/// Its first poll blocks while the map is rebuilt, for a time proportional to the store's size.
/// Beside other tasks, call [`crate::restore`] on a thread that may block and convert its results
/// with `into()`.
///
/// # Errors
/// As [`crate::restore`].
#[cfg(feature = "store")]
pub async fn restore(config: Config, store: Store) -> Result<(Handle, Events), SpawnError> {
    let (handle, events) = crate::restore(config, store)?;
    Ok((handle.into(), events.into()))
}

/// Starts a node with a bound socket, a custom transport or a store.
pub type Builder = AdapterBuilder<OwnThread>;

/// Runs a node on its own thread, behind an async handle.
#[derive(Debug)]
pub enum OwnThread {}

impl Spawner for OwnThread {
    type Output = Spawning;

    fn spawn(builder: gossip_net::Builder) -> Self::Output {
        Box::pin(async { crate::event_loop::spawn(builder) })
    }
}
