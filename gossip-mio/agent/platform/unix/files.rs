//! File permissions, locks and durability.

use std::fs::{DirBuilder, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

use rustix::fs::{Access, FlockOperation, access, flock};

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
        #[cfg(target_os = "linux")]
        copy_acl(model, &file)?;
        file.set_permissions(Permissions::from_mode(old.mode() & 0o777))?;
    }
    Ok(file)
}

#[cfg(target_os = "linux")]
fn copy_acl(from: &Path, to: &File) -> io::Result<()> {
    use rustix::fs::{XattrFlags, fsetxattr, getxattr};
    const ACL_ATTRIBUTE: &str = "system.posix_acl_access";
    const MAX_ACL_BYTES: usize = 64 << 10;

    let mut acl = vec![0_u8; MAX_ACL_BYTES];
    // The file has no ACL, or its file system supports none.
    let Ok(len) = getxattr(from, ACL_ATTRIBUTE, acl.as_mut_slice()) else {
        return Ok(());
    };
    acl.truncate(len);
    match fsetxattr(to, ACL_ATTRIBUTE, &acl, XattrFlags::empty()) {
        // The ACL names a user that this container does not map.
        Err(rustix::io::Errno::INVAL) => Ok(()),
        result => Ok(result?),
    }
}

/// Whether the owner or the group of `model`, other than root, could not read `file`.
pub(crate) fn loses_readers(file: &File, model: &Path) -> bool {
    let (Ok(new), Ok(old)) = (file.metadata(), model.metadata()) else {
        return false;
    };
    match old.mode() & 0o044 {
        0 => ![0, new.uid()].contains(&old.uid()),
        0o040 => ![0, new.gid()].contains(&old.gid()),
        _ => false,
    }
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

/// `Write` if the file is world-writable, `Read` if it is group- or world-readable.
pub(crate) fn others(path: &Path) -> Others {
    let mode = path.metadata().map_or(0, |file| file.permissions().mode());
    match mode {
        _ if mode & 0o002 != 0 => Others::Write,
        _ if mode & 0o004 != 0 => Others::Read,
        _ if mode & 0o040 != 0 && !is_credential(path) => Others::Read,
        _ => Others::Nothing,
    }
}

/// Whether systemd provides the file. It grants the service's user access with an ACL, whose mask
/// appears as the group bits of the mode. Outside the service, the variable is not set.
fn is_credential(path: &Path) -> bool {
    let directory = std::env::var_os("CREDENTIALS_DIRECTORY").filter(|name| !name.is_empty());
    path.starts_with("/run/credentials") || directory.is_some_and(|name| path.starts_with(name))
}
