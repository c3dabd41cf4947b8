//! Truncated contexts, and the GC watermarks that compensate for them.

use std::collections::BTreeSet;

use super::*;

/// The dots in the context of the only write of a key.
fn context(map: &Map, text: &str) -> Vec<(Origin, u64)> {
    let key_pos = map.writes.find(text.as_bytes()).unwrap();
    let mut writes = map.writes_of(map.writes.first(key_pos));
    let (_, write) = writes.next().unwrap();
    assert!(writes.next().is_none(), "one write");
    CausalContext(write.context).into_iter().collect()
}

#[test]
#[ignore = "long"]
fn a_key_that_hundreds_write_in_turn_stays_small() {
    let mut maps: Vec<Map> = (0..200).map(map).collect();
    for (time, at) in (1..400).zip((0..200).cycle()) {
        let next = (at + 1) % 200;
        put(&mut maps[at], time, "k", "v");
        assert!(context(&maps[at], "k").len() <= write::MAX_CONTEXT_DOTS);
        let [from, to] = maps.get_disjoint_mut([at, next]).unwrap();
        sync_from(to, from);
    }
    let mut fresh = maps.remove(199);
    let stale = maps.remove(7);
    assert_eq!(get(&fresh, "k").as_deref(), Some("v"));
    sync_from(&mut fresh, &stale);
    assert_eq!(fresh.writes(), 1, "nothing that was replaced comes back");
}

#[test]
fn a_truncated_context_resurrects_nothing() {
    // d writes, and a, b and c overwrite it in turn. c's context names neither d nor a.
    let mut maps: Vec<Map> = (0..5).map(map).collect();
    for map in &mut maps {
        map.limit_contexts(0);
    }
    let [a, b, c, d, target] = maps.get_disjoint_mut([0, 1, 2, 3, 4]).unwrap();
    put(d, 1, "k", "from d");
    sync_from(target, d);
    sync_from(a, d);
    put(a, 2, "k", "from a");
    sync_from(b, a);
    put(b, 3, "k", "from b");
    sync_from(c, b);
    put(c, 4, "k", "from c");
    assert_eq!(context(c, "k"), [(b.own(), 1)]);
    sync_from(target, c);
    assert_eq!(
        (target.writes(), get(target, "k").as_deref()),
        (1, Some("from c"))
    );
    assert_eq!(target.summary(), c.summary());
}

#[test]
fn dropping_writes_by_live_set_raises_the_watermark() {
    // As above, but the receiver knows a's write, and a fourth node knows only d's.
    let mut maps: Vec<Map> = (0..6).map(map).collect();
    for map in &mut maps {
        map.limit_contexts(0);
    }
    let [a, b, c, d, target, last] = maps.get_disjoint_mut([0, 1, 2, 3, 4, 5]).unwrap();
    put(d, 1, "k", "from d");
    sync_from(last, d);
    sync_from(a, d);
    put(a, 2, "k", "from a");
    sync_from(target, a);
    sync_from(b, a);
    put(b, 3, "k", "from b");
    sync_from(c, b);
    put(c, 4, "k", "from c");
    sync_from(target, c);
    sync_from(last, target);
    assert_eq!(
        (last.writes(), get(last, "k").as_deref()),
        (1, Some("from c"))
    );
}

#[test]
fn successive_writes_replace_more_siblings_than_one_datagram_can_list() {
    let mut maps: Vec<Map> = (0..100).map(map).collect();
    for (time, map) in (1..).zip(&mut maps) {
        put(map, time, "k", "at once");
    }
    let mut all = map(200);
    for map in &maps {
        sync_from(&mut all, map);
    }
    assert_eq!(all.writes(), 100);
    for time in 200..204 {
        put(&mut all, time, "k", "later");
        let text = key("k");
        let (siblings, size) = all.estimate_write(at(time + 1), &text, Some(b"later"));
        assert_eq!(siblings, 1, "the latest is read");
        assert!(size < 1200, "a write fits a datagram: {size}");
        assert_eq!(get(&all, "k").as_deref(), Some("later"));
    }
    assert_eq!(all.writes(), 1);
}

#[test]
fn a_delta_completes_during_overwrites() {
    let mut maps: Vec<Map> = (0..4).map(map).collect();
    for map in &mut maps {
        map.limit_contexts(0);
    }
    for n in 0..100 {
        put(&mut maps[0], n, &format!("k{n}"), &"v".repeat(50));
    }
    let [first, rest @ ..] = &mut maps[..] else {
        unreachable!()
    };
    for map in &mut *rest {
        sync_from(map, first);
    }
    let [source, other, target] = rest else {
        unreachable!()
    };
    // The receiver is disconnected while the others overwrite each other's writes.
    let mut time = 1000;
    let mut overwrite = |source: &mut Map, other: &mut Map, n: u64| {
        for by in [0, 1, 2] {
            time += 1;
            let (map, to) = match by {
                1 => (&mut *source, &mut *other),
                _ => (&mut *other, &mut *source),
            };
            put(map, time, &format!("k{}", n % 100), &"w".repeat(50));
            let mut buffer = Vec::new();
            while let Some(batch) = map.poll_push(1000, 1000, &mut buffer) {
                assert_eq!(to.apply_push(&batch), Pushed::Applied);
                buffer = Vec::new();
            }
        }
    };
    while source.poll_push(1000, 1000, &mut Vec::new()).is_some() {}
    for n in 0..50 {
        overwrite(source, other, n);
    }
    let (me, it) = (target.own(), source.own());
    let (mut sender, mut receiver) = (DeltaSender::default(), DeltaReceiver::default());
    let mut advertised = vec![VectorItem::Complete(None, None)];
    advertised.extend(target.frontiers_after(None));
    let pull = receiver.pull(target, it);
    let reply = sender.on_pull(source, me, &pull, advertised.into_iter());
    let session = (me, reply.serve.unwrap());
    let (mut buffer, mut live_sets) = ([0; 800], BTreeSet::new());
    // The source as of the latest chunk, which may come from a snapshot.
    let mut sent = source.clone();
    for n in 0.. {
        assert!(n < 100, "the delta ends");
        overwrite(source, other, n * 7);
        let (len, end) = sender
            .write_chunk(source, session, false, &mut buffer)
            .unwrap();
        let (head, pieces) = read_chunk(&buffer[..len]).unwrap();
        live_sets.insert(head.upto.live_set);
        if head.as_of == source.latest_position() {
            sent = source.clone();
        }
        receiver.accept(target, me, it, &head, pieces, NO_LIMITS);
        if end.is_complete() {
            break;
        }
    }
    assert_eq!(live_sets.len(), 1, "the live set is made once");
    assert_eq!(target.summary(), sent.summary());
    let held = |map: &Map| -> BTreeSet<(Origin, u64)> {
        map.held()
            .map(|(origin, write)| (origin, write.version))
            .collect()
    };
    assert_eq!(held(target), held(&sent));
    target.check();
}

#[test]
fn a_write_covers_the_eight_latest_tombstones_that_a_live_set_has_dropped() {
    let [mut collector, mut writer] = [20, 21].map(map);
    for id in [3, 9, 1, 4, 0, 2, 5, 6, 7, 8] {
        let mut deleter = map(id);
        delete(&mut deleter, 1000 + id, &format!("k{id}"));
        for map in [&mut collector, &mut writer] {
            sync_from(map, &deleter);
        }
    }
    delete(&mut collector, 2, "unseen");
    collect(&mut collector, 2000);
    sync_from(&mut writer, &collector);
    assert_eq!(writer.writes(), 0);
    put(&mut writer, 10, "k9", "new");
    let covered = BTreeSet::from_iter(context(&writer, "k9"));
    assert_eq!(covered, (2..10).map(|id| (origin(id, 1), 1)).collect());
    put(&mut writer, 1010, "later", "new");
    assert_eq!(context(&writer, "later"), []);
}

/// A replica that has written the key `k` with a forged context.
fn forger(peer: &Map, dots: &[(Origin, u64)]) -> Map {
    let mut forger = map(2);
    sync_from(&mut forger, peer);
    forger.append(
        at(2),
        (b"k", forger.writes.find(b"k")),
        Put::value(b"forged", Policy::LastWriteWins),
        Replaces::Own,
        &dots.iter().copied().collect(),
        None,
    );
    forger
}

#[test]
fn a_context_beyond_the_own_log_does_not_replace_later_writes() {
    for covered in [2, 3, u64::MAX] {
        let mut a = map(1);
        put(&mut a, 1, "other", "kept");
        let mut forger = forger(&a, &[(a.own(), covered)]);
        sync_from(&mut a, &forger);

        put(&mut a, 3, "k", "later");
        assert_eq!(get(&a, "k").as_deref(), Some("later"), "{covered}");
        sync_both(&mut forger, &mut a);
        assert_eq!(get(&forger, "k").as_deref(), Some("later"), "{covered}");
        assert_eq!(get(&forger, "other").as_deref(), Some("kept"), "{covered}");
    }
}

#[test]
fn a_context_that_names_future_logs_does_not_replace_their_writes() {
    for log_state in [OwnLog::Sound, OwnLog::Pruned, OwnLog::Contested] {
        let mut a = map(1);
        let mut forger = {
            let future = core::iter::successors(Some(at(20)), |stamp| Some(stamp.next()));
            let dots = future.take(3).map(|stamp| {
                let generation = Generation::new(stamp);
                (
                    Origin {
                        generation,
                        ..a.own()
                    },
                    u64::MAX,
                )
            });
            forger(&a, &dots.collect::<Vec<_>>())
        };
        put(&mut a, 3, "k", "concurrent");
        put(&mut a, 4, "other", "kept");
        sync_from(&mut a, &forger);

        a.reopen(Generation::new(at(20)), log_state);
        finish_work(&mut a);
        assert_eq!(get(&a, "k").as_deref(), Some("concurrent"), "{log_state:?}");
        put(&mut a, 21, "k", "later");
        assert_eq!(get(&a, "k").as_deref(), Some("later"), "{log_state:?}");
        assert!(
            a.logs_of(a.own().id).count() <= 3,
            "one further log at most"
        );
        sync_both(&mut forger, &mut a);
        assert_eq!(get(&forger, "k").as_deref(), Some("later"), "{log_state:?}");
        assert_eq!(get(&forger, "other").as_deref(), Some("kept"));
    }
}

#[test]
fn a_context_beyond_the_own_log_does_not_split_an_atomic_batch() {
    for covered in [2, u64::MAX] {
        let mut a = map(1);
        let forger = forger(&a, &[(a.own(), covered)]);
        sync_from(&mut a, &forger);

        let put = Put::value(b"batch", Policy::LastWriteWins);
        a.put_all(at(3), &[(&key("first"), put), (&key("k"), put)]);
        let writers = [b"first".as_slice(), b"k"].map(|key| a.get(key).unwrap().writer);
        assert_eq!(writers, [a.own(); 2], "{covered}");
    }
}

#[test]
fn a_new_log_avoids_a_generation_that_has_a_forged_frontier() {
    for is_forced_by_context in [false, true] {
        let mut a = map(1);
        let mut forger = forger(&a, &[(a.own(), u64::MAX)]);
        let log = forger.open(origin(1, 20)).unwrap();
        forger.raise(log, u64::MAX);
        sync_from(&mut a, &forger);

        a.tick(UnixTime::from_millis(20));
        if !is_forced_by_context {
            a.reopen(Generation::new(at(20)), OwnLog::Sound);
        }
        put(&mut a, 21, "k", "later");
        sync_both(&mut forger, &mut a);
        assert_eq!(get(&forger, "k").as_deref(), Some("later"));
    }
}
