//! Checks who can access a file that holds secrets.

use std::path::Path;

use crate::platform::files::is_provided;
pub(crate) use crate::platform::{Others, files::others};

/// A warning if other users can access the file. `what` describes it, such as "the key file".
pub(crate) fn warning(what: &str, path: &Path) -> Option<String> {
    let access = match others(path) {
        Others::Read => "readable",
        Others::Write if path.is_file() => "writable",
        Others::Write | Others::Nothing => return None,
    };
    let remedy = remedy(path);
    Some(format!("{what} is {access} by other users: {remedy}"))
}

/// How to keep other users out of the file.
pub(crate) fn remedy(path: &Path) -> String {
    let shown = path.display();
    match is_provided(path) {
        true => format!(
            "give {shown} the agent's group and mode 0440 (for a Kubernetes Secret, set fsGroup and defaultMode)"
        ),
        false => format!("run `chmod 600 {shown}`"),
    }
}
