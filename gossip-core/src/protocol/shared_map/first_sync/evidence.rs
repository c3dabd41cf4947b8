//! What a node has learned about its peers' maps during the initial sync (rule M12d).
//!
//! A peer is *covered* once this node has held everything that the peer had at some moment since
//! this node started, whichever member delivered it. A *holder* is a peer that is not covered and
//! has shown a different map.

use alloc::vec::Vec;

use super::rule::Reason;
use crate::base::bounded::Bounded;
use crate::base::origin::Origin;
use crate::model::membership::{Record, Table};
use crate::model::replica::Map;

/// The maximum number of covered peers that are remembered.
const MAX_COVERED_PEERS: usize = 32;

/// The maximum number of members that one sync treats as holders. While a large cluster is being
/// written to, every digest differs, so the sync would not end without this limit.
const MAX_HOLDERS: usize = 16;

/// A write that a holder has shown, or the latest version of a log that it has advertised.
pub(crate) type Dot = (Origin, u64);

/// A peer that may have writes that this node lacks.
#[derive(Clone, Copy, Debug)]
struct Holder {
    peer: Origin,
    /// The hash in its latest digest.
    hash: Option<u128>,
    /// The first write that it showed and this node lacked. Later ones would move the target.
    lacked: Option<Dot>,
}

impl Holder {
    /// Whether `map` certainly lacks something that this holder had.
    fn is_ahead_of(&self, map: &Map) -> bool {
        self.lacked.is_some_and(|dot| map.lacks(dot))
            || (self.hash.is_some() && map.summary().hash == 0)
    }
}

/// The covered peers and the holders.
#[derive(Debug, Default)]
pub(crate) struct Evidence {
    covered: Bounded<Origin, MAX_COVERED_PEERS>,
    holders: Vec<Holder>,
    /// The frontiers that cover a peer, from the first version vector that it sent. Later ones would
    /// move the target.
    targets: Bounded<(Origin, Vec<Dot>), MAX_COVERED_PEERS>,
    /// The number of holders that have been covered since.
    resolved: usize,
}

impl Evidence {
    /// Whether the current incarnation of a member is covered.
    pub(crate) fn covers(&self, record: &Record) -> bool {
        let (id, generation) = (record.id(), record.log().generation());
        self.covers_origin(Origin { id, generation })
    }

    /// Whether this or a later incarnation of a member is covered.
    fn covers_origin(&self, peer: Origin) -> bool {
        (self.covered.iter()).any(|it| it.id == peer.id && it.generation >= peer.generation)
    }

    /// Whether a peer is not covered, and cannot have been evicted from the covered ones either.
    pub(crate) fn has_never_covered(&self, peer: Origin) -> bool {
        self.covered.iter().count() < MAX_COVERED_PEERS && !self.covers_origin(peer)
    }

    /// Records that this node has everything that `peer` had. Returns whether that is new.
    pub(crate) fn cover(&mut self, peer: Origin) -> bool {
        if self.covered.contains(&peer) {
            return false;
        }
        self.targets.retain(|(it, _)| *it != peer);
        let before = self.holders.len();
        self.holders.retain(|holder| holder.peer != peer);
        self.resolved = (self.resolved).saturating_add(before.saturating_sub(self.holders.len()));
        self.covered.push(peer);
        true
    }

    /// Whether the frontiers that cover a peer are known.
    pub(crate) fn has_target(&self, peer: Origin) -> bool {
        self.targets.iter().any(|(it, _)| *it == peer)
    }

    /// Records the frontiers of `peer` that this node lacks.
    pub(crate) fn record_target(&mut self, peer: Origin, lacked: Vec<Dot>) {
        debug_assert!(!self.has_target(peer), "the target stays");
        self.targets.push((peer, lacked));
    }

    /// Covers the peers whose targets `map` has reached, and the holders whose latest digest equals
    /// that of `map`.
    pub(crate) fn cover_reached(&mut self, map: &Map) {
        let is_reached = |(_, dots): &(Origin, Vec<Dot>)| !dots.iter().any(|it| map.lacks(*it));
        while let Some((peer, _)) = self.targets.take_first(is_reached) {
            self.cover(peer);
        }
        let is_equal = |it: &&Holder| it.hash == Some(map.summary().hash) && !it.is_ahead_of(map);
        while let Some(holder) = self.holders.iter().find(is_equal) {
            let is_new = self.cover(holder.peer);
            debug_assert!(is_new, "a covered peer is not a holder");
        }
    }

    /// Whether the target of any peer has yet to be reached.
    pub(crate) fn has_targets(&self) -> bool {
        self.targets.iter().next().is_some()
    }

    /// Requires all peers to be covered again.
    pub(crate) fn forget_covered(&mut self) {
        self.covered.clear();
        self.targets.clear();
    }

    /// Records that `peer` has a different map, with this hash or this write that this node lacks.
    pub(crate) fn record_holder(
        &mut self,
        table: &Table,
        peer: Origin,
        hash: Option<u128>,
        lacked: Option<Dot>,
    ) {
        if let Some(holder) = self.holders.iter_mut().find(|holder| holder.peer == peer) {
            (holder.hash, holder.lacked) = (hash.or(holder.hash), holder.lacked.or(lacked));
            return;
        }
        if self.covered.contains(&peer) {
            return;
        }
        let capacity = MAX_HOLDERS.saturating_sub(self.resolved);
        if self.holders.len() >= capacity {
            // Senders that never became members must not displace those that are.
            (self.holders).retain(|holder| table.get(holder.peer.id).is_some());
        }
        if self.holders.len() < capacity {
            self.holders.push(Holder { peer, hash, lacked });
        }
    }

    /// The holders, each with what it has shown, and the peers whose targets `map` has not reached.
    pub(crate) fn holders(&self, map: &Map) -> impl Iterator<Item = (Origin, Reason)> {
        let holders = self.holders.iter().map(|it| match it.is_ahead_of(map) {
            true => (it.peer, Reason::Ahead),
            false => (it.peer, Reason::Differs),
        });
        // A covered peer may still list writes that this node rejects for their timestamps.
        let unreached = self.targets.iter().filter(|(peer, dots)| {
            !self.covers_origin(*peer) && dots.iter().any(|dot| map.lacks(*dot))
        });
        holders.chain(unreached.map(|(peer, _)| (*peer, Reason::Ahead)))
    }
}
