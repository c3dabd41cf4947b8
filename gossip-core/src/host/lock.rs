//! A mutex that lets the event loop go first.
//!
//! The standard mutex is unfair: a thread that unlocks it and locks it again usually overtakes one
//! that is asleep. Threads that write in a tight loop would then delay heartbeats.

use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError, TryLockError};

/// Who asks for the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caller {
    /// Waits at most once for each thread that has already asked for the lock.
    EventLoop,
    Handle,
}

/// See the [module](self). It ignores poisoning, because [`Guard`](super::state::Guard) stops the
/// node after a panic, and handles must still be able to learn that.
#[derive(Debug)]
pub(super) struct PriorityLock<T> {
    value: Mutex<T>,
    /// The event loop holds this while it waits, and handles that arrive meanwhile sleep on it.
    gate: Mutex<()>,
    /// Spares handles the gate while it is open. It guards no data, so it needs no ordering.
    is_gate_closed: AtomicBool,
}

impl<T> PriorityLock<T> {
    pub(super) const fn new(value: T) -> Self {
        Self {
            value: Mutex::new(value),
            gate: Mutex::new(()),
            is_gate_closed: AtomicBool::new(false),
        }
    }

    pub(super) fn lock(&self, caller: Caller) -> MutexGuard<'_, T> {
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
                lock(&self.value)
            }
        }
    }

    pub(super) fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        match self.value.try_lock() {
            Ok(value) => Some(value),
            Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    pub(super) fn is_event_loop_waiting(&self) -> bool {
        self.is_gate_closed.load(Relaxed)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
