//! The invariant that, in a healed network, replicas with equal hashes read the same.

use std::collections::BTreeMap;

use crate::sim::{Finding, HostId, World};

/// The intervals for which a difference may last. A replica that holds a hiding tombstone takes a
/// few rounds to replace it, which changes the hash.
const GRACE_INTERVALS: u32 = 12;

/// Counts for how many consecutive intervals each replica has differed from another.
#[derive(Debug, Default)]
pub(super) struct EqualReads(BTreeMap<HostId, u32>);

impl EqualReads {
    /// To be called once per interval. Returns the differences that have outlasted the grace time.
    pub(super) fn check(&mut self, world: &World) -> Vec<Finding> {
        let mut found = world.check_equal_reads();
        let lasted = |host| self.0.get(&host).map_or(1, |intervals| intervals + 1);
        self.0 = found
            .iter()
            .map(|one| (one.host, lasted(one.host)))
            .collect();
        found.retain(|one| self.0.get(&one.host) > Some(&GRACE_INTERVALS));
        found
    }

    /// Whether a difference is still within the grace time.
    pub(super) fn is_pending(&self) -> bool {
        !self.0.is_empty()
    }
}
