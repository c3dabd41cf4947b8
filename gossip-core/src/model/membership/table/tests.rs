use super::*;
use crate::base::hlc::Stamp;
use crate::model::member_log::attribute::BRIDGE;
use crate::model::member_log::attribute::DATACENTER;
use proptest::prelude::*;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

impl Table {
    /// Asserts the invariants.
    fn check(&self) {
        let len = self.records.len();
        assert_eq!((self.order.slots().len(), self.index.len()), (len, len));
        assert!(self.iter().is_sorted_by(|one, next| one.id() < next.id()));
        for slot in self.order.slots() {
            assert_eq!(self.slot(self.at(*slot).id()), Some(*slot));
        }
        let unreported = self.iter().filter(|record| record.is_unreported());
        assert!(unreported.map(Record::id).eq(self.unreported.iter()));
        self.datacenters.check();
        #[cfg(feature = "map")]
        {
            let rings = self
                .overlay(crate::model::membership::Audience::Map)
                .datacenters();
            rings.check();
            let mut with_map = 0;
            for record in self.iter().filter(|it| it.has_map()) {
                if let Some(liveness) = liveness(record.state()) {
                    assert!(
                        rings
                            .ring(record.datacenter_id())
                            .contains(liveness, record.id())
                    );
                    with_map += 1;
                }
            }
            assert_eq!(rings.live_len() + rings.down_len(), with_map);
        }
        let mut on_rings = 0;
        for record in &self.records {
            let liveness = liveness(record.state());
            on_rings += usize::from(liveness.is_some());
            let ring = self.datacenters.ring(record.datacenter_id());
            assert!(liveness.is_none_or(|liveness| ring.contains(liveness, record.id())));
        }
        assert_eq!(self.live_len() + self.down_len(), on_rings);
        assert_eq!(self.hash, self.sum(Region::ALL));
        for region in self.buckets.regions() {
            assert_eq!(self.region_hash(region), self.sum(region));
        }
        let bytes: usize = self.records.iter().map(|record| record.log().size()).sum();
        assert_eq!(self.state_bytes, bytes);
    }
}

const NOW: Instant = Instant::ORIGIN;

fn table() -> Table {
    Table::new(HashKey::of("c"), SipHasher13::new_with_keys(1, 2), 3)
}

fn learn(table: &mut Table, id: u64, generation: u64, frontier: u64) {
    let id = NodeId::from_u64(id);
    table.ensure(id, NOW);
    let generation = Generation::new(Stamp::from_bits(generation));
    table.apply(
        id,
        NOW,
        &CompleteDelta {
            generation,
            after: 0,
            frontier,
            floor: 0,
            entries: &[],
        },
    );
}

/// A member publishes its datacenter.
fn publish_datacenter(table: &mut Table, id: NodeId, datacenter: u8) {
    let mut log = Log::new(Generation::new(Stamp::from_bits(1)));
    let known = table.get(id).map_or(0, |record| record.log().frontier());
    for _ in 0..=known {
        log.write(
            0,
            DATACENTER,
            (datacenter > 0).then_some(&[b'a' + datacenter]),
        );
    }
    let delta = log.delta_after(0);
    table.apply(id, NOW, &delta);
}

/// Ids that are uniform, crowded at either end of the id space, or at the edge of a region.
fn uneven_id() -> impl Strategy<Value = NodeId> {
    (any::<u64>(), 0..64, 0..5_usize).prop_map(|(bits, shift, kind)| {
        let (low, edge): (u64, u64) = (bits >> shift, bits << 59);
        NodeId::from_u64([bits, low, !low, edge, !edge][kind])
    })
}

#[test]
fn the_hash_is_independent_of_update_order() {
    let (mut a, mut b) = (table(), table());
    learn(&mut a, 1, 1, 5);
    learn(&mut a, 2, 1, 7);
    learn(&mut b, 2, 1, 3);
    learn(&mut b, 1, 1, 5);
    assert_ne!(a.hash(), b.hash());
    learn(&mut b, 2, 1, 7);
    assert_eq!(a.hash(), b.hash());
    a.set_state(NodeId::from_u64(1), NOW, MemberState::Removed);
    assert_eq!(
        a.hash(),
        b.hash(),
        "a tombstone still says how far its log was known"
    );
}

#[test]
fn sub_hashes_are_the_same_with_buckets_and_without() {
    let mut table = table();
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for n in 0..2_000_u64 {
        learn(&mut table, rng.next_u64(), 1 + n % 3, 1 + n);
        if [1, 31, 400, 511, 512, 600, 1999].contains(&n) {
            let mut regions = std::vec![Region::ALL];
            for _ in 0..3 {
                let sums = regions.iter().map(|r| table.sum(*r));
                let hashes = regions.iter().map(|r| table.region_hash(*r));
                assert!(sums.eq(hashes), "{n}");
                regions = regions[regions.len() / 2].parts().collect();
            }
        }
    }
    assert_eq!(table.region_hash(Region::ALL), table.hash());
    table.check();
}

#[test]
fn pruned_tombstones_leave_no_trace() {
    let mut table = table();
    for n in 0..1_000 {
        publish_datacenter(
            &mut table,
            NodeId::from_u64(n << 54),
            u8::try_from(n % 3).unwrap(),
        );
    }
    for n in (0..1_000).step_by(3) {
        table.set_state(NodeId::from_u64(n << 54), NOW, MemberState::Removed);
    }
    table.prune(|record| record.id().as_u64().is_multiple_of(2 << 54));
    table.check();
    // The 167 even multiples of three are pruned; the 167 odd ones have not expired.
    assert_eq!(table.len(), 1_000 - 167);
    assert_eq!(
        table.get(NodeId::from_u64(6 << 54)).map(|r| r.state()),
        None
    );
    let kept = table.state(NodeId::from_u64(3 << 54));
    assert_eq!(kept, Some(MemberState::Removed));
}

#[cfg(feature = "encryption")]
#[test]
fn replay_windows_survive_pruning_of_other_members() {
    let mut table = table();
    (1..=3).for_each(|id| learn(&mut table, id, 1, 1));
    let [gone, heard, unheard] = [1, 2, 3].map(NodeId::from_u64);
    let generation = Generation::new(Stamp::from_bits(1));
    table.replay_window(heard, generation).unwrap().confirm(7);
    table.set_state(gone, NOW, MemberState::Removed);
    table.prune(|_| true);
    assert!(!table.replay_window(heard, generation).unwrap().is_new());
    assert!(table.replay_window(unheard, generation).unwrap().is_new());
}

proptest! {
    #[cfg(feature = "map")]
    #[test]
    fn the_map_overlay_follows_builds_states_and_moves(
        steps in proptest::collection::vec((0..5_u64, 0..4, 0..4_usize), 0..60),
    ) {
        use crate::model::member_log::attribute::CAPABILITIES;
        use MemberState::{Down, Left, Live, Removed};

        let mut table = table();
        for (id, kind, choice) in steps {
            let id = NodeId::from_u64(id);
            table.ensure(id, NOW);
            let value = [None, Some(&b"\x20"[..]), Some(b"\x3f"), Some(b"\x30")][choice];
            let key = match kind {
                0 => CAPABILITIES,
                1 => DATACENTER,
                _ => BRIDGE,
            };
            if kind == 3 {
                table.set_state(id, NOW, [Live, Down, Left, Removed][choice]);
            } else {
                table.change_log(id, |log| log.write(0, key, value));
            }
            table.check();
        }
    }

    #[test]
    fn regions_and_positions_match_a_scan(
        steps in proptest::collection::vec((uneven_id(), proptest::bool::weighted(0.1)), 0..80),
        absent in uneven_id(),
    ) {
        let mut table = table();
        for (id, is_pruned) in &steps {
            table.ensure(*id, NOW);
            if *is_pruned {
                table.set_state(*id, NOW, MemberState::Removed);
                table.prune(|_| true);
            }
        }
        let mut ids: Vec<_> = table.records.iter().map(Record::id).collect();
        ids.sort_unstable();
        for id in steps.iter().map(|(id, _)| *id).take(3).chain([absent]) {
            prop_assert_eq!(table.order.find(&table.records, id), ids.binary_search(&id));
            let around = Region::around(id, id);
            for region in around.enclosing().chain(around.parts()) {
                let range = region.first()..=region.last();
                let scanned = ids.iter().copied().filter(|id| range.contains(id));
                prop_assert!(table.region(region).map(Record::id).eq(scanned), "{region}");
            }
        }
    }

    #[test]
    #[ignore = "long"]
    fn rings_and_counts_match_the_records(
        steps in proptest::collection::vec((any::<u8>(), 0_u8..6, 0_u8..4), 1..200),
    ) {
        let mut table = table();
        for (id, step, datacenter) in steps {
            let id = NodeId::from_u64(u64::from(id) << 56);
            publish_datacenter(&mut table, id, datacenter);
            let state = match step {
                0 => MemberState::Down,
                1 => MemberState::Left,
                2 | 3 => MemberState::Removed,
                _ => MemberState::Live,
            };
            table.set_state(id, NOW, state);
            if step == 3 {
                table.prune(|record| record.id() == id);
            }
        }
        let count = |c| table.iter().filter(|record| record.state() == c).count();
        prop_assert_eq!(table.live_len(), count(MemberState::Live));
        prop_assert_eq!(table.down_len(), count(MemberState::Down));
        prop_assert_eq!(table.down().count(), table.down_len());
        for record in table.iter() {
            let ring = table.local_ring(record.id());
            let local_bridges = |state| table.iter().filter(move |other| {
                other.state() == state && other.datacenter() == record.datacenter()
            });
            if liveness(record.state()).is_some() {
                prop_assert!(local_bridges(MemberState::Live).map(|r| r.id()).eq(ring.live().iter().copied()));
                prop_assert!(local_bridges(MemberState::Down).map(|r| r.id()).eq(ring.down().iter().copied()));
            }
        }
        table.check();
        prop_assert_eq!(table.iter().count(), table.len());
        let parts: u128 = Region::ALL.parts()
            .map(|part| table.region_hash(part)).fold(0, u128::wrapping_add);
        prop_assert_eq!(parts, table.hash());
    }
}
