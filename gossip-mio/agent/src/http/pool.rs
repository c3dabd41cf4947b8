//! Threads that are reused from one connection to the next.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;
use std::{io, thread};

/// How long a thread waits for another job before it exits.
const THREAD_IDLE_TIMEOUT: Duration = Duration::from_secs(90);

type Job = Box<dyn FnOnce() + Send>;

/// Starts every job at once, on an idle thread if there is one. The caller limits the jobs.
#[derive(Default)]
pub(crate) struct Pool {
    state: Mutex<PoolState>,
    queued: Condvar,
}

#[derive(Default)]
struct PoolState {
    /// Never more than `idle_threads`.
    jobs: VecDeque<Job>,
    idle_threads: usize,
}

impl Pool {
    fn lock(&self) -> MutexGuard<'_, PoolState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `job` on `input`. If no thread can start, returns the input with the error.
    pub(crate) fn run<T: Send + 'static>(
        self: &Arc<Self>,
        input: T,
        job: impl FnOnce(T) + Send + 'static,
    ) -> Result<(), (T, io::Error)> {
        let mut state = self.lock();
        if state.jobs.len() < state.idle_threads {
            state.jobs.push_back(Box::new(move || job(input)));
            drop(state);
            self.queued.notify_one();
            return Ok(());
        }
        drop(state);
        let pool = Arc::clone(self);
        // A failed start drops the closure, so the input follows once the thread exists.
        let (sender, receiver) = mpsc::sync_channel(1);
        let work = move || {
            if let Ok(input) = receiver.recv() {
                job(input);
            }
            while let Some(job) = pool.next_job() {
                job();
            }
        };
        match thread::Builder::new().name("http".to_owned()).spawn(work) {
            Ok(_) => {
                // The thread is waiting for it.
                let _ = sender.send(input);
                Ok(())
            }
            Err(error) => Err((input, error)),
        }
    }

    fn next_job(&self) -> Option<Job> {
        let mut state = self.lock();
        state.idle_threads += 1;
        let is_empty = |state: &mut PoolState| state.jobs.is_empty();
        let waited = self
            .queued
            .wait_timeout_while(state, THREAD_IDLE_TIMEOUT, is_empty);
        let mut state = waited.unwrap_or_else(PoisonError::into_inner).0;
        state.idle_threads -= 1;
        state.jobs.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_thread_is_reused_and_a_busy_one_is_not_awaited() {
        let pool = Arc::new(Pool::default());
        let start = || {
            let (sender, receiver) = mpsc::channel();
            let (release, released) = mpsc::channel::<()>();
            let job = move |()| {
                sender.send(thread::current().id()).unwrap();
                let _ = released.recv();
            };
            pool.run((), job).unwrap();
            (receiver.recv().unwrap(), release)
        };
        let (first, second) = (start(), start());
        assert_ne!(first.0, second.0);
        drop(first.1);
        while pool.lock().idle_threads == 0 {
            thread::yield_now();
        }
        assert_eq!(start().0, first.0);
    }
}
