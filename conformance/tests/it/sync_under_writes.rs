//! A sync finishes while others write, if the link is faster than their writes (rule M6a).

use std::time::Duration;

use conformance::sim::Durability;
use conformance::sim::network::{Bandwidth, Delay};
use conformance::testkit::{Cluster, MILLI, SECOND, key, value};
use gossip_core::{AtomicBatch, Command};

const WRITERS: usize = 3;
const READER: usize = WRITERS;
/// The keys that a returning reader holds. Their live set spans several windows.
const HELD_KEYS: usize = 50_000;
const TICK: Duration = Duration::from_millis(100);

/// Continuous writes to a map with a long live set.
#[derive(Clone, Copy, Debug)]
struct Load {
    /// The keys that a new reader fetches.
    keys: usize,
    /// The rate of the reader's link, in bytes per second.
    rate: u64,
    /// The writes of one tick.
    write: fn(&mut Cluster, usize),
}

/// 15 kB/s of values that exceed a datagram, so that each spreads as a delta.
const UNPUSHED: Load = Load {
    keys: 12_000,
    rate: 60_000,
    write: |cluster, tick| {
        let writer = tick % WRITERS;
        cluster.put(writer, &format!("report/{writer}"), [b'r'; 1500]);
    },
};

/// 15 kB/s of new keys that are pushed, and a large value every second.
const MIXED: Load = Load {
    write: |cluster, tick| {
        for writer in 1..WRITERS {
            cluster.put(writer, &format!("log/{writer}/{tick}"), [b'l'; 700]);
        }
        if tick % 10 == 0 {
            cluster.put(0, "report", [b'r'; 3000]);
        }
    },
    ..UNPUSHED
};

/// 25 kB/s of batches, each with more deaths than one chunk lists.
const BATCHES: Load = Load {
    keys: 24_000,
    rate: 100_000,
    write: |cluster, tick| {
        if tick % 20 == 0 {
            put_keys(cluster, 1, (0..1100).map(|n| 3 * n));
        }
    },
};

fn put_keys(cluster: &mut Cluster, writer: usize, numbers: impl Iterator<Item = usize>) {
    let put = |batch: AtomicBatch, n| batch.put(key(&format!("k{n}")), value("v"));
    let operations = numbers.fold(AtomicBatch::new(), put);
    cluster.command(writer, Command::batch(operations));
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reader {
    New,
    Restarted,
    Reconnected,
}

/// A cluster whose reader is away, and has missed the tombstone of `deleted`.
fn without_reader(reader: Reader, keys: usize) -> Cluster {
    let spare = usize::from(reader == Reader::New);
    let members = WRITERS + 1 - spare;
    let mut options = Cluster::of(members).spare(spare).seeds([0]);
    if reader == Reader::Restarted {
        options = options.disks(Durability::Synced);
    }
    let options = options.config(|config| config.gc_grace = 60 * SECOND);
    let mut cluster = options.delay(Delay::constant(5 * MILLI)).form();
    // Overwriting every second key breaks the live set into short runs.
    for step in [1, 2] {
        for first in (0..keys).step_by(2000) {
            put_keys(&mut cluster, 0, (first..first + 2000).step_by(step));
        }
    }
    cluster.put(0, "deleted", "1");
    cluster.until(30 * SECOND, |it| {
        (0..members).all(|n| has(it, n, "deleted"))
    });
    match reader {
        Reader::New => {}
        Reader::Restarted => cluster.crash(READER),
        Reader::Reconnected => cluster.cut_off([READER]),
    }
    cluster.delete(0, "deleted");
    cluster.put(0, "missed", "1");
    cluster.pass(70 * SECOND);
    cluster
}

fn has(cluster: &Cluster, number: usize, name: &str) -> bool {
    cluster.node(number).get(&key(name)).is_some()
}

fn syncs(reader: Reader, load: Load) {
    // A key takes about 45 bytes in a delta, and one in a live set.
    let (keys, bytes) = match reader {
        Reader::New => (load.keys, 45 * load.keys),
        Reader::Restarted | Reader::Reconnected => (HELD_KEYS, HELD_KEYS),
    };
    let mut cluster = without_reader(reader, keys);
    cluster.set_bandwidth(READER, Bandwidth::symmetric(load.rate).with_queue(2 * TICK));
    let transfer = Duration::from_millis(u64::try_from(bytes).unwrap() * 1000 / load.rate);
    let bound = 3 * transfer + 10 * SECOND;
    match reader {
        Reader::New | Reader::Restarted => cluster.start(READER),
        Reader::Reconnected => cluster.heal(),
    }
    let start = cluster.now();
    for tick in 0.. {
        let took = cluster.now() - start;
        if cluster.node(READER).is_map_synced() && has(&cluster, READER, "missed") {
            println!("{reader:?}: {took:?} (at most {bound:?})");
            break;
        }
        assert!(took < bound, "{reader:?} is not synced after {took:?}");
        (load.write)(&mut cluster, tick);
        cluster.pass(TICK);
    }
    assert!(!has(&cluster, READER, "deleted"));
    cluster.pass(10 * SECOND);
    cluster.assert_maps_agree();
}

#[test]
#[ignore = "long"]
fn a_newcomer_syncs_under_continuous_writes() {
    for load in [UNPUSHED, MIXED, BATCHES] {
        syncs(Reader::New, load);
    }
}

#[test]
#[ignore = "long"]
fn a_restarted_member_syncs_under_continuous_writes() {
    for load in [UNPUSHED, MIXED, BATCHES] {
        syncs(Reader::Restarted, load);
    }
}

#[test]
#[ignore = "long"]
fn a_reconnected_member_syncs_under_continuous_writes() {
    for load in [UNPUSHED, MIXED, BATCHES] {
        syncs(Reader::Reconnected, load);
    }
}
