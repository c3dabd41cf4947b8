//! The control socket: a Unix socket, protected by its mode.

use std::env;
use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt, PermissionsExt, chown};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

use nix::unistd::Group;
use rustix::fs::Mode;
use rustix::process::{geteuid, umask};
use socket2::Socket;

use crate::platform::types::ControlStream;

#[derive(Debug)]
pub(crate) struct Listener(UnixListener);

impl Listener {
    /// Creates a socket for this user and `group`. Fails with `AddrInUse` if the path exists.
    pub(crate) fn bind(path: &Path, group: Option<u32>) -> io::Result<Self> {
        // The umask makes the socket private from the moment it exists. It spares the owner's
        // bits, because it also applies to the directories that other threads create.
        let before = umask(Mode::from_raw_mode(0o077));
        let listener = UnixListener::bind(path);
        umask(before);
        let listener = listener?;
        match group {
            Some(_) => share(path, group, 0o660).inspect_err(|_| drop(fs::remove_file(path)))?,
            // It is already private, and some file systems cannot change a socket's mode.
            None => drop(share(path, None, 0o600)),
        }
        Ok(Self(listener))
    }

    pub(crate) fn accept(&self) -> io::Result<Socket> {
        Ok(OwnedFd::from(self.0.accept()?.0).into())
    }

    /// The bearer token that the server must require, if the system does not check who connects.
    pub(crate) fn token(&self) -> Option<String> {
        None
    }
}

/// Fails with `ConnectionRefused` if the agent that created the socket has exited.
pub(crate) fn connect(path: &Path) -> io::Result<ControlStream> {
    let socket = OwnedFd::from(UnixStream::connect(path)?).into();
    Ok(ControlStream {
        socket,
        token: None,
    })
}

/// Resolves a group name or number.
pub(crate) fn group_id(name: &str) -> Result<u32, String> {
    let found = Group::from_name(name).ok().flatten();
    let number = found.map(|group| group.gid.as_raw());
    number.or_else(|| name.parse().ok()).ok_or_else(|| {
        format!("unknown group {name}: create it, or change group in the [control] section")
    })
}

/// Percent-encodes what the system reserves in a file name, apart from `/`.
pub(crate) fn escape_reserved(stem: String) -> String {
    stem
}

/// The default socket directories, in order of preference.
pub(crate) fn directories() -> Vec<PathBuf> {
    let runtime = env::var_os("XDG_RUNTIME_DIR").filter(|directory| !directory.is_empty());
    let runtime = runtime.map(|directory| Path::new(&directory).join("gossip"));
    let shared = Path::new("/tmp").join(format!("gossip-{}", geteuid().as_raw()));
    let mut directories = vec![PathBuf::from("/run/gossip")];
    directories.extend(runtime);
    directories.push(shared);
    directories
}

/// Sets a file's group, if one is given, and its mode.
fn share(path: &Path, group: Option<u32>, mode: u32) -> io::Result<()> {
    if group.is_some() {
        // Change the group first, so that the old group never gains access.
        chown(path, None, group)?;
    }
    fs::set_permissions(path, fs::Permissions::from_mode(mode))
}

/// Ensures that a directory exists and that only this user can write to it. `group` may read it.
pub(crate) fn prepare(directory: &Path, group: Option<u32>) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(directory) {
        Err(e) if e.kind() != ErrorKind::AlreadyExists => return Err(e),
        _ => {}
    }
    if !is_own(directory)? {
        return Err(io::Error::other("owned by another user"));
    }
    // An existing directory may have other permissions.
    share(
        directory,
        group,
        if group.is_some() { 0o750 } else { 0o700 },
    )
}

/// Whether the path is a directory owned by this user, and not a symlink.
fn is_own(directory: &Path) -> io::Result<bool> {
    let found = fs::symlink_metadata(directory)?;
    Ok(found.is_dir() && found.uid() == geteuid().as_raw())
}

pub(crate) fn is_socket(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket())
}

/// Whether a socket directory is safe to use. Any user could have created one in `/tmp`.
pub(crate) fn is_trusted(directory: &Path) -> bool {
    !directory.starts_with("/tmp") || is_own(directory).unwrap_or(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_is_private_and_symlinks_are_refused() {
        let directory = env::temp_dir().join(format!("gossip-own-{}", std::process::id()));
        let link = directory.with_extension("link");
        fs::create_dir(&directory).unwrap();
        fs::set_permissions(&directory, fs::Permissions::from_mode(0o777)).unwrap();
        std::os::unix::fs::symlink(&directory, &link).unwrap();
        let linked = prepare(&link, None);
        let made = prepare(&directory, None);
        let mode = fs::metadata(&directory).unwrap().mode();
        let own = fs::metadata(&directory).unwrap().gid();
        prepare(&directory, Some(own)).unwrap();
        let shared = fs::metadata(&directory).unwrap().mode();
        fs::remove_file(&link).unwrap();
        fs::remove_dir(&directory).unwrap();
        assert!(linked.is_err());
        assert!(made.is_ok());
        assert_eq!((mode & 0o777, shared & 0o777), (0o700, 0o750));
    }
}
