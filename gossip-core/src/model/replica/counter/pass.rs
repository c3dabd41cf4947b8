//! A pass over all keys that folds the subtotals of departed writers (rules M26c to M26e).
//!
//! The folds go into a log of their own, because this node's next subtotal would replace a write of
//! the same key in its log. They are never pushed, and raise their log's GC watermark like a prune
//! marker. A peer therefore receives a fold and drops what it replaces in the same delta.

use alloc::string::ToString;
use alloc::vec::Vec;
use core::time::Duration;

use smallvec::SmallVec;

use super::fold::{Fold, Head, MAX_AGE, NO_ANCHOR, Summand, started};
use super::marks::{Part, Remainder};
use super::tally::Tally;
use super::writer::{Fingerprint, fingerprint, mix};
use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, NodeId};
use crate::base::key_value::Policy;
use crate::base::origin::Origin;
use crate::base::time::{UnixTime, millis};
use crate::model::membership::loss::Census;
use crate::model::replica::budget::{Budget, LOOKUP_COST, write_cost};
use crate::model::replica::map::Map;
use crate::model::replica::storage::apply_order::Applied;
use crate::model::replica::storage::slab::WriteSlot;
use crate::model::replica::write::{Replaces, Write};

/// The maximum number of summands in a fold, which keeps it below the size limit of a write.
const MAX_SUMMANDS: usize = 32_768;

/// A fold is rewritten for no fewer subtotals than its summands divided by this.
const SUMMANDS_PER_NEW_SUBTOTAL: usize = 16;

/// What a node knows about the writer of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writer {
    /// It is a member, so its subtotals stay.
    Present,
    /// It has vanished. It may still run, or have later subtotals in its store.
    Lost,
    /// Like `Lost`, but the node has no record of it, and so does not know who vanished with it.
    Unknown,
    /// It has left or restarted.
    Ended,
}

/// Whether a group of members could take itself for the cluster, beside `live` others.
pub(crate) const fn is_large_group(group: usize, live: usize) -> bool {
    group >= live || group >= 2 && group.saturating_mul(2) >= live
}

/// What a pass may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FoldPermit {
    /// This replica may lack newer folds, so existing ones are only repaired.
    Repair,
    /// Subtotals are folded too.
    All,
}

/// The facts and limits by which a pass decides.
#[derive(Clone, Copy, Debug)]
pub struct FoldRules {
    /// The current time.
    pub now: UnixTime,
    /// What the state of the cluster allows.
    pub permit: FoldPermit,
    /// What it allows for subtotals that expire.
    pub expiring_permit: FoldPermit,
    /// The number of live members.
    pub members: usize,
    /// The number of members that are known to have left, and so are not behind a partition.
    pub left_members: usize,
    /// The largest number of members that vanished together.
    pub lost_members: usize,
    /// The age from which all members are assumed to have a subtotal.
    pub settled_after: Duration,
    /// The smallest number of subtotals that is worth a fold.
    pub min_subtotals: usize,
    /// How long `min_subtotals` must have waited if another side may be folding too.
    pub overdue_after: Duration,
    /// How many subtotals must then be waiting, unless this side is the smaller one.
    pub overdue_subtotals: usize,
    /// How many must be waiting on the smaller side, besides those of the unreachable members.
    pub minority_subtotals: usize,
    /// The minimum length of an epoch.
    pub epoch: Duration,
    /// No epoch ends while a fold has at most this many final summands.
    pub kept_summands: usize,
    /// An epoch ends early once it has more than this many final summands.
    pub max_epoch_summands: usize,
}

impl FoldRules {
    fn has_passed(&self, time: Duration, since_ms: u64) -> bool {
        since_ms.saturating_add(millis(time)) <= self.now.as_millis()
    }
}

/// The progress of a pass. [`Map::begin_folding`] starts one.
#[derive(Clone, Debug)]
pub struct FoldPass {
    rules: FoldRules,
    /// The log that this pass writes.
    log: Origin,
    /// The sorted fingerprints of the writers that the replica remembers, for each kind.
    present: Vec<Fingerprint>,
    lost: Vec<Fingerprint>,
    unknown: Vec<Fingerprint>,
    ended: Vec<Fingerprint>,
    /// The last key that was examined.
    after: Vec<u8>,
}

/// A subtotal that may be folded.
struct Departed {
    slot: WriteSlot,
    origin: Origin,
    stamp: Stamp,
    summand: Summand,
}

/// The change that a pass makes to one key.
struct Plan {
    replaced: Vec<WriteSlot>,
    /// The total and context of the new fold. `None` if the replaced folds do not count.
    fold: Option<(i64, Vec<u8>)>,
    /// When the replaced writes expire, in Unix milliseconds.
    expiry: Option<u64>,
}

impl FoldPass {
    /// `None` if the replica had no record of the writer when the pass began.
    fn writer(&self, writer: Fingerprint) -> Option<Writer> {
        let kinds = [
            (Writer::Present, &self.present),
            (Writer::Lost, &self.lost),
            (Writer::Unknown, &self.unknown),
            (Writer::Ended, &self.ended),
        ];
        let mut kinds = kinds.into_iter();
        let found = kinds.find(|(_, writers)| writers.binary_search(&writer).is_ok());
        found.map(|(kind, _)| kind)
    }

    /// Makes the summands final whose writers have ended or are forgotten (rule M22).
    fn finalise(&self, tally: &mut Tally) {
        for summand in tally.summands.iter_mut().filter(|it| !it.is_final) {
            // The writer of a recent summand may have become known during the pass.
            let is_final = (self.writer(summand.writer))
                .map_or(summand.age == MAX_AGE, |it| it == Writer::Ended);
            if is_final {
                // A successor may be about to deliver a later subtotal from its store.
                (summand.is_final, summand.age) = (true, 0);
            }
        }
    }

    /// Whether the fold's epoch ends now.
    fn ends_epoch(&self, tally: &Tally) -> bool {
        let rules = &self.rules;
        let (mut finals, mut new) = (0_usize, 0_usize);
        for summand in &tally.summands {
            if summand.is_final || self.writer(summand.writer).is_none() {
                // The summand of a forgotten writer becomes final at the maximum age.
                let is_new = summand.age == if summand.is_final { 0 } else { MAX_AGE };
                finals = finals.saturating_add(1);
                new = new.saturating_add(is_new.into());
            }
        }
        new > rules.max_epoch_summands
            || finals > rules.kept_summands && rules.has_passed(rules.epoch, tally.head.epoch_began)
    }

    /// Whether this node may fold a key, so that only one side of a partition does (rule M26e).
    fn may_fold(&self, head: &Head, departed: &[Departed]) -> bool {
        let rules = &self.rules;
        let has_waited =
            |it: &&Departed| rules.has_passed(rules.overdue_after, it.stamp.time().as_millis());
        // Nodes that restart together from their stores know of the others only from the map.
        let is_stranger = |it: &&Departed| self.writer(it.summand.writer) == Some(Writer::Unknown);
        let strangers = departed.iter().filter(is_stranger).count();
        let before = usize::try_from(head.members).unwrap_or(usize::MAX);
        let accounted = rules.members.saturating_add(rules.left_members);
        let missing = (rules.lost_members).max(if rules.members <= 1 { strangers } else { 0 });
        let may_be_cut_off = Census::among(accounted, before).may_be_cut_off()
            || Census::new(rules.members, missing).may_be_cut_off();
        let max_waiting = if may_be_cut_off {
            // The subtotals of the unreachable members say nothing about how long this has lasted.
            rules.minority_subtotals.saturating_add(missing.max(before))
        } else if is_large_group(missing.max(strangers), rules.members) {
            rules.overdue_subtotals
        } else {
            return true;
        };
        departed.len() > max_waiting
            && departed.iter().filter(has_waited).count() >= rules.min_subtotals
    }

    /// Adds subtotals to a fold, except for one that becomes its anchor if it has none. Returns the
    /// slots of those that it has added.
    fn extend(&self, tally: &mut Tally, departed: &[Departed]) -> Vec<WriteSlot> {
        // A concurrent delete is most likely to have seen the oldest. A writer that still runs
        // could write its subtotal again after the delete.
        let anchor = (departed.iter()).min_by_key(|it| (!it.summand.is_final, it.stamp, it.origin));
        if let Some(anchor) = anchor.filter(|_| tally.head.anchor == NO_ANCHOR) {
            tally.head.anchor = anchor.summand.writer;
            tally.head.anchor_base = anchor.summand.part.base.map(|it| it.version);
        }
        if tally.head.family == NO_ANCHOR {
            tally.head.family = tally.head.anchor;
        }
        tally.head.members = u64::try_from(self.rules.members).unwrap_or(0);
        let mut slots = Vec::new();
        for subtotal in departed {
            tally.head.newest = tally.head.newest.max(started(subtotal.origin));
            if subtotal.summand.writer != tally.head.anchor && tally.summands.len() < MAX_SUMMANDS {
                tally.add(subtotal.summand);
                slots.push(subtotal.slot);
            }
        }
        slots
    }

    /// Starts the next epoch, and absorbs the final summands that are old enough.
    fn advance(&self, tally: &mut Tally) {
        tally.head.epoch = tally.head.epoch.saturating_add(1);
        tally.head.epoch_began = self.rules.now.as_millis();
        tally.summands.retain_mut(|summand| {
            summand.age = summand.age.saturating_add(1).min(MAX_AGE);
            let is_absorbed = summand.is_final && summand.age == MAX_AGE;
            if is_absorbed {
                tally.absorbed = tally.absorbed.saturating_add(summand.part.value.into());
            }
            !is_absorbed
        });
    }
}

impl Map {
    /// Whether this replica has ever held a counter.
    #[must_use]
    pub(crate) const fn has_had_counters(&self) -> bool {
        self.has_had_counters
    }

    /// Starts a pass, for [`fold_counters`](Self::fold_counters). `now` must be a stamp that this
    /// node has not used. O(logs).
    #[must_use]
    pub fn begin_folding(
        &self,
        now: Stamp,
        rules: FoldRules,
        mut writer: impl FnMut(Origin) -> Writer,
    ) -> FoldPass {
        // No member has this id, so the log counts as closed. The hash distinguishes two runs of a
        // memory snapshot.
        let hash = u64::try_from(self.logs.hash() >> 64).unwrap_or(0);
        let mut pass = FoldPass {
            rules,
            log: Origin {
                id: NodeId::from_u64(mix(fingerprint(self.own) ^ hash)),
                generation: Generation::new(now),
            },
            present: Vec::new(),
            lost: Vec::new(),
            unknown: Vec::new(),
            ended: Vec::new(),
            after: Vec::new(),
        };
        let pruned = self.pruned_origins().map(|(origin, _)| origin);
        for origin in self.origins_after(None).chain(pruned) {
            let writers = match writer(origin) {
                _ if self.is_own(origin) => &mut pass.present,
                Writer::Present => &mut pass.present,
                Writer::Lost => &mut pass.lost,
                Writer::Unknown => &mut pass.unknown,
                Writer::Ended => &mut pass.ended,
            };
            writers.push(fingerprint(origin));
        }
        for writers in [
            &mut pass.present,
            &mut pass.lost,
            &mut pass.unknown,
            &mut pass.ended,
        ] {
            writers.sort_unstable();
        }
        pass
    }

    /// Does one step of a pass, unless the replica is busy. No total changes. Returns whether work
    /// is left.
    pub fn fold_counters(&mut self, pass: &mut FoldPass) -> bool {
        let mut budget = self.budget();
        while budget.has_remaining() && !self.is_busy() {
            if self.rejects_origin(pass.log) {
                return false;
            }
            let (Ok(start) | Err(start)) = self.writes.find(&pass.after);
            let key_of = |first| self.writes.get(first).map(|held| held.key());
            let next = (self.writes.firsts_from(start))
                .skip_while(|first| key_of(*first) == Some(&pass.after))
                .find_map(|first| {
                    let plan = self.plan(pass, first, &mut budget);
                    (plan.is_some() || !budget.has_remaining()).then_some((first, plan))
                });
            let Some((first, plan)) = next else {
                return false;
            };
            pass.after = key_of(first).unwrap_or_default().to_vec();
            if let Some(plan) = plan {
                budget.spend(write_cost(0).saturating_mul(plan.replaced.len()));
                self.write_fold(pass.log, &pass.after, &plan);
            }
        }
        true
    }

    /// Decides what to do with the key whose writes start at `first`. A pass changes the writes of
    /// one expiry.
    fn plan(&self, pass: &FoldPass, first: WriteSlot, budget: &mut Budget) -> Option<Plan> {
        let mut parts = SmallVec::<(Option<u64>, bool), 8>::new();
        for (_, write) in self.writes_of(first) {
            budget.spend(LOOKUP_COST);
            if write.policy == Policy::Merge && !self.is_dead(&write) {
                parts.push((write.dies_at(), write.is_fold()));
            }
        }
        parts.sort_unstable();
        parts.chunk_by(|a, b| a.0 == b.0).find_map(|alike| {
            let &(expiry, has_fold) = alike.last()?;
            if !has_fold && alike.len() < pass.rules.min_subtotals {
                return None;
            }
            self.plan_expiry(pass, first, expiry, budget)
        })
    }

    /// Decides what to do with those writes of a key that have this expiry.
    fn plan_expiry(
        &self,
        pass: &FoldPass,
        first: WriteSlot,
        expiry: Option<u64>,
        budget: &mut Budget,
    ) -> Option<Plan> {
        let rules = &pass.rules;
        let (mut replaced, mut departed) = (Vec::new(), Vec::new());
        let (mut present, mut needs_repair) = (0_usize, false);
        let receipts = self.receipts_of(first);
        for (slot, held) in self.writes.siblings(first) {
            budget.spend(LOOKUP_COST);
            let (origin, write) = (self.origin_of(held)?, held.write());
            if write.dies_at() != expiry {
                continue;
            }
            if let Some(fold) = Fold::of(origin, &write) {
                budget.spend(write_cost(held.bytes.len()).saturating_mul(LOOKUP_COST));
                needs_repair = !replaced.is_empty() || !self.is_intact(first, &fold);
                replaced.push(slot);
            } else if let Some(part) = Part::of_subtotal(origin, &write) {
                let (writer, stamp) = (fingerprint(origin), write.stamp);
                let kind = pass.writer(writer).unwrap_or(Writer::Present);
                // Release 0.12.0 takes a folded value for the gross sum that deletes refer to.
                let has_raced_delete = receipts.remainder_of(writer, part) != Remainder::Whole
                    || part.base.is_some_and(|base| base.gross != 0);
                if kind == Writer::Present || has_raced_delete {
                    present = present.saturating_add(1);
                } else if rules.has_passed(rules.settled_after, stamp.time().as_millis()) {
                    let summand = Summand {
                        writer,
                        part,
                        is_final: kind == Writer::Ended,
                        age: 0,
                    };
                    departed.push(Departed {
                        slot,
                        origin,
                        stamp,
                        summand,
                    });
                }
            }
        }
        let now = rules.now.as_millis();
        let mut tally = if replaced.is_empty() {
            let head = Head {
                epoch_began: now,
                ..Head::default()
            };
            Tally::new(pass.log, head)
        } else if let Some(tally) = self.tally(first, expiry) {
            tally
        } else {
            let fold = None;
            return Some(Plan {
                replaced,
                fold,
                expiry,
            });
        };
        departed.retain(|it| it.summand.writer != tally.head.anchor);
        // Each fold is sent to every member, so it must be worth its size.
        let worthwhile = (tally.summands.len().div_euclid(SUMMANDS_PER_NEW_SUBTOTAL))
            .max(present.div_euclid(2))
            .max(rules.min_subtotals);
        let ends_epoch = pass.ends_epoch(&tally);
        let has_capacity = tally.summands.len() < MAX_SUMMANDS;
        let is_due = ends_epoch || has_capacity && departed.len() >= worthwhile;
        let permit = expiry.map_or(rules.permit, |_| rules.expiring_permit);
        if is_due && permit == FoldPermit::All && pass.may_fold(&tally.head, &departed) {
            pass.finalise(&mut tally);
            replaced.append(&mut pass.extend(&mut tally, &departed));
            if ends_epoch {
                pass.advance(&mut tally);
            } else if tally.head.epoch_began > now.saturating_add(millis(rules.epoch)) {
                // A clock that was ahead must not stop the epochs.
                tally.head.epoch_began = now;
            }
        } else if !needs_repair || tally.summands.len() > 2 * MAX_SUMMANDS {
            return None;
        }
        let total = i64::try_from(tally.total()).ok()?;
        let fold = Some((total, tally.head.encode(&tally.summands)));
        (!replaced.is_empty()).then_some(Plan {
            replaced,
            fold,
            expiry,
        })
    }

    /// Carries out a plan as the next version of a log. The total stays, so there is no event.
    fn write_fold(&mut self, origin: Origin, key: &[u8], plan: &Plan) -> Option<()> {
        let replaced = plan.replaced.iter().filter_map(|it| self.writes.get(*it));
        let stamp = replaced.map(|held| held.write().stamp).max()?;
        let key_pos = self.writes.find(key).ok()?;
        let version = self.known(origin).checked_add(1)?;
        let log = self.open(origin)?;
        // A key that also has a text reads as its newest sibling, which may be the fold.
        let old = self.first_value(key_pos);
        let watched = self.before_change(key);
        if let Some((total, context)) = &plan.fold {
            let total = total.to_string();
            let write = Write {
                key,
                stamp,
                version,
                policy: Policy::Merge,
                // Release 0.12.0 then takes one that expires for a start value, and has a receipt for it.
                replaces: plan.expiry.map_or(Replaces::Context, |_| Replaces::Own),
                lifetime: plan
                    .expiry
                    .map(|at| at.saturating_sub(stamp.time().as_millis())),
                value: Some(total.as_bytes()),
                context,
            };
            let slot = self.hold(Ok(key_pos), log, write.encode())?;
            self.mark_unstored(slot);
            self.append_applied(Applied::Write(slot));
        }
        for &slot in &plan.replaced {
            if let Some((log, version)) = self.writes.get(slot).map(|it| (it.log, it.version)) {
                self.unlink(key_pos, slot);
                self.record_collected(log, version);
            }
        }
        self.after_change(watched);
        let new = self.first_of(key).and_then(|first| self.latest_of(first));
        let new = new.map(|reading| reading.to_value());
        self.queue_value_change(key, old, new, origin, stamp);
        self.raise(log, version);
        self.record_collected(log, version);
        Some(())
    }
}
