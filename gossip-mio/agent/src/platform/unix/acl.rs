//! The access control lists of Linux. On other systems, a file counts as having none.

use std::fs::File;
use std::io;
use std::path::Path;

#[cfg(target_os = "linux")]
const ATTRIBUTE: &str = "system.posix_acl_access";

/// The ACL of a file, in the kernel's format. `None` if it has none.
#[cfg(target_os = "linux")]
pub(super) fn read(path: &Path) -> Option<Vec<u8>> {
    const MAX_ACL_BYTES: usize = 64 << 10;

    let mut acl = vec![0_u8; MAX_ACL_BYTES];
    let len = rustix::fs::getxattr(path, ATTRIBUTE, acl.as_mut_slice()).ok()?;
    acl.truncate(len);
    Some(acl)
}

/// Gives `to` the ACL of `from`, if that has one.
#[cfg(target_os = "linux")]
pub(super) fn copy(from: &Path, to: &File) -> io::Result<()> {
    use rustix::fs::{XattrFlags, fsetxattr};

    let Some(acl) = read(from) else {
        return Ok(());
    };
    match fsetxattr(to, ATTRIBUTE, &acl, XattrFlags::empty()) {
        // The ACL names a user that this container does not map.
        Err(rustix::io::Errno::INVAL) => Ok(()),
        result => Ok(result?),
    }
}

#[cfg(not(target_os = "linux"))]
pub(super) fn read(_: &Path) -> Option<Vec<u8>> {
    None
}

#[cfg(not(target_os = "linux"))]
pub(super) fn copy(_: &Path, _: &File) -> io::Result<()> {
    Ok(())
}
