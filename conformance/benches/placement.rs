//! The cost and balance of key placement, compared with two other crates:
//!
//! ```sh
//! cargo bench -p gossip-conformance --bench placement
//! ```

#![expect(
    clippy::unwrap_used,
    reason = "a benchmark that cannot run has no result"
)]

use core::hint::black_box;
use std::collections::HashMap;

use criterion::{BenchmarkId, Criterion, criterion_group, criterion_main};
use gossip_core::placement::{Ring, Site};
use gossip_core::{Name, NodeId};
use hashring::HashRing;
use rendezvous_hash::{IdNode, RendezvousNodes};

/// The virtual nodes per member for the `hashring` crate, which has one position per entry.
const VIRTUAL_NODES: u64 = 100;

fn ids(members: u64) -> impl Iterator<Item = u64> {
    (0..members).map(|n| n.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

fn ring(members: u64) -> Ring {
    Ring::new(ids(members).map(|id| Site::new(NodeId::from_u64(id))))
}

fn hashring(members: u64) -> HashRing<(u64, u64)> {
    let mut ring = HashRing::new();
    let places = |id| (0..VIRTUAL_NODES).map(move |place| (id, place));
    ring.batch_add(ids(members).flat_map(places).collect());
    ring
}

fn place(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("placement");
    for members in [10, 1000, 10_000] {
        let made = BenchmarkId::new("make a ring", members);
        group.bench_function(made, |bencher| bencher.iter(|| ring(black_box(members))));
        let ring = ring(members);
        let mut key = 0_u64;
        let mut next = move || {
            key = key.wrapping_add(1);
            key.to_le_bytes()
        };
        let three = BenchmarkId::new("three owners", members);
        group.bench_function(three, |bencher| bencher.iter(|| ring.owners(&next(), 3)));
        let one = BenchmarkId::new("one owner", members);
        group.bench_function(one, |bencher| bencher.iter(|| ring.owner(&next())));

        let other = hashring(members);
        let one = BenchmarkId::new("one owner, crate hashring", members);
        group.bench_function(one, |bencher| bencher.iter(|| other.get(&next()).copied()));

        let mut other = RendezvousNodes::default();
        for id in ids(members) {
            other.insert(IdNode::new(id));
        }
        let three = BenchmarkId::new("three owners, crate rendezvous_hash", members);
        group.bench_function(three, |bencher| {
            bencher.iter(|| {
                let owners = other.calc_candidates(&next()).take(3);
                owners.map(|owner| **owner).collect::<Vec<u64>>()
            });
        });
    }
    group.finish();
    spread();
}

/// The number of members in the balance measurement.
const MEMBERS: u64 = 1000;

/// Prints how evenly a million keys spread, and how even the ring itself is.
///
/// With a million keys and a thousand members, random variation alone gives some members 10 % more
/// or fewer keys. With thirty times as many keys it is 2 %, and any further imbalance comes from
/// the ring.
fn spread() {
    const KEYS: u64 = 1_000_000;
    let (ring, other) = (ring(MEMBERS), hashring(MEMBERS));
    let owner = |key: u64| ring.owner(&key.to_le_bytes()).unwrap().as_u64();
    let by_chance = |key: u64| NodeId::of(&Name::new(&key.to_string()).unwrap()).as_u64() % MEMBERS;
    count("gossip-core", KEYS, owner);
    count("gossip-core", 30 * KEYS, owner);
    count("chance alone", KEYS, by_chance);
    count("crate hashring", KEYS, |key| other.get(&key).unwrap().0);
    moves(&ring, KEYS);
}

/// Prints how many keys change owner when a member is removed, and how many had to.
fn moves(ring: &Ring, keys: u64) {
    let fewer = Ring::new(
        ids(MEMBERS)
            .skip(1)
            .map(|id| Site::new(NodeId::from_u64(id))),
    );
    let gone = ids(1).next().map(NodeId::from_u64);
    let (mut moved, mut owned) = (0_u64, 0_u64);
    for key in (0..keys).map(u64::to_le_bytes) {
        let owner = ring.owner(&key);
        moved += u64::from(owner != fewer.owner(&key));
        owned += u64::from(owner == gone);
    }
    println!("one of {MEMBERS} members goes: {moved} of {keys} keys move, and it owned {owned}");
}

/// Prints the smallest and the largest share of keys that a member owns.
fn count(by: &str, keys: u64, owner: impl Fn(u64) -> u64) {
    let mut owned: HashMap<u64, u64> = HashMap::new();
    (0..keys).for_each(|key| *owned.entry(owner(key)).or_default() += 1);
    let of_fair =
        |owned: &u64| f64::from(u32::try_from(owned * MEMBERS * 1000 / keys).unwrap()) / 10.0;
    let min = of_fair(owned.values().min().unwrap());
    let max = of_fair(owned.values().max().unwrap());
    let squares = owned.values().map(|owned| (of_fair(owned) - 100.0).powi(2));
    let deviation = (squares.sum::<f64>() / f64::from(u32::try_from(owned.len()).unwrap())).sqrt();
    println!(
        "{keys} keys over {MEMBERS} members, {by}: {min} to {max} % of a fair share, standard deviation {deviation:.1} %"
    );
}

criterion_group!(benches, place);
criterion_main!(conformance::pipe::exit_when_broken, benches);
