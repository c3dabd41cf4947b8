//! The write, serve and merge throughput of a shared map replica with 100,000 keys, and its memory
//! per key:
//!
//! ```sh
//! cargo bench -p gossip-conformance --bench map
//! ```
//!
//! It measures CPU time, so a busy host has little effect. Each figure is measured for keys without
//! a common prefix and for keys with a long one.

#![expect(
    clippy::unwrap_used,
    reason = "a benchmark that cannot run has no result"
)]

mod timing;

use core::hint::black_box;

use cap::Cap;
use std::time::Duration;

use cpu_time::ProcessTime;
use gossip_core::replica::{
    ApplyLimits, ChunkEnd, ChunkOutcome, DeltaReceiver, DeltaSender, Map, Origin, Put, read_chunk,
};
use gossip_core::{
    Command, Config, Generation, Identity, Instant, Key, Node, NodeId, Policy, Stamp, UnixTime,
    Value,
};

#[global_allocator]
static ALLOCATOR: Cap<std::alloc::System> = Cap::new(std::alloc::System, usize::MAX);

const KEYS: u64 = 100_000;

/// The key prefix, the key length and the value length.
const SHAPES: [(&str, usize, usize); 2] = [("", 16, 32), ("a/common/beginning/", 34, 100)];

fn origin(id: u64) -> Origin {
    Origin {
        id: NodeId::from_u64(id),
        generation: Generation::new(Stamp::from_bits(1)),
    }
}

fn keys(prefix: &str) -> Vec<Key> {
    (0..KEYS)
        .map(|n| {
            let mixed = n.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            Key::new(
                format!("{prefix}{mixed:016x}")
                    .get(..prefix.len() + 15)
                    .unwrap_or(prefix),
            )
        })
        .map(|key| key.or_else(|_| Key::new("k")).unwrap())
        .collect()
}

/// A map of these keys, each written `times` times.
fn filled(keys: &[Key], value: &[u8], times: u64) -> Map {
    let mut map = Map::new(origin(1), "", 1000);
    let put = Put::value(value, Policy::LastWriteWins);
    for time in 1..=times {
        for key in keys {
            map.put(Stamp::at(UnixTime::from_millis(time)), key, put);
        }
    }
    map
}

fn chunks(map: &Map) -> Vec<Vec<u8>> {
    let (mut serving, staging) = (DeltaSender::default(), DeltaReceiver::default());
    let other = Map::new(origin(2), "", 1000);
    let pull = staging.pull(&other, origin(1));
    let reply = serving.on_pull(map, origin(2), &pull, core::iter::empty());
    let session = (origin(2), reply.serve.unwrap());
    let mut chunks = Vec::new();
    loop {
        let mut buffer = vec![0; 1350];
        let written = serving.write_chunk(map, session, false, &mut buffer);
        // `None` means that the live set needs another step.
        let Some((len, extent)) = written else {
            continue;
        };
        buffer.truncate(len);
        chunks.push(buffer);
        if extent == ChunkEnd::Complete {
            return chunks;
        }
    }
}

fn merged(chunks: &[Vec<u8>]) -> Map {
    let mut map = Map::new(origin(2), "", 1000);
    let mut staging = DeltaReceiver::default();
    let limit = ApplyLimits {
        stamp: Stamp::from_bits(u64::MAX),
        bytes: usize::MAX,
        logs: 0,
        room: usize::MAX,
    };
    for chunk in chunks {
        let (head, pieces) = read_chunk(chunk).unwrap();
        let outcome = staging.accept(&mut map, origin(2), origin(1), &head, pieces, limit);
        assert!(matches!(
            outcome,
            ChunkOutcome::Kept | ChunkOutcome::Merging
        ));
    }
    while map.has_work() {
        map.work();
    }
    map
}

/// A node without peers that holds these keys.
fn node(keys: &[Key], value: &Value) -> Node {
    let identity = Identity::new("n", "10.0.0.1:7946".parse().unwrap()).unwrap();
    let wall = UnixTime::from_millis(1_700_000_000_000);
    let mut node = Node::new(Config::lan(), identity, [7; 32], Instant::ORIGIN, wall).unwrap();
    put_all(&mut node, keys, value);
    node
}

fn put_all(node: &mut Node, keys: &[Key], value: &Value) {
    for key in keys {
        let put = Command::put(key.clone(), value.clone());
        node.handle_command(Instant::ORIGIN, put).unwrap();
        while node.poll_event().is_some() {}
    }
}

/// Reports the CPU time per key of a `pass` over all keys. Dropping its result is not timed.
fn report<T>(name: &str, shape: &str, mut pass: impl FnMut() -> T) {
    timing::report(&format!("map/{name}/{shape}"), KEYS, |iterations| {
        let mut took = Duration::ZERO;
        for _ in 0..iterations {
            let began = ProcessTime::now();
            let result = black_box(pass());
            took += began.elapsed();
            drop(result);
        }
        took
    });
}

fn main() {
    conformance::pipe::exit_when_broken();
    for (prefix, key, value) in SHAPES {
        let keys = keys(prefix);
        let bytes = vec![b'v'; value];
        let before = ALLOCATOR.allocated();
        let map = filled(&keys, &bytes, 3);
        let memory = (ALLOCATOR.allocated() - before) / map.keys();
        let bound = 2 * (key - 1 + value) + 100;
        println!(
            "memory/{}+{value}: {memory} bytes a key, of {bound}",
            key - 1
        );

        let shape = format!("{}+{value}", key - 1);
        let text = Value::new(bytes.as_slice()).unwrap();
        let mut at_node = node(&keys, &text);
        report("put into a node", &shape, || {
            put_all(&mut at_node, &keys, &text)
        });
        report("first put", &shape, || filled(&keys, &bytes, 1));
        report("get", &shape, || {
            for key in &keys {
                black_box(map.get(key.as_str().as_bytes()));
            }
        });
        report("serve", &shape, || chunks(&map));
        let chunks = chunks(&map);
        assert_eq!(merged(&chunks).summary(), map.summary());
        report("merge", &shape, || merged(&chunks));
    }
}
