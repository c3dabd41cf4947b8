//! The state of a replica and its accessors. The sibling modules add the operations.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;

use super::apply_order::ApplyOrder;
use super::budget::DEFAULT_STEP_BUDGET;
use super::change_queue::ChangeQueue;
use super::died::RecentDeaths;
use super::expiry_index::Expiries;
use super::key_index::KeyIndex;
use super::logs::{Frontier, LogSlot, Logs, OriginLog};
use super::losers::Losers;
use super::merge::Merge;
use super::own_log::RetiringLog;
use super::pruned_origins::PrunedOrigins;
use super::slab::{Held, Slab, WriteSlot};
use super::tombstones::Tombstones;
use super::unpushed::Unpushed;
use super::unstored::Unstored;
use super::watch_set::KeyWatches;
use super::write::{MAX_CONTEXT_DOTS, Write};
use crate::base::origin::Origin;
use crate::base::time::UnixTime;
use crate::model::member_log::table_hash::HashKey;

/// A replica of the map.
///
/// Invariants between method calls:
/// - Every visible write is at or below its log's frontier.
/// - An origin has a log or is a pruned origin, never both.
/// - Every held write is in its key's list, at its position in the apply order, and counted by its
///   log.
/// - `tombstones` lists the held writes without a value, and `expiries` those with a value and a
///   TTL.
#[derive(Clone, Debug)]
pub struct Map {
    pub(super) own: Origin,
    pub(super) logs: Logs,
    pub(super) slab: Slab,
    pub(super) key_index: KeyIndex,
    pub(super) apply_order: ApplyOrder,
    pub(super) tombstones: Tombstones,
    pub(super) expiries: Expiries,
    /// Tombstones and expired values that won over a concurrent value when their key last changed:
    /// see [`gc`](super::gc).
    pub(super) hiders: BTreeSet<WriteSlot>,
    pub(super) losers: Losers,
    pub(super) pruned_origins: PrunedOrigins,
    /// Whether the replica has removed a log, or adopted the effects of one that it does not keep,
    /// and has yet to announce that with an empty version in its own log: see
    /// [`pruned_origins`](super::pruned_origins).
    pub(super) owes_marker: bool,
    /// Incremented whenever a GC watermark or the prune stamp rises. A peer that did not need the
    /// list of live versions in an earlier epoch may need it now.
    pub(super) epoch: u64,
    /// The most recently dropped writes.
    pub(super) died: RecentDeaths,
    /// Incremented whenever writes die without being recorded in `died`. This invalidates the lists
    /// of live versions that were built earlier.
    pub(super) unrecorded_deaths: u64,
    /// The number of logs removed since the last pass that strips removed writers from causal
    /// contexts.
    pub(super) pruned_since_trim: usize,
    pub(super) max_context: usize,
    pub(super) wall: UnixTime,
    pub(super) unpushed: Unpushed,
    pub(super) changes: ChangeQueue,
    pub(super) watches: KeyWatches,
    pub(super) unstored: Unstored,
    /// The number of remote writes applied.
    pub(super) merged: u64,
    /// The number of atomic batches written locally or applied from pushes.
    pub(super) atomic_batches: u64,
    /// The number of tombstones collected.
    pub(super) collected: u64,
    pub(super) is_synced: bool,
    /// Whether the node is running its initial sync.
    pub(super) is_syncing: bool,
    /// The units of work that one [step](super::work) of a long operation may do.
    pub(super) step: usize,
    /// The delta that is being merged.
    pub(super) merge: Option<Box<Merge>>,
    /// How many keys in the index have no visible write.
    pub(super) hidden_keys: usize,
    /// How many keys in the index will have no visible write once the merge commits.
    pub(super) doomed_keys: usize,
    /// This node's log of an earlier generation, while its writes are being moved to the current
    /// one.
    pub(super) retiring: Option<RetiringLog>,
    /// The slot at which the pass that strips removed writers from causal contexts continues.
    /// `None` if no pass is running.
    pub(super) trim_from: Option<WriteSlot>,
}

impl Map {
    /// Creates an empty replica that writes as `own` and queues up to `changes` change events.
    #[must_use]
    pub fn new(own: Origin, cluster: &str, changes: usize) -> Self {
        Self {
            own,
            logs: Logs::new(HashKey::of(cluster)),
            slab: Slab::new(),
            key_index: KeyIndex::default(),
            apply_order: ApplyOrder::new(),
            tombstones: Tombstones::default(),
            expiries: Expiries::default(),
            hiders: BTreeSet::new(),
            losers: Losers::default(),
            pruned_origins: PrunedOrigins::default(),
            owes_marker: false,
            epoch: 0,
            died: RecentDeaths::default(),
            unrecorded_deaths: 0,
            pruned_since_trim: 0,
            max_context: MAX_CONTEXT_DOTS,
            wall: UnixTime::default(),
            unpushed: Unpushed::default(),
            changes: ChangeQueue::new(changes),
            watches: KeyWatches::default(),
            unstored: Unstored::default(),
            merged: 0,
            atomic_batches: 0,
            collected: 0,
            is_synced: false,
            is_syncing: false,
            step: DEFAULT_STEP_BUDGET,
            merge: None,
            hidden_keys: 0,
            doomed_keys: 0,
            retiring: None,
            trim_from: None,
        }
    }

    /// Whether this replica has received the complete map from a synced replica, or was declared
    /// synced as the first one.
    #[must_use]
    pub const fn is_synced(&self) -> bool {
        self.is_synced
    }

    /// Whether this replica answers an [`Ask::Delta`](super::Ask::Delta) even with an empty delta.
    pub(crate) const fn serves_initial_sync(&self) -> bool {
        self.is_synced || self.is_syncing
    }

    /// Sets whether the node is running its initial sync, in which it needs complete deltas.
    pub(crate) const fn set_syncing(&mut self, is_syncing: bool) {
        self.is_syncing = is_syncing;
    }

    /// Stops marking deltas as synced, because a peer may have more.
    pub(crate) const fn revoke_synced(&mut self) {
        self.is_synced = false;
    }

    /// Declares this replica synced, because no known peer could have more.
    pub const fn set_synced(&mut self) {
        self.is_synced = true;
    }

    /// Sets the maximum number of entries in a causal context that also lists indirectly replaced
    /// writes. Any value is safe; tests vary it.
    pub const fn limit_contexts(&mut self, dots: usize) {
        self.max_context = dots;
    }

    /// The node id and generation under which this replica writes.
    #[must_use]
    pub const fn own(&self) -> Origin {
        self.own
    }

    /// The number of keys, including deleted ones.
    #[must_use]
    pub const fn keys(&self) -> usize {
        self.key_index.len().saturating_sub(self.hidden_keys)
    }

    /// The number of held writes, including tombstones.
    #[must_use]
    pub const fn writes(&self) -> usize {
        self.slab.len()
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
        self.slab.bytes()
    }

    /// The total size of the writes without a value: deletes and erased values.
    #[must_use]
    pub const fn dead_bytes(&self) -> usize {
        self.slab.dead_bytes()
    }

    /// The number of remote writes applied.
    #[must_use]
    pub const fn merged(&self) -> u64 {
        self.merged
    }

    /// The number of atomic batches written locally or applied from pushes.
    #[must_use]
    pub const fn atomic_batches(&self) -> u64 {
        self.atomic_batches
    }

    /// The number of tombstones and expired writes collected.
    #[must_use]
    pub const fn collected(&self) -> u64 {
        self.collected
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
        self.logs.raise(log, upto);
        self.logs.raise_gc_watermark(log, upto);
    }

    /// The latest known version of a writer's log, or 0 if there is no such log.
    #[must_use]
    pub fn frontier(&self, origin: Origin) -> u64 {
        self.logs.frontier(origin)
    }

    /// Every write that is held, with its writer, in no particular order.
    pub fn held(&self) -> impl Iterator<Item = (Origin, Write<'_>)> {
        self.slab
            .slots()
            .filter_map(|(_, held)| Some((self.origin_of(held)?, held.write())))
    }

    /// Whether peers would reject this replica's writes, because its log may have been pruned and
    /// forgotten. If so, it must open a log under a later generation before the next write.
    #[must_use]
    pub fn is_outdated(&self) -> bool {
        self.rejects_origin(self.own)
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

    /// Makes every outgoing delta transfer decide again whether its peer needs the list of live
    /// versions, and invalidates existing lists. Call this after garbage collection or log removal
    /// that `died` does not record.
    pub(super) const fn begin_epoch(&mut self) {
        self.epoch = self.epoch.saturating_add(1);
        self.unrecorded_deaths = self.unrecorded_deaths.saturating_add(1);
    }

    /// Checks the invariants of the whole replica. O(n log n).
    #[cfg(test)]
    pub(super) fn check(&self) {
        self.logs.check();
        self.slab.check();
        self.key_index.check(&self.slab);
        let mut held = alloc::collections::BTreeMap::<LogSlot, u32>::new();
        let mut tombstones = Tombstones::default();
        for (slot, write) in self.slab.all_slots() {
            let log = self.logs.at(write.log).unwrap();
            if !self.slab.is_hidden(slot) {
                let listed = self.logs.slot(log.origin);
                assert_eq!(listed, Some(write.log), "the log exists");
                assert!(write.version <= log.frontier, "what is held is known");
            }
            let applied = self.apply_order.at(write.position);
            assert_eq!(applied, Some(super::apply_order::Applied::Write(slot)));
            let key_pos = self.key_index.find(&self.slab, write.key()).unwrap();
            let siblings = self.slab.linked(self.key_index.first(key_pos));
            assert_eq!(siblings.filter(|(other, _)| *other == slot).count(), 1);
            *held.entry(write.log).or_default() += 1;
            tombstones.insert(slot, write);
        }
        assert_eq!(tombstones, self.tombstones);
        self.check_expiries();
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
                assert_eq!(applied, Some(super::apply_order::Applied::Frontier(slot)));
            }
        }
        self.apply_order
            .check(self.slab.all_slots().count() + risen);
        let keys: BTreeSet<&[u8]> = self.slab.slots().map(|(_, held)| held.key()).collect();
        assert_eq!(keys.len(), self.keys());
    }
}
