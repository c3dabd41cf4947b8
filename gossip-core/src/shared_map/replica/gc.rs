//! Garbage collection of tombstones.
//!
//! Replicas collect tombstones independently, and that does not change their hash. So a tombstone
//! must not stay the only reason why a concurrent value is unread: a replica that had collected it
//! before the value arrived would read the value. Such a tombstone is *superseded* by a new one
//! that covers the value. That is an ordinary write, so it reaches every replica.

use alloc::vec::Vec;
use core::time::Duration;

use super::slab::{Held, WriteSlot};
use super::write::{Replaces, Write};
use super::{Map, Origin, Put};
use crate::command::Policy;
use crate::time::millis;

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
    /// at most `kept` bytes. Returns how many it has collected or superseded.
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

    /// One step's worth of the tombstones that date from `due` or earlier.
    fn oldest_tombstones(&self, due: u64) -> Vec<(u64, WriteSlot)> {
        let oldest = self.tombstones.range(..=(due, WriteSlot::MAX));
        oldest.take(self.writes_per_step()).copied().collect()
    }

    /// Collects a tombstone, or supersedes it if it hides a value. Returns whether it did either.
    fn retire(&mut self, (at, slot): (u64, WriteSlot)) -> bool {
        // Superseding an earlier tombstone of the batch may have replaced this one.
        if !self.tombstones.contains(&(at, slot)) {
            return false;
        }
        if self.hider_beside(slot) == Some(slot) {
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

    /// Supersedes tombstones and expired values that hide concurrent values. Does nothing while the
    /// own log [is outdated](Self::is_outdated).
    pub fn supersede_hiders(&mut self) {
        for _ in 0..self.writes_per_step() {
            if self.is_outdated() {
                return;
            }
            let Some(slot) = self.hiders.pop_first() else {
                return;
            };
            if self.hider_beside(slot) == Some(slot) {
                self.supersede(slot);
            }
        }
    }

    /// Reviews the key of the write in `slot` after its siblings have changed.
    pub(super) fn note_if_hiding(&mut self, slot: WriteSlot) {
        self.hiders.extend(self.hider_beside(slot));
    }

    /// As [`note_if_hiding`](Self::note_if_hiding), for the writes from `first` on as they will be when
    /// the merge commits.
    pub(super) fn note_if_hiding_next(&mut self, first: WriteSlot) {
        let hider = self.hider_among(|| self.slab.next_siblings(first));
        self.hiders.extend(hider);
    }

    /// The hider among the write in `slot` and its siblings.
    fn hider_beside(&self, slot: WriteSlot) -> Option<WriteSlot> {
        let first = self.first_of(self.slab.get(slot)?.key())?;
        self.hider_among(|| self.slab.siblings(first))
    }

    /// The last-write-wins winner among siblings, if it is dead and a loser still has a value.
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

    /// Writes a tombstone that covers the values which the write in `slot` hides, and the key's
    /// last-write-wins tombstones. Returns whether it could.
    ///
    /// The new tombstone must delete no more than the hider did, so it takes the hider's stamp. It
    /// takes the stamp before if this replica's origin would win a tie that the hider's origin
    /// loses, or if the hider is an expired value. That value stays, since the clock may be wrong.
    fn supersede(&mut self, slot: WriteSlot) -> bool {
        let Some(held) = self.slab.get(slot).filter(|_| !self.is_outdated()) else {
            return false;
        };
        let (hider, hider_origin) = (held.write(), self.origin_of(held));
        let key = hider.key.to_vec();
        let mut stamp = hider.stamp;
        if hider_origin < Some(self.own) || hider.value.is_some() {
            stamp = stamp.previous();
        }
        let Ok(place) = self.key_index.find(&self.slab, &key) else {
            return false;
        };
        let first = self.key_index.first(place);
        let must_stay = |origin: Origin, write: &Write<'_>| {
            let is_hider = (Some(origin), write.version) == (hider_origin, hider.version);
            write.policy != Policy::LastWriteWins || is_hider && write.value.is_some()
        };
        let staying: Vec<(Origin, u64)> = self
            .writes_of(first)
            .filter(|(origin, write)| must_stay(*origin, write))
            .map(|(origin, write)| (origin, write.version))
            .collect();
        // A context covers an origin up to a version, so it cannot name a write without the earlier
        // ones of the same origin.
        let is_covered = |origin: Origin, write: &Write<'_>| {
            let mut staying = staying.iter();
            !staying.any(|(other, version)| *other == origin && *version <= write.version)
        };
        // A value replaces the earlier writes of its origin, so only a forged one is left out.
        let is_left_out = |(origin, write): (Origin, Write<'_>)| {
            write.value.is_some() && !must_stay(origin, &write) && !is_covered(origin, &write)
        };
        if self.writes_of(first).any(is_left_out) {
            return false;
        }
        let dots = self.context_of(first, Replaces::Context, is_covered);
        // The grace period of the new tombstone starts now.
        let age = (self.wall.as_millis()).saturating_sub(stamp.time().as_millis());
        let put = Put {
            lifetime: Some(age),
            ..Put::delete(Policy::LastWriteWins)
        };
        let place = (&*key, Ok(place));
        self.append(stamp, place, put, Replaces::Context, &dots, None);
        self.hiders.remove(&slot);
        true
    }
}
