//! Which members observe which.
//!
//! - Members of a datacenter observe their neighbours on its ring.
//! - Bridges also observe their neighbours from other datacenters on the bridge ring.
//!
//! Only votes from a member's own datacenter count, unless that datacenter is so small that all its
//! members are bridges. Then the votes of its neighbours on the bridge ring count too (rule D6).
//! Otherwise one broken link could take down a member that no local member can vouch for.

use alloc::vec::Vec;

use super::member::{Record, Reported};
use super::ring::Neighbours;
use super::table::Table;
use crate::api::config::DEFAULT_NEIGHBOURS;
use crate::base::compact;
use crate::base::identity::NodeId;
use crate::base::time::Instant;

/// Returns the members that `own` exchanges heartbeats with, sorted by id (rule F2):
///
/// - the nearest `k` on its datacenter's ring, half on each side, or all if there are fewer;
/// - while it is still probing whether one of these is alive, also the nearest `k` that it has
///   reported as up, because other nodes may have closed the gap long ago;
/// - if it is a bridge to other datacenters, also the remote members among the nearest `k` on the
///   ring of all bridges.
pub(crate) fn neighbours(table: &Table, own: NodeId, k: usize) -> Neighbours {
    let mut found = table.local_ring(own).around(own, k, &[]);
    if found
        .iter()
        .any(|id| table.get(*id).is_some_and(|record| record.is_doubted()))
    {
        let is_reported_up = |id| {
            table
                .get(id)
                .is_some_and(|record| record.reported() == Reported::Up)
        };
        table
            .local_ring(own)
            .add_around(own, k, is_reported_up, &mut found);
    }
    if table.is_bridge(own) {
        found.extend(remote_only(
            table,
            own,
            table.datacenters().bridges().around(own, k, &[]),
        ));
    }
    compact::sort(&mut found);
    found
}

/// Whether a member is among the `k` nearest to `own` in their common datacenter. Conservatively
/// true if it is not live. O(log n).
pub(crate) fn is_near(table: &Table, own: NodeId, id: NodeId, k: usize) -> bool {
    table.share_datacenter(own, id) && table.local_ring(own).is_near(own, id, k)
}

/// Returns the down members that `own` would observe if they were live, at most the nearest 16 per
/// ring. Sorted by id.
pub(crate) fn down_nearby(table: &Table, own: NodeId, k: usize) -> Neighbours {
    let mut found = table.local_ring(own).down_nearby(own, k);
    if table.is_bridge(own) {
        found.extend(remote_only(
            table,
            own,
            table.datacenters().bridges().down_nearby(own, k),
        ));
    }
    compact::sort(&mut found);
    found
}

/// Returns the members that went down after `moment`, sorted by id.
pub(crate) fn down_since(table: &Table, moment: Instant) -> Vec<NodeId> {
    let is_fresh = |id: &NodeId| table.get(*id).is_some_and(|record| record.since() > moment);
    let mut down: Vec<NodeId> = table.down().filter(is_fresh).collect();
    compact::sort(&mut down);
    down
}

/// Returns the members whose votes against `id` count: the neighbours that observe it. Members in
/// `recently_down` are included, because their replacements have no evidence yet (rule F23).
pub(crate) fn observers(
    table: &Table,
    id: NodeId,
    k: usize,
    recently_down: &[NodeId],
) -> Neighbours {
    let mut found = table.local_ring(id).around(id, k, recently_down);
    found.retain(|other| observes(table, *other, id, k));
    let datacenter = table.datacenter_of(id);
    if table.datacenters().has_remote_witnesses(datacenter, id) {
        found.extend(remote_only(
            table,
            id,
            table.datacenters().bridges().around(id, k, &[]),
        ));
    }
    compact::sort(&mut found);
    found
}

/// Whether `other`, one of the `k` members around `id`, observes it. It may be configured with
/// fewer neighbours (rule F49).
fn observes(table: &Table, other: NodeId, id: NodeId, k: usize) -> bool {
    if usize::from(table.min_neighbours()) >= k {
        return true;
    }
    let own = table
        .get(other)
        .map_or(DEFAULT_NEIGHBOURS, Record::neighbours);
    let own = usize::from(own);
    own >= k || is_near(table, id, other, own)
}

/// Filters `found` to the members outside the datacenter of `id`.
fn remote_only(table: &Table, id: NodeId, found: Neighbours) -> impl Iterator<Item = NodeId> {
    let datacenter = table.datacenter_of(id);
    found
        .into_iter()
        .filter(move |other| table.datacenter_of(*other) != datacenter)
}

#[cfg(test)]
mod tests {
    use super::super::member::MemberState;
    use super::*;
    use crate::model::member_log::table_hash::HashKey;
    use proptest::prelude::*;
    use siphasher::sip::SipHasher13;

    fn table(ids: impl IntoIterator<Item = u64>) -> Table {
        let mut table = Table::new(HashKey::of("c"), SipHasher13::new(), 3);
        for id in ids {
            table.ensure(NodeId::from_u64(id), Instant::ORIGIN);
        }
        table
    }

    fn ids(neighbours: &[NodeId]) -> Vec<u64> {
        neighbours.iter().map(|id| id.as_u64()).collect()
    }

    #[test]
    fn half_of_the_neighbours_are_on_each_side() {
        let table = table(0..20);
        assert_eq!(
            ids(&neighbours(&table, NodeId::from_u64(1), 4)),
            [0, 2, 3, 19]
        );
        assert_eq!(
            ids(&neighbours(&table, NodeId::from_u64(10), 4)),
            [8, 9, 11, 12]
        );
    }

    #[test]
    fn is_near_agrees_with_the_list_of_neighbours() {
        let table = table(0..20);
        for own in 0..20 {
            let around = neighbours(&table, NodeId::from_u64(own), 4);
            for id in (0..20).filter(|id| *id != own) {
                let (own, id) = (NodeId::from_u64(own), NodeId::from_u64(id));
                assert_eq!(is_near(&table, own, id, 4), around.contains(&id));
            }
        }
    }

    #[test]
    fn in_a_small_cluster_every_member_is_a_neighbour() {
        for n in 1..=9 {
            let table = table(0..n);
            for id in 0..n {
                let others: Vec<_> = (0..n).filter(|other| *other != id).collect();
                assert_eq!(
                    ids(&neighbours(&table, NodeId::from_u64(id), 8)),
                    others,
                    "{n} {id}"
                );
            }
        }
    }

    #[test]
    fn a_member_that_is_down_is_skipped_but_stays_an_observer_for_a_while() {
        let mut table = table(0..20);
        let down_at = Instant::from_nanos(100);
        table.set_state(NodeId::from_u64(9), down_at, MemberState::Down);
        let ten = NodeId::from_u64(10);
        assert_eq!(ids(&neighbours(&table, ten, 4)), [7, 8, 11, 12]);
        let observers = |since| {
            let down = down_since(&table, since);
            ids(&observers(&table, ten, 4, &down))
        };
        assert_eq!(observers(Instant::from_nanos(99)), [8, 9, 11, 12]);
        assert_eq!(observers(down_at), [7, 8, 11, 12]);
    }

    #[test]
    fn members_that_are_down_are_observed_by_those_around_them() {
        let mut table = table(0..20);
        for down in [9, 10] {
            table.set_state(NodeId::from_u64(down), Instant::ORIGIN, MemberState::Down);
        }
        let observe = |own| ids(&down_nearby(&table, NodeId::from_u64(own), 4));
        assert_eq!(observe(8), [9, 10]);
        assert_eq!(observe(12), [9, 10]);
        assert_eq!(observe(6), [0; 0]);
        assert_eq!(observe(13), [0; 0]);
        for own in (0..20).filter(|own| ![9, 10].contains(own)) {
            for down in [9, 10] {
                let around = neighbours(&table, NodeId::from_u64(down), 4);
                let observes = observe(own).contains(&down);
                assert_eq!(
                    observes,
                    around.contains(&NodeId::from_u64(own)),
                    "{own} {down}"
                );
            }
        }
    }

    proptest! {
        /// Observation is mutual.
        #[test]
        fn neighbourhood_is_symmetric(
            ids in proptest::collection::btree_set(any::<u64>(), 2..40), k in 1_usize..=8,
        ) {
            let table = table(ids.iter().copied());
            for a in &ids {
                for b in neighbours(&table, NodeId::from_u64(*a), 2 * k) {
                    let back = neighbours(&table, b, 2 * k);
                    prop_assert!(back.contains(&NodeId::from_u64(*a)));
                }
            }
        }
    }
}
