//! The read API for capabilities.

use super::machine::Node;
use super::view::{Member, Status};
use crate::base::capability::Capability;

impl Member<'_> {
    /// Whether the member's current incarnation advertises a capability.
    #[must_use]
    pub fn has_capability(&self, capability: Capability) -> bool {
        let record = self.node().members.table.get(self.id());
        record.is_some_and(|record| record.has_capability(capability))
    }
}

impl Node {
    /// The members to upgrade before all have a capability, in id order. Members that are down
    /// count, because they may return. Those that have left do not, nor do members without a map
    /// for a capability of the map. O(members).
    pub fn members_without(&self, capability: Capability) -> impl Iterator<Item = Member<'_>> {
        self.members().filter(move |member| {
            let record = self.members.table.get(member.id());
            member.status() != Status::Left && record.is_some_and(|it| it.lacks(capability))
        })
    }

    /// Stops advertising capabilities, so that peers treat this node like version 0.2.0. For tests;
    /// exempt from the compatibility promise.
    #[cfg(feature = "unstable")]
    #[doc(hidden)]
    pub fn withdraw_capabilities(&mut self) {
        use crate::model::member_log::attribute::CAPABILITIES;
        use crate::protocol::local::Standing;

        if matches!(self.local.standing(), Standing::Joining | Standing::Up) {
            self.effects
                .publish(&self.env, &mut self.members, CAPABILITIES, None);
        }
    }
}
