//! What a node has learned about its peers' maps during the initial sync (rule M12d).
//!
//! A peer is *covered* once this node has held everything that the peer had at some moment since
//! this node started. A *holder* is a peer that is not covered and has shown a different map.

use alloc::vec::Vec;

use crate::base::bounded::Bounded;
use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::model::membership::{MemberState, Record, Table};
use crate::model::replica::Map;

/// The maximum number of covered peers that are remembered.
const MAX_COVERED_PEERS: usize = 32;

/// The maximum number of members that one sync treats as holders. While a large cluster is being
/// written to, every digest differs, so the sync would not end without this limit.
const MAX_HOLDERS: usize = 16;

/// A write that a holder has shown, or the latest version of a log that it has advertised.
pub(super) type Dot = (Origin, u64);

/// A peer that may have writes that this node lacks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Holder {
    peer: Origin,
    /// The hash in its latest digest.
    hash: Option<u128>,
    /// A write of its map that this node lacked when it saw it.
    witness: Option<Dot>,
}

/// Whether a holder can still deliver its map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Availability {
    Live,
    Down,
    /// It has left, has been removed or has restarted.
    Ended,
}

impl Holder {
    pub(super) const fn id(&self) -> NodeId {
        self.peer.id
    }

    /// Whether `map` certainly lacks something that this holder had.
    pub(super) fn is_ahead_of(&self, map: &Map) -> bool {
        let lacks = |(origin, version)| map.frontier(origin) < version;
        self.witness.is_some_and(lacks) || (self.hash.is_some() && map.summary().hash == 0)
    }

    /// `None` if the peer is not a member.
    fn availability(&self, table: &Table) -> Option<Availability> {
        let record = table.get(self.peer.id)?;
        Some(match record.state() {
            _ if record.log().generation() > self.peer.generation => Availability::Ended,
            MemberState::Live => Availability::Live,
            MemberState::Down => Availability::Down,
            MemberState::Left | MemberState::Removed => Availability::Ended,
        })
    }
}

/// The covered peers and the holders.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    covered: Bounded<Origin, MAX_COVERED_PEERS>,
    holders: Vec<Holder>,
    /// The number of holders that have been covered since.
    resolved: usize,
}

impl Evidence {
    /// Whether the current incarnation of a member is covered.
    pub(super) fn covers(&self, record: &Record) -> bool {
        let generation = record.log().generation();
        (self.covered.iter()).any(|peer| peer.id == record.id() && peer.generation >= generation)
    }

    /// Records that this node has everything that `peer` had. Returns whether that is new.
    pub(super) fn cover(&mut self, peer: Origin) -> bool {
        if self.covered.contains(&peer) {
            return false;
        }
        let before = self.holders.len();
        self.holders.retain(|holder| holder.peer != peer);
        self.resolved = (self.resolved).saturating_add(before.saturating_sub(self.holders.len()));
        self.covered.push(peer);
        true
    }

    /// Covers the holders whose latest digest equals that of `map`.
    pub(super) fn cover_equal(&mut self, map: &Map) {
        let is_equal = |it: &&Holder| it.hash == Some(map.summary().hash) && !it.is_ahead_of(map);
        while let Some(holder) = self.holders.iter().find(is_equal) {
            let is_new = self.cover(holder.peer);
            debug_assert!(is_new, "a covered peer is not a holder");
        }
    }

    /// Requires all peers to be covered again.
    pub(super) fn forget_covered(&mut self) {
        self.covered.clear();
    }

    /// Records that `peer` has a different map, with this hash or this write that this node lacks.
    pub(super) fn record_holder(
        &mut self,
        table: &Table,
        peer: Origin,
        hash: Option<u128>,
        witness: Option<Dot>,
    ) {
        if let Some(holder) = self.holders.iter_mut().find(|holder| holder.peer == peer) {
            (holder.hash, holder.witness) = (hash.or(holder.hash), witness.or(holder.witness));
            return;
        }
        if self.covered.contains(&peer) {
            return;
        }
        let capacity = MAX_HOLDERS.saturating_sub(self.resolved);
        if self.holders.len() >= capacity {
            // Senders that never became members must not displace those that are.
            (self.holders).retain(|holder| holder.availability(table).is_some());
        }
        if self.holders.len() < capacity {
            self.holders.push(Holder {
                peer,
                hash,
                witness,
            });
        }
    }

    /// The holders that are members.
    pub(super) fn holders<'a>(
        &'a self,
        table: &'a Table,
    ) -> impl Iterator<Item = (&'a Holder, Availability)> {
        (self.holders.iter()).filter_map(|holder| Some((holder, holder.availability(table)?)))
    }
}
