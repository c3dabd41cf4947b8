//! The writer thread and the state that it shares with the store.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::Duration;

use gossip_core::{CloseError, StoreBatch};

use crate::error::NotStored;
use crate::file::File;

/// The delay before a failed commit is retried.
const COMMIT_RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Writer {
    state: Mutex<State>,
    /// Wakes the writer thread when batches are pending or the store is closing.
    wake_writer: Condvar,
    /// Wakes the callers of `wait` after each commit attempt.
    written: Condvar,
    /// Wakes the compaction thread when the pending batch has grown or the writer has exited.
    wake_compactor: Condvar,
    /// The name in log records and where they go, known once a node has been polled.
    #[cfg(feature = "tracing")]
    logger: std::sync::OnceLock<gossip_core::logging::Logger>,
}

#[derive(Debug, Default)]
struct State {
    /// The pending batches, merged into one.
    waiting: StoreBatch,
    /// The number of the latest batch.
    latest: u64,
    /// The number of the latest durable batch.
    stored: u64,
    failure: Option<String>,
    /// The result of closing the file, once that has been tried.
    closed: Option<Result<(), CloseError>>,
    is_closing: bool,
    /// Whether the earlier part of `waiting` has been taken out for compaction.
    is_settling: bool,
    has_ended: bool,
    tasks: Vec<Waker>,
}

impl State {
    /// Prepends an earlier batch to the pending ones.
    fn put_back(&mut self, batch: StoreBatch) {
        let later = std::mem::replace(&mut self.waiting, batch);
        self.waiting.chain(later);
    }
}

/// Stops the compaction thread and ends all waits when the writer thread exits, even by a panic.
struct ShutdownGuard<'a>(&'a Writer);

impl Drop for ShutdownGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.has_ended = true;
        let tasks = std::mem::take(&mut state.tasks);
        drop(state);
        self.0.wake_compactor.notify_one();
        self.0.written.notify_all();
        tasks.into_iter().for_each(Waker::wake);
    }
}

impl Writer {
    /// Ignores poisoning, because nothing panics while holding the lock.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a batch. Never compacts it, because callers hold a node's lock.
    pub(crate) fn append(&self, batch: StoreBatch) -> u64 {
        let mut state = self.lock();
        let is_first = state.waiting.is_empty();
        state.waiting.chain(batch);
        let is_crowded = !is_first && state.waiting.should_settle();
        state.latest += 1;
        let number = state.latest;
        drop(state);
        // Waking a thread costs more than the rest of this function.
        if is_first {
            self.wake_writer.notify_one();
        }
        if is_crowded {
            self.wake_compactor.notify_one();
        }
        number
    }

    /// Records which node the store belongs to.
    #[cfg(feature = "tracing")]
    pub(crate) fn identify(&self, node: &gossip_core::Node) {
        self.logger.get_or_init(|| node.store_logger());
    }

    pub(crate) fn latest(&self) -> u64 {
        self.lock().latest
    }

    pub(crate) fn failure(&self) -> Option<String> {
        self.lock().failure.clone()
    }

    /// How the store was closed. Call it after the writer thread has ended.
    pub(crate) fn outcome(&self) -> Result<(), CloseError> {
        let state = self.lock();
        match (&state.closed, &state.failure) {
            (Some(Err(CloseError::Removed)), _) => Err(CloseError::Removed),
            (_, Some(failure)) => Err(CloseError::Commit(failure.clone())),
            (Some(closed), None) => closed.clone(),
            (None, None) => Err(CloseError::Commit("the writer thread panicked".to_owned())),
        }
    }

    pub(crate) fn close(&self) {
        self.lock().is_closing = true;
        self.wake_writer.notify_one();
    }

    pub(crate) fn wait(&self, number: u64, timeout: Duration) -> Result<(), NotStored> {
        let is_pending = |state: &mut State| state.stored < number && !state.has_ended;
        let waited = self
            .written
            .wait_timeout_while(self.lock(), timeout, is_pending);
        let (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        if state.stored < number {
            return Err(NotStored::Late(state.failure.clone()));
        }
        Ok(())
    }

    pub(crate) fn poll_durable(
        &self,
        context: &Context<'_>,
        number: u64,
    ) -> Poll<Result<(), NotStored>> {
        let mut state = self.lock();
        if state.stored >= number {
            return Poll::Ready(Ok(()));
        }
        if state.has_ended {
            return Poll::Ready(Err(NotStored::Late(state.failure.clone())));
        }
        let waker = context.waker();
        if !state.tasks.iter().any(|known| known.will_wake(waker)) {
            state.tasks.push(waker.clone());
        }
        Poll::Pending
    }

    /// Commits batches until the store is closed and either all are durable or the last attempt has
    /// failed.
    pub(crate) fn run(&self, mut file: File) {
        thread::scope(|scope| {
            // If spawning fails, batches are still compacted before each commit attempt.
            let settler = thread::Builder::new().name("gossip-settle".to_owned());
            let _ = settler.spawn_scoped(scope, || self.settle_waiting());
            let _ending = ShutdownGuard(self);
            self.write_waiting(&mut file);
            let closed = file.close();
            self.lock().closed = Some(closed);
        });
    }

    /// Compacts the pending batch whenever it has doubled, which bounds memory while the disk
    /// hangs.
    fn settle_waiting(&self) {
        loop {
            let is_idle = |state: &mut State| !state.has_ended && !state.waiting.should_settle();
            let waited = self.wake_compactor.wait_while(self.lock(), is_idle);
            let mut state = waited.unwrap_or_else(PoisonError::into_inner);
            if state.has_ended {
                return;
            }
            let mut batch = std::mem::take(&mut state.waiting);
            state.is_settling = true;
            drop(state);
            batch.settle();
            let mut state = self.lock();
            state.put_back(batch);
            state.is_settling = false;
            drop(state);
            self.wake_writer.notify_one();
        }
    }

    fn write_waiting(&self, file: &mut File) {
        while let Some((mut batch, number)) = self.take() {
            batch.settle();
            #[cfg(feature = "tracing")]
            file.identify(self.logger.get());
            let written = file.write(&batch, number);
            let mut state = self.lock();
            if written.is_err() {
                // The batch that is being compacted follows this one, so it must be put back first.
                let waited = self
                    .wake_writer
                    .wait_while(state, |state| state.is_settling);
                state = waited.unwrap_or_else(PoisonError::into_inner);
            }
            let is_stored = written.is_ok();
            let was_last = written.is_err() && state.is_closing;
            match written {
                Ok(()) => {
                    state.stored = number;
                    state.failure = None;
                }
                Err(error) => {
                    state.put_back(std::mem::take(&mut batch));
                    state.failure = Some(error.to_string());
                }
            }
            let tasks = std::mem::take(&mut state.tasks);
            drop(state);
            self.written.notify_all();
            tasks.into_iter().for_each(Waker::wake);
            if was_last {
                return;
            }
            if is_stored {
                // Compaction takes long, and needs memory of its own.
                drop(batch);
                file.reclaim();
            }
        }
    }

    /// Blocks until batches are pending, and for `COMMIT_RETRY_DELAY` after a failure. Returns them
    /// with the number of the last one, or `None` once the store is closed and drained.
    fn take(&self) -> Option<(StoreBatch, u64)> {
        let mut state = self.lock();
        if state.failure.is_some() {
            let is_open = |state: &mut State| !state.is_closing;
            let waited = self
                .wake_writer
                .wait_timeout_while(state, COMMIT_RETRY_DELAY, is_open);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        let is_idle =
            |state: &mut State| state.is_settling || state.waiting.is_empty() && !state.is_closing;
        let waited = self.wake_writer.wait_while(state, is_idle);
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        let batch = std::mem::take(&mut state.waiting);
        (!batch.is_empty()).then_some((batch, state.latest))
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::Wake;

    use gossip_core::{Command, Config, Identity, Instant, Key, Node, UnixTime, Value};

    use super::*;

    #[test]
    fn a_wait_for_a_batch_that_was_never_stored_ends_with_the_writer() {
        let writer = Writer::default();
        let number = writer.append(StoreBatch::default());
        thread::scope(|scope| {
            let waiting = scope.spawn(|| writer.wait(number, Duration::MAX));
            drop(ShutdownGuard(&writer));
            assert_matches!(waiting.join(), Ok(Err(NotStored::Late(_))));
        });
    }

    #[test]
    fn a_poll_for_a_batch_that_was_never_stored_ends_with_the_writer() {
        struct Task(AtomicBool);
        impl Wake for Task {
            fn wake(self: Arc<Self>) {
                self.0.store(true, Ordering::SeqCst);
            }
        }
        let (writer, task) = (Writer::default(), Arc::new(Task(false.into())));
        let (number, waker) = (writer.append(StoreBatch::default()), task.clone().into());
        let poll = |number| writer.poll_durable(&Context::from_waker(&waker), number);
        assert!(poll(number).is_pending());
        drop(ShutdownGuard(&writer));
        assert!(task.0.load(Ordering::SeqCst));
        assert_eq!(poll(number), Poll::Ready(Err(NotStored::Late(None))));
        assert_eq!(poll(number - 1), Poll::Ready(Ok(())));
    }

    /// Simulates a hung disk while the same keys are overwritten until compaction is due.
    #[test]
    fn another_thread_compacts_the_pending_writes_while_the_disk_hangs() {
        let identity = Identity::new("a", "127.0.0.1:1".parse().unwrap()).unwrap();
        let (now, wall) = (Instant::ORIGIN, UnixTime::from_millis(1 << 40));
        let records: [(&[u8], &[u8]); 0] = [];
        let mut node = Node::restore(Config::lan(), identity, [1; 32], now, wall, records).unwrap();
        for n in 0..1000 {
            let key = Key::new(&format!("k{n}")).unwrap();
            let put = Command::put(key, Value::new("v").unwrap());
            node.handle_command(now, put).unwrap();
        }
        let batch = node.poll_store().unwrap();
        let writer = Writer::default();
        for _ in 0..100 {
            writer.append(batch.clone());
        }
        assert_eq!(writer.lock().waiting.len(), 100 * batch.len());
        thread::scope(|scope| {
            scope.spawn(|| writer.settle_waiting());
            let _ending = ShutdownGuard(&writer);
            let is_large = |state: &mut State| state.is_settling || state.waiting.should_settle();
            drop(writer.wake_writer.wait_while(writer.lock(), is_large));
        });
        let (settled, number) = writer.take().unwrap();
        assert_eq!((settled.len(), number), (batch.len(), 100));
    }
}
