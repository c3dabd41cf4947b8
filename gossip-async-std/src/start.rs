//! Starting a node.

use gossip_net::{AdapterBuilder, Config, Events, Handle, SpawnError, Spawner, Spawning};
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
pub type Builder = AdapterBuilder<OwnTask>;

/// Runs a node as its own task.
#[derive(Debug)]
pub enum OwnTask {}

impl Spawner for OwnTask {
    type Output = Spawning;

    fn spawn(builder: gossip_net::Builder) -> Self::Output {
        Box::pin(task::spawn(builder))
    }
}
