//! The file as the tree and the journal see it, which survives a failed sync (rule K9).
//!
//! After a failed sync, Linux marks the pages clean and keeps them in its cache. Reads return them
//! until they are evicted, and the next sync succeeds without writing them. Such pages are *in doubt*.
//!
//! Invariants:
//! - While pages are in doubt, only [`Shared::repair`] writes to the file. Whichever of them are
//!   evicted, the file is therefore one that a power loss could have left.
//! - The *sync checksum* of redb's header is written only after a sync of that header has
//!   succeeded, and never for a tree that has yet to be verified. If it matches, no process that
//!   wrote the tree has left a page of it in doubt.
//! - A copy of the file has that checksum too, but its own writeback may have failed. An opening
//!   therefore removes the checksum before the sync that would report this, and trusts it only for
//!   pages that it cannot compare with the disk.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use redb::{BackendError, Error, StorageBackend};

use crate::medium::Medium;
use crate::size::{PAGE_SIZE, REGION_HEADER_PAGES, to_u64, to_usize};

/// redb's header begins with this.
const HEADER_MAGIC: &[u8] = b"redb";

/// The checksum covers the bytes before it. redb uses only the first 320 bytes of their page.
pub(crate) const SYNC_CHECKSUM_OFFSET: u64 = 512;
pub(crate) const SYNC_CHECKSUM_SIZE: u64 = 4;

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

/// What to assume about pages that cannot be compared with the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Uncompared {
    Durable,
    InDoubt,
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

    /// Makes the cache agree with the disk. Call it before reading the tree, because an earlier
    /// process may have seen a sync fail.
    pub(crate) fn repair_at_opening(&self) -> Result<(), Error> {
        let len = self.len()?;
        if len < PAGE_SIZE {
            return Ok(());
        }
        // One read, so that no eviction comes between the header and its sync checksum.
        let page = self.read_vec(0, PAGE_SIZE)?;
        let (header, rest) = page.split_at(to_usize(SYNC_CHECKSUM_OFFSET));
        // A foreign or damaged file stays untouched.
        if !header.starts_with(HEADER_MAGIC) {
            return Ok(());
        }
        let mut state = self.state();
        let has_sync_checksum = rest.starts_with(&sync_checksum(header));
        // The sync reports an error only once, and this process may end right after it.
        if has_sync_checksum {
            let void = sync_checksum(header).map(|byte| !byte);
            self.inner.write(SYNC_CHECKSUM_OFFSET, &void)?;
        }
        // This takes a writeback error that no process has seen yet. Its pages are merely in doubt.
        if let Err(error) = self.inner.sync_data() {
            state.sync_error = Some(error.to_string());
        } else if has_sync_checksum && self.pages_in_doubt(len, Uncompared::Durable).is_empty() {
            self.write_sync_checksum();
            return Ok(());
        }
        for page in self.pages_in_doubt(len, Uncompared::InDoubt) {
            self.rewrite(&mut state, page)?;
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
            let mut pages = state.unsynced.clone();
            pages.retain(|page| !self.is_stored(*page, None));
            for page in pages {
                self.rewrite(&mut state, page)?;
            }
            self.inner.sync_data()?;
            state.unsynced.clear();
            state.needs_repair = false;
        }
        Ok(())
    }

    /// The pages among the first `len` bytes that the disk may not hold as the cache does.
    ///
    /// They are collected before any is written, because ZFS commits a dirty file for each query of
    /// a hole.
    fn pages_in_doubt(&self, len: u64, uncompared: Uncompared) -> Vec<u64> {
        let mut pages = Vec::new();
        for start in (0..len).step_by(to_usize(COMPARED_PAGES * PAGE_SIZE)) {
            let end = len.min(start + COMPARED_PAGES * PAGE_SIZE);
            let read = match &self.medium {
                Some(medium) => medium.read_uncached(start..end),
                None => Ok(None),
            };
            let stored = match read {
                Ok(Some(stored)) => stored,
                Ok(None) if uncompared == Uncompared::Durable => continue,
                // A block that the disk has refused may be unreadable.
                Ok(None) | Err(_) => Vec::new(),
            };
            // Nearly every range is equal, and one read shows that.
            let mut cached = vec![0; stored.len()];
            let is_whole = to_u64(stored.len()) == end - start;
            if is_whole && self.inner.read(start, &mut cached).is_ok() && cached == stored {
                continue;
            }
            let mut stored = stored.chunks(to_usize(PAGE_SIZE));
            for page in page_numbers(start..end) {
                if !self.is_stored(page, stored.next()) {
                    pages.push(page);
                }
            }
        }
        pages
    }

    /// A page as the cache holds it. It is short or empty at the end of the file.
    fn read_page(&self, page: u64) -> Result<Vec<u8>, BackendError> {
        let offset = page * PAGE_SIZE;
        let mut cached = vec![0; to_usize(PAGE_SIZE.min(self.len()?.saturating_sub(offset)))];
        if !cached.is_empty() {
            self.inner.read(offset, &mut cached)?;
        }
        Ok(cached)
    }

    /// Whether the disk is known to hold a page as a read returns it: as `stored`, or as a hole. A
    /// needless write can take space, for example from a snapshot of the file.
    fn is_stored(&self, page: u64, stored: Option<&[u8]>) -> bool {
        let Ok(cached) = self.read_page(page) else {
            return false;
        };
        match (stored, &self.medium) {
            (Some(stored), _) => stored == cached,
            (None, Some(medium)) => {
                cached.iter().all(|byte| *byte == 0) && medium.is_hole(page * PAGE_SIZE)
            }
            (None, None) => false,
        }
    }

    /// Writes a page again as a read returns it.
    fn rewrite(&self, state: &mut State, page: u64) -> Result<(), Error> {
        match self.read_page(page) {
            Ok(cached) if cached.is_empty() => {}
            Ok(cached) => self.inner.write(page * PAGE_SIZE, &cached)?,
            Err(_) => {
                state.unreadable.insert(page);
            }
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
                self.write_sync_checksum();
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

    /// Ignores errors, because a missing sync checksum only costs the next opening a pass.
    fn write_sync_checksum(&self) {
        let mut header = [0; to_usize(SYNC_CHECKSUM_OFFSET)];
        if self.inner.read(0, &mut header).is_ok() {
            let _ = self
                .inner
                .write(SYNC_CHECKSUM_OFFSET, &sync_checksum(&header));
        }
    }
}

fn sync_checksum(header: &[u8]) -> [u8; to_usize(SYNC_CHECKSUM_SIZE)] {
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
            self.write_sync_checksum();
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
