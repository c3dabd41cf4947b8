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

        /// The metrics of the node, its event loop, its transport and TLS, in the Prometheus text
        /// format 0.0.4. Their names are those of the agent, so its alerts and dashboard apply.
        ///
        /// It visits every member and calls [`Handle::transport_stats`], so call it once per scrape.
        #[must_use]
        #[doc(alias = "metrics_text", alias = "exposition")]
        pub fn prometheus(&self) -> String {
            $crate::host::metrics::exposition(&self.metric_list())
        }

        /// The samples of [`Handle::prometheus`]. Not covered by the compatibility promise.
        #[doc(hidden)]
        #[must_use]
        pub fn metric_list(&self) -> Vec<$crate::host::metrics::Metric> {
            self.host()
                .metrics(&self.tls().map(|tls| tls.status()).unwrap_or_default())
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
        /// It also has TTLs, JSON documents, pages, watches, counters and sets.
        #[must_use]
        #[doc(alias = "kv")]
        pub fn map(&self) -> $crate::adapter::MapView<'_> {
            $crate::adapter::MapView::new(self.host())
        }

        /// The keys that belong to one member and end with it. This node writes its own, as in
        /// `member_state().put("shard/7", "1042")`, and reads or watches those of all members.
        #[must_use]
        #[doc(alias = "node_state")]
        pub fn member_state(&self) -> $crate::adapter::StateView<'_> {
            $crate::adapter::StateView::new(self.host())
        }

        /// The same as [`map().counter`](crate::MapView::counter).
        #[must_use]
        #[deprecated(since = "0.4.0", note = "use `map().counter`")]
        pub fn counter(&self, key: impl AsRef<str>) -> $crate::adapter::Counter<'_> {
            self.map().counter(key)
        }

        /// The same as [`map().put_with_ttl`](crate::MapView::put_with_ttl).
        ///
        /// # Errors
        /// As that method.
        #[deprecated(since = "0.4.0", note = "use `map().put_with_ttl`")]
        pub fn put_with_ttl(
            &self,
            key: impl AsRef<str>,
            value: impl Into<Vec<u8>>,
            ttl: ::std::time::Duration,
        ) -> Result<(), $crate::adapter::WriteError> {
            self.map().put_with_ttl(key, value, ttl)
        }

        /// The same as [`map().shared_set`](crate::MapView::shared_set).
        #[must_use]
        #[deprecated(since = "0.4.0", note = "use `map().shared_set`")]
        pub fn shared_set(&self, name: impl AsRef<str>) -> $crate::adapter::SharedSet<'_> {
            self.map().shared_set(name)
        }

        /// The same as [`map().put_json`](crate::MapView::put_json).
        ///
        /// # Errors
        /// As that method.
        #[cfg(feature = "json")]
        #[deprecated(since = "0.4.0", note = "use `map().put_json`")]
        pub fn put_json<T: $crate::host::Serialize + ?Sized>(
            &self,
            key: impl AsRef<str>,
            document: &T,
        ) -> Result<(), $crate::JsonError> {
            self.map().put_json(key, document)
        }

        /// The same as [`map().get_json`](crate::MapView::get_json).
        ///
        /// # Errors
        /// As that method.
        #[cfg(feature = "json")]
        #[deprecated(since = "0.4.0", note = "use `map().get_json`")]
        pub fn get_json<T: $crate::host::DeserializeOwned>(
            &self,
            key: impl AsRef<str>,
        ) -> Result<Option<T>, $crate::JsonError> {
            self.map().get_json(key)
        }
    };
}
