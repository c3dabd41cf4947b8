//! File operations that survive a crash or a power loss.

use std::fs::{self, File};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{self, ErrorKind, Write};
use std::path::{self, Path, PathBuf};
use std::time::{Duration, Instant};

use crate::platform::{LostReader, files};

/// The longest file name, in bytes, on common file systems.
pub(crate) const MAX_FILE_NAME_BYTES: usize = 255;

/// Creates a directory that only its owner can access, and its ancestors, and makes their entries
/// durable. An existing directory keeps its mode.
pub(crate) fn create_private_dir(directory: &Path) -> io::Result<()> {
    directory.parent().map_or(Ok(()), fs::create_dir_all)?;
    files::create_private_dir(directory)?;
    // All of them, because an earlier process may have created some and died before syncing.
    let directory = fs::canonicalize(directory)?;
    directory.ancestors().try_for_each(sync_parent)
}

/// Atomically and durably creates or replaces a file. An existing file keeps its mode and owner.
/// A new one is private.
pub(crate) fn replace(path: &Path, contents: &[u8]) -> io::Result<()> {
    replace_if(path, contents, |_| Ok(()))
}

/// Like [`replace`], for a file that other users read. It fails with [`ErrorKind::Other`] instead
/// of locking one out. If that is only a possibility, it succeeds and returns that reader.
pub(crate) fn replace_shared(path: &Path, contents: &[u8]) -> io::Result<Option<LostReader>> {
    replace_if(path, contents, |draft| {
        match files::lost_reader(path, draft) {
            Some(lost) if lost.is_certain => {
                Err(io::Error::other(format!("{} would lose access", lost.name)))
            }
            possible => Ok(possible),
        }
    })
}

fn replace_if<T>(
    path: &Path,
    contents: &[u8],
    check: impl FnOnce(&Path) -> io::Result<T>,
) -> io::Result<T> {
    let draft = draft_of(path);
    // A killed agent may have left one behind.
    let _ = fs::remove_file(&draft);
    let mut file = files::create_like(&draft, path)?;
    let written = check(&draft).and_then(|checked| {
        file.write_all(contents)?;
        file.sync_all()?;
        Ok(checked)
    });
    drop(file);
    let renamed = written.and_then(|checked| fs::rename(&draft, path).map(|()| checked));
    let checked = renamed.inspect_err(|_| drop(fs::remove_file(&draft)))?;
    sync_parent(path)?;
    Ok(checked)
}

/// Durably creates a new file that only its owner can access.
pub(crate) fn create_private(path: &Path, contents: &[u8]) -> io::Result<()> {
    let mut file = files::create_private(path)?;
    let written = file.write_all(contents).and_then(|()| file.sync_all());
    drop(file);
    written.inspect_err(|_| drop(fs::remove_file(path)))?;
    sync_parent(path)
}

/// Durably removes a file that [`replace`] wrote. A missing file is not an error.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    let _ = fs::remove_file(draft_of(path));
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_parent(path)),
    }
}

/// Excludes other processes from replacing `path`, until the result is dropped. The lock is on the
/// directory, because [`replace`] swaps the file. It is `None` if the file system has no locks.
pub(crate) fn lock(path: &Path) -> io::Result<Option<File>> {
    /// The holder may be a stopped process, so the wait is bounded.
    const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
    const LOCK_RETRY_DELAY: Duration = Duration::from_millis(2);

    let Some(Ok(directory)) = path::absolute(path)?.parent().map(files::open_for_locking) else {
        return Ok(None);
    };
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match files::try_lock(&directory) {
            Ok(()) => return Ok(Some(directory)),
            Err(e) if e.kind() == ErrorKind::WouldBlock && Instant::now() < deadline => {
                std::thread::sleep(LOCK_RETRY_DELAY);
            }
            Err(e) if e.kind() == ErrorKind::WouldBlock => {
                return Err(io::Error::other("another process has locked its directory"));
            }
            Err(_) => return Ok(None),
        }
    }
}

/// The temporary file beside `path`. It is overwritten, so its suffix is one that no operator would
/// choose. A name that leaves no space for the suffix is shortened.
fn draft_of(path: &Path) -> PathBuf {
    const DRAFT_SUFFIX: &str = ".gossip-draft";
    let name = path.file_name().unwrap_or_default();
    if name.len() + DRAFT_SUFFIX.len() <= MAX_FILE_NAME_BYTES {
        let mut name = name.to_owned();
        name.push(DRAFT_SUFFIX);
        return path.with_file_name(name);
    }
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(name);
    path.with_file_name(format!(".{hash:016x}{DRAFT_SUFFIX}"))
}

/// Makes the directory entry of `path` durable, where the platform supports it.
fn sync_parent(path: &Path) -> io::Result<()> {
    let path = path::absolute(path)?;
    let Some(directory) = path.parent() else {
        return Ok(());
    };
    files::sync_dir(directory).or_else(|error| match error.kind() {
        // The directory is not readable, or its file system cannot sync directories.
        ErrorKind::PermissionDenied
        | ErrorKind::ReadOnlyFilesystem
        | ErrorKind::InvalidInput
        | ErrorKind::Unsupported => Ok(()),
        _ => Err(error),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacing_a_file_leaves_the_operators_files_beside_it() {
        let directory = tempfile::tempdir().unwrap();
        let next = directory.path().join("keys.new");
        fs::write(&next, "the next key").unwrap();
        replace(&directory.path().join("keys"), b"both keys").unwrap();
        assert_eq!(fs::read(next).unwrap(), b"the next key");
    }

    #[test]
    fn concurrent_edits_under_the_lock_lose_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keys");
        replace(&path, b"").unwrap();
        let append = || {
            for _ in 0..10 {
                let _lock = lock(&path).unwrap();
                let contents = fs::read_to_string(&path).unwrap() + "x";
                replace(&path, contents.as_bytes()).unwrap();
            }
        };
        std::thread::scope(|scope| [(); 3].map(|()| scope.spawn(append)).len());
        assert_eq!(fs::read(&path).unwrap().len(), 30);
    }

    #[cfg(unix)]
    #[test]
    fn a_replaced_file_keeps_its_mode_whatever_its_name_and_despite_a_stale_draft() {
        use std::os::unix::fs::{MetadataExt, PermissionsExt};
        for name in ["keys".to_owned(), "k".repeat(252), "k".repeat(255)] {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join(name);
            replace(&path, b"old").unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
            fs::write(draft_of(&path), "a draft").unwrap();
            replace(&path, b"new").unwrap();
            assert_eq!(fs::read(&path).unwrap(), b"new");
            assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o640);
            assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
        }
    }
}
