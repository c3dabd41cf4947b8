//! The async API, for tokio, smol, async-std or any other runtime.
//!
//! It has the same methods as the blocking API and as `gossip-async-std`. Those that wait, such as
//! [`Handle::wait_agreement`] and [`Handle::join`], are futures, and [`Events`] is a [`Stream`].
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

use std::net::UdpSocket;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_core::Stream;
use gossip_core::Event;
use gossip_core::adapter::transport::Transport;
use gossip_core::host::Host;

pub use crate::{
    Answer, CloseError, Config, Faults, LeaveError, MapCopy, MapPage, MapUpdate, MapWatch,
    MemberFilter, MemberStateWatch, MemberWithState, Message, NameTaken, NoAgreement, NotReady,
    NotReplicated, PageWatch, Query, QueryOutcome, RequestError, Ring, SendError, SpawnError,
    StateView, StateWatch, StreamLimits, StreamStatistics, Tls, TlsCause, TlsError, TlsFailure,
    TlsFiles, TlsStatus, TransportKind, TransportStats, gossip_core, transport,
};
#[cfg(feature = "store")]
pub use crate::{NotStored, OpenError, Store};
pub use gossip_core::member_state::{StateChange, StateOwner, StateSnapshot, StateUpdate};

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
#[derive(Debug)]
#[must_use]
pub struct Builder(crate::Builder);

impl Builder {
    /// Prepares the node that [`spawn`] would start.
    pub const fn new(config: Config) -> Self {
        Self(crate::Builder::new(config))
    }

    /// Uses a UDP socket that is already bound, instead of `Config::bind` or a custom transport.
    /// The node makes it nonblocking and keeps its buffer sizes. It must not be connected.
    pub fn socket(self, socket: UdpSocket) -> Self {
        Self(self.0.socket(socket))
    }

    /// Uses a custom transport, instead of `Config::bind` or a socket.
    pub fn transport(self, transport: impl Transport + 'static) -> Self {
        Self(self.0.transport(transport))
    }

    /// Restores the node from `store` and saves its changes there, like [`restore`].
    #[cfg(feature = "store")]
    pub fn store(self, store: Store) -> Self {
        Self(self.0.store(store))
    }

    /// Starts the node.
    ///
    /// # Errors
    /// [`SpawnError`] gives the cause and the remedy. Nothing is left running.
    pub async fn spawn(self) -> Result<(Handle, Events), SpawnError> {
        let (handle, events) = self.0.spawn()?;
        Ok((handle.into(), events.into()))
    }
}

/// A handle to a running node, usable from any task or thread. Clones refer to the same node.
///
/// It converts into a [`gossip_net::Handle`], for a service that also runs elsewhere.
///
#[doc = gossip_core::handle_tasks!()]
#[derive(Clone, Debug)]
pub struct Handle(gossip_net::Handle);

impl From<crate::Handle> for Handle {
    fn from(handle: crate::Handle) -> Self {
        Self(handle.0)
    }
}

impl From<Handle> for gossip_net::Handle {
    fn from(handle: Handle) -> Self {
        handle.0
    }
}

gossip_core::handle_methods!(async);

/// # TLS
impl Handle {
    /// The node's TLS credentials, to reload them or read their status. `None` without
    /// [`Config::tls`].
    #[must_use]
    pub const fn tls(&self) -> Option<&Tls> {
        self.0.tls()
    }

    fn host(&self) -> &Host {
        self.0.host()
    }

    async fn within<T>(&self, timeout: Duration, future: impl Future<Output = T>) -> Option<T> {
        self.0.timeout(timeout, future).await
    }
}

gossip_core::stream_types!(async);

/// A node's events, as a stream that ends when the node has stopped.
#[derive(Debug)]
pub struct Events(gossip_net::Events);

impl From<crate::Events> for Events {
    fn from(events: crate::Events) -> Self {
        Self(events.0)
    }
}

impl Stream for Events {
    type Item = Event;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        self.0.poll_event(cx)
    }
}

// The stream releases its waker by itself. This impl remains because it is part of the public API.
impl Drop for Events {
    fn drop(&mut self) {}
}
