//! What a cluster goes through, and what is measured meanwhile.

use std::time::{Duration, Instant};

use cpu_time::ThreadTime;

use crate::peer::Peer;
use crate::table::Table;
use crate::world::World;

const SECOND: Duration = Duration::from_secs(1);

/// How long the cluster has to come to rest, and how long it is measured then.
const REST: Duration = Duration::from_secs(30);

/// How long to wait for what may never come.
const LIMIT: Duration = Duration::from_secs(60);

/// How many nodes write, and how many crash, one after the other.
const WRITES: usize = 10;
const CRASHES: usize = 5;

/// A cluster forms and rests.
pub fn rest<P: Peer>(table: &mut Table, nodes: usize, seed: u64) -> World<P> {
    let mut world = World::<P>::new(nodes, seed);
    let mut note = |question, figure| table.note(question, P::LIBRARY, figure);

    let joined = world.run_until(LIMIT, |world| all_see_all(world, nodes));
    note("joining: seconds until each sees all", seconds(joined));
    note(
        "joining: kB that a node sends",
        world.totals.bytes as f64 / nodes as f64 / 1e3,
    );

    world.run_unobserved(REST);
    let before = world.totals;
    let (processor, wall) = (ThreadTime::now(), Instant::now());
    world.run_unobserved(REST);
    // Other programs may have run meanwhile. So it is the nodes' share of the time that counts.
    let share = (world.totals.took - before.took).as_secs_f64() / wall.elapsed().as_secs_f64();
    let processor = processor.elapsed().as_secs_f64() * share;
    let node_seconds = nodes as f64 * REST.as_secs_f64();
    let bytes = world.totals.bytes - before.bytes;
    let datagrams = world.totals.datagrams - before.datagrams;
    note(
        "at rest: bytes that a node sends in a second",
        bytes as f64 / node_seconds,
    );
    note(
        "at rest: datagrams that a node sends in a second",
        datagrams as f64 / node_seconds,
    );
    note(
        "at rest: µs of processor time that a node takes in a second",
        1e6 * processor / node_seconds,
    );
    world
}

/// A cluster forms and rests, some nodes write, and some crash.
pub fn calm<P: Peer>(table: &mut Table, nodes: usize, seed: u64) {
    let mut world = rest::<P>(table, nodes, seed);
    let mut note = |question, figure| table.note(question, P::LIBRARY, figure);
    for writer in 0..WRITES {
        let all_read = write(&mut world, writer % nodes, LIMIT);
        note(
            "a write: seconds until all nodes have it",
            seconds(all_read),
        );
    }
    // The seeds, which are the first nodes, stay.
    let mut freed = Vec::new();
    for victim in (3..nodes).rev().take(CRASHES) {
        freed.push(world.kill(victim));
        let all_know = world.run_until(LIMIT, |world| {
            world.running().all(|node| !world.sees(node, victim))
        });
        note("a crash: seconds until all nodes know", seconds(all_know));
        world.run(10 * SECOND);
    }
    note(
        "the longest datagram, in bytes",
        world.totals.longest as f64,
    );
    for freed in freed {
        note("memory of a node, in kB", freed as f64 / 1e3);
    }
}

/// A cluster at rest loses a share of all datagrams for a minute. Some nodes write meanwhile.
pub fn loss<P: Peer>(table: &mut Table, nodes: usize, seed: u64, percent: u8) {
    let mut world = World::<P>::new(nodes, seed);
    world.run(REST);
    world.loss = f64::from(percent) / 100.0;
    let before = world.totals.wrong_downs;
    let limit = 6 * SECOND;
    let mut arrived = 0;
    for writer in 0..WRITES {
        let began = world.now();
        arrived += usize::from(write(&mut world, writer % nodes, limit).is_some());
        world.run(began + limit - world.now());
    }
    let wrong = world.totals.wrong_downs - before;
    let mut note = |question, figure| table.note(question, P::LIBRARY, figure);
    note(
        format!("{percent} % loss for a minute: verdicts against live nodes"),
        wrong as f64,
    );
    note(
        format!("{percent} % loss: of {WRITES} writes, at all nodes within 6 s"),
        arrived as f64,
    );
}

fn all_see_all<P: Peer>(world: &World<P>, nodes: usize) -> bool {
    let sees_all = |node| {
        world
            .running()
            .all(|other| node == other || world.sees(node, other))
    };
    world.running().count() == nodes && world.running().all(sees_all)
}

/// How long it takes until all nodes read what one of them writes.
fn write<P: Peer>(world: &mut World<P>, writer: usize, limit: Duration) -> Option<Duration> {
    let value = format!("written at {:?}", world.now());
    world.write(writer, &value);
    let reads = |world: &World<P>, node| world.read(node, writer).as_ref() == Some(&value);
    world.run_until(limit, |world| {
        world
            .running()
            .all(|node| node == writer || reads(world, node))
    })
}

/// What never came takes for ever.
fn seconds(took: Option<Duration>) -> f64 {
    took.map_or(f64::INFINITY, |took| took.as_secs_f64())
}
