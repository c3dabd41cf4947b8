//! How many members lack each capability, so that a cluster-wide check is O(1).

use super::member::{MemberState, Record};
use crate::base::capability::{Capability, CapabilitySet};
use crate::model::member_log::attribute::AWAITED_MEMBER;

/// For each capability, the number of members that lack it, or await a member that does.
#[derive(Debug)]
pub(super) struct Lacking([u32; Capability::ALL.len()]);

/// The capabilities that the cluster must not use because this member lacks them (rule U1a). One
/// that has left may only be rebooting.
pub(crate) fn outdated_in(record: &Record) -> CapabilitySet {
    match record.state() {
        MemberState::Live | MemberState::Down => record.lacking(),
        MemberState::Left => record.lacking().intersection(CapabilitySet::OF_MAP),
        MemberState::Removed => CapabilitySet::EMPTY,
    }
}

/// The entry by which a live member awaits an outdated one (rule U1c).
pub(crate) fn awaited_by(record: &Record) -> Option<&[u8]> {
    (record.log().get(AWAITED_MEMBER)).filter(|_| record.state() == MemberState::Live)
}

impl Lacking {
    pub(super) const fn new() -> Self {
        Self([0; Capability::ALL.len()])
    }

    /// The capabilities whose counts include a member.
    pub(super) fn of(record: &Record) -> CapabilitySet {
        match awaited_by(record) {
            // It counts as unknown: if it has died, the rest of its log never arrives.
            _ if !record.shows_capabilities() => CapabilitySet::EMPTY,
            Some(_) => outdated_in(record).union(CapabilitySet::OF_MAP),
            None => outdated_in(record),
        }
    }

    /// Records a change in what one member lacks.
    pub(super) fn update(&mut self, before: CapabilitySet, after: CapabilitySet) {
        if before == after {
            return;
        }
        for (count, capability) in self.0.iter_mut().zip(Capability::ALL) {
            *count = count
                .saturating_add(after.contains(*capability).into())
                .saturating_sub(before.contains(*capability).into());
        }
    }

    /// The count of one capability.
    pub(super) fn count(&self, capability: Capability) -> u32 {
        let mut counts = self.0.iter().zip(Capability::ALL);
        counts
            .find(|(_, counted)| **counted == capability)
            .map_or(0, |(count, _)| *count)
    }
}
