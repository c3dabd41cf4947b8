//! The member table: everything that a node knows about members, including itself.
//!
//! Records are stored in a slab, with a hash index by id. `order` lists them in id order. The rings
//! of the [`Datacenters`] list the live and down members; they store ids directly because they are
//! searched constantly.
//!
//! # Invariants
//!
//! - The index and `order` refer to each record exactly once.
//! - A member is on its datacenter's ring if and only if it is live or down, with the same state as
//!   in its record.
//! - The table hash is the sum of the contributions of all records, and each bucket that of its
//!   region.
//! - `state_bytes` is the sum of the sizes of all logs.
//! - `lacking` counts the live and down members that lack each capability.
//! - `unreported` lists exactly the members that have yet to be reported as up.
//! - Iteration follows `order`, so nothing depends on the order of the hash index.
//!
//! # Complexity
//!
//! A lookup is O(1), and so is a log change apart from the log itself. Finding an id range is O(1)
//! on average and O(log n) at worst. Adding a member to a list or removing it costs O(log n)
//! comparisons and moves at most 8n bytes.

mod index;
mod order;
mod subsets;
mod topology;
mod unreported;

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use siphasher::sip::SipHasher13;

use super::buckets::Buckets;
use super::datacenter::{DatacenterId, Datacenters};
use super::lacking::{Lacking, is_lacking};
use super::member::{MemberState, Record, Report};
use super::ownership::{Group, Key, ReportFields, TableFields};
use super::region::{Region, SPLIT_BITS};
use super::ring::Liveness;
use crate::api::config::DEFAULT_NEIGHBOURS;
use crate::base::capability::Capability;
use crate::base::growth::grow;
use crate::base::identity::{Generation, NodeId};
use crate::base::origin::Origin;
#[cfg(feature = "encryption")]
use crate::base::replay_window::ReplayWindow;
use crate::base::time::Instant;
use crate::model::member_log::log::{CompleteDelta, Log};
use crate::model::member_log::table_hash::HashKey;
use index::{Index, Slot, position};
use order::Order;
use subsets::{Position, Subsets};
use unreported::Unreported;

/// The number of members above which a cluster counts as large.
const LARGE_CLUSTER_MEMBERS: usize = 256;

/// The number of changes for which the table remembers the member.
#[cfg(feature = "map")]
const MAX_REVISED: usize = 256;

/// The permission to write a member's log, state and datacenter.
pub(crate) struct TableKey(());

impl Group for TableFields {
    type Key = TableKey;
}

/// The member table. See the [module](self).
#[derive(Debug)]
pub(crate) struct Table {
    records: Vec<Record>,
    /// Each record's replay window and the generation that it applies to. Parallel to `records`,
    /// and grown on demand so that unencrypted clusters pay nothing.
    #[cfg(feature = "encryption")]
    replay_window: Vec<(Generation, ReplayWindow)>,
    index: Index,
    order: Order,
    unreported: Unreported,
    datacenters: Datacenters,
    subsets: Subsets,
    hash_key: HashKey,
    hash: u128,
    buckets: Buckets,
    state_bytes: usize,
    lacking: Lacking,
    /// The start of the longest absence that has ended since the last `take_ended_absence`.
    #[cfg(feature = "broadcast-channel")]
    ended_absence: Option<Instant>,
    /// The minimum neighbour count that any member has ever advertised.
    min_neighbours: u8,
    /// The members changed since the last `take_changes`. `None` unless changes are tracked.
    changes: Option<Vec<NodeId>>,
    /// Rises, and wraps, with every change of a member that the application can see.
    revision: u32,
    /// The member that each of the latest revisions has changed, oldest first.
    #[cfg(feature = "map")]
    revised: alloc::collections::VecDeque<NodeId>,
}

impl Table {
    /// Creates an empty table. `index_key` must be secret. `bridges` is the target number of
    /// bridges per datacenter.
    pub(crate) const fn new(hash_key: HashKey, index_key: SipHasher13, bridges: usize) -> Self {
        Self {
            records: Vec::new(),
            #[cfg(feature = "encryption")]
            replay_window: Vec::new(),
            index: Index::new(index_key),
            order: Order::new(),
            unreported: Unreported::new(),
            datacenters: Datacenters::new(bridges),
            subsets: Subsets::new(),
            hash_key,
            hash: 0,
            buckets: Buckets::new(),
            state_bytes: 0,
            lacking: Lacking::new(),
            #[cfg(feature = "broadcast-channel")]
            ended_absence: None,
            min_neighbours: DEFAULT_NEIGHBOURS,
            changes: None,
            revision: 0,
            #[cfg(feature = "map")]
            revised: alloc::collections::VecDeque::new(),
        }
    }

    /// Starts tracking changed members.
    pub(crate) fn track_changes(&mut self) {
        self.changes.get_or_insert_default();
    }

    /// Stops tracking changed members.
    pub(crate) fn stop_tracking(&mut self) {
        self.changes = None;
    }

    /// Takes the members whose log or state has changed since the last call, possibly with
    /// duplicates.
    pub(crate) fn take_changes(&mut self) -> Vec<NodeId> {
        self.changes
            .as_mut()
            .map(core::mem::take)
            .unwrap_or_default()
    }

    /// A number that changes whenever a member's log, state or reported status does.
    #[cfg(feature = "map")]
    pub(crate) const fn revision(&self) -> u32 {
        self.revision
    }

    /// The members that have changed since a revision. `None` if that is too long ago.
    #[cfg(feature = "map")]
    pub(crate) fn changed_since(&self, revision: u32) -> Option<impl Iterator<Item = NodeId>> {
        let count = usize::try_from(self.revision.wrapping_sub(revision)).ok()?;
        let start = self.revised.len().checked_sub(count)?;
        Some(self.revised.range(start..).copied())
    }

    /// Records a change of a member that the application can see.
    fn raise_revision(&mut self, id: NodeId) {
        self.revision = self.revision.wrapping_add(1);
        #[cfg(feature = "map")]
        {
            // After more changes than there are members, a watch may as well visit them all.
            if self.revised.len() >= self.records.len().min(MAX_REVISED) {
                self.revised.pop_front();
            }
            self.revised.push_back(id);
        }
        #[cfg(not(feature = "map"))]
        let _ = id;
    }

    fn record_change(&mut self, id: NodeId) {
        self.raise_revision(id);
        if let Some(changes) = &mut self.changes {
            changes.push(id);
        }
    }

    /// How many records there are, tombstones included.
    pub(crate) const fn len(&self) -> usize {
        self.records.len()
    }

    /// The table hash, which peers compare to detect differences: the sum of the hashes of all
    /// member logs.
    pub(crate) const fn hash(&self) -> u128 {
        self.hash
    }

    /// Whether the cluster is large enough for a mass join to be expensive: each tree delivers each
    /// log to each member, and all of them contact the same seeds.
    pub(crate) const fn is_large(&self) -> bool {
        self.records.len() > LARGE_CLUSTER_MEMBERS
    }

    /// The bytes of all logs.
    pub(crate) const fn state_bytes(&self) -> usize {
        self.state_bytes
    }

    /// The minimum of the default neighbour count and any that a member has ever advertised. With
    /// it, counting failure votes rarely has to read each voter's settings from its log.
    pub(crate) const fn min_neighbours(&self) -> u8 {
        self.min_neighbours
    }

    /// What a member's log adds to the table hash, if its latest known version is `frontier`.
    pub(crate) fn contribution(&self, id: NodeId, generation: Generation, frontier: u64) -> u128 {
        self.hash_key.contribution(id, generation, frontier)
    }

    /// What this node's copy of a member's log adds to the table hash.
    pub(crate) fn own_contribution(&self, id: NodeId) -> u128 {
        self.get(id)
            .map_or(0, |record| contribution_of(&self.hash_key, record))
    }

    /// The hash over the member logs in an id range. O(buckets in it), or O(members in it) if it is
    /// smaller than a bucket.
    pub(crate) fn region_hash(&self, region: Region) -> u128 {
        if let Some(buckets) = self.buckets.of(region) {
            return buckets
                .iter()
                .fold(0, |sum, bucket| bucket.wrapping_add(sum));
        }
        self.sum(region)
    }

    fn sum(&self, region: Region) -> u128 {
        self.region(region).fold(0_u128, |sum, record| {
            sum.wrapping_add(contribution_of(&self.hash_key, record))
        })
    }

    /// The records in an id range, in id order, including those of removed members.
    pub(crate) fn region(&self, region: Region) -> impl ExactSizeIterator<Item = &Record> + Clone {
        self.slots_in(region).iter().map(|slot| self.at(*slot))
    }

    fn slots_in(&self, region: Region) -> &[Slot] {
        let span = self.order.span(&self.records, region);
        self.order.slots().get(span).unwrap_or_default()
    }

    /// Shrinks an id range to the smallest one that contains all its records, if that is no larger
    /// than one of the parts into which an exchange would split it (rule E7). Otherwise ids with a
    /// common prefix would cost one exchange step per five shared bits.
    pub(crate) fn crowded(&self, region: Region) -> Region {
        let narrow = match self.slots_in(region) {
            [first, .., last] => Region::around(self.at(*first).id(), self.at(*last).id()),
            _ => region,
        };
        let is_deep = narrow.bits() >= region.bits().saturating_add(SPLIT_BITS);
        if is_deep { narrow } else { region }
    }

    /// All records in the order of their ids, tombstones included.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &Record> + Clone {
        self.order.slots().iter().map(|slot| self.at(*slot))
    }

    /// The members that have yet to be reported as up, in id order.
    pub(crate) fn unreported(&self) -> impl Iterator<Item = &Record> {
        self.unreported.iter().filter_map(|id| self.get(id))
    }

    /// The total number of hash collisions on insertion.
    pub(crate) const fn collisions(&self) -> u64 {
        self.index.collisions()
    }

    /// The number of live members.
    pub(crate) const fn live_len(&self) -> usize {
        self.datacenters.live_len()
    }

    /// The number of down members.
    pub(crate) const fn down_len(&self) -> usize {
        self.datacenters.down_len()
    }

    /// Whether all members are live: none is down, has left or was removed.
    pub(crate) const fn are_all_live(&self) -> bool {
        self.live_len() == self.len()
    }

    /// The members that are down.
    pub(crate) fn down(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.datacenters.down()
    }

    /// Whether [`Self::lacking`] has any member. O(1).
    pub(crate) fn any_lacks(&self, capability: Capability) -> bool {
        self.lacking.any(capability)
    }

    /// The live and down members that are known to lack a capability (rule U1a). O(members).
    pub(crate) fn lacking(&self, capability: Capability) -> impl Iterator<Item = &Record> {
        self.iter()
            .filter(move |record| is_lacking(record, capability))
    }

    /// The record at a position, in the order of the ids.
    pub(crate) fn record_at(&self, position: usize) -> Option<&Record> {
        self.order.slots().get(position).map(|slot| self.at(*slot))
    }

    pub(crate) fn get(&self, id: NodeId) -> Option<&Record> {
        self.slot(id).map(|slot| self.at(slot))
    }

    /// A member's state, if the member is known.
    pub(crate) fn state(&self, id: NodeId) -> Option<MemberState> {
        self.get(id).map(|record| record.state())
    }

    /// Whether a member is known and live.
    pub(crate) fn is_live(&self, id: NodeId) -> bool {
        self.state(id) == Some(MemberState::Live)
    }

    /// Whether a member is known and down.
    pub(crate) fn is_down(&self, id: NodeId) -> bool {
        self.state(id) == Some(MemberState::Down)
    }

    /// Whether a member is known, and live or down.
    pub(crate) fn is_living(&self, id: NodeId) -> bool {
        matches!(self.state(id), Some(MemberState::Live | MemberState::Down))
    }

    /// Whether a member is live under this generation.
    pub(crate) fn is_live_under(&self, id: NodeId, generation: Generation) -> bool {
        self.get(id).is_some_and(|record| {
            record.state() == MemberState::Live && record.log().generation() == generation
        })
    }

    /// Whether a member is live in this generation and has not begun to leave.
    pub(crate) fn is_staying(&self, member: Origin) -> bool {
        self.get(member.id).is_some_and(|record| {
            record.is_staying() && record.log().generation() == member.generation
        })
    }

    /// Whether a live member has this address. O(members), but fast for seeds, which are usually
    /// among the first records.
    pub(crate) fn has_live_member_at(&self, address: SocketAddr) -> bool {
        self.records
            .iter()
            .any(|record| record.state() == MemberState::Live && record.address() == Some(address))
    }

    /// Returns a record for modification. Each write needs the key of its
    /// [owner](super::ownership).
    pub(crate) fn get_mut(&mut self, id: NodeId) -> Option<&mut Record> {
        let slot = self.slot(id)?;
        self.records.get_mut(position(slot))
    }

    /// Updates what has been reported about a member, and returns its record.
    pub(crate) fn report(
        &mut self,
        _: Key<ReportFields>,
        id: NodeId,
        report: Report,
    ) -> Option<&Record> {
        let slot = self.slot(id)?;
        self.raise_revision(id);
        let record = self.records.get_mut(position(slot))?;
        record.report(TableKey(()), report);
        self.unreported.update(record);
        Some(record)
    }

    /// Returns a member's replay window, or `None` if the member is not known under this
    /// generation.
    #[cfg(feature = "encryption")]
    pub(crate) fn replay_window(
        &mut self,
        id: NodeId,
        generation: Generation,
    ) -> Option<&mut ReplayWindow> {
        let slot = self.slot(id)?;
        if self.at(slot).log().generation() != generation {
            return None;
        }
        let more = self.records.len().saturating_sub(self.replay_window.len());
        crate::base::growth::reserve_more(&mut self.replay_window, more);
        let nothing = || (Generation::ZERO, ReplayWindow::new());
        self.replay_window.resize_with(self.records.len(), nothing);
        let (of, replay_window) = self.replay_window.get_mut(position(slot))?;
        if *of != generation {
            (*of, *replay_window) = (generation, ReplayWindow::new());
        }
        Some(replay_window)
    }

    /// Adds a live record if the member is unknown.
    pub(crate) fn ensure(&mut self, id: NodeId, now: Instant) {
        if self.add(id, now) {
            self.enter_rings(id);
        }
    }

    /// Puts a new member on the rings of its datacenter.
    fn enter_rings(&mut self, id: NodeId) {
        let Some(record) = self.get(id) else { return };
        let ((datacenter, named), position) = (placement(record), Position::of(record));
        self.datacenters
            .enter(datacenter, Liveness::Live, id, named);
        self.subsets.update(&self.datacenters, id, None, position);
    }

    /// Adds a record if the member is unknown, and returns whether it did. The new member is not in
    /// any datacenter yet.
    fn add(&mut self, id: NodeId, now: Instant) -> bool {
        if self.slot(id).is_some() {
            return false;
        }
        let slot = Slot::try_from(self.records.len());
        debug_assert!(slot.is_ok(), "max_members is far below");
        let Ok(slot) = slot else {
            return false;
        };
        grow(&mut self.records);
        let record = Record::new(id, now);
        self.lacking.update(Lacking::NOTHING, Lacking::of(&record));
        self.records.push(record);
        self.index.add(&self.records, slot);
        self.order.add(&self.records, id, slot);
        if self.buckets.grow(self.len()) {
            for region in self.buckets.regions() {
                let sum = self.sum(region);
                self.buckets.add(region.first(), sum);
            }
        }
        true
    }

    /// Modifies a member's log and updates the derived hash, size and datacenter.
    pub(crate) fn change_log<R>(
        &mut self,
        id: NodeId,
        change: impl FnOnce(&mut Log) -> R,
    ) -> Option<R> {
        self.replace_log(id, |log| {
            let known = (log.generation(), log.frontier());
            let result = change(log);
            debug_assert!(
                known <= (log.generation(), log.frontier()),
                "a log never goes back"
            );
            result
        })
    }

    /// Like [`change_log`](Self::change_log), but the log may be replaced by an earlier one.
    pub(crate) fn replace_log<R>(
        &mut self,
        id: NodeId,
        change: impl FnOnce(&mut Log) -> R,
    ) -> Option<R> {
        // With a trait object, all callers share one copy of the bookkeeping.
        let (mut change, mut result) = (Some(change), None);
        self.edit_log(id, &mut |log| result = change.take().map(|it| it(log)))?;
        result
    }

    fn edit_log(&mut self, id: NodeId, change: &mut dyn FnMut(&mut Log)) -> Option<()> {
        let slot = self.slot(id)?;
        let record = self.records.get_mut(position(slot))?;
        let before = contribution_of(&self.hash_key, record);
        let size = record.log().size();
        let (lacked, was) = (Lacking::of(record), Position::of(record));
        record.change_log(TableKey(()), change);
        self.lacking.update(lacked, Lacking::of(record));
        self.unreported.update(record);
        debug_assert!(size <= self.state_bytes, "the log was counted");
        let grown = record.log().size();
        let after = contribution_of(&self.hash_key, record);
        self.state_bytes = self.state_bytes.saturating_sub(size).saturating_add(grown);
        self.add_to_hash(id, after.wrapping_sub(before));
        self.relocate(slot, was);
        self.record_change(id);
        Some(())
    }

    /// The index's hash of an id.
    #[cfg(test)]
    pub(crate) fn index_hash(&self, id: NodeId) -> u64 {
        self.index.hash(id)
    }

    fn add_to_hash(&mut self, id: NodeId, change: u128) {
        self.hash = self.hash.wrapping_add(change);
        self.buckets.add(id, change);
    }

    /// Applies a complete delta to a member's log. An unknown member is added as live.
    pub(crate) fn apply(&mut self, id: NodeId, now: Instant, delta: &CompleteDelta<'_>) {
        let is_new = self.add(id, now);
        self.change_log(id, |log| log.apply(delta));
        if let Some(record) = self.get_mut(id) {
            record.begin_update(TableKey(()));
        }
        if is_new {
            // The datacenter is known only once the log is applied.
            self.enter_rings(id);
        }
    }

    /// Refreshes what is cached from a changed log: the datacenter, the bridge flag, the audiences
    /// and the minimum neighbour count.
    fn relocate(&mut self, slot: Slot, was: Option<Position>) {
        let Some(record) = self.records.get_mut(position(slot)) else {
            return;
        };
        let (neighbours, datacenter, is_bridge) = record.topology();
        self.min_neighbours = self.min_neighbours.min(neighbours);
        let datacenter = match datacenter {
            "" => DatacenterId::UNNAMED,
            name => {
                let [a, b, c, d, ..] = self.index.hash_text(name).to_le_bytes();
                DatacenterId(u32::from_le_bytes([a, b, c, d]))
            }
        };
        let from = placement(record);
        let to = (datacenter, is_bridge);
        record.relocate(TableKey(()), to);
        let is = Position::of(record);
        if to == from && is == was {
            return;
        }
        // A new member is in no datacenter before its first log is applied.
        if let Some(liveness) = liveness(record.state())
            && self
                .datacenters
                .ring(from.0)
                .contains(liveness, record.id())
        {
            if to != from {
                self.datacenters
                    .move_member(from, to, liveness, record.id());
            }
            self.subsets.update(&self.datacenters, record.id(), was, is);
        }
    }

    /// Sets the state of a known member. Returns whether it changed.
    pub(crate) fn set_state(&mut self, id: NodeId, now: Instant, state: MemberState) -> bool {
        let record = self
            .slot(id)
            .and_then(|slot| self.records.get_mut(position(slot)));
        debug_assert!(record.is_some(), "only a known member has a condition");
        let Some(record) = record else {
            return false;
        };
        let old = record.state();
        if old == state {
            return false;
        }
        let (lacked, was) = (Lacking::of(record), Position::of(record));
        #[cfg(feature = "broadcast-channel")]
        let absent_since = match (old, state) {
            (MemberState::Down, MemberState::Live) => Some(record.since()),
            (MemberState::Removed, MemberState::Live) => Some(Instant::ORIGIN),
            _ => None,
        };
        record.enter(TableKey(()), now, state);
        self.unreported.update(record);
        let ((datacenter, named), lacks) = (placement(record), Lacking::of(record));
        let is = Position::of(record);
        #[cfg(feature = "broadcast-channel")]
        {
            self.ended_absence = self.ended_absence.into_iter().chain(absent_since).min();
        }
        self.lacking.update(lacked, lacks);
        self.record_change(id);
        if let Some(liveness) = liveness(old) {
            self.datacenters.leave(datacenter, liveness, id, named);
        }
        if let Some(liveness) = liveness(state) {
            self.datacenters.enter(datacenter, liveness, id, named);
        }
        self.subsets.update(&self.datacenters, id, was, is);
        true
    }

    /// If down or removed members have returned since the last call, the time at which the first of
    /// them was marked down.
    #[cfg(feature = "broadcast-channel")]
    pub(crate) const fn take_ended_absence(&mut self) -> Option<Instant> {
        self.ended_absence.take()
    }

    /// Restarts a member's time in its current state.
    pub(crate) fn reenter_state(&mut self, id: NodeId, now: Instant) {
        if let Some(record) = self.get_mut(id) {
            record.enter(TableKey(()), now, record.state());
        }
    }

    /// Excludes a process pause of `gap` from the time that members have waited to be reported to
    /// the application as up.
    pub(crate) fn discount_pause(&mut self, now: Instant, gap: Duration) {
        for id in self.unreported.iter() {
            if let Some(record) = self
                .slot(id)
                .and_then(|slot| self.records.get_mut(position(slot)))
            {
                record.discount_pause(TableKey(()), now, gap);
            }
        }
    }

    /// Releases spare capacity.
    pub(crate) fn trim(&mut self) {
        self.records.shrink_to_fit();
        self.order.trim();
        self.unreported.trim();
        self.datacenters.trim();
    }

    /// Drops the member tombstones that satisfy `is_over`. O(members).
    pub(crate) fn prune(&mut self, is_over: impl Fn(&Record) -> bool) {
        let is_over = |record: &Record| record.state() == MemberState::Removed && is_over(record);
        let over: Vec<NodeId> = self.iter().filter(|r| is_over(r)).map(|r| r.id()).collect();
        if !over.is_empty() {
            self.delete(&over);
        }
    }

    /// Deletes the records of removed members, given in order of id.
    fn delete(&mut self, over: &[NodeId]) {
        for id in over {
            let change = self.own_contribution(*id).wrapping_neg();
            let size = self.get(*id).map_or(0, |record| record.log().size());
            debug_assert!(size <= self.state_bytes, "the log was counted");
            self.state_bytes = self.state_bytes.saturating_sub(size);
            self.add_to_hash(*id, change);
            self.record_change(*id);
        }
        debug_assert!(over.is_sorted(), "iteration follows the ids");
        let stays = |id: &NodeId| over.binary_search(id).is_err();
        #[cfg(feature = "encryption")]
        {
            let mut staying = self.records.iter().map(|record| stays(&record.id()));
            self.replay_window.retain(|_| staying.next() == Some(true));
        }
        let order: Vec<NodeId> = self.iter().map(|record| record.id()).collect();
        self.records.retain(|record| stays(&record.id()));
        // The remaining records have moved, so their slots are stale.
        self.index.rebuild(&self.records);
        let slots = order.iter().filter_map(|id| self.slot(*id)).collect();
        self.order.replace(&self.records, slots);
    }

    fn slot(&self, id: NodeId) -> Option<Slot> {
        // The most frequent lookup is for the node's own record, which is the first.
        if self.records.first().is_some_and(|first| first.id() == id) {
            return Some(0);
        }
        self.index.find(&self.records, id)
    }

    fn at(&self, slot: Slot) -> &Record {
        #[expect(
            clippy::indexing_slicing,
            reason = "slots are made by this table, and renumbered when it prunes"
        )]
        &self.records[position(slot)]
    }
}

/// What a record contributes to the table hash.
fn contribution_of(key: &HashKey, record: &Record) -> u128 {
    key.contribution(
        record.id(),
        record.log().generation(),
        record.log().frontier(),
    )
}

/// A member's datacenter, and whether it is a configured bridge.
const fn placement(record: &Record) -> (DatacenterId, bool) {
    (record.datacenter_id(), record.is_configured_bridge())
}

/// Whether a member in this state is on its ring as live or as down. `None` if it is not on a ring.
const fn liveness(state: MemberState) -> Option<Liveness> {
    match state {
        MemberState::Live => Some(Liveness::Live),
        MemberState::Down => Some(Liveness::Down),
        MemberState::Left | MemberState::Removed => None,
    }
}

#[cfg(test)]
mod tests;
