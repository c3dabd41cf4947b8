//! The public API.

use std::net::UdpSocket;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_core::Stream;
use futures_lite::future::or;
use gossip_core::Event;
use gossip_core::adapter::transport::Transport;
use gossip_core::adapter::{Config, SpawnError};
use gossip_core::host::Host;
use gossip_net::Tls;
#[cfg(feature = "store")]
use gossip_store::Store;

use crate::task;

/// Starts a node as its own task. It begins to join immediately.
///
/// # Errors
/// [`SpawnError`] gives the cause and the remedy. Nothing is left running.
#[doc(alias = "start")]
pub async fn spawn(config: Config) -> Result<(Handle, Events), SpawnError> {
    Builder::new(config).spawn().await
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
pub async fn restore(config: Config, store: Store) -> Result<(Handle, Events), SpawnError> {
    Builder::new(config).store(store).spawn().await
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
    pub async fn spawn(self) -> Result<(Handle, Events), SpawnError> {
        let (handle, events) = task::spawn(self.0).await?;
        Ok((Handle(handle), Events(events)))
    }
}

/// A handle to a running node, usable from any task or thread. Clones refer to the same node.
///
/// It converts into a [`gossip_net::Handle`], for a service that also runs elsewhere.
///
#[doc = gossip_core::handle_tasks!()]
#[derive(Clone, Debug)]
pub struct Handle(gossip_net::Handle);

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

    /// Runs `future`. Returns `None` if `timeout` elapses or the node ends first.
    async fn within<T>(&self, timeout: Duration, future: impl Future<Output = T>) -> Option<T> {
        let ended = async {
            let _ = self.0.join().await;
            None
        };
        let completed = async { Some(future.await) };
        task::within(timeout, or(completed, ended)).await?
    }
}

gossip_core::stream_types!(async);

/// A node's events, as a stream that ends when the node has stopped.
#[derive(Debug)]
pub struct Events(gossip_net::Events);

impl Stream for Events {
    type Item = Event;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        self.0.poll_event(cx)
    }
}
