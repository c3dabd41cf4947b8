//! The redb database with its one table of records, on any storage backend.

use std::panic::{AssertUnwindSafe, catch_unwind};

use redb::{
    AccessGuard, CompactionMode, Error, ReadOnlyTable, ReadableDatabase, ReadableTable,
    StorageBackend, TableDefinition, TableError,
};

use crate::backend::Shared;
use crate::fence::Fenced;
use crate::loaded::Loaded;
use crate::{bulk, creation};

/// A key and its value.
pub(crate) type Record = (Vec<u8>, Vec<u8>);

/// A key and its new value, or `None` to remove it.
pub(crate) type Change<'a> = (&'a [u8], Option<&'a [u8]>);

const RECORDS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("records");

/// Size of the page cache in bytes. A node reads its store only once, so the cache serves writes.
const CACHE_SIZE: usize = 4 << 20;

/// A file is worth compacting if it is more than this many times as long as its records.
const MAX_SPACE_AMPLIFICATION: u64 = 4;

/// The bytes of a record that can be the map's key and metadata, with the default `max_key`.
const MAX_KEY_BYTES: u64 = 640;

/// The total size of some records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) bytes: u64,
    /// An upper bound for the part that is not the map's values, and so remains in tombstones.
    pub(crate) key_bytes: u64,
    /// An upper bound for the size of a record.
    pub(crate) max_record: u64,
}

impl Usage {
    /// Accounts for a change of the value under `key`.
    pub(crate) fn replace(&mut self, key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) {
        let size = |value: Option<&[u8]>| {
            value.map_or(0, |value| {
                u64::try_from(key.len() + value.len()).unwrap_or(0)
            })
        };
        let (old, new) = (size(old), size(new));
        self.bytes = (self.bytes + new).saturating_sub(old);
        self.max_record = self.max_record.max(new).min(self.bytes);
        self.key_bytes =
            (self.key_bytes + new.min(MAX_KEY_BYTES)).saturating_sub(old.min(MAX_KEY_BYTES));
    }
}

#[derive(Debug)]
pub(crate) struct Database {
    usage: Usage,
    backend: Shared,
    /// `None` after a failed write, because redb must then be reopened.
    redb: Option<redb::Database>,
}

impl Database {
    /// Creates or recovers the database, verifies it, and returns its records.
    pub(crate) fn load(backend: Shared) -> Result<(Self, Loaded), Error> {
        catch_corruption(|| {
            if creation::is_pending(&backend)? {
                creation::create(&backend)?;
            }
            let redb = open_verified(&backend)?;
            let mut records = Loaded::default();
            let usage = scan(&redb, |key, value| records.push(key, value))?;
            let redb = Some(redb);
            Ok((
                Self {
                    usage,
                    backend,
                    redb,
                },
                records,
            ))
        })
    }

    /// The value of a key.
    pub(crate) fn get(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.modify(|redb, _| {
            let Some(table) = read_table(redb)? else {
                return Ok(None);
            };
            Ok(table.get(key)?.map(|value| value.value().to_vec()))
        })
    }

    /// The size of the records.
    pub(crate) const fn usage(&self) -> Usage {
        self.usage
    }

    /// The size that the records would have after changes to distinct keys.
    pub(crate) fn usage_after<'a>(
        &mut self,
        changes: impl Iterator<Item = Change<'a>>,
    ) -> Result<Usage, Error> {
        self.modify(|redb, usage| {
            let (table, mut after) = (read_table(redb)?, *usage);
            for (key, value) in changes {
                let old = table
                    .as_ref()
                    .map(|table| table.get(key))
                    .transpose()?
                    .flatten();
                after.replace(key, old.as_ref().map(AccessGuard::value), value);
            }
            Ok(after)
        })
    }

    /// The length of the file.
    pub(crate) fn len(&self) -> Result<u64, Error> {
        Ok(self.backend.len()?)
    }

    /// Applies changes atomically and durably.
    pub(crate) fn write<'a>(
        &mut self,
        changes: impl Iterator<Item = Change<'a>>,
    ) -> Result<(), Error> {
        self.modify(|redb, usage| {
            let transaction = redb.begin_write()?;
            let mut table = transaction.open_table(RECORDS)?;
            bulk::apply(&mut table, usage, changes)?;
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
    pub(crate) fn compact(&mut self, min_len: u64) -> Result<(), Error> {
        if self.len()?
            <= self
                .usage
                .bytes
                .saturating_mul(MAX_SPACE_AMPLIFICATION)
                .max(min_len)
        {
            return Ok(());
        }
        self.shrink(CompactionMode::Maximum)
    }

    /// Moves the records to the start of the file, and truncates the rest.
    pub(crate) fn shrink(&mut self, mode: CompactionMode) -> Result<(), Error> {
        self.modify(|redb, _| {
            redb.compact(mode)?;
            Ok(())
        })
    }

    /// Runs `work` on the database, and reopens the database first if the previous call failed.
    /// redb must not verify pages that only the cache holds, so the repair precedes that.
    fn modify<T>(
        &mut self,
        work: impl FnOnce(&mut redb::Database, &mut Usage) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.backend.repair()?;
        catch_corruption(|| {
            let mut redb = match self.redb.take() {
                Some(redb) => redb,
                None => {
                    let redb = open_verified(&self.backend)?;
                    // The failed write may have taken effect.
                    self.usage = scan(&redb, |_, _| {})?;
                    redb
                }
            };
            let mut usage = self.usage;
            let result = work(&mut redb, &mut usage)?;
            (self.redb, self.usage) = (Some(redb), usage);
            Ok(result)
        })
    }
}

impl Drop for Database {
    /// Leaves the file as a crash would, which loses nothing because every commit is durable.
    ///
    /// On a clean close redb would commit its allocator state, at a point where no error can be
    /// reported. That gains nothing: the integrity check at opening rebuilds that state anyway.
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
    let fenced = Fenced(backend.clone());
    backend.verify(|| catch_corruption(|| Ok(builder.create_with_backend(fenced)?)))
}

type Table = ReadOnlyTable<&'static [u8], &'static [u8]>;

/// The table of records. `None` until the first write creates it.
fn read_table(redb: &redb::Database) -> Result<Option<Table>, Error> {
    match redb.begin_read()?.open_table(RECORDS) {
        Err(TableError::TableDoesNotExist(_)) => Ok(None),
        table => Ok(Some(table?)),
    }
}

/// Visits all records, and returns their size.
fn scan(redb: &redb::Database, mut visit: impl FnMut(&[u8], &[u8])) -> Result<Usage, Error> {
    let mut usage = Usage::default();
    if let Some(table) = read_table(redb)? {
        for record in table.iter()? {
            let (key, value) = record?;
            usage.replace(key.value(), None, Some(value.value()));
            visit(key.value(), value.value());
        }
    }
    Ok(usage)
}
