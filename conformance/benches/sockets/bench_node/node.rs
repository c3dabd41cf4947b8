//! A node. Besides the commands of the workload, it answers:
//!
//! | Command | Answer |
//! |---|---|
//! | `members`, `keys` | Their number |
//! | `checksum` | A hash of all keys and values |
//! | `flush` | Waits until the store has every write |
//! | `failures` | How often a member was suspected, and how often one was marked down |
//! | `observe` | Starts recording the latency of each write that arrives |
//! | `latencies FROM TO STEP` | Those of the writes with these numbers, in µs, or `-` if unseen |
//! | `read THREADS MILLIS` | The number of reads completed in that time |

use std::hash::{DefaultHasher, Hash, Hasher};
use std::hint::black_box;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use gossip_mio::gossip_core::{Command, Event, Key, SecretKey, Value};
use gossip_mio::{Config, Events, Handle, Store, restore, spawn};

use crate::workload::{self, Sink};
use crate::{Outcome, serve};

/// The time between commits, as with Redis's `appendfsync everysec`.
const STORE_PACE: Duration = Duration::from_secs(1);
const FLUSH_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Default)]
struct Observed {
    suspected: u64,
    down: u64,
    /// Microseconds, indexed by the write's number. A write whose event was lost, as
    /// `Event::MapLagged` reports, or that was overwritten on the way, stays `None`.
    latencies: Vec<Option<u32>>,
}

pub(crate) fn run(
    cluster: &str,
    name: &str,
    address: &str,
    transport: &str,
    options: &[&str],
) -> Outcome<()> {
    let mut config = Config::new(name, address.parse()?);
    config.allow_plaintext = true;
    config.node.cluster = cluster.to_owned();
    config.node.max_map = 512 << 20;
    // With the default, a burst would measure the event queue instead of replication.
    config.node.event_queue = u16::MAX;
    let mut store = None;
    for &option in options {
        match option.split_once('=') {
            Some(("seed", seed)) => config.seeds.push(seed.to_owned()),
            Some(("store", file)) => store = Some(Store::open(file, STORE_PACE)?),
            None if option == "encrypt" => config.node.keys = vec![SecretKey::new([7; 32])],
            _ => return Err(format!("unknown option: {option}").into()),
        }
    }
    config.transport = transport.parse()?;
    let (handle, events) = match store {
        Some(store) => restore(config, store)?,
        None => spawn(config)?,
    };
    // No key has this prefix, so there are no change events until `observe`.
    handle.watch_map(vec![Key::new("unused/")?])?;

    let observed = Arc::new(Mutex::new(Observed::default()));
    let shared = Arc::clone(&observed);
    thread::spawn(move || observe(events, &shared));
    crate::reply(handle.local_addr());

    let mut sink = handle.clone();
    serve(|command, numbers| {
        Ok(match (command, numbers) {
            ("members", []) => handle.read(|node| node.members().count()).to_string(),
            ("keys", []) => handle.read(|node| node.metrics().map_keys).to_string(),
            ("checksum", []) => checksum(&handle).to_string(),
            ("flush", []) => {
                handle.flush(FLUSH_TIMEOUT)?;
                String::from("flushed")
            }
            ("failures", []) => {
                let observed = lock(&observed);
                format!("{} {}", observed.suspected, observed.down)
            }
            ("observe", []) => {
                handle.watch_map(Vec::new())?;
                String::from("observing")
            }
            ("latencies", &[from, to, step @ 1..=u64::MAX]) => {
                let numbers = usize::try_from(from)?..usize::try_from(to)?;
                latencies(&lock(&observed), numbers.step_by(usize::try_from(step)?))
            }
            ("read", &[threads, millis]) => {
                read(&handle, threads, Duration::from_millis(millis))?.to_string()
            }
            _ => workload::run(&mut sink, command, numbers)?,
        })
    })
}

impl Sink for Handle {
    fn put(&mut self, key: &str, value: &[u8]) -> Outcome<bool> {
        let put = Command::put(Key::new(key)?, Value::new(value.to_vec())?);
        Ok(self.command(put).is_ok())
    }

    fn flush(&mut self) -> Outcome<()> {
        Ok(())
    }
}

fn checksum(handle: &Handle) -> u64 {
    let mut hasher = DefaultHasher::new();
    for (key, value) in handle.map().entries("") {
        (key.as_str(), value.as_bytes()).hash(&mut hasher);
    }
    hasher.finish()
}

fn lock(observed: &Mutex<Observed>) -> MutexGuard<'_, Observed> {
    observed.lock().unwrap_or_else(PoisonError::into_inner)
}

fn observe(events: Events, observed: &Mutex<Observed>) {
    for event in events {
        match event {
            Event::MemberSuspected { .. } => lock(observed).suspected += 1,
            Event::MemberDown { .. } => lock(observed).down += 1,
            Event::MapChanged {
                new: Some(value), ..
            } => {
                record(&mut lock(observed).latencies, value.as_bytes());
            }
            _ => {}
        }
    }
}

fn record(latencies: &mut Vec<Option<u32>>, value: &[u8]) -> Option<()> {
    let (number, scheduled) = workload::decode(value)?;
    let number = usize::try_from(number).ok()?;
    let latency = u32::try_from(workload::now_micros().saturating_sub(scheduled)).ok()?;
    if latencies.len() <= number {
        latencies.resize(number + 1, None);
    }
    latencies.get_mut(number)?.get_or_insert(latency);
    Some(())
}

fn latencies(observed: &Observed, numbers: impl Iterator<Item = usize>) -> String {
    let words = numbers.map(|number| match observed.latencies.get(number) {
        Some(Some(micros)) => micros.to_string(),
        _ => String::from("-"),
    });
    words.collect::<Vec<_>>().join(" ")
}

fn read(handle: &Handle, threads: u64, duration: Duration) -> Outcome<usize> {
    let keys: Vec<Key> = handle
        .map()
        .entries("")
        .into_iter()
        .map(|(key, _)| key)
        .collect();
    let end = Instant::now() + duration;
    let reader = |first: u64| {
        // A prime stride visits the keys out of order, and each thread starts elsewhere.
        let mut at = usize::try_from(first).ok()? * keys.len() / 2;
        let mut reads = 0;
        while Instant::now() < end {
            for _ in 0..1000 {
                at = (at + 7919).checked_rem(keys.len())?;
                black_box(handle.map().get(keys.get(at)?)?);
                reads += 1;
            }
        }
        Some(reads)
    };
    let reads: Option<usize> = thread::scope(|scope| {
        let readers: Vec<_> = (0..threads)
            .map(|number| scope.spawn(move || reader(number)))
            .collect();
        readers.into_iter().map(|reader| reader.join().ok()?).sum()
    });
    Ok(reads.ok_or("a read found no value")?)
}
