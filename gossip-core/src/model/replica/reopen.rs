//! Reopening the own log under a later generation.
//!
//! The writes of a pruned or contested log move to the new log in [steps](super::work). Each moved
//! write is equivalent to the old one, so readers and stores may see any intermediate state. Peers
//! see none, because the replica serves no delta until the old log has left the version vector.

use alloc::vec::Vec;

use smallvec::SmallVec;

use super::budget::{Budget, SCAN_COST, write_cost};
use super::map::Map;
use super::own_log::{OwnLog, RetiringLog};
use super::put::Put;
use super::slab::{Held, WriteSlot};
use super::write::{CausalContext, DotList, Write};
use crate::base::hlc::Stamp;
use crate::base::identity::Generation;
use crate::base::origin::Origin;

impl Map {
    /// Opens a new own log under a later generation. Unless the old log is [`OwnLog::Sound`], its
    /// writes move to the new one and it leaves the version vector.
    pub fn reopen(&mut self, generation: Generation, log_state: OwnLog) {
        let old = self.own;
        if generation <= old.generation {
            return;
        }
        self.abort_merge();
        if log_state != OwnLog::Sound {
            // A busy replica accepts no input that could lead here, so this is normally a no-op.
            self.continue_retiring(&mut Budget::new(usize::MAX));
        }
        self.own = Origin { generation, ..old };
        self.drop_unpushed();
        let log = self.logs.slot(old).filter(|_| log_state != OwnLog::Sound);
        if self.owes_marker || log.is_some() {
            self.write_prune_marker();
        }
        if log.is_some() {
            self.retiring = Some(RetiringLog {
                origin: old,
                log_state,
                next: 0,
            });
            self.continue_retiring(&mut self.budget());
        }
    }

    /// Whether `origin` is this node's current generation, or an earlier one whose writes are being
    /// moved to the current log.
    pub(super) fn is_own(&self, origin: Origin) -> bool {
        origin == self.own || self.retiring.is_some_and(|old| old.origin == origin)
    }

    /// Continues to move the writes of this node's earlier log to the current one, and removes the
    /// earlier log after the last write.
    pub(super) fn continue_retiring(&mut self, budget: &mut Budget) {
        let Some(mut old) = self.retiring else { return };
        let is_first_step = old.next == 0;
        let mut found: Vec<(u64, Vec<u8>)> = Vec::new();
        while budget.has_remaining() && old.next < self.slab.end() {
            budget.spend(SCAN_COST);
            if let Some(held) = self.slab.get_visible(old.next)
                && self.origin_of(held) == Some(old.origin)
            {
                // One write is removed and one is inserted.
                budget.spend(write_cost(held.bytes.len()).saturating_mul(2));
                found.push((held.version, held.key().to_vec()));
            }
            old.next = old.next.saturating_add(1);
        }
        let is_done = old.next >= self.slab.end();
        found.sort_unstable();
        for (_, key) in found {
            self.move_retiring_key(&key);
        }
        self.retiring = (!is_done).then_some(old);
        if !is_done {
            return;
        }
        if !is_first_step {
            // A store may hold a state with the first marker and the old log. A replica that
            // restarts from it needs a marker that it does not know yet.
            self.write_prune_marker();
        }
        if old.log_state == OwnLog::Pruned {
            self.prune_log(old.origin);
        } else {
            self.remove_log(old.origin);
        }
    }

    /// Moves the writes of one key from this node's earlier log to the current one, oldest first. A
    /// local write of the key must come after them.
    pub(super) fn move_retiring_key(&mut self, key: &[u8]) {
        let Some(old) = self.retiring else { return };
        let Some(first) = self.first_of(key) else {
            return;
        };
        let mut writes: SmallVec<[(u64, WriteSlot); 2]> = (self.slab.siblings(first))
            .filter(|(_, held)| self.origin_of(held) == Some(old.origin))
            .map(|(slot, held)| (held.version, slot))
            .collect();
        writes.sort_unstable();
        for (version, slot) in writes {
            self.move_write((old.origin, version), slot, old.log_state);
        }
    }

    /// Moves a write to this replica's current log. `dot` is the writer and version that it had
    /// before.
    fn move_write(&mut self, dot: (Origin, u64), slot: WriteSlot, log_state: OwnLog) {
        let held = self.slab.get(slot);
        // A previously moved write may have replaced it, and its slot may have been reused.
        let is_there = |held: &&Held| held.version == dot.1 && self.origin_of(held) == Some(dot.0);
        let Some(held) = held.filter(is_there) else {
            return;
        };
        let bytes = held.bytes.clone();
        let Ok(write) = postcard::from_bytes::<Write<'_>>(&bytes) else {
            debug_assert!(false, "a held write was decoded before");
            return;
        };
        let mut dots: DotList = CausalContext(write.context).into_iter().collect();
        // In a contested log, the same dot may identify a different write elsewhere, so the context
        // must not include it.
        let moved = (log_state == OwnLog::Contested).then_some(slot);
        if moved.is_none() {
            dots.push(dot);
        }
        let put = Put {
            value: write.value,
            policy: write.policy,
            lifetime: write.lifetime,
        };
        let key_pos = self.key_index.find(&self.slab, write.key);
        self.append(
            write.stamp,
            (write.key, key_pos),
            put,
            write.replaces,
            &dots,
            moved,
        );
    }

    /// Recovers from a clock that ran ahead of `limit`. If this replica's generation is later,
    /// starts a new log at `now`. Also resets the generation up to which unknown writers are
    /// rejected if it is later, since it would reject all new logs. Existing writes are unchanged.
    pub(crate) fn recover_from_clock_jump(&mut self, limit: Stamp, now: Generation) {
        // The delta was checked against the wrong clock, and may carry a future prune stamp.
        self.abort_merge();
        if self.own.generation.stamp() > limit {
            self.own.generation = now;
            self.drop_unpushed();
        }
        self.pruned_origins.recover_from_clock_jump(limit);
    }
}
