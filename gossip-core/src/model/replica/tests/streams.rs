//! Deltas with long live sets under random interference. No write is lost or resurrected.

use alloc::collections::BTreeMap;

use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::failures::table;
use super::*;
use crate::base::rng::{below, chance};

/// The number of schedules without large values, and of those with them.
const STREAM_SEEDS: u64 = 500;

const SENDER_REPLICA: usize = 0;
const RECEIVER_REPLICA: usize = 1;
const THIRD_REPLICA: usize = 2;

/// Keys below `DEPARTED_KEYS` were first written by departed nodes, and the others by the sender.
const DEPARTED_KEYS: usize = 30;
const STREAM_KEYS: usize = 230;

/// The actions that can interleave with a delta.
const STREAM_ACTIONS: [fn(&mut World); 14] = [
    // The receiver requests with or without frontiers, or sends a digest, which starts a session.
    |world| world.requests.push(world.request(false)),
    |world| world.requests.push(world.request(true)),
    |world| {
        let (target, asks) = (&world.maps[RECEIVER_REPLICA], chance(&mut world.rng, 1, 2));
        (world.requests).push((target.summary().to_pull(asks), table(target)));
    },
    // A request or a chunk arrives.
    |world| {
        if let Some(request) = arrive(&mut world.rng, &mut world.requests) {
            let window = 1 + below(&mut world.rng, 2);
            let chunks = world.serve(&request, window);
            world.chunks.extend(chunks);
        }
    },
    |world| {
        if let Some(chunk) = arrive(&mut world.rng, &mut world.chunks) {
            world.take(&chunk);
        }
    },
    // A request is answered immediately, and the response arrives.
    |world| _ = world.round_trip(false),
    |world| _ = world.round_trip(true),
    // A request is duplicated while the sender writes. The first response arrives, and the second
    // is delayed.
    |world| {
        let request = world.request(true);
        let first = world.serve(&request, 1);
        world.write_any(SENDER_REPLICA);
        let second = world.serve(&request, 1);
        world.chunks.extend(second);
        for chunk in first {
            world.take(&chunk);
        }
    },
    // New nodes send requests, which evict the sender's sessions.
    |world| {
        for id in (100..).take(5 + below(&mut world.rng, 4)) {
            let (source, pull) = (&world.maps[SENDER_REPLICA], map(id).pull(true));
            (world.sender).on_pull(source, origin(id, 5_000), &pull, core::iter::empty());
        }
    },
    |world| world.write_any(SENDER_REPLICA),
    |world| world.write_any(THIRD_REPLICA),
    |world| tidy(&mut world.maps[below(&mut world.rng, 3)], world.time),
    // Complete deltas travel between other pairs of replicas.
    |world| world.sync_from(RECEIVER_REPLICA, THIRD_REPLICA),
    |world| {
        let ways = [
            (SENDER_REPLICA, THIRD_REPLICA),
            (THIRD_REPLICA, SENDER_REPLICA),
            (SENDER_REPLICA, RECEIVER_REPLICA),
        ];
        let (to, from) = ways[below(&mut world.rng, ways.len())];
        world.sync_from(to, from);
    },
];

type Request = (Pull, Vec<VectorItem>);

#[derive(Clone)]
struct World {
    rng: ChaCha8Rng,
    time: u64,
    maps: [Map; 3],
    /// The last write of each key. `None` is a delete.
    model: BTreeMap<String, Option<String>>,
    /// Whether some values span many chunks.
    has_large_values: bool,
    /// The two ends of the delta under test, and the datagrams in flight between them.
    sender: DeltaSender,
    receiver: DeltaReceiver,
    requests: Vec<Request>,
    chunks: Vec<Vec<u8>>,
}

/// Picks a datagram in flight, usually the latest. It may be picked again; one that is never picked
/// is lost.
fn arrive<T: Clone>(rng: &mut ChaCha8Rng, in_flight: &mut Vec<T>) -> Option<T> {
    let age = below(rng, 3) * below(rng, 5);
    let at = in_flight.len().saturating_sub(1 + age);
    let datagram = in_flight.get(at)?.clone();
    if chance(rng, 2, 3) {
        in_flight.remove(at);
    }
    Some(datagram)
}

/// Collects all tombstones, prunes the empty logs of departed nodes, and forgets all but two.
fn tidy(map: &mut Map, time: u64) {
    collect(map, time);
    for id in (10..).take(DEPARTED_KEYS) {
        map.close(origin(id, id));
    }
    let mut limits = PRUNE_ALL;
    limits.pruned_origins = 2;
    map.prune(limits);
}

impl World {
    /// Three converged replicas, with logs that hold live values below their prune stamp.
    fn new() -> Self {
        let mut world = Self {
            rng: ChaCha8Rng::seed_from_u64(0),
            time: 10_000,
            maps: [1, 2, 3].map(|id| Map::new(origin(id, 5_000), "", 0)),
            model: BTreeMap::new(),
            has_large_values: false,
            sender: DeltaSender::default(),
            receiver: DeltaReceiver::default(),
            requests: Vec::new(),
            chunks: Vec::new(),
        };
        for (id, n) in (10..).zip(0..DEPARTED_KEYS) {
            let mut writer = Map::new(origin(id, id), "", 0);
            put(&mut writer, 100, &format!("k{n}"), "old");
            world.model.insert(format!("k{n}"), Some("old".into()));
            sync_from(&mut world.maps[SENDER_REPLICA], &writer);
        }
        // Every other version of the sender's log is dead, so its live set takes three segments.
        for n in (DEPARTED_KEYS..STREAM_KEYS)
            .flat_map(|n| [n, STREAM_KEYS])
            .chain([9, 12, 15, 18])
        {
            world.write(SENDER_REPLICA, n, true);
        }
        tidy(&mut world.maps[SENDER_REPLICA], world.time);
        world.sync_from(THIRD_REPLICA, SENDER_REPLICA);
        world.sync_from(RECEIVER_REPLICA, SENDER_REPLICA);
        assert!(world.maps[RECEIVER_REPLICA].summary().prune_stamp > Generation::ZERO);
        world
    }

    fn write(&mut self, who: usize, n: usize, has_value: bool) {
        self.time += 1;
        let is_large = self.has_large_values && self.time.is_multiple_of(3);
        let value = self.time.to_string().repeat(if is_large { 420 } else { 1 });
        let (text, value) = (format!("k{n}"), has_value.then_some(value));
        match &value {
            Some(value) => put(&mut self.maps[who], self.time, &text, value),
            None => delete(&mut self.maps[who], self.time, &text),
        }
        self.model.insert(text, value);
    }

    /// The sender writes the even keys and the third replica the odd ones, so no writes of a key
    /// are concurrent.
    fn write_any(&mut self, who: usize) {
        let keys = [DEPARTED_KEYS, STREAM_KEYS, STREAM_KEYS][below(&mut self.rng, 3)];
        let n = 2 * below(&mut self.rng, keys.div_euclid(2)) + usize::from(who == THIRD_REPLICA);
        let has_value = chance(&mut self.rng, 1, 2);
        self.write(who, n, has_value);
    }

    fn sync_from(&mut self, to: usize, from: usize) {
        let [to, from] = self.maps.get_disjoint_mut([to, from]).unwrap();
        sync_from(to, from);
    }

    fn request(&self, advertises: bool) -> Request {
        let target = &self.maps[RECEIVER_REPLICA];
        let advertised = if advertises {
            table(target)
        } else {
            Vec::new()
        };
        (
            self.receiver.pull(target, self.maps[SENDER_REPLICA].own()),
            advertised,
        )
    }

    /// Answers a request with at most `window` chunks.
    fn serve(&mut self, (pull, advertised): &Request, window: usize) -> Vec<Vec<u8>> {
        let (source, target) = (
            &self.maps[SENDER_REPLICA],
            self.maps[RECEIVER_REPLICA].own(),
        );
        let reply = self
            .sender
            .on_pull(source, target, pull, advertised.iter().copied());
        let (mut chunks, mut serve) = (Vec::new(), reply.serve);
        while let Some(number) = serve {
            let (mut chunk, last) = ([0; 300], chunks.len() + 1 == window);
            let written = self
                .sender
                .write_chunk(source, (target, number), last, &mut chunk);
            let (len, end) = written.unwrap();
            chunks.push(chunk[..len].to_vec());
            serve = serve.filter(|_| end == ChunkEnd::More);
        }
        chunks
    }

    /// Delivers a chunk, and returns whether it was accepted.
    fn take(&mut self, chunk: &[u8]) -> bool {
        let (head, pieces) = read_chunk(chunk).unwrap();
        let [source, target, _] = &mut self.maps;
        let (me, it) = (target.own(), source.own());
        match self
            .receiver
            .accept(target, me, it, &head, pieces, NO_LIMITS)
        {
            ChunkOutcome::Applied { own, .. } => assert_eq!(own, OwnLog::Sound),
            ChunkOutcome::Kept | ChunkOutcome::Ask => {}
            ChunkOutcome::Unrelated | ChunkOutcome::Outdated => return false,
            outcome => panic!("{outcome:?}"),
        }
        true
    }

    fn round_trip(&mut self, advertises: bool) -> bool {
        let chunks = self.serve(&self.request(advertises), 1);
        chunks.iter().any(|chunk| self.take(chunk))
    }

    fn play(&mut self, seed: u64) {
        self.rng = ChaCha8Rng::seed_from_u64(seed);
        self.has_large_values = seed >= STREAM_SEEDS;
        // The receiver misses writes of the third replica, which the sender receives before it
        // collects garbage.
        for _ in 0..4 {
            self.write_any(THIRD_REPLICA);
        }
        self.sync_from(SENDER_REPLICA, THIRD_REPLICA);
        tidy(&mut self.maps[SENDER_REPLICA], self.time);
        if chance(&mut self.rng, 1, 8) {
            // Or the receiver is new, and misses everything.
            self.maps[RECEIVER_REPLICA] = Map::new(origin(4, 5_000), "", 0);
        }
        self.round_trip(true);
        // Each seed has its own mix of actions, because one action may mask a bug that another
        // exposes.
        let weights = STREAM_ACTIONS.map(|act| vec![act; [0, 0, 1, 3][below(&mut self.rng, 4)]]);
        let mut acts = weights.concat();
        acts.push(|world| _ = world.round_trip(false));
        for _ in 0..below(&mut self.rng, 60) {
            acts[below(&mut self.rng, acts.len())](self);
        }
        // Finish the staged delta without interference, as long as the sender has anything to send.
        let ends = |_| {
            self.receiver.peer().is_none() || !(self.round_trip(false) || self.round_trip(true))
        };
        assert!((0..500).any(ends), "the delta ends");
        for _ in 0..3 {
            for other in [RECEIVER_REPLICA, THIRD_REPLICA] {
                self.sync_from(SENDER_REPLICA, other);
                self.sync_from(other, SENDER_REPLICA);
            }
        }
        for (who, map) in self.maps.iter().enumerate() {
            for (text, value) in &self.model {
                assert_eq!(&get(map, text), value, "{text} at replica {who}");
            }
            assert_eq!(map.summary(), self.maps[SENDER_REPLICA].summary());
        }
    }
}

#[test]
#[ignore = "long"]
fn replicas_converge_under_interference_with_a_long_live_set() {
    let world = World::new();
    for seed in 0..2 * STREAM_SEEDS {
        let play = std::panic::AssertUnwindSafe(|| world.clone().play(seed));
        assert!(std::panic::catch_unwind(play).is_ok(), "seed {seed}");
    }
}
