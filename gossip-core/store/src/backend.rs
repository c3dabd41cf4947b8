//! Storage backends that wrap another backend.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use redb::{BackendError, StorageBackend};

/// A backend that outlives the databases opened on it.
///
/// redb must be reopened after an I/O error. This type forwards neither `close` nor the lock
/// methods, so the file stays open and locked in between.
#[derive(Clone, Debug)]
pub(crate) struct Shared {
    inner: Arc<dyn StorageBackend>,
    is_frozen: Arc<AtomicBool>,
}

impl Shared {
    pub(crate) fn new(backend: impl StorageBackend) -> Self {
        Self {
            inner: Arc::new(backend),
            is_frozen: Arc::default(),
        }
    }

    /// Makes every further write fail, through all clones.
    pub(crate) fn freeze(&self) {
        self.is_frozen.store(true, Ordering::Relaxed);
    }

    fn writable(&self) -> io::Result<&dyn StorageBackend> {
        if self.is_frozen.load(Ordering::Relaxed) {
            return Err(io::Error::other("the store is closed"));
        }
        Ok(&*self.inner)
    }

    pub(crate) fn read_vec(&self, offset: u64, len: u64) -> Result<Vec<u8>, BackendError> {
        let mut bytes = vec![0; usize::try_from(len).map_err(io::Error::other)?];
        self.read(offset, &mut bytes)?;
        Ok(bytes)
    }
}

impl StorageBackend for Shared {
    fn len(&self) -> Result<u64, BackendError> {
        self.inner.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.inner.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.writable()?.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.writable()?.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.writable()?.write(offset, data)
    }
}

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
