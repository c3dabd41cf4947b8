//! Garbage collection of tombstones.
//!
//! Replicas collect tombstones independently, without changing their hash. A tombstone must
//! therefore not remain the only thing that hides a concurrent value: a replica that collected it
//! before the value arrived would read the value. Such a tombstone is *superseded*: a replica
//! writes another one that covers the value. That is an ordinary write, so it reaches every
//! replica.

use alloc::vec::Vec;
use core::time::Duration;

use super::map::Map;
use super::put::Put;
use super::slab::{Held, WriteSlot};
use super::write::{Replaces, Write};
use crate::base::key_value::Policy;
use crate::base::origin::Origin;
use crate::base::time::millis;

impl Map {
    /// Collects tombstones that are older than `grace`. Returns whether work is left.
    pub fn collect(&mut self, grace: Duration) -> bool {
        let Some(due) = self.wall.as_millis().checked_sub(millis(grace)) else {
            return false;
        };
        let mut retired = 0_usize;
        for tombstone in self.oldest_tombstones(due) {
            retired = retired.saturating_add(self.retire(tombstone).into());
        }
        retired > 0 && self.tombstones.first().is_some_and(|(at, _)| *at <= due)
    }

    /// Collects the oldest tombstones early, until the map has at most `bytes`, or its tombstones
    /// at most `kept` bytes. Returns how many it has handled, including those for which it first
    /// had to delete a concurrent value.
    pub fn relieve(&mut self, bytes: usize, kept: usize) -> usize {
        let mut retired = 0_usize;
        for tombstone in self.oldest_tombstones(u64::MAX) {
            if self.bytes() <= bytes || self.dead_bytes() <= kept {
                break;
            }
            retired = retired.saturating_add(self.retire(tombstone).into());
        }
        retired
    }

    /// The oldest tombstones that date from `due` (Unix milliseconds) or earlier, as many as one
    /// step may collect.
    fn oldest_tombstones(&self, due: u64) -> Vec<(u64, WriteSlot)> {
        let oldest = self.tombstones.range(..=(due, WriteSlot::MAX));
        oldest.take(self.writes_per_step()).copied().collect()
    }

    /// Collects a tombstone or, if it wins over a concurrent value, deletes that value instead so
    /// that it cannot reappear. Returns whether it did either.
    fn retire(&mut self, (at, slot): (u64, WriteSlot)) -> bool {
        // Superseding an earlier tombstone of the batch may have replaced this one.
        if !self.tombstones.contains(&(at, slot)) {
            return false;
        }
        if self.find_hider(slot) == Some(slot) {
            return self.supersede(slot);
        }
        self.drop_collected(slot);
        self.collected = self.collected.saturating_add(1);
        true
    }

    /// Whether a tombstone or an expired value may be hiding a concurrent value.
    #[must_use]
    pub fn has_hidden_values(&self) -> bool {
        !self.hiders.is_empty()
    }

    /// Deletes the values that have lost to a concurrent tombstone or expired value, so that they
    /// cannot reappear when the winner is collected. Does nothing while this replica's own log [is
    /// outdated](Self::is_outdated).
    pub fn supersede_hiders(&mut self) {
        for _ in 0..self.writes_per_step() {
            if self.is_outdated() {
                return;
            }
            let Some(slot) = self.hiders.pop_first() else {
                return;
            };
            if self.find_hider(slot) == Some(slot) {
                self.supersede(slot);
            }
        }
    }

    /// Adds to `hiders` the tombstone or expired value, if any, that wins over a concurrent value
    /// of the key of the write in `slot`. Call this after the key's writes have changed.
    pub(super) fn record_hider(&mut self, slot: WriteSlot) {
        self.hiders.extend(self.find_hider(slot));
    }

    /// Like [`record_hider`](Self::record_hider), for the writes that a key will have after the
    /// running merge commits. `first` heads their list.
    pub(super) fn record_next_hider(&mut self, first: WriteSlot) {
        let hider = self.hider_among(|| self.slab.next_siblings(first));
        self.hiders.extend(hider);
    }

    /// The tombstone or expired value, if any, that wins over a concurrent value of the key of the
    /// write in `slot`.
    fn find_hider(&self, slot: WriteSlot) -> Option<WriteSlot> {
        let first = self.first_of(self.slab.get(slot)?.key())?;
        self.hider_among(|| self.slab.siblings(first))
    }

    /// The last-write-wins winner among a key's concurrent writes, if it is a tombstone or has
    /// expired while a loser still has a value.
    fn hider_among<'a, I>(&self, siblings: impl Fn() -> I) -> Option<WriteSlot>
    where
        I: Iterator<Item = (WriteSlot, &'a Held)>,
    {
        let candidates = || {
            let writes = siblings().map(|(slot, held)| (slot, self.origin_of(held), held.write()));
            writes.filter(|(.., write)| write.policy == Policy::LastWriteWins)
        };
        let (winner, _, write) = candidates().max_by_key(|(_, by, write)| (write.stamp, *by))?;
        let mut losers = candidates().filter(|(slot, ..)| *slot != winner);
        let hides = self.is_dead(&write) && losers.any(|(.., loser)| loser.value.is_some());
        hides.then_some(winner)
    }

    /// Deletes the values that have lost to the tombstone or expired value in `slot`, by writing a
    /// new tombstone. Returns whether it succeeded.
    ///
    /// The new tombstone removes only those losers. It leaves the winner, which may be a value that
    /// expired by a wrong clock. It is stamped before all of the losers, so it wins over no write
    /// that they would lose to.
    fn supersede(&mut self, slot: WriteSlot) -> bool {
        let Some(held) = self.slab.get(slot).filter(|_| !self.is_outdated()) else {
            return false;
        };
        let (key, hider) = (held.key().to_vec(), (self.origin_of(held), held.version));
        let Ok(key_pos) = self.key_index.find(&self.slab, &key) else {
            return false;
        };
        let first = self.key_index.first(key_pos);
        let is_loser = |origin: Origin, write: &Write<'_>| {
            let competes = write.policy == Policy::LastWriteWins && write.value.is_some();
            competes && (Some(origin), write.version) != hider
        };
        let losers = self
            .writes_of(first)
            .filter(|(origin, write)| is_loser(*origin, write));
        let Some(stamp) = losers.map(|(_, write)| write.stamp.previous()).min() else {
            return false;
        };
        let dots = self.context_of(first, Replaces::Context, is_loser);
        // The grace period of the new tombstone starts now.
        let age = (self.wall.as_millis()).saturating_sub(stamp.time().as_millis());
        let put = Put {
            lifetime: Some(age),
            ..Put::delete(Policy::LastWriteWins)
        };
        let key_pos = (&*key, Ok(key_pos));
        self.append(stamp, key_pos, put, Replaces::Context, &dots, None);
        self.hiders.remove(&slot);
        true
    }
}
