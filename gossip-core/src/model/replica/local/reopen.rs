//! Reopening the own log under a later generation.
//!
//! The writes of a pruned or contested log move to the new log in [steps](super::super::work). Each
//! moved write is equivalent to the old one, so readers and stores may see any intermediate state.
//! Peers see none, because the replica serves no delta until the old log has left the version
//! vector. The writes of an atomic batch move in one step, because a restart may drop those left
//! behind.

use alloc::collections::BTreeMap;

use smallvec::SmallVec;

use super::own_log::{OwnLog, RetiringLog};
use super::put::Put;
use crate::base::hlc::Stamp;
use crate::base::identity::Generation;
use crate::base::origin::Origin;
use crate::model::replica::budget::{Budget, SCAN_COST, write_cost};
use crate::model::replica::map::Map;
use crate::model::replica::section::is_reserved;
use crate::model::replica::storage::slab::{Held, WriteSlot};
use crate::model::replica::write::{CausalContext, DotList, Write};

/// The work of moving a write: one is removed and one is inserted.
fn move_cost(held: &Held) -> usize {
    write_cost(held.bytes.len()).saturating_mul(2)
}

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
        if self.pruned_origins.owes_marker() || log.is_some() {
            self.write_prune_marker();
        }
        if log.is_some() {
            self.retiring = Some(RetiringLog {
                origin: old,
                log_state,
                next: 0,
                found: BTreeMap::new(),
            });
            self.continue_retiring(&mut self.budget());
        }
    }

    /// Whether `origin` is this node's current generation, or an earlier one whose writes are being
    /// moved to the current log.
    pub(in crate::model::replica) fn is_own(&self, origin: Origin) -> bool {
        origin == self.own || (self.retiring.as_ref()).is_some_and(|old| old.origin == origin)
    }

    /// Continues to move the writes of this node's earlier log to the current one, and removes the
    /// earlier log after the last write.
    pub(in crate::model::replica) fn continue_retiring(&mut self, budget: &mut Budget) {
        let Some(old) = &mut self.retiring else {
            return;
        };
        let (origin, log_state, mut next) = (old.origin, old.log_state, old.next);
        let mut found = core::mem::take(&mut old.found);
        let is_first_step = next == 0;
        // The writes of an atomic batch may be in any slots, so none can move before the search has
        // ended. Without batches, each step moves what it finds and the list stays short.
        let has_batches = self.atomic_batches() > 0;
        while budget.has_remaining() && next < self.writes.end() {
            budget.spend(SCAN_COST);
            if let Some(held) = self.writes.get_visible(next)
                && self.origin_of(held) == Some(origin)
            {
                budget.spend(if has_batches {
                    write_cost(0)
                } else {
                    move_cost(held)
                });
                found.insert(held.version, next);
            }
            next = next.saturating_add(1);
        }
        let has_searched = next >= self.writes.end();
        if !has_batches {
            self.move_found(origin, &mut found, &mut Budget::new(usize::MAX));
        } else if has_searched {
            self.move_found(origin, &mut found, budget);
        }
        self.retiring = (!has_searched || !found.is_empty()).then_some(RetiringLog {
            origin,
            log_state,
            next,
            found,
        });
        if self.retiring.is_some() {
            return;
        }
        if !is_first_step {
            // A store may hold a state with the first marker and the old log. A replica that
            // restarts from it needs a marker that it does not know yet.
            self.write_prune_marker();
        }
        if log_state == OwnLog::Pruned {
            self.prune_log(origin);
        } else {
            self.remove_log(origin);
        }
    }

    /// Moves writes of the log `origin` in version order until the budget is spent, but never stops
    /// inside an atomic batch.
    fn move_found(
        &mut self,
        origin: Origin,
        found: &mut BTreeMap<u64, WriteSlot>,
        budget: &mut Budget,
    ) {
        let mut previous = None;
        while let Some(entry) = found.first_entry() {
            // A local write of the key may have moved it already.
            let held = (self.writes.get(*entry.get())).filter(|held| {
                held.version == *entry.key() && self.origin_of(held) == Some(origin)
            });
            let Some(held) = held else {
                entry.remove();
                continue;
            };
            let stamp = Some(held.write().stamp);
            if !budget.has_remaining() && stamp != previous {
                return;
            }
            entry.remove();
            previous = stamp;
            budget.spend(move_cost(held));
            let key = held.key().to_vec();
            self.move_retiring_key(&key);
        }
    }

    /// Moves the writes of one key from this node's earlier log to the current one, oldest first. A
    /// local write of the key must come after them.
    pub(in crate::model::replica) fn move_retiring_key(&mut self, key: &[u8]) {
        let Some(&RetiringLog {
            origin, log_state, ..
        }) = self.retiring.as_ref()
        else {
            return;
        };
        let Some(first) = self.first_of(key) else {
            return;
        };
        let mut writes: SmallVec<[(u64, WriteSlot); 2]> = (self.writes.siblings(first))
            .filter(|(_, held)| self.origin_of(held) == Some(origin))
            .map(|(slot, held)| (held.version, slot))
            .collect();
        writes.sort_unstable();
        for (version, slot) in writes {
            self.move_write((origin, version), slot, log_state);
        }
    }

    /// Moves a write to this replica's current log. `dot` is the writer and version that it had
    /// before.
    fn move_write(&mut self, dot: (Origin, u64), slot: WriteSlot, log_state: OwnLog) {
        let held = self.writes.get(slot);
        // A previously moved write may have replaced it, and its slot may have been reused.
        let is_there = |held: &&Held| held.version == dot.1 && self.origin_of(held) == Some(dot.0);
        let Some(held) = held.filter(is_there) else {
            return;
        };
        if is_reserved(held.key()) {
            // A copy could revive a section that has ended. The owner opens a new one (rule O5).
            return self.drop_collected(slot);
        }
        let bytes = held.bytes.clone();
        let Some(write) = Write::parse(&bytes) else {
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
        let key_pos = self.writes.find(write.key);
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
