//! The handle methods for requests, messages and broadcasts.

/// Part of [`handle_methods`](crate::handle_methods).
#[doc(hidden)]
#[macro_export]
macro_rules! messaging_methods {
    ($mode:ident $($async:tt $await:tt)?) => {
    /// # Requests and messages
    ///
    /// Use [`request`](Self::request) for one answer, [`query`](Self::query) for several, and
    /// [`send_acked`](Self::send_acked) for a confirmation only.
    impl Handle {
        /// Sends a request to one member and returns its answer. The member serves it with
        /// [`Handle::queries`] and [`Handle::answer`], even if it is this node.
        ///
        /// The request is retransmitted until `timeout`, which is at most one minute. Abandoning the
        /// wait stops that, but the member may still serve it.
        ///
        /// **It is served at most once,** with two exceptions. The network may deliver a copy more
        /// than ten intervals after the timeout. Or, in a cluster without a key, the member may
        /// restart and rejoin before this node has learned of the restart.
        ///
        /// Each member has its own [limit](gossip_core::MAX_QUERIES) of open requests, so one that
        /// does not answer blocks no request to another. A further request waits for a slot until
        /// its timeout. A request can fail without waiting. The async form then yields once, but a
        /// retry should still sleep first.
        ///
        /// # Errors
        /// [`RequestError`](crate::RequestError) says why there is no answer, and
        /// [whether a retry is safe](crate::RequestError::is_retry_safe).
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
        /// was already answered, or the node has stopped. An answer that is too large also fails the
        /// request.
        pub fn answer(
            &self,
            token: $crate::AnswerToken,
            payload: impl Into<Vec<u8>>,
        ) -> Result<(), $crate::adapter::SendError> {
            self.host().answer(token, payload.into())
        }

        /// Sends a message to one member, and retransmits it until the member confirms it or
        /// `timeout`, at most one minute, elapses. It is delivered at most once.
        ///
        /// A confirmation means that the message is in the member's memory. Its application
        /// receives it from [`Handle::messages`] or [`Events`], unless the process ends or never
        /// reads it. It does not mean that the message was processed. A member refuses the message
        /// while the topic's queue is full or has no consumer, and the send is retried with backoff
        /// until the timeout.
        ///
        /// Abandoning the wait does not recall the message.
        ///
        /// # Errors
        /// As [`Handle::send`], or [`SendError::Failed`](crate::SendError::Failed) if there was no
        /// confirmation. The message may then still have been delivered, as it may if the node
        /// stops during the wait.
        pub $($async)? fn send_acked(
            &self,
            to: $crate::NodeId,
            topic: impl AsRef<str>,
            payload: impl Into<Vec<u8>>,
            timeout: ::std::time::Duration,
        ) -> Result<(), $crate::adapter::SendError> {
            let sent = self.host().send_acked(to, topic.as_ref(), payload.into(), timeout);
            let mut sent = ::std::pin::pin!(sent);
            $crate::handle_methods!(@complete $mode self sent.as_mut())
        }

        /// Sends a message to one member, best effort: it arrives at most once, and nothing reports
        /// its loss. See [`Command::Send`](gossip_core::Command::Send).
        ///
        /// # Errors
        /// [`SendError`](crate::SendError) if the topic or payload is invalid, the member is not up
        /// or runs a version without messages, too many messages are pending, or the node has
        /// stopped.
        #[doc(alias = "send_to")]
        pub fn send(
            &self,
            to: $crate::NodeId,
            topic: impl AsRef<str>,
            payload: impl Into<Vec<u8>>,
        ) -> Result<(), $crate::adapter::SendError> {
            self.host().send(to, topic.as_ref(), payload.into())
        }

        /// Receives the direct messages of `topic` instead of [`Events`], starting with those that
        /// have arrived and are still unread.
        ///
        /// The topic has its own queue of 1,024 messages. While that is full, the node refuses
        /// further messages of this topic only. If there are several receivers for a topic, each
        /// message goes to one of them. When the last is dropped, unread messages return to
        /// [`Events`], or to the topic's next receiver. At most 2,048 wait there, and the excess is
        /// discarded. Once [`Events`] is dropped, the node refuses topics that have no receiver.
        ///
        /// # Errors
        /// The topic is not a valid key.
        pub fn messages(&self, topic: impl AsRef<str>) -> Result<Messages, $crate::KeyError> {
            self.host().messages(topic.as_ref()).map(Messages)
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
    }
    };
}
