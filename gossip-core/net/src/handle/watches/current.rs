//! The current value of a watch.
//!
//! No task follows the watch. Its waker sets a flag, and the next reader applies the change.

use std::fmt;
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll, Wake, Waker};

use futures_core::Stream;

use crate::host::state::{Host, Keeper};

/// The current value of a watch, from its `into_current`. Clones share it, and any task or thread
/// can read it.
///
/// It keeps the node running, like a handle. Once the node has stopped, it keeps its last value.
#[doc(alias = "borrow", alias = "latest")]
pub struct Current<T>(Arc<Shared<T>>);

struct Shared<T> {
    follower: Mutex<Follower<T>>,
    host: Host,
    /// Declared last, as in a handle. `None` if the node had lost its handles already.
    _keeper: Option<Arc<Keeper>>,
}

/// Polls a watch, and applies its item to a value. `None` means that the watch has ended.
type Step<T> = dyn FnMut(&mut Context<'_>, &mut Arc<T>) -> Poll<Option<()>> + Send;

struct Follower<T> {
    value: Arc<T>,
    is_stale: Arc<Flag>,
    step: Box<Step<T>>,
}

struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, SeqCst);
    }
}

impl<T: 'static> Current<T> {
    /// Follows a watch each of whose items brings the value up to date.
    pub(crate) fn new<S>(
        host: Host,
        mut watch: S,
        value: T,
        apply: fn(&mut Arc<T>, S::Item),
    ) -> Self
    where
        S: Stream + Unpin + Send + 'static,
    {
        let keeper = host.lock().keeper.as_ref().and_then(Weak::upgrade);
        let follower = Mutex::new(Follower {
            value: Arc::new(value),
            is_stale: Arc::new(Flag(AtomicBool::new(true))),
            step: Box::new(move |cx, value| {
                let polled = Pin::new(&mut watch).poll_next(cx);
                polled.map(|item| item.map(|item| apply(value, item)))
            }),
        });
        let current = Self(Arc::new(Shared {
            follower,
            host,
            _keeper: keeper,
        }));
        // The first item is the largest, so no later reader should pay for it.
        drop(current.get());
        current
    }

    /// Follows a watch whose items are the values.
    pub(crate) fn of_latest<S>(host: Host, watch: S, value: T) -> Self
    where
        S: Stream<Item = T> + Unpin + Send + 'static,
    {
        Self::new(host, watch, value, |value, item| *value = Arc::new(item))
    }
}

impl<T> Current<T> {
    /// The value, which includes this node's own writes. The result does not change afterwards.
    ///
    /// While nothing changes, this only clones an [`Arc`]. The first call after a change locks the
    /// node to fetch it.
    ///
    /// # Panics
    /// Inside `Handle::read` of the same node.
    #[must_use]
    pub fn get(&self) -> Arc<T> {
        // The mistake must show in the first test, and not only after a change.
        self.0.host.assert_unlocked();
        let follower = &mut *self
            .0
            .follower
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        // A watch that assembles a large item in steps wakes itself after each.
        while follower.is_stale.0.swap(false, SeqCst) {
            let waker = Waker::from(Arc::clone(&follower.is_stale));
            let polled = (follower.step)(&mut Context::from_waker(&waker), &mut follower.value);
            if polled == Poll::Ready(Some(())) {
                // The waker is not registered now. Polling again could chase a busy writer.
                waker.wake();
                break;
            }
        }
        Arc::clone(&follower.value)
    }
}

impl<T> Clone for Current<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> fmt::Debug for Current<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Current").finish_non_exhaustive()
    }
}
