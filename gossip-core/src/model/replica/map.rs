//! The components of a replica, and its accessors. The other modules add the operations that span
//! several components.

use alloc::boxed::Box;

use super::budget::DEFAULT_STEP_BUDGET;
use super::counter::marks::ReceiptLimits;
use super::delta::died::RecentDeaths;
use super::delta::merge::Merge;
use super::delta::sync_state::SyncState;
use super::gc::context_trim::ContextTrim;
use super::gc::expiry_index::Expiries;
use super::gc::garbage::Garbage;
use super::gc::pruned_origins::PrunedOrigins;
use super::local::history::History;
use super::local::own_log::RetiringLog;
use super::push::unpushed::Unpushed;
use super::storage::apply_order::ApplyOrder;
use super::storage::journal::Journal;
use super::storage::logs::{Frontier, LogSlot, Logs, OriginLog};
use super::storage::slab::{Held, WriteSlot};
use super::storage::write_table::WriteTable;
use super::store::unstored::{Source, Unstored};
use super::watch::change_queue::ChangeQueue;
#[cfg(feature = "unstable-hosting")]
use super::watch::listing_set::Listings;
use super::watch::section_watches::SectionWatches;
use super::watch::watch_set::KeyWatches;
use super::write::{MAX_CONTEXT_DOTS, Write};
use crate::base::origin::Origin;
use crate::base::time::UnixTime;
use crate::model::member_log::table_hash::HashKey;

/// A replica of the map.
///
/// Invariants between method calls:
/// - Every visible write is at or below its log's frontier.
/// - An origin has a log or is a pruned origin, never both.
/// - Every held write is at its position in the apply order, and counted by its log.
/// - `garbage` lists the held writes without a value, and `expiries` those with a value that
///   expires.
#[derive(Clone, Debug)]
pub struct Map {
    // The replicated state.
    pub(super) writes: WriteTable,
    pub(super) logs: Logs,
    pub(super) pruned_origins: PrunedOrigins,

    // Local writes.
    pub(super) own: Origin,
    pub(super) retiring: Option<RetiringLog>,
    pub(super) history: History,
    pub(super) unpushed: Unpushed,
    pub(super) receipt_limits: ReceiptLimits,

    // Deltas.
    pub(super) apply_order: ApplyOrder,
    pub(super) journal: Journal,
    pub(super) died: RecentDeaths,
    /// The delta that is being merged.
    pub(super) merge: Option<Box<Merge>>,
    pub(super) sync: SyncState,

    // Expiry and collection.
    /// The time by which reads decide expiry.
    pub(super) wall: UnixTime,
    pub(super) expiries: Expiries,
    pub(super) garbage: Garbage,
    pub(super) trim: ContextTrim,
    pub(super) has_had_counters: bool,
    /// If not, no put needs to look for a counter or its start value.
    pub(super) has_had_merge_writes: bool,

    // What the application and the store have yet to see.
    pub(super) changes: ChangeQueue,
    pub(super) watches: KeyWatches,
    pub(super) section_watches: SectionWatches,
    #[cfg(feature = "unstable-hosting")]
    pub(super) listings: Listings,
    pub(super) unstored: Unstored,

    /// The number of remote writes applied.
    merged: u64,
    /// The number of atomic batches written locally or applied from pushes.
    atomic_batches: u64,
    max_context: usize,
    /// The units of work that one [step](super::work) of a long operation may do.
    pub(super) step: usize,
}

impl Map {
    /// Creates an empty replica that writes as `own` and queues up to `changes` change events.
    #[must_use]
    pub fn new(own: Origin, cluster: &str, changes: usize) -> Self {
        Self {
            writes: WriteTable::new(),
            logs: Logs::new(HashKey::of(cluster)),
            pruned_origins: PrunedOrigins::default(),
            own,
            retiring: None,
            history: History::default(),
            unpushed: Unpushed::default(),
            receipt_limits: ReceiptLimits::UNLIMITED,
            apply_order: ApplyOrder::new(),
            journal: Journal::default(),
            died: RecentDeaths::default(),
            merge: None,
            sync: SyncState::default(),
            wall: UnixTime::default(),
            expiries: Expiries::default(),
            garbage: Garbage::default(),
            trim: ContextTrim::default(),
            has_had_counters: false,
            has_had_merge_writes: false,
            changes: ChangeQueue::new(changes),
            watches: KeyWatches::default(),
            section_watches: SectionWatches::default(),
            #[cfg(feature = "unstable-hosting")]
            listings: Listings::default(),
            unstored: Unstored::default(),
            merged: 0,
            atomic_batches: 0,
            max_context: MAX_CONTEXT_DOTS,
            step: DEFAULT_STEP_BUDGET,
        }
    }

    /// Whether this replica has received the complete map from a replica with a basis, or was
    /// declared the first one (rule M12a). The initial sync may still wait for other members.
    #[must_use]
    pub(crate) const fn has_basis(&self) -> bool {
        self.sync.has_basis()
    }

    /// Whether this replica answers an [`Ask::Delta`](super::Ask::Delta) even with an empty delta.
    pub(crate) const fn serves_initial_sync(&self) -> bool {
        self.sync.serves_complete_delta()
    }

    /// Sets whether the node is running its initial sync, in which it needs complete deltas.
    pub(crate) const fn set_syncing(&mut self, is_syncing: bool) {
        self.sync.set_syncing(is_syncing);
    }

    /// Stops marking deltas as synced, because a peer may have more.
    pub(crate) const fn revoke_basis(&mut self) {
        self.sync.set_basis(false);
    }

    /// Declares that this replica has a basis, because no known peer could have more.
    pub const fn set_basis(&mut self) {
        self.sync.set_basis(true);
    }

    /// Sets the maximum number of entries in a causal context that also lists indirectly replaced
    /// writes. Any value is safe; tests vary it.
    pub const fn limit_contexts(&mut self, dots: usize) {
        self.max_context = dots;
    }

    pub(super) const fn max_context(&self) -> usize {
        self.max_context
    }

    /// The node id and generation under which this replica writes.
    #[must_use]
    pub const fn own(&self) -> Origin {
        self.own
    }

    /// The number of keys, including deleted ones.
    #[must_use]
    pub const fn keys(&self) -> usize {
        self.writes.keys()
    }

    /// The number of held writes, including tombstones.
    #[must_use]
    pub const fn writes(&self) -> usize {
        self.writes.slab().len()
    }

    /// The number of logs in the version vector.
    #[must_use]
    pub fn logs(&self) -> usize {
        self.logs.len()
    }

    /// The number of logs that have lost their writer and hold no writes.
    #[must_use]
    pub const fn empty_logs(&self) -> usize {
        self.logs.empty()
    }

    /// The total size of all writes.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.writes.slab().bytes()
    }

    /// The total size of the writes without a value: deletes and erased values.
    #[must_use]
    pub const fn dead_bytes(&self) -> usize {
        self.writes.slab().dead_bytes()
    }

    /// A hash of the writes that give shared keys a value.
    #[cfg(any(test, feature = "unstable-hosting"))]
    pub(crate) const fn shared_hash(&self) -> u64 {
        self.writes.slab().shared_hash()
    }

    /// The number of remote writes applied.
    #[must_use]
    pub(crate) const fn merged(&self) -> u64 {
        self.merged
    }

    pub(super) const fn count_merged(&mut self, writes: u64) {
        self.merged = self.merged.saturating_add(writes);
    }

    /// Counts writes that take effect together, if they are more than one.
    pub(super) fn count_batch(&mut self, writes: usize) {
        self.atomic_batches = self.atomic_batches.saturating_add((writes > 1).into());
    }

    /// The number of atomic batches written locally or applied from pushes.
    #[must_use]
    pub(crate) const fn atomic_batches(&self) -> u64 {
        self.atomic_batches
    }

    /// The number of tombstones and expired writes collected.
    #[must_use]
    pub const fn collected(&self) -> u64 {
        self.garbage.collected()
    }

    /// The writers whose empty logs have been removed but are still remembered, each with the
    /// version up to which its writes are dead.
    pub fn pruned_origins(&self) -> impl Iterator<Item = (Origin, u64)> {
        self.pruned_origins.iter()
    }

    /// The latest known version and GC watermark of every log, ordered by writer.
    pub fn frontiers(&self) -> impl Iterator<Item = Frontier> {
        self.logs.iter().map(OriginLog::to_frontier)
    }

    /// For each log that has changed a shared key, the latest version that may have done so. A
    /// replica that has reached them all lacks at most member state.
    pub(crate) fn shared_frontiers(&self) -> impl Iterator<Item = (Origin, u64)> {
        let frontiers = self
            .logs
            .iter()
            .map(|log| (log.origin, log.shared_frontier()));
        frontiers.filter(|(_, frontier)| *frontier > 0)
    }

    /// Changes whenever one of the [shared frontiers](Self::shared_frontiers) rises.
    pub(crate) fn shared_revision(&self) -> u64 {
        self.logs.shared_revision()
    }

    /// The latest known version of a writer's log, even if that log has been removed and only a
    /// record of it remains.
    pub(super) fn known(&self, origin: Origin) -> u64 {
        match self.logs.get(origin) {
            Some(log) => log.frontier,
            None => self.pruned_origins.upto(origin),
        }
    }

    /// Returns the log of a writer whose new versions are about to be applied, after calling
    /// [`Logs::mark`]. Creates the log, or restores a pruned one, if necessary. `None` if there are
    /// too many logs.
    pub(super) fn open(&mut self, origin: Origin) -> Option<LogSlot> {
        let log = match self.logs.slot(origin) {
            Some(log) => log,
            None => {
                let log = self.logs.ensure(origin)?;
                self.unprune(origin, log);
                log
            }
        };
        self.logs.mark(log, self.apply_order.latest());
        Some(log)
    }

    /// Restores the log of a writer that was pruned and has new writes. The versions up to which it
    /// was pruned count as known and garbage-collected.
    pub(super) fn unprune(&mut self, origin: Origin, log: LogSlot) {
        let upto = self.pruned_origins.remove(origin);
        if self.logs.raise(log, upto) {
            // Earlier states list the log as pruned.
            self.journal.clear();
        }
        self.logs.raise_gc_watermark(log, upto);
    }

    /// The latest known version of a writer's log, or 0 if there is no such log.
    #[must_use]
    pub fn frontier(&self, origin: Origin) -> u64 {
        self.logs.frontier(origin)
    }

    /// Whether a write is unknown here, and would be accepted.
    pub(crate) fn lacks(&self, (origin, version): (Origin, u64)) -> bool {
        self.known(origin) < version && !self.rejects_origin(origin)
    }

    /// Every write that is held, with its writer, in no particular order.
    pub fn held(&self) -> impl Iterator<Item = (Origin, Write<'_>)> {
        self.writes
            .slots()
            .filter_map(|(_, held)| Some((self.origin_of(held)?, held.write())))
    }

    /// Whether peers would reject this replica's writes, because its log may have been pruned and
    /// forgotten. If so, it must open a log under a later generation before the next write.
    #[must_use]
    pub fn is_outdated(&self) -> bool {
        self.rejects_origin(self.own)
    }

    pub(crate) const fn section_watches(&self) -> &SectionWatches {
        &self.section_watches
    }

    pub(crate) const fn section_watches_mut(&mut self) -> &mut SectionWatches {
        &mut self.section_watches
    }

    /// The tracker of unstored changes, with the state that it reads.
    pub(super) fn unstored(&mut self) -> (&mut Unstored, Source<'_>) {
        let source = Source::new(&self.writes, &self.logs, self.step);
        (&mut self.unstored, source)
    }

    /// Records that a write must be saved to the store, because it is new or has changed.
    pub(super) fn mark_unstored(&mut self, slot: WriteSlot) {
        let (unstored, source) = self.unstored();
        unstored.record_write(source, slot);
    }

    /// The writer of a held write.
    pub(super) fn origin_of(&self, held: &Held) -> Option<Origin> {
        self.logs.at(held.log).map(|log| log.origin)
    }

    /// Whether a writer's writes are rejected: it has no log here, and is so old that its log may
    /// have been pruned and forgotten, here or by a peer.
    pub(crate) fn rejects_origin(&self, origin: Origin) -> bool {
        self.pruned_origins.may_have_forgotten(origin) && self.logs.slot(origin).is_none()
    }

    /// Checks the invariants of the whole replica. O(n log n).
    #[cfg(test)]
    pub(super) fn check(&self) {
        self.logs.check();
        self.writes.check();
        let mut held = alloc::collections::BTreeMap::<LogSlot, u32>::new();
        let mut garbage = Garbage::default();
        for (slot, write) in self.writes.all_slots() {
            let log = self.logs.at(write.log).unwrap();
            if !self.writes.is_hidden(slot) {
                let listed = self.logs.slot(log.origin);
                assert_eq!(listed, Some(write.log), "the log exists");
                assert!(write.version <= log.frontier, "what is held is known");
            }
            let applied = self.apply_order.at(write.position);
            assert_eq!(
                applied,
                Some(super::storage::apply_order::Applied::Write(slot))
            );
            let key_pos = self.writes.find(write.key()).unwrap();
            let siblings = self.writes.linked(self.writes.first(key_pos));
            assert_eq!(siblings.filter(|(other, _)| *other == slot).count(), 1);
            *held.entry(write.log).or_default() += 1;
            garbage.add_tombstone(slot, write);
        }
        assert_eq!(garbage.tombstones(), self.garbage.tombstones());
        assert_eq!(garbage.state_tombstones(), self.garbage.state_tombstones());
        self.expiries.check(&self.writes);
        let mut risen = 0;
        for log in self.logs.iter() {
            let slot = self.logs.slot(log.origin).unwrap();
            let is_rising = (self.merge.as_ref()).is_some_and(|merge| merge.holds(log.origin));
            let writes = held.get(&slot).copied().unwrap_or(0);
            assert_eq!(log.held, writes + u32::from(is_rising));
            assert_eq!(self.pruned_origins.upto(log.origin), 0, "pruned, or a log");
            if log.position > 0 {
                risen += 1;
                let applied = self.apply_order.at(log.position);
                assert_eq!(
                    applied,
                    Some(super::storage::apply_order::Applied::Frontier(slot))
                );
            }
        }
        self.apply_order
            .check(self.writes.all_slots().count() + risen);
        let keys: alloc::collections::BTreeSet<&[u8]> =
            self.writes.slots().map(|(_, held)| held.key()).collect();
        assert_eq!(keys.len(), self.keys());
    }
}
