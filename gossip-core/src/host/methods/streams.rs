//! The iterator or stream types that the handle methods return.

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
