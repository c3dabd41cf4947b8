//! A mutex that lets the event loop go first.
//!
//! The standard mutex is unfair: a thread that unlocks it and locks it again usually overtakes one
//! that is asleep. Threads that write in a tight loop would then delay heartbeats.
//!
//! A thread that asks for the lock while it holds it panics, instead of hanging the node.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Mutex, MutexGuard, PoisonError, TryLockError};

/// Who asks for the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    /// Waits at most once for each thread that has already asked for the lock.
    EventLoop,
    Handle,
}

/// See the [module](self). It ignores poisoning, because a panic under the lock stops the node,
/// and handles must still be able to learn that.
#[derive(Debug)]
pub(crate) struct PriorityLock<T> {
    value: Mutex<T>,
    /// The [`thread_mark`] of the holder, or zero. A thread only compares it with its own, so it
    /// needs no ordering.
    holder: AtomicUsize,
    /// The event loop holds this while it waits, and handles that arrive meanwhile sleep on it.
    gate: Mutex<()>,
    /// Spares handles the gate while it is open. It guards no data, so it needs no ordering.
    is_gate_closed: AtomicBool,
    /// How many handles have had to wait for the lock, and how many of them have got it since.
    waits_begun: AtomicUsize,
    waits_ended: AtomicUsize,
}

impl<T> PriorityLock<T> {
    pub(crate) const fn new(value: T) -> Self {
        Self {
            value: Mutex::new(value),
            holder: AtomicUsize::new(0),
            gate: Mutex::new(()),
            is_gate_closed: AtomicBool::new(false),
            waits_begun: AtomicUsize::new(0),
            waits_ended: AtomicUsize::new(0),
        }
    }

    /// # Panics
    /// If this thread holds the lock.
    pub(crate) fn lock(&self, caller: Caller) -> Locked<'_, T> {
        self.assert_not_held();
        let value = self.acquire(caller);
        self.holder.store(thread_mark(), Relaxed);
        Locked {
            value,
            holder: &self.holder,
        }
    }

    pub(crate) fn is_held_by_this_thread(&self) -> bool {
        self.holder.load(Relaxed) == thread_mark()
    }

    /// # Panics
    /// If this thread holds the lock.
    pub(crate) fn assert_not_held(&self) {
        assert!(
            !self.is_held_by_this_thread(),
            "a node was used while this thread has it locked, as inside `Handle::read`: read from \
             the closure's argument, and use the handle and its watches after `read` has returned"
        );
    }

    #[cfg(test)]
    pub(crate) fn is_locked(&self) -> bool {
        self.try_lock().is_none()
    }

    fn acquire(&self, caller: Caller) -> MutexGuard<'_, T> {
        match caller {
            Caller::EventLoop => self.try_lock().unwrap_or_else(|| {
                let _gate = lock(&self.gate);
                self.is_gate_closed.store(true, Relaxed);
                let value = lock(&self.value);
                self.is_gate_closed.store(false, Relaxed);
                value
            }),
            Caller::Handle => {
                if self.is_event_loop_waiting() {
                    drop(lock(&self.gate));
                }
                self.try_lock().unwrap_or_else(|| {
                    self.waits_begun.fetch_add(1, Relaxed);
                    let value = lock(&self.value);
                    self.waits_ended.fetch_add(1, Relaxed);
                    value
                })
            }
        }
    }

    /// Lets as many handles have the lock as are waiting for it now. Call this without the lock,
    /// between the steps of a long operation.
    pub(crate) fn give_way(&self) {
        let begun = self.waits_begun.load(Relaxed);
        while begun
            .wrapping_sub(self.waits_ended.load(Relaxed))
            .cast_signed()
            > 0
        {
            std::thread::yield_now();
        }
    }

    fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        match self.value.try_lock() {
            Ok(value) => Some(value),
            Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    pub(crate) fn is_event_loop_waiting(&self) -> bool {
        self.is_gate_closed.load(Relaxed)
    }
}

/// The guard of a [`PriorityLock`].
pub(crate) struct Locked<'a, T> {
    value: MutexGuard<'a, T>,
    holder: &'a AtomicUsize,
}

impl<T> Deref for Locked<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for Locked<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}

impl<T> Drop for Locked<'_, T> {
    fn drop(&mut self) {
        self.holder.store(0, Relaxed);
    }
}

/// A number that no other live thread has. It is cheaper than a `ThreadId`, and still available
/// while the process exits.
fn thread_mark() -> usize {
    std::thread_local! {
        static MARK: u8 = const { 0 };
    }
    MARK.with(|mark| std::ptr::from_ref(mark).addr())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
