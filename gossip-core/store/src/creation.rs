//! Atomic creation of a store.
//!
//! A crash while redb initialises a file leaves one that looks the same as a store with a destroyed
//! header. To distinguish the two, a new file ends in [`CREATION_MARKER`] until it is complete.
//! Creating the store in place, not by renaming, keeps the lock, owner, mode, symlink or bind mount
//! of the file.

use redb::backends::InMemoryBackend;
use redb::{BackendError, StorageBackend};

use crate::backend::Shared;
use crate::size::{PAGE_SIZE, REGION_HEADER_PAGES};

const CREATION_MARKER: &[u8] = b"gossip store: creation in progress\n";

/// Where `CREATION_MARKER` is written: beyond the end of an empty database. A complete store is a
/// whole number of pages long, so it never ends within the marker.
const MARKER_OFFSET: u64 = 1 << 20;

/// The offsets of the fields "page size" and "region header pages" in redb's file header.
const PAGE_SIZE_FIELD: u64 = 12;
const REGION_HEADER_FIELD: u64 = 16;

/// Whether `REGION_HEADER_PAGES` pages follow the file header, as in every store that a release has
/// created.
pub(crate) fn has_unused_pages(file: &Shared) -> Result<bool, BackendError> {
    let field = |offset| -> Result<u64, BackendError> {
        let mut bytes = [0; 4];
        file.read(offset, &mut bytes)?;
        Ok(u32::from_le_bytes(bytes).into())
    };
    Ok(field(PAGE_SIZE_FIELD)? == PAGE_SIZE && field(REGION_HEADER_FIELD)? == REGION_HEADER_PAGES)
}

/// Whether the file is empty, or the remains of an interrupted [`create`].
pub(crate) fn is_pending(file: &Shared) -> Result<bool, BackendError> {
    let len = file.len()?;
    let tail_len = len.saturating_sub(MARKER_OFFSET);
    if !usize::try_from(tail_len).is_ok_and(|len| (1..=CREATION_MARKER.len()).contains(&len)) {
        return Ok(len == 0);
    }
    // The marker itself may be torn or unreadable, but then nothing else has been written.
    let marker = file.read_vec(MARKER_OFFSET, tail_len);
    Ok(marker.is_ok_and(|it| it == CREATION_MARKER)
        || file.read_vec(0, MARKER_OFFSET)?.iter().all(|&b| b == 0))
}

/// Writes an empty database to a file that [`is_pending`].
pub(crate) fn create(file: &Shared) -> Result<(), redb::Error> {
    let memory = Shared::new(InMemoryBackend::new());
    // Copied while it is open, because a store is never closed cleanly (see `Database::drop`).
    let _database = redb::Database::builder().create_with_backend(memory.clone())?;
    // Without a commit, the file header is all there is, so no page has to move.
    let pages = u32::try_from(REGION_HEADER_PAGES).map_err(std::io::Error::other)?;
    memory.write(REGION_HEADER_FIELD, &pages.to_le_bytes())?;
    let header = memory.read_vec(0, PAGE_SIZE)?;
    let len = memory.len()? + REGION_HEADER_PAGES * PAGE_SIZE;
    assert!(len <= MARKER_OFFSET, "an empty database has {len} bytes");

    // An earlier attempt may have left pages that a failed sync has made unreadable.
    file.set_len(0)?;
    file.write(MARKER_OFFSET, CREATION_MARKER)?;
    file.sync_data()?;
    file.write(0, &header)?;
    file.sync_data()?;
    // Truncation is atomic, and removes the marker. Opening the database syncs it.
    file.set_len(len)?;
    Ok(())
}
