//! The check that precedes every command that needs a capability.

use crate::api::command::CommandError;
use crate::base::capability::{Capability, MemberName};
use crate::model::membership::Record;

/// Checks that all the members that a command concerns have a capability.
///
/// A member whose log has not arrived counts as lacking it, so the check cannot pass wrongly.
///
/// # Errors
/// [`CommandError::MissingCapability`] names the first member that lacks it.
pub(crate) fn require<'a>(
    capability: Capability,
    concerned: impl IntoIterator<Item = &'a Record>,
) -> Result<(), CommandError> {
    let mut lacking = concerned
        .into_iter()
        .filter(|record| !record.has_capability(capability));
    let Some(first) = lacking.next() else {
        return Ok(());
    };
    Err(CommandError::MissingCapability {
        capability,
        member: first.id(),
        name: MemberName::new(first.display_name().as_str()),
        others: lacking.count(),
    })
}
