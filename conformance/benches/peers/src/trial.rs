//! The experiments and their measurements.

use std::time::{Duration, Instant};

use cpu_time::ThreadTime;

use crate::peer::Peer;
use crate::table::Table;
use crate::world::World;

const SECOND: Duration = Duration::from_secs(1);

/// The duration of the warm-up, and of the idle measurement.
const IDLE_PERIOD: Duration = Duration::from_secs(30);

/// The timeout of each wait.
const LIMIT: Duration = Duration::from_mins(1);

/// The number of sequential writes. `CRASHES` is the number of sequential crashes.
const WRITES: usize = 10;
const CRASHES: usize = 5;

/// Measures forming a cluster, and its idle cost.
pub fn idle<P: Peer>(table: &mut Table, nodes: usize, seed: u64) -> World<P> {
    let mut world = World::<P>::new(nodes, seed);
    let mut note = |label, figure| table.note(label, P::LIBRARY, figure);

    let joined = world.run_until(LIMIT, |world| all_see_all(world, nodes));
    note("joining: seconds until each sees all", seconds(joined));
    note(
        "joining: kB that a node sends",
        world.totals.bytes as f64 / nodes as f64 / 1e3,
    );

    world.run_unobserved(IDLE_PERIOD);
    let before = world.totals;
    let (processor, wall) = (ThreadTime::now(), Instant::now());
    world.run_unobserved(IDLE_PERIOD);
    // Wall time includes other processes, so apply the nodes' share of it to this thread's CPU
    // time.
    let share = (world.totals.took - before.took).as_secs_f64() / wall.elapsed().as_secs_f64();
    let processor = processor.elapsed().as_secs_f64() * share;
    let node_seconds = nodes as f64 * IDLE_PERIOD.as_secs_f64();
    let bytes = world.totals.bytes - before.bytes;
    let datagrams = world.totals.datagrams - before.datagrams;
    note(
        "idle: bytes sent per node per second",
        bytes as f64 / node_seconds,
    );
    note(
        "idle: datagrams sent per node per second",
        datagrams as f64 / node_seconds,
    );
    note(
        "idle: µs of CPU time per node per second",
        1e6 * processor / node_seconds,
    );
    world
}

/// Measures an idle cluster, then writes and crashes, without packet loss.
pub fn calm<P: Peer>(table: &mut Table, nodes: usize, seed: u64) {
    let mut world = idle::<P>(table, nodes, seed);
    let mut note = |label, figure| table.note(label, P::LIBRARY, figure);
    for writer in 0..WRITES {
        let all_read = write(&mut world, writer % nodes, LIMIT);
        note(
            "a write: seconds until all nodes have it",
            seconds(all_read),
        );
    }
    // The first three nodes are the seeds, and never crash.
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

/// Measures a cluster that loses `percent` of its datagrams for a minute, while some nodes write.
pub fn loss<P: Peer>(table: &mut Table, nodes: usize, seed: u64, percent: u8) {
    let mut world = World::<P>::new(nodes, seed);
    world.run(IDLE_PERIOD);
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
    let mut note = |label, figure| table.note(label, P::LIBRARY, figure);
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

/// The time until all nodes have one node's write.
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

/// Converts a duration to seconds. A timeout counts as infinite.
fn seconds(took: Option<Duration>) -> f64 {
    took.map_or(f64::INFINITY, |took| took.as_secs_f64())
}
