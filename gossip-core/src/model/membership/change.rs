//! The description of a change to a member.

use super::member::MemberState;
use crate::base::identity::{Name, NodeId};
use crate::model::member_log::log::Log;
use alloc::vec::Vec;
use core::net::SocketAddr;

/// What an update of a member's log changed about the member, for the other components.
#[derive(Debug)]
pub(crate) struct MemberChange {
    pub(crate) id: NodeId,
    /// The previous log.
    pub(crate) old: Log,
    /// The member's previous state.
    pub(crate) was: MemberState,
    /// Whether the member was unknown before.
    pub(crate) is_new: bool,
    /// Whether the member's generation changed.
    pub(crate) restarted: bool,
    /// Whether the new log marks the member as removed.
    pub(crate) is_removed: bool,
    /// The member's name, if this delta removed it.
    pub(crate) removed_name: Option<Name>,
    /// The member's last address, if this delta removed it while it was down.
    pub(crate) address_when_removed: Option<SocketAddr>,
    /// The member's current failure votes against other members, encoded.
    pub(crate) votes: Vec<u8>,
}
