//! The builder of an adapter, which knows how to run the node that it starts.

use std::marker::PhantomData;
use std::net::UdpSocket;
use std::pin::Pin;

use crate::builder::Builder;
use crate::config::settings::{Config, SpawnError};
use crate::handle::{Events, Handle};
use crate::transport::Transport;

/// The way in which an adapter runs a node.
pub trait Spawner {
    /// The handle and the events, or a future of them.
    type Output;

    /// Starts the node, and runs its event loop.
    fn spawn(builder: Builder) -> Self::Output;
}

/// The start of a node by an async adapter.
pub type Spawning =
    Pin<Box<dyn Future<Output = Result<(Handle, Events), SpawnError>> + Send + Sync>>;

/// Starts a node with a bound socket, a custom transport or a store. Each adapter exports it as its
/// `Builder`.
#[derive(Debug)]
#[must_use]
pub struct AdapterBuilder<S>(Builder, PhantomData<S>);

impl<S: Spawner> AdapterBuilder<S> {
    /// Prepares the node that the adapter's `spawn` would start.
    pub const fn new(config: Config) -> Self {
        Self(Builder::new(config), PhantomData)
    }

    /// Uses a UDP socket that is already bound, instead of `Config::bind` or a custom transport.
    /// The node makes it nonblocking and keeps its buffer sizes. It must not be connected.
    pub fn socket(self, socket: UdpSocket) -> Self {
        Self(self.0.socket(socket), PhantomData)
    }

    /// Uses a custom transport, instead of `Config::bind` or a socket.
    pub fn transport(self, transport: impl Transport + 'static) -> Self {
        Self(self.0.transport(transport), PhantomData)
    }

    /// Restores the node from `store` and saves its changes there, like the adapter's `restore`.
    #[cfg(feature = "store")]
    pub fn store(self, store: gossip_store::Store) -> Self {
        Self(self.0.store(store), PhantomData)
    }

    /// Starts the node.
    ///
    /// # Errors
    /// [`SpawnError`] gives the cause and the remedy. Nothing is left running.
    pub fn spawn(self) -> S::Output {
        S::spawn(self.0)
    }
}
