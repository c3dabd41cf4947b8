//! Starting a node with a blocking handle.

use gossip_net::{AdapterBuilder, Blocking, Config, SpawnError, Spawner};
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
pub type Builder = AdapterBuilder<OwnThread>;

/// Runs a node on its own thread, behind a blocking handle.
#[derive(Debug)]
pub enum OwnThread {}

impl Spawner for OwnThread {
    type Output = Result<(Handle, Events), SpawnError>;

    fn spawn(builder: gossip_net::Builder) -> Self::Output {
        let (handle, events) = event_loop::spawn(builder)?;
        Ok((Handle(handle), events.into_iter()))
    }
}
