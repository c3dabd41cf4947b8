//! Checks who can access a file that holds secrets.

use std::path::Path;

/// The access that users other than the owner have to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Others {
    Nothing,
    Read,
    Write,
}

/// `Write` if the file is world-writable, `Read` if it is group- or world-readable.
#[cfg(unix)]
pub(crate) fn others(path: &Path) -> Others {
    use std::os::unix::fs::PermissionsExt;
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
#[cfg(unix)]
fn is_credential(path: &Path) -> bool {
    let directory = std::env::var_os("CREDENTIALS_DIRECTORY").filter(|name| !name.is_empty());
    path.starts_with("/run/credentials") || directory.is_some_and(|name| path.starts_with(name))
}

#[cfg(not(unix))]
pub(crate) fn others(_: &Path) -> Others {
    Others::Nothing
}

/// A warning if other users can access the file. `what` describes it, such as "the key file".
pub(crate) fn warning(what: &str, path: &Path) -> Option<String> {
    let access = match others(path) {
        Others::Read => "readable",
        Others::Write if path.is_file() => "writable",
        Others::Write | Others::Nothing => return None,
    };
    let path = path.display();
    Some(format!(
        "{what} is {access} by other users: run `chmod 600 {path}`"
    ))
}
