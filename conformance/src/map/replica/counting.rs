//! What a replica does with a counter.

use gossip_core::replica::{FoldRules, Increment, Origin, OwnLog, Put, Writer};
use gossip_core::{Key, Policy};

use super::Replica;
use crate::map::truth::{Dot, Ledger};

impl Replica {
    /// Adds to a counter. Returns the dot of the new subtotal, unless the increment is refused.
    pub(in crate::map) fn add(
        &mut self,
        time: u64,
        key: &Key,
        by: i64,
        truth: &mut Ledger,
    ) -> Option<Dot> {
        self.reopen_if(OwnLog::Sound, time, truth);
        let (stamp, increment) = (self.stamp(time), Increment { by, lifetime: None });
        let planned = self.map.plan_addition(stamp, key, increment).ok()?;
        let version = self.map.add(stamp, key, planned).ok()?;
        self.note(truth);
        Some((self.id(), version))
    }

    /// Deletes a counter, or puts a start value over it. Returns the dot of the last write.
    pub(in crate::map) fn replace_counter(
        &mut self,
        time: u64,
        key: &Key,
        start: Option<i64>,
        truth: &mut Ledger,
    ) -> Dot {
        self.reopen_if(OwnLog::Sound, time, truth);
        let (stamp, text) = (self.stamp(time), start.map(|it| it.to_string()));
        let put = Put {
            value: text.as_deref().map(str::as_bytes),
            ..Put::delete(Policy::Merge)
        };
        let version = self.map.put(stamp, key, put);
        self.note(truth);
        (self.id(), version)
    }

    /// Makes a whole pass that folds counters.
    pub(in crate::map) fn fold(
        &mut self,
        time: u64,
        rules: FoldRules,
        writer: impl FnMut(Origin) -> Writer,
        truth: &mut Ledger,
    ) {
        self.finish_work(time, truth);
        let stamp = self.stamp(time);
        let mut pass = self.map.begin_folding(stamp, rules, writer);
        while self.map.fold_counters(&mut pass) {}
        self.note(truth);
    }
}
