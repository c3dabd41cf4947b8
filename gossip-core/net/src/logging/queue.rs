//! A bounded queue of log records or lines, for one reader. Producers do not wait for it.

use std::collections::VecDeque;
use std::mem;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The maximum size of a batch of several items. Linux writes this much to a pipe atomically, so the
/// lines of two streams that share a pipe do not mix.
pub const MAX_BATCH_BYTES: usize = 4096;

/// A queue that drops and counts what does not fit, and tells its reader of each gap.
#[derive(Debug)]
pub struct LogQueue<T> {
    /// The queue accepts an item of any size while it holds fewer bytes than this.
    limit: usize,
    state: Mutex<State<T>>,
    filled: Condvar,
    drained: Condvar,
}

#[derive(Debug)]
struct State<T> {
    /// Each entry with the memory that it takes.
    entries: VecDeque<(Entry<T>, usize)>,
    bytes: usize,
    /// The items dropped since the queue filled up. While there are any, it accepts no others, so
    /// a slow reader sees a few long gaps.
    gap: u64,
    /// All items dropped so far.
    dropped: u64,
    /// Whether the reader holds entries that it has not handled yet.
    is_reading: bool,
    /// Whether someone may be waiting for a queued item.
    is_urgent: bool,
}

/// What the reader of a [`LogQueue`] takes.
#[derive(Debug)]
pub enum Entry<T> {
    /// An item that was queued.
    Item(T),
    /// A number of dropped items.
    Gap(u64),
}

impl<T> LogQueue<T> {
    /// Creates a queue of `limit` bytes.
    #[must_use]
    pub const fn new(limit: usize) -> Self {
        Self {
            limit,
            state: Mutex::new(State {
                entries: VecDeque::new(),
                bytes: 0,
                gap: 0,
                dropped: 0,
                is_reading: false,
                is_urgent: false,
            }),
            filled: Condvar::new(),
            drained: Condvar::new(),
        }
    }

    /// Queues an item that owns `bytes` of memory, or drops and counts it if the queue is full.
    pub fn push(&self, item: T, bytes: usize) {
        let mut state = self.lock();
        if self.is_full(&state) {
            state.gap = state.gap.saturating_add(1);
            state.dropped = state.dropped.saturating_add(1);
        } else {
            self.append(state, item, bytes);
        }
    }

    /// Queues an item that someone expects, and waits for space if the queue is full.
    pub fn push_or_wait(&self, item: T, bytes: usize) {
        let state = self.drained.wait_while(self.lock(), |it| self.is_full(it));
        let mut state = state.unwrap_or_else(PoisonError::into_inner);
        state.is_urgent = true;
        self.append(state, item, bytes);
        self.filled.notify_one();
    }

    /// The number of items that the queue or its reader has dropped.
    pub fn dropped(&self) -> u64 {
        self.lock().dropped
    }

    /// The memory that the queued items take.
    pub fn bytes(&self) -> usize {
        self.lock().bytes
    }

    /// Counts an item that the reader has dropped.
    pub fn on_dropped(&self) {
        let mut state = self.lock();
        state.dropped = state.dropped.saturating_add(1);
    }

    /// Waits at most `timeout` until the reader has handled all items. Returns whether it has.
    pub fn flush(&self, timeout: Duration) -> bool {
        let is_busy = |state: &mut State<T>| state.is_reading || !state.entries.is_empty();
        let waited = self
            .drained
            .wait_timeout_while(self.lock(), timeout, is_busy);
        !waited.unwrap_or_else(PoisonError::into_inner).1.timed_out()
    }

    /// Lets the reader wait at most `period` for more items, unless there are enough for a batch or
    /// one is urgent.
    pub fn gather(&self, period: Duration) {
        let state = self.lock();
        if state.bytes < MAX_BATCH_BYTES && !state.is_urgent {
            drop(self.filled.wait_timeout(state, period));
        }
    }

    /// Waits for entries, and takes as many as fit a batch. The previous batch counts as handled.
    pub fn next_batch(&self) -> Vec<Entry<T>> {
        let mut state = self.lock();
        state.is_reading = false;
        self.drained.notify_all();
        let state = self.filled.wait_while(state, |it| it.entries.is_empty());
        let mut state = state.unwrap_or_else(PoisonError::into_inner);
        state.is_reading = true;
        let mut batch = Vec::new();
        let mut size = 0_usize;
        while let Some((entry, bytes)) = state.entries.pop_front_if(|(_, bytes)| {
            batch.is_empty() || size.saturating_add(*bytes) <= MAX_BATCH_BYTES
        }) {
            size = size.saturating_add(bytes);
            batch.push(entry);
        }
        state.bytes = state.bytes.saturating_sub(size);
        state.is_urgent &= !state.entries.is_empty();
        if state.gap > 0 && state.bytes <= self.limit.div_euclid(2) {
            let gap = mem::take(&mut state.gap);
            state.entries.push_back((Entry::Gap(gap), 0));
        }
        batch
    }

    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    const fn is_full(&self, state: &State<T>) -> bool {
        state.gap > 0 || state.bytes >= self.limit
    }

    fn append(&self, mut state: MutexGuard<'_, State<T>>, item: T, bytes: usize) {
        let bytes = bytes.saturating_add(size_of::<(Entry<T>, usize)>());
        state.bytes = state.bytes.saturating_add(bytes);
        state.entries.push_back((Entry::Item(item), bytes));
        let is_reader_idle = !state.is_reading;
        drop(state);
        if is_reader_idle {
            self.filled.notify_one();
        }
    }
}
