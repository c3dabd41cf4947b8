//! The Unix group that may use the control socket.

use nix::unistd::Group;

use crate::base::failure::Failure;

/// Resolves a group name or number to a group id.
pub(crate) fn resolve(name: Option<&str>) -> Result<Option<u32>, Failure> {
    let Some(name) = name else {
        return Ok(None);
    };
    let found = Group::from_name(name).ok().flatten();
    let number = found.map(|group| group.gid.as_raw());
    let number = number.or_else(|| name.parse().ok());
    number.map(Some).ok_or_else(|| {
        let sentence =
            format!("unknown group {name}: create it, or change group in the [control] section");
        Failure::Usage(sentence)
    })
}
