//! The file as the tree and the journal see it, which survives a failed sync (rule K9).
//!
//! After a failed sync, Linux marks the pages clean and keeps them in its cache. Reads return them
//! until they are evicted, and the next sync succeeds without writing them. Such pages are *in doubt*.
//!
//! Invariants:
//! - While pages are in doubt, only [`Shared::repair`] writes to the file. Whichever of them are
//!   evicted, the file is therefore one that a power loss could have left.
//! - The *receipt*, a checksum of redb's header, is written only after a sync of that header has
//!   succeeded. If it matches, no page of the tree is in doubt, whichever process wrote last.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use redb::{BackendError, Error, StorageBackend};

use crate::error::is_full;

pub(crate) const PAGE_SIZE: u64 = 4096;

/// redb's header begins with this.
const HEADER_MAGIC: &[u8] = b"redb";

/// The receipt covers the bytes before it. redb uses only the first 320 bytes of their page.
const RECEIPT_OFFSET: u64 = 512;

/// The layout of a sparse file.
pub(crate) trait Holes: Debug + Send + Sync {
    /// Whether the page at `offset` is known to have no block on the disk.
    fn is_hole(&self, offset: u64) -> bool;
}

/// A backend that outlives the databases opened on it. See the [module](self).
///
/// redb must be reopened after an I/O error. This type forwards neither `close` nor the lock
/// methods, so the file stays open and locked in between.
#[derive(Clone, Debug)]
pub(crate) struct Shared {
    inner: Arc<dyn StorageBackend>,
    holes: Option<Arc<dyn Holes>>,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    is_frozen: bool,
    /// The numbers of the pages that were written since the last successful sync.
    unsynced: BTreeSet<u64>,
    /// Whether `unsynced` is in doubt.
    needs_repair: bool,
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
            holes: None,
            state: Arc::default(),
        }
    }

    pub(crate) fn with_holes(backend: impl StorageBackend, holes: impl Holes + 'static) -> Self {
        Self {
            holes: Some(Arc::new(holes)),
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

    /// Makes the whole file durable, unless its receipt shows that the tree already is. Call it
    /// before anything else, because an earlier process may have seen a sync fail.
    pub(crate) fn repair_at_opening(&self) -> Result<(), Error> {
        let len = self.len()?;
        if len < PAGE_SIZE {
            return Ok(());
        }
        // One read, so that no eviction comes between the header and its receipt.
        let page = self.read_vec(0, PAGE_SIZE)?;
        let (header, rest) = split_header(&page);
        // Creation writes such a file again. Any other is foreign or damaged, and stays untouched.
        if !header.starts_with(HEADER_MAGIC) || rest.starts_with(&receipt(header)) {
            return Ok(());
        }
        self.rewrite(page_numbers(0..len))
    }

    /// Makes the pages durable that a failed sync has covered. Until that succeeds, writes fail.
    ///
    /// Some of the pages may have been evicted, so verify the file again afterwards.
    pub(crate) fn repair(&self) -> Result<(), Error> {
        let mut state = self.state();
        if state.needs_repair {
            self.rewrite(state.unsynced.iter().copied())?;
            state.unsynced.clear();
            state.needs_repair = false;
        }
        Ok(())
    }

    /// Writes pages again as a read returns them, and syncs them.
    fn rewrite(&self, pages: impl Iterator<Item = u64>) -> Result<(), Error> {
        let len = self.len()?;
        for offset in pages.map(|page| page * PAGE_SIZE).filter(|it| *it < len) {
            // A page that cannot be read is not cached, so a later read returns what the disk holds.
            let Ok(page) = self.read_vec(offset, PAGE_SIZE.min(len - offset)) else {
                continue;
            };
            // Filling a hole would need space, which a full disk lacks.
            let is_zero = page.iter().all(|byte| *byte == 0);
            if is_zero && self.holes.as_ref().is_some_and(|it| it.is_hole(offset)) {
                continue;
            }
            match self.inner.write(offset, &page).map_err(Error::from) {
                // A copy-on-write file system frees the replaced blocks only at a sync.
                Err(error) if is_full(&error) => {
                    self.inner.sync_data()?;
                    self.inner.write(offset, &page)?;
                }
                result => result?,
            }
        }
        Ok(self.inner.sync_data()?)
    }

    fn write_receipt(&self) -> Result<(), BackendError> {
        let header = self.read_vec(0, RECEIPT_OFFSET)?;
        self.inner.write(RECEIPT_OFFSET, &receipt(&header))
    }
}

/// Splits the first page at the receipt.
fn split_header(page: &[u8]) -> (&[u8], &[u8]) {
    let offset = usize::try_from(RECEIPT_OFFSET).unwrap_or(usize::MAX);
    page.split_at(offset.min(page.len()))
}

fn receipt(header: &[u8]) -> [u8; 4] {
    crc32c::crc32c(header).to_le_bytes()
}

impl StorageBackend for Shared {
    fn len(&self) -> Result<u64, BackendError> {
        self.inner.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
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
        if std::mem::take(&mut state.unsynced).contains(&0) {
            // The sync has succeeded. A missing receipt only costs the next opening a pass.
            let _ = self.write_receipt();
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut state = self.writable()?;
        let len = u64::try_from(data.len()).map_err(io::Error::other)?;
        state.unsynced.extend(page_numbers(offset..offset + len));
        self.inner.write(offset, data)
    }
}
