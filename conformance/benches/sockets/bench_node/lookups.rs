//! `Node::get`, beside a `HashMap` with the same entries.

use std::collections::HashMap;
use std::hint::black_box;
use std::time::{Duration, Instant};

use gossip_mio::Handle;
use gossip_mio::gossip_core::Key;

use crate::Outcome;
use crate::workload::scramble;

const PREFIXES: [&str; 4] = [
    "services/eu-west/checkout/",
    "services/us-east/search/",
    "shards/",
    "sessions/active/",
];

const VALUE: [u8; 100] = [b'v'; 100];

/// The reads per lock of the node.
const READS_PER_ROUND: usize = 10_000;

/// Writes `count` keys, and returns the nanoseconds per read of the node and of the table. The two
/// take turns, and each reads all keys in a scattered order.
pub(crate) fn compare(handle: &Handle, count: u64, duration: Duration) -> Outcome<[f64; 2]> {
    let (mut table, mut keys) = (HashMap::new(), Vec::new());
    for (number, prefix) in (0..count).zip(PREFIXES.iter().cycle()) {
        let key = format!("{prefix}{:08x}/state", scramble(number));
        handle.map().put(&key, VALUE.to_vec())?;
        table.insert(key.clone(), VALUE.to_vec());
        keys.push(key);
    }
    keys.sort_by_key(|key| scramble(key.bytes().fold(0, |sum, byte| sum << 3 ^ u64::from(byte))));
    let keys: Vec<Key> = keys
        .iter()
        .map(|key| Key::new(key))
        .collect::<Result<_, _>>()?;

    let (mut times, mut reads) = ([Duration::ZERO; 2], 0_u32);
    let end = Instant::now() + duration;
    while Instant::now() < end {
        let [node_time, table_time] = &mut times;
        for round in keys.chunks(READS_PER_ROUND) {
            *node_time +=
                handle.read(|node| time(round, |key| node.get(key)?.value.first().copied()))?;
        }
        for round in keys.chunks(READS_PER_ROUND) {
            *table_time += time(round, |key| table.get(key.as_str())?.first().copied())?;
        }
        reads += u32::try_from(keys.len())?;
    }
    Ok(times.map(|time| time.as_secs_f64() * 1e9 / f64::from(reads)))
}

fn time(keys: &[Key], read: impl Fn(&Key) -> Option<u8>) -> Outcome<Duration> {
    let began = Instant::now();
    for key in keys {
        black_box(read(key).ok_or("a read found no value")?);
    }
    Ok(began.elapsed())
}
