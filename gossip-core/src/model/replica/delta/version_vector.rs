//! Reconstructing and comparing a peer's version vector.
//!
//! A version vector grows with the number of writers, but replicas usually differ in only a few
//! origins. A peer therefore sends its 16-byte hash and its recently advanced frontiers, which the
//! replica overlays on its own. If the result has the peer's hash, it is the peer's vector.
//! Otherwise one side sends an [abridged](super::abridged) vector, or its full one.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::{Bound, RangeBounds};

use smallvec::SmallVec;

use super::chunk::Cursor;
use super::pull::{Ask, MAX_FRONTIER_ITEM_BYTES, Pull, VectorItem};
use crate::base::codec;
use crate::base::identity::Generation;
use crate::base::origin::Origin;
use crate::model::replica::map::Map;
use crate::model::replica::push::recent_batches::Wanted;
use crate::model::replica::storage::activity::{Activity, Baseline, MAX_WOKEN_LOGS};
use crate::model::replica::storage::apply_order::Applied;
use crate::model::replica::storage::logs::OriginLog;

/// A replica's digest. Replicas with equal digests know the same writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct ReplicaSummary {
    /// The hash of the version vector.
    pub hash: u128,
    /// The generation up to which the replica rejects unknown writers, because it may have removed
    /// their logs and kept no record.
    pub prune_stamp: Generation,
}

impl ReplicaSummary {
    /// The digest as the header of a request for a new delta. Without `ask`, it requests nothing
    /// and only advertises the digest.
    #[must_use]
    pub(crate) fn to_pull(self, ask: bool) -> Pull {
        Pull {
            session: 0,
            cursor: Cursor::default(),
            hash: self.hash.to_le_bytes(),
            prune_stamp: self.prune_stamp,
            ask: if ask { Ask::News } else { Ask::Nothing },
        }
    }
}

/// The latest version that a peer knows of each log, and the generation up to which it rejects
/// unknown writers. They are assumed to equal the local ones until the peer advertises otherwise.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct VersionVector {
    baseline: Option<Baseline>,
    /// The frontiers that take precedence over the baseline. 0 hides a log of the baseline.
    frontiers: BTreeMap<Origin, u64>,
    hash: u128,
    pub(crate) prune_stamp: Generation,
}

/// A log whose frontier differs between this replica and a peer. 0 stands for no log.
#[derive(Clone, Copy)]
struct Difference {
    origin: Origin,
    local: u64,
    peer: u64,
}

impl VersionVector {
    /// The version vector of `map` itself. O(active logs).
    pub(crate) fn of(map: &Map) -> Self {
        let activity = map.logs.activity();
        Self {
            baseline: activity.map(|it| Arc::clone(it.baseline())),
            frontiers: map.frontiers_in(activity).collect(),
            hash: map.logs.hash(),
            prune_stamp: map.pruned_origins.prune_stamp(),
        }
    }

    /// Like [`of`](Self::of), but without the member state at the end of each active log.
    pub(crate) fn of_shared_keys(map: &Map) -> Self {
        let mut vector = Self::of(map);
        for (origin, _) in map.frontiers_in(map.logs.activity()) {
            let shared = map.logs.get(origin).map_or(0, OriginLog::shared_frontier);
            vector.set(map, origin, shared);
        }
        vector
    }

    pub(crate) const fn hash(&self) -> u128 {
        self.hash
    }

    pub(super) fn baseline(&self) -> &[(Origin, u64)] {
        self.baseline.as_deref().unwrap_or_default()
    }

    fn baseline_frontier(&self, origin: Origin) -> u64 {
        let at = self.baseline().binary_search_by_key(&origin, |it| it.0);
        let found = at.ok().and_then(|at| self.baseline().get(at));
        found.map_or(0, |(_, frontier)| *frontier)
    }

    pub(crate) fn frontier(&self, origin: Origin) -> u64 {
        let listed = self.frontiers.get(&origin).copied();
        listed.unwrap_or_else(|| self.baseline_frontier(origin))
    }

    /// Sets the latest known version of a log, or removes the log for 0, and updates the hash.
    fn set(&mut self, map: &Map, origin: Origin, frontier: u64) {
        let before = self.frontier(origin);
        if before == frontier {
            return;
        }
        if frontier == self.baseline_frontier(origin) {
            self.frontiers.remove(&origin);
        } else {
            self.frontiers.insert(origin, frontier);
        }
        self.hash = (self.hash).wrapping_add(map.hash_change(origin, before, frontier));
    }

    /// Raises the latest known version of a log.
    pub(crate) fn raise(&mut self, map: &Map, origin: Origin, frontier: u64) {
        self.set(map, origin, frontier.max(self.frontier(origin)));
    }

    /// Tries to reach `hash` by taking back the changes of logs that have just become active. A peer
    /// that has not seen such a change has no reason to list the log.
    pub(super) fn guess(&mut self, map: &Map, hash: u128) {
        let Some(activity) = map.logs.activity().filter(|_| self.hash != hash) else {
            return;
        };
        // The bits of an index say which logs are taken back.
        let mut hashes = Vec::with_capacity(1 << MAX_WOKEN_LOGS);
        hashes.push(self.hash);
        for (origin, before) in activity.woken() {
            let change = map.hash_change(origin, self.frontier(origin), before);
            let len = hashes.len();
            hashes.extend_from_within(..);
            for hash in hashes.iter_mut().skip(len) {
                *hash = hash.wrapping_add(change);
            }
        }
        let mut subset = hashes.iter().position(|it| *it == hash).unwrap_or(0);
        for (origin, before) in activity.woken() {
            if subset & 1 == 1 {
                self.set(map, origin, before);
            }
            subset >>= 1;
        }
    }

    /// Updates the vector with the entries that the peer has advertised.
    pub(super) fn learn(&mut self, map: &Map, items: impl Iterator<Item = VectorItem> + Clone) {
        for item in items.clone() {
            let VectorItem::Complete(after, upto) = item else {
                continue;
            };
            if (after, upto) == (None, None) {
                (self.baseline, self.frontiers, self.hash) = (None, BTreeMap::new(), 0);
            }
            // `range` panics on an inverted range.
            if matches!((after, upto), (Some(after), Some(upto)) if upto <= after) {
                continue;
            }
            let bounds = (
                after.map_or(Bound::Unbounded, Bound::Excluded),
                upto.map_or(Bound::Unbounded, Bound::Included),
            );
            let start = self.baseline().partition_point(|it| Some(it.0) <= after);
            let idle = self.baseline().iter().skip(start).map(|(origin, _)| origin);
            let unlisted: Vec<Origin> = (idle.take_while(|origin| bounds.contains(*origin)))
                .chain(self.frontiers.range(bounds).map(|(origin, _)| origin))
                .copied()
                .collect();
            for origin in unlisted {
                self.set(map, origin, 0);
            }
        }
        for item in items {
            if let VectorItem::Frontier(origin, frontier) = item {
                self.set(map, origin, frontier);
            }
        }
    }
}

impl Map {
    /// The header of a request for a new delta. Without `ask`, it requests nothing and only
    /// advertises this replica's version vector.
    #[must_use]
    pub fn pull(&self, ask: bool) -> Pull {
        let pull = self.summary().to_pull(ask);
        let ask = if ask && self.sync.needs_complete_delta() {
            Ask::Delta
        } else {
            pull.ask
        };
        Pull { ask, ..pull }
    }

    /// Encodes a request with as many version vector entries as fit, starting after the writer
    /// `after`. Returns its length and, if entries remain, the `after` of the next request. `None`
    /// if not even one fits.
    #[must_use]
    pub fn write_vector(
        &self,
        pull: &Pull,
        after: Option<Origin>,
        buffer: &mut [u8],
    ) -> Option<(usize, Option<Origin>)> {
        let mut writer = codec::Writer::new(buffer);
        if !writer.put(pull) {
            return None;
        }
        let fitting = writer
            .remaining()
            .saturating_sub(2 * MAX_FRONTIER_ITEM_BYTES)
            .div_euclid(MAX_FRONTIER_ITEM_BYTES)
            .max(1);
        let mut rest = self.origins_after(after).skip(fitting.saturating_sub(1));
        let upto = rest.next().filter(|_| rest.next().is_some());
        let mut frontiers = self.frontiers_after(after).take(fitting);
        let is_written = writer.put(&VectorItem::Complete(after, upto))
            && frontiers.all(|item| writer.put(&item));
        is_written.then(|| (writer.len(), upto))
    }

    /// This replica's digest.
    #[must_use]
    pub const fn summary(&self) -> ReplicaSummary {
        ReplicaSummary {
            hash: self.logs.hash(),
            prune_stamp: self.pruned_origins.prune_stamp(),
        }
    }

    /// The position of the latest change that this replica has applied. It increases with every
    /// change.
    #[must_use]
    pub fn latest_position(&self) -> u64 {
        self.apply_order.latest()
    }

    /// The latest versions of up to `limit` logs that advanced after a position in the apply order,
    /// most recent first.
    #[must_use]
    pub fn recent(&self, after: u64, limit: usize) -> SmallVec<VectorItem, 16> {
        self.apply_order
            .backwards()
            .take_while(|(position, _)| *position > after)
            .take(limit.saturating_mul(16))
            .filter_map(|(_, applied)| match applied {
                Applied::Frontier(log) => self.logs.at(log),
                Applied::Write(_) => None,
            })
            // Compaction also moves idle logs to the end of the order.
            .filter(|log| self.is_active(log.origin))
            .map(|log| VectorItem::Frontier(log.origin, log.frontier))
            .take(limit)
            .collect()
    }

    /// The latest version of each log whose writer sorts after `after`, in order.
    pub(crate) fn frontiers_after(
        &self,
        after: Option<Origin>,
    ) -> impl Iterator<Item = VectorItem> {
        self.logs
            .after(after)
            .map(|log| VectorItem::Frontier(log.origin, log.frontier))
    }

    /// The writers after `after` that have logs, in order.
    pub(crate) fn origins_after(&self, after: Option<Origin>) -> impl Iterator<Item = Origin> {
        self.logs.after(after).map(|log| log.origin)
    }

    /// What a change of one frontier adds to the hash of a version vector.
    fn hash_change(&self, origin: Origin, from: u64, to: u64) -> u128 {
        let term = |frontier| self.logs.contribution(origin, frontier);
        term(to).wrapping_sub(term(from))
    }

    /// The frontiers of the active logs, or of all logs for `None`.
    fn frontiers_in(&self, activity: Option<&Activity>) -> impl Iterator<Item = (Origin, u64)> {
        let (mut active, mut all) = (activity.map(|it| it.after(None)), self.logs.iter());
        core::iter::from_fn(move || match &mut active {
            Some(active) => active.next(),
            None => all.next().map(|log| (log.origin, log.frontier)),
        })
    }

    /// The logs in which a peer differs. O(active and differing logs) if its vector has the current
    /// baseline, and O(logs) otherwise.
    fn differences(&self, vector: &VersionVector) -> Vec<Difference> {
        let is_shared =
            |it: &&Activity| core::ptr::eq(&raw const **it.baseline(), vector.baseline());
        let activity = self.logs.activity().filter(is_shared);
        let mut differences = Vec::new();
        let mut compare = |origin, local| {
            let peer = vector.frontier(origin);
            if local != peer {
                differences.push(Difference {
                    origin,
                    local,
                    peer,
                });
            }
        };
        for (origin, local) in self.frontiers_in(activity) {
            compare(origin, local);
        }
        let unshared = activity.map_or(vector.baseline(), |_| &[]);
        let unshared = unshared.iter().map(|(origin, _)| origin);
        let unshared = unshared.filter(|origin| !vector.frontiers.contains_key(origin));
        for &origin in vector.frontiers.keys().chain(unshared) {
            let is_compared = match activity {
                Some(activity) => activity.contains(origin),
                None => self.logs.slot(origin).is_some(),
            };
            if !is_compared {
                compare(origin, self.frontier(origin));
            }
        }
        differences
    }

    /// The logs of which a peer lacks versions, each with the peer's frontier.
    pub(crate) fn ahead_of(&self, peer: &VersionVector) -> impl Iterator<Item = (&OriginLog, u64)> {
        let ahead = self
            .differences(peer)
            .into_iter()
            .filter(|it| it.peer < it.local);
        ahead.filter_map(|it| Some((self.logs.get(it.origin)?, it.peer)))
    }

    /// The logs of a node from one generation on, in order.
    pub(crate) fn logs_since(&self, first: Origin) -> impl Iterator<Item = &OriginLog> {
        let later = self.logs.after(Some(first));
        let later = later.take_while(move |log| log.origin.id == first.id);
        self.logs.get(first).into_iter().chain(later)
    }

    /// The entries of this replica's version vector that differ from a peer's, with 0 for logs that
    /// only the peer has.
    pub(super) fn difference(&self, peer: &VersionVector) -> Vec<VectorItem> {
        let item = |it: &Difference| VectorItem::Frontier(it.origin, it.local);
        self.differences(peer).iter().map(item).collect()
    }

    /// Whether a peer with this vector lacks a version, or has yet to learn that this replica has
    /// removed or forgotten logs.
    pub(super) fn has_updates_for(&self, peer: &VersionVector) -> bool {
        self.ahead_of(peer).next().is_some() || self.has_pruned_more_than(peer)
    }

    /// The versions that a peer with this vector lacks. `None` if resending write batches cannot
    /// help, because the peer
    /// - does not know that a writer's log has been removed,
    /// - would reject a writer as too old, or
    /// - lacks writes of its own log, which another process must have written.
    pub(super) fn lacking(&self, vector: &VersionVector, peer: Origin) -> Option<Vec<Wanted>> {
        if self.has_pruned_more_than(vector) {
            return None;
        }
        let mut lacking = Vec::new();
        for (log, after) in self.ahead_of(vector) {
            let (origin, upto) = (log.origin, log.frontier);
            let is_refused = after == 0 && origin.generation <= vector.prune_stamp;
            if is_refused || origin == peer {
                return None;
            }
            lacking.push(Wanted {
                origin,
                after,
                upto,
            });
        }
        Some(lacking)
    }

    /// Whether a peer with this vector has something that this replica lacks.
    pub(super) fn is_behind_peer(&self, peer: &VersionVector) -> bool {
        self.lacked_frontiers(peer).is_none_or(|it| !it.is_empty())
    }

    /// The frontiers of a peer that this replica has yet to reach. `None` if reaching them is not
    /// enough, because the peer has forgotten logs that this replica still accepts.
    pub(crate) fn lacked_frontiers(&self, peer: &VersionVector) -> Option<Vec<(Origin, u64)>> {
        let differences = self.differences(peer);
        let is_forgotten =
            |it: &Difference| it.peer == 0 && it.origin.generation <= peer.prune_stamp;
        if peer.prune_stamp > self.pruned_origins.prune_stamp()
            || differences.iter().any(is_forgotten)
        {
            return None;
        }
        let frontiers = differences.iter().map(|it| (it.origin, it.peer));
        Some(frontiers.filter(|it| self.lacks(*it)).collect())
    }

    /// Whether a peer with this vector needs the list of live versions: it may have missed
    /// garbage-collected tombstones, or does not know that a log has been pruned.
    pub(super) fn needs_live_set(&self, peer: &VersionVector) -> bool {
        self.ahead_of(peer).any(|(log, known)| known < log.floor) || self.has_pruned_more_than(peer)
    }

    /// Whether this replica rejects unknown writers up to a later generation than a peer does, or
    /// has removed a log that the peer still has.
    pub(super) fn has_pruned_more_than(&self, peer: &VersionVector) -> bool {
        let is_gone = |it: &Difference| {
            it.local == 0 && (self.is_pruned(it.origin, it.peer) || self.rejects_origin(it.origin))
        };
        self.pruned_origins.prune_stamp() > peer.prune_stamp
            || self.differences(peer).iter().any(is_gone)
    }

    /// Whether this replica has removed a writer's log, and recorded it as ending at or after
    /// `upto`.
    pub(super) fn is_pruned(&self, origin: Origin, upto: u64) -> bool {
        self.logs.slot(origin).is_none() && upto <= self.pruned_origins.upto(origin)
    }
}
