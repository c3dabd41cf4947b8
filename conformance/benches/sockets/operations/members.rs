//! Workloads in virtual time: those among many members, and expiry.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::hint::black_box;
use std::time::Duration;

use futures_lite::Stream;
use gossip_bench::Outcome;
use gossip_bench::stats::percentile;
use gossip_net::{Handle, Key, MemberFilter, Placement};

use crate::case::{Case, Figure, check};
use crate::embedded::probe;
use crate::shape::{PREFIX, nth};
use crate::watches::drain;
use crate::world::{Work, World};

const CHANGES: usize = 21;

/// The virtual time in which a change reaches the other members too.
const SPREADING_MILLIS: u64 = 20;

const EXPIRY_TTL: Duration = Duration::from_secs(1);

/// The virtual time in which all keys expire and are removed.
const EXPIRY_MILLIS: u64 = 10_000;

/// Measures in the cluster that has as many peers as the size.
fn in_world(
    case: &Case<'_>,
    measure: impl FnOnce(&mut World) -> Outcome<Figure>,
) -> Outcome<Figure> {
    match case.setup.worlds.borrow_mut().entry(case.size) {
        Entry::Occupied(world) => measure(world.into_mut()),
        Entry::Vacant(place) => measure(place.insert(World::new(case.size)?)),
    }
}

/// The work of a member, and of the consumer of its watch, when a peer changes an attribute.
pub(crate) fn attribute_change<S: Stream + Unpin>(
    case: &Case<'_>,
    watch: fn(&Handle) -> S,
) -> Outcome<Figure> {
    in_world(case, |world| {
        let key = Key::new("load")?;
        let mut watch = watch(&world.handle);
        drain(&mut watch);
        let mut samples = Vec::new();
        let mut longest = Duration::ZERO;
        for peer in (0..case.size).cycle().take(CHANGES) {
            world.work = Work::default();
            let (id, value) = world.change(peer, &key)?;
            world.run_until(|handle| {
                handle.read(|node| {
                    node.member(id).and_then(|member| member.attribute(&key))
                        == Some(value.as_bytes())
                })
            })?;
            world.work.time(|| drain(&mut watch));
            samples.push(world.work.total.as_secs_f64() * 1e6);
            longest = longest.max(world.work.longest);
            world.run(SPREADING_MILLIS)?;
        }
        let micros = percentile(&samples, 50).ok_or("no sample")?;
        Ok(Figure {
            micros,
            hold: Some(longest),
        })
    })
}

/// The cost per member of a call that reads them all.
pub(crate) fn view<T>(case: &Case<'_>, view: fn(&Handle) -> T) -> Outcome<Figure> {
    in_world(case, |world| {
        case.time(Some(probe(&world.handle)?), |_| {
            black_box(view(&world.handle));
            Ok(())
        })?
        .per(case.size + 1)
    })
}

pub(crate) fn placement() -> Placement {
    Placement::from(MemberFilter::up())
        .zone_from("zone")
        .weight_from("disks")
}

pub(crate) fn owners(case: &Case<'_>) -> Outcome<Figure> {
    in_world(case, |world| {
        let ring = world.handle.ring(placement());
        let keys = case.shape.keys(1000);
        case.time(None, |step| {
            check(&ring.owners(nth(&keys, step), 3).len(), &ring.len().min(3))
        })
    })
}

pub(crate) fn expiry(case: &Case<'_>) -> Outcome<Figure> {
    let mut world = World::new(0)?;
    for (number, key) in case.shape.keys(case.size).iter().enumerate() {
        world
            .handle
            .map()
            .put_with_ttl(key, case.shape.value(number), EXPIRY_TTL)?;
    }
    world.work = Work::default();
    world.run(EXPIRY_MILLIS)?;
    check(&world.handle.map().entries(PREFIX).len(), &0)?;
    Figure::new(world.work.total, case.size, Some(world.work.longest))
}

/// Removes keys from a `BTreeMap` in the order of a queue of deadlines.
pub(crate) fn std_expiry(case: &Case<'_>) -> Outcome<Figure> {
    let queue: BTreeSet<_> = case.shape.keys(case.size).into_iter().enumerate().collect();
    let entries = queue
        .iter()
        .map(|(at, key)| (key.clone(), case.shape.value(*at).to_owned()));
    let mut map: BTreeMap<_, _> = entries.collect();
    case.time_once(None, || {
        for (_, key) in queue {
            map.remove(&key);
        }
        check(&map.len(), &0)
    })
}
