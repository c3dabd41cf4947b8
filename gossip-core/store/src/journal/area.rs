//! The part of the file that holds the journal.
//!
//! These are the header pages of redb's first region. A field of redb's file header reserves them,
//! and its file format 3 stores nothing in them.

use std::ops::Range;

use redb::{BackendError, Error, StorageBackend};

use super::frame::{self, Epoch, MAGIC, SECTOR_BYTES};
use crate::backend::Shared;
use crate::creation;
use crate::size::{PAGE_SIZE, REGION_HEADER_PAGES, to_u64, to_usize};

const PAGE_BYTES: usize = to_usize(PAGE_SIZE);
pub(crate) const AREA_BYTES: usize = to_usize(AREA_SIZE);
const AREA_SIZE: u64 = REGION_HEADER_PAGES * PAGE_SIZE;

/// Where the second seal is. It survives the loss of the page that holds the latest frames.
const FAR_SEAL_OFFSET: usize = AREA_BYTES - SECTOR_BYTES;
/// Frames end here at the latest, so that a seal fits behind each.
const FRAMES_END: usize = FAR_SEAL_OFFSET - SECTOR_BYTES;

/// See the [module](self).
#[derive(Debug)]
pub(super) struct Area {
    backend: Shared,
    is_allocated: bool,
}

/// Where the next frame goes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tail {
    epoch: Epoch,
    offset: usize,
}

impl Tail {
    pub(super) const fn new(epoch: Epoch) -> Self {
        Self { epoch, offset: 0 }
    }

    pub(super) const fn fits(self, changes_len: usize) -> bool {
        self.offset + frame::span(changes_len) <= FRAMES_END
    }
}

impl Area {
    /// `None` if the file does not reserve the pages.
    pub(super) fn find(backend: Shared) -> Result<Option<Self>, BackendError> {
        let is_reserved = creation::has_unused_pages(&backend)?;
        Ok(is_reserved.then_some(Self {
            backend,
            is_allocated: false,
        }))
    }

    pub(super) fn read(&self) -> Result<Vec<u8>, BackendError> {
        self.backend.read_vec(PAGE_SIZE, AREA_SIZE)
    }

    fn write(&self, offset: usize, bytes: &[u8]) -> Result<(), BackendError> {
        assert!(offset + bytes.len() <= AREA_BYTES, "this is redb's data");
        self.backend.write(PAGE_SIZE + to_u64(offset), bytes)
    }

    pub(super) const fn is_allocated(&self) -> bool {
        self.is_allocated
    }

    /// Fills the holes, so that a frame needs neither a new block nor a sync of metadata. An area with
    /// an `epoch` has been filled before, and keeps its frames.
    pub(super) fn allocate(&mut self, epoch: Option<Epoch>) -> Result<(), Error> {
        const LAST_PAGE: usize = AREA_BYTES - PAGE_BYTES;
        if epoch.is_none() {
            self.backend.repair()?;
            // The last sector shows that the pages before it are durable.
            let first_byte = (self.backend).read_vec(PAGE_SIZE + to_u64(FAR_SEAL_OFFSET), 1);
            if !first_byte.is_ok_and(|it| it == [MAGIC]) {
                // A larger write could get one large folio in the page cache, which any frame would dirty.
                for page in (0..LAST_PAGE).step_by(PAGE_BYTES) {
                    self.write(page, &[MAGIC; PAGE_BYTES])?;
                }
                self.backend.sync_data()?;
            }
            // After an earlier process's failed sync, only the cache may hold this page.
            self.write(LAST_PAGE, &[MAGIC; PAGE_BYTES])?;
            self.backend.sync_data()?;
        }
        self.is_allocated = true;
        Ok(())
    }

    /// Durably writes the last frame of a recovered journal again. Its sync may have failed, so that
    /// only the cache holds it. Earlier frames were durable before it was written.
    pub(super) fn rewrite(&self, area: &[u8], frame: Range<usize>) -> Result<(), BackendError> {
        let Some(bytes) = area.get(frame.clone()).filter(|bytes| !bytes.is_empty()) else {
            return Ok(());
        };
        self.write(frame.start, bytes)?;
        self.backend.sync_data()
    }

    /// Durably appends a frame that [fits](Tail::fits). After an error, it may or may not be durable.
    pub(super) fn append(&self, tail: Tail, changes: &[u8]) -> Result<Tail, BackendError> {
        let Tail { epoch, offset } = tail;
        let end = offset + frame::span(changes.len());
        self.write(offset, &frame::encode(epoch, offset, offset, changes))?;
        self.backend.sync_data()?;
        // The seals only help to detect corruption, so they may wait for the next sync.
        self.write(end, &frame::encode(epoch, end, end, &[]))?;
        if end.div_ceil(PAGE_BYTES) > offset.div_ceil(PAGE_BYTES) {
            let seal = frame::encode(epoch, FAR_SEAL_OFFSET, end, &[]);
            self.write(FAR_SEAL_OFFSET, &seal)?;
        }
        Ok(Tail { epoch, offset: end })
    }
}
