//! The checks that precede every command that needs a capability.

use crate::api::command::CommandError;
use crate::base::capability::{Capability, MemberName};
#[cfg(feature = "broadcast-channel")]
use crate::context::Members;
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

/// Whether this node has learned its cluster, and no member lacks a capability (rule U1a). O(1).
#[cfg(feature = "broadcast-channel")]
pub(crate) fn all_have(members: &Members, capability: Capability) -> bool {
    members.is_learned && !members.table.any_lacks(capability)
}

/// Like [`all_have`], but says why not. O(members) if it fails.
///
/// # Errors
/// [`CommandError::MissingCapability`] names a member that lacks it.
/// [`CommandError::ClusterUnknown`] means that there may be one.
#[cfg(feature = "broadcast-channel")]
pub(crate) fn require_all(members: &Members, capability: Capability) -> Result<(), CommandError> {
    if all_have(members, capability) {
        return Ok(());
    }
    require(capability, members.table.lacking(capability))?;
    Err(CommandError::ClusterUnknown { capability })
}

#[cfg(all(test, feature = "broadcast-channel"))]
mod tests {
    use siphasher::sip::SipHasher13;

    use super::*;
    use crate::model::member_log::table_hash::HashKey;
    use crate::model::membership::Table;
    use crate::protocol::testing::context;

    #[test]
    fn no_capability_is_assumed_before_the_cluster_is_known() {
        let mut members = context(|_| {}).members;
        members.table = Table::new(HashKey::of("test"), SipHasher13::new(), 0);
        for is_learned in [false, true] {
            members.is_learned = is_learned;
            assert_eq!(all_have(&members, Capability::BroadcastChannel), is_learned);
        }
    }
}
