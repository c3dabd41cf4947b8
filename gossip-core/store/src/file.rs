//! The store as a file: its lock, its directory entry, and its errors.

use std::fs::{self, OpenOptions, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use gossip_core::{CloseError, StoreBatch};
use redb::backends::FileBackend;

use crate::backend::Shared;
use crate::commit_log::CommitLog;
use crate::database::Record;
use crate::error::OpenError;
use crate::journal::{self, Journaled};
use crate::loaded::{Inspection, Loaded};
use crate::reserve::ReserveFile;
use crate::space::Space;

/// A store file that is open for writing.
#[derive(Debug)]
pub(crate) struct File {
    path: PathBuf,
    id: FileId,
    store: Journaled,
    log: CommitLog,
    /// Declared last, so that the database is closed before the lock is released.
    _lock: Lock,
}

impl File {
    pub(crate) fn open(path: &Path) -> Result<(Self, Loaded), OpenError> {
        with_path(path, || {
            // If the directory is something else, opening the file gives the clearer error.
            if let Some(directory) = path.parent().filter(|directory| !directory.exists()) {
                fs::create_dir_all(directory)?;
            }
            let lock = Lock::acquire(path, Access::Write)?;
            // On every open, because the process that created the file or its directories may have
            // died before this.
            let real_path = fs::canonicalize(path)?;
            real_path.ancestors().try_for_each(sync_parent)?;
            let reserve = ReserveFile::beside(&real_path);
            let (store, records) = Journaled::load(lock.backend()?, reserve)?;
            let mut file = Self {
                path: path.to_owned(),
                id: FileId::of(&lock.0.metadata()?),
                store,
                log: CommitLog::new(path),
                _lock: lock,
            };
            file.compact(Space::prepare);
            Ok((file, records))
        })
    }

    /// Names the node in later log records.
    #[cfg(feature = "tracing")]
    pub(crate) fn identify(&mut self, node: Option<&gossip_core::logging::Logger>) {
        self.log.identify(node);
    }

    /// Commits a settled batch atomically and durably. It contains the batches up to `number`.
    pub(crate) fn write(&mut self, batch: &StoreBatch, number: u64) -> Result<(), redb::Error> {
        let written = self.run(|store| store.write(|| batch.iter()));
        self.log.on_commit(number, &written);
        written
    }

    /// Empties the journal and closes the file.
    pub(crate) fn close(mut self) -> Result<(), CloseError> {
        let closed = self.run(Journaled::close);
        // This comes last, because the file may be removed during the checkpoint.
        if self.is_removed().unwrap_or(false) {
            self.log.on_removed();
            return Err(CloseError::Removed);
        }
        closed.map_err(|error| {
            self.log.on_failed_closing(&error);
            CloseError::Checkpoint(error.to_string())
        })
    }

    /// Returns unused space to the file system, if that is due.
    pub(crate) fn reclaim(&mut self) {
        self.compact(Space::reclaim);
    }

    /// Compaction needs free space, and its failure must not stop the node. If the error persists,
    /// the next write reports it.
    fn compact(&mut self, how: fn(&mut Space) -> Result<(), redb::Error>) {
        if let Err(error) = how(self.store.space()) {
            self.log.on_failed_compaction(&error);
        }
    }

    /// Runs a write, and logs a disk error that it has overcome.
    fn run(
        &mut self,
        write: impl FnOnce(&mut Journaled) -> Result<(), redb::Error>,
    ) -> Result<(), redb::Error> {
        self.check_path()?;
        let result = write(&mut self.store);
        if let (Some(error), Ok(())) = (self.store.take_hidden_error(), &result) {
            self.log.on_hidden_error(&error);
        }
        result
    }

    /// Fails if the file was removed, replaced or emptied. The next start would not find further
    /// writes, and a new file would lack the earlier ones.
    fn check_path(&self) -> io::Result<()> {
        if self.is_removed()? {
            return Err(io::Error::new(
                ErrorKind::NotFound,
                "the store file was removed or replaced while in use: restart this node",
            ));
        }
        Ok(())
    }

    /// Whether the path no longer leads to the open file and its contents.
    fn is_removed(&self) -> io::Result<bool> {
        match fs::metadata(&self.path) {
            Ok(file) => Ok(file.len() == 0 || FileId::of(&file) != self.id),
            Err(error) => match error.kind() {
                ErrorKind::NotFound | ErrorKind::NotADirectory => Ok(true),
                _ => Err(error),
            },
        }
    }
}

/// Verifies a store and returns its contents, without writing to it.
pub(crate) fn inspect(
    path: &Path,
) -> Result<Inspection<impl Iterator<Item = Record> + use<>>, OpenError> {
    with_path(path, || {
        let lock = Lock::acquire(path, Access::Read)?;
        journal::inspect(lock.backend()?)
    })
}

/// Durably deletes a store that no writer has open.
pub(crate) fn remove(path: &Path) -> Result<(), OpenError> {
    with_path(path, || {
        let _lock = Lock::acquire(path, Access::Read)?;
        fs::remove_file(path)?;
        Ok(sync_parent(&std::path::absolute(path)?)?)
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Read,
    Write,
}

/// An open file with a whole-file lock: shared for reading, exclusive for writing.
///
/// This is the store's only lock, because redb does not lock the backend that it is given.
#[derive(Debug)]
struct Lock(fs::File);

impl Lock {
    fn acquire(path: &Path, access: Access) -> Result<Self, redb::Error> {
        // Opening a FIFO would block, and a device is not ours to write to.
        if fs::metadata(path).is_ok_and(|file| !file.is_file()) {
            return Err(io::Error::new(ErrorKind::InvalidInput, "not a regular file").into());
        }
        let writes = access == Access::Write;
        let mut options = OpenOptions::new();
        // Values are stored unencrypted.
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let file = options
            .read(true)
            .write(writes)
            .create(writes)
            .truncate(false)
            .open(path)?;
        let locked = match access {
            Access::Read => file.try_lock_shared(),
            Access::Write => file.try_lock(),
        };
        match locked {
            Ok(()) => Ok(Self(file)),
            Err(TryLockError::WouldBlock) => Err(redb::Error::DatabaseAlreadyOpen),
            Err(TryLockError::Error(error)) => Err(error.into()),
        }
    }

    fn backend(&self) -> io::Result<Shared> {
        let backend = FileBackend::new(self.0.try_clone()?);
        Ok(Shared::on_medium(backend, self.0.try_clone()?))
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough while a child process between fork and exec shares the descriptor.
        let _ = self.0.unlock();
    }
}

/// Makes the directory entry of an absolute path durable, where the platform supports it.
fn sync_parent(path: &Path) -> io::Result<()> {
    let Some(directory) = path.parent().filter(|_| cfg!(unix)) else {
        return Ok(());
    };
    let synced = fs::File::open(directory).and_then(|directory| directory.sync_all());
    synced.or_else(|error| match error.kind() {
        // The directory is not readable, or its file system cannot sync directories.
        ErrorKind::PermissionDenied
        | ErrorKind::InvalidInput
        | ErrorKind::Unsupported
        | ErrorKind::ReadOnlyFilesystem => Ok(()),
        _ => Err(error),
    })
}

/// The device and inode number of a file, on platforms that have them.
#[derive(Debug, PartialEq, Eq)]
struct FileId(Option<(u64, u64)>);

impl FileId {
    #[cfg(unix)]
    fn of(file: &fs::Metadata) -> Self {
        use std::os::unix::fs::MetadataExt;
        Self(Some((file.dev(), file.ino())))
    }

    #[cfg(not(unix))]
    fn of(_: &fs::Metadata) -> Self {
        Self(None)
    }
}

/// Runs an operation on a store file, and classifies its error.
fn with_path<T>(
    path: &Path,
    operation: impl FnOnce() -> Result<T, redb::Error>,
) -> Result<T, OpenError> {
    // redb reports a foreign or truncated file as an I/O error of one of these kinds.
    let is_damage = |kind| matches!(kind, ErrorKind::InvalidData | ErrorKind::UnexpectedEof);
    let path = path.to_owned();
    operation().map_err(|error| match error {
        redb::Error::DatabaseAlreadyOpen => OpenError::Locked(path),
        redb::Error::Io(source) if !is_damage(source.kind()) => OpenError::System { path, source },
        error => OpenError::Damaged {
            path,
            why: error.to_string(),
        },
    })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_file_stays_locked_after_a_failed_write() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.redb");
        let (mut file, _) = File::open(&path).unwrap();
        // The first pass over the changes only sizes them.
        let passes = std::cell::Cell::new(0);
        let failing = || {
            let is_commit = passes.replace(1) == 1;
            std::iter::from_fn(move || is_commit.then(|| panic!("makes the write fail")))
        };
        file.store.space().write(failing).unwrap_err();
        let again = File::open(&path).unwrap_err();
        assert_matches!(again, OpenError::Locked(_), "{again}");
        file.write(&StoreBatch::default(), 1).unwrap();
    }

    #[cfg(unix)]
    #[test]
    fn an_inaccessible_file_is_not_reported_as_removed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.redb");
        let (file, _) = File::open(&path).unwrap();
        // A loop of links is an error that needs no broken disk.
        fs::rename(&path, folder.path().join("moved")).unwrap();
        std::os::unix::fs::symlink(&path, &path).unwrap();
        let expected = fs::metadata(&path).unwrap_err().raw_os_error();
        assert_eq!(file.check_path().unwrap_err().raw_os_error(), expected);
    }
}
