//! The part of a schedule that frees losing values and collects part of the tombstones.
//!
//! Freeing a loser changes no read, and no replica learns of it before it knows the winner. A
//! replica collects all deletes of an atomic batch or none.

use std::collections::BTreeSet;

use gossip_core::replica::{Map, Origin, Replaces};
use gossip_core::{Policy, Stamp};
use rand::RngExt;

use super::{Flaw, Replicas};

impl Replicas {
    /// Has a replica free its losers, or collect tombstones until it has shrunk by a few bytes.
    pub(super) fn reclaim_step(&mut self, at: usize) {
        let replica = &mut self.replicas[at];
        if self.rng.random_bool(0.6) {
            replica.supersede_losers(self.time, &mut self.truth);
        } else {
            let excess = self.rng.random_range(1..60);
            let bytes = replica.map.bytes().saturating_sub(excess);
            replica.relieve_to(self.time, bytes, &mut self.truth);
        }
    }

    /// Checks that after the faults, one replica can free the losers of all.
    pub(super) fn check_losers_are_freed(&mut self) -> Option<Flaw> {
        if !self.reclaims {
            return None;
        }
        let at = self.pick();
        while self.replicas[at].map.loser_bytes() > 0 {
            self.replicas[at].supersede_losers(self.time, &mut self.truth);
            self.replicas[at].finish_work(self.time, &mut self.truth);
        }
        if !self.settle() {
            return Some(Flaw::Restless);
        }
        self.correct_clocks();
        let mut maps = self.replicas.iter().map(|replica| &replica.map);
        maps.any(holds_loser).then_some(Flaw::Restless)
    }
}

/// Whether a replica holds a value without a TTL that no read returns.
fn holds_loser(map: &Map) -> bool {
    map.held().any(|(origin, write)| {
        let is_permanent = write.value.is_some() && write.lifetime.is_none();
        let is_read = (map.siblings(write.key).iter()).any(|reading| reading.writer == origin);
        write.policy == Policy::LastWriteWins && is_permanent && !is_read
    })
}

/// The deletes that a replica holds: the writer and stamp, which identify the batch, and the
/// version.
pub(super) fn deletes(map: &Map) -> BTreeSet<((Origin, Stamp), u64)> {
    map.held()
        .filter(|(_, write)| write.value.is_none() && write.lifetime.is_none())
        .filter(|(_, write)| write.replaces == Replaces::Own)
        .map(|(origin, write)| ((origin, write.stamp), write.version))
        .collect()
}

/// Whether a replica has collected some but not all deletes of a batch since it held `before`.
pub(super) fn has_split_batch(map: &Map, before: &BTreeSet<((Origin, Stamp), u64)>) -> bool {
    let after = deletes(map);
    let mut collected = before.difference(&after);
    collected.any(|(batch, _)| after.iter().any(|(other, _)| other == batch))
}
