//! The sender's live set, built in [steps](super::super::work) while the map keeps changing.
//!
//! The builder fixes the frontiers first, then scans the slab, then encodes what it found. A write
//! keeps its slot, so the scan finds every write that is live throughout. One that dies meanwhile
//! may or may not be listed; the session reports its death in either case.
//!
//! The live set of a checkpoint also lists the writes that the journal has recorded since.

use alloc::collections::{BTreeMap, VecDeque};

use super::live_set::{LivePartKind, LiveSetPart, SegmentWriter};
use crate::base::origin::Origin;
use crate::model::replica::budget::{Budget, LOOKUP_COST};
use crate::model::replica::map::Map;
use crate::model::replica::storage::journal::Former;
use crate::model::replica::storage::logs::Frontier;
use crate::model::replica::storage::paged::Paged;
use crate::model::replica::storage::slab::WriteSlot;

/// A list of the map's live versions under construction: one or more run-length encoded segments
/// per log, ordered by writer, followed by the writers whose logs have been pruned.
#[derive(Clone, Debug, Default)]
pub(crate) struct LiveSetBuilder {
    /// The finished parts.
    pub(crate) parts: Paged<LiveSetPart>,
    /// The slots that are yet to be scanned.
    unscanned: core::ops::Range<WriteSlot>,
    /// For a checkpoint: the entries of the journal that are yet to be scanned.
    unread: Option<core::ops::Range<u64>>,
    /// The versions that are yet to be encoded, as bitmaps by writer and `version / 64`.
    versions: BTreeMap<(Origin, u64), u64>,
    /// The logs that are yet to be encoded.
    logs: VecDeque<SegmentWriter>,
    /// The writers of removed logs, each with its last version, that are yet to be added.
    pruned: VecDeque<(Origin, u64)>,
}

impl LiveSetBuilder {
    /// Starts listing the live versions of a map, which must not be busy with a merge or a move of
    /// its own log. O(logs).
    pub(crate) fn new(map: &Map) -> Self {
        Self::up_to(map, map.logs.iter().map(|log| log.to_frontier()))
    }

    /// Starts listing the versions that were live when the map had these frontiers, and its journal
    /// had `recorded` entries.
    pub(super) fn of_checkpoint(
        map: &Map,
        logs: impl Iterator<Item = Frontier>,
        recorded: u64,
    ) -> Self {
        Self {
            unread: Some(recorded..map.journal.count()),
            ..Self::up_to(map, logs)
        }
    }

    fn up_to(map: &Map, logs: impl Iterator<Item = Frontier>) -> Self {
        Self {
            parts: Paged::new(),
            unscanned: 0..map.writes.end(),
            unread: None,
            versions: BTreeMap::new(),
            logs: logs
                .map(|log| SegmentWriter::new(log.origin, log.frontier, LivePartKind::Live))
                .collect(),
            pruned: map.pruned_origins.iter().collect(),
        }
    }

    /// Whether the list is still unfinished.
    pub(super) fn is_building(&self) -> bool {
        !self.logs.is_empty() || !self.pruned.is_empty()
    }

    /// Whether the journal has evicted entries that the list of a checkpoint still needs.
    pub(super) fn has_lost_journal(&self, map: &Map) -> bool {
        (self.unread.as_ref()).is_some_and(|it| map.journal.after(it.start).is_none())
    }

    /// Continues building the list until it is finished or `budget` is spent.
    pub(super) fn build(&mut self, map: &Map, budget: &mut Budget) {
        debug_assert!(
            !self.has_lost_journal(map),
            "the session has dropped its step"
        );
        if let Some(unread) = self.unread.as_mut().filter(|_| !self.unscanned.is_empty()) {
            // These writes may have died before the scan has reached them.
            unread.end = map.journal.count();
        }
        while budget.has_remaining() && self.is_building() {
            budget.spend(LOOKUP_COST);
            if let Some(slot) = self.unscanned.next() {
                if let Some(held) = map.writes.get(slot)
                    && let Some(origin) = map.origin_of(held)
                {
                    self.add(origin, held.version);
                }
            } else if let Some(count) = self.unread.as_mut().and_then(Iterator::next) {
                let entry = map.journal.after(count).and_then(|mut it| it.next());
                if let Some((_, Former::Dropped(origin, version, _))) = entry {
                    self.add(*origin, *version);
                }
            } else {
                self.unread = None;
                self.encode_next(budget);
            }
        }
        if self.logs.is_empty() {
            self.logs = VecDeque::new();
        }
        if self.pruned.is_empty() {
            self.pruned = VecDeque::new();
        }
    }

    fn add(&mut self, origin: Origin, version: u64) {
        // A log that began after the live set has no segments.
        let log = self
            .logs
            .binary_search_by_key(&origin, SegmentWriter::origin);
        if log.is_ok() {
            let word = self.versions.entry((origin, version.div_euclid(64)));
            *word.or_default() |= 1 << (version % 64);
        }
    }

    /// Does the next unit of encoding: up to 64 versions of a log, the end of a log, or the record
    /// of a removed log.
    fn encode_next(&mut self, budget: &mut Budget) {
        let Some(log) = self.logs.front_mut() else {
            if let Some((origin, upto)) = self.pruned.pop_front() {
                self.parts.push(LiveSetPart::pruned(origin, upto));
            }
            return;
        };
        let next = self.versions.first_entry();
        if let Some(entry) = next.filter(|entry| entry.key().0 == log.origin()) {
            let ((_, word), bits) = entry.remove_entry();
            for bit in (0..64_u64).filter(|bit| bits >> bit & 1 == 1) {
                budget.spend(1);
                log.push(&mut self.parts, word.saturating_mul(64).saturating_add(bit));
            }
        } else if let Some(log) = self.logs.pop_front() {
            log.finish(&mut self.parts);
        }
    }

    /// Frees, within `budget`, the data whose size grows with the map. Returns whether all is
    /// freed.
    pub(crate) fn free(&mut self, budget: &mut Budget) -> bool {
        budget.free(|| self.versions.pop_first()) && budget.free(|| self.parts.pop())
    }
}
