//! The handle methods for members, attributes, broadcasts, sets and JSON documents.

/// Part of [`handle_methods`](crate::handle_methods). `feature = "json"` refers to the invoking
/// crate.
#[doc(hidden)]
#[macro_export]
macro_rules! basic_methods {
    () => {
        /// This node's id.
        #[must_use]
        pub fn id(&self) -> $crate::NodeId {
            self.host().read_map($crate::Node::id)
        }

        /// This node's name.
        #[must_use]
        pub fn name(&self) -> $crate::Name {
            self.host().read_map($crate::Node::name)
        }

        /// A snapshot of every member, in id order. This includes the node itself and members that
        /// are down or have left, so check [`status`](gossip_core::MemberSnapshot::status).
        ///
        /// The node is locked while all attributes are copied.
        #[must_use]
        pub fn members(&self) -> Vec<$crate::MemberSnapshot> {
            self.read(|node| node.members().map(|member| member.snapshot()).collect())
        }

        /// A snapshot of one member, or `None` if it is unknown or was removed.
        /// [`NodeId::of`](gossip_core::NodeId::of) gives the id for a name.
        #[must_use]
        pub fn member(&self, id: $crate::NodeId) -> Option<$crate::MemberSnapshot> {
            self.read(|node| node.member(id).map(|member| member.snapshot()))
        }

        /// The node's counters and gauges.
        #[must_use]
        pub fn metrics(&self) -> $crate::Metrics {
            self.read($crate::Node::metrics)
        }

        /// Sets an attribute of this node, such as `set("role", "db")`. It does not write the
        /// shared map: for that, use [`map().put`](crate::MapView::put) or [`Handle::put`].
        ///
        /// # Errors
        /// [`WriteError`](crate::WriteError) for an invalid argument, or as [`Handle::command`].
        #[doc(alias = "set_tag")]
        pub fn set(
            &self,
            key: impl AsRef<str>,
            value: impl Into<Vec<u8>>,
        ) -> Result<(), $crate::adapter::WriteError> {
            let (key, value) = ($crate::Key::new(key.as_ref())?, $crate::Value::new(value)?);
            Ok(self.command($crate::Command::Set { key, value })?)
        }

        /// The same as [`Handle::set`], under a name that cannot be mistaken for a map write.
        ///
        /// # Errors
        /// As [`Handle::set`].
        pub fn set_attribute(
            &self,
            key: impl AsRef<str>,
            value: impl Into<Vec<u8>>,
        ) -> Result<(), $crate::adapter::WriteError> {
            self.set(key, value)
        }

        /// Deletes an attribute of this node. Does nothing if it is not set.
        ///
        /// # Errors
        /// As [`Handle::set`].
        pub fn unset(&self, key: impl AsRef<str>) -> Result<(), $crate::adapter::WriteError> {
            let key = $crate::Key::new(key.as_ref())?;
            Ok(self.command($crate::Command::Unset { key })?)
        }

        /// Sends a payload to every other member. See
        /// [`Command::Broadcast`](gossip_core::Command::Broadcast).
        ///
        /// # Errors
        /// As [`Handle::set`].
        pub fn broadcast(
            &self,
            topic: impl AsRef<str>,
            payload: impl Into<Vec<u8>>,
        ) -> Result<(), $crate::adapter::WriteError> {
            let (name, payload) = (
                $crate::Key::new(topic.as_ref())?,
                $crate::Value::new(payload)?,
            );
            Ok(self.command($crate::Command::Broadcast { name, payload })?)
        }

        /// The shared map with strings as keys: `map().put("color", "blue")`, `map().get("color")`.
        #[must_use]
        #[doc(alias = "kv")]
        pub fn map(&self) -> $crate::adapter::MapView<'_> {
            $crate::adapter::MapView::new(self.host())
        }

        /// The counter under this key of the shared map: `counter("hits").increment(1)`. A counter
        /// needs no creation, and starts at 0.
        #[must_use]
        pub fn counter(&self, key: impl AsRef<str>) -> $crate::adapter::Counter<'_> {
            $crate::adapter::Counter::new(self.host(), key.as_ref())
        }

        /// Writes a key of the shared map that expires after `ttl`, with last-write-wins. Write it
        /// again to renew it.
        ///
        /// # Errors
        /// As [`Handle::set`].
        pub fn put_with_ttl(
            &self,
            key: impl AsRef<str>,
            value: impl Into<Vec<u8>>,
            ttl: ::std::time::Duration,
        ) -> Result<(), $crate::adapter::WriteError> {
            Ok(self.command($crate::Command::Put {
                key: $crate::Key::new(key.as_ref())?,
                value: $crate::Value::new(value)?,
                policy: $crate::Policy::LastWriteWins,
                lifetime: Some(ttl),
            })?)
        }

        /// The add-wins set with this name in the shared map. A set needs no creation, and is empty
        /// until a node inserts an element. The name must not be empty or contain `#`.
        #[must_use]
        pub fn shared_set(&self, name: impl AsRef<str>) -> $crate::adapter::SharedSet<'_> {
            $crate::adapter::SharedSet::new(self.host(), name.as_ref())
        }

        /// Writes a document to the shared map as JSON, with last-write-wins and no TTL. For other
        /// writes, use [`Value::from_json`](gossip_core::Value::from_json).
        ///
        /// # Errors
        /// [`JsonError`](crate::JsonError) if the key is invalid, the document cannot be encoded or
        /// is too long, or as [`Handle::command`].
        #[cfg(feature = "json")]
        #[doc(alias = "set_json")]
        pub fn put_json<T: $crate::host::Serialize + ?Sized>(
            &self,
            key: impl AsRef<str>,
            document: &T,
        ) -> Result<(), $crate::JsonError> {
            let key = $crate::Key::new(key.as_ref())?;
            Ok(self.put(key, $crate::Value::from_json(document)?)?)
        }

        /// Reads a key of the shared map as JSON. `None` if it has no value.
        ///
        /// # Errors
        /// [`JsonError`](crate::JsonError) if the key is invalid, or its value does not decode as
        /// `T`.
        #[cfg(feature = "json")]
        pub fn get_json<T: $crate::host::DeserializeOwned>(
            &self,
            key: impl AsRef<str>,
        ) -> Result<Option<T>, $crate::JsonError> {
            let value = self.get(&$crate::Key::new(key.as_ref())?);
            value.map(|value| value.parse_json()).transpose()
        }
    };
}
