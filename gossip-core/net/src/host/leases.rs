//! Lets threads read a value in parallel, although it lives behind a mutex.
//!
//! A reader takes the mutex once, to put a reference to the value into its thread's slot. Later
//! reads lock only that slot, so readers on different cores write to no common cache line. Mutable
//! access first empties the slots that are in use, which waits for the reads in progress.
//!
//! An `RwLock` would make all readers update one counter, and a sharded lock would make every
//! writer lock all shards. Here a writer pays only for the threads that read since the last write.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

/// Threads take the slots in turn. Those that share one still read in parallel, but more slowly.
const READER_SLOTS: usize = 64;

/// Shared access to the value. Mutable access waits until this is dropped.
pub(crate) type Lease<'a, T> = RwLockReadGuard<'a, Option<Arc<T>>>;

/// Aligned to two cache lines, because processors prefetch them in pairs.
#[repr(align(128))]
struct Slot<T>(RwLock<Option<Arc<T>>>);

impl<T> Slot<T> {
    fn read(&self) -> Lease<'_, T> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, value: Option<Arc<T>>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = value;
    }
}

/// The readers' side of a [`Leased`] value, which they reach without the mutex.
pub(crate) struct Readers<T> {
    slots: [Slot<T>; READER_SLOTS],
    /// Turns new reads away while a writer waits, because the slots' locks are not fair. It guards
    /// no data, so it needs no ordering.
    is_recalling: AtomicBool,
}

impl<T> Readers<T> {
    /// This thread's lease, unless it must be renewed with [`Readers::renew`].
    pub(crate) fn current(&self) -> Option<Lease<'_, T>> {
        if self.is_recalling() {
            return None;
        }
        Some(self.slot(thread_slot()).read()).filter(|lease| lease.is_some())
    }

    /// Gives this thread a lease on `value`, which outlives the lock of the mutex. The thread must
    /// drop the lease before it takes the mutex again.
    pub(crate) fn renew(&self, value: &mut Leased<T>) -> Lease<'_, T> {
        debug_assert!(std::ptr::eq(self, &*value.readers));
        let index = thread_slot();
        if !value.slots_in_use.contains(&index) {
            value.slots_in_use.push(index);
            self.slot(index).set(Some(Arc::clone(&value.value)));
        }
        self.slot(index).read()
    }

    /// Whether a writer is waiting for reads to finish.
    pub(crate) fn is_recalling(&self) -> bool {
        self.is_recalling.load(Relaxed)
    }

    #[expect(clippy::indexing_slicing, reason = "`thread_slot` is in range")]
    const fn slot(&self, index: usize) -> &Slot<T> {
        &self.slots[index]
    }
}

/// Omits the slots, each of which would repeat the value.
impl<T> std::fmt::Debug for Readers<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Readers").finish_non_exhaustive()
    }
}

fn thread_slot() -> usize {
    static THREADS: AtomicUsize = AtomicUsize::new(0);
    std::thread_local! {
        static SLOT: usize = THREADS.fetch_add(1, Relaxed) % READER_SLOTS;
    }
    SLOT.with(|slot| *slot)
}

/// A value that [`Readers`] can lease. Dereferencing it mutably ends all leases.
#[derive(Debug)]
pub(crate) struct Leased<T> {
    value: Arc<T>,
    readers: Arc<Readers<T>>,
    /// The slots that hold a reference to `value`. There are no other references.
    slots_in_use: Vec<usize>,
}

impl<T> Leased<T> {
    pub(crate) fn new(value: T) -> (Self, Arc<Readers<T>>) {
        let readers = Arc::new(Readers {
            slots: std::array::from_fn(|_| Slot(RwLock::new(None))),
            is_recalling: AtomicBool::new(false),
        });
        let leased = Self {
            value: Arc::new(value),
            readers: Arc::clone(&readers),
            slots_in_use: Vec::new(),
        };
        (leased, readers)
    }

    fn recall(&mut self) {
        self.readers.is_recalling.store(true, Relaxed);
        for index in self.slots_in_use.drain(..) {
            self.readers.slot(index).set(None);
        }
        self.readers.is_recalling.store(false, Relaxed);
    }
}

impl<T> Deref for Leased<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for Leased<T> {
    fn deref_mut(&mut self) -> &mut T {
        if !self.slots_in_use.is_empty() {
            self.recall();
        }
        Arc::get_mut(&mut self.value).expect("only the slots in use share the value")
    }
}
