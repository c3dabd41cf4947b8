//! Keeps redb out of the sync checksum and the journal.
//!
//! They occupy bytes that redb leaves unused, but does not promise to. With a version that needs
//! them, a commit fails before it can destroy acknowledged writes.

use std::io;
use std::ops::Range;

use redb::{BackendError, StorageBackend};

use crate::backend::{SYNC_CHECKSUM_OFFSET, SYNC_CHECKSUM_SIZE, Shared};
use crate::creation;
use crate::size::{PAGE_SIZE, REGION_HEADER_PAGES, to_u64};

const SYNC_CHECKSUM: Range<u64> = SYNC_CHECKSUM_OFFSET..SYNC_CHECKSUM_OFFSET + SYNC_CHECKSUM_SIZE;
const JOURNAL: Range<u64> = PAGE_SIZE..(1 + REGION_HEADER_PAGES) * PAGE_SIZE;

/// The file as redb sees it. See the [module](self).
#[derive(Debug)]
pub(crate) struct Fenced(pub(crate) Shared);

fn overlap(a: &Range<u64>, b: &Range<u64>) -> bool {
    a.start.max(b.start) < a.end.min(b.end)
}

impl Fenced {
    fn check(&self, changed: Range<u64>) -> Result<(), BackendError> {
        // In a file without a journal, those pages belong to the tree.
        let hits_journal = overlap(&changed, &JOURNAL) && creation::has_unused_pages(&self.0)?;
        if hits_journal || overlap(&changed, &SYNC_CHECKSUM) {
            let message = "redb tried to change bytes that the store reserves: if the file is \
                           sound, build with `cargo update redb --precise 5.0.1`";
            return Err(io::Error::other(message).into());
        }
        Ok(())
    }
}

impl StorageBackend for Fenced {
    fn len(&self) -> Result<u64, BackendError> {
        self.0.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.0.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.check(len..u64::MAX)?;
        self.0.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.0.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.check(offset..offset.saturating_add(to_u64(data.len())))?;
        self.0.write(offset, data)
    }
}
