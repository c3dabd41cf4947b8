//! A view of a file that leaves it unchanged.

use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use redb::{BackendError, StorageBackend};

use crate::backend::Shared;

/// A backend that reads from another one and keeps all writes in memory.
///
/// redb's read-only mode refuses a file that needs crash recovery. On an overlay, recovery runs as
/// usual and leaves the file untouched. It writes only a few pages, so a list of writes is enough.
#[derive(Debug)]
pub(crate) struct Overlay {
    base: Shared,
    changes: Mutex<Changes>,
}

#[derive(Debug)]
struct Changes {
    len: u64,
    /// The length of the part of the base that has never been truncated away.
    base_len: u64,
    /// Offsets and data, oldest first.
    writes: Vec<(u64, Vec<u8>)>,
}

impl Overlay {
    pub(crate) fn new(base: Shared) -> Result<Self, BackendError> {
        let len = base.len()?;
        let changes = Mutex::new(Changes {
            len,
            base_len: len,
            writes: Vec::new(),
        });
        Ok(Self { base, changes })
    }

    fn changes(&self) -> MutexGuard<'_, Changes> {
        self.changes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The number of bytes from `start` to `end`, or 0 if `end` comes first.
fn distance(start: u64, end: u64) -> usize {
    usize::try_from(end.saturating_sub(start)).unwrap_or(usize::MAX)
}

impl StorageBackend for Overlay {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.changes().len)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let changes = self.changes();
        if out.len() > distance(offset, changes.len) {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        let (stored, added) = out.split_at_mut(distance(offset, changes.base_len).min(out.len()));
        if !stored.is_empty() {
            self.base.read(offset, stored)?;
        }
        added.fill(0);
        for (start, data) in &changes.writes {
            let target = out.iter_mut().skip(distance(offset, *start));
            let source = data.iter().skip(distance(*start, offset));
            target.zip(source).for_each(|(to, from)| *to = *from);
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut changes = self.changes();
        changes.len = len;
        changes.base_len = changes.base_len.min(len);
        for (start, data) in &mut changes.writes {
            data.truncate(distance(*start, len));
        }
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut changes = self.changes();
        let len = u64::try_from(data.len()).map_err(io::Error::other)?;
        changes.len = changes.len.max(offset.saturating_add(len));
        changes.writes.push((offset, data.to_vec()));
        Ok(())
    }
}
