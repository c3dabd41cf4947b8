//! The wakers of everything that waits for a node.
//!
//! Waking, cloning or dropping a waker runs the executor's code, which may poll or drop a task and
//! thereby use a handle. Under the node's lock that would deadlock. So wakers are cloned before
//! locking, and leave this registry only through [`Released`], which is dropped after unlocking.

use alloc::collections::BTreeMap;
use core::mem;
use core::task::Waker;

use smallvec::SmallVec;

use crate::base::time::Instant;

/// What a waiter waits for. The end of the node wakes every waiter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Interest {
    /// Work for the event loop.
    Work,
    /// An event in the node's queue.
    Event,
    /// An item for one consumer, which is woken by its id.
    Item,
    /// Any turn of the event loop, for conditions that no event reports.
    Change,
    /// A point in time.
    Deadline(Instant),
    /// Only the end of the node.
    End,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct WaiterId(pub(super) u64);

/// Registered wakers. Waking removes the registration, so a stalled task is woken only once.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    /// The waker is `None` only while [`Waiters::wake`] moves it out.
    registered: BTreeMap<WaiterId, (Interest, Option<Waker>)>,
    /// The waiters for [`Interest::Item`]. There can be thousands, which the scans of `registered`
    /// in every turn of the event loop must not visit.
    consumers: BTreeMap<WaiterId, Waker>,
    next_id: u64,
    released: Released,
}

impl Waiters {
    pub(super) const fn new_id(&mut self) -> WaiterId {
        self.next_id = self.next_id.wrapping_add(1);
        WaiterId(self.next_id)
    }

    /// Registers a waker, replacing the waiter's previous one.
    pub(super) fn register(&mut self, id: WaiterId, interest: Interest, waker: Waker) {
        // The event loop registers in every turn, so its entry is replaced in place.
        let (consumer, other) = if interest == Interest::Item {
            (
                self.consumers.insert(id, waker),
                self.registered.remove(&id),
            )
        } else {
            (
                self.consumers.remove(&id),
                self.registered.insert(id, (interest, Some(waker))),
            )
        };
        let replaced = consumer.or_else(|| other?.1);
        self.released.to_drop.extend(replaced);
    }

    pub(super) fn deregister(&mut self, id: WaiterId) {
        let removed = self.remove(id);
        self.released.to_drop.extend(removed);
    }

    fn remove(&mut self, id: WaiterId) -> Option<Waker> {
        (self.consumers.remove(&id)).or_else(|| self.registered.remove(&id)?.1)
    }

    /// Schedules the matching waiters to be woken after unlocking.
    pub(super) fn wake(&mut self, is_ready: impl Fn(Interest) -> bool) {
        self.registered.retain(|_, (interest, waker)| {
            let ready = waker.take_if(|_| is_ready(*interest));
            self.released.to_wake.extend(ready);
            waker.is_some()
        });
        if is_ready(Interest::Item) {
            let consumers = mem::take(&mut self.consumers);
            self.released.to_wake.extend(consumers.into_values());
        }
    }

    /// Schedules one waiter to be woken after unlocking.
    pub(super) fn wake_one(&mut self, id: WaiterId) {
        let removed = self.remove(id);
        self.released.to_wake.extend(removed);
    }

    /// The earliest [`Interest::Deadline`].
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let deadlines = self.registered.values().filter_map(|entry| match entry.0 {
            Interest::Deadline(deadline) => Some(deadline),
            _ => None,
        });
        deadlines.min()
    }

    pub(super) fn take_released(&mut self) -> Released {
        mem::take(&mut self.released)
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.registered.len() + self.consumers.len()
    }
}

/// Wakers that were removed from `Waiters` under the lock. Dropping this wakes or drops them.
#[derive(Debug, Default)]
pub(super) struct Released {
    to_wake: SmallVec<[Waker; 2]>,
    to_drop: SmallVec<[Waker; 1]>,
}

impl Drop for Released {
    fn drop(&mut self) {
        while let Some(waker) = self.to_wake.pop() {
            waker.wake();
        }
    }
}
