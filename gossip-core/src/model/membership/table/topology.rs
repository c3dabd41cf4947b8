//! The table's views of datacenters, rings and bridges.

use super::Table;
use crate::base::identity::NodeId;
use crate::model::membership::datacenter::{DatacenterId, Datacenters};
use crate::model::membership::ring::IdRing;
use crate::model::membership::{Audience, Overlay};

impl Table {
    /// The members among which the peers for some traffic are chosen.
    pub(crate) fn overlay(&self, audience: Audience) -> Overlay<'_> {
        Overlay {
            table: self,
            datacenters: self.subsets.get(audience).unwrap_or(&self.datacenters),
        }
    }

    /// Whether a member has declared that it has no map. Reads no record in a cluster without such
    /// members.
    #[cfg(feature = "map")]
    pub(crate) fn is_without_map(&self, id: NodeId) -> bool {
        self.subsets.get(Audience::Map).is_some() && self.get(id).is_some_and(|it| !it.has_map())
    }

    /// Which members are in which datacenter.
    pub(crate) const fn datacenters(&self) -> &Datacenters {
        &self.datacenters
    }

    /// Whether any member's datacenter, or the set of members that bridge datacenters, has changed
    /// since the last call.
    pub(crate) fn take_regrouped(&mut self) -> bool {
        self.datacenters.take_regrouped()
    }

    /// The datacenter of a member.
    pub(crate) fn datacenter_of(&self, id: NodeId) -> DatacenterId {
        self.get(id)
            .map_or(DatacenterId::UNNAMED, |record| record.datacenter_id())
    }

    /// Whether two members are in the same datacenter.
    pub(crate) fn share_datacenter(&self, one: NodeId, other: NodeId) -> bool {
        self.datacenter_of(one) == self.datacenter_of(other)
    }

    /// Whether a member is live and is one of those that gossip with other datacenters.
    pub(crate) fn is_bridge(&self, id: NodeId) -> bool {
        self.overlay(Audience::All).is_bridge(id)
    }

    /// Whether a member may contact other datacenters.
    pub(crate) fn may_cross(&self, id: NodeId) -> bool {
        self.overlay(Audience::All).may_cross(id)
    }

    /// Whether `from` has a route to `to`: they share a datacenter, or both may cross datacenters
    /// (rule D1a). A configured bridge keeps its route while it is down.
    pub(crate) fn reaches(&self, from: NodeId, to: NodeId) -> bool {
        self.overlay(Audience::All).reaches(from, to)
    }

    /// The ring of a member's datacenter.
    pub(crate) fn local_ring(&self, id: NodeId) -> &IdRing {
        self.datacenters.ring(self.datacenter_of(id))
    }

    /// The number of live members in a known member's datacenter. Reads no record if there is one
    /// datacenter and all members are live.
    pub(crate) fn live_in_datacenter(&self, id: NodeId) -> usize {
        debug_assert!(self.get(id).is_some());
        if self.datacenters.len() == 1 && self.are_all_live() {
            return self.len();
        }
        self.local_ring(id).live().len()
    }
}
