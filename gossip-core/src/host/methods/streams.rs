//! The handle methods that watch, query and wait, and the iterator or stream types they return.

/// Expands to the methods of a `Handle` that return the types of
/// [`stream_types`](crate::stream_types), and to those that belong with them.
#[doc(hidden)]
#[macro_export]
macro_rules! stream_methods {
    ($mode:ident $($async:tt $await:tt)?) => {
        /// Adds an independent consumer of the events that the node emits from now on.
        ///
        /// Each subscription has its own queue of `event_queue` events and 16 MiB of payload. If
        /// it overflows, only this subscription receives `Event::Lagged` or `Event::MapLagged`.
        /// The node's own [`Events`] may be left unread or dropped.
        ///
        /// [`Handle::watch_map`] applies to subscriptions too. They receive neither the events
        /// that [`Handle::query`] and [`Handle::queries`] consume, nor direct messages and their
        /// outcomes, which must not be lost to an overflow.
        #[must_use]
        pub fn subscribe(&self) -> Subscription {
            Subscription(self.host().subscribe())
        }

        /// Subscribes to the broadcasts of `topic` from now on. They also remain in [`Events`].
        ///
        /// Besides `Event::Broadcast`, the subscription receives the two signs that one may be
        /// missing: `Event::BroadcastsMissed`, whatever the topic was, and `Event::Lagged` if its
        /// own queue overflows.
        ///
        /// # Errors
        /// The topic is not a valid key.
        pub fn broadcasts(&self, topic: impl AsRef<str>) -> Result<Subscription, $crate::KeyError> {
            self.host().broadcasts(topic.as_ref()).map(Subscription)
        }

        /// Watches all members, including this node and those that are down or have left.
        ///
        /// The watch yields the current list in id order, and the latest list whenever a member is
        /// added or removed, or its status, address, generation or attributes change. A slow
        /// consumer skips intermediate lists. Statistics such as `phi` do not trigger an item.
        #[must_use]
        pub fn watch_members(&self) -> MemberWatch {
            self.watch_members_where($crate::adapter::MemberFilter::all())
        }

        /// Like [`Handle::watch_members`], for the members that match a filter, such as
        /// `MemberFilter::up().attribute("role", "db")`. Changes of other members do not wake it.
        #[must_use]
        pub fn watch_members_where(&self, filter: $crate::adapter::MemberFilter) -> MemberWatch {
            MemberWatch(self.host().watch_members(filter))
        }

        /// The placement ring of the members that are up and match a filter.
        /// [`owner_of`](crate::Ring::owner_of) gives the member that owns a key.
        ///
        /// Each call builds a ring, in O(n log n). To look up many keys, keep the ring that
        /// [`Handle::watch_ring`] last yielded.
        #[must_use]
        pub fn ring(&self, filter: $crate::adapter::MemberFilter) -> $crate::placement::Ring {
            self.host().ring(&filter)
        }

        /// Watches [`Handle::ring`]: yields the current ring, and then the latest one whenever it
        /// differs. A slow consumer skips intermediate rings.
        ///
        /// Nodes learn of a change at different times, so a key can briefly have two owners or
        /// none. See [`placement`](gossip_core::placement).
        #[must_use]
        pub fn watch_ring(&self, filter: $crate::adapter::MemberFilter) -> RingWatch {
            RingWatch(self.host().watch_ring(filter))
        }

        /// The same as [`map().watch_prefix`](crate::MapView::watch_prefix).
        #[must_use]
        #[deprecated(since = "0.4.0", note = "use `map().watch_prefix`")]
        pub fn watch_prefix(&self, prefix: impl AsRef<str>) -> PrefixWatch {
            PrefixWatch(self.host().watch_prefix(prefix.as_ref()))
        }

        /// Waits until the node has joined its cluster and has the shared map. See
        /// [`Handle::readiness`].
        ///
        /// # Errors
        /// [`NotReady`](crate::NotReady) says what the node is waiting for if `timeout` elapses, or
        /// that it is leaving or has stopped.
        pub $($async)? fn wait_ready(
            &self,
            timeout: ::std::time::Duration,
        ) -> Result<(), $crate::adapter::NotReady> {
            let ready = self.within(timeout, self.host().ready())$(.$await)?;
            ready.unwrap_or_else(|| self.host().check_ready())
        }

        /// Sends a request to one member and returns its answer. The member serves it with
        /// [`Handle::queries`] and [`Handle::answer`], even if it is this node.
        ///
        /// The request is retransmitted until `timeout`, which is at most one minute, and is served
        /// at most once. It has the limits of [`Handle::query`]. Abandoning the wait cancels it.
        ///
        /// Each member has its own [limit](gossip_core::MAX_QUERIES) of open requests, so one that
        /// does not answer blocks no request to another. A request can fail without waiting. The
        /// async form then yields once, but a retry should still sleep first.
        ///
        /// # Errors
        /// [`RequestError`](crate::RequestError) says why there is no answer.
        #[doc(alias = "call", alias = "rpc")]
        pub $($async)? fn request(
            &self,
            to: $crate::NodeId,
            topic: impl AsRef<str>,
            payload: impl Into<Vec<u8>>,
            timeout: ::std::time::Duration,
        ) -> Result<$crate::Value, $crate::adapter::RequestError> {
            let request = self.host().request(to, topic.as_ref(), payload.into(), timeout);
            let mut request = ::std::pin::pin!(request);
            $crate::handle_methods!(@complete $mode self request.as_mut())
        }

        /// Sends a request to other members, and returns their answers as they arrive. See
        /// [`Command::Query`](gossip_core::Command::Query).
        ///
        /// The answers end when every target has responded or is gone, or after `timeout`, which is
        /// at most one minute. [`Answers::outcome`] then lists the targets that did not answer.
        /// Dropping the answers cancels the query. It causes no events on this node.
        ///
        /// # Errors
        /// [`SendError`](crate::SendError) if the topic or payload is invalid, too many queries are
        /// open, or the node has stopped.
        pub fn query(
            &self,
            targets: $crate::Targets,
            topic: impl AsRef<str>,
            payload: impl Into<Vec<u8>>,
            timeout: ::std::time::Duration,
        ) -> Result<Answers, $crate::adapter::SendError> {
            self.host().query(targets, topic.as_ref(), payload.into(), timeout).map(Answers)
        }

        /// Receives the queries that arrive for `topic` from now on, instead of the event queues.
        /// Respond to each with [`Handle::answer`] before its `deadline`. Queries that expire
        /// while they are unread are skipped.
        ///
        /// If there are several receivers for a topic, each query goes to one of them. When the
        /// last is dropped, unread and later queries go to [`Events`] again. Once that is
        /// dropped, the node refuses topics that have neither a receiver nor a subscription.
        ///
        /// # Errors
        /// The topic is not a valid key.
        pub fn queries(&self, topic: impl AsRef<str>) -> Result<Queries, $crate::KeyError> {
            self.host().queries(topic.as_ref()).map(Queries)
        }

        /// Answers a query. See [`Command::Answer`](gossip_core::Command::Answer).
        ///
        /// # Errors
        /// [`SendError`](crate::SendError) if the payload is too large, the query has timed out or
        /// was already answered, or the node has stopped.
        pub fn answer(
            &self,
            token: $crate::AnswerToken,
            payload: impl Into<Vec<u8>>,
        ) -> Result<(), $crate::adapter::SendError> {
            self.host().answer(token, payload.into())
        }
    };
}

/// Expands to the types that the methods of a `Handle` return. Not covered by the compatibility
/// promise.
///
/// Invoke it in the handle's module. With `blocking` the types are iterators, and need `NoEvent`
/// in scope. With `async` they are streams, and need `Stream`.
#[doc(hidden)]
#[macro_export]
macro_rules! stream_types {
    ($mode:tt) => {
        $crate::stream_types! { @type $mode
            /// An independent consumer of a node's events. See [`Handle::subscribe`].
            Subscription(EventSource) -> $crate::Event
        }
        $crate::stream_types! { @type $mode
            /// The latest list of members, whenever it changes. See [`Handle::watch_members`].
            ///
            /// `next` yields the current list at once, and then waits for each change.
            /// [`Handle::members`] reads the list without a watch.
            #[doc(alias = "borrow", alias = "changed")]
            MemberWatch(MemberSource) -> Vec<$crate::MemberSnapshot>
        }
        $crate::stream_types! { @type $mode
            /// The latest placement ring, whenever it changes. See [`Handle::watch_ring`].
            RingWatch(RingSource) -> $crate::placement::Ring
        }
        $crate::stream_types! { @type $mode
            /// A snapshot of part of the shared map, then its changes. See
            /// [`Handle::watch_prefix`].
            ///
            /// `next` yields the snapshot first, and then waits for each change.
            #[doc(alias = "changed")]
            PrefixWatch(PrefixSource) -> $crate::adapter::MapUpdate
        }
        $crate::stream_types! { @type $mode
            /// The incoming queries of one topic. See [`Handle::queries`].
            Queries(QuerySource) -> $crate::adapter::Query
        }
        $crate::stream_types! { @type $mode
            /// The answers to a query, until it is done. See [`Handle::query`].
            Answers(AnswerSource) -> $crate::adapter::Answer
        }
        $crate::stream_types! { @type $mode
            /// The incoming direct messages of one topic. See [`Handle::messages`].
            Messages(MessageSource) -> $crate::adapter::Message
        }

        impl Answers {
            /// How the query ended. `None` until the end of the answers has been reached, and also
            /// if the node was shut down before the query was done.
            #[must_use]
            pub const fn outcome(&self) -> Option<&$crate::adapter::QueryOutcome> {
                self.0.outcome()
            }
        }
    };

    (@type $mode:tt $(#[$doc:meta])* $name:ident($source:ident) -> $item:ty) => {
        $(#[$doc])*
        ///
        /// It does not keep the node running. When the node stops, it yields the remaining items
        /// and ends. Abandoning a wait for an item loses nothing.
        #[derive(Debug)]
        pub struct $name($crate::host::$source);

        $crate::stream_types!(@impl $mode $name $item);
    };

    (@impl blocking $name:ident $item:ty) => {
        impl $name {
            /// Returns the next item without waiting.
            ///
            /// # Errors
            /// [`NoEvent`] says whether more items can follow.
            pub fn try_next(&mut self) -> Result<$item, NoEvent> {
                match $crate::host::Source::poll_next(&mut self.0, None) {
                    ::std::task::Poll::Ready(item) => item.ok_or(NoEvent::Ended),
                    ::std::task::Poll::Pending => Err(NoEvent::Yet),
                }
            }

            /// Waits up to `timeout` for the next item.
            ///
            /// # Errors
            /// [`NoEvent`] says whether more items can follow.
            pub fn next_timeout(
                &mut self,
                timeout: ::std::time::Duration,
            ) -> Result<$item, NoEvent> {
                match self.try_next() {
                    Err(NoEvent::Yet) if !timeout.is_zero() => {}
                    result => return result,
                }
                let next = ::std::future::poll_fn(|cx| {
                    $crate::host::Source::poll_next(&mut self.0, Some(cx.waker()))
                });
                $crate::host::block_on(timeout, next).ok_or(NoEvent::Yet)?.ok_or(NoEvent::Ended)
            }
        }

        impl Iterator for $name {
            type Item = $item;

            fn next(&mut self) -> Option<$item> {
                self.next_timeout(::std::time::Duration::MAX).ok()
            }
        }
    };

    (@impl async $name:ident $item:ty) => {
        impl Stream for $name {
            type Item = $item;

            fn poll_next(
                mut self: ::std::pin::Pin<&mut Self>,
                cx: &mut ::std::task::Context<'_>,
            ) -> ::std::task::Poll<Option<$item>> {
                $crate::host::Source::poll_next(&mut self.0, Some(cx.waker()))
            }
        }
    };
}
