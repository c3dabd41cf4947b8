//! Peer selection for rounds (rules E18, D3) and for pushes to other datacenters (rule D4).
//!
//! In every round a node starts exchanges with:
//!
//! - `fanout` live members of its datacenter, chosen uniformly;
//! - one down member of its datacenter, with probability `down / (live + 1)`, so that a partition
//!   heals however long it lasted;
//! - one seed, with probability `seeds / (live + down)` counted over all datacenters, or all seeds
//!   while it knows no other member, so that separate clusters merge;
//! - the address of a member recently removed while down, with probability `removed / live`, where
//!   `live` includes this node.
//!
//! A bridge also contacts one bridge of another datacenter, chosen uniformly, and one down member
//! of another datacenter with probability `down / (live + 1)`, counted over the other datacenters.
//!
//! Other nodes contact remote down members too, but less often the larger their own datacenter is,
//! since a bridge usually notices a recovery first. They contact none if only configured bridges
//! cross. Cross-datacenter traffic therefore grows with the bridges, not with the members.
//!
//! Except where noted, `live` and `down` exclude this node.

use rand_core::Rng;
use smallvec::SmallVec;

use super::{Audience, Overlay, Table};
use crate::base::compact::ShortList;
use crate::base::identity::NodeId;
use crate::base::rng::{below, chance};

/// The peers that one gossip round contacts.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Peers {
    /// Live peers in the local datacenter.
    pub(crate) live: SmallVec<NodeId, 16>,
    /// A down member of the local datacenter.
    pub(crate) down: Option<NodeId>,
    /// A live peer in another datacenter.
    pub(crate) live_remote: Option<NodeId>,
    /// A down member of another datacenter.
    pub(crate) down_remote: Option<NodeId>,
    pub(crate) seeds: Seeds,
    /// An index into the addresses of members that were removed while down.
    pub(crate) removed: Option<usize>,
}

/// The seeds that a round contacts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Seeds {
    /// None.
    #[default]
    None,
    /// The one at this position in the list.
    One(usize),
    /// All of them, because this node knows no other live member.
    All,
}

/// The maximum number of other datacenters to which a writer sends a push. Any beyond that learn of
/// the update by anti-entropy.
const MAX_PUSH_DATACENTERS: usize = 32;

/// Selects the peers of one round, given the number of `seeds` and of `removed` addresses.
pub(crate) fn choose(
    table: &Table,
    own: NodeId,
    seeds: usize,
    removed: usize,
    fanout: usize,
    rng: &mut impl Rng,
) -> Peers {
    // An idle node samples no peers, so skip the ring lookup, the most expensive step.
    let (live, down) = if fanout == 0 && table.down_len() == 0 {
        (SmallVec::new(), [].as_slice())
    } else {
        let local_ring = table.local_ring(own);
        (
            sample(local_ring.live(), own, fanout, rng),
            local_ring.down(),
        )
    };
    let others = table.live_len().saturating_sub(1);
    let known = others.saturating_add(table.down_len());
    let seeds = if others == 0 {
        Seeds::All
    } else {
        one_of(seeds, known, rng).map_or(Seeds::None, Seeds::One)
    };
    let here = table.live_in_datacenter(own).max(1);
    let down = one_of(down.len(), here, rng).and_then(|at| down.get(at).copied());
    let (live_remote, down_remote) = remote_peers(table, own, rng);
    Peers {
        live,
        down,
        live_remote,
        down_remote,
        seeds,
        removed: if removed == 0 {
            None
        } else {
            one_of(removed, table.live_len(), rng)
        },
    }
}

/// Selects the peers that a round contacts besides `chosen`, so that it reaches `fanout` local
/// members with a map and, from a bridge of the map, one remote member with a map (rule U1d).
#[cfg(feature = "map")]
pub(crate) fn complete_for_map(
    table: &Table,
    own: NodeId,
    chosen: &Peers,
    fanout: usize,
    rng: &mut impl Rng,
) -> SmallVec<NodeId, 16> {
    let overlay = table.overlay(Audience::Map);
    let has_map = |id: NodeId| !table.is_without_map(id);
    if !overlay.is_partial() || !has_map(own) {
        return SmallVec::new();
    }
    let reached = chosen.live.iter().filter(|id| has_map(**id)).count();
    let mut added = sample(overlay.local(own), own, fanout.saturating_sub(reached), rng);
    added.retain(|id| !chosen.live.contains(id));
    if overlay.datacenters.len() > 1
        && overlay.is_bridge(own)
        && !chosen.live_remote.is_some_and(has_map)
    {
        added.extend(remote_bridge(overlay, own, rng));
    }
    added
}

/// With probability `count / of`, returns a uniformly random index below `count`.
fn one_of(count: usize, of: usize, rng: &mut impl Rng) -> Option<usize> {
    chance(rng, count, of).then(|| below(rng, count))
}

/// Selects one live and one down member of other datacenters.
fn remote_peers(
    table: &Table,
    own: NodeId,
    rng: &mut impl Rng,
) -> (Option<NodeId>, Option<NodeId>) {
    if table.datacenters().len() <= 1 || !table.may_cross(own) {
        return (None, None);
    }
    let local_ring = table.local_ring(own);
    let is_bridge = table.is_bridge(own);
    let live_remote = if is_bridge {
        remote_bridge(table.overlay(Audience::All), own, rng)
    } else {
        None
    };
    let down = table.down_len().saturating_sub(local_ring.down().len());
    let live = table.live_len().saturating_sub(local_ring.live().len());
    let is_due = chance(rng, down, live.saturating_add(1));
    if is_due && (is_bridge || chance(rng, 1, local_ring.live().len())) {
        (live_remote, down_remote(table, own, below(rng, down)))
    } else {
        (live_remote, None)
    }
}

/// Samples up to `count` distinct members other than `own` uniformly (Floyd's algorithm).
pub(crate) fn sample(
    members: &[NodeId],
    own: NodeId,
    count: usize,
    rng: &mut impl Rng,
) -> SmallVec<NodeId, 16> {
    let own_at = members.binary_search(&own);
    let others = members.len().saturating_sub(usize::from(own_at.is_ok()));
    let mut picked: SmallVec<usize, 16> = SmallVec::new();
    for top in others.saturating_sub(count)..others {
        let draw = below(rng, top.saturating_add(1));
        picked.push(if picked.contains(&draw) { top } else { draw });
    }
    let skip_own = |at: usize| match own_at {
        Ok(own) if at >= own => at.saturating_add(1),
        _ => at,
    };
    picked
        .into_iter()
        .filter_map(|at| members.get(skip_own(at)).copied())
        .collect()
}

/// Selects a bridge of another datacenter uniformly.
fn remote_bridge(overlay: Overlay<'_>, own: NodeId, rng: &mut impl Rng) -> Option<NodeId> {
    let Overlay { table, datacenters } = overlay;
    let bridges = datacenters.bridges().live();
    let local_bridges = datacenters.bridges_of(table.datacenter_of(own));
    let remote = bridges.len().checked_sub(local_bridges.len())?;
    let mut at = below(rng, remote);
    // Both lists are in the order of their ids.
    for local_bridge in local_bridges {
        let index = bridges.binary_search(local_bridge).ok()?;
        at = at.saturating_add(usize::from(at >= index));
    }
    bridges.get(at).copied()
}

/// The `nth` member that is down in other datacenters. O(datacenters).
fn down_remote(table: &Table, own: NodeId, nth: usize) -> Option<NodeId> {
    let others = table.datacenters().others(table.datacenter_of(own), 0);
    others.flat_map(|(_, ring)| ring.down()).nth(nth).copied()
}

/// Selects the receivers of a push in other datacenters, as (tree, member): a random one of each
/// datacenter's bridge members, and a different one for each tree. Empty if this node may not
/// contact other datacenters.
pub(crate) fn handovers(
    overlay: Overlay<'_>,
    own: NodeId,
    trees: u8,
    rng: &mut impl Rng,
) -> ShortList<(u8, NodeId), 4> {
    let Overlay { table, datacenters } = overlay;
    let mut found = ShortList::new();
    if datacenters.len() <= 1 || !overlay.may_cross(own) {
        return found;
    }
    let start = below(rng, datacenters.len());
    let others = datacenters.others(table.datacenter_of(own), start);
    let nonempty = others.filter(|(_, ring)| !ring.live().is_empty());
    for (datacenter, _) in nonempty.take(MAX_PUSH_DATACENTERS) {
        let bridges = datacenters.bridges_of(datacenter);
        let first = below(rng, bridges.len());
        let picks = bridges.iter().cycle().skip(first);
        found.extend((0..trees).zip(picks.copied()));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hlc::Stamp;
    use crate::base::identity::Generation;
    use crate::base::time::Instant;
    use crate::model::member_log::attribute::DATACENTER;
    use crate::model::member_log::log::Log;
    use crate::model::member_log::table_hash::HashKey;
    use crate::model::membership::MemberState;
    use crate::model::membership::datacenter::DatacenterId;
    use proptest::prelude::*;
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::SeedableRng;
    use siphasher::sip::SipHasher13;
    use std::collections::{BTreeMap, BTreeSet};
    use std::vec::Vec;

    const OWN: NodeId = NodeId::from_u64(3);

    /// Builds a table from the live and down counts of each datacenter. Ids are sequential, and the
    /// first datacenter is unnamed.
    fn table(datacenters: &[(u64, u64)]) -> Table {
        let mut table = Table::new(HashKey::of("c"), SipHasher13::new(), 3);
        let mut ids = (0..).map(NodeId::from_u64);
        for (datacenter, (live, down)) in datacenters.iter().enumerate() {
            let mut log = Log::new(Generation::new(Stamp::from_bits(1)));
            let name = [b'a', u8::try_from(datacenter).unwrap()];
            log.write(0, DATACENTER, (datacenter > 0).then_some(&name));
            for (n, id) in (0..live + down).zip(&mut ids) {
                let delta = log.delta_after(0);
                table.apply(id, Instant::ORIGIN, &delta);
                if n >= *live {
                    table.set_state(id, Instant::ORIGIN, MemberState::Down);
                }
            }
        }
        table
    }

    /// How often each peer was selected, by kind.
    #[derive(Default)]
    struct Selections {
        live: BTreeMap<NodeId, u32>,
        down: BTreeMap<NodeId, u32>,
        live_remote: BTreeMap<NodeId, u32>,
        down_remote: BTreeMap<NodeId, u32>,
        seeds: u32,
        removed: BTreeMap<usize, u32>,
    }

    fn run_rounds(
        table: &Table,
        own: NodeId,
        (seeds, removed): (usize, usize),
        fanout: usize,
        rounds: u32,
    ) -> Selections {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut selected = Selections::default();
        for _ in 0..rounds {
            let peers = choose(table, own, seeds, removed, fanout, &mut rng);
            let distinct: BTreeSet<_> = peers.live.iter().collect();
            assert_eq!(distinct.len(), peers.live.len());
            let tally = |who: &mut BTreeMap<NodeId, u32>, id| *who.entry(id).or_default() += 1;
            peers
                .live
                .iter()
                .for_each(|id| tally(&mut selected.live, *id));
            peers
                .down
                .iter()
                .for_each(|id| tally(&mut selected.down, *id));
            peers
                .live_remote
                .iter()
                .for_each(|id| tally(&mut selected.live_remote, *id));
            peers
                .down_remote
                .iter()
                .for_each(|id| tally(&mut selected.down_remote, *id));
            selected.seeds += u32::from(peers.seeds != Seeds::None);
            if let Some(removed) = peers.removed {
                *selected.removed.entry(removed).or_default() += 1;
            }
        }
        selected
    }

    /// Whether `times` successes in `trials` are within six standard deviations of the expectation.
    fn is_expected(times: u32, trials: u32, probability: f64) -> bool {
        let expected = f64::from(trials) * probability;
        let deviation = libm::sqrt(expected * (1.0 - probability).max(0.0));
        libm::fabs(f64::from(times) - expected) <= 6.0 * deviation + 3.0
    }

    fn equally_often(selected: &BTreeMap<NodeId, u32>, among: &[NodeId], each: f64, rounds: u32) {
        assert!(selected.keys().all(|id| among.contains(id)), "{selected:?}");
        for id in among {
            let times = selected.get(id).copied().unwrap_or(0);
            assert!(
                is_expected(times, rounds, each),
                "{id} {times} of {rounds} x {each}"
            );
        }
    }

    const SAMPLED_ROUNDS: u32 = 10_000;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        /// Checks all documented probabilities, for bridges and other members.
        #[test]
        #[ignore = "long"]
        fn peers_are_selected_with_documented_probabilities(
            sizes in proptest::collection::vec((0_u64..12, 0_u64..8), 1..4),
            own in 0_usize..12, seeds in 0_usize..5, removed in 0_usize..5, fanout in 1_usize..6,
        ) {
            let mut sizes = sizes;
            sizes[0].0 += 1;
            let table = table(&sizes);
            let local_ring = table.datacenters().ring(DatacenterId::UNNAMED);
            let own = local_ring.live()[own % local_ring.live().len()];
            let selected = run_rounds(&table, own, (seeds, removed), fanout, SAMPLED_ROUNDS);
            let others = |ids: &[NodeId]| -> Vec<NodeId> {
                ids.iter().copied().filter(|id| *id != own).collect()
            };
            let share = |part: usize, whole: usize| {
                f64::from(u32::try_from(part).unwrap()) / f64::from(u32::try_from(whole).unwrap())
            };
            let promised = |part: usize, whole: usize| share(part, whole).min(1.0);

            let here = others(local_ring.live());
            if !here.is_empty() {
                equally_often(&selected.live, &here, promised(fanout, here.len()), SAMPLED_ROUNDS);
            }
            let down = local_ring.down();
            if !down.is_empty() {
                let each = promised(down.len(), here.len() + 1) / share(down.len(), 1);
                equally_often(&selected.down, down, each, SAMPLED_ROUNDS);
            }
            let known = table.live_len() - 1 + table.down_len();
            let asked = if table.live_len() == 1 { 1.0 } else { promised(seeds, known) };
            prop_assert!(is_expected(selected.seeds, SAMPLED_ROUNDS, asked), "{} {}", selected.seeds, asked);
            for at in 0..removed {
                let each = promised(removed, table.live_len()) / share(removed, 1);
                let times = selected.removed.get(&at).copied().unwrap_or(0);
                prop_assert!(is_expected(times, SAMPLED_ROUNDS, each), "{times} {each}");
            }
            prop_assert!(selected.removed.keys().all(|at| *at < removed));

            let datacenters = table.datacenters();
            let is_bridge = datacenters.bridges_of(DatacenterId::UNNAMED).contains(&own);
            let remote: Vec<NodeId> = datacenters.others(DatacenterId::UNNAMED, 0)
                .flat_map(|(datacenter, _)| datacenters.bridges_of(datacenter)).copied().collect();
            if is_bridge && !remote.is_empty() {
                equally_often(&selected.live_remote, &remote, share(1, remote.len()), SAMPLED_ROUNDS);
            } else {
                prop_assert!(selected.live_remote.is_empty());
            }
            let down: Vec<NodeId> = table.down().filter(|id| !local_ring.down().contains(id)).collect();
            let live = table.live_len() - local_ring.live().len();
            if !down.is_empty() {
                let seldom = if is_bridge { 1.0 } else { share(1, local_ring.live().len()) };
                let each = promised(down.len(), live + 1) * seldom / share(down.len(), 1);
                equally_often(&selected.down_remote, &down, each, SAMPLED_ROUNDS);
            }
        }

        /// Each other datacenter gets one copy per tree, sent to distinct bridges if it has enough.
        #[test]
        fn a_push_is_handed_to_every_other_datacenter(
            sizes in proptest::collection::vec((0_u64..6, 0_u64..3), 1..6),
            trees in 1_u8..5, seed in any::<u64>(),
        ) {
            let mut sizes = sizes;
            sizes[0].0 += 1;
            let table = table(&sizes);
            let mut rng = ChaCha8Rng::seed_from_u64(seed);
            let local_ring = table.datacenters().ring(DatacenterId::UNNAMED);
            let handed = handovers(table.overlay(Audience::All), local_ring.live()[0], trees, &mut rng);
            let nonempty = sizes.iter().skip(1).filter(|(live, _)| *live > 0).count();
            prop_assert_eq!(handed.len(), nonempty * usize::from(trees));
            for (datacenter, ring) in table.datacenters().others(DatacenterId::UNNAMED, 0) {
                let bridges = table.datacenters().bridges_of(datacenter);
                let here: Vec<_> = handed.iter().filter(|(_, to)| table.datacenter_of(*to) == datacenter).collect();
                let given: BTreeSet<u8> = here.iter().map(|(tree, _)| *tree).collect();
                let receivers: BTreeSet<NodeId> = here.iter().map(|(_, to)| *to).collect();
                prop_assert!(here.iter().all(|(_, to)| bridges.contains(to)));
                if !ring.live().is_empty() {
                    prop_assert_eq!(given.len(), usize::from(trees));
                    prop_assert_eq!(receivers.len(), usize::from(trees).min(bridges.len()));
                }
            }
        }
    }

    #[test]
    fn all_seeds_are_contacted_only_without_known_members() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut only_self = Table::new(HashKey::of("c"), SipHasher13::new(), 3);
        only_self.ensure(OWN, Instant::ORIGIN);
        let peers = choose(&only_self, OWN, 3, 0, 3, &mut rng);
        let expected = Peers {
            seeds: Seeds::All,
            ..Peers::default()
        };
        assert_eq!(peers, expected);
        let alone = table(&[(1, 0), (9, 0)]);
        let own = NodeId::from_u64(0);
        let selected = run_rounds(&alone, own, (3, 0), 3, 9_000);
        assert!(selected.live.is_empty());
        assert_eq!(selected.live_remote.values().sum::<u32>(), 9_000);
        assert!(
            is_expected(selected.seeds, 9_000, 3.0 / 9.0),
            "{}",
            selected.seeds
        );
    }

    #[test]
    fn a_push_reaches_a_bounded_number_of_datacenters() {
        let everywhere: Vec<(u64, u64)> = (0..200).map(|_| (1, 0)).collect();
        let table = table(&everywhere);
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let handed = handovers(
            table.overlay(Audience::All),
            NodeId::from_u64(0),
            2,
            &mut rng,
        );
        assert_eq!(handed.len(), 2 * MAX_PUSH_DATACENTERS);
        let receivers: BTreeSet<_> = handed.iter().map(|(_, to)| *to).collect();
        assert_eq!(receivers.len(), MAX_PUSH_DATACENTERS);
    }
}
