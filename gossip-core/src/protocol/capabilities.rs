//! The checks that precede every command that needs a capability.

use crate::api::command::CommandError;
use crate::base::capability::{Capability, MemberName};
#[cfg(feature = "map")]
use crate::base::key_value::{Key, Value};
#[cfg(feature = "map")]
use crate::context::Env;
use crate::model::membership::Record;
#[cfg(any(feature = "map", feature = "broadcast-channel"))]
use crate::{
    base::{capability::CapabilitySet, codec, identity::NodeId},
    context::Members,
    model::membership::lacking::awaited_by,
};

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
        .filter(|record| record.lacks(capability));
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
#[cfg(any(feature = "map", feature = "broadcast-channel"))]
pub(crate) fn all_have(members: &Members, capability: Capability) -> bool {
    members.is_learned && !members.table.any_lacks(capability)
}

/// Like [`all_have`], but says why not. O(members) if it fails.
///
/// # Errors
/// [`CommandError::MissingCapability`] names a member to upgrade. [`CommandError::ClusterUnknown`]
/// means that there may be one.
#[cfg(any(feature = "map", feature = "broadcast-channel"))]
pub(crate) fn require_all(members: &Members, capability: Capability) -> Result<(), CommandError> {
    if all_have(members, capability) {
        return Ok(());
    }
    require(capability, members.table.outdated(capability))?;
    let of_map = CapabilitySet::OF_MAP.contains(capability);
    let mut awaited = members
        .table
        .iter()
        .filter(|_| of_map)
        .filter_map(awaited_by);
    Err(match awaited.find_map(codec::take::<(u64, u32, &str)>) {
        Some(((id, others, name), _)) => CommandError::MissingCapability {
            capability,
            member: NodeId::from_u64(id),
            name: MemberName::new(name),
            others: usize::try_from(others).unwrap_or(usize::MAX),
        },
        None => CommandError::ClusterUnknown { capability },
    })
}

/// Whether a map write exceeds the limits of version 0.2.0.
#[cfg(feature = "map")]
pub(crate) fn is_large_write(key: &Key, value: Option<&Value>) -> bool {
    key.is_long() || value.is_some_and(Value::is_large)
}

/// Checks a local map write against `max_key`, `max_value` and the capabilities of the members.
///
/// # Errors
/// [`CommandError::KeyTooLong`], [`CommandError::ValueTooLarge`], or those of [`require_all`].
#[cfg(feature = "map")]
pub(crate) fn check_map_write(
    env: &Env,
    members: &Members,
    key: &Key,
    value: Option<&Value>,
) -> Result<(), CommandError> {
    if !is_large_write(key, value) {
        return Ok(());
    }
    check_map_limits(env, key, value)?;
    require_all(members, Capability::LargeWrites)
}

/// Checks a local write against `max_key` and `max_value`.
///
/// # Errors
/// [`CommandError::KeyTooLong`] or [`CommandError::ValueTooLarge`].
#[cfg(feature = "map")]
pub(crate) fn check_map_limits(
    env: &Env,
    key: &Key,
    value: Option<&Value>,
) -> Result<(), CommandError> {
    let bytes = |limit| usize::try_from(limit).unwrap_or(usize::MAX);
    let (size, limit) = (key.as_str().len(), bytes(env.config.max_key));
    if size > limit {
        return Err(CommandError::KeyTooLong { size, limit });
    }
    let (size, limit) = (value.map_or(0, Value::len), bytes(env.config.max_value));
    if size > limit {
        return Err(CommandError::ValueTooLarge { size, limit });
    }
    Ok(())
}
