//! The blocking API.

use std::future::poll_fn;
use std::net::UdpSocket;
use std::task::Poll;
use std::time::Duration;

use gossip_core::Event;
use gossip_core::adapter::transport::Transport;
use gossip_core::adapter::{Config, SpawnError};
use gossip_core::host::{Host, block_on};
use gossip_net::Tls;
#[cfg(feature = "store")]
use gossip_store::Store;

use crate::event_loop;

/// Starts a node on its own thread. It begins to join immediately.
///
/// # Errors
/// [`SpawnError`] gives the cause and the remedy. Nothing is left running.
#[doc(alias = "start")]
pub fn spawn(config: Config) -> Result<(Handle, Events), SpawnError> {
    Builder::new(config).spawn()
}

/// Starts a node like [`spawn`], restoring its map, its attributes and its peers' addresses from
/// `store`. Later changes are saved in the background, and [`Handle::flush`] waits for them.
///
/// The node never waits for the disk. If the disk is full, the node keeps running,
/// [`Handle::faults`] reports the error, and the changes are written once there is space.
///
/// # Errors
/// As [`spawn`], or [`SpawnError::Restore`] if the store is damaged or belongs to another node.
#[cfg(feature = "store")]
pub fn restore(config: Config, store: Store) -> Result<(Handle, Events), SpawnError> {
    Builder::new(config).store(store).spawn()
}

/// Starts a node with a bound socket, a custom transport or a store.
#[derive(Debug)]
#[must_use]
pub struct Builder(gossip_net::Builder);

impl Builder {
    /// Prepares the node that [`spawn`] would start.
    pub const fn new(config: Config) -> Self {
        Self(gossip_net::Builder::new(config))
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
    pub fn spawn(self) -> Result<(Handle, Events), SpawnError> {
        let (handle, events) = event_loop::spawn(self.0)?;
        Ok((Handle(handle), Events(events)))
    }
}

/// A handle to a running node, usable from any thread. Clones refer to the same node.
///
/// It converts into a [`gossip_net::Handle`], for a service that also runs elsewhere.
///
#[doc = gossip_core::handle_tasks!()]
#[derive(Clone, Debug)]
pub struct Handle(pub(crate) gossip_net::Handle);

impl From<Handle> for gossip_net::Handle {
    fn from(handle: Handle) -> Self {
        handle.0
    }
}

gossip_core::handle_methods!(blocking);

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

    fn within<T>(&self, timeout: Duration, future: impl Future<Output = T>) -> Option<T> {
        block_on(timeout, future)
    }
}

gossip_core::stream_types!(blocking);

/// A node's events, as a blocking iterator that ends when the node has stopped.
#[derive(Debug)]
pub struct Events(pub(crate) gossip_net::Events);

impl Events {
    /// Returns the next event without waiting.
    ///
    /// # Errors
    /// [`NoEvent`] says whether more events can follow.
    pub fn try_next(&mut self) -> Result<Event, NoEvent> {
        match self.0.poll_now() {
            Poll::Ready(event) => event.ok_or(NoEvent::Ended),
            Poll::Pending => Err(NoEvent::Yet),
        }
    }

    /// Waits up to `timeout` for the next event.
    ///
    /// # Errors
    /// [`NoEvent`] says whether more events can follow.
    pub fn next_timeout(&mut self, timeout: Duration) -> Result<Event, NoEvent> {
        // An event that is already queued needs no waker.
        match self.try_next() {
            Err(NoEvent::Yet) if !timeout.is_zero() => {}
            result => return result,
        }
        let event = block_on(timeout, poll_fn(|cx| self.0.poll_event(cx)));
        event.ok_or(NoEvent::Yet)?.ok_or(NoEvent::Ended)
    }
}

impl Iterator for Events {
    type Item = Event;

    fn next(&mut self) -> Option<Event> {
        self.next_timeout(Duration::MAX).ok()
    }
}

/// The reason why no event or other item was returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoEvent {
    /// No event is available yet.
    #[error("no event is available yet")]
    Yet,
    /// The node has stopped or the query is done, and everything has been consumed.
    #[error("the node has stopped and will emit no more events")]
    Ended,
}
