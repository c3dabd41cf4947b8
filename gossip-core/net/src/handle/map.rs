//! The handle methods for the shared map.

use std::time::Duration;

use gossip_core::{AtomicBatch, Command, CommandError, Key};

use super::Handle;
use crate::host::gate::Need;
use crate::{MapView, NotReplicated};

/// # The shared map
///
/// Read, write and watch keys through [`map`](Self::map). Batches, prefix deletion and the
/// waits for durability are on the handle.
impl Handle {
    /// The shared map with strings as keys: `map().put("color", "blue")`, `map().get("color")`.
    /// It also has TTLs, JSON documents, pages, watches, counters and sets.
    #[must_use]
    #[doc(alias = "kv")]
    pub fn map(&self) -> MapView<'_> {
        MapView::new(&self.owner)
    }

    /// Applies several puts and deletes atomically: every reader and every store sees all of
    /// them or none. See [`AtomicBatch`].
    ///
    /// Separate reads can fall on both sides of a batch. To read its keys at one instant, use
    /// `get_many`, `entries` or `watch_prefix` of [`Handle::map`].
    ///
    /// # Errors
    /// [`CommandError::BatchTooLarge`], or as
    /// [`Handle::command`]. Nothing is written in that case.
    #[doc(alias = "batch", alias = "put_many", alias = "transaction")]
    pub fn apply(&self, batch: AtomicBatch) -> Result<(), CommandError> {
        self.command(Command::batch(batch))
    }

    /// Deletes the map keys that start with `prefix`, and returns how many had a value. An
    /// empty prefix deletes every key. Unresolved siblings are deleted too.
    ///
    /// It first waits until the node is [ready](Handle::readiness), without a timeout. To limit
    /// that wait, and to learn its cause, call [`Handle::wait_ready`] first.
    ///
    /// **This is not atomic.** Keys are deleted in order, a few hundred at a time, and the node
    /// runs in between. Readers can see a partial result, and a key that is written meanwhile
    /// may or may not be deleted. Keys that this node has not received are unaffected.
    ///
    /// # Errors
    /// As [`Handle::command`], or [`CommandError::Left`] if the node leaves before it is ready. The
    /// keys deleted so far stay deleted.
    #[doc(alias = "clear", alias = "delete_range")]
    pub async fn delete_prefix(&self, prefix: &str) -> Result<usize, CommandError> {
        self.owner.wait_for(Need::Map).await?;
        self.owner.delete_held_prefix(prefix).await
    }

    /// Waits until `peers` other members hold every map write that this node has made so far,
    /// and returns how many do. See
    /// [`Node::begin_replication_wait`](gossip_core::Node::begin_replication_wait).
    ///
    /// # Errors
    /// [`NotReplicated`] says how many members have confirmed if
    /// `timeout` elapses, or why the node cannot wait.
    pub async fn wait_replicated(
        &self,
        peers: usize,
        timeout: Duration,
    ) -> Result<usize, NotReplicated> {
        let wait = self.owner.begin_replication(peers)?;
        let reached = self.timeout(timeout, wait.reached()).await;
        reached.unwrap_or_else(|| wait.timed_out())
    }

    /// Waits until the node's current state is durable on the local disk, so that it survives a
    /// restart without help from peers.
    ///
    /// # Errors
    /// [`NotStored`](crate::NotStored) if `timeout` elapses or the node has no open store.
    #[cfg(feature = "store")]
    pub async fn flush(&self, timeout: Duration) -> Result<(), gossip_store::NotStored> {
        use gossip_store::NotStored;
        let (store, batch) = self.owner.begin_flush().ok_or(NotStored::NoStore)?;
        let stored = std::future::poll_fn(|cx| store.poll_stored(cx, batch));
        let stored = self.timeout(timeout, stored).await.flatten();
        stored.ok_or_else(|| NotStored::Late(store.failure()))
    }
}

/// # Map calls with typed keys
///
/// For code that already holds a [`Key`].
impl Handle {
    /// Deletes a key of the shared map, and returns whether this node held a value for it. See
    /// [`Command::Delete`].
    /// Prefer [`map().delete`](crate::MapView::delete), which takes the key as a string.
    ///
    /// If it held none, nothing is deleted and the key may still arrive from a peer. A node
    /// that has just started can lack keys until it is [ready](gossip_core::Node::readiness).
    ///
    /// # Errors
    /// As [`Handle::command`].
    pub fn delete(&self, key: Key) -> Result<bool, CommandError> {
        self.owner.delete(key)
    }
}
