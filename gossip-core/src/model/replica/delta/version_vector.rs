//! Reconstructing and comparing a peer's version vector.
//!
//! A version vector grows with the number of writers, but replicas usually differ in only a few
//! origins. A peer therefore sends its 16-byte hash and its recently advanced frontiers, which the
//! replica overlays on its own. If the result has the peer's hash, it is the peer's vector.
//! Otherwise one side sends its full vector.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Bound;

use smallvec::SmallVec;

use super::chunk::Cursor;
use super::pull::{Ask, MAX_FRONTIER_ITEM_BYTES, Pull, VectorItem};
use crate::base::codec;
use crate::base::identity::Generation;
use crate::base::origin::Origin;
use crate::model::replica::map::Map;
use crate::model::replica::push::recent_batches::Wanted;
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
    pub fn to_pull(self, ask: bool) -> Pull {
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
#[derive(Clone, Debug)]
pub(crate) struct VersionVector {
    frontiers: BTreeMap<Origin, u64>,
    hash: u128,
    pub(crate) prune_stamp: Generation,
}

impl VersionVector {
    /// The version vector of `map` itself.
    pub(crate) fn of(map: &Map) -> Self {
        Self {
            frontiers: map
                .logs
                .iter()
                .map(|log| (log.origin, log.frontier))
                .collect(),
            hash: map.logs.hash(),
            prune_stamp: map.pruned_origins.prune_stamp(),
        }
    }

    pub(crate) const fn hash(&self) -> u128 {
        self.hash
    }

    pub(crate) fn frontier(&self, origin: Origin) -> u64 {
        self.frontiers.get(&origin).copied().unwrap_or(0)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Origin, u64)> {
        self.frontiers.iter().map(|(origin, upto)| (*origin, *upto))
    }

    /// Sets the latest known version of a log, or removes the log for 0, and updates the hash.
    fn set(&mut self, map: &Map, origin: Origin, frontier: u64) {
        let before = if frontier == 0 {
            self.frontiers.remove(&origin)
        } else {
            self.frontiers.insert(origin, frontier)
        };
        self.hash = self
            .hash
            .wrapping_sub(map.logs.contribution(origin, before.unwrap_or(0)))
            .wrapping_add(map.logs.contribution(origin, frontier));
    }

    /// Updates the vector with the entries that the peer has advertised.
    pub(super) fn learn(&mut self, map: &Map, items: impl Iterator<Item = VectorItem> + Clone) {
        for item in items.clone() {
            let VectorItem::Complete(after, upto) = item else {
                continue;
            };
            // `range` panics on an inverted range.
            if matches!((after, upto), (Some(after), Some(upto)) if upto <= after) {
                continue;
            }
            let bounds = (
                after.map_or(Bound::Unbounded, Bound::Excluded),
                upto.map_or(Bound::Unbounded, Bound::Included),
            );
            let unlisted: Vec<Origin> = self.frontiers.range(bounds).map(|(o, _)| *o).collect();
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
    pub fn recent(&self, after: u64, limit: usize) -> SmallVec<[VectorItem; 16]> {
        self.apply_order
            .backwards()
            .take_while(|(position, _)| *position > after)
            .take(limit.saturating_mul(16))
            .filter_map(|(_, applied)| match applied {
                Applied::Frontier(log) => self.logs.at(log),
                Applied::Write(_) => None,
            })
            .map(|log| VectorItem::Frontier(log.origin, log.frontier))
            .take(limit)
            .collect()
    }

    /// The latest version of each log whose writer sorts after `after`, in order.
    pub fn frontiers_after(&self, after: Option<Origin>) -> impl Iterator<Item = VectorItem> {
        self.logs
            .after(after)
            .map(|log| VectorItem::Frontier(log.origin, log.frontier))
    }

    /// The writers after `after` that have logs, in order.
    pub(crate) fn origins_after(&self, after: Option<Origin>) -> impl Iterator<Item = Origin> {
        self.logs.after(after).map(|log| log.origin)
    }

    /// The entries of this replica's version vector that differ from a peer's, with 0 for logs that
    /// only the peer has.
    pub(super) fn difference(&self, peer: &VersionVector) -> Vec<VectorItem> {
        let local = self
            .logs
            .iter()
            .filter(|log| peer.frontier(log.origin) != log.frontier)
            .map(|log| VectorItem::Frontier(log.origin, log.frontier));
        let remote_only = peer
            .iter()
            .filter(|(origin, _)| self.logs.slot(*origin).is_none())
            .map(|(origin, _)| VectorItem::Frontier(origin, 0));
        local.chain(remote_only).collect()
    }

    /// Whether a peer with this vector lacks a version, or has yet to learn that this replica has
    /// removed or forgotten logs.
    pub(super) fn has_updates_for(&self, peer: &VersionVector) -> bool {
        let lacks = |log: &OriginLog| peer.frontier(log.origin) < log.frontier;
        self.logs.iter().any(lacks) || self.has_pruned_more_than(peer)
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
        for log in self.logs.iter() {
            let wanted = Wanted {
                origin: log.origin,
                after: vector.frontier(log.origin),
                upto: log.frontier,
            };
            if wanted.after < wanted.upto {
                let is_refused = wanted.after == 0 && log.origin.generation <= vector.prune_stamp;
                if is_refused || log.origin == peer {
                    return None;
                }
                lacking.push(wanted);
            }
        }
        Some(lacking)
    }

    /// Whether a peer with this vector has something that this replica lacks.
    pub(super) fn is_behind_peer(&self, peer: &VersionVector) -> bool {
        let is_forgotten_by_peer = |log: &OriginLog| {
            log.origin.generation <= peer.prune_stamp && peer.frontier(log.origin) == 0
        };
        peer.prune_stamp > self.pruned_origins.prune_stamp()
            || peer
                .iter()
                .any(|(origin, upto)| upto > self.known(origin) && !self.rejects_origin(origin))
            || self.logs.iter().any(is_forgotten_by_peer)
    }

    /// Whether a peer with this vector needs the list of live versions: it may have missed
    /// garbage-collected tombstones, or does not know that a log has been pruned.
    pub(super) fn needs_live_set(&self, peer: &VersionVector) -> bool {
        let is_below = |log: &OriginLog| peer.frontier(log.origin) < log.floor;
        self.logs.iter().any(is_below) || self.has_pruned_more_than(peer)
    }

    /// Whether this replica rejects unknown writers up to a later generation than a peer does, or
    /// has removed a log that the peer still has.
    fn has_pruned_more_than(&self, peer: &VersionVector) -> bool {
        let is_gone = |(origin, upto)| self.is_pruned(origin, upto) || self.rejects_origin(origin);
        self.pruned_origins.prune_stamp() > peer.prune_stamp || peer.iter().any(is_gone)
    }

    /// Whether this replica has removed a writer's log, and recorded it as ending at or after
    /// `upto`.
    pub(super) fn is_pruned(&self, origin: Origin, upto: u64) -> bool {
        self.logs.slot(origin).is_none() && upto <= self.pruned_origins.upto(origin)
    }
}
