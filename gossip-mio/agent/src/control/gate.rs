//! A lock that is granted in order of arrival.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::{self, Thread};

/// Admits one thread at a time. Unlike a `Mutex` it is fair, so a client that sends requests in a
/// loop cannot starve another.
#[derive(Debug, Default)]
pub(crate) struct Gate {
    /// The first thread has its turn, and the others are parked.
    queue: Mutex<VecDeque<Thread>>,
}

/// Holds the gate until it is dropped.
pub(crate) struct Turn<'a>(&'a Gate);

impl Gate {
    fn queue(&self) -> MutexGuard<'_, VecDeque<Thread>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn enter(&self) -> Turn<'_> {
        self.wait();
        Turn(self)
    }

    /// Lets others pass while `blocking` runs, if this thread has its turn. Use it for waiting.
    pub(super) fn aside<T>(&self, blocking: impl FnOnce() -> T) -> T {
        let had_turn = self.leave();
        let result = blocking();
        if had_turn {
            self.wait();
        }
        result
    }

    fn wait(&self) {
        let own = thread::current();
        let id = Some(own.id());
        self.queue().push_back(own);
        while self.queue().front().map(Thread::id) != id {
            thread::park();
        }
    }

    /// Ends this thread's turn, and returns whether it had one.
    fn leave(&self) -> bool {
        let mut queue = self.queue();
        if queue.front().map(Thread::id) != Some(thread::current().id()) {
            return false;
        }
        queue.pop_front();
        if let Some(next) = queue.front() {
            next.unpark();
        }
        true
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.leave();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_releases_the_lock_for_a_blocking_call_and_then_regains_it() {
        let gate = Gate::default();
        let holders = || gate.queue().len();
        assert_eq!((gate.aside(holders), holders()), (0, 0));
        let _turn = gate.enter();
        assert_eq!((gate.aside(holders), holders()), (0, 1));
    }

    #[test]
    fn turns_are_granted_in_order_of_arrival() {
        let (gate, order) = (&Gate::default(), &Mutex::new(Vec::new()));
        let pass = |number| {
            let _turn = gate.enter();
            order.lock().unwrap().push(number);
        };
        thread::scope(|scope| {
            let first = gate.enter();
            for number in 1..=3 {
                let thread = scope.spawn(move || pass(number));
                while gate.queue().len() <= number && !thread.is_finished() {
                    thread::yield_now();
                }
            }
            order.lock().unwrap().push(0);
            drop(first);
            pass(4);
        });
        assert_eq!(*order.lock().unwrap(), [0, 1, 2, 3, 4]);
    }
}
