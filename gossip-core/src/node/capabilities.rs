//! The read API for capabilities.

use super::machine::Node;
use super::view::Member;
use crate::base::capability::Capability;
#[cfg(feature = "map")]
use crate::base::capability::accepts_steps;
#[cfg(feature = "map")]
use crate::model::member_log::attribute::CAPABILITIES;
use crate::model::membership::lacking::outdated_in;

impl Member<'_> {
    /// Whether the member's current incarnation advertises a capability.
    #[must_use]
    pub fn has_capability(&self, capability: Capability) -> bool {
        let record = self.node().members.table.get(self.id());
        record.is_some_and(|record| record.has_capability(capability))
    }

    /// Whether the member is known to run a release that answers the queries of the agent's tools
    /// by default: 0.6.0 or later. Only a member with the map reveals that.
    #[cfg(feature = "map")]
    #[must_use]
    pub fn supports_diagnostics(&self) -> bool {
        let record = self.node().members.table.get(self.id());
        let set = record.and_then(|record| record.log().get(CAPABILITIES));
        // Deltas in steps came with the same release.
        set.is_some_and(|set| Capability::QueryRefusals.is_in(set) && accepts_steps(set))
    }

    /// Whether the member needs an upgrade for a capability. A member without a map does not need
    /// the capabilities of the map.
    #[must_use]
    pub fn lacks(&self, capability: Capability) -> bool {
        let record = self.node().members.table.get(self.id());
        record.is_some_and(|record| record.lacks(capability))
    }
}

impl Node {
    /// The members to upgrade before all have a capability, in id order. Members that are down
    /// count, because they may return. Those that have left count only for the capabilities of the
    /// map, and members without a map only for the others. O(members).
    pub fn members_without(&self, capability: Capability) -> impl Iterator<Item = Member<'_>> {
        self.members().filter(move |member| {
            let record = self.members.table.get(member.id());
            record.is_some_and(|record| outdated_in(record).contains(capability))
        })
    }

    /// Makes a new node advertise a build without the cargo features that provide these
    /// capabilities, and without compression. Without the map, it also ignores map traffic. For
    /// tests; exempt from the compatibility promise.
    #[cfg(feature = "unstable")]
    #[doc(hidden)]
    pub fn emulate_build_without(&mut self, omitted: &[Capability]) {
        use crate::model::member_log::attribute::{CAPABILITIES, STATUS};

        self.members.table.change_log(self.env.own_id, |log| {
            log.write(0, CAPABILITIES, Some(&Capability::set_without(omitted)));
            // Capabilities precede the status (rule U1).
            let status = log.get(STATUS).map(<[u8]>::to_vec);
            log.write(0, STATUS, status.as_deref());
        });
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
