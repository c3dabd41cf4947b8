//! The errors of the store.

use std::io;
use std::path::PathBuf;

/// The reason why a store cannot be opened, read or removed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// Another process has the store open, or a node of this process that has not finished stopping.
    #[error("{} is open in another process, or in a node of this one: stop it and wait until it has exited, or use a different store", .0.display())]
    Locked(PathBuf),
    /// The file is corrupt, or is not a store.
    #[error("{} is not a sound store ({why}): restore a backup, or remove it so that the node fetches the map from its peers", path.display())]
    Damaged {
        /// The store file.
        path: PathBuf,
        /// A description of the damage.
        why: String,
    },
    /// An I/O operation failed.
    #[error("cannot access the store {}: {source}; {}", path.display(), remedy(source))]
    System {
        /// The store file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

/// Whether an operation has failed for lack of space.
pub(crate) fn is_full(error: &redb::Error) -> bool {
    let is_full = |kind| {
        matches!(
            kind,
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
        )
    };
    matches!(error, redb::Error::Io(error) if is_full(error.kind()))
}

/// What the operator can do about an I/O error.
fn remedy(error: &io::Error) -> &'static str {
    use io::ErrorKind as Kind;
    match error.kind() {
        Kind::StorageFull | Kind::QuotaExceeded => "free some disk space",
        Kind::FileTooLarge => "raise the file size limit",
        Kind::PermissionDenied => "check the permissions of the file and its directory",
        Kind::ReadOnlyFilesystem => "use a writable file system",
        Kind::NotFound | Kind::NotADirectory => "check the path, and that its directory exists",
        Kind::InvalidFilename => "use a shorter or simpler path",
        Kind::IsADirectory | Kind::InvalidInput => "move it away, or use a different path",
        _ => "check the disk and the system log",
    }
}

/// The reason why a batch is not known to be durable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotStored {
    /// The timeout elapsed, and the batch is still queued, or the store has closed without it.
    /// Holds the error if commits are failing.
    #[error("not on the disk yet{}", .0.as_ref().map(|why| format!(": {why}")).unwrap_or_default())]
    Late(Option<String>),
    /// The node has no store, or has stopped.
    #[error("the node has no store: start it with one, through `Builder::store` or `restore`")]
    NoStore,
}
