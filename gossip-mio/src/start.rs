//! Starting a node with a blocking handle.

use std::net::UdpSocket;

use gossip_net::transport::Transport;
use gossip_net::{Blocking, Config, SpawnError};
#[cfg(feature = "store")]
use gossip_store::Store;

use crate::event_loop;
use crate::handle::Handle;

/// A node's events, as a blocking iterator that ends when the node has stopped. It keeps the node
/// running.
pub type Events = Blocking<gossip_net::Events>;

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
/// [`faults`](gossip_net::Handle::faults) reports the error, and the changes are written once there is space.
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
        Ok((Handle(handle), events.into_iter()))
    }
}
