//! How many members lack each capability, so that a cluster-wide check is O(1).

use super::member::{MemberState, Record};
use crate::base::capability::{Capability, CapabilitySet};

/// For each capability, the number of live or down members that lack it.
#[derive(Debug)]
pub(super) struct Lacking([u32; Capability::ALL.len()]);

impl Lacking {
    pub(super) const fn new() -> Self {
        Self([0; Capability::ALL.len()])
    }

    /// The capabilities whose counts include a member.
    pub(super) fn of(record: &Record) -> CapabilitySet {
        match record.state() {
            MemberState::Live | MemberState::Down => record.lacking(),
            MemberState::Left | MemberState::Removed => CapabilitySet::EMPTY,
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

    /// Whether any member lacks a capability.
    pub(super) fn any(&self, capability: Capability) -> bool {
        let mut counts = self.0.iter().zip(Capability::ALL);
        counts.any(|(count, counted)| *counted == capability && *count > 0)
    }
}
