//! Store benchmarks: write throughput, commit latency, file size and restart time.
//!
//! ```sh
//! cargo bench -p gossip-store
//! ```

#![expect(clippy::unwrap_used, reason = "a benchmark may panic")]

use std::fs;
use std::io::Write;
use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant as Clock};

use cpu_time::ThreadTime;
use gossip_core::{Command, Config, Identity, Instant, Key, Node, UnixTime, Value};
use gossip_store::Store;

const WALL: UnixTime = UnixTime::from_millis(1_767_225_600_000);
const LIMIT: Duration = Duration::from_secs(60);

fn node(store: &mut Store) -> Node {
    let identity = Identity::new("a", "127.0.0.1:1".parse().unwrap()).unwrap();
    let mut config = Config::lan();
    config.max_map = 256 << 20;
    let records = store.take_records();
    Node::restore(config, identity, [1; 32], Instant::ORIGIN, WALL, records).unwrap()
}

fn put(node: &mut Node, now: Instant, key: u32, value: u32) {
    let value = format!("{value:0>100}");
    let put = Command::put(
        Key::new(&format!("key {key}")).unwrap(),
        Value::new(value).unwrap(),
    );
    node.handle_command(now, put).unwrap();
}

/// Stores `writes` values of 100 bytes under `keys` keys, at `rate` writes per second or as fast as
/// possible, and prints the throughput and latency.
fn write(path: &Path, pace: Duration, keys: u32, writes: u32, rate: Option<u32>) {
    let mut store = Store::open(path, pace).unwrap();
    let mut node = node(&mut store);
    let (sender, sampled) = mpsc::channel::<(u64, Clock)>();
    let began = Clock::now();
    let (late, seconds) = thread::scope(|scope| {
        let store = &store;
        let watcher = scope.spawn(move || {
            let mut late: Vec<Duration> = Vec::new();
            for (number, written) in sampled {
                store.wait(number, LIMIT).unwrap();
                late.push(written.elapsed());
            }
            late
        });
        for n in 0..writes {
            let due = rate.map_or(Duration::ZERO, |rate| Duration::from_secs(n.into()) / rate);
            thread::sleep(due.saturating_sub(began.elapsed()));
            let now = Instant::from_origin(began.elapsed());
            put(&mut node, now, n % keys, n);
            node.handle_timeout(now);
            // If the pace defers the write, it goes into the next batch.
            let waits = store.follow(&mut node).is_some();
            if n % 100 == 0 {
                let number = store.latest() + u64::from(waits);
                sender.send((number, Clock::now())).unwrap();
            }
        }
        store.wait(store.catch_up(&mut node), LIMIT).unwrap();
        drop(sender);
        let seconds = began.elapsed().as_secs_f64();
        (watcher.join().unwrap(), seconds)
    });
    println!(
        "pace {pace:?}: {:.0} writes/s; durable after {}",
        f64::from(writes) / seconds,
        percentiles(late)
    );
}

fn percentiles(mut times: Vec<Duration>) -> String {
    times.sort_unstable();
    let at = |share: usize| times.get(times.len() * share / 100).copied();
    let [p50, p99] = [50, 99].map(|share| at(share).unwrap_or_default());
    format!("{p50:.1?} (p50), {p99:.1?} (p99)")
}

/// The latency of a plain sync, as a lower bound.
fn sync(path: &Path) -> String {
    let mut file = fs::File::create(path).unwrap();
    let times = (0..300).map(|_| {
        file.write_all(&[1; 100_000]).unwrap();
        let began = Clock::now();
        file.sync_data().unwrap();
        began.elapsed()
    });
    percentiles(times.collect())
}

/// CPU microseconds per write on the node's thread, including `follow`. The minimum of several
/// rounds filters out other load on the machine.
fn cost(mut node: Node, mut follow: impl FnMut(&mut Node)) -> f64 {
    let (rounds, writes) = (20, 50_000);
    let round = |round: u32| {
        let began = ThreadTime::now();
        for n in round * writes..(round + 1) * writes {
            let now = Instant::from_origin(Duration::from_micros(5) * n);
            put(&mut node, now, n % 10_000, n);
            node.handle_timeout(now);
            follow(&mut node);
        }
        began.elapsed()
    };
    let least = (0..rounds).map(round).min().unwrap_or_default();
    least.as_secs_f64() * 1e6 / f64::from(writes)
}

fn main() {
    let folder = std::env::temp_dir().join(format!("gossip-store-{}", std::process::id()));
    fs::create_dir_all(&folder).unwrap();
    let file = |name: &str| folder.join(name);
    println!("plain sync of 100 kB: {}", sync(&file("disk")));
    let config = Config::lan();
    let identity = Identity::new("a", "127.0.0.1:1".parse().unwrap()).unwrap();
    let alone = Node::new(config, identity, [1; 32], Instant::ORIGIN, WALL).unwrap();
    println!(
        "node thread CPU per write, without a store: {:.2} µs",
        cost(alone, |_| {})
    );
    for pace in [Duration::from_millis(100), Duration::ZERO] {
        let mut store = Store::open(file("cost"), pace).unwrap();
        let node = node(&mut store);
        let took = cost(node, |node| {
            store.follow(node);
        });
        println!("with a store, pace {pace:?}: {took:.2} µs");
        drop(store);
        fs::remove_file(file("cost")).unwrap();
    }
    write(&file("eager"), Duration::ZERO, 100_000, 100_000, None);
    write(
        &file("paced"),
        Duration::from_millis(100),
        100_000,
        100_000,
        None,
    );
    write(
        &file("steady"),
        Duration::ZERO,
        100_000,
        100_000,
        Some(20_000),
    );

    let began = Clock::now();
    let mut store = Store::open(file("eager"), Duration::ZERO).unwrap();
    let opened = began.elapsed();
    let node = node(&mut store);
    println!(
        "restart with {} keys: {:.0?}, including {opened:.0?} to open the file",
        node.entries("").count(),
        began.elapsed()
    );
    drop(store);

    write(
        &file("overwritten"),
        Duration::ZERO,
        10_000,
        1_000_000,
        None,
    );
    let length = |name: &str| fs::metadata(file(name)).unwrap().len();
    let before = length("overwritten");
    let mut store = Store::open(file("overwritten"), Duration::ZERO).unwrap();
    let live: usize = store
        .take_records()
        .iter()
        .map(|(key, value)| key.len() + value.len())
        .sum();
    println!(
        "a million writes of 10,000 keys: {before} bytes, {} after reopening, {live} live",
        length("overwritten")
    );
    drop(store);
    fs::remove_dir_all(&folder).unwrap();
}
