//! A replica's garbage collection, and its entries in the ground truth.

use core::time::Duration;

use gossip_core::replica::{Map, OwnLog};

use super::Replica;
use crate::map::truth::Ledger;
use crate::map::{Flaw, reclaim};

impl Replica {
    /// Collects tombstones that are `grace` milliseconds old. Returns whether work is left.
    pub(in crate::map) fn collect(&mut self, time: u64, grace: u64, truth: &mut Ledger) -> bool {
        let mut has_work = false;
        self.retire(time, truth, |map| {
            has_work = map.collect(Duration::from_millis(grace));
        });
        has_work
    }

    /// Collects as many tombstones as possible before their grace period ends.
    pub(in crate::map) fn relieve(&mut self, time: u64, truth: &mut Ledger) {
        self.relieve_to(time, 0, truth);
    }

    /// Collects tombstones early, until the map has at most `bytes`.
    pub(in crate::map) fn relieve_to(&mut self, time: u64, bytes: usize, truth: &mut Ledger) {
        self.retire(time, truth, |map| {
            map.relieve(bytes, 0);
        });
    }

    /// Frees the values that have lost a conflict.
    pub(in crate::map) fn supersede_losers(&mut self, time: u64, truth: &mut Ledger) {
        self.reopen_if(OwnLog::Sound, time, truth);
        self.tick(time);
        let reads = format!("{:?}", self.view());
        self.retire(time, truth, Map::supersede_losers);
        if format!("{:?}", self.view()) != reads {
            truth.flaw = truth.flaw.or(Some(Flaw::Lost));
        }
    }

    /// Supersedes the tombstones and expired values that hide values.
    pub(in crate::map) fn supersede(&mut self, time: u64, truth: &mut Ledger) {
        self.retire(time, truth, Map::supersede_hiders);
    }

    /// Runs an operation that may supersede tombstones, and records what it replaces.
    fn retire(&mut self, time: u64, truth: &mut Ledger, operation: impl FnOnce(&mut Map)) {
        self.reopen_if(OwnLog::Sound, time, truth);
        let held = Ledger::of_all(&self.map);
        let before = self.map.frontier(self.id());
        self.tick(time);
        let deletes = reclaim::deletes(&self.map);
        operation(&mut self.map);
        if reclaim::has_split_batch(&self.map, &deletes) {
            truth.flaw = truth.flaw.or(Some(Flaw::Resurrected));
        }
        truth.superseded(&self.map, before, &held);
        self.note(truth);
    }
}
