//! Readiness and hand-over: a synced node has the map, and a successful leave loses no write.
//!
//! The checks assume last-write-wins keys and correct clocks, so that the write accepted last wins.

use core::fmt;
use core::time::Duration;
use std::collections::BTreeMap;

use gossip_core::{Key, NodeId};

/// What one node reads: for each key, the number of the write that the value came from.
pub(crate) type Reads = BTreeMap<Key, usize>;

/// What a write does to its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Put,
    /// A put whose TTL ends at this time since the start of the run.
    PutUntil(Duration),
    Delete,
}

/// Whether a node's data outlives its leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Departure {
    /// The node starts again from its store.
    KeepsStore,
    /// The node has no store, or never starts again.
    DiscardsData,
}

/// A write that a node lacks although the protocol has promised otherwise. Writes are numbered in
/// the order in which they were accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MissingWrite {
    /// A synced node lacks a value that a connected member held when the node started.
    #[non_exhaustive]
    WhileSynced {
        /// The key.
        key: Key,
        /// The number of the write.
        write: usize,
        /// The member that held it.
        holder: NodeId,
    },
    /// A leave succeeded, but no remaining member has a write.
    #[non_exhaustive]
    AfterLeave {
        /// The key.
        key: Key,
        /// The number of the write.
        write: usize,
        /// The node that accepted it.
        writer: NodeId,
    },
    /// A node lacks a write after convergence, and no leave reported the loss.
    #[non_exhaustive]
    AfterConvergence {
        /// The key.
        key: Key,
        /// The number of the write.
        write: usize,
    },
}

#[derive(Debug)]
struct Write {
    key: Key,
    writer: NodeId,
    change: Change,
    /// Whether its loss has been reported, by the node that left or as a violation.
    is_waived: bool,
}

/// Every accepted write, and the values that each node must have once it is synced.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    writes: Vec<Write>,
    /// The numbers of the writes to each key, in order.
    by_key: BTreeMap<Key, Vec<usize>>,
    /// For each node, the writes that members held when it started, each with one such member.
    required: BTreeMap<NodeId, BTreeMap<usize, NodeId>>,
}

impl Ledger {
    /// The number that the next accepted write gets.
    pub(crate) const fn next_number(&self) -> usize {
        self.writes.len()
    }

    /// Records an accepted write.
    pub(crate) fn on_write(&mut self, writer: NodeId, key: Key, change: Change) {
        let numbers = self.by_key.entry(key.clone()).or_default();
        numbers.push(self.writes.len());
        self.writes.push(Write {
            key,
            writer,
            change,
            is_waived: false,
        });
    }

    /// Records the start of a node, and what each connected member reads at that time.
    pub(crate) fn on_start(&mut self, node: NodeId, members: &[(NodeId, Reads)]) {
        let held = members
            .iter()
            .flat_map(|(holder, reads)| reads.values().map(|write| (*write, *holder)));
        self.required.insert(node, held.collect());
    }

    /// Records that the operator has declared a node synced, which promises nothing.
    pub(crate) fn on_override(&mut self, node: NodeId) {
        self.required.remove(&node);
    }

    /// Checks the reads of a node that reports that it is synced.
    pub(crate) fn check_synced(
        &self,
        now: Duration,
        node: NodeId,
        reads: &Reads,
    ) -> Option<MissingWrite> {
        let required = self.required.get(&node)?;
        self.missing(now, reads).find_map(|(write, key)| {
            let (holder, key) = (*required.get(&write)?, key.clone());
            Some(MissingWrite::WhileSynced { key, write, holder })
        })
    }

    /// Checks that a remaining member has each write that a successful leave could have lost: the
    /// node's own, and those of other writers unless its store keeps them.
    pub(crate) fn check_leave(
        &mut self,
        now: Duration,
        node: NodeId,
        departure: Departure,
        remaining: &[(NodeId, Reads)],
    ) -> Option<MissingWrite> {
        let is_lost = |(number, write): &(usize, &Write)| {
            let has_it = |(_, reads): &(NodeId, Reads)| self.includes(now, reads, *number);
            let is_due = write.writer == node || departure == Departure::DiscardsData;
            is_due && !write.is_waived && !remaining.iter().any(has_it)
        };
        let (write, lost) = self.writes.iter().enumerate().find(is_lost)?;
        let (key, writer) = (lost.key.clone(), lost.writer);
        self.waive_unreplicated(now, remaining);
        Some(MissingWrite::AfterLeave { key, write, writer })
    }

    /// Stops requiring the writes that some remaining member lacks, because a leave has reported an
    /// incomplete hand-over. One member is not enough: a key that it never had looks deleted.
    pub(crate) fn waive_unreplicated(&mut self, now: Duration, remaining: &[(NodeId, Reads)]) {
        let missing = remaining
            .iter()
            .flat_map(|(_, reads)| self.missing(now, reads));
        let missing: Vec<usize> = missing.map(|(number, _)| number).collect();
        for number in missing {
            if let Some(write) = self.writes.get_mut(number) {
                write.is_waived = true;
            }
        }
    }

    /// Checks that a node has every accepted write. Call this once the cluster has converged.
    pub(crate) fn check_converged(&self, now: Duration, reads: &Reads) -> Option<MissingWrite> {
        let (write, key) = self.missing(now, reads).next()?;
        let key = key.clone();
        Some(MissingWrite::AfterConvergence { key, write })
    }

    /// Whether a write is still required and `reads` lacks it.
    pub(crate) fn is_missing(&self, now: Duration, reads: &Reads, number: usize) -> bool {
        let is_required = self.writes.get(number).is_some_and(|it| !it.is_waived);
        is_required && !self.includes(now, reads, number)
    }

    /// The numbers and keys of the writes that are still required and that `reads` lacks.
    fn missing(&self, now: Duration, reads: &Reads) -> impl Iterator<Item = (usize, &Key)> {
        let writes = self.writes.iter().enumerate();
        writes
            .filter(move |(number, _)| self.is_missing(now, reads, *number))
            .map(|(number, write)| (number, &write.key))
    }

    /// Whether `reads` shows the effect of a write, or of a later one to the same key.
    fn includes(&self, now: Duration, reads: &Reads, number: usize) -> bool {
        let Some(Write { key, .. }) = self.writes.get(number) else {
            return false;
        };
        let read = reads.get(key);
        let explains = |write: &Write| match write.change {
            Change::Put => false,
            Change::PutUntil(expiry) => expiry <= now,
            Change::Delete => read.is_none(),
        };
        if read.is_some_and(|read| *read >= number) {
            return true;
        }
        let numbers = self.by_key.get(key).into_iter().flatten().rev();
        let later = numbers.take_while(|it| **it >= number);
        later.filter_map(|it| self.writes.get(*it)).any(explains)
    }
}

impl fmt::Display for MissingWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WhileSynced { key, write, holder } => write!(
                f,
                "is synced without write {write} to {key}, which {holder} held when it started"
            ),
            Self::AfterLeave { key, write, writer } => write!(
                f,
                "left successfully, but no member has write {write} to {key}, accepted by {writer}"
            ),
            Self::AfterConvergence { key, write } => {
                write!(f, "lacks write {write} to {key} after convergence")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const NOW: Duration = Duration::from_secs(10);
    const A: NodeId = NodeId::from_u64(1);
    const B: NodeId = NodeId::from_u64(2);
    const C: NodeId = NodeId::from_u64(3);

    fn key() -> Key {
        Key::new("k").unwrap()
    }

    /// Reads in which the only key has the value of this write, or is absent.
    fn reads(write: Option<usize>) -> Reads {
        write.map(|write| (key(), write)).into_iter().collect()
    }

    /// A ledger in which `A` has made these changes to the only key.
    fn ledger(changes: &[Change]) -> Ledger {
        let mut ledger = Ledger::default();
        for change in changes {
            ledger.on_write(A, key(), *change);
        }
        ledger
    }

    /// Checks what `C` reads when it is synced. `A` held write 1 when `C` started.
    fn synced(changes: &[Change], read: Option<usize>) -> Option<MissingWrite> {
        let mut ledger = ledger(changes);
        ledger.on_start(C, &[(A, reads(Some(1))), (B, reads(None))]);
        ledger.check_synced(NOW, C, &reads(read))
    }

    #[test]
    fn a_synced_node_with_a_missing_or_outdated_value_is_found() {
        let (key, write, holder) = (key(), 1, A);
        let expected = Some(MissingWrite::WhileSynced { key, write, holder });
        assert_eq!(synced(&[Change::Put; 2], None), expected);
        assert_eq!(synced(&[Change::Put; 2], Some(0)), expected);
        assert_eq!(synced(&[Change::Delete, Change::Put], None), expected);
        let unexpired = Change::PutUntil(NOW * 2);
        assert_eq!(synced(&[Change::Put, unexpired], None), expected);
    }

    #[test]
    fn a_synced_node_may_lack_a_replaced_deleted_or_expired_value() {
        assert_eq!(synced(&[Change::Put; 3], Some(2)), None);
        let deleted = [Change::Put, Change::Put, Change::Delete];
        assert_eq!(synced(&deleted, None), None);
        assert_eq!(synced(&[Change::Put, Change::PutUntil(NOW)], None), None);
    }

    #[test]
    fn a_synced_node_may_lack_a_write_made_after_its_start() {
        assert_eq!(synced(&[Change::Put; 3], Some(1)), None);
    }

    #[test]
    fn a_leave_must_hand_its_puts_and_deletes_to_one_member() {
        for (last, applied) in [(Change::Put, Some(1)), (Change::Delete, None)] {
            let leave = |read| {
                let remaining = [(B, reads(Some(0))), (C, reads(read))];
                let mut ledger = ledger(&[Change::Put, last]);
                ledger.check_leave(NOW, A, Departure::KeepsStore, &remaining)
            };
            let (key, write, writer) = (key(), 1, A);
            let expected = MissingWrite::AfterLeave { key, write, writer };
            assert_eq!(leave(Some(0)), Some(expected));
            assert_eq!(leave(applied), None);
        }
    }

    #[test]
    fn a_leave_that_discards_the_last_copy_of_another_writers_value_is_found() {
        let leave = |it| ledger(&[Change::Put]).check_leave(NOW, B, it, &[(C, reads(None))]);
        assert_eq!(leave(Departure::KeepsStore), None);
        let found = leave(Departure::DiscardsData);
        assert_matches!(found, Some(MissingWrite::AfterLeave { .. }));
    }

    #[test]
    fn an_incomplete_hand_over_excuses_only_the_writes_that_had_not_arrived() {
        let mut ledger = ledger(&[Change::Put; 2]);
        let missing = |write| Some(MissingWrite::AfterConvergence { key: key(), write });
        assert_eq!(ledger.check_converged(NOW, &reads(Some(0))), missing(1));
        ledger.waive_unreplicated(NOW, &[(B, reads(Some(0)))]);
        assert_eq!(ledger.check_converged(NOW, &reads(Some(0))), None);
        assert_eq!(ledger.check_converged(NOW, &reads(None)), missing(0));
    }
}
