//! What the folds of a key add up to (rules M26a and M26b).

use alloc::vec::Vec;

use super::fold::{Fold, Head, MAX_AGE, NO_ANCHOR, Summand, started};
use super::marks::{Part, Remainder};
use super::resets::Receipts;
use super::writer::{Fingerprint, fingerprint};
use crate::base::origin::Origin;
use crate::model::replica::map::Map;
use crate::model::replica::storage::slab::WriteSlot;
use crate::model::replica::write::Write;

/// The number of concurrent folds of a key that count, which bounds the work of a read. Members
/// take turns and each fold replaces all that it has seen, so there are rarely even two.
const MAX_FOLDS: usize = 64;

/// The folds of a key that have the same expiry, combined into one.
#[derive(Debug)]
pub(super) struct Tally {
    /// The writer of the fold with the highest epoch among those that count.
    leader: Origin,
    pub(super) head: Head,
    /// The sum of the absorbed summands.
    pub(super) absorbed: i128,
    /// Sorted by writer. None of these writers has a subtotal.
    pub(super) summands: Vec<Summand>,
}

fn sum(summands: &[Summand]) -> i128 {
    summands.iter().map(|it| i128::from(it.part.value)).sum()
}

fn position(summands: &[Summand], writer: Fingerprint) -> Result<usize, usize> {
    summands.binary_search_by_key(&writer, |it| it.writer)
}

fn find(summands: &[Summand], writer: Fingerprint) -> Option<Summand> {
    summands.get(position(summands, writer).ok()?).copied()
}

/// Orders the records of one writer. A later base reflects a later delete.
fn progress(part: Part) -> (u64, u64) {
    let base = part.base.map_or(0, |it| it.version.saturating_add(1));
    (part.version, base)
}

/// Whether two folds have a common history, so that their epochs are comparable.
fn are_related(one: &Fold<'_>, other: &Fold<'_>) -> bool {
    let (head, other_head) = (one.head(), other.head());
    head.family == other_head.family || one.lists(other_head.anchor) || other.lists(head.anchor)
}

/// Whether no delete has reached the anchor of a fold, whose writer now has this `part`.
fn is_whole_anchor(head: &Head, part: Part, deletes: &Receipts) -> bool {
    let bases = head.anchor_base.zip(part.base);
    bases.is_none_or(|(then, now)| then == now.version)
        && deletes.remainder_of(head.anchor, part) == Remainder::Whole
}

/// Whether the delete that has removed the anchor of a fold is still held. Its receipts then show
/// how much of the fold it has seen.
fn is_delete_held(head: &Head, deletes: &Receipts) -> bool {
    let receipt = deletes.of_writer(head.anchor);
    receipt.is_some_and(|it| head.anchor_base.is_none_or(|base| it.seen.version > base))
}

/// Whether a delete or an export has seen this very fold (rule M26f).
fn is_deleted(fold: &Fold<'_>, deletes: &Receipts) -> bool {
    deletes.remainder_of(fold.writer, fold.part()) == Remainder::Nothing
}

/// What deletes leave of a summand.
fn reduced(summand: Summand, deletes: &Receipts) -> Option<Summand> {
    let part = match deletes.remainder_of(summand.writer, summand.part) {
        Remainder::Whole => summand.part,
        Remainder::After(seen, value) => Part {
            version: summand.part.version,
            value,
            base: Some(seen),
        },
        Remainder::Nothing => return None,
    };
    Some(Summand { part, ..summand })
}

impl Tally {
    pub(super) const fn new(leader: Origin, head: Head) -> Self {
        Self {
            leader,
            head,
            absorbed: 0,
            summands: Vec::new(),
        }
    }

    /// Combines folds, given in descending order of epoch. `subtotals` are those of the key, sorted
    /// by writer. `None` if deletes that were concurrent with all folds have left nothing of them.
    fn of(
        folds: &[(Origin, Fold<'_>)],
        subtotals: &[(Fingerprint, Part)],
        deletes: &Receipts,
    ) -> Option<Self> {
        let subtotal = |writer| {
            let at = subtotals.binary_search_by_key(&writer, |(it, _)| *it);
            subtotals.get(at.ok()?).map(|(_, part)| *part)
        };
        let is_whole = |head: &Head| {
            subtotal(head.anchor).is_some_and(|it| is_whole_anchor(head, it, deletes))
        };
        let exists = |head: &Head| head.anchor == NO_ANCHOR || is_whole(head);
        // Concurrent first folds can choose different anchors, and fold each other's.
        let listing = |writer| folds.iter().filter(move |(_, it)| it.lists(writer));
        let (mut combined, mut leaders, mut deleted) = (None, Vec::new(), Vec::new());
        for (origin, fold) in folds {
            let head = fold.head();
            // A deleted fold must not revive another, unless its delete is there to show what it
            // has seen. Its anchor is missing too if this fold has absorbed it.
            let supports = |(_, other): &(Origin, Fold<'_>)| {
                let other_head = other.head();
                let is_other_anchored = head.epoch >= MAX_AGE
                    || exists(&other_head)
                    || is_delete_held(&other_head, deletes)
                    || listing(other_head.anchor).next().is_some();
                let anchor = find(&other.summands(), head.anchor);
                is_other_anchored
                    && anchor.is_some_and(|it| is_whole_anchor(&head, it.part, deletes))
            };
            if !exists(&head) && !listing(head.anchor).any(supports) {
                if is_delete_held(&head, deletes) {
                    deleted.push((*origin, fold));
                }
                continue;
            }
            let tally = combined.get_or_insert_with(|| Self::new(*origin, head));
            let summands = fold.summands();
            if let Some(leader) = leaders.iter().find(|it| are_related(it, fold)) {
                let behind = leader.head().epoch.saturating_sub(head.epoch);
                for summand in summands {
                    let age = summand.age.saturating_add(behind);
                    // The leader has the older ones, but may have absorbed them.
                    if age < MAX_AGE {
                        tally.add(Summand { age, ..summand });
                    } else if find(&tally.summands, summand.writer)
                        .is_some_and(|it| it.part.version < summand.part.version)
                    {
                        tally.add(Summand { age: 0, ..summand });
                    }
                }
                continue;
            }
            leaders.push(*fold);
            let absorbed = i128::from(fold.total).saturating_sub(sum(&summands));
            tally.absorbed = tally.absorbed.saturating_add(absorbed);
            summands.into_iter().for_each(|it| tally.add(it));
            // A fold never includes its own anchor, however old the other fold's summand is.
            for (_, other) in listing(head.anchor) {
                if let Some(summand) = find(&other.summands(), head.anchor) {
                    tally.add(Summand { age: 0, ..summand });
                }
            }
        }
        let is_anchored = combined.is_some();
        for (origin, fold) in deleted {
            // What it has absorbed is too old to have escaped the delete. The rest starts anew.
            let head = Head {
                epoch_began: fold.head().epoch_began,
                members: fold.head().members,
                ..Head::default()
            };
            let tally = combined.get_or_insert_with(|| Self::new(origin, head));
            for summand in fold.summands() {
                tally.add(Summand { age: 0, ..summand });
            }
        }
        let mut tally = combined?;
        tally.summands = (tally.summands.into_iter())
            .filter(|it| subtotal(it.writer).is_none())
            .filter_map(|it| reduced(it, deletes))
            .collect();
        if !is_anchored && tally.summands.is_empty() {
            return None;
        }
        let heads = || folds.iter().map(|(_, fold)| fold.head());
        tally.head.newest = heads().map(|it| it.newest).max()?;
        let anchored = heads().find(is_whole).unwrap_or_default();
        tally.head.anchor = anchored.anchor;
        tally.head.anchor_base = anchored.anchor_base;
        Some(tally)
    }

    /// Adds a summand, unless there is a more advanced one of the same writer.
    pub(super) fn add(&mut self, summand: Summand) {
        let rank = |it: &Summand| (progress(it.part), it.is_final, it.age);
        match position(&self.summands, summand.writer) {
            Ok(at) => {
                let older = self.summands.get_mut(at);
                if let Some(older) = older.filter(|it| rank(it) < rank(&summand)) {
                    *older = summand;
                }
            }
            Err(at) => self.summands.insert(at, summand),
        }
    }

    pub(super) fn total(&self) -> i128 {
        self.absorbed.saturating_add(sum(&self.summands))
    }
}

impl Map {
    /// The folds of the key whose writes start at `first` that have not expired.
    pub(super) fn folds_of(&self, first: WriteSlot) -> impl Iterator<Item = Fold<'_>> {
        let live = self.writes_of(first).filter(|(_, it)| !self.is_dead(it));
        live.filter_map(|(origin, write)| Fold::of(origin, &write))
    }

    /// Combines the folds with this expiry of the key whose writes start at `first`. `None` if none
    /// counts.
    pub(super) fn tally(&self, first: WriteSlot, expiry: Option<u64>) -> Option<Tally> {
        let (mut folds, mut subtotals) = (Vec::new(), Vec::new());
        let deletes = self.receipts_of(first);
        let rank = |(origin, fold): &(Origin, Fold<'_>)| (fold.head().epoch, *origin);
        for (origin, write) in self.writes_of(first) {
            let counts = |it: &Fold<'_>| it.expiry == expiry && !is_deleted(it, &deletes);
            if let Some(fold) = Fold::of(origin, &write).filter(counts) {
                let at = folds.partition_point(|it| rank(it) > rank(&(origin, fold)));
                folds.insert(at, (origin, fold));
                folds.truncate(MAX_FOLDS);
            } else if let Some(part) = Part::of_subtotal(origin, &write) {
                subtotals.push((fingerprint(origin), part));
            }
        }
        subtotals.sort_unstable_by_key(|(writer, _)| *writer);
        Tally::of(&folds, &subtotals, &deletes)
    }

    /// Whether a fold, if it is the only one, counts with exactly its value: its anchor is whole, and
    /// no subtotal supersedes a summand, nor does a delete reduce one.
    pub(super) fn is_intact(&self, first: WriteSlot, fold: &Fold<'_>) -> bool {
        let head = fold.head();
        let deletes = self.receipts_of(first);
        let mut is_anchored = head.anchor == NO_ANCHOR;
        for (_, held) in self.writes.siblings(first) {
            let origin = self.origin_of(held);
            let Some(origin) = origin.filter(|it| started(*it) <= head.newest) else {
                continue;
            };
            let writer = fingerprint(origin);
            let subtotal = || Part::of_subtotal(origin, &held.write());
            if writer == head.anchor {
                is_anchored |= subtotal().is_some_and(|it| is_whole_anchor(&head, it, &deletes));
            } else if fold.lists(writer) && subtotal().is_some() {
                return false;
            }
        }
        let may_be_reduced = deletes.iter().any(|it| fold.lists(it.writer));
        let is_kept = |it: Summand| reduced(it, &deletes) == Some(it);
        is_anchored
            && !is_deleted(fold, &deletes)
            && (!may_be_reduced || fold.summands().into_iter().all(is_kept))
    }

    /// What `folds`, which are all those of a key with one expiry, add to its total, and the one that
    /// stands for them in a read. `None` if none counts.
    pub(in crate::model::replica) fn read_folds<'a>(
        &self,
        first: WriteSlot,
        folds: &[(Origin, Write<'a>)],
    ) -> Option<(i128, (Origin, Write<'a>))> {
        let (origin, write) = folds.first()?;
        let fold = Fold::of(*origin, write)?;
        if let [only] = folds
            && self.is_intact(first, &fold)
        {
            return Some((fold.total.into(), *only));
        }
        let tally = self.tally(first, fold.expiry)?;
        let leader = folds.iter().find(|(origin, _)| *origin == tally.leader)?;
        Some((tally.total(), *leader))
    }

    /// Whether some subtotals of a counter that never expire have been folded.
    #[must_use]
    pub(crate) fn has_fold(&self, key: &[u8]) -> bool {
        let first = self.first_of(key);
        first.and_then(|it| self.tally(it, None)).is_some()
    }

    /// The value of a writer's latest summand in a counter's folds, even if a later subtotal
    /// supersedes it. `None` if it expires.
    #[must_use]
    pub fn summand(&self, key: &[u8], origin: Origin) -> Option<i64> {
        let (part, expiry) = self.folded_part(self.first_of(key)?, origin)?;
        expiry.is_none().then_some(part.value)
    }

    /// Like [`Self::summand`], for the key whose writes start at `first`. It may expire.
    pub(super) fn folded_part(
        &self,
        first: WriteSlot,
        origin: Origin,
    ) -> Option<(Part, Option<u64>)> {
        let writer = fingerprint(origin);
        let (part, expiry) = (self.folds_of(first))
            .filter(|fold| fold.lists(writer))
            .filter_map(|fold| Some((find(&fold.summands(), writer)?.part, fold.expiry)))
            .max_by_key(|(part, _)| progress(*part))?;
        self.tally(first, expiry)?;
        Some((part, expiry))
    }
}
