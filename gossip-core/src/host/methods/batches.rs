//! The handle methods that read or write several map keys.

/// Expands to the methods of a `Handle` for atomic batches, prefix deletion and TTL reads.
#[doc(hidden)]
#[macro_export]
macro_rules! batch_methods {
    ($mode:ident $($async:tt $await:tt)?) => {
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

        /// The values of several map keys at one instant, in the order of `keys`.
        /// [`map().get_many`](crate::MapView::get_many) takes strings.
        #[must_use]
        #[doc(alias = "mget")]
        pub fn get_many(&self, keys: &[$crate::Key]) -> Vec<Option<$crate::Value>> {
            self.host()
                .read_map(|node| keys.iter().map(|key| $crate::adapter::get(node, key)).collect())
        }

        /// The same as [`map().ttl`](crate::MapView::ttl).
        #[must_use]
        #[deprecated(since = "0.4.0", note = "use `map().ttl`")]
        pub fn ttl(&self, key: &$crate::Key) -> Option<::std::time::Duration> {
            self.host().ttl(key)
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
    };
}
