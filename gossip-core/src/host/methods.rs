//! The public methods of every adapter's `Handle`, with their documentation.

mod basics;
mod batches;
mod coordinates;
mod messages;
mod streams;

/// Expands to the methods of a `Handle`. Not covered by the compatibility promise.
///
/// Invoke it inside `impl Handle` with `blocking` or `async`, which selects the form of the methods
/// that wait. The handle provides these methods, of which `within` is `async` in an `async` handle:
///
/// ```text
/// fn host(&self) -> &Host;
/// fn tls(&self) -> Option<&Tls>;
/// fn within<T>(&self, timeout: Duration, future: impl Future<Output = T>) -> Option<T>;
/// ```
///
/// `feature = "store"` and the documentation links refer to the invoking crate.
#[doc(hidden)]
#[macro_export]
macro_rules! handle_methods {
    (blocking) => { $crate::handle_methods!(@methods blocking); };
    (async) => { $crate::handle_methods!(@methods nonblocking async await); };

    // A blocking wait on the store leaves no waker behind when it times out.
    (@stored blocking $handle:ident $store:ident $batch:ident $timeout:ident) => {
        $store.wait($batch, $timeout)
    };
    (@stored nonblocking $handle:ident $store:ident $batch:ident $timeout:ident) => {
        $handle.within($timeout, ::std::future::poll_fn(|cx| $store.poll_stored(cx, $batch)))
            .await
            .flatten()
    };

    // Runs a future that has no timeout.
    (@complete blocking $handle:ident $future:expr) => {
        loop {
            if let Some(output) = $handle.within(::std::time::Duration::MAX, $future) {
                break output;
            }
        }
    };
    (@complete nonblocking $handle:ident $future:expr) => { $future.await };

    (@methods $mode:ident $($async:tt $await:tt)?) => {
        $crate::coordinate_methods!();
        $crate::basic_methods!();

        /// Applies a command and wakes the node to send the result. Never waits for the network.
        ///
        /// # Errors
        /// As [`Node::handle_command`](gossip_core::Node::handle_command), or
        /// [`CommandError::Stopped`](gossip_core::CommandError::Stopped) if the node has stopped.
        pub fn command(&self, command: $crate::Command) -> Result<(), $crate::CommandError> {
            self.host().command(command)
        }

        /// Calls `view` with the node's current state, or with its final state if it has stopped.
        ///
        /// The node is locked during the call, so copy what you need and return. Using a handle or
        /// the events of this node inside `view` deadlocks.
        ///
        /// Calls from several threads run one at a time. Reads of the shared map, through
        /// [`Handle::map`] or with a `Key`, run in parallel.
        pub fn read<R>(&self, view: impl FnOnce(&$crate::Node) -> R) -> R {
            self.host().read(view)
        }

        /// Writes a key of the shared map, with last-write-wins and no TTL. For other options, use
        /// [`Command::Put`](gossip_core::Command::Put).
        ///
        /// [`map().put`](crate::MapView::put) takes strings.
        ///
        /// # Errors
        /// As [`Handle::command`].
        pub fn put(
            &self,
            key: $crate::Key,
            value: $crate::Value,
        ) -> Result<(), $crate::CommandError> {
            self.command($crate::Command::put(key, value))
        }

        /// Adds to a counter in the shared map. See [`Command::Add`](gossip_core::Command::Add).
        /// [`map().counter`](crate::MapView::counter) takes the key as a string.
        ///
        /// # Errors
        /// As [`Handle::command`].
        pub fn add(&self, key: $crate::Key, by: i64) -> Result<(), $crate::CommandError> {
            self.command($crate::Command::Add { key, by })
        }

        /// Deletes a key of the shared map, and returns whether this node held a value for it. See
        /// [`Command::Delete`](gossip_core::Command::Delete).
        /// [`map().delete`](crate::MapView::delete) takes the key as a string.
        ///
        /// If it held none, nothing is deleted and the key may still arrive from a peer. A node
        /// that has just started can lack keys until it is [ready](gossip_core::Node::readiness).
        ///
        /// # Errors
        /// As [`Handle::command`].
        pub fn delete(&self, key: $crate::Key) -> Result<bool, $crate::CommandError> {
            self.host().delete(key)
        }

        /// The value of a key in the shared map. See [`Node::get`](gossip_core::Node::get).
        /// [`map().get`](crate::MapView::get) takes the key as a string.
        ///
        /// For a counter, this and the other reads give the total in decimal. See
        /// [`Value::as_counter`](gossip_core::Value::as_counter).
        #[must_use]
        pub fn get(&self, key: &$crate::Key) -> Option<$crate::Value> {
            self.host().read_map(|node| $crate::adapter::get(node, key))
        }

        /// Whether a key of the shared map was deleted or has expired, as opposed to never written.
        /// See [`Node::is_deleted`](gossip_core::Node::is_deleted).
        #[must_use]
        pub fn is_deleted(&self, key: &$crate::Key) -> bool {
            self.host().read_map(|node| node.is_deleted(key))
        }

        /// The value of a counter in the shared map. See [`Node::count`](gossip_core::Node::count).
        /// [`map().counter`](crate::MapView::counter) takes the key as a string.
        #[must_use]
        pub fn count(&self, key: &$crate::Key) -> i64 {
            self.host().read_map(|node| node.count(key))
        }

        /// The same as [`map().entries`](crate::MapView::entries).
        #[must_use]
        #[deprecated(since = "0.4.0", note = "use `map().entries`")]
        pub fn entries(&self, prefix: &str) -> Vec<($crate::Key, $crate::Value)> {
            self.map().entries(prefix)
        }

        /// The same as [`map().page`](crate::MapView::page).
        #[must_use]
        #[deprecated(since = "0.4.0", note = "use `map().page`")]
        pub fn page(
            &self,
            prefix: &str,
            after: &str,
            limit: usize,
        ) -> Vec<($crate::Key, $crate::Value)> {
            self.map().page(prefix, after, limit)
        }

        /// Limits map events to keys that start with one of `prefixes`. See
        /// [`Command::WatchMap`](gossip_core::Command::WatchMap).
        ///
        /// # Errors
        /// [`CommandError::TooManyWatched`](gossip_core::CommandError::TooManyWatched), or as
        /// [`Handle::command`].
        pub fn watch_map(&self, prefixes: Vec<$crate::Key>) -> Result<(), $crate::CommandError> {
            self.command($crate::Command::WatchMap { prefixes })
        }

        /// The address to which the node's socket is bound.
        #[must_use]
        pub fn local_addr(&self) -> ::std::net::SocketAddr {
            self.host().local_addr()
        }

        /// The non-fatal failures of the socket, name resolution and the store so far.
        #[must_use]
        pub fn faults(&self) -> $crate::adapter::Faults {
            self.host().faults()
        }

        /// The state and the counters of the transport. On Linux this reads the system's table of
        /// UDP sockets, so call it at the pace of a metrics scrape.
        #[must_use]
        pub fn transport_stats(&self) -> $crate::adapter::TransportStats {
            self.host().transport_stats()
        }

        /// Whether the node is running. [`Handle::read`] still works after it has stopped.
        #[must_use]
        pub fn is_running(&self) -> bool {
            self.host().is_running()
        }

        /// Whether the node has joined its cluster and received the shared map, or why not. See
        /// [`Node::readiness`](gossip_core::Node::readiness).
        ///
        /// No event reports a change. A node that was shut down keeps its last readiness, so a
        /// readiness probe should also check [`Handle::is_running`].
        #[must_use]
        pub fn readiness(&self) -> $crate::Readiness {
            self.read($crate::Node::readiness)
        }

        /// The time since the node's event loop last ran, for liveness checks.
        ///
        /// The loop runs at least once per gossip interval, even when idle. After many intervals it
        /// is hung or starved of CPU time, and the process should be restarted.
        #[must_use]
        pub fn last_turn(&self) -> ::std::time::Duration {
            self.host().last_turn()
        }

        /// A histogram of how late the event loop has handled its timers since the node started.
        ///
        /// Lag comes from an overloaded machine or executor, or from a slow closure passed to
        /// [`Handle::read`]. At half an interval or more, peers occasionally suspect the node.
        #[must_use]
        pub fn lag(&self) -> $crate::adapter::Durations {
            self.host().lag()
        }

        /// A histogram of the time from a change in the member table until an exchange found a peer
        /// with the same table. Changes between two such exchanges count once, from the first.
        #[must_use]
        pub fn convergence(&self) -> $crate::adapter::Durations {
            self.host().convergence()
        }

        /// The time since an exchange last found a peer with the same member table, or zero while
        /// the node knows no other live member.
        ///
        /// In an idle cluster this is one or two intervals. Beyond ten, the node has diverged from
        /// its peers: they cannot reach each other, or one side rejects the other's updates.
        #[must_use]
        pub fn unsettled(&self) -> ::std::time::Duration {
            self.host().unsettled()
        }

        /// Replaces all seeds. Each is the text form of a [`Seed`](gossip_core::Seed). A node that
        /// is alone joins the cluster of its new seeds.
        ///
        /// Addresses apply immediately. Names are resolved in the background and periodically, like
        /// those in [`Config::seeds`](crate::Config#structfield.seeds). If there are only names,
        /// the previous seeds stay in use during the first lookup.
        ///
        /// # Errors
        /// [`SpawnError::Seed`](crate::SpawnError::Seed) names the first invalid seed, and the
        /// seeds are unchanged.
        #[doc(alias = "join", alias = "connect")]
        pub fn set_seeds(&self, seeds: &[String]) -> Result<(), $crate::adapter::SpawnError> {
            self.host().set_seeds(seeds)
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

        /// Waits until all live members have the same value for an attribute, and returns it, or
        /// `None` if none of them has the attribute.
        ///
        /// The value can differ from the one that this node set, if it was changed in the meantime.
        ///
        /// # Errors
        /// [`NoAgreement`](crate::NoAgreement) holds each member's value if `timeout` elapses, or
        /// the reason why the node cannot wait.
        pub $($async)? fn wait_agreement(
            &self,
            key: &$crate::Key,
            timeout: ::std::time::Duration,
        ) -> Result<Option<$crate::Value>, $crate::adapter::NoAgreement> {
            let wait = self.host().begin_agreement(key)?;
            let reached = self.within(timeout, wait.reached())$(.$await)?;
            reached.unwrap_or_else(|| wait.timed_out())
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

        $crate::batch_methods!($mode $($async $await)?);
        $crate::stream_methods!($mode $($async $await)?);
        $crate::message_methods!($mode $($async $await)?);

        /// Starts a graceful leave. The node stops once it has handed over its data and announced
        /// its departure. See [`Command::Leave`](gossip_core::Command::Leave).
        /// [`Handle::leave_and_wait`] also returns the outcome.
        ///
        /// To rejoin, wait for [`Handle::join`] and start the node again with the same
        /// [`Config`](crate::Config). Peers see the same member, but the handle is a new one, so a
        /// program that shares its handle should keep it behind a lock.
        ///
        /// # Errors
        /// [`CommandError::Stopped`](gossip_core::CommandError::Stopped) if the node has stopped.
        pub fn leave(&self) -> Result<(), $crate::CommandError> {
            self.command($crate::Command::Leave)
        }

        /// Stops the node cleanly: hands over its data, leaves the cluster, and waits until the
        /// socket and the store are closed. It takes at most
        /// [`leave_timeout`](gossip_core::Config::leave_timeout) and one interval, plus the time to
        /// close the store.
        ///
        /// It may follow [`Handle::leave`], even after the node has stopped.
        ///
        /// # Errors
        /// [`LeaveError`](crate::LeaveError) if the hand-over, the event loop or the store failed,
        /// so that data may be lost. A node that was alone or the last to leave returns
        /// [`HandOver::NoPeer`](crate::HandOver::NoPeer), which is not an error.
        #[doc(alias = "drain", alias = "stop", alias = "close")]
        pub $($async)? fn leave_and_wait(
            &self,
        ) -> Result<$crate::HandOver, $crate::adapter::LeaveError> {
            // A node that has stopped refuses the command, and its outcome is known already.
            let _ = self.leave();
            $crate::handle_methods!(@complete $mode self self.host().left())
        }

        /// Stops the node immediately without notifying its peers, which see a crash. For a
        /// graceful shutdown, call [`Handle::leave_and_wait`].
        pub fn shutdown(&self) {
            self.host().stop();
        }

        /// Waits until the node has stopped, like [`std::thread::JoinHandle::join`]. It does not
        /// stop the node: call [`Handle::leave`] or [`Handle::shutdown`] first.
        ///
        /// To join a cluster, set [`Config::seeds`](crate::Config#structfield.seeds) or call
        /// [`Handle::set_seeds`], and then [`Handle::wait_ready`].
        ///
        /// When it returns, the socket and the store are closed.
        /// [`Faults::store`](crate::Faults::store) shows whether any data could not be stored, and
        /// is therefore lost.
        ///
        /// # Errors
        /// The I/O error, if the node stopped because its socket failed.
        pub $($async)? fn join(&self) -> ::std::io::Result<()> {
            $crate::handle_methods!(@complete $mode self self.host().join())
        }
    };
}
