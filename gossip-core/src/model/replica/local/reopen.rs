//! Reopening the own log under a later generation.
//!
//! The writes of a pruned or contested log move to the new log in [steps](super::super::work). Each
//! moved write is equivalent to the old one, so readers and stores may see any intermediate state.
//! Peers see none, because the replica serves no delta meanwhile. The writes of an atomic batch move
//! in one step, because a restarted replica serves deltas before it resumes the rewrite.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::ToString;

use smallvec::SmallVec;

use super::history::KEEPS_HISTORY;
use super::own_log::{OwnLog, RetiringLog, Rewrite};
use super::put::Put;
use crate::base::hlc::Stamp;
use crate::base::identity::Generation;
use crate::base::key_value::Key;
use crate::base::origin::Origin;
use crate::model::replica::budget::{Budget, SCAN_COST, write_cost};
use crate::model::replica::counter::add::Increment;
use crate::model::replica::counter::fold::subtotal_of;
use crate::model::replica::counter::marks::{Progress, Remainder, base_of};
use crate::model::replica::map::Map;
use crate::model::replica::section::is_reserved;
use crate::model::replica::storage::apply_order::Applied;
use crate::model::replica::storage::slab::{Held, WriteSlot};
use crate::model::replica::watch::change_queue::ChangeQueue;
use crate::model::replica::write::{CausalContext, DotList, Write};

/// The work of moving a write: one is removed and one is inserted.
fn move_cost(held: &Held) -> usize {
    write_cost(held.bytes.len()).saturating_mul(2)
}

impl Map {
    /// Opens a new own log under a later generation. Unless the old log is [`OwnLog::Sound`], its
    /// writes move to the new one: all of them, or those after a fork.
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
        let confirmed = self.tail(old).map_or(0, |tail| tail.confirmed);
        let retiring = match (log_state, self.history.pending.take()) {
            (OwnLog::Sound, _) => None,
            (_, Some(pending)) => Some(pending),
            (OwnLog::Pruned, None) => Some((old, Rewrite::Forgotten)),
            (OwnLog::Contested, None) => Some((old, Rewrite::Forked(confirmed))),
        };
        let retiring = retiring.filter(|(origin, _)| self.logs.slot(*origin).is_some());
        match retiring {
            Some((origin, Rewrite::Forgotten)) => {
                if let Some(tail) = self.tail_mut(origin) {
                    tail.is_rewriting = true;
                    self.logs.touch(origin);
                }
            }
            Some((origin, _)) => self.history.forked = self.history.started.and(Some(origin)),
            None => {}
        }
        self.own = self.unused_own_origin(generation, &BTreeSet::new());
        self.begin_tail(old);
        self.drop_unpushed();
        if self.pruned_origins.owes_marker() || retiring.is_some() {
            self.write_prune_marker();
        }
        if let Some((origin, rewrite)) = retiring {
            self.retiring = Some(RetiringLog {
                origin,
                rewrite,
                next: 0,
                found: BTreeMap::new(),
            });
            self.continue_retiring(&mut self.budget());
        }
    }

    /// Whether a held write of this key replaces versions that the own log has yet to write. Only a
    /// forged context does.
    pub(super) fn has_forged_context(&self, key: &[u8]) -> bool {
        let next = self.known(self.own).saturating_add(1);
        (self.writes_of_key(key)).any(|write| write.replaced().covers(self.own, next))
    }

    /// Opens a new own log under a generation that no context of these keys names (rule M23).
    pub(super) fn escape_contexts<'k>(&mut self, keys: impl IntoIterator<Item = &'k [u8]>) {
        let named: BTreeSet<Origin> = (keys.into_iter())
            .flat_map(|key| self.writes_of_key(key))
            .flat_map(|write| write.replaced())
            .map(|(origin, _)| origin)
            .collect();
        // Peers reject a new log at or below their prune stamps.
        let used = self.own.generation.max(self.pruned_origins.prune_stamp());
        let earliest = Generation::new(used.stamp().next().max(Stamp::at(self.wall)));
        let origin = self.unused_own_origin(earliest, &named);
        self.reopen(origin.generation, OwnLog::Sound);
    }

    fn writes_of_key<'a>(&'a self, key: &[u8]) -> impl Iterator<Item = Write<'a>> + use<'a> {
        let writes = (self.first_of(key).into_iter()).flat_map(|first| self.writes_of(first));
        writes.map(|(_, write)| write)
    }

    /// This node's first origin from `earliest` on that has no versions and is not `excluded`. A
    /// forged frontier can leave a future log no version to write.
    fn unused_own_origin(&self, earliest: Generation, excluded: &BTreeSet<Origin>) -> Origin {
        let origin_at = |generation| Origin {
            generation,
            ..self.own
        };
        (earliest.stamp().to_bits()..=u64::MAX)
            .map(|bits| origin_at(Generation::new(Stamp::from_bits(bits))))
            .find(|origin| self.known(*origin) == 0 && !excluded.contains(origin))
            .unwrap_or(origin_at(earliest))
    }

    /// Whether `origin` is this node's current generation, or an earlier one whose writes are being
    /// moved to the current log.
    pub(in crate::model::replica) fn is_own(&self, origin: Origin) -> bool {
        origin == self.own || self.is_retiring(origin)
    }

    /// Whether the writes of a log are being moved to the current one.
    pub(super) fn is_retiring(&self, origin: Origin) -> bool {
        (self.retiring.as_ref()).is_some_and(|old| old.origin == origin)
    }

    /// Continues to move the writes of this node's earlier log to the current one, and removes the
    /// earlier log after the last write.
    pub(in crate::model::replica) fn continue_retiring(&mut self, budget: &mut Budget) {
        let Some(old) = &mut self.retiring else {
            return;
        };
        let (origin, rewrite, mut next) = (old.origin, old.rewrite, old.next);
        let mut found = core::mem::take(&mut old.found);
        let is_first_step = next == 0;
        // The writes of an atomic batch may be in any slots, so none can move before the search has
        // ended. Without batches, each step moves what it finds and the list stays short.
        // Those of an earlier process were not counted.
        let has_batches =
            self.atomic_batches() > 0 || Some(origin.generation) < self.history.started;
        while budget.has_remaining() && next < self.writes.end() {
            budget.spend(SCAN_COST);
            if let Some(held) = self.writes.get_visible(next)
                && self.origin_of(held) == Some(origin)
                && rewrite.moves(held.version)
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
            rewrite,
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
        let common = match rewrite {
            Rewrite::Forgotten => return self.prune_log(origin),
            Rewrite::Forked(common) => common,
            Rewrite::Diverged => 0,
        };
        // Without its entry, an old log would count as forgotten, here and in this node's live sets.
        let is_old =
            self.forked_log() == Some(origin) && self.pruned_origins.may_have_forgotten(origin);
        match self.logs.slot(origin) {
            Some(log) if KEEPS_HISTORY && (common > 0 || is_old) => {
                self.logs.truncate(log, common);
                self.invalidate_earlier_states();
                self.on_log_removed(origin);
            }
            _ => self.remove_log(origin),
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
            origin, rewrite, ..
        }) = self.retiring.as_ref()
        else {
            return;
        };
        let Some(first) = self.first_of(key) else {
            return;
        };
        let mut writes: SmallVec<(u64, WriteSlot), 2> = (self.writes.siblings(first))
            .filter(|(_, held)| self.origin_of(held) == Some(origin) && rewrite.moves(held.version))
            .map(|(slot, held)| (held.version, slot))
            .collect();
        writes.sort_unstable();
        for (version, slot) in writes {
            self.move_write((origin, version), slot, rewrite);
        }
    }

    /// Moves a write to this replica's current log. `dot` is the writer and version that it had
    /// before.
    fn move_write(&mut self, dot: (Origin, u64), slot: WriteSlot, rewrite: Rewrite) {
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
        let (old, subtotal) = (dot.0, subtotal_of(&write));
        let counted = subtotal.map_or(0, |_| self.counted_part(old, rewrite, &write));
        let rest = subtotal.filter(|_| counted != 0);
        let rest = rest.map(|subtotal| subtotal.saturating_sub(counted));
        // No receipt applies to the copy. After a fork, those of later versions concern the other
        // branch, and the earlier ones only what is counted.
        let first = self.first_of(write.key);
        let first = first.filter(|_| !matches!(rewrite, Rewrite::Forked(_)));
        let rest = match first.map(|it| self.receipts_of(it).remainder(old, &write)) {
            Some(Remainder::Nothing) => Some(0),
            Some(Remainder::After(_, value)) => rest.or(Some(value)),
            Some(Remainder::Whole) | None => rest,
        };
        let mut dots: DotList = match write.is_reset() {
            true => CausalContext(write.context).into_iter().collect(),
            false => write.replaced().collect(),
        };
        let (mut moved, mut changes) = (None, None);
        match rewrite {
            Rewrite::Forgotten if rest == Some(0) || self.was_rewritten(old, &write) => {
                return self.drop_collected(slot);
            }
            // Any subtotal of the other branch includes the common part too.
            Rewrite::Diverged if subtotal.is_some() => dots.push((old, self.frontier(old))),
            Rewrite::Forgotten | Rewrite::Diverged => dots.push(dot),
            Rewrite::Forked(common) => {
                // The versions after the fork identify other writes elsewhere.
                dots.retain_mut(|(origin, version)| {
                    *version = if *origin == old {
                        common.min(*version)
                    } else {
                        *version
                    };
                    *version > 0
                });
                moved = Some(slot);
                if rest.is_some() && self.restore_base(old, write.key, slot).is_some() {
                    // The base and the copy together leave the total as it is.
                    changes = Some(core::mem::replace(&mut self.changes, ChangeQueue::new(0)));
                }
            }
        }
        if base_of(old, &write).is_some() {
            let version = self.known(self.own).saturating_add(1);
            dots.push(Progress::before(version).to_base_mark(self.own));
        }
        let rest = rest.map(|rest| rest.to_string());
        let put = Put {
            value: rest.as_ref().map(|rest| rest.as_bytes()).or(write.value),
            policy: write.policy,
            lifetime: write.lifetime,
        };
        let total = subtotal.filter(|_| rewrite == Rewrite::Diverged);
        let total = total.and_then(|_| self.count(write.key));
        let key_pos = self.writes.find(write.key);
        self.append(
            write.stamp,
            (write.key, key_pos),
            put,
            write.replaces,
            &dots,
            moved,
        );
        if let Some(changes) = changes {
            self.changes = changes;
        }
        if let Some(total) = total {
            self.restore_total(&write, total);
        }
    }

    /// Adds to this node's subtotal what a counter has lost by the move of `write`. That may have
    /// been the anchor of a fold, which then no longer counts.
    fn restore_total(&mut self, write: &Write<'_>, total: i64) -> Option<u64> {
        let lost = total.saturating_sub(self.count(write.key).filter(|it| *it != total)?);
        let key = Key::new(write.key_text()).ok()?;
        let increment = Increment {
            by: lost,
            lifetime: None,
        };
        let addition = self.plan_addition(write.stamp, &key, increment).ok()?;
        self.add(write.stamp, &key, addition).ok()
    }

    /// Puts back the confirmed subtotal that the one in `slot` has replaced, unless another write
    /// replaces it too.
    fn restore_base(&mut self, old: Origin, key: &[u8], slot: WriteSlot) -> Option<()> {
        let bytes = self.tail(old)?.base(key)?.write.clone()?;
        let base = Write::parse(&bytes).filter(|base| base.key == key)?;
        let (log, key_pos) = (self.logs.slot(old)?, self.writes.find(key).ok()?);
        let siblings = self.writes.siblings(self.writes.first(key_pos));
        self.replaced_by((old, log), &base, siblings, Some(slot))?;
        let restored = self.hold(Ok(key_pos), log, bytes)?;
        self.mark_unstored(restored);
        self.append_applied(Applied::Write(restored));
        // Earlier states count this version as dead.
        self.journal.clear();
        Some(())
    }

    /// Recovers from a clock that ran ahead of `limit`. If this replica's generation is later,
    /// starts a new log at `now`. Also resets the generation up to which unknown writers are
    /// rejected if it is later, since it would reject all new logs. Existing writes are unchanged.
    pub(crate) fn recover_from_clock_jump(&mut self, limit: Stamp, now: Generation) {
        // The delta was checked against the wrong clock, and may carry a future prune stamp.
        self.abort_merge();
        if self.own.generation.stamp() > limit {
            let old = self.own;
            self.own.generation = now;
            self.history.started = self.history.started.min(Some(now));
            self.begin_tail(old);
            self.drop_unpushed();
        }
        self.pruned_origins.recover_from_clock_jump(limit);
        self.journal.clear();
    }
}
