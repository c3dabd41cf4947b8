//! The redb database with its one table of records, on any storage backend.

use std::panic::{AssertUnwindSafe, catch_unwind};

use redb::{
    CompactionMode, Error, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition,
    TableError,
};

use crate::backend::{Overlay, Shared};
use crate::creation;

/// A key and its value.
pub(crate) type Record = (Vec<u8>, Vec<u8>);

const RECORDS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("records");

/// Size of the page cache in bytes. A node reads its store only once, so the cache serves writes.
const CACHE_SIZE: usize = 4 << 20;

/// A file is worth compacting if it is more than this many times as long as its records.
const MAX_SPACE_AMPLIFICATION: u64 = 4;

#[derive(Debug)]
pub(crate) struct Database {
    backend: Shared,
    /// `None` after a failed write, because redb must then be reopened.
    redb: Option<redb::Database>,
}

impl Database {
    /// Creates or recovers the database, verifies it, and returns its records.
    pub(crate) fn open(backend: Shared) -> Result<(Self, Vec<Record>), Error> {
        catch_corruption(|| {
            if creation::is_pending(&backend)? {
                creation::create(&backend)?;
            }
            let redb = open_verified(&backend)?;
            let records = load(&redb)?;
            let redb = Some(redb);
            Ok((Self { backend, redb }, records))
        })
    }

    /// Returns what [`open`](Self::open) would, without writing to the backend.
    pub(crate) fn read(backend: Shared) -> Result<Vec<Record>, Error> {
        let (_, records) = Self::open(Shared::new(Overlay::new(backend)?))?;
        Ok(records)
    }

    /// Applies changes atomically and durably. `None` removes a key.
    pub(crate) fn write<'a>(
        &mut self,
        changes: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Result<(), Error> {
        self.modify(|redb| {
            let transaction = redb.begin_write()?;
            let mut table = transaction.open_table(RECORDS)?;
            for (key, value) in changes {
                match value {
                    Some(value) => table.insert(key, value)?,
                    None => table.remove(key)?,
                };
            }
            drop(table);
            transaction.commit()?;
            // redb keeps its last two commits. It takes a corrupt last commit for one that a crash
            // interrupted, and silently falls back to the one before. After an empty commit, both
            // hold these changes, so corruption is either harmless or reported. Two-phase commit
            // costs the same second sync, but trusts an unchecksummed bit to select the commit.
            redb.begin_write()?.commit()?;
            Ok(())
        })
    }

    /// Compacts the file if it is longer than `min_len` and consists mostly of unused space.
    pub(crate) fn compact(&mut self, records: &[Record], min_len: u64) -> Result<(), Error> {
        let live = records.iter().map(|(key, value)| key.len() + value.len());
        let live = u64::try_from(live.sum::<usize>()).unwrap_or(u64::MAX);
        if self.backend.len()? <= live.saturating_mul(MAX_SPACE_AMPLIFICATION).max(min_len) {
            return Ok(());
        }
        self.modify(|redb| {
            redb.compact(CompactionMode::Maximum)?;
            Ok(())
        })
    }

    /// Runs `work` on the database, and reopens the database first if the previous call failed.
    fn modify(
        &mut self,
        work: impl FnOnce(&mut redb::Database) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (redb, backend) = (self.redb.take(), &self.backend);
        self.redb = Some(catch_corruption(|| {
            let mut redb = redb.map_or_else(|| open_verified(backend), Ok)?;
            work(&mut redb)?;
            Ok(redb)
        })?);
        Ok(())
    }
}

impl Drop for Database {
    /// Leaves the file as a crash would, which loses nothing because every commit is durable.
    ///
    /// On a clean close redb saves its allocator state, in a form that release 0.2.0 (redb 2.6)
    /// takes for corruption. That would prevent a downgrade, and gain nothing: the integrity check
    /// at opening rebuilds that state anyway.
    fn drop(&mut self) {
        self.backend.freeze();
    }
}

/// Turns a panic into an error: redb does not promise to reject every corrupt file without one.
fn catch_corruption<T>(work: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    // The closure owns the database, so no broken state outlives the panic.
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|_| Err(Error::Corrupted("inconsistent structure".to_owned())))
}

fn open_verified(backend: &Shared) -> Result<redb::Database, Error> {
    let mut builder = redb::Database::builder();
    // Plain reads do not verify checksums, and would return corrupt bytes as values.
    builder.set_check_integrity_on_open(true);
    builder.set_cache_size(CACHE_SIZE);
    Ok(builder.create_with_backend(backend.clone())?)
}

fn load(redb: &redb::Database) -> Result<Vec<Record>, Error> {
    let transaction = redb.begin_read()?;
    let table = match transaction.open_table(RECORDS) {
        // The first write creates the table.
        Err(TableError::TableDoesNotExist(_)) => return Ok(Vec::new()),
        table => table?,
    };
    let mut records = Vec::new();
    for record in table.iter()? {
        let (key, value) = record?;
        records.push((key.value().to_vec(), value.value().to_vec()));
    }
    Ok(records)
}
