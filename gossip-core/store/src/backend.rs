//! The file as the tree and the journal see it, which survives a failed sync (rule K9).
//!
//! After a failed sync, Linux marks the pages clean and keeps them in its cache. Reads return them
//! until they are evicted, and the next sync succeeds without writing them. Such pages are *in doubt*.
//!
//! Invariants:
//! - While pages are in doubt, only [`Shared::repair`] writes to the file. Whichever of them are
//!   evicted, the file is therefore one that a power loss could have left.
//! - The *receipt*, a checksum of redb's header, is written only after a sync of that header has
//!   succeeded, and never for a tree that has yet to be verified. If it matches, no page of the tree
//!   is in doubt, whichever process wrote last.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use redb::{BackendError, Error, StorageBackend};

use crate::medium::Medium;
use crate::size::{PAGE_SIZE, REGION_HEADER_PAGES, to_u64, to_usize};

/// redb's header begins with this.
const HEADER_MAGIC: &[u8] = b"redb";

/// The receipt covers the bytes before it. redb uses only the first 320 bytes of their page.
const RECEIPT_OFFSET: u64 = 512;

/// The pages that are compared with the disk at once.
const COMPARED_PAGES: u64 = 256;

/// A backend that outlives the databases opened on it. See the [module](self).
///
/// redb must be reopened after an I/O error. This type forwards neither `close` nor the lock
/// methods, so the file stays open and locked in between.
#[derive(Clone, Debug)]
pub(crate) struct Shared {
    inner: Arc<dyn StorageBackend>,
    medium: Option<Arc<dyn Medium>>,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    is_frozen: bool,
    /// Whether redb is opening the file. It syncs its header before it reads the tree.
    is_verifying: bool,
    /// The numbers of the pages that were written since the last successful sync.
    unsynced: BTreeSet<u64>,
    /// Whether `unsynced` is in doubt.
    needs_repair: bool,
    /// The pages in doubt that could not be read, as on ext4 once it has evicted a page that never
    /// had a block. They read as zeros until the tree is verified, which rejects their commit.
    unreadable: BTreeSet<u64>,
    /// The error of the latest failed sync, until it is taken for the log.
    sync_error: Option<String>,
}

fn page_numbers(bytes: Range<u64>) -> Range<u64> {
    bytes.start / PAGE_SIZE..bytes.end.div_ceil(PAGE_SIZE)
}

impl Shared {
    pub(crate) fn new(backend: impl StorageBackend) -> Self {
        Self {
            inner: Arc::new(backend),
            medium: None,
            state: Arc::default(),
        }
    }

    pub(crate) fn on_medium(backend: impl StorageBackend, medium: impl Medium + 'static) -> Self {
        Self {
            medium: Some(Arc::new(medium)),
            ..Self::new(backend)
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes every further write fail, through all clones.
    pub(crate) fn freeze(&self) {
        self.state().is_frozen = true;
    }

    fn writable(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.state();
        if state.is_frozen {
            return Err(io::Error::other("the store is closed"));
        }
        if state.needs_repair {
            return Err(io::Error::other("an earlier sync has failed"));
        }
        Ok(state)
    }

    pub(crate) fn read_vec(&self, offset: u64, len: u64) -> Result<Vec<u8>, BackendError> {
        let mut bytes = vec![0; usize::try_from(len).map_err(io::Error::other)?];
        self.read(offset, &mut bytes)?;
        Ok(bytes)
    }

    /// Takes the error of the latest failed sync, which a retry may have hidden.
    pub(crate) fn take_sync_error(&self) -> Option<String> {
        self.state().sync_error.take()
    }

    /// Makes the cache agree with the disk, unless the receipt shows that the tree is durable. Call it
    /// before reading the tree, because an earlier process may have seen a sync fail.
    pub(crate) fn repair_at_opening(&self) -> Result<(), Error> {
        let len = self.len()?;
        if len < PAGE_SIZE {
            return Ok(());
        }
        // One read, so that no eviction comes between the header and its receipt.
        let page = self.read_vec(0, PAGE_SIZE)?;
        let (header, rest) = page.split_at(to_usize(RECEIPT_OFFSET));
        // A foreign or damaged file stays untouched.
        if !header.starts_with(HEADER_MAGIC) {
            return Ok(());
        }
        let mut state = self.state();
        // This takes a writeback error that no process has seen yet. Its pages are merely in doubt.
        if let Err(error) = self.inner.sync_data() {
            state.sync_error = Some(error.to_string());
        }
        if rest.starts_with(&receipt(header)) {
            return Ok(());
        }
        for start in (0..len).step_by(to_usize(COMPARED_PAGES * PAGE_SIZE)) {
            let end = len.min(start + COMPARED_PAGES * PAGE_SIZE);
            let stored = self
                .medium
                .as_ref()
                .and_then(|it| it.read_uncached(start..end));
            let mut stored = stored
                .as_deref()
                .unwrap_or_default()
                .chunks(to_usize(PAGE_SIZE));
            for page in page_numbers(start..end) {
                self.rewrite(&mut state, page, stored.next())?;
            }
        }
        self.inner.sync_data()?;
        // Some file systems serve a direct read from the cache, which hides a difference. This must
        // come last, because an earlier release may have built on pages that only the cache holds.
        if let Some(medium) = &self.medium {
            medium.evict();
        }
        Ok(())
    }

    /// Makes the pages durable that a failed sync has covered. Until that succeeds, writes fail.
    ///
    /// Some of the pages may have been evicted, so verify the file again afterwards.
    pub(crate) fn repair(&self) -> Result<(), Error> {
        let mut state = self.state();
        if state.needs_repair {
            for page in state.unsynced.clone() {
                self.rewrite(&mut state, page, None)?;
            }
            self.inner.sync_data()?;
            state.unsynced.clear();
            state.needs_repair = false;
        }
        Ok(())
    }

    /// Writes a page again as a read returns it, unless the disk is known to hold that: `stored`, or a
    /// hole. A needless write can take space, for example from a snapshot of the file.
    fn rewrite(&self, state: &mut State, page: u64, stored: Option<&[u8]>) -> Result<(), Error> {
        let offset = page * PAGE_SIZE;
        let mut cached = vec![0; to_usize(PAGE_SIZE.min(self.len()?.saturating_sub(offset)))];
        if !cached.is_empty() && self.inner.read(offset, &mut cached).is_err() {
            state.unreadable.insert(page);
            return Ok(());
        }
        let is_hole = || self.medium.as_ref().is_some_and(|it| it.is_hole(offset));
        let is_stored = match stored {
            Some(stored) => stored == cached,
            None => cached.iter().all(|byte| *byte == 0) && is_hole(),
        };
        if !is_stored && !cached.is_empty() {
            self.inner.write(offset, &cached)?;
        }
        Ok(())
    }

    /// Runs the verification of the tree that follows a repair. If it needs an unreadable page, the
    /// result is an I/O error, not corruption.
    pub(crate) fn verify<T>(&self, verify: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
        self.state().is_verifying = true;
        let result = verify();
        let mut state = self.state();
        state.is_verifying = false;
        let unreadable = std::mem::take(&mut state.unreadable);
        if unreadable.is_empty() {
            if result.is_ok() && !state.is_frozen && !state.unsynced.contains(&0) {
                self.write_receipt();
            }
            return result;
        }
        let error = match result {
            Ok(verified) => {
                drop(state);
                // The tree does not need these pages, but a backup has to read them.
                for page in unreadable.range(REGION_HEADER_PAGES + 1..) {
                    self.write(page * PAGE_SIZE, &[0; to_usize(PAGE_SIZE)])?;
                }
                return Ok(verified);
            }
            Err(error @ Error::Io(_)) => error,
            Err(_) => io::Error::other("a part of the file cannot be read").into(),
        };
        // The next attempt reads them again.
        state.unsynced.extend(unreadable);
        state.needs_repair = true;
        Err(error)
    }

    /// Ignores errors, because a missing receipt only costs the next opening a pass.
    fn write_receipt(&self) {
        let mut header = [0; to_usize(RECEIPT_OFFSET)];
        if self.inner.read(0, &mut header).is_ok() {
            let _ = self.inner.write(RECEIPT_OFFSET, &receipt(&header));
        }
    }
}

fn receipt(header: &[u8]) -> [u8; 4] {
    crc32c::crc32c(header).to_le_bytes()
}

impl StorageBackend for Shared {
    fn len(&self) -> Result<u64, BackendError> {
        self.inner.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let unreadable = &self.state().unreadable;
        let pages = page_numbers(offset..offset + to_u64(out.len()));
        if unreadable.range(pages).next().is_some() {
            out.fill(0);
            return Ok(());
        }
        self.inner.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let _state = self.writable()?;
        self.inner.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut state = self.writable()?;
        if let Err(error) = self.inner.sync_data() {
            state.needs_repair = true;
            state.sync_error = Some(error.to_string());
            return Err(error);
        }
        if std::mem::take(&mut state.unsynced).contains(&0) && !state.is_verifying {
            self.write_receipt();
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut state = self.writable()?;
        self.inner.write(offset, data)?;
        for page in page_numbers(offset..offset + to_u64(data.len())) {
            state.unsynced.insert(page);
            state.unreadable.remove(&page);
        }
        Ok(())
    }
}
