//! Tests of the replica's reads, events and replication. `conformance` runs random schedules over
//! the same code.

mod atomic;
mod checkpoints;
mod contexts;
mod deaths;
#[cfg(feature = "store")]
mod drops;
mod expiry;
mod failures;
mod large_writes;
mod laws;
#[cfg(feature = "unstable-hosting")]
mod listings;
mod losers;
mod memory;
mod recent_batches;
#[cfg(feature = "map")]
mod restored_siblings;
#[cfg(feature = "store")]
mod steps;
mod streams;
mod watches;

use super::*;
use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, NodeId};
use crate::base::key_value::{Key, Policy, Value};
use crate::base::memory_budget::MemoryBudget;
use crate::base::time::UnixTime;
use alloc::vec::Vec;
use core::time::Duration;
use std::string::{String, ToString};
use std::{format, vec};

const NO_LIMITS: ApplyLimits = ApplyLimits {
    stamp: Stamp::from_bits(u64::MAX),
    bytes: usize::MAX,
    logs: 0,
    room: usize::MAX,
};

/// Prunes every empty log.
const PRUNE_ALL: PruneLimits = PruneLimits {
    now: Stamp::from_bits(u64::MAX),
    after: Duration::ZERO,
    empty_logs: 0,
    pruned_origins: 32,
};

fn origin(id: u64, generation: u64) -> Origin {
    Origin {
        id: NodeId::from_u64(id),
        generation: Generation::new(at(generation)),
    }
}

fn at(millis: u64) -> Stamp {
    Stamp::at(UnixTime::from_millis(millis))
}

fn map(id: u64) -> Map {
    Map::new(origin(id, 1), "", 1000)
}

fn key(text: &str) -> Key {
    Key::new(text).unwrap()
}

fn put(map: &mut Map, time: u64, text: &str, value: &str) {
    let put = Put::value(value.as_bytes(), Policy::LastWriteWins);
    map.put(at(time), &key(text), put);
}

fn keep(map: &mut Map, time: u64, text: &str, value: &str) {
    let put = Put::value(value.as_bytes(), Policy::KeepSiblings);
    map.put(at(time), &key(text), put);
}

fn delete(map: &mut Map, time: u64, text: &str) {
    map.put(at(time), &key(text), Put::delete(Policy::LastWriteWins));
}

fn get(map: &Map, text: &str) -> Option<String> {
    let reading = map.get(text.as_bytes())?;
    Some(String::from_utf8_lossy(reading.value).into_owned())
}

/// Collects everything that is dead at `time`.
fn collect(map: &mut Map, time: u64) {
    map.tick(UnixTime::from_millis(time));
    map.collect(Duration::ZERO);
    map.check();
}

/// Syncs `to` from `from` in datagrams of `room` bytes. Returns the number of datagrams.
fn sync_in_chunks(to: &mut Map, from: &Map, room: usize) -> usize {
    let (me, it) = (to.own(), from.own());
    let (mut sender, mut receiver) = (DeltaSender::default(), DeltaReceiver::default());
    let mut buffer = vec![0; room];
    let mut pull = receiver.pull(to, it);
    let mut advertised: Vec<VectorItem> = vec![VectorItem::Complete(None, None)];
    advertised.extend(to.frontiers_after(None));
    let mut chunks = 0;
    loop {
        let reply = sender.on_pull(
            from,
            me,
            &pull,
            core::mem::take(&mut advertised).into_iter(),
        );
        let Some(number) = reply.serve else {
            return chunks;
        };
        let session = (me, number);
        let len = loop {
            match sender.write_chunk(from, session, true, &mut buffer) {
                Some((len, _)) => break len,
                None => assert!(sender.has_work()),
            }
        };
        chunks += 1;
        let (head, pieces) = read_chunk(&buffer[..len]).unwrap();
        let limit = ApplyLimits {
            room: MemoryBudget::of(len).left(),
            ..NO_LIMITS
        };
        let mut outcome = receiver.accept(to, me, it, &head, pieces, limit);
        while outcome == ChunkOutcome::Merging {
            outcome = to.work().unwrap_or(outcome);
        }
        match outcome {
            ChunkOutcome::Ask => pull = receiver.pull(to, it),
            ChunkOutcome::Applied { own, .. } => {
                if own != OwnLog::Sound {
                    to.reopen(Generation::new(at(1_000_000)), own);
                }
                finish_work(to);
                return chunks;
            }
            outcome => panic!("{outcome:?}"),
        }
    }
}

fn finish_work(map: &mut Map) {
    while map.has_work() {
        map.work();
    }
    map.check();
}

pub(super) fn sync_from(to: &mut Map, from: &Map) {
    sync_in_chunks(to, from, 1300);
}

fn sync_both(a: &mut Map, b: &mut Map) {
    sync_from(a, b);
    sync_from(b, a);
    assert_eq!(a.summary(), b.summary());
}

#[test]
fn the_latest_write_wins_and_the_loser_is_reported() {
    let (mut a, mut b) = (map(1), map(2));
    put(&mut a, 100, "X", "10");
    put(&mut b, 105, "X", "20");
    sync_both(&mut a, &mut b);
    for replica in [&mut a, &mut b] {
        assert_eq!(get(replica, "X").unwrap(), "20");
        let mut conflicts = core::iter::from_fn(|| replica.poll_change()).filter_map(|n| match n {
            MapChange::Conflict(conflict) => Some(*conflict),
            _ => None,
        });
        let conflict = conflicts.next().unwrap();
        let value = |version: &Version| version.value.clone().unwrap().as_bytes().to_vec();
        assert_eq!(value(&conflict.standing[0]), b"20");
        assert_eq!(value(&conflict.lost[0]), b"10");
    }
}

#[test]
fn equal_stamps_resolve_identically_on_all_replicas() {
    let (mut a, mut b) = (map(1), map(2));
    put(&mut a, 100, "X", "10");
    put(&mut b, 100, "X", "20");
    sync_both(&mut a, &mut b);
    for replica in [&a, &b] {
        assert_eq!(get(replica, "X").unwrap(), "20", "the later origin's");
    }
}

#[test]
fn siblings_are_kept_until_a_write_has_seen_them() {
    let (mut a, mut b) = (map(1), map(2));
    keep(&mut a, 100, "X", "10");
    keep(&mut b, 105, "X", "20");
    sync_both(&mut a, &mut b);
    let read = |map: &Map| {
        map.siblings(b"X")
            .iter()
            .map(|reading| reading.value.to_vec())
            .collect::<Vec<_>>()
    };
    assert_eq!(read(&a), [b"20", b"10"]);
    assert_eq!(read(&a), read(&b));
    keep(&mut a, 110, "X", "30");
    sync_both(&mut a, &mut b);
    assert_eq!(read(&b), [b"30"], "what has seen both replaces both");
}

#[test]
fn a_key_is_a_counter_only_if_all_its_values_are_subtotals() {
    let max = "9223372036854775807";
    for (other, policy, total) in [
        ("7", Policy::Merge, Some(12)),
        (max, Policy::Merge, Some(i64::MAX)),
        ("x", Policy::Merge, None),
        ("7", Policy::KeepSiblings, None),
        ("7", Policy::LastWriteWins, None),
    ] {
        let (mut a, mut b) = (map(1), map(2));
        a.put(at(100), &key("X"), Put::value(other.as_bytes(), policy));
        b.put_beside(at(105), &key("X"), Put::value(b"5", Policy::Merge));
        sync_both(&mut a, &mut b);
        assert_eq!(a.get(b"X").unwrap().total, total, "{other} {policy:?}");
    }
}

#[test]
fn an_integer_that_was_put_is_not_read_as_a_counter_until_a_replica_adds_to_it() {
    let port = Put::value(b"5432", Policy::Merge);
    let (mut a, mut b, mut c) = (map(1), map(2), map(3));
    a.put(at(100), &key("X"), port);
    b.put_all(at(101), &[(&key("X"), port), (&key("Y"), port)]);
    let lifetime = Some(1000);
    c.put(at(102), &key("Y"), Put { lifetime, ..port });
    // The mark survives a rewrite of the log.
    a.reopen(Generation::new(at(110)), OwnLog::Pruned);
    sync_both(&mut a, &mut b);
    sync_from(&mut a, &c);
    for name in [b"X", b"Y"] {
        let value = a.get(name).unwrap().to_value();
        assert_eq!((value.as_str(), value.as_counter()), (Some("5432"), None));
        assert_eq!(a.siblings(name).len(), 2);
    }
    assert_eq!(a.get(b"X").unwrap().expires_at, None);
    assert_eq!(b.next_expiry(), None);
    c.put_beside(at(120), &key("X"), Put::value(b"1", Policy::Merge));
    sync_from(&mut a, &c);
    assert_eq!(a.get(b"X").unwrap().total, Some(10_865));
}

#[test]
fn replacing_a_counter_with_the_same_plain_number_is_a_change() {
    let mut a = map(1);
    a.put_beside(at(100), &key("X"), Put::value(b"5", Policy::Merge));
    while a.poll_change().is_some() {}
    put(&mut a, 105, "X", "5");
    let Some(MapChange::Value(change)) = a.poll_change() else {
        panic!("no change is queued");
    };
    let totals = [change.old, change.new].map(|value| value.unwrap().as_counter());
    assert_eq!(totals, [Some(5), None]);
}

#[test]
fn a_later_write_that_has_seen_the_earlier_is_no_conflict() {
    let (mut a, mut b) = (map(1), map(2));
    put(&mut a, 100, "X", "10");
    sync_both(&mut a, &mut b);
    put(&mut b, 105, "X", "20");
    sync_both(&mut a, &mut b);
    assert_eq!(get(&a, "X").unwrap(), "20");
    let changes: Vec<_> = core::iter::from_fn(|| a.poll_change()).collect();
    assert!(!changes.iter().any(|n| matches!(n, MapChange::Conflict(_))));
}

#[test]
fn values_expire_on_every_replica_and_stay_dead() {
    let (mut a, mut b) = (map(1), map(2));
    let session = Put {
        lifetime: Some(100),
        ..Put::value(b"v", Policy::LastWriteWins)
    };
    a.put(at(1_000), &key("session"), session);
    sync_both(&mut a, &mut b);
    assert_eq!(b.next_expiry(), Some(UnixTime::from_millis(1_100)));
    b.tick(UnixTime::from_millis(1_099));
    assert_eq!(get(&b, "session").unwrap(), "v");
    b.tick(UnixTime::from_millis(1_100));
    assert_eq!((get(&b, "session"), b.next_expiry()), (None, None));
    b.collect(Duration::ZERO);
    assert_eq!(b.writes(), 1, "one clock erases nothing");
    b.erase_expired(UnixTime::from_millis(1_100), 0);
    b.collect(Duration::ZERO);
    assert_eq!(b.writes(), 0);
    sync_both(&mut a, &mut b);
    // Each replica expires it independently.
    a.tick(UnixTime::from_millis(1_100));
    sync_both(&mut a, &mut b);
    assert_eq!((get(&a, "session"), get(&b, "session")), (None, None));
}

#[test]
fn siblings_that_expire_together_emit_one_change_each() {
    let (mut a, mut b) = (map(1), map(2));
    for (map, time, value) in [(&mut a, 1_000, b"1"), (&mut b, 1_010, b"2")] {
        let session = Put {
            lifetime: Some(100),
            ..Put::value(value, Policy::KeepSiblings)
        };
        map.put(at(time), &key("session"), session);
    }
    sync_both(&mut a, &mut b);
    while a.poll_change().is_some() {}
    a.tick(UnixTime::from_millis(2_000));
    let changes: Vec<_> = core::iter::from_fn(|| a.poll_change())
        .map(|notice| match notice {
            MapChange::Value(changed) => (changed.old, changed.new),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(changes, [(Some(Value::new("2").unwrap()), None)]);
}

#[test]
fn a_write_larger_than_a_datagram_travels_in_fragments() {
    let mut writers: Vec<Map> = (0..60).map(map).collect();
    let mut first = map(100);
    for (n, writer) in writers.iter_mut().enumerate() {
        put(
            writer,
            100 + u64::try_from(n).unwrap(),
            "k",
            &"v".repeat(1000),
        );
        sync_from(&mut first, writer);
    }
    put(&mut first, 1_000, "k", &"w".repeat(1024));
    assert!(first.bytes() > 2_000, "it knows sixty writers");
    let mut second = map(101);
    assert!(sync_in_chunks(&mut second, &first, 500) > 5);
    assert_eq!(second.summary(), first.summary());
    assert_eq!(get(&second, "k"), get(&first, "k"));
    sync_from(&mut writers[7], &second);
    assert_eq!(get(&writers[7], "k"), get(&first, "k"));
}

#[test]
fn a_stale_chunk_cannot_complete_a_delta() {
    let mut ended = 0;
    for datagram_bytes in 300..700 {
        let (mut a, mut b) = (map(1), map(2));
        let (me, it) = (b.own(), a.own());
        put(&mut a, 1, "x", &"1".repeat(1000));
        put(&mut a, 2, "y", &"2".repeat(1000));
        let (mut sender, mut receiver) = (DeltaSender::default(), DeltaReceiver::default());
        let mut ask = |a: &Map, b: &Map, receiver: &DeltaReceiver, advertised: Vec<VectorItem>| {
            let pull = receiver.pull(b, it);
            let reply = sender.on_pull(a, me, &pull, advertised.into_iter());
            let session = (me, reply.serve.unwrap());
            let mut chunks = Vec::new();
            loop {
                let mut chunk = vec![0; datagram_bytes];
                let (len, end) = sender.write_chunk(a, session, false, &mut chunk).unwrap();
                chunk.truncate(len);
                chunks.push(chunk);
                if end.is_complete() {
                    return chunks;
                }
            }
        };
        let take = |b: &mut Map, receiver: &mut DeltaReceiver, chunk: &[u8]| {
            let (head, pieces) = read_chunk(chunk).unwrap();
            receiver.accept(b, me, it, &head, pieces, NO_LIMITS)
        };
        let late = ask(&a, &b, &receiver, vec![VectorItem::Complete(None, None)]);
        take(&mut b, &mut receiver, &late[0]);
        // The write that the first chunk started is replaced before the rest arrives, and the delta
        // is requested again.
        put(&mut a, 3, "x", "3");
        let again = ask(&a, &b, &receiver, Vec::new());
        take(&mut b, &mut receiver, &again[0]);
        for chunk in &late {
            take(&mut b, &mut receiver, chunk);
        }
        assert_eq!(
            b.frontier(it),
            0,
            "at {datagram_bytes}: x is not there, in either state"
        );
        for chunk in &again {
            if matches!(
                take(&mut b, &mut receiver, chunk),
                ChunkOutcome::Applied { .. }
            ) {
                ended += 1;
            }
        }
    }
    assert_eq!(ended, 400, "what is asked for last arrives");
}

#[test]
fn version_vector_parts_may_arrive_in_any_order() {
    let (mut a, mut b) = (map(1), map(2));
    for id in 3..60 {
        let mut writer = map(id);
        put(&mut writer, id, &id.to_string(), "v");
        sync_from(if id % 3 == 0 { &mut a } else { &mut b }, &writer);
    }
    let pull = b.summary().to_pull(true);
    let (mut parts, mut after) = (Vec::new(), None);
    loop {
        let mut part = vec![0; 400];
        let (len, next) = b.write_vector(&pull, after, &mut part).unwrap();
        part.truncate(len);
        parts.push(part);
        after = next;
        if next.is_none() {
            break;
        }
    }
    assert!(parts.len() > 3);
    for turn in 0..parts.len() {
        parts.rotate_left(1);
        let mut sender = DeltaSender::default();
        for (n, part) in parts.iter().rev().enumerate() {
            let (pull, advertised) = read_pull(part).unwrap();
            let reply = sender.on_pull(&a, b.own(), &pull, advertised);
            let all = n + 1 == parts.len();
            let (serve, asks) = (reply.serve.is_some(), reply.ask.is_some());
            assert_eq!((serve, asks), (all, all), "turn {turn}, part {n}");
        }
    }
}

#[test]
fn a_rebuilt_live_set_resumes_at_the_cursor() {
    let (mut a, mut b) = (map(1), map(2));
    for n in 0..40 {
        put(&mut a, n, &format!("k{n}"), &"v".repeat(100));
    }
    sync_from(&mut b, &a);
    let forget = |a: &mut Map, key: &str, time| {
        delete(a, time, key);
        collect(a, time + 1_000);
    };
    forget(&mut a, "k0", 100);
    for n in 40..60 {
        put(&mut a, 2_000, &format!("k{n}"), &"w".repeat(100));
    }
    let (me, it) = (b.own(), a.own());
    let (mut sender, mut receiver) = (DeltaSender::default(), DeltaReceiver::default());
    let pull = receiver.pull(&b, it);
    let mut advertised = vec![VectorItem::Complete(None, None)];
    advertised.extend(b.frontiers_after(None));
    let reply = sender.on_pull(&a, me, &pull, advertised.into_iter());
    let session = (me, reply.serve.unwrap());
    let (mut buffer, mut live_sets) = ([0; 500], Vec::new());
    for n in 0.. {
        if n == 2 {
            // Cause more deaths than the replica records.
            for time in 3_000..4_100 {
                forget(&mut a, "k1", time);
                put(&mut a, time, "k1", "x");
            }
        }
        let (len, end) = sender.write_chunk(&a, session, false, &mut buffer).unwrap();
        let (head, pieces) = read_chunk(&buffer[..len]).unwrap();
        live_sets.push(head.upto.live_set);
        assert!(n == 0 || receiver.continues_with(&head));
        assert!(!receiver.is_ahead(it, &head), "chunk {n}");
        receiver.accept(&mut b, me, it, &head, pieces, NO_LIMITS);
        if end.is_complete() {
            break;
        }
    }
    assert_eq!(live_sets[..3], [1, 1, 2]);
    assert_eq!((b.summary(), b.writes()), (a.summary(), a.writes()));
}

#[test]
fn a_push_is_applied_only_in_causal_order() {
    let (mut a, mut b, mut c) = (map(1), map(2), map(3));
    let mut buffer = Vec::new();
    put(&mut a, 1, "x", "1");
    put(&mut a, 2, "x", "2");
    put(&mut a, 3, "y", "3");
    let batch = a.poll_push(1000, 1000, &mut buffer).unwrap();
    assert_eq!((batch.after, batch.upto, batch.writes().count()), (0, 3, 3));
    assert_eq!(b.apply_push(&batch), Pushed::Applied);
    assert_eq!(b.apply_push(&batch), Pushed::Known);
    assert_eq!(a.summary(), b.summary());
    // b replaces a write that c does not know.
    put(&mut b, 4, "y", "4");
    let batch = b.poll_push(1000, 1000, &mut buffer).unwrap();
    assert_eq!(
        c.apply_push(&batch),
        Pushed::Early(a.own(), 3),
        "c does not know its context"
    );
    assert_eq!(a.apply_push(&batch), Pushed::Applied);
    assert_eq!(get(&a, "y").unwrap(), "4");
    assert!(b.poll_push(1000, 1000, &mut buffer).is_none());
}

#[test]
fn a_batch_satisfies_its_internal_dependencies() {
    let (mut a, mut b) = (map(1), map(2));
    keep(&mut a, 1, "k", "first");
    // One batch with two writes, the second of which supersedes another replica's tombstone.
    put(&mut b, 2, "k", "second");
    sync_from(&mut a, &b);
    let text = key("k");
    let key_pos = a.writes.find(b"k").unwrap();
    let dots = a.context_of(a.writes.first(key_pos), Replaces::Context, |_, _| true);
    assert!(
        dots.contains(&(a.own(), 1)),
        "the context names the own log"
    );
    let put = Put::delete(Policy::LastWriteWins);
    a.append(
        at(3),
        (text.as_str().as_bytes(), Ok(key_pos)),
        put,
        Replaces::Context,
        &dots,
        None,
    );
    let mut buffer = Vec::new();
    let batch = a.poll_push(1000, 1000, &mut buffer).unwrap();
    assert_eq!((batch.after, batch.upto), (0, 2));
    assert_eq!(b.apply_push(&batch), Pushed::Applied);
    assert_eq!(b.summary(), a.summary());
}

#[test]
fn writes_of_a_contested_log_move_to_the_new_log() {
    let mut a = map(1);
    keep(&mut a, 10, "k", "v");
    a.reopen(Generation::new(at(20)), OwnLog::Contested);
    a.check();
    let writers: Vec<Origin> = a.siblings(b"k").iter().map(|read| read.writer).collect();
    assert_eq!(writers, [origin(1, 20)]);
}

#[test]
fn a_write_replaces_all_siblings_from_the_future() {
    let mut a = map(1);
    for id in 2..42 {
        let mut other = map(id);
        put(&mut other, 1 << 40, "k", "future");
        sync_from(&mut a, &other);
    }
    put(&mut a, 10, "k", "now");
    assert_eq!(get(&a, "k").as_deref(), Some("now"));
}

#[test]
fn values_hidden_by_a_future_tombstone_are_freed() {
    let (mut a, mut b) = (map(1), map(2));
    put(&mut a, 10, "k", "hidden");
    delete(&mut b, 1 << 40, "k");
    sync_from(&mut a, &b);
    assert!(a.has_hidden_values() && a.bytes() > a.dead_bytes());
    a.supersede_hiders();
    assert_eq!((get(&a, "k"), a.bytes()), (None, a.dead_bytes()));
}

#[test]
fn future_tombstones_are_collected_under_pressure() {
    let mut a = map(1);
    put(&mut a, 1 << 40, "k", "v");
    delete(&mut a, 1 << 41, "k");
    a.relieve(0, 0);
    assert_eq!(a.dead_bytes(), 0);
}

/// The hash covers only the frontiers, so it does not change when a peer forgets pruned origins.
#[test]
fn a_peers_higher_prune_stamp_triggers_a_request_even_during_a_transfer() {
    let (mut a, mut b) = (map(1), map(2));
    let mut writer = Map::new(origin(3, 2_000), "", 1000);
    put(&mut writer, 3_000, "k", "v");
    sync_from(&mut a, &writer);
    let mut sender = DeltaSender::default();
    let mut reply_to = |b: &Map| {
        let pull = DeltaReceiver::default().pull(b, a.own());
        sender.on_pull(&a, b.own(), &pull, core::iter::empty())
    };
    let first = reply_to(&b);
    assert!(first.serve.is_some() && first.ask.is_none());
    b.pruned_origins.raise(Generation::new(at(1_000)));
    assert!(reply_to(&b).ask.is_some());
}

#[test]
fn a_delta_beyond_the_limits_is_refused_and_changes_nothing() {
    let (mut a, mut b) = (map(1), map(2));
    put(&mut a, 1_000, "k", "v");
    a.pruned_origins.raise(Generation::new(at(1_000)));
    let mut sender = DeltaSender::default();
    let mut receiver = DeltaReceiver::default();
    let pull = receiver.pull(&b, a.own());
    let reply = sender.on_pull(&a, b.own(), &pull, core::iter::empty());
    let session = (b.own(), reply.serve.unwrap());
    let mut buffer = [0; 500];
    let (len, _) = sender.write_chunk(&a, session, true, &mut buffer).unwrap();
    let (head, pieces) = read_chunk(&buffer[..len]).unwrap();
    let own = b.own();
    for (limit, refused) in [
        (
            ApplyLimits {
                stamp: at(999),
                ..NO_LIMITS
            },
            ChunkOutcome::TooFarAhead(a.own(), at(1_000)),
        ),
        (
            ApplyLimits {
                bytes: 10,
                ..NO_LIMITS
            },
            ChunkOutcome::TooLarge,
        ),
    ] {
        let outcome = receiver.accept(&mut b, own, a.own(), &head, pieces.clone(), limit);
        assert_eq!(outcome, refused);
        assert_eq!((b.logs(), receiver.bytes()), (0, 0));
    }
}

#[test]
fn a_sender_stays_within_the_receivers_memory_budget() {
    let mut a = map(1);
    for id in 2..60 {
        let mut other = map(id);
        put(&mut other, id, "one", "");
        put(&mut other, id, &format!("{id}"), "");
        delete(&mut other, id, &format!("{id}"));
        sync_from(&mut a, &other);
    }
    for n in 0..100 {
        put(&mut a, 100 + n, &format!("k{n}"), "");
        delete(&mut a, 300 + n, &format!("k{n}"));
    }
    let mut buffer = Vec::new();
    let mut b = map(1000);
    while let Some(batch) = a.poll_push(1300, 1300, &mut buffer) {
        let (overhead, room) = (
            batch.overhead(),
            MemoryBudget::of(batch.writes.len()).left(),
        );
        assert!(overhead <= room, "{overhead} bytes beside it, of {room}");
        assert_eq!(b.apply_push(&batch), Pushed::Applied);
    }
    // `sync_from` panics if the receiver rejects a chunk.
    let mut c = map(1001);
    sync_from(&mut c, &a);
    assert_eq!(a.summary(), c.summary());
    collect(&mut a, 1_000);
    sync_from(&mut b, &a);
    assert_eq!(a.summary(), b.summary());
}

#[test]
fn a_chunk_over_its_memory_budget_is_rejected() {
    let (mut a, mut b) = (map(1), map(2));
    put(&mut a, 1, "k", "v");
    delete(&mut a, 2, "gone");
    let mut sender = DeltaSender::default();
    let mut receiver = DeltaReceiver::default();
    let pull = receiver.pull(&b, a.own());
    let reply = sender.on_pull(&a, b.own(), &pull, core::iter::empty());
    let session = (b.own(), reply.serve.unwrap());
    let mut buffer = [0; 500];
    let (len, _) = sender.write_chunk(&a, session, true, &mut buffer).unwrap();
    let (head, pieces) = read_chunk(&buffer[..len]).unwrap();
    // A log, a write, and a tombstone.
    for (room, expected) in [(112 + 80 + 80 + 47, 0), (112 + 80 + 80 + 48, 1)] {
        let limit = ApplyLimits { room, ..NO_LIMITS };
        let own = b.own();
        let outcome = receiver.accept(&mut b, own, a.own(), &head, pieces.clone(), limit);
        assert_eq!(outcome == ChunkOutcome::TooLarge, expected == 0);
        assert_eq!((b.logs(), receiver.bytes()), (expected, 0));
    }
}

#[test]
fn unbounded_write_fragments_are_rejected() {
    let mut b = map(2);
    let mut receiver = DeltaReceiver::default();
    let limit = ApplyLimits {
        bytes: 10_000,
        ..NO_LIMITS
    };
    let bytes = [0; 1000];
    let mut at = Cursor::default();
    let mut outcomes = Vec::new();
    for n in 0..20 {
        let upto = Cursor {
            offset: at.offset + 1000,
            ..at
        };
        let head = ChunkHead {
            session: 1,
            receiver: b.own(),
            after: at,
            upto,
            as_of: 1,
            prune_stamp: Generation::ZERO,
            end: ChunkEnd::More,
        };
        let part = DeltaPiece::Write {
            origin: origin(1, 1),
            total: 1 << 20,
            offset: n * 1000,
            bytes: &bytes,
        };
        let own = b.own();
        let pieces = core::iter::once(part);
        outcomes.push(receiver.accept(&mut b, own, origin(1, 1), &head, pieces, limit));
        assert!(receiver.bytes() <= 10_000);
        at = upto;
    }
    assert!(outcomes.contains(&ChunkOutcome::TooLarge));
}
