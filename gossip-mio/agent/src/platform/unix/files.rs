//! File permissions, locks and durability.

use std::fs::{DirBuilder, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

use rustix::fs::{Access, FlockOperation, access, flock};
use rustix::process::{getegid, geteuid};

use super::acl;
pub(crate) use super::readers::lost_reader;
use crate::platform::types::Others;

/// Creates a new file that only its owner can access.
pub(crate) fn create_private(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(0o600).open(path)
}

/// Creates a file with the mode and owner of `model`, or a private one if that does not exist.
pub(crate) fn create_like(path: &Path, model: &Path) -> io::Result<File> {
    let file = create_private(path)?;
    if let Ok(old) = model.metadata() {
        // Only root can give a file away, but any member of a group can select that group.
        let _ = fchown(&file, None, Some(old.gid()));
        let _ = fchown(&file, Some(old.uid()), None);
        acl::copy(model, &file)?;
        file.set_permissions(Permissions::from_mode(old.mode() & 0o777))?;
    }
    Ok(file)
}

/// Creates a directory that only its owner can access, unless it exists.
pub(crate) fn create_private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).recursive(true).create(path)
}

pub(crate) fn sync_dir(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Opens the file that stands for a directory in [`try_lock`].
pub(crate) fn open_for_locking(directory: &Path) -> io::Result<File> {
    File::open(directory)
}

/// Takes an exclusive lock until the file is closed, or fails with `WouldBlock`.
pub(crate) fn try_lock(file: &File) -> io::Result<()> {
    Ok(flock(file, FlockOperation::NonBlockingLockExclusive)?)
}

pub(crate) fn is_writable_dir(path: &Path) -> bool {
    path.is_dir() && access(path, Access::WRITE_OK).is_ok()
}

pub(crate) fn is_executable(path: &Path) -> bool {
    path.is_file() && access(path, Access::EXEC_OK).is_ok()
}

/// `Write` if the file is world-writable. `Read` if it is world-readable, or readable by a group
/// through which the agent does not get it.
pub(crate) fn others(path: &Path) -> Others {
    let mode = path.metadata().map_or(0, |file| file.permissions().mode());
    let is_for_agent = || is_provided(path) || is_in_group_volume(path) || is_credential(path);
    match mode {
        _ if mode & 0o002 != 0 => Others::Write,
        _ if mode & 0o004 != 0 => Others::Read,
        _ if mode & 0o040 != 0 && !is_for_agent() => Others::Read,
        _ => Others::Nothing,
    }
}

/// Whether `chmod 600` is no remedy for the file. It would lock the agent out of another user's
/// file, and a Kubernetes Secret, which has the link `..data` beside it, is read-only.
pub(crate) fn is_provided(path: &Path) -> bool {
    let user = geteuid();
    let is_foreign = path
        .metadata()
        .is_ok_and(|file| file.uid() != user.as_raw());
    (is_foreign && !user.is_root()) || path.with_file_name("..data").is_symlink()
}

/// Whether the file is in a setgid directory that is shared with the agent's own group. `fsGroup`
/// in Kubernetes makes a volume such a directory, and may open its files to the group at any start.
fn is_in_group_volume(path: &Path) -> bool {
    let (Ok(file), Ok(directory)) = (path.metadata(), path.with_file_name(".").metadata()) else {
        return false;
    };
    let group = getegid().as_raw();
    file.is_file()
        && file.gid() == group
        && directory.gid() == group
        && directory.mode() & 0o2000 != 0
}

/// Whether systemd provides the file. It grants the service's user access with an ACL, whose mask
/// appears as the group bits of the mode. Outside the service, the variable is not set.
fn is_credential(path: &Path) -> bool {
    let directory = std::env::var_os("CREDENTIALS_DIRECTORY").filter(|name| !name.is_empty());
    path.starts_with("/run/credentials") || directory.is_some_and(|name| path.starts_with(name))
}
