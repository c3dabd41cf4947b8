//! The wakers of everything that waits for a node.
//!
//! Waking, cloning or dropping a waker runs the executor's code, which may poll or drop a task and
//! thereby use a handle. Under the node's lock that would deadlock. So wakers are cloned before
//! locking, and leave this registry only through [`Released`], which is dropped after unlocking.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::RangeInclusive;
use std::task::Waker;

use gossip_core::Instant;
use smallvec::SmallVec;

/// What a waiter waits for. The end of the node wakes every waiter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Interest {
    /// Work for the event loop.
    Work,
    /// An event in the node's queue.
    Event,
    /// An item for one consumer, which is woken by its id. Progress of the join wakes them all.
    Item,
    /// Any turn of the event loop, for conditions that no event reports.
    Change,
    /// A point in time.
    Deadline(Instant),
    /// Only the end of the node.
    End,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct WaiterId(pub(crate) u64);

/// Registered wakers. Waking removes the registration, so a stalled task is woken only once.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    /// Ordered by interest, and timers by deadline, so that a turn of the event loop visits only
    /// the waiters that it wakes.
    registered: BTreeMap<(Interest, WaiterId), Waker>,
    /// The waiters whose wakers only set a flag, and so may run under the lock.
    immediate: BTreeSet<WaiterId>,
    next_id: u64,
    released: Released,
}

impl Waiters {
    pub(crate) const fn new_id(&mut self) -> WaiterId {
        self.next_id = self.next_id.wrapping_add(1);
        WaiterId(self.next_id)
    }

    /// Registers a waker, replacing the waiter's previous one.
    pub(crate) fn register(&mut self, id: WaiterId, interest: Interest, waker: Waker) {
        let replaced = self.registered.insert((interest, id), waker);
        self.released.to_drop.extend(replaced);
    }

    pub(crate) fn deregister(&mut self, id: WaiterId, interest: Interest) {
        self.immediate.remove(&id);
        let removed = self.registered.remove(&(interest, id));
        self.released.to_drop.extend(removed);
    }

    /// Schedules the waiters with this interest to be woken after unlocking.
    pub(crate) fn wake(&mut self, interest: Interest) {
        self.wake_range(interest..=interest);
    }

    /// Schedules the timers that have expired.
    pub(crate) fn wake_expired(&mut self, now: Instant) {
        self.wake_range(Interest::Deadline(Instant::ORIGIN)..=Interest::Deadline(now));
    }

    fn wake_range(&mut self, interests: RangeInclusive<Interest>) {
        while let Some(key) = self.first_from(*interests.start())
            && interests.contains(&key.0)
        {
            self.wake_registered(key);
        }
    }

    /// Schedules every waiter.
    pub(crate) fn wake_all(&mut self) {
        let all = mem::take(&mut self.registered);
        self.released.to_wake.extend(all.into_values());
    }

    /// Schedules one waiter for [`Interest::Item`].
    pub(crate) fn wake_one(&mut self, id: WaiterId) {
        self.wake_registered((Interest::Item, id));
    }

    fn wake_registered(&mut self, (interest, id): (Interest, WaiterId)) {
        let Some(waker) = self.registered.remove(&(interest, id)) else {
            return;
        };
        if self.immediate.contains(&id) {
            waker.wake_by_ref();
            self.released.to_drop.push(waker);
        } else {
            self.released.to_wake.push(waker);
        }
    }

    /// Makes a waiter be woken under the lock. Otherwise a thread could write and read while another
    /// one, which has taken the waker, has yet to call it.
    pub(crate) fn wake_immediately(&mut self, id: WaiterId, interest: Interest) {
        // An earlier waker may be a task's.
        self.deregister(id, interest);
        self.immediate.insert(id);
    }

    /// The earliest [`Interest::Deadline`].
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        match self.first_from(Interest::Deadline(Instant::ORIGIN))? {
            (Interest::Deadline(deadline), _) => Some(deadline),
            _ => None,
        }
    }

    fn first_from(&self, interest: Interest) -> Option<(Interest, WaiterId)> {
        let (key, _) = self.registered.range((interest, WaiterId(0))..).next()?;
        Some(*key)
    }

    pub(crate) fn take_released(&mut self) -> Released {
        mem::take(&mut self.released)
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.registered.len()
    }
}

/// Wakers that were removed from `Waiters` under the lock. Dropping this wakes or drops them.
#[derive(Debug, Default)]
pub(crate) struct Released {
    to_wake: SmallVec<Waker, 2>,
    to_drop: SmallVec<Waker, 1>,
}

impl Drop for Released {
    fn drop(&mut self) {
        while let Some(waker) = self.to_wake.pop() {
            waker.wake();
        }
    }
}
