//! How many members lack each capability, so that a cluster-wide check is O(1).

use super::member::{MemberState, Record};
use crate::base::capability::Capability;

/// A value for each of [`Capability::ALL`].
type PerCapability<T> = [T; Capability::ALL.len()];

/// For each capability, the number of members that are [known to lack it](is_lacking).
#[derive(Debug)]
pub(super) struct Lacking(PerCapability<u32>);

/// The advertised set of a member that counts under rule U1a. One with an incomplete log does not
/// count: if it has died, the rest never arrives.
fn counted_set(record: &Record) -> Option<&[u8]> {
    match record.state() {
        MemberState::Live | MemberState::Down => record.advertised(),
        MemberState::Left | MemberState::Removed => None,
    }
}

/// Whether a member is live or down, and its log shows that it lacks a capability.
pub(super) fn is_lacking(record: &Record, capability: Capability) -> bool {
    counted_set(record).is_some_and(|set| !capability.is_in(set))
}

impl Lacking {
    /// What a member that is not in the table lacks.
    pub(super) const NOTHING: PerCapability<bool> = [false; Capability::ALL.len()];

    pub(super) const fn new() -> Self {
        Self([0; Capability::ALL.len()])
    }

    /// The counts that include a member.
    pub(super) fn of(record: &Record) -> PerCapability<bool> {
        let mut lacked = Self::NOTHING;
        if let Some(set) = counted_set(record) {
            for (lacks, capability) in lacked.iter_mut().zip(Capability::ALL) {
                *lacks = !capability.is_in(set);
            }
        }
        lacked
    }

    /// Records a change in what one member lacks.
    pub(super) fn update(&mut self, before: PerCapability<bool>, after: PerCapability<bool>) {
        for ((count, before), after) in self.0.iter_mut().zip(before).zip(after) {
            *count = count
                .saturating_add(after.into())
                .saturating_sub(before.into());
        }
    }

    /// Whether any member lacks a capability.
    pub(super) fn any(&self, capability: Capability) -> bool {
        let mut counts = self.0.iter().zip(Capability::ALL);
        counts.any(|(count, counted)| *counted == capability && *count > 0)
    }
}
