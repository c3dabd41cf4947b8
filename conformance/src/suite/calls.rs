//! The calls that a [`gossip_net::Handle`] adds to commands and reads.

use core::ops::Deref;
use core::pin::pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::sync::Arc;
use std::task::Wake;
use std::thread::{self, Thread};
use std::time::Instant;

use futures_lite::{Stream, StreamExt};
use gossip_core::{CommandError, Event, Key, KeyError, MemberSnapshot, NodeId, Targets, Value};
use gossip_net::{
    Answer, MapUpdate, MemberFilter, Message, NotReady, Query, QueryOutcome, SendError, SharedSet,
    WriteError,
};

use super::adapter::NoEvent;

/// A stream of a handle.
pub(super) trait Items<T>: Send {
    /// Waits up to `timeout` for the next item. A stream is polled through a new future each time.
    ///
    /// # Errors
    /// [`NoEvent`], which says whether more may follow.
    fn next(&mut self, timeout: Duration) -> Result<T, NoEvent>;

    /// The outcome, if the items are the answers to a query.
    fn outcome(&self) -> Option<QueryOutcome>;
}

/// The reason why cases are skipped for an adapter that is not built on `gossip-net`.
pub const NO_CALLS: &str = "its handle has only commands and reads";

/// A boxed [`Items`].
pub(super) type Boxed<T> = Box<dyn Items<T>>;

/// An adapter's way to reach the [`gossip_net::Handle`] behind its own.
pub type GetCalls<H> = fn(&H) -> &gossip_net::Handle;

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

/// A stream, and the way to its outcome.
struct Erased<S>(S, fn(&S) -> Option<QueryOutcome>);

impl<S: Stream + Unpin + Send> Items<S::Item> for Erased<S> {
    fn next(&mut self, timeout: Duration) -> Result<S::Item, NoEvent> {
        let next = block_on(timeout, self.0.next());
        next.ok_or(NoEvent::Yet)?.ok_or(NoEvent::Ended)
    }

    fn outcome(&self) -> Option<QueryOutcome> {
        self.1(&self.0)
    }
}

fn complete<T>(future: impl Future<Output = T>) -> T {
    block_on(Duration::MAX, future).expect("there is no timeout")
}

/// A handle whose methods block, for the cases.
#[derive(Clone, Copy)]
pub(super) struct Calls<'a>(pub(super) &'a gossip_net::Handle);

impl Deref for Calls<'_> {
    type Target = gossip_net::Handle;

    fn deref(&self) -> &gossip_net::Handle {
        self.0
    }
}

impl Calls<'_> {
    pub(super) fn put_with_ttl(
        &self,
        key: &str,
        value: &str,
        ttl: Duration,
    ) -> Result<(), WriteError> {
        self.0.map().put_with_ttl(key, value, ttl)
    }

    pub(super) fn get_many(&self, keys: &[Key]) -> Vec<Option<Value>> {
        self.0.map().get_many(keys)
    }

    pub(super) fn ttl(&self, key: &Key) -> Option<Duration> {
        self.0.map().ttl(key)
    }

    pub(super) fn delete_prefix(&self, prefix: &str) -> Result<usize, CommandError> {
        complete(self.0.delete_prefix(prefix))
    }

    pub(super) fn shared_set(&self, name: &str) -> SharedSet<'_> {
        self.0.map().shared_set(name)
    }

    pub(super) fn subscribe(&self) -> Boxed<Event> {
        Box::new(Erased(self.0.subscribe(), |_| None))
    }

    pub(super) fn broadcasts(&self, topic: &str) -> Result<Boxed<Event>, WriteError> {
        let broadcasts = self.0.broadcasts(topic)?;
        Ok(Box::new(Erased(broadcasts, |_| None)))
    }

    pub(super) fn watch_members(&self) -> Boxed<Vec<Arc<MemberSnapshot>>> {
        Box::new(Erased(self.0.watch_members(), |_| None))
    }

    pub(super) fn watch_members_where(
        &self,
        filter: MemberFilter,
    ) -> Boxed<Vec<Arc<MemberSnapshot>>> {
        Box::new(Erased(self.0.watch_members_where(filter), |_| None))
    }

    pub(super) fn watch_prefix(&self, prefix: &str) -> Boxed<MapUpdate> {
        Box::new(Erased(self.0.map().watch_prefix(prefix), |_| None))
    }

    pub(super) fn wait_ready(&self, timeout: Duration) -> Result<(), NotReady> {
        complete(self.0.wait_ready(timeout))
    }

    pub(super) fn abandon_wait_ready(&self) {
        let _ = block_on(Duration::ZERO, self.0.wait_ready(Duration::from_millis(20)));
    }

    pub(super) fn query(
        &self,
        to: Targets,
        topic: &str,
        payload: &str,
        timeout: Duration,
    ) -> Result<Boxed<Answer>, SendError> {
        let answers = self.0.query(to, topic, payload, timeout)?;
        Ok(Box::new(Erased(answers, |it| it.outcome().cloned())))
    }

    pub(super) fn queries(&self, topic: &str) -> Result<Boxed<Query>, KeyError> {
        Ok(Box::new(Erased(self.0.queries(topic)?, |_| None)))
    }

    pub(super) fn messages(&self, topic: &str) -> Result<Boxed<Message>, KeyError> {
        Ok(Box::new(Erased(self.0.messages(topic)?, |_| None)))
    }

    pub(super) fn send_acked(
        &self,
        to: NodeId,
        topic: &str,
        payload: &str,
        timeout: Duration,
    ) -> Result<(), SendError> {
        complete(self.0.send_acked(to, topic, payload, timeout))
    }

    pub(super) fn abandon_send_acked(&self, to: NodeId, topic: &str, payload: &str) {
        let timeout = Duration::from_mins(1);
        let _ = block_on(
            Duration::ZERO,
            self.0.send_acked(to, topic, payload, timeout),
        );
    }
}
