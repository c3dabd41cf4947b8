//! A replica of the shared map: a delta-state CRDT in which any node can write any key.
//!
//! Every write is an entry in the log of its **origin** (a node id and a generation). Its **dot**,
//! the pair (origin, version), identifies it permanently. A replica stores only live writes. For
//! each origin it has a **frontier** (max version): it knows every version up to the frontier, and
//! a known version that it does not hold is dead. The frontiers form its version vector. A write
//! carries its causal **context**: the key's version vector as the writer knew it, including the
//! contexts of the writes that it replaces. A write that is covered by another write's context is
//! dead. Writes of one key that do not cover each other are **siblings**.
//!
//! This is an optimized observed-remove map without tombstones for replaced writes (Bieniusa et
//! al., *An Optimized Conflict-free Replicated Set*, 2012) over dotted version vectors (Preguiça et
//! al., *Dotted Version Vectors*, 2010). It replicates through causal deltas (Almeida et al.,
//! *Delta State Replicated Data Types*, 2018).
//!
//! # Rules
//!
//! 1. *Deltas are atomic.* A delta is staged in a [`DeltaReceiver`] until it is complete. Then
//!    drops, new writes, frontiers and GC watermarks take effect together, even if the merge takes
//!    many [steps](Map::work). The sender streams its writes in the order in which it applied them,
//!    until the stream has caught up. Only the same sender can resume a delta.
//! 2. *Delivery is causal.* A replica applies a pushed batch only if the batch is contiguous with
//!    its frontier and its frontiers cover the batch's contexts. Otherwise the batch is buffered.
//! 3. *A GC watermark covers every lost context.* A context lists the replaced writes and, if it
//!    stays small, the writes that those had replaced. A replica that drops a write whose context
//!    no other write carries raises the watermark of that write's log, as if it had collected a
//!    tombstone (rule 4). Dots of pruned origins are omitted.
//! 4. *Tombstones* are ordinary writes. They are collected after a grace period, or earlier under
//!    memory pressure. Collection raises the **GC watermark** (`floor`) of their log.
//! 5. *A peer below a watermark gets the live set first.* The **live set** lists the live versions
//!    of every origin, because a tombstone in one log kills writes in others. The receiver drops
//!    every unlisted write at or below the sender's frontiers. Writes that die after the live set
//!    was built are listed later in the stream.
//! 6. *Closed logs are kept* and served like any other. One without live writes is an **empty
//!    log**. After a long time, or when there are too many, an empty log leaves the version vector
//!    and becomes a **pruned origin**: all versions up to its frontier are dead, and later ones are
//!    accepted as new. The replica that prunes it writes a **prune marker**, an empty version that
//!    raises the watermark of its own log. When pruned origins are eventually forgotten, the
//!    **prune stamp** rises to their generation. An unknown origin at or below the prune stamp is
//!    rejected unless it is a pruned origin, and any writes held from it are dropped.
//!
//! # Reads
//!
//! Among [`LastWriteWins`] siblings, a read returns the one with the greatest stamp; the origin
//! breaks ties. The losers are kept until a write that has seen them replaces them. A read returns
//! all [`KeepSiblings`] siblings. The siblings depend only on the known writes, so replicas that
//! know the same writes read the same values. A tombstone that hides losing siblings is not
//! collected, because they would reappear. A replica first writes another tombstone that covers
//! them.
//!
//! # Types
//!
//! [`Map`] is the replica. [`DeltaSender`] and [`DeltaReceiver`] are the two ends of a delta. A
//! [`Run`] is a pushed batch of writes, and [`RecentRuns`] buffers batches that arrived early or
//! that peers may request. None of them depends on nodes, clocks or sockets.
//!
//! [`LastWriteWins`]: crate::Policy::LastWriteWins
//! [`KeepSiblings`]: crate::Policy::KeepSiblings

mod apply_order;
mod budget;
mod changes;
mod chunk;
mod delta_apply;
mod delta_changes;
mod delta_codec;
mod delta_receiver;
mod delta_sender;
mod died;
mod expiry;
mod gc;
mod insert;
mod key_index;
mod live_set;
mod live_set_builder;
mod logs;
mod marks;
mod overhead;
mod paged;
mod prune;
mod pruned_origins;
mod pull;
mod push;
mod put;
mod read;
mod recent_runs;
mod reopen;
mod slab;
#[cfg(feature = "store")]
mod stored;
mod unstored;
mod version_vector;
mod work;
mod write;

#[cfg(test)]
mod tests;

use alloc::boxed::Box;
use alloc::collections::BTreeSet;

use smallvec::SmallVec;

use crate::base::time::UnixTime;
use crate::model::member_log::table_hash::HashKey;
use apply_order::ApplyOrder;
use changes::ChangeQueue;
use delta_apply::Merge;
use died::Died;
use expiry::Expiries;
use key_index::KeyIndex;
use logs::{LogSlot, Logs, OriginLog};
use pruned_origins::PrunedOrigins;
use push::Unpushed;
use reopen::RetiringLog;
use slab::{Held, Slab, WriteSlot};
use unstored::Unstored;

pub use crate::base::origin::{MAX_CONFLICT_VERSIONS, Origin, Version};
pub use changes::{Conflict, DroppedValue, MapChange, ValueChange};
pub use chunk::{ChunkEnd, ChunkHead, Cursor, DeltaPiece, LiveSegment, read_chunk};
pub use delta_codec::EncodedItems;
pub use delta_receiver::{ApplyLimits, ChunkOutcome, DeltaReceiver};
pub use delta_sender::{DeltaSender, PullReply};
pub use logs::Frontier;
#[cfg(all(test, feature = "map", feature = "store"))]
pub(crate) use paged::accesses;
pub use prune::PruneLimits;
pub use pull::{Ask, Pull, VectorItem, read_pull, write_pull};
pub use push::{Pushed, Run};
pub use put::Put;
pub use read::Reading;
pub use recent_runs::{RecentRuns, Taken, Wanted, read_wanted, write_wanted};
pub use reopen::OwnLog;
#[cfg(feature = "store")]
pub use stored::StoredReplica;
pub use version_vector::ReplicaSummary;
pub use write::{CausalContext, ContextDots, Replaces, Write};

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
    own: Origin,
    logs: Logs,
    slab: Slab,
    key_index: KeyIndex,
    apply_order: ApplyOrder,
    /// Deletes and erased values, by the Unix millisecond at which their grace period starts.
    tombstones: BTreeSet<(u64, WriteSlot)>,
    expiries: Expiries,
    /// Dead writes that hid a concurrent value when their key last changed: see [`gc`].
    hiders: BTreeSet<WriteSlot>,
    pruned_origins: PrunedOrigins,
    /// Whether the replica has pruned or lost state that no prune marker covers yet: see
    /// [`pruned_origins`].
    owes_marker: bool,
    /// Incremented whenever a GC watermark or the prune stamp rises. A peer that needed no live set
    /// in an earlier epoch may need one now.
    epoch: u64,
    /// The most recent deaths.
    died: Died,
    /// Incremented whenever writes die without being recorded in `died`. This invalidates the live
    /// sets that were built earlier.
    unrecorded_deaths: u64,
    /// The number of logs removed since contexts were last trimmed.
    pruned_since_trim: usize,
    max_context: usize,
    wall: UnixTime,
    unpushed: Unpushed,
    changes: ChangeQueue,
    unstored: Unstored,
    /// The number of remote writes applied.
    merged: u64,
    /// The number of tombstones collected.
    collected: u64,
    is_synced: bool,
    /// Whether a complete delta from a synced peer has been applied.
    has_synced_delta: bool,
    /// The budget of one [step](work).
    step: usize,
    /// The delta that is being merged.
    merge: Option<Box<Merge>>,
    /// How many keys in the index have no visible write.
    hidden_keys: usize,
    /// How many keys in the index will have no visible write once the merge commits.
    doomed_keys: usize,
    /// The earlier own log whose writes are being moved to the current one.
    retiring: Option<RetiringLog>,
    /// The slot at which trimming of contexts continues.
    trim_from: Option<WriteSlot>,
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
            tombstones: BTreeSet::new(),
            expiries: Expiries::default(),
            hiders: BTreeSet::new(),
            pruned_origins: PrunedOrigins::default(),
            owes_marker: false,
            epoch: 0,
            died: Died::default(),
            unrecorded_deaths: 0,
            pruned_since_trim: 0,
            max_context: put::MAX_CONTEXT_DOTS,
            wall: UnixTime::default(),
            unpushed: Unpushed::default(),
            changes: ChangeQueue::new(changes),
            unstored: Unstored::default(),
            merged: 0,
            collected: 0,
            is_synced: false,
            has_synced_delta: false,
            step: budget::DEFAULT_STEP_BUDGET,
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

    /// Whether a complete delta from a synced peer has been applied.
    pub(crate) const fn has_synced_delta(&self) -> bool {
        self.has_synced_delta
    }

    /// Declares this replica synced, because no known peer could have more.
    pub const fn set_synced(&mut self) {
        self.is_synced = true;
    }

    /// Sets the maximum number of dots in a context that also lists indirectly replaced writes. Any
    /// value is safe; tests vary it.
    pub const fn limit_contexts(&mut self, dots: usize) {
        self.max_context = dots;
    }

    /// The origin under which this replica writes.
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

    /// The number of closed logs without writes.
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

    /// The number of tombstones and expired writes collected.
    #[must_use]
    pub const fn collected(&self) -> u64 {
        self.collected
    }

    /// The recorded pruned origins, each with the version up to which its writes are dead.
    pub fn pruned_origins(&self) -> impl Iterator<Item = (Origin, u64)> {
        self.pruned_origins.iter()
    }

    /// The frontier of every log, ordered by origin.
    pub fn frontiers(&self) -> impl Iterator<Item = Frontier> {
        self.logs.iter().map(OriginLog::to_frontier)
    }

    /// The highest known version of an origin: its frontier, or the version at which it was pruned.
    fn known(&self, origin: Origin) -> u64 {
        match self.logs.get(origin) {
            Some(log) => log.frontier,
            None => self.pruned_origins.upto(origin),
        }
    }

    /// Returns the log of an origin whose frontier is about to rise, after calling [`Logs::mark`].
    /// Creates or unprunes the log if necessary. `None` if there are too many logs.
    fn open(&mut self, origin: Origin) -> Option<LogSlot> {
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

    /// Starts the new log of an origin at the version up to which the origin was pruned.
    fn unprune(&mut self, origin: Origin, log: LogSlot) {
        let upto = self.pruned_origins.remove(origin);
        self.logs.raise(log, upto);
        self.logs.raise_floor(log, upto);
    }

    /// The frontier of an origin's log, or 0 if it has none.
    #[must_use]
    pub fn frontier(&self, origin: Origin) -> u64 {
        self.logs.frontier(origin)
    }

    /// Every write that is held, with its origin, in no particular order.
    pub fn held(&self) -> impl Iterator<Item = (Origin, Write<'_>)> {
        self.slab
            .slots()
            .filter_map(|(_, held)| Some((self.origin_of(held)?, held.write())))
    }

    /// Whether peers would reject the own log. If so, it must be reopened under a later generation
    /// before the next write.
    #[must_use]
    pub fn is_outdated(&self) -> bool {
        self.rejects_origin(self.own)
    }

    /// The origin of a held write.
    fn origin_of(&self, held: &Held) -> Option<Origin> {
        self.logs.at(held.log).map(|log| log.origin)
    }

    /// Whether an origin is unknown and may have been pruned and forgotten, here or by a peer.
    fn rejects_origin(&self, origin: Origin) -> bool {
        self.pruned_origins.may_have_forgotten(origin) && self.logs.slot(origin).is_none()
    }

    /// Invalidates existing live sets. Call this when a GC watermark or the prune stamp rises for a
    /// reason that `died` does not record.
    const fn begin_epoch(&mut self) {
        self.epoch = self.epoch.saturating_add(1);
        self.unrecorded_deaths = self.unrecorded_deaths.saturating_add(1);
    }

    /// Checks the invariants of the whole replica. O(n log n).
    #[cfg(test)]
    fn check(&self) {
        self.logs.check();
        self.slab.check();
        self.key_index.check(&self.slab);
        let mut held = alloc::collections::BTreeMap::<LogSlot, u32>::new();
        let mut tombstones = BTreeSet::new();
        for (slot, write) in self.slab.all_slots() {
            let log = self.logs.at(write.log).unwrap();
            if !self.slab.is_hidden(slot) {
                let listed = self.logs.slot(log.origin);
                assert_eq!(listed, Some(write.log), "the log exists");
                assert!(write.version <= log.frontier, "what is held is known");
            }
            let applied = self.apply_order.at(write.position);
            assert_eq!(applied, Some(apply_order::Applied::Write(slot)));
            let place = self.key_index.find(&self.slab, write.key()).unwrap();
            let siblings = self.slab.linked(self.key_index.first(place));
            assert_eq!(siblings.filter(|(other, _)| *other == slot).count(), 1);
            *held.entry(write.log).or_default() += 1;
            if write.write().value.is_none() {
                tombstones.extend(write.write().dies_at().map(|at| (at, slot)));
            }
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
                assert_eq!(applied, Some(apply_order::Applied::Frontier(slot)));
            }
        }
        self.apply_order
            .check(self.slab.all_slots().count() + risen);
        let keys: BTreeSet<&[u8]> = self.slab.slots().map(|(_, held)| held.key()).collect();
        assert_eq!(keys.len(), self.keys());
    }
}

/// A small version vector: one version per origin.
type DotList = SmallVec<[(Origin, u64); 4]>;
