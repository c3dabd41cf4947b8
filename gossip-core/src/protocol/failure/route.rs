//! The route from this node to a member (rule D1a).

use crate::base::identity::NodeId;
use crate::model::membership::Table;

/// Whether this node can contact a member, and if not, which side prevents it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// Both are in one datacenter, or both may contact other datacenters. Silence is evidence.
    Direct,
    /// The member is behind the configured bridges of its datacenter. This node may send it a ping,
    /// but a firewall may drop that, so silence alone is no evidence.
    BehindRemoteGateway,
    /// This node is behind the configured bridges of its own datacenter. It sends the member
    /// nothing, and relies on their votes.
    BehindLocalGateway,
}

impl Route {
    pub(super) fn between(table: &Table, own: NodeId, member: NodeId) -> Self {
        if table.reaches(own, member) {
            Self::Direct
        } else if table.may_cross(own) {
            Self::BehindRemoteGateway
        } else {
            Self::BehindLocalGateway
        }
    }
}
