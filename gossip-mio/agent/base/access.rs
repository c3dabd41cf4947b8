//! Checks who can access a file that holds secrets.

use std::path::Path;

pub(crate) use crate::platform::{Others, files::others};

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
