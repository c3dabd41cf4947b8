//! The id ring, which determines each member's neighbours.
//!
//! Ids are hashes, so the order is random. Nodes with the same view agree on every neighbourhood.
//! While views differ, some heartbeats or votes go to members that do not expect them, which only
//! reduces coverage briefly.
//!
//! # Invariants
//!
//! - Both lists of a ring are sorted and have no duplicates.
//! - No id is in both.

use alloc::vec::Vec;

use smallvec::SmallVec;

use crate::base::growth::grow;
use crate::base::identity::NodeId;

/// The ids of a member's ring neighbours. The configuration allows at most 16 on one ring.
pub(crate) type Neighbours = SmallVec<NodeId, 16>;

/// The number of nearby down members at which the search for them stops.
pub(crate) const MAX_NEARBY_DOWN: usize = 16;

/// A member's state on a ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Liveness {
    /// Joining, up or leaving.
    Live,
    /// Marked down.
    Down,
}

/// The live and down members of a ring.
#[derive(Clone, Debug, Default)]
pub(crate) struct IdRing {
    live: Vec<NodeId>,
    down: Vec<NodeId>,
}

/// A direction around the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    /// Towards greater ids.
    Ahead,
    /// Towards smaller ids.
    Behind,
}

impl IdRing {
    pub(crate) const fn new() -> Self {
        Self {
            live: Vec::new(),
            down: Vec::new(),
        }
    }

    /// The live members, in id order.
    pub(crate) fn live(&self) -> &[NodeId] {
        &self.live
    }

    /// The down members, in id order.
    pub(crate) fn down(&self) -> &[NodeId] {
        &self.down
    }

    /// How many members there are, live and down.
    pub(crate) const fn len(&self) -> usize {
        self.live.len().saturating_add(self.down.len())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.live.is_empty() && self.down.is_empty()
    }

    /// Inserts a member, which must not be on the ring.
    pub(crate) fn insert(&mut self, liveness: Liveness, id: NodeId) {
        debug_assert!(!self.contains(Liveness::Live, id) && !self.contains(Liveness::Down, id));
        let list = self.list(liveness);
        if let Err(at) = list.binary_search(&id) {
            grow(list);
            list.insert(at, id);
        }
    }

    /// Removes a member, which must be on the ring with this liveness.
    pub(crate) fn remove(&mut self, liveness: Liveness, id: NodeId) {
        let list = self.list(liveness);
        let found = list.binary_search(&id);
        debug_assert!(found.is_ok(), "{id} is not on the ring");
        if let Ok(at) = found {
            list.remove(at);
        }
    }

    /// Releases spare capacity.
    pub(crate) fn trim(&mut self) {
        self.live.shrink_to_fit();
        self.down.shrink_to_fit();
    }

    const fn list(&mut self, liveness: Liveness) -> &mut Vec<NodeId> {
        match liveness {
            Liveness::Live => &mut self.live,
            Liveness::Down => &mut self.down,
        }
    }

    /// Whether a member is on the ring with this liveness.
    pub(crate) fn contains(&self, liveness: Liveness, id: NodeId) -> bool {
        let list = match liveness {
            Liveness::Live => &self.live,
            Liveness::Down => &self.down,
        };
        list.binary_search(&id).is_ok()
    }

    /// Returns the `k` members nearest to `id`, half on each side, or all if there are fewer.
    /// Considers live members, and down members in the sorted list `recently_down`. The result is
    /// unsorted.
    pub(crate) fn around(&self, id: NodeId, k: usize, recently_down: &[NodeId]) -> Neighbours {
        let half = k.div_euclid(2);
        let (live, down) = (Side::new(&self.live, id), Side::new(recently_down, id));
        let side = |direction| {
            let all = Walk {
                from: id,
                direction,
                live,
                down,
            };
            let counting = all.filter(|(other, liveness)| {
                *liveness == Liveness::Live || self.contains(*liveness, *other)
            });
            counting.map(|(other, _)| other).take(half)
        };
        let mut found: Neighbours = side(Direction::Ahead).collect();
        for other in side(Direction::Behind) {
            if found.contains(&other) {
                break;
            }
            found.push(other);
        }
        found
    }

    /// Adds to `found` the `k` live members nearest to `id` that satisfy `count`, half on each
    /// side. O(members skipped).
    pub(crate) fn add_around(
        &self,
        id: NodeId,
        k: usize,
        count: impl Fn(NodeId) -> bool,
        found: &mut Neighbours,
    ) {
        for direction in [Direction::Ahead, Direction::Behind] {
            let all = self.walk(id, direction);
            let counting =
                all.filter(|(other, liveness)| *liveness == Liveness::Live && count(*other));
            for (other, _) in counting.take(k.div_euclid(2)) {
                if !found.contains(&other) {
                    found.push(other);
                }
            }
        }
    }

    /// Whether two live members are among each other's `k` nearest. Conservatively true if either
    /// is not live. O(log n).
    pub(crate) fn is_near(&self, one: NodeId, other: NodeId, k: usize) -> bool {
        let position = |id| self.live.binary_search(&id);
        let (Ok(one), Ok(other)) = (position(one), position(other)) else {
            return true;
        };
        let apart = one.abs_diff(other);
        debug_assert!(apart < self.live.len(), "both are positions in the list");
        let around = self.live.len().saturating_sub(apart);
        apart.min(around) <= k.div_euclid(2)
    }

    /// Returns the down members that `own` would observe if they were live: on each side, those
    /// before the `k / 2`-th live member. Those ahead come first, nearest first. The search stops
    /// at [`MAX_NEARBY_DOWN`], but always takes one step to each side.
    ///
    /// Votes against them must outlive their original observers, or a new node would consider them
    /// alive (rule F36).
    pub(crate) fn down_nearby(&self, own: NodeId, k: usize) -> Neighbours {
        let half = k.div_euclid(2);
        let mut found = Neighbours::new();
        for direction in [Direction::Ahead, Direction::Behind] {
            let mut live = 0_usize;
            for (id, liveness) in self.walk(own, direction) {
                match liveness {
                    Liveness::Live => live = live.saturating_add(1),
                    Liveness::Down if !found.contains(&id) => found.push(id),
                    Liveness::Down => {}
                }
                if live >= half || found.len() >= MAX_NEARBY_DOWN {
                    break;
                }
            }
        }
        found
    }

    /// Iterates over all other members in one direction, nearest first.
    fn walk(&self, from: NodeId, direction: Direction) -> Walk<'_> {
        Walk {
            from,
            direction,
            live: Side::new(&self.live, from),
            down: Side::new(&self.down, from),
        }
    }
}

/// One walk around a ring. It visits every other member once.
struct Walk<'a> {
    from: NodeId,
    direction: Direction,
    live: Side<'a>,
    down: Side<'a>,
}

/// One of the two lists of a ring during a walk.
#[derive(Clone, Copy)]
struct Side<'a> {
    ids: &'a [NodeId],
    /// The number of ids below the starting id.
    before: usize,
    /// 1 if the starting id is in the list itself, else 0.
    own: usize,
    /// How many ids were visited.
    passed: usize,
}

impl<'a> Side<'a> {
    fn new(ids: &'a [NodeId], from: NodeId) -> Self {
        let (before, own) = match ids.binary_search(&from) {
            Ok(at) => (at, 1),
            Err(at) => (at, 0),
        };
        Self {
            ids,
            before,
            own,
            passed: 0,
        }
    }

    fn next(&self, direction: Direction) -> Option<NodeId> {
        let len = self.ids.len();
        debug_assert!(self.own <= len && self.passed <= len);
        if self.passed >= len.saturating_sub(self.own) {
            return None;
        }
        let first_ahead = self.before.saturating_add(self.own);
        let first_behind = self.before.saturating_add(len).saturating_sub(1);
        let at = match direction {
            Direction::Ahead => first_ahead.saturating_add(self.passed),
            Direction::Behind => first_behind.saturating_sub(self.passed),
        };
        self.ids.get(at.checked_sub(len).unwrap_or(at)).copied()
    }
}

impl Iterator for Walk<'_> {
    type Item = (NodeId, Liveness);

    fn next(&mut self) -> Option<Self::Item> {
        let distance = |id: NodeId| match self.direction {
            Direction::Ahead => id.as_u64().wrapping_sub(self.from.as_u64()),
            Direction::Behind => self.from.as_u64().wrapping_sub(id.as_u64()),
        };
        let live = self.live.next(self.direction);
        let down = self.down.next(self.direction);
        let down_is_nearer = match (live, down) {
            (Some(live), Some(down)) => distance(down) < distance(live),
            (live, _) => live.is_none(),
        };
        if down_is_nearer {
            self.down.passed = self.down.passed.saturating_add(1);
            down.map(|id| (id, Liveness::Down))
        } else {
            self.live.passed = self.live.passed.saturating_add(1);
            live.map(|id| (id, Liveness::Live))
        }
    }
}

#[cfg(test)]
impl IdRing {
    /// Asserts the invariants.
    pub(super) fn check(&self) {
        for list in [&self.live, &self.down] {
            assert!(list.is_sorted_by(|one, next| one < next), "{self:?}");
        }
        let both = self
            .down
            .iter()
            .find(|id| self.live.binary_search(id).is_ok());
        assert_eq!(both, None, "on both lists");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;
    use std::vec::Vec;

    proptest! {
        /// A walk visits every other member once, the nearest first, whichever list it is on.
        #[test]
        fn a_walk_visits_every_other_member_once_the_nearest_first(
            members in proptest::collection::btree_map(any::<u64>(), any::<bool>(), 0..40),
            from in any::<u64>(),
        ) {
            let mut ring = IdRing::new();
            for (id, live) in &members {
                let liveness = if *live { Liveness::Live } else { Liveness::Down };
                ring.insert(liveness, NodeId::from_u64(*id));
            }
            ring.check();
            for direction in [Direction::Ahead, Direction::Behind] {
                let walked: Vec<u64> = ring
                    .walk(NodeId::from_u64(from), direction)
                    .map(|(id, _)| id.as_u64())
                    .collect();
                let others = members.keys().filter(|id| **id != from);
                let by_distance: BTreeMap<u64, u64> = others
                    .map(|id| match direction {
                        Direction::Ahead => (id.wrapping_sub(from), *id),
                        Direction::Behind => (from.wrapping_sub(*id), *id),
                    })
                    .collect();
                prop_assert_eq!(walked, by_distance.into_values().collect::<Vec<_>>());
            }
        }
    }

    #[test]
    fn nearest_members_are_found_for_any_id() {
        let mut ring = IdRing::new();
        for id in [10, 20, 30, 40, 50] {
            ring.insert(Liveness::Live, NodeId::from_u64(id));
        }
        ring.remove(Liveness::Live, NodeId::from_u64(20));
        ring.insert(Liveness::Down, NodeId::from_u64(20));
        let around = |id, recently_down: &[NodeId]| {
            let mut around = ring.around(NodeId::from_u64(id), 2, recently_down);
            around.sort_unstable();
            around.iter().map(|id| id.as_u64()).collect::<Vec<_>>()
        };
        assert_eq!(around(30, &[]), [10, 40]);
        assert_eq!(around(30, &[20, 35].map(NodeId::from_u64)), [20, 40]);
        assert_eq!(around(45, &[]), [40, 50]);
        assert_eq!(around(50, &[]), [10, 40]);
    }
}
