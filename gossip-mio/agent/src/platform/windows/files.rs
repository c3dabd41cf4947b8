//! File permissions and locks.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::windows::fs::OpenOptionsExt;
use std::path::Path;

use windows_permissions::constants::SeObjectType::SE_FILE_OBJECT;
use windows_permissions::constants::{AccessRights, SecurityInformation};
use windows_permissions::utilities::current_process_sid;
use windows_permissions::wrappers::{GetSecurityInfo, SetSecurityInfo};
use windows_permissions::{LocalBox, SecurityDescriptor};

use crate::platform::types::{LostReader, Others};

pub(crate) fn create_private(path: &Path) -> io::Result<File> {
    // In SDDL: grant full access to this user only.
    let user = current_process_sid()?;
    let descriptor: LocalBox<SecurityDescriptor> = format!("D:P(A;;FA;;;{user})").parse()?;
    create_with(path, &descriptor)
}

pub(crate) fn create_like(path: &Path, model: &Path) -> io::Result<File> {
    match File::open(model).and_then(|model| permissions(&model)) {
        Ok(descriptor) => create_with(path, &descriptor),
        Err(_) => create_private(path),
    }
}

/// None, because [`create_like`] copies the whole ACL.
pub(crate) const fn lost_reader(_old: &Path, _new: &Path) -> Option<LostReader> {
    None
}

fn permissions(file: &File) -> io::Result<LocalBox<SecurityDescriptor>> {
    GetSecurityInfo(file, SE_FILE_OBJECT, SecurityInformation::Dacl)
}

/// Whether the file's ACL names only this user and the system's own account.
pub(super) fn is_private(file: &File) -> io::Result<bool> {
    const LOCAL_SYSTEM: &str = "S-1-5-18";
    let trusted = [current_process_sid()?.to_string(), LOCAL_SYSTEM.to_owned()];
    // Without an ACL, everybody has access.
    Ok(permissions(file)?.dacl().is_some_and(|acl| {
        let mut users = (0..acl.len()).map(|index| acl.get_ace(index)?.sid());
        users.all(|user| user.is_some_and(|user| trusted.contains(&user.to_string())))
    }))
}

fn create_with(path: &Path, descriptor: &SecurityDescriptor) -> io::Result<File> {
    let rights = AccessRights::GenericRead | AccessRights::GenericWrite | AccessRights::WriteDac;
    // Exclusive access prevents reads while the file still has its directory's ACL.
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .access_mode(rights.bits())
        .share_mode(0)
        .open(path)?;
    let parts = SecurityInformation::Dacl | SecurityInformation::ProtectedDacl;
    let acl = descriptor.dacl();
    if let Err(error) = SetSecurityInfo(&mut file, SE_FILE_OBJECT, parts, None, None, acl, None) {
        drop(file);
        let _ = fs::remove_file(path);
        return Err(error);
    }
    Ok(file)
}

/// The directory inherits its parent's ACL, which is private inside a user's profile.
pub(crate) fn create_private_dir(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)
}

pub(crate) fn sync_dir(_: &Path) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Windows cannot lock a directory itself.
pub(crate) fn open_for_locking(directory: &Path) -> io::Result<File> {
    let path = directory.join(".gossip-lock");
    OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)
}

pub(crate) fn try_lock(file: &File) -> io::Result<()> {
    Ok(file.try_lock()?)
}

// The remaining checks only give early warnings, and do not inspect ACLs.

pub(crate) fn is_writable_dir(path: &Path) -> bool {
    path.is_dir()
}

pub(crate) fn is_executable(path: &Path) -> bool {
    path.is_file()
}

pub(crate) fn others(_: &Path) -> Others {
    Others::Nothing
}

pub(crate) const fn is_provided(_: &Path) -> bool {
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_private_unless_its_model_is_public() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        let private = |file: io::Result<File>| is_private(&file.unwrap()).unwrap();
        assert!(private(create_private(&path("private"))));
        assert!(private(create_like(&path("a"), &path("private"))));
        let everyone: LocalBox<SecurityDescriptor> = "D:P(A;;FA;;;WD)".parse().unwrap();
        assert!(!private(create_with(&path("public"), &everyone)));
        assert!(!private(create_like(&path("b"), &path("public"))));
    }
}
