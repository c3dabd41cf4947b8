//! The Unix group that may use the control socket.

use crate::base::failure::Failure;
use crate::platform::control;

/// Resolves a group name or number to a group id.
pub(crate) fn resolve(name: Option<&str>) -> Result<Option<u32>, Failure> {
    name.map(control::group_id)
        .transpose()
        .map_err(Failure::Usage)
}
