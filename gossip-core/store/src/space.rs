//! The store's use of the disk: deleting frees space, even if the disk is full (rule K7).
//!
//! redb is copy-on-write, so a delete needs free space before it returns any. The store therefore
//! holds a [`Reserve`], and grows only while that is whole. A batch that does not grow the store
//! may borrow it. Every step is an ordinary commit or compaction, so crash safety is unaffected.
//!
//! Changes in the journal are *deferred*: they are acknowledged, but have yet to grow the tree. The
//! reserve covers them in advance, and they may borrow it too.

use redb::{CompactionMode, Error};

use crate::database::{Change, Database, Usage};
use crate::error::is_full;
use crate::reserve::Reserve;
use crate::size::{PAGE_SIZE, to_u64};

/// Files up to this length in bytes are compacted only on a full disk.
const MIN_COMPACTION_LEN: u64 = 4 << 20;

/// The minimum size of the reserve, and the step by which it changes.
const RESERVE_STEP: u64 = 256 << 10;

/// The reserve per byte that a delete has to write, because pages may be half empty.
const RESERVE_FACTOR: u64 = 2;

/// An upper bound for what a page with one record adds to its size.
const PAGE_HEADER_BYTES: u64 = 64;

/// By how many bytes the records may grow while the disk is full, so that the records of a restart
/// and the tombstones of unstored writes fit.
const GROWTH_ALLOWANCE: u64 = 4096;

/// By how many bytes a tombstone may exceed the write that it replaces.
const TOMBSTONE_ALLOWANCE: u64 = 64;

/// A database and its reserve. See the [module](self).
#[derive(Debug)]
pub(crate) struct Space {
    database: Database,
    reserve: Box<dyn Reserve>,
    reserved: u64,
    /// The size of the deferred changes. The next write includes them.
    deferred: u64,
    /// The smallest size of the records since the last commit that did not need the reserve.
    covered: u64,
    /// The largest size of the records since the last compaction.
    peak: u64,
    /// Whether there was no commit since the last compaction for a full disk.
    is_squeezed: bool,
}

/// A store works without a reserve, for example on a file system that cannot allocate one.
fn ignore_unless_full(result: Result<(), Error>) -> Result<(), Error> {
    result.or_else(|error| if is_full(&error) { Err(error) } else { Ok(()) })
}

fn needed_reserve(usage: Usage, deferred: u64) -> u64 {
    // A page is a power of two long. Any change may copy the largest, and so may compaction.
    let pages = usage.key_bytes + (usage.max_record + PAGE_HEADER_BYTES).next_power_of_two();
    // Deferred changes have to be stored, and then deleted.
    let pages = pages + 2 * deferred;
    (pages * RESERVE_FACTOR).next_multiple_of(RESERVE_STEP) + RESERVE_STEP
}

impl Space {
    pub(crate) fn new(database: Database, reserve: impl Reserve + 'static) -> Self {
        let bytes = database.usage().bytes;
        Self {
            database,
            reserve: Box::new(reserve),
            reserved: 0,
            deferred: 0,
            covered: bytes,
            peak: bytes,
            is_squeezed: false,
        }
    }

    /// Compacts a newly opened file that consists mostly of unused space, and takes the reserve.
    pub(crate) fn prepare(&mut self) -> Result<(), Error> {
        let compacted = self.database.compact(MIN_COMPACTION_LEN);
        self.refill();
        compacted
    }

    /// The value of a key in the tree.
    pub(crate) fn get(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let value = self.database.get(key);
        if !value.as_ref().is_err_and(is_full) {
            return value;
        }
        // Reopening after a failed write may need space.
        self.resize(0)?;
        let value = self.database.get(key);
        self.refill();
        value
    }

    /// By how many bytes changes to distinct keys would shrink the records.
    pub(crate) fn freed_by<'a>(
        &mut self,
        changes: impl Iterator<Item = Change<'a>>,
    ) -> Result<usize, Error> {
        let after = self.database.usage_after(changes)?.bytes;
        let freed = self.database.usage().bytes.saturating_sub(after);
        Ok(freed.try_into().unwrap_or(usize::MAX))
    }

    pub(crate) fn set_deferred(&mut self, bytes: usize) {
        self.deferred = to_u64(bytes);
    }

    /// Sizes the reserve for this many deferred bytes in total. Fails only if the disk is full.
    pub(crate) fn reserve_deferred(&mut self, bytes: usize) -> Result<(), Error> {
        self.reserve_for(self.database.usage(), to_u64(bytes))
    }

    /// Fails if the disk does not have this many bytes beside the reserve.
    pub(crate) fn check_free(&mut self, bytes: usize) -> Result<(), Error> {
        self.reserve_for(self.database.usage(), self.deferred)?;
        let reserved = self.reserved;
        ignore_unless_full(self.resize(reserved + to_u64(bytes)))?;
        ignore_unless_full(self.resize(reserved))
    }

    /// Applies changes to distinct keys atomically and durably.
    pub(crate) fn write<'a, I: Iterator<Item = Change<'a>>>(
        &mut self,
        changes: impl Fn() -> I,
    ) -> Result<(), Error> {
        let written = self.try_write(&changes);
        // The file may have enough unused space, in pages of the wrong size.
        if written.as_ref().is_err_and(is_full) && !self.is_squeezed && self.squeeze().is_ok() {
            return self.try_write(&changes);
        }
        written
    }

    fn try_write<'a, I: Iterator<Item = Change<'a>>>(
        &mut self,
        changes: &impl Fn() -> I,
    ) -> Result<(), Error> {
        let mut max_usage = self.database.usage();
        changes().for_each(|(key, value)| max_usage.replace(key, None, value));
        let reserved = self.reserve_for(max_usage, 0);
        let written = match reserved.and_then(|()| self.database.write(changes())) {
            Ok(()) => {
                self.covered = self.database.usage().bytes;
                Ok(())
            }
            Err(error) if is_full(&error) => self.borrow(changes, error),
            Err(error) => Err(error),
        };
        let bytes = self.database.usage().bytes;
        (self.covered, self.peak) = (self.covered.min(bytes), self.peak.max(bytes));
        if written.is_ok() {
            (self.is_squeezed, self.deferred) = (false, 0);
        }
        self.refill();
        written
    }

    /// Writes into the reserve, or fails with `full` if the changes would grow the store.
    fn borrow<'a, I: Iterator<Item = Change<'a>>>(
        &mut self,
        changes: impl Fn() -> I,
        full: Error,
    ) -> Result<(), Error> {
        // Released first, because reopening after a failed write may need space too.
        self.resize(0)?;
        let after = self.database.usage_after(changes())?.bytes;
        let removals = changes().filter(|(_, value)| value.is_none());
        let tombstones: u64 = removals.map(|_| TOMBSTONE_ALLOWANCE).sum();
        let max = (self.covered + GROWTH_ALLOWANCE).max(self.database.usage().bytes + tombstones);
        if after > max + self.deferred {
            return Err(full);
        }
        self.database.write(changes())
    }

    /// Compacts the file if it consists mostly of unused space, however short it is.
    #[cfg(test)]
    pub(crate) fn compact(&mut self) -> Result<(), Error> {
        self.database.compact(0)
    }

    /// Returns unused space to the file system, if the disk is full or the records have halved.
    /// Call it after a successful [`write`](Self::write).
    pub(crate) fn reclaim(&mut self) -> Result<(), Error> {
        let usage = self.database.usage();
        if self.reserve_for(usage, self.deferred).is_err() {
            self.squeeze()
        } else if usage.bytes < self.peak / 2 && self.database.len()? > MIN_COMPACTION_LEN {
            self.peak = usage.bytes;
            self.database.shrink(CompactionMode::Maximum)
        } else {
            Ok(())
        }
    }

    /// Compacts the file with the help of the reserve. It only moves pages towards the start,
    /// because packing them may grow the file first.
    pub(crate) fn squeeze(&mut self) -> Result<(), Error> {
        self.is_squeezed = true;
        self.resize(0)?;
        let compacted = self.database.shrink(CompactionMode::Balanced);
        self.refill();
        compacted
    }

    /// Fits the reserve to the records. On a full disk it takes what there is, before another program
    /// does, and the next write finds out.
    fn refill(&mut self) {
        let usage = self.database.usage();
        if self.reserve_for(usage, self.deferred).is_ok() {
            return;
        }
        let mut step = needed_reserve(usage, self.deferred).saturating_sub(self.reserved);
        while step >= PAGE_SIZE {
            step = step.div_ceil(2);
            let _ = self.resize((self.reserved + step) / PAGE_SIZE * PAGE_SIZE);
        }
    }

    /// Sizes the reserve so that all keys could be deleted. Fails only if the disk is full.
    fn reserve_for(&mut self, usage: Usage, deferred: u64) -> Result<(), Error> {
        let needed = needed_reserve(usage, deferred);
        ignore_unless_full(self.resize(self.reserved.clamp(needed, needed + RESERVE_STEP)))
    }

    fn resize(&mut self, len: u64) -> Result<(), Error> {
        if len != self.reserved {
            self.reserve.resize(self.reserved, len)?;
            self.reserved = len;
        }
        Ok(())
    }
}
