//! What the folds of a key add up to (rules M26a and M26b).

use alloc::vec::Vec;

use super::fold::{
    Fingerprint, Fold, Head, MAX_AGE, NO_ANCHOR, Receipt, fingerprint, started, subtotal_of,
};
use super::marks::{Part, Remainder};
use crate::base::origin::Origin;
use crate::model::replica::map::Map;
use crate::model::replica::storage::slab::WriteSlot;
use crate::model::replica::write::Write;

/// The number of concurrent folds of a key that count, which bounds the work of a read. Members
/// take turns and each fold replaces all that it has seen, so there are rarely even two.
const MAX_FOLDS: usize = 64;

/// The folds of a key, combined into one.
#[derive(Debug)]
pub(super) struct Tally {
    /// The writer of the fold with the highest epoch among those that count.
    leader: Origin,
    pub(super) head: Head,
    /// The sum of the absorbed receipts.
    pub(super) absorbed: i128,
    /// Sorted by writer. None of these writers has a subtotal.
    pub(super) receipts: Vec<Receipt>,
}

fn sum(receipts: &[Receipt]) -> i128 {
    receipts.iter().map(|it| i128::from(it.value)).sum()
}

fn position(receipts: &[Receipt], writer: Fingerprint) -> Result<usize, usize> {
    receipts.binary_search_by_key(&writer, |it| it.writer)
}

fn find(receipts: &[Receipt], writer: Fingerprint) -> Option<Receipt> {
    receipts.get(position(receipts, writer).ok()?).copied()
}

/// Whether two folds have a common history, so that their epochs are comparable.
fn are_related(one: &Fold<'_>, other: &Fold<'_>) -> bool {
    let (head, other_head) = (one.head(), other.head());
    head.family == other_head.family || one.lists(other_head.anchor) || other.lists(head.anchor)
}

impl Tally {
    pub(super) const fn new(leader: Origin, head: Head) -> Self {
        Self {
            leader,
            head,
            absorbed: 0,
            receipts: Vec::new(),
        }
    }

    /// Combines folds, given in descending order of epoch. `unfolded` are the sorted writers of the
    /// key's subtotals, and `reduced` those whose subtotal a delete has reduced. `None` if
    /// the key was deleted or overwritten concurrently with all folds.
    fn of(
        folds: &[(Origin, Fold<'_>)],
        unfolded: &[Fingerprint],
        reduced: &[Fingerprint],
    ) -> Option<Self> {
        let is_unfolded = |writer| unfolded.binary_search(&writer).is_ok();
        let is_whole = |writer| is_unfolded(writer) && !reduced.contains(&writer);
        let exists = |anchor| anchor == NO_ANCHOR || is_whole(anchor);
        // Concurrent first folds can choose different anchors, and fold each other's.
        let listing = |writer| folds.iter().filter(move |(_, it)| it.lists(writer));
        let (mut combined, mut leaders) = (None, Vec::new());
        for (origin, fold) in folds {
            let head = fold.head();
            // A deleted fold must not revive another. Its anchor is missing too if this fold has
            // absorbed it.
            let supports = |(_, other): &(Origin, Fold<'_>)| {
                let anchor = other.head().anchor;
                head.epoch >= MAX_AGE || exists(anchor) || listing(anchor).next().is_some()
            };
            if !exists(head.anchor) && !listing(head.anchor).any(supports) {
                continue;
            }
            let tally = combined.get_or_insert_with(|| Self::new(*origin, head));
            let receipts = fold.receipts();
            if let Some(leader) = leaders.iter().find(|it| are_related(it, fold)) {
                let behind = leader.head().epoch.saturating_sub(head.epoch);
                for receipt in receipts {
                    let age = receipt.age.saturating_add(behind);
                    // The leader has the older ones, but may have absorbed them.
                    if age < MAX_AGE {
                        tally.add(Receipt { age, ..receipt });
                    } else if find(&tally.receipts, receipt.writer)
                        .is_some_and(|it| it.version < receipt.version)
                    {
                        tally.add(Receipt { age: 0, ..receipt });
                    }
                }
                continue;
            }
            leaders.push(*fold);
            let absorbed = i128::from(fold.total).saturating_sub(sum(&receipts));
            tally.absorbed = tally.absorbed.saturating_add(absorbed);
            receipts.into_iter().for_each(|it| tally.add(it));
            // A fold never includes its own anchor, however old the other fold's receipt is.
            for (_, other) in listing(head.anchor) {
                if let Some(receipt) = find(&other.receipts(), head.anchor) {
                    tally.add(Receipt { age: 0, ..receipt });
                }
            }
        }
        let mut tally = combined?;
        tally.receipts.retain(|it| !is_unfolded(it.writer));
        let heads = || folds.iter().map(|(_, fold)| fold.head());
        tally.head.newest = heads().map(|it| it.newest).max()?;
        let anchor = heads().map(|it| it.anchor).find(|it| is_whole(*it));
        tally.head.anchor = anchor.unwrap_or(NO_ANCHOR);
        Some(tally)
    }

    /// Adds a receipt, unless there is a more advanced one of the same writer.
    pub(super) fn add(&mut self, receipt: Receipt) {
        let rank = |it: &Receipt| (it.version, it.is_final, it.age);
        match position(&self.receipts, receipt.writer) {
            Ok(at) => {
                let older = self.receipts.get_mut(at);
                if let Some(older) = older.filter(|it| rank(it) < rank(&receipt)) {
                    *older = receipt;
                }
            }
            Err(at) => self.receipts.insert(at, receipt),
        }
    }

    pub(super) fn total(&self) -> i128 {
        self.absorbed.saturating_add(sum(&self.receipts))
    }
}

impl Map {
    /// Combines the folds of the key whose writes start at `first`. `None` if none counts.
    pub(super) fn tally(&self, first: WriteSlot) -> Option<Tally> {
        let (mut folds, mut unfolded, mut reduced) = (Vec::new(), Vec::new(), Vec::new());
        let receipts = self.receipts_of(first);
        let rank = |(origin, fold): &(Origin, Fold<'_>)| (fold.head().epoch, *origin);
        for (origin, write) in self.writes_of(first) {
            if let Some(fold) = Fold::of(&write) {
                let at = folds.partition_point(|it| rank(it) > rank(&(origin, fold)));
                folds.insert(at, (origin, fold));
                folds.truncate(MAX_FOLDS);
            } else if subtotal_of(&write).is_some() {
                unfolded.push(fingerprint(origin));
                if receipts.remainder(origin, &write) != Remainder::Whole {
                    reduced.push(fingerprint(origin));
                }
            }
        }
        unfolded.sort_unstable();
        Tally::of(&folds, &unfolded, &reduced)
    }

    /// Whether the only fold of a key counts with exactly its value: its anchor exists, and no
    /// subtotal supersedes a receipt.
    pub(super) fn is_intact(&self, first: WriteSlot, fold: &Fold<'_>) -> bool {
        let head = fold.head();
        let mut is_anchored = head.anchor == NO_ANCHOR;
        for (_, held) in self.writes.siblings(first) {
            let origin = self.origin_of(held);
            let Some(origin) = origin.filter(|it| started(*it) <= head.newest) else {
                continue;
            };
            let (writer, is_subtotal) = (fingerprint(origin), || subtotal_of(&held.write()));
            if writer == head.anchor {
                let remainder = self.receipts_of(first).remainder(origin, &held.write());
                is_anchored |= is_subtotal().is_some() && remainder == Remainder::Whole;
            } else if fold.lists(writer) && is_subtotal().is_some() {
                return false;
            }
        }
        is_anchored
    }

    /// What `folds`, which are all those of a key, add to its total, and the one that stands for
    /// them in a read. `None` if none counts.
    pub(in crate::model::replica) fn read_folds<'a>(
        &self,
        first: WriteSlot,
        folds: &[(Origin, Write<'a>)],
    ) -> Option<(i128, (Origin, Write<'a>))> {
        let fold = Fold::of(&folds.first()?.1)?;
        if let [only] = folds
            && self.is_intact(first, &fold)
        {
            return Some((fold.total.into(), *only));
        }
        let tally = self.tally(first)?;
        let leader = folds.iter().find(|(origin, _)| *origin == tally.leader)?;
        Some((tally.total(), *leader))
    }

    /// Whether some subtotals of a counter have been folded.
    #[must_use]
    pub(crate) fn has_fold(&self, key: &[u8]) -> bool {
        self.first_of(key).and_then(|it| self.tally(it)).is_some()
    }

    /// The latest subtotal of a writer that a counter's folds have a receipt of, even if a later
    /// subtotal supersedes it.
    #[must_use]
    pub fn receipt(&self, key: &[u8], origin: Origin) -> Option<i64> {
        Some(self.folded_part(self.first_of(key)?, origin)?.value)
    }

    /// Like [`Self::receipt`], for the key whose writes start at `first`.
    pub(super) fn folded_part(&self, first: WriteSlot, origin: Origin) -> Option<Part> {
        let writer = fingerprint(origin);
        let latest = (self.writes_of(first))
            .filter_map(|(_, write)| Fold::of(&write).filter(|it| it.lists(writer)))
            .filter_map(|fold| find(&fold.receipts(), writer))
            .max_by_key(|it| it.version)?;
        self.tally(first)?;
        Some(Part {
            version: latest.version,
            value: latest.value,
            base: None,
        })
    }
}
