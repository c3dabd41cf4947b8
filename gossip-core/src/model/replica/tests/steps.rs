//! Long operations in small steps: what readers, events and the store see between two of them.

use alloc::collections::BTreeSet;
use core::assert_matches;

use alloc::collections::BTreeMap;

use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::*;
use crate::api::store::StoreBatch;
use crate::base::rng::below;

const MERGE_KEYS: usize = 40;

/// A replica with a store, and with a view that follows its change events.
struct Observed {
    map: Map,
    records: BTreeMap<Vec<u8>, Vec<u8>>,
    view: BTreeMap<String, Vec<u8>>,
    /// The keys under `k1`, as a prefix watch has reported them.
    watched: BTreeMap<String, Vec<u8>>,
}

impl Observed {
    fn new(id: u64, step: usize) -> Self {
        let mut map = map(id);
        map.restore(StoredReplica::default()).unwrap();
        map.limit_steps(step);
        map.add_watch(0, "k1");
        Self {
            map,
            records: BTreeMap::new(),
            view: BTreeMap::new(),
            watched: BTreeMap::new(),
        }
    }

    /// Asserts that replaying the events so far yields the readable state.
    fn check_events(&mut self) {
        while let Some(change) = self.map.poll_change() {
            assert_ne!(change, MapChange::Lagged);
            let MapChange::Value(change) = change else {
                continue;
            };
            let bytes = |value: Option<Value>| value.map(|value| value.as_bytes().to_vec());
            let old = match bytes(change.new) {
                Some(new) => self.view.insert(change.key.as_str().into(), new),
                None => self.view.remove(change.key.as_str()),
            };
            assert_eq!(old, bytes(change.old));
        }
        assert_eq!(self.view, entries(&self.map));
        while let Some((key, value)) = self.map.poll_watch(0) {
            match value {
                Some(value) => self
                    .watched
                    .insert(key.to_string(), value.as_bytes().to_vec()),
                None => self.watched.remove(key.as_str()),
            };
        }
        let expected = self.view.iter().filter(|(key, _)| key.starts_with("k1"));
        assert!(self.watched.iter().eq(expected));
    }

    /// Stores a batch, and asserts that the store then holds exactly the visible state.
    fn check_store(&mut self) {
        let mut batch = StoreBatch::default();
        self.map.poll_store(&mut batch);
        for (key, value) in batch.iter() {
            match value {
                Some(value) => self.records.insert(key.to_vec(), value.to_vec()),
                None => self.records.remove(key),
            };
        }
        let records = self.records.iter().map(|(key, value)| (&**key, &**value));
        let mut restored = map(99);
        restored
            .restore(StoredReplica::of(records).unwrap())
            .unwrap();
        assert_eq!(state(&restored), state(&self.map));
        let stored_writes = self.records.keys().filter(|key| key.len() == 25);
        assert_eq!(stored_writes.count(), self.map.writes());
    }
}

fn entries(map: &Map) -> BTreeMap<String, Vec<u8>> {
    let entries = map.prefix(b"");
    entries
        .map(|(key, reading)| (key.into(), reading.to_value().into_bytes()))
        .collect()
}

/// Everything that a reader can see.
fn state(map: &Map) -> impl PartialEq + core::fmt::Debug + use<> {
    let held = map.held().map(|(origin, write)| (origin, write.encode()));
    let deleted = (0..MERGE_KEYS).filter(|n| map.is_deleted(format!("k{n}").as_bytes()));
    (
        (entries(map), deleted.collect::<Vec<_>>()),
        held.collect::<BTreeSet<_>>(),
        (map.summary(), map.logs()),
        (map.keys(), map.writes(), map.bytes(), map.dead_bytes()),
    )
}

/// Makes the same random write in all these replicas.
fn write_any(rng: &mut ChaCha8Rng, time: &mut u64, maps: &mut [&mut Map]) {
    *time += 1;
    let (name, kind) = (format!("k{}", below(rng, MERGE_KEYS)), below(rng, 4));
    for map in maps {
        match kind {
            0 => delete(map, *time, &name),
            1 => keep(map, *time, &name, &time.to_string()),
            _ => put(map, *time, &name, &time.to_string()),
        }
    }
}

/// The chunks of the delta from `from` to `to`.
fn delta(to: &Map, from: &Map) -> Vec<Vec<u8>> {
    let mut sender = DeltaSender::default();
    let mut advertised = vec![VectorItem::Complete(None, None)];
    advertised.extend(to.frontiers_after(None));
    let reply = sender.on_pull(from, to.own(), &to.pull(true), advertised.into_iter());
    let session = (to.own(), reply.serve.unwrap());
    let mut chunks = Vec::new();
    loop {
        let mut chunk = vec![0; 500];
        let Some((len, end)) = sender.write_chunk(from, session, false, &mut chunk) else {
            assert!(sender.must_wait(from, session));
            continue;
        };
        chunk.truncate(len);
        chunks.push(chunk);
        if end.is_complete() {
            return chunks;
        }
    }
}

/// Delivers all chunks to a replica. Returns whether the delta has been applied.
fn receive(to: &mut Map, from: Origin, chunks: &[Vec<u8>]) -> bool {
    let mut receiver = DeltaReceiver::default();
    let mut outcome = ChunkOutcome::Unrelated;
    for chunk in chunks {
        let (head, pieces) = read_chunk(chunk).unwrap();
        outcome = receiver.accept(to, to.own(), from, &head, pieces, NO_LIMITS);
    }
    let is_applied = matches!(outcome, ChunkOutcome::Applied { .. });
    assert!(
        is_applied || outcome == ChunkOutcome::Merging,
        "{outcome:?}"
    );
    is_applied
}

/// A receiver and a sender that have diverged, with deletes that the sender may have collected.
fn diverged(rng: &mut ChaCha8Rng, time: &mut u64) -> (Observed, Map) {
    let mut receiver = Observed::new(1, 1 + below(rng, 60));
    let (mut sender, mut third) = (map(2), map(3));
    sender.limit_steps(1 + below(rng, 60));
    put(&mut receiver.map, 1, "own", "1");
    for round in 0..2 {
        for _ in 0..30 {
            for map in [&mut receiver.map, &mut sender, &mut third] {
                write_any(rng, time, &mut [map]);
            }
        }
        sync_from(&mut sender, &third);
        if round == 0 {
            sync_from(&mut sender, &receiver.map);
            sync_from(&mut receiver.map, &sender);
        }
    }
    if below(rng, 2) == 0 {
        collect(&mut sender, *time);
    }
    (receiver, sender)
}

#[test]
#[ignore = "long"]
fn a_merge_in_steps_is_atomic_for_readers_events_and_the_store() {
    for seed in 0..24 {
        let (rng, time) = (&mut ChaCha8Rng::seed_from_u64(seed), &mut 10);
        let (mut receiver, sender) = diverged(rng, time);
        let chunks = delta(&receiver.map, &sender);
        // The model makes the same local writes, and merges in one step at the time of the commit.
        let mut model = receiver.map.clone();
        model.limit_steps(usize::MAX);
        assert!(!receive(&mut receiver.map, sender.own(), &chunks));
        while receiver.map.has_work() {
            if below(rng, 8) == 0 {
                write_any(rng, time, &mut [&mut receiver.map, &mut model]);
            }
            if receiver.map.work().is_some() {
                assert!(receive(&mut model, sender.own(), &chunks));
            }
            assert_eq!(state(&receiver.map), state(&model), "seed {seed}");
            receiver.check_events();
            if below(rng, 10) == 0 {
                receiver.map.check();
                receiver.check_store();
            }
        }
        receiver.map.check();
        receiver.check_store();
        let id = sender.own();
        assert_eq!(receiver.map.frontier(id), sender.frontier(id));
    }
}

#[test]
fn a_delete_in_a_delta_is_reported_if_it_beats_a_write_made_during_the_merge() {
    let mut sender = map(2);
    (0..MERGE_KEYS).for_each(|n| delete(&mut sender, 20, &format!("k{n}")));
    let mut receiver = Observed::new(1, 8);
    assert!(!receive_from(&mut receiver.map, &sender));
    while receiver.map.clone().work().is_none() {
        receiver.map.work();
    }
    (0..MERGE_KEYS).for_each(|n| put(&mut receiver.map, 10, &format!("k{n}"), "earlier"));
    receiver.check_events();
    assert_eq!(receiver.view.len(), MERGE_KEYS);
    finish_work(&mut receiver.map);
    receiver.check_events();
    assert!(receiver.view.is_empty());
}

#[test]
fn a_watch_or_filter_that_is_set_during_a_merge_resynchronises_at_the_commit() {
    let (mut receiver, mut sender) = (map(1), map(2));
    receiver.limit_steps(8);
    receiver.filter_changes(vec![key("other")]);
    (0..MERGE_KEYS).for_each(|n| put(&mut sender, 10, &format!("k{n}"), "v"));
    let chunks = delta(&receiver, &sender);
    assert!(!receive(&mut receiver, sender.own(), &chunks));
    while receiver.clone().work().is_none() {
        receiver.work();
    }
    receiver.add_watch(0, "k");
    receiver.filter_changes(vec![key("k")]);
    assert!(!receiver.take_watch_overflow(0));
    assert!(receiver.work().is_some());
    assert!(receiver.take_watch_overflow(0));
    assert_eq!(receiver.poll_change(), Some(MapChange::Lagged));
}

#[test]
#[ignore = "long"]
fn reopening_the_local_log_aborts_a_merge_and_leaves_the_map_unchanged() {
    for seed in 0..12 {
        let (rng, time) = (&mut ChaCha8Rng::seed_from_u64(seed), &mut 10);
        let (mut receiver, mut sender) = diverged(rng, time);
        // A log that the receiver has never heard of.
        sender.reopen(Generation::new(at(2)), OwnLog::Sound);
        put(&mut sender, *time, "new", "1");
        let chunks = delta(&receiver.map, &sender);
        let before = state(&receiver.map);
        assert!(!receive(&mut receiver.map, sender.own(), &chunks));
        // Stop just before the commit.
        while receiver.map.clone().work().is_none() {
            receiver.map.work();
        }
        receiver.map.reopen(Generation::new(at(2)), OwnLog::Sound);
        while receiver.map.has_work() {
            assert_eq!(receiver.map.work(), None);
            assert_eq!(state(&receiver.map), before);
        }
        receiver.map.check();
        receiver.check_events();
        receiver.check_store();
        sync_both(&mut receiver.map, &mut sender);
        assert_eq!(entries(&receiver.map), entries(&sender));
    }
}

#[test]
fn reads_and_counters_survive_moving_the_own_log_in_steps() {
    for log_state in [OwnLog::Pruned, OwnLog::Contested] {
        let mut own = Observed::new(1, 16);
        for n in 0..MERGE_KEYS {
            put(&mut own.map, 10, &format!("k{n}"), "old");
        }
        let add = |map: &mut Map, time| {
            let increment = Increment {
                by: 5,
                lifetime: None,
            };
            let planned = map.plan_addition(at(time), &key("sum"), increment);
            map.add(at(time), &key("sum"), planned.unwrap()).unwrap();
        };
        add(&mut own.map, 11);
        let old = own.map.own();
        own.map.reopen(Generation::new(at(20)), log_state);
        assert!(own.map.is_busy());
        add(&mut own.map, 21);
        put(&mut own.map, 22, "k39", "new");
        let expected = entries(&own.map);
        while own.map.has_work() {
            own.map.work();
            assert_eq!(entries(&own.map), expected);
            own.check_store();
        }
        own.map.check();
        assert_eq!(own.map.count(b"sum"), Some(10));
        assert_eq!(
            (own.map.frontier(old), own.map.writes()),
            (0, MERGE_KEYS + 1)
        );
        let mut other = map(2);
        sync_from(&mut other, &own.map);
        assert_eq!(entries(&other), expected);
    }
}

#[test]
fn a_batch_received_during_a_merge_is_applied_afterwards() {
    let (rng, time) = (&mut ChaCha8Rng::seed_from_u64(1), &mut 10);
    let (Observed { mut map, .. }, mut sender) = diverged(rng, time);
    assert!(!receive_from(&mut map, &sender));
    sender.drop_unpushed();
    put(&mut sender, *time, "pushed", "1");
    let mut buffer = Vec::new();
    let batch = sender.poll_push(1000, 1000, &mut buffer).unwrap();
    let mut batches = RecentBatches::default();
    assert!(
        batches.take(&mut map, &batch, Some(0)).is_first,
        "it is passed on"
    );
    finish_work(&mut map);
    batches.release_all(&mut map);
    assert_eq!(get(&map, "pushed").unwrap(), "1");
}

fn receive_from(to: &mut Map, from: &Map) -> bool {
    let chunks = delta(to, from);
    receive(to, from.own(), &chunks)
}

#[test]
#[ignore = "long"]
fn changes_for_a_store_that_is_never_polled_stay_bounded() {
    let mut own = Observed::new(1, 64);
    for n in 0..MERGE_KEYS {
        put(&mut own.map, 1, &format!("k{n}"), "stored");
    }
    own.check_store();
    for n in 0..80_000 {
        put(&mut own.map, 2, &format!("k{}", n % MERGE_KEYS), "v");
    }
    let mut batch = StoreBatch::default();
    own.map.clone().poll_store(&mut batch);
    assert!(batch.len() < 70_000, "{}", batch.len());
    own.check_store();
}

#[test]
fn a_delta_is_refused_only_if_it_grows_the_values_beyond_the_limit() {
    let (mut own, mut sender) = (Observed::new(1, 16), map(2));
    for n in 0..MERGE_KEYS {
        put(&mut own.map, 1, &format!("k{n}"), &"v".repeat(100));
    }
    sync_from(&mut sender, &own.map);
    let bytes = own.map.bytes() / 2;
    let merge = |own: &mut Observed, sender: &Map| {
        let (mut receiver, mut outcome) = (DeltaReceiver::default(), None);
        for chunk in delta(&own.map, sender) {
            let (head, pieces) = read_chunk(&chunk).unwrap();
            let (me, limits) = (own.map.own(), ApplyLimits { bytes, ..NO_LIMITS });
            receiver.accept(&mut own.map, me, sender.own(), &head, pieces, limits);
        }
        while own.map.has_work() {
            outcome = own.map.work().or(outcome);
        }
        own.map.check();
        own.check_store();
        outcome.unwrap()
    };
    put(&mut sender, 2, "new", "1");
    put(&mut sender, 3, "newer", "1");
    let before = state(&own.map);
    assert_eq!(merge(&mut own, &sender), ChunkOutcome::TooLarge);
    assert_eq!(state(&own.map), before);
    delete(&mut sender, 4, "k0");
    assert_matches!(merge(&mut own, &sender), ChunkOutcome::Applied { .. });
    assert_eq!(entries(&own.map), entries(&sender));
}

#[test]
fn a_live_set_is_finished_although_its_receiver_keeps_opening_sessions() {
    let (mut sender, mut receiver) = (map(1), map(2));
    for n in 0..MERGE_KEYS {
        put(&mut sender, 1, &format!("k{n}"), "v");
    }
    delete(&mut sender, 2, "k0");
    collect(&mut sender, 2);
    sender.limit_steps(16);
    let mut sessions = DeltaSender::default();
    let requests = (3..100).position(|time| {
        put(&mut receiver, time, "own", "v");
        let mut advertised = vec![VectorItem::Complete(None, None)];
        advertised.extend(receiver.frontiers_after(None));
        let (me, pull) = (receiver.own(), receiver.pull(true));
        let number = sessions
            .on_pull(&sender, me, &pull, advertised.into_iter())
            .serve;
        let written = sessions.write_chunk(&sender, (me, number.unwrap()), true, &mut [0; 500]);
        written.is_some()
    });
    assert!(requests > Some(3), "{requests:?}");
}

#[test]
fn the_size_of_a_delta_is_estimated_wherever_the_peer_stands() {
    const KEYS: usize = 12_000;
    let (mut source, mut peers) = (map(1), Vec::new());
    for index in 0..KEYS {
        put(&mut source, 100, &format!("k{index:05}"), &"v".repeat(100));
        source.drop_unpushed();
        if index % 1500 == 1499 && index + 1 < KEYS {
            let mut peer = map(2);
            sync_from(&mut peer, &source);
            peers.push(peer);
        }
    }
    for peer in peers {
        let mut sender = DeltaSender::default();
        let vector = peer.frontiers_after(None);
        let vector = Vec::from_iter(vector.chain([VectorItem::Complete(None, None)]));
        let reply = sender.on_pull(&source, peer.own(), &peer.pull(true), vector.into_iter());
        let size = sender.size(&source, (peer.own(), reply.serve.unwrap()));
        let lacking = 100 * (KEYS - peer.keys());
        let range = lacking / 2..2 * lacking;
        assert!(range.contains(&size.left), "{} of {lacking}", size.left);
    }
}
