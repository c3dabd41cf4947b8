//! Garbage collection of tombstones and of values that have lost a conflict.
//!
//! Replicas collect tombstones independently, without changing their hash. A tombstone must
//! therefore not remain the only thing that hides a concurrent value: a replica that collected it
//! before the value arrived would read the value. Such a tombstone is *superseded*: a replica
//! writes another one that covers the value. That is an ordinary write, so it reaches every
//! replica. A covering tombstone also frees the values that have lost to a concurrent value.
//!
//! The deletes of an atomic batch are collected together, and superseded together. A concurrent
//! batch that arrives later then loses on all of their keys or on none.

use alloc::vec::Vec;
use core::time::Duration;

use smallvec::SmallVec;

use super::tombstones::{Deletes, Kind};
use crate::base::key_value::Policy;
use crate::base::origin::Origin;
use crate::base::time::millis;
use crate::model::replica::local::put::Put;
use crate::model::replica::map::Map;
use crate::model::replica::storage::slab::{Held, WriteSlot};
use crate::model::replica::write::{Replaces, Write};

type Slots = SmallVec<WriteSlot, 4>;

/// The last-write-wins writes of one key.
struct Contest {
    winner: WriteSlot,
    /// Whether the winner is a tombstone or has expired.
    is_dead: bool,
    /// The other writes that have a value.
    losers: Slots,
}

impl Contest {
    /// The winner, if collecting it would expose a value.
    fn hider(&self) -> Option<WriteSlot> {
        (self.is_dead && !self.losers.is_empty()).then_some(self.winner)
    }
}

impl Map {
    /// Collects tombstones that are older than `grace`. Returns whether work is left.
    pub fn collect(&mut self, grace: Duration) -> bool {
        let mut kinds = Kind::ALL.into_iter();
        kinds.any(|kind| self.collect_kind(kind, grace))
    }

    /// Collects the erased values that expired more than `grace` ago (rule M14b). Returns whether
    /// work is left.
    pub(crate) fn collect_expired(&mut self, grace: Duration) -> bool {
        self.collect_kind(Kind::Expiry, grace)
    }

    fn collect_kind(&mut self, kind: Kind, grace: Duration) -> bool {
        let Some(due) = self.wall.as_millis().checked_sub(millis(grace)) else {
            return false;
        };
        let batches = (self.garbage.tombstones()).due_batches(kind, due, self.writes_per_step());
        self.retire_all(batches) > 0 && self.garbage.tombstones().has_due(kind, due)
    }

    /// Collects the tombstones of shared keys beyond `max`. Returns whether work is left.
    pub(crate) fn collect_excess(&mut self, max: usize) -> bool {
        let excess = self.garbage.tombstones().len().saturating_sub(max);
        if excess == 0 {
            return false;
        }
        let count = excess.min(self.writes_per_step());
        let batches = self.excess_batches(count);
        self.retire_all(batches) > 0 && self.garbage.tombstones().len() > max
    }

    fn excess_batches(&self, max: usize) -> Vec<Deletes> {
        let is_kept = |slot| self.is_needed_young_reminder(slot);
        self.garbage.tombstones().excess_batches(max, is_kept)
    }

    /// Returns how many tombstones it has handled.
    fn retire_all(&mut self, batches: Vec<Deletes>) -> usize {
        batches.into_iter().map(|batch| self.retire(batch)).sum()
    }

    /// Collects tombstones early, until the map has at most `bytes`, or its tombstones
    /// at most `kept` bytes. Returns how many it has handled, including those for which it first
    /// had to delete a concurrent value.
    pub fn relieve(&mut self, bytes: usize, kept: usize) -> usize {
        let mut retired = 0_usize;
        for batch in self.excess_batches(self.writes_per_step()) {
            if self.bytes() <= bytes || self.dead_bytes() <= kept {
                break;
            }
            retired = retired.saturating_add(self.retire(batch));
        }
        retired
    }

    /// Collects the tombstones of an atomic batch, or a single one. If any of them wins over a
    /// concurrent value, deletes those values instead, so that they cannot reappear. Returns the
    /// number of tombstones that it has handled.
    fn retire(&mut self, batch: Deletes) -> usize {
        let slots: Slots = self.garbage.tombstones().slots(batch).collect();
        let hiders = self.hiders_among(&slots);
        if !hiders.is_empty() {
            return self.supersede_together(&hiders);
        }
        for &slot in &slots {
            if !self.renew_receipts(slot) {
                return 0;
            }
        }
        for &slot in &slots {
            self.drop_collected(slot);
            self.garbage.count_collected();
        }
        slots.len()
    }

    /// Whether a tombstone or an expired value may be hiding a concurrent value.
    #[must_use]
    pub(crate) fn has_hidden_values(&self) -> bool {
        self.garbage.has_hiders()
    }

    /// The total size of the unexpired values that have lost to a concurrent write.
    #[must_use]
    pub const fn loser_bytes(&self) -> usize {
        self.garbage.loser_bytes()
    }

    /// Deletes the values that have lost to a concurrent tombstone or expired value, so that they
    /// cannot reappear when the winner is collected. Does nothing while this replica's own log [is
    /// outdated](Self::is_outdated).
    pub fn supersede_hiders(&mut self) {
        let mut left = self.writes_per_step();
        while left > 0
            && !self.is_outdated()
            && let Some(slot) = self.garbage.pop_hider()
        {
            left = left.saturating_sub(self.supersede_batch_of(slot).max(1));
        }
    }

    /// Frees one step's worth of the values that have lost to a concurrent write (rule M15a). Reads
    /// do not change. Does nothing while this replica's own log [is outdated](Self::is_outdated).
    pub fn supersede_losers(&mut self) {
        let mut left = self.writes_per_step();
        while left > 0
            && !self.is_outdated()
            && let Some(slot) = self.garbage.pop_loser()
        {
            let mut handled = 1;
            match self.contest_of(slot) {
                Some(contest) if contest.is_dead => {
                    handled = self.supersede_batch_of(contest.winner).max(1);
                }
                Some(contest) => {
                    self.supersede(contest.winner);
                }
                None => {}
            }
            left = left.saturating_sub(handled);
        }
    }

    /// Updates the hiders and losers of the key of the write in `slot`. Call this after the key's
    /// writes have changed.
    pub(in crate::model::replica) fn record_hider(&mut self, slot: WriteSlot) {
        let Some(contest) = self.contest_of(slot) else {
            return;
        };
        self.garbage.remove_loser(slot);
        self.garbage.remove_loser(contest.winner);
        self.record_contest(&contest);
    }

    /// Like [`record_hider`](Self::record_hider), for the writes that a key will have after the
    /// running merge commits. `first` heads their list.
    pub(in crate::model::replica) fn record_next_hider(&mut self, first: WriteSlot) {
        if let Some(contest) = self.contest_among(|| self.writes.next_siblings(first)) {
            self.record_contest(&contest);
        }
    }

    fn record_contest(&mut self, contest: &Contest) {
        if let Some(hider) = contest.hider() {
            self.garbage.add_hider(hider);
        }
        for &slot in &contest.losers {
            if let Some(held) = self.writes.get(slot)
                && !self.is_dead(&held.write())
            {
                self.garbage.add_loser(slot, held.bytes.len());
            }
        }
    }

    /// Those of the writes in `slots` that are tombstones or have expired, and win over a value.
    fn hiders_among(&self, slots: &[WriteSlot]) -> Slots {
        let hider_of = |slot| self.contest_of(slot)?.hider();
        let slots = slots.iter().copied();
        slots
            .filter(|slot| hider_of(*slot) == Some(*slot))
            .collect()
    }

    /// The contest for the key of the write in `slot`.
    fn contest_of(&self, slot: WriteSlot) -> Option<Contest> {
        let first = self.first_of(self.writes.get(slot)?.key())?;
        self.contest_among(|| self.writes.siblings(first))
    }

    /// The contest among a key's concurrent writes. `None` if none is last-write-wins.
    fn contest_among<'a, I>(&self, siblings: impl Fn() -> I) -> Option<Contest>
    where
        I: Iterator<Item = (WriteSlot, &'a Held)>,
    {
        let candidates = || {
            let writes = siblings().map(|(slot, held)| (slot, self.origin_of(held), held.write()));
            writes.filter(|(.., write)| write.policy == Policy::LastWriteWins)
        };
        let (winner, _, write) = candidates().max_by_key(|(_, by, write)| (write.stamp, *by))?;
        let losers = candidates().filter(|(slot, _, it)| *slot != winner && it.value.is_some());
        Some(Contest {
            winner,
            is_dead: self.is_dead(&write),
            losers: losers.map(|(slot, ..)| slot).collect(),
        })
    }

    /// Supersedes the write in `slot` and the other deletes of its atomic batch, as far as they
    /// hide values. Returns the number of writes that it has examined.
    fn supersede_batch_of(&mut self, slot: WriteSlot) -> usize {
        if self.hiders_among(&[slot]).is_empty() {
            return 1;
        }
        let tombstones = self.garbage.tombstones();
        let slots = match (self.writes.get(slot)).and_then(|held| tombstones.batch_of(slot, held)) {
            Some(batch) => tombstones.slots(batch).collect(),
            None => Slots::inline([slot]),
        };
        self.supersede_together(&self.hiders_among(&slots));
        slots.len()
    }

    /// Supersedes hiders in one step, so that every replica applies all of the new tombstones or
    /// none. Returns their number.
    fn supersede_together(&mut self, hiders: &[WriteSlot]) -> usize {
        let mut written = 0_usize;
        for &slot in hiders {
            if self.supersede(slot) {
                written = written.saturating_add(1);
            }
        }
        written
    }

    /// Deletes the values that have lost to the write in `slot`, by writing a new tombstone.
    /// Returns whether it has written one.
    ///
    /// The new tombstone removes only those losers. It leaves the winner, which may be a value that
    /// expired by a wrong clock. It is stamped before all of the losers, so it wins over no write
    /// that they would lose to.
    fn supersede(&mut self, slot: WriteSlot) -> bool {
        let Some(held) = self.writes.get(slot).filter(|_| !self.is_outdated()) else {
            return false;
        };
        let (key, hider) = (held.key().to_vec(), (self.origin_of(held), held.version));
        let Ok(key_pos) = self.writes.find(&key) else {
            return false;
        };
        let first = self.writes.first(key_pos);
        let is_loser = |origin: Origin, write: &Write<'_>| {
            let competes = write.policy == Policy::LastWriteWins && write.value.is_some();
            competes && (Some(origin), write.version) != hider
        };
        let losers = self
            .writes_of(first)
            .filter(|(origin, write)| is_loser(*origin, write));
        let losers: SmallVec<_, 4> = losers.collect();
        let Some(stamp) = losers.iter().map(|(_, it)| it.stamp.previous()).min() else {
            return false;
        };
        let mut dots = self.context_of(first, Replaces::Context, is_loser);
        // What a loser with a TTL has replaced can be the later write, and would pass for a loser.
        if losers.iter().any(|(_, it)| it.lifetime.is_some()) {
            dots.retain(|dot| losers.iter().any(|(origin, _)| *origin == dot.0));
        }
        drop(losers);
        // The grace period of the new tombstone starts now.
        let age = (self.wall.as_millis()).saturating_sub(stamp.time().as_millis());
        let put = Put {
            lifetime: Some(age),
            ..Put::delete(Policy::LastWriteWins)
        };
        let key_pos = (&*key, Ok(key_pos));
        self.append(stamp, key_pos, put, Replaces::Context, &dots, None);
        // Only a delta also carries the winner. A push could arrive before it, and would then delete
        // a key that has a value, or expose one delete of the winner's atomic batch.
        self.unpushed.withhold_last();
        self.garbage.remove_hider(slot);
        true
    }
}
