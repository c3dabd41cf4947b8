//! The handle methods for the shared map.

/// Part of [`handle_methods`](crate::handle_methods).
#[doc(hidden)]
#[macro_export]
macro_rules! map_methods {
    ($mode:ident $($async:tt $await:tt)?) => {
    /// # The shared map
    ///
    /// Read, write and watch keys through [`map`](Self::map). Batches, prefix deletion and the
    /// waits for durability are on the handle.
    impl Handle {
        /// The shared map with strings as keys: `map().put("color", "blue")`, `map().get("color")`.
        /// It also has TTLs, JSON documents, pages, watches, counters and sets.
        #[must_use]
        #[doc(alias = "kv")]
        pub fn map(&self) -> $crate::adapter::MapView<'_> {
            $crate::adapter::MapView::new(self.host())
        }

        /// Applies several puts and deletes atomically: every reader and every store sees all of
        /// them or none. See [`AtomicBatch`](gossip_core::AtomicBatch).
        ///
        /// Separate reads can fall on both sides of a batch. To read its keys at one instant, use
        /// `get_many`, `entries` or `watch_prefix` of [`Handle::map`].
        ///
        /// # Errors
        /// [`CommandError::BatchTooLarge`](gossip_core::CommandError::BatchTooLarge), or as
        /// [`Handle::command`]. Nothing is written in that case.
        #[doc(alias = "batch", alias = "put_many", alias = "transaction")]
        pub fn apply(&self, batch: $crate::AtomicBatch) -> Result<(), $crate::CommandError> {
            self.command($crate::Command::batch(batch))
        }

        /// Deletes the map keys that start with `prefix`, and returns how many had a value. An
        /// empty prefix deletes every key. Unresolved siblings are deleted too.
        ///
        /// **This is not atomic.** Keys are deleted in order, a few hundred at a time, and the node
        /// runs in between. Readers can see a partial result, and a key that is written meanwhile
        /// may or may not be deleted. Keys that this node has not received are unaffected.
        ///
        /// # Errors
        /// As [`Handle::command`]. The keys deleted so far stay deleted.
        #[doc(alias = "clear", alias = "delete_range")]
        pub $($async)? fn delete_prefix(
            &self,
            prefix: &str,
        ) -> Result<usize, $crate::CommandError> {
            let mut deletion = ::std::pin::pin!(self.host().delete_prefix(prefix));
            $crate::handle_methods!(@complete $mode self deletion.as_mut())
        }

        /// Waits until `peers` other members hold every map write that this node has made so far,
        /// and returns how many do. See
        /// [`Node::begin_replication_wait`](gossip_core::Node::begin_replication_wait).
        ///
        /// # Errors
        /// [`NotReplicated`](crate::NotReplicated) says how many members have confirmed if
        /// `timeout` elapses, or why the node cannot wait.
        pub $($async)? fn wait_replicated(
            &self,
            peers: usize,
            timeout: ::std::time::Duration,
        ) -> Result<usize, $crate::adapter::NotReplicated> {
            let wait = self.host().begin_replication(peers)?;
            let reached = self.within(timeout, wait.reached())$(.$await)?;
            reached.unwrap_or_else(|| wait.timed_out())
        }

        /// Waits until the node's current state is durable on the local disk, so that it survives a
        /// restart without help from peers.
        ///
        /// # Errors
        /// [`NotStored`](crate::NotStored) if `timeout` elapses or the node has no open store.
        #[cfg(feature = "store")]
        pub $($async)? fn flush(
            &self,
            timeout: ::std::time::Duration,
        ) -> Result<(), ::gossip_store::NotStored> {
            use ::gossip_store::NotStored;
            let (store, batch) = self.host().begin_flush().ok_or(NotStored::NoStore)?;
            let stored = $crate::handle_methods!(@stored $mode self store batch timeout);
            stored.ok_or_else(|| NotStored::Late(store.failure()))
        }
    }

    /// # Map calls with typed keys
    ///
    /// For code that already holds a [`Key`](gossip_core::Key).
    impl Handle {
        /// Deletes a key of the shared map, and returns whether this node held a value for it. See
        /// [`Command::Delete`](gossip_core::Command::Delete).
        /// Prefer [`map().delete`](crate::MapView::delete), which takes the key as a string.
        ///
        /// If it held none, nothing is deleted and the key may still arrive from a peer. A node
        /// that has just started can lack keys until it is [ready](gossip_core::Node::readiness).
        ///
        /// # Errors
        /// As [`Handle::command`].
        pub fn delete(&self, key: $crate::Key) -> Result<bool, $crate::CommandError> {
            self.host().delete(key)
        }

        /// Whether a key of the shared map was deleted or has expired, as opposed to never written.
        /// See [`Node::is_deleted`](gossip_core::Node::is_deleted).
        #[must_use]
        pub fn is_deleted(&self, key: &$crate::Key) -> bool {
            self.host().read_map(|node| node.is_deleted(key))
        }
    }
    };
}
