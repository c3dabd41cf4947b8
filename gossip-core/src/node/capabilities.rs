//! The read API for capabilities.

use super::machine::Node;
use super::view::Member;
use crate::base::capability::Capability;

impl Member<'_> {
    /// Whether the member's current incarnation advertises a capability.
    #[must_use]
    pub fn has_capability(&self, capability: Capability) -> bool {
        let record = self.node().members.table.get(self.id());
        record.is_some_and(|record| record.has_capability(capability))
    }

    /// Whether the member is known to lack a capability. Until enough of its log has arrived, it
    /// neither has nor lacks one.
    #[must_use]
    pub fn lacks(&self, capability: Capability) -> bool {
        let record = self.node().members.table.get(self.id());
        let set = record.and_then(|record| record.advertised());
        set.is_some_and(|set| !capability.is_in(set))
    }
}

impl Node {
    /// The members that lack a capability, in id order. Members that are down count, because they
    /// may return. Those that have left do not. O(members).
    pub fn members_without(&self, capability: Capability) -> impl Iterator<Item = Member<'_>> {
        let lacking = self.members.table.lacking(capability);
        lacking.filter_map(|record| self.member(record.id()))
    }

    /// Makes a new node advertise a build without these capabilities, and without compression.
    /// Without the map, it also ignores map traffic. For tests; exempt from the compatibility
    /// promise.
    #[cfg(feature = "unstable")]
    #[doc(hidden)]
    pub fn emulate_build_without(&mut self, omitted: &[Capability]) {
        use crate::model::member_log::attribute::{CAPABILITIES, STATUS};

        let set = Capability::set_of(|it| !omitted.contains(&it));
        self.members.table.change_log(self.env.own_id, |log| {
            log.write(0, CAPABILITIES, Some(&set));
            // Capabilities precede the status (rule U1).
            let status = log.get(STATUS).map(<[u8]>::to_vec);
            log.write(0, STATUS, status.as_deref());
        });
    }
}
