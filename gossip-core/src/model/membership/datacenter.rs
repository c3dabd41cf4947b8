//! Datacenters and their bridges. Gossip stays within a datacenter, except between bridges.
//!
//! A member publishes the name of its datacenter; those that publish none form one datacenter. Each
//! datacenter has its own [`IdRing`], which determines neighbours, exchange peers and push trees.
//!
//! The **bridges** of a datacenter are its first few live members in id order. Ids are hashes, so
//! this is rendezvous hashing (Thaler and Ravishankar, *Using Name-Based Mappings to Increase Hit
//! Rates*, 1998): nodes that know the same members select the same bridges, and replacing one
//! bridge does not affect the others. If there are too few live members, down members fill the
//! remaining positions, so that other datacenters keep voting against them (rule D2).
//!
//! If any live member is *configured* as a bridge, only configured members are bridges, since the
//! others may be unable to reach another datacenter (rule D1a).
//!
//! The bridges of all datacenters form an additional ring, on which they observe each other. It
//! holds a few members per datacenter, so cross-datacenter traffic is independent of datacenter
//! size.
//!
//! # Invariants
//!
//! - Datacenters are sorted by id, and none is empty.
//! - The bridge ring holds exactly the bridges of all datacenters.
//! - The counts of live and down members are the sums over all rings.
//!
//! # Complexity
//!
//! Adding or removing a member costs O(log n) comparisons and one move within its datacenter's
//! list, plus a few moves in the bridge ring if the bridges change. No change scans all members
//! or all datacenters.

use alloc::vec::Vec;

use super::ring::{IdRing, Liveness};
use crate::base::identity::NodeId;

/// A local identifier of a datacenter: the hash of its name under a secret key. Datacenters whose
/// hashes collide count as one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DatacenterId(pub(crate) u32);

impl DatacenterId {
    /// The datacenter of all members that publish none.
    pub(crate) const UNNAMED: Self = Self(0);
}

/// One datacenter.
#[derive(Clone, Debug)]
struct Datacenter {
    id: DatacenterId,
    ring: IdRing,
    /// The members that are configured as bridges.
    named: IdRing,
}

impl Datacenter {
    /// The members from which the bridges are selected.
    fn candidates(&self) -> &IdRing {
        if self.named.live().is_empty() {
            &self.ring
        } else {
            &self.named
        }
    }
}

/// All datacenters that have a live or down member.
#[derive(Clone, Debug)]
pub(crate) struct Datacenters {
    all: Vec<Datacenter>,
    bridges: IdRing,
    /// The target number of bridges (members that gossip with other datacenters) per datacenter.
    quota: usize,
    live: usize,
    down: usize,
    /// Whether the bridges or a member's datacenter have changed since the last `take_regrouped`.
    regrouped: bool,
}

/// The ring of a datacenter without members.
static EMPTY_RING: IdRing = IdRing::new();

impl Datacenters {
    /// Creates an empty set. `quota` is the target number of bridges per datacenter.
    pub(crate) const fn new(quota: usize) -> Self {
        debug_assert!(quota <= MAX_BRIDGES_PER_DATACENTER);
        Self {
            all: Vec::new(),
            bridges: IdRing::new(),
            quota,
            live: 0,
            down: 0,
            regrouped: false,
        }
    }

    /// Releases spare capacity.
    pub(crate) fn trim(&mut self) {
        self.all.shrink_to_fit();
        for datacenter in &mut self.all {
            datacenter.ring.trim();
        }
    }

    /// The number of live members.
    pub(crate) const fn live_len(&self) -> usize {
        self.live
    }

    /// The number of down members.
    pub(crate) const fn down_len(&self) -> usize {
        self.down
    }

    /// The number of datacenters that have a live member. O(datacenters).
    #[cfg(feature = "map")]
    pub(crate) fn reachable_len(&self) -> usize {
        let is_reachable = |it: &&Datacenter| !it.ring.live().is_empty();
        self.all.iter().filter(is_reachable).count()
    }

    /// The members that are down, in all datacenters.
    pub(crate) fn down(&self) -> impl Iterator<Item = NodeId> + '_ {
        let rings = self.all.iter().map(|datacenter| &datacenter.ring);
        rings.flat_map(|ring| ring.down().iter().copied())
    }

    /// The members of a datacenter.
    pub(crate) fn ring(&self, datacenter: DatacenterId) -> &IdRing {
        self.get(datacenter)
            .map_or(&EMPTY_RING, |datacenter| &datacenter.ring)
    }

    fn get(&self, datacenter: DatacenterId) -> Option<&Datacenter> {
        self.all.get(self.position(datacenter).ok()?)
    }

    /// The members of all datacenters that gossip with other datacenters.
    pub(crate) const fn bridges(&self) -> &IdRing {
        &self.bridges
    }

    /// The live bridges of a datacenter.
    pub(crate) fn bridges_of(&self, datacenter: DatacenterId) -> &[NodeId] {
        let candidates = self
            .get(datacenter)
            .map_or(&EMPTY_RING, Datacenter::candidates);
        first(candidates.live(), self.quota)
    }

    /// Whether all members of a datacenter, live and down, are bridges to other datacenters. They
    /// are then too few to judge each other's liveness alone (rule D6).
    pub(crate) fn is_small(&self, datacenter: DatacenterId) -> bool {
        let Some(datacenter) = self.get(datacenter) else {
            return true;
        };
        let len = datacenter.ring.len();
        len <= self.quota && datacenter.candidates().len() == len
    }

    /// Whether the bridges of other datacenters are witnesses for a member (rule D6). That must not
    /// depend on its own status, or each verdict on a configured bridge would overturn the last.
    pub(crate) fn has_remote_witnesses(&self, datacenter: DatacenterId, id: NodeId) -> bool {
        let has_stand_in = |here: &Datacenter| {
            here.named.contains(Liveness::Down, id) && here.named.len() < here.ring.len()
        };
        self.is_small(datacenter) && !self.get(datacenter).is_some_and(has_stand_in)
    }

    /// Whether a member may contact other datacenters: it is a configured bridge, or its datacenter
    /// has no live one.
    pub(crate) fn may_cross(&self, datacenter: DatacenterId, id: NodeId) -> bool {
        let named = self.get(datacenter).map_or(&EMPTY_RING, |here| &here.named);
        named.live().is_empty() || named.contains(Liveness::Live, id)
    }

    /// Whether configured bridges may leave two members without a route between them.
    pub(crate) fn has_gateways(&self) -> bool {
        self.all.len() > 1 && self.all.iter().any(|it| !it.named.is_empty())
    }

    /// The configured bridges of a datacenter that are down.
    pub(crate) fn down_configured_bridges(&self, datacenter: DatacenterId) -> &[NodeId] {
        self.get(datacenter).map_or(&[], |here| here.named.down())
    }

    /// How many datacenters there are.
    pub(crate) const fn len(&self) -> usize {
        self.all.len()
    }

    /// All other datacenters, starting at index `start` and wrapping around.
    pub(crate) fn others(
        &self,
        datacenter: DatacenterId,
        start: usize,
    ) -> impl Iterator<Item = (DatacenterId, &IdRing)> + Clone {
        let start = start.min(self.all.len());
        let (before, after) = self.all.split_at_checked(start).unwrap_or_default();
        let around = after.iter().chain(before);
        around
            .map(|datacenter| (datacenter.id, &datacenter.ring))
            .filter(move |(other, _)| *other != datacenter)
    }

    /// Whether bridges have changed, or members have moved, since the last call.
    pub(crate) fn take_regrouped(&mut self) -> bool {
        core::mem::take(&mut self.regrouped)
    }

    /// Adds a member to a datacenter. `named` is whether it is a configured bridge.
    pub(crate) fn enter(
        &mut self,
        datacenter: DatacenterId,
        liveness: Liveness,
        id: NodeId,
        named: bool,
    ) {
        let at = match self.position(datacenter) {
            Ok(at) => at,
            Err(at) => {
                let (ring, named) = (IdRing::new(), IdRing::new());
                self.all.insert(
                    at,
                    Datacenter {
                        id: datacenter,
                        ring,
                        named,
                    },
                );
                at
            }
        };
        self.change(at, named, |ring| ring.insert(liveness, id));
        let count = self.count_mut(liveness);
        *count = count.saturating_add(1);
    }

    /// Removes a member from its datacenter.
    pub(crate) fn leave(
        &mut self,
        datacenter: DatacenterId,
        liveness: Liveness,
        id: NodeId,
        named: bool,
    ) {
        let found = self.position(datacenter);
        debug_assert!(found.is_ok(), "{id} is in no known datacenter");
        let Ok(at) = found else {
            return;
        };
        self.change(at, named, |ring| ring.remove(liveness, id));
        let count = self.count_mut(liveness);
        debug_assert!(*count > 0, "the member was counted");
        *count = count.saturating_sub(1);
        if self.all.get(at).is_some_and(|left| left.ring.is_empty()) {
            self.all.remove(at);
        }
    }

    /// Moves a member to another datacenter, or changes whether it is a configured bridge.
    pub(crate) fn move_member(
        &mut self,
        from: (DatacenterId, bool),
        to: (DatacenterId, bool),
        liveness: Liveness,
        id: NodeId,
    ) {
        debug_assert_ne!(from, to);
        self.leave(from.0, liveness, id, from.1);
        self.enter(to.0, liveness, id, to.1);
        self.regrouped = true;
    }

    /// Modifies the ring of a datacenter and updates the bridge ring.
    fn change(&mut self, at: usize, named: bool, change: impl Fn(&mut IdRing)) {
        let quota = self.quota;
        let several = self.all.len() > 1;
        debug_assert!(at < self.all.len(), "a position that was just found");
        let Some(datacenter) = self.all.get_mut(at) else {
            return;
        };
        let before = bridges(datacenter.candidates(), quota);
        change(&mut datacenter.ring);
        if named {
            change(&mut datacenter.named);
        }
        let after = bridges(datacenter.candidates(), quota);
        if before != after {
            for (liveness, id) in before {
                self.bridges.remove(liveness, id);
            }
            for (liveness, id) in after {
                self.bridges.insert(liveness, id);
            }
            self.regrouped |= several;
        }
    }

    fn position(&self, datacenter: DatacenterId) -> Result<usize, usize> {
        self.all
            .binary_search_by_key(&datacenter, |datacenter| datacenter.id)
    }

    const fn count_mut(&mut self, liveness: Liveness) -> &mut usize {
        match liveness {
            Liveness::Live => &mut self.live,
            Liveness::Down => &mut self.down,
        }
    }
}

/// The maximum configurable number of members per datacenter that gossip with other datacenters.
const MAX_BRIDGES_PER_DATACENTER: usize = 8;

/// The bridges of a datacenter, including down members that fill vacant positions.
fn bridges(
    ring: &IdRing,
    quota: usize,
) -> heapless::Vec<(Liveness, NodeId), MAX_BRIDGES_PER_DATACENTER> {
    let live = ring.live().iter().map(|id| (Liveness::Live, *id));
    let down = ring.down().iter().map(|id| (Liveness::Down, *id));
    live.chain(down)
        .take(quota.min(MAX_BRIDGES_PER_DATACENTER))
        .collect()
}

fn first(ids: &[NodeId], count: usize) -> &[NodeId] {
    ids.get(..count).unwrap_or(ids)
}

#[cfg(test)]
impl Datacenters {
    /// Asserts the invariants.
    pub(super) fn check(&self) {
        let sorted = |one: &Datacenter, next: &Datacenter| one.id < next.id;
        assert!(self.all.is_sorted_by(sorted), "{self:?}");
        assert!(
            self.all
                .iter()
                .all(|datacenter| !datacenter.ring.is_empty())
        );
        let mut expected = IdRing::new();
        let (mut live, mut down) = (0, 0);
        for datacenter in &self.all {
            let ring = &datacenter.ring;
            ring.check();
            datacenter.named.check();
            live += ring.live().len();
            down += ring.down().len();
            for (liveness, id) in bridges(datacenter.candidates(), self.quota) {
                expected.insert(liveness, id);
            }
        }
        assert_eq!((self.live, self.down), (live, down));
        assert_eq!(self.bridges.live(), expected.live());
        assert_eq!(self.bridges.down(), expected.down());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::{BTreeMap, BTreeSet};

    const fn id(n: u64) -> NodeId {
        NodeId::from_u64(n)
    }

    fn datacenters(members: impl IntoIterator<Item = (u32, u64)>) -> Datacenters {
        let mut all = Datacenters::new(3);
        for (datacenter, n) in members {
            all.enter(DatacenterId(datacenter), Liveness::Live, id(n), false);
        }
        all
    }

    #[test]
    fn the_lowest_live_ids_are_the_bridges() {
        let mut all = datacenters((0..20).map(|n| (1 + u32::from(n >= 10), n)));
        assert_eq!(all.bridges_of(DatacenterId(1)), [id(0), id(1), id(2)]);
        assert_eq!(all.bridges_of(DatacenterId(2)), [id(10), id(11), id(12)]);
        assert_eq!(all.bridges().live().len(), 6);
        assert!(all.take_regrouped() && !all.take_regrouped());
        all.leave(DatacenterId(2), Liveness::Live, id(15), false);
        assert!(!all.take_regrouped(), "15 was no bridge");
        all.leave(DatacenterId(2), Liveness::Live, id(11), false);
        all.enter(DatacenterId(2), Liveness::Down, id(11), false);
        assert!(all.take_regrouped());
        assert_eq!(all.bridges_of(DatacenterId(2)), [id(10), id(12), id(13)]);
        assert!(all.bridges().down().is_empty());
    }

    #[test]
    fn down_members_fill_vacant_bridge_positions() {
        let mut all = datacenters([(1, 1), (1, 2), (1, 3), (1, 4), (2, 9)]);
        for n in 1..=3 {
            all.leave(DatacenterId(1), Liveness::Live, id(n), false);
            all.enter(DatacenterId(1), Liveness::Down, id(n), false);
        }
        assert_eq!(all.bridges_of(DatacenterId(1)), [id(4)]);
        assert_eq!(all.bridges().live(), [id(4), id(9)]);
        assert_eq!(all.bridges().down(), [id(1), id(2)]);
        assert!(!all.is_small(DatacenterId(1)), "four are known");
        assert!(all.is_small(DatacenterId(2)));
    }

    #[test]
    fn configured_bridges_replace_default_bridges() {
        let mut all = datacenters((0..20).map(|n| (1 + u32::from(n >= 10), n)));
        let set_bridge = |all: &mut Datacenters, n, named: bool| {
            let datacenter = DatacenterId(1 + u32::from(n >= 10));
            all.move_member(
                (datacenter, !named),
                (datacenter, named),
                Liveness::Live,
                id(n),
            );
            all.check();
        };
        set_bridge(&mut all, 7, true);
        set_bridge(&mut all, 9, true);
        assert_eq!(all.bridges_of(DatacenterId(1)), [id(7), id(9)]);
        assert_eq!(all.bridges().live().len(), 5);
        assert!(all.may_cross(DatacenterId(1), id(7)) && !all.may_cross(DatacenterId(1), id(0)));
        assert!(
            all.may_cross(DatacenterId(2), id(10)),
            "no bridge is configured there"
        );
        set_bridge(&mut all, 7, false);
        all.leave(DatacenterId(1), Liveness::Live, id(9), true);
        assert_eq!(all.bridges_of(DatacenterId(1)), [id(0), id(1), id(2)]);
        assert!(all.may_cross(DatacenterId(1), id(0)));
    }

    #[test]
    fn a_datacenter_counts_as_small_only_while_all_its_members_are_bridges() {
        let mut all = datacenters([(1, 1), (1, 2), (1, 3), (2, 9)]);
        assert!(all.is_small(DatacenterId(1)));
        let datacenter = DatacenterId(1);
        all.move_member(
            (datacenter, false),
            (datacenter, true),
            Liveness::Live,
            id(2),
        );
        assert!(
            !all.is_small(datacenter),
            "no remote bridge observes the other two"
        );
    }

    #[test]
    fn ten_thousand_datacenters_are_looked_up_as_fast_as_ten() {
        let mut all = datacenters((0..10_000).map(|n| (n, u64::from(n) << 32)));
        assert_eq!((all.len(), all.bridges().live().len()), (10_000, 10_000));
        assert_eq!(all.ring(DatacenterId(77)).live(), [id(77 << 32)]);
        (0..10_000).for_each(|n| {
            all.leave(
                DatacenterId(n),
                Liveness::Live,
                id(u64::from(n) << 32),
                false,
            )
        });
        assert_eq!((all.len(), all.live_len()), (0, 0));
        assert!(all.bridges().is_empty());
    }

    proptest! {
        /// The bridges depend only on the current members, not on the order of changes.
        #[test]
        fn bridges_depend_only_on_current_members(
            steps in proptest::collection::vec((0_u64..40, 0_u32..4, any::<bool>(), 0..4), 1..200),
        ) {
            let mut all = Datacenters::new(3);
            let mut model: BTreeMap<NodeId, (DatacenterId, Liveness, bool)> = BTreeMap::new();
            for (n, datacenter, live, named) in steps {
                let named = named == 0;
                let (id, datacenter) = (id(n), DatacenterId(datacenter));
                let part = if live { Liveness::Live } else { Liveness::Down };
                match model.remove(&id) {
                    Some((at, was, was_named)) if was == part && (at, was_named) != (datacenter, named) => {
                        all.move_member((at, was_named), (datacenter, named), part, id);
                        model.insert(id, (datacenter, part, named));
                    }
                    Some((at, was, was_named)) => all.leave(at, was, id, was_named),
                    None => {
                        all.enter(datacenter, part, id, named);
                        model.insert(id, (datacenter, part, named));
                    }
                }
            }
            let of = |datacenter, part| model.iter()
                .filter(move |(_, m)| (m.0, m.1) == (datacenter, part)).map(|(id, _)| *id);
            let (mut live, mut down) = (BTreeSet::new(), BTreeSet::new());
            for datacenter in (0..4).map(DatacenterId) {
                let bridges = of(datacenter, Liveness::Live).map(|id| (Liveness::Live, id));
                let bridges = bridges.chain(of(datacenter, Liveness::Down).map(|id| (Liveness::Down, id)));
                let is_declared = |id: &NodeId| model.get(id).is_some_and(|m| m.2);
                let is_configured_bridge = of(datacenter, Liveness::Live).any(|id| is_declared(&id));
                let bridges = bridges.filter(|(_, id)| !is_configured_bridge || is_declared(id));
                for (part, id) in bridges.take(3) {
                    if part == Liveness::Live { live.insert(id) } else { down.insert(id) };
                }
                prop_assert!(of(datacenter, Liveness::Live).eq(all.ring(datacenter).live().iter().copied()));
            }
            prop_assert!(live.iter().eq(all.bridges().live()));
            prop_assert!(down.iter().eq(all.bridges().down()));
            all.check();
            let count = |part| model.values().filter(|(_, p, _)| *p == part).count();
            prop_assert_eq!(all.live_len(), count(Liveness::Live));
            prop_assert_eq!(all.down_len(), count(Liveness::Down));
        }
    }
}
