//! The calls that the handles of `gossip-mio` and `gossip-async-std` add to commands and reads.

use core::pin::pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::sync::Arc;
use std::task::Wake;
use std::thread::{self, Thread};
use std::time::Instant;

use gossip_core::adapter::{
    Answer, MapUpdate, MemberFilter, Message, NotReady, Query, QueryOutcome, SendError, SharedSet,
    WriteError,
};
use gossip_core::{
    AnswerToken, AtomicBatch, CommandError, Event, Key, KeyError, MemberSnapshot, Metrics, NodeId,
    Targets, Value,
};

use super::adapter::NoEvent;

/// An iterator or a stream of an adapter.
pub trait Items<T>: Send {
    /// Waits up to `timeout` for the next item. A stream is polled through a new future each time.
    ///
    /// # Errors
    /// [`NoEvent`], which says whether more may follow.
    fn next(&mut self, timeout: Duration) -> Result<T, NoEvent>;

    /// The outcome, if the items are the answers to a query.
    fn outcome(&self) -> Option<QueryOutcome>;
}

/// The reason why cases are skipped for an adapter without [`Calls`].
pub const NO_CALLS: &str = "its handle has only commands and reads";

/// A boxed [`Items`].
pub type Boxed<T> = Box<dyn Items<T>>;

/// Blocking forms of a handle's methods. [`impl_calls`](crate::impl_calls) implements it.
#[allow(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "each is the method of the same name on the handle or its map"
)]
pub trait Calls: Send + Sync {
    fn id(&self) -> NodeId;
    fn members(&self) -> Vec<MemberSnapshot>;
    fn metrics(&self) -> Metrics;
    fn set(&self, key: &str, value: &str) -> Result<(), WriteError>;
    fn unset(&self, key: &str) -> Result<(), WriteError>;
    fn broadcast(&self, topic: &str, payload: &str) -> Result<(), WriteError>;
    fn put_with_ttl(&self, key: &str, value: &str, ttl: Duration) -> Result<(), WriteError>;
    fn apply(&self, batch: AtomicBatch) -> Result<(), CommandError>;
    fn get_many(&self, keys: &[Key]) -> Vec<Option<Value>>;
    fn ttl(&self, key: &Key) -> Option<Duration>;
    fn delete_prefix(&self, prefix: &str) -> Result<usize, CommandError>;
    fn shared_set(&self, name: &str) -> SharedSet<'_>;
    fn estimate_rtt(&self, from: NodeId, to: NodeId) -> Option<Duration>;
    fn members_by_distance(&self, from: NodeId) -> Vec<(MemberSnapshot, Option<Duration>)>;
    fn subscribe(&self) -> Boxed<Event>;
    fn broadcasts(&self, topic: &str) -> Result<Boxed<Event>, WriteError>;
    fn watch_members(&self) -> Boxed<Vec<MemberSnapshot>>;
    fn watch_members_where(&self, filter: MemberFilter) -> Boxed<Vec<MemberSnapshot>>;
    fn watch_prefix(&self, prefix: &str) -> Boxed<MapUpdate>;
    fn wait_ready(&self, timeout: Duration) -> Result<(), NotReady>;
    /// Starts `wait_ready` and drops the future. If it blocks, it runs to its short timeout.
    fn abandon_wait_ready(&self);
    fn query(
        &self,
        to: Targets,
        topic: &str,
        payload: &str,
        timeout: Duration,
    ) -> Result<Boxed<Answer>, SendError>;
    fn queries(&self, topic: &str) -> Result<Boxed<Query>, KeyError>;
    fn answer(&self, token: AnswerToken, payload: &str) -> Result<(), SendError>;
    fn messages(&self, topic: &str) -> Result<Boxed<Message>, KeyError>;
    fn send(&self, to: NodeId, topic: &str, payload: &str) -> Result<(), SendError>;
    fn send_acked(
        &self,
        to: NodeId,
        topic: &str,
        payload: &str,
        timeout: Duration,
    ) -> Result<(), SendError>;
    /// Starts `send_acked` and drops the future. If it blocks, it runs to its end.
    fn abandon_send_acked(&self, to: NodeId, topic: &str, payload: &str);
}

/// An adapter's way to reach the [`Calls`] of a handle.
pub type GetCalls<H> = fn(&H) -> &dyn Calls;

/// Runs a future on this thread, and drops it if `timeout` elapses first.
///
/// The future is polled only when it has been woken, so a missing wake-up is a timeout.
pub fn block_on<T>(timeout: Duration, future: impl Future<Output = T>) -> Option<T> {
    struct Unpark(Thread, core::sync::atomic::AtomicBool);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.1.store(true, core::sync::atomic::Ordering::SeqCst);
            self.0.unpark();
        }
    }
    let (start, mut future) = (Instant::now(), pin!(future));
    let signal = Arc::new(Unpark(thread::current(), true.into()));
    let waker = Waker::from(Arc::clone(&signal));
    loop {
        if signal.1.swap(false, core::sync::atomic::Ordering::SeqCst)
            && let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker))
        {
            return Some(output);
        }
        thread::park_timeout(timeout.checked_sub(start.elapsed())?);
    }
}

/// Implements [`Handle`](crate::suite::Handle) for a tuple struct whose first field is a handle
/// with methods of the same names. The crate `gossip_core` must be in scope.
#[macro_export]
macro_rules! impl_handle {
    ($handle:ty) => {
        impl $crate::suite::Handle for $handle {
            fn command(
                &self,
                command: gossip_core::Command,
            ) -> ::core::result::Result<(), gossip_core::CommandError> {
                self.0.command(command)
            }

            fn read<R: Send + 'static>(
                &self,
                view: impl FnOnce(&gossip_core::Node) -> R + Send + 'static,
            ) -> R {
                self.0.read(view)
            }

            fn local_addr(&self) -> ::core::net::SocketAddr {
                self.0.local_addr()
            }

            fn shutdown(&self) {
                self.0.shutdown();
            }
        }
    };
}

/// Implements [`Calls`](crate::suite::Calls) for a tuple struct whose first field is a handle.
///
/// The arguments are `blocking` or `async`, and the struct. The crate `gossip_core` must be in
/// scope, and also `StreamExt` for `async`.
#[macro_export]
macro_rules! impl_calls {
    (@next blocking $items:expr, $timeout:ident) => {
        $items.next_timeout($timeout).map_err(|none| match none {
            gossip_mio::NoEvent::Yet => $crate::suite::NoEvent::Yet,
            gossip_mio::NoEvent::Ended => $crate::suite::NoEvent::Ended,
        })
    };
    (@next async $items:expr, $timeout:ident) => {
        $crate::suite::block_on($timeout, $items.next())
            .ok_or($crate::suite::NoEvent::Yet)?
            .ok_or($crate::suite::NoEvent::Ended)
    };
    (@wait blocking $call:expr) => { $call };
    (@wait async $call:expr) => {
        $crate::suite::block_on(Duration::MAX, $call).expect("there is no timeout")
    };
    (@abandon blocking $call:expr) => { let _ = $call; };
    (@abandon async $call:expr) => { let _ = $crate::suite::block_on(Duration::ZERO, $call); };
    (@boxed $mode:tt $items:expr, $outcome:expr) => {
        Box::new(Erased($items, |items, timeout| $crate::impl_calls!(@next $mode items, timeout), $outcome))
    };
    (@map_watch blocking $watch:expr) => {
        Box::new(Erased(
            $watch.into_iter(),
            |items, timeout| {
                items.next_timeout(timeout).map_err(|error| match error {
                    ::std::sync::mpsc::RecvTimeoutError::Timeout => $crate::suite::NoEvent::Yet,
                    ::std::sync::mpsc::RecvTimeoutError::Disconnected => $crate::suite::NoEvent::Ended,
                })
            },
            |_| None,
        ))
    };
    (@map_watch async $watch:expr) => { $crate::impl_calls!(@boxed async $watch, |_| None) };

    ($mode:tt $handle:ty) => {
        const _: () = {
            use ::core::result::Result::{self, Ok};
            use ::core::time::Duration;
            use gossip_core::adapter::*;
            use gossip_core::{AnswerToken, Event, KeyError, MemberSnapshot, Metrics, NodeId, Targets};
            use gossip_core::{AtomicBatch, CommandError, Key, Value};
            use $crate::suite::{Boxed, Calls, Items, NoEvent};

            struct Erased<S, T>(
                S,
                fn(&mut S, Duration) -> Result<T, NoEvent>,
                fn(&S) -> Option<QueryOutcome>,
            );

            impl<S: Send, T> Items<T> for Erased<S, T> {
                fn next(&mut self, timeout: Duration) -> Result<T, NoEvent> {
                    self.1(&mut self.0, timeout)
                }

                fn outcome(&self) -> Option<QueryOutcome> {
                    self.2(&self.0)
                }
            }

            impl Calls for $handle {
                fn id(&self) -> NodeId {
                    self.0.id()
                }

                fn members(&self) -> Vec<MemberSnapshot> {
                    self.0.members()
                }

                fn metrics(&self) -> Metrics {
                    self.0.metrics()
                }

                fn set(&self, key: &str, value: &str) -> Result<(), WriteError> {
                    self.0.set(key, value)
                }

                fn unset(&self, key: &str) -> Result<(), WriteError> {
                    self.0.unset(key)
                }

                fn broadcast(&self, topic: &str, payload: &str) -> Result<(), WriteError> {
                    self.0.broadcast(topic, payload)
                }

                fn put_with_ttl(
                    &self,
                    key: &str,
                    value: &str,
                    ttl: Duration,
                ) -> Result<(), WriteError> {
                    self.0.map().put_with_ttl(key, value, ttl)
                }

                fn apply(&self, batch: AtomicBatch) -> Result<(), CommandError> {
                    self.0.apply(batch)
                }

                fn get_many(&self, keys: &[Key]) -> Vec<Option<Value>> {
                    self.0.map().get_many(keys)
                }

                fn ttl(&self, key: &Key) -> Option<Duration> {
                    self.0.map().ttl(key)
                }

                fn delete_prefix(&self, prefix: &str) -> Result<usize, CommandError> {
                    $crate::impl_calls!(@wait $mode self.0.delete_prefix(prefix))
                }

                fn shared_set(&self, name: &str) -> SharedSet<'_> {
                    self.0.map().shared_set(name)
                }

                fn estimate_rtt(&self, from: NodeId, to: NodeId) -> Option<Duration> {
                    self.0.estimate_rtt(from, to)
                }

                fn members_by_distance(
                    &self,
                    from: NodeId,
                ) -> Vec<(MemberSnapshot, Option<Duration>)> {
                    self.0.members_by_distance(from)
                }

                fn subscribe(&self) -> Boxed<Event> {
                    $crate::impl_calls!(@boxed $mode self.0.subscribe(), |_| None)
                }

                fn broadcasts(&self, topic: &str) -> Result<Boxed<Event>, WriteError> {
                    let broadcasts = self.0.broadcasts(topic)?;
                    Ok($crate::impl_calls!(@boxed $mode broadcasts, |_| None))
                }

                fn watch_members(&self) -> Boxed<Vec<MemberSnapshot>> {
                    $crate::impl_calls!(@boxed $mode self.0.watch_members(), |_| None)
                }

                fn watch_members_where(&self, filter: MemberFilter) -> Boxed<Vec<MemberSnapshot>> {
                    $crate::impl_calls!(@boxed $mode self.0.watch_members_where(filter), |_| None)
                }

                fn watch_prefix(&self, prefix: &str) -> Boxed<MapUpdate> {
                    $crate::impl_calls!(@map_watch $mode self.0.map().watch_prefix(prefix))
                }

                fn wait_ready(&self, timeout: Duration) -> Result<(), NotReady> {
                    $crate::impl_calls!(@wait $mode self.0.wait_ready(timeout))
                }

                fn abandon_wait_ready(&self) {
                    $crate::impl_calls!(@abandon $mode self.0.wait_ready(Duration::from_millis(20)));
                }

                fn query(
                    &self,
                    to: Targets,
                    topic: &str,
                    payload: &str,
                    timeout: Duration,
                ) -> Result<Boxed<Answer>, SendError> {
                    let answers = self.0.query(to, topic, payload, timeout)?;
                    Ok($crate::impl_calls!(@boxed $mode answers, |it| it.outcome().cloned()))
                }

                fn queries(&self, topic: &str) -> Result<Boxed<Query>, KeyError> {
                    Ok($crate::impl_calls!(@boxed $mode self.0.queries(topic)?, |_| None))
                }

                fn answer(&self, token: AnswerToken, payload: &str) -> Result<(), SendError> {
                    self.0.answer(token, payload)
                }

                fn messages(&self, topic: &str) -> Result<Boxed<Message>, KeyError> {
                    Ok($crate::impl_calls!(@boxed $mode self.0.messages(topic)?, |_| None))
                }

                fn send(&self, to: NodeId, topic: &str, payload: &str) -> Result<(), SendError> {
                    self.0.send(to, topic, payload)
                }

                fn send_acked(
                    &self,
                    to: NodeId,
                    topic: &str,
                    payload: &str,
                    timeout: Duration,
                ) -> Result<(), SendError> {
                    $crate::impl_calls!(@wait $mode self.0.send_acked(to, topic, payload, timeout))
                }

                fn abandon_send_acked(&self, to: NodeId, topic: &str, payload: &str) {
                    let timeout = Duration::MAX;
                    $crate::impl_calls!(@abandon $mode self.0.send_acked(to, topic, payload, timeout));
                }
            }
        };
    };
}
