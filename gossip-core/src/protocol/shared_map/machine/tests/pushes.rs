//! Batches on their way down a push tree.

use super::*;
use crate::protocol::dissemination::trees::served;

#[test]
fn local_writes_are_pushed_applied_and_reported() {
    let (mut a, mut b) = pair(|_| ());
    a.put("k", "v");
    assert!(a.context.effects.timers.next().is_some(), "a flush is due");
    a.flush();
    deliver(&mut a, &mut b);
    assert_eq!(b.get("k").unwrap(), b"v");
    let events = b.events();
    let [Event::MapChanged { key, writer, .. }] = &events[..] else {
        panic!("{events:?}");
    };
    assert_eq!((key.as_str(), *writer), ("k", OWN));
}

/// Writes a value. Returns a push that delegates the batch for the whole cluster.
fn put_and_push(side: &mut Side, key: &str) -> Vec<u8> {
    side.put(key, "value");
    side.flush();
    let messages = side.messages();
    let [MapOutgoing::Push { batches, .. }, ..] = &messages[..] else {
        panic!("{messages:?}");
    };
    let mut body = vec![0; 500];
    let (tree, segment) = (0, Segment::ALL);
    let head = Message::Push(PushHead { tree, segment });
    let mut encoder = Encoder::new(Space::all(&mut body), side.context.env.sender(), head).unwrap();
    assert!(encoder.item(&Item::MapRun(batches[0].batch())));
    let len = encoder.len();
    body.truncate(len);
    body
}

/// The number of batches in each push.
fn pushed(side: &mut Side) -> Vec<usize> {
    let messages = side.messages();
    let batches = messages.iter().map(|message| match message {
        MapOutgoing::Push { batches, .. } => batches.len(),
        other => panic!("{other:?}"),
    });
    batches.collect()
}

#[test]
fn an_early_batch_is_forwarded_once() {
    let (mut a, mut b) = pair(|_| ());
    b.context.learn(3);
    put_and_push(&mut a, "first");
    let second = put_and_push(&mut a, "second");
    b.take(a.peer(), &second);
    assert_eq!(b.get("second"), None, "it cannot be applied");
    assert_eq!(pushed(&mut b), [1, 1]);
    b.take(a.peer(), &second);
    assert!(b.messages().is_empty());
}

#[test]
fn the_latest_batches_are_advertised_when_idle() {
    let (mut a, mut b) = pair(|_| ());
    b.map.map.set_basis();
    a.put("first", "1");
    a.put("second", "2");
    a.flush();
    assert!(!a.messages().is_empty(), "and they are lost");
    a.wait(50);
    a.map
        .on_advertise_due(&a.context.env, &a.context.members, &mut a.context.effects);
    deliver(&mut a, &mut b);
    b.wait(70);
    b.map
        .on_repair_due(&b.context.env, &b.context.members, &mut b.context.effects);
    deliver(&mut a, &mut b);
    assert_eq!(b.get("second").unwrap(), b"2");
    a.map
        .on_advertise_due(&a.context.env, &a.context.members, &mut a.context.effects);
    assert!(a.messages().is_empty(), "once");
}

#[test]
fn a_push_advertises_preceding_batches() {
    let (mut a, mut b) = pair(|_| ());
    let push = put_and_push(&mut b, "before");
    a.take(b.peer(), &push);
    a.messages();
    a.put("after", "value");
    a.flush();
    let [(_, body)] = &a.datagrams()[..] else {
        panic!("one push")
    };
    let advertised = Datagram::decode(body)
        .unwrap()
        .items
        .filter_map(|item| match item {
            Item::MapTold(VectorItem::Frontier(origin, upto)) => Some((origin, upto)),
            _ => None,
        });
    assert_eq!(advertised.collect::<Vec<_>>(), [(b.peer().origin, 1)]);
}

#[test]
fn simultaneous_batches_share_datagrams() {
    let (mut a, mut b) = pair(|_| ());
    b.context.learn(3);
    for (key, is_forwarded) in [("1", true), ("2", false), ("3", false)] {
        let push = put_and_push(&mut a, key);
        b.take(a.peer(), &push);
        let expected: &[usize] = if is_forwarded { &[1, 1] } else { &[] };
        assert_eq!(pushed(&mut b), expected, "the first is rare");
    }
    b.flush();
    assert_eq!(pushed(&mut b), [2, 2]);
    assert_eq!(b.datagrams().len(), 0);
}

#[test]
fn a_repaired_batch_is_forwarded_while_fresh() {
    for is_new in [true, false] {
        let (mut a, mut b) = pair(|config| config.push_fanout = 2);
        b.map.map.set_basis();
        for other in 3..40 {
            b.context.learn(other);
        }
        let wait_until_b_serves = |a: &mut Side, b: &mut Side| {
            while served(&b.context.env, &b.context.members, 0).is_none() {
                a.wait(INTERVAL_MS);
                b.wait(INTERVAL_MS);
            }
        };
        wait_until_b_serves(&mut a, &mut b);
        a.put("k", "v");
        a.flush();
        a.messages();
        if !is_new {
            b.wait(2 * INTERVAL_MS);
            wait_until_b_serves(&mut a, &mut b);
        }
        let mut body = [0; 500];
        let mut encoder = Encoder::new(
            Space::all(&mut body),
            a.context.env.sender(),
            Message::MapRuns,
        )
        .unwrap();
        let (origin, upto) = a.map.repair.batches.latest().next().unwrap();
        let batch = a.map.repair.batches.get(origin, upto).unwrap();
        assert!(encoder.item(&Item::MapRun(batch)));
        let len = encoder.len();
        b.take(a.peer(), &body[..len]);
        assert_eq!(b.get("k").unwrap(), b"v");
        assert_eq!(b.messages().is_empty(), !is_new);
        b.take(a.peer(), &body[..len]);
        assert!(b.messages().is_empty(), "once");
    }
}

#[test]
fn loss_on_the_first_tree_enables_all_trees() {
    let (mut a, mut b) = pair(|_| ());
    b.map.map.set_basis();
    let trees = |side: &mut Side, key: &str| {
        side.put(key, "value");
        side.flush();
        let messages = side.messages();
        let trees = messages.iter().map(|message| match message {
            MapOutgoing::Push { tree, .. } => *tree,
            other => panic!("{other:?}"),
        });
        trees.collect::<Vec<u8>>()
    };
    assert_eq!(trees(&mut b, "1"), [0]);
    a.put("lost", "value");
    a.flush();
    a.messages();
    a.wait(50);
    a.map
        .on_advertise_due(&a.context.env, &a.context.members, &mut a.context.effects);
    deliver(&mut a, &mut b);
    b.wait(70);
    b.map
        .on_repair_due(&b.context.env, &b.context.members, &mut b.context.effects);
    deliver(&mut a, &mut b);
    assert!(b.get("lost").is_some());
    b.maintain(None);
    assert_eq!(trees(&mut b, "2"), [0], "it may yet come");
    b.maintain(None);
    for key in ["3", "4", "5", "6"] {
        let mut trees = trees(&mut b, key);
        trees.sort_unstable();
        assert_eq!(trees, [0, 1], "{key}");
        b.maintain(None);
    }
    assert_eq!(trees(&mut b, "7"), [0]);
}

#[test]
fn a_repair_response_in_progress_defers_new_requests() {
    let (mut a, mut b) = pair(|_| ());
    b.map.map.set_basis();
    for n in 0..40 {
        a.put(&n.to_string(), &"v".repeat(300));
        a.wait(1);
        a.flush();
    }
    a.messages();
    a.wait(50);
    a.map
        .on_advertise_due(&a.context.env, &a.context.members, &mut a.context.effects);
    deliver(&mut a, &mut b);
    b.wait(15);
    b.map
        .on_repair_due(&b.context.env, &b.context.members, &mut b.context.effects);
    for (_, want) in b.datagrams() {
        a.take(b.peer(), &want);
    }
    // The RTT estimate is 20 ms, and the link takes 30 ms per datagram.
    let answer = a.datagrams();
    assert!(answer.len() > 10);
    for (_, batches) in &answer[..8] {
        b.wait(30);
        b.take(a.peer(), batches);
        b.map
            .on_repair_due(&b.context.env, &b.context.members, &mut b.context.effects);
        assert_eq!(b.context.effects.metrics.map_repairs_asked, 1);
        b.messages();
    }
    b.wait(200);
    b.map
        .on_repair_due(&b.context.env, &b.context.members, &mut b.context.effects);
    assert_eq!(
        b.context.effects.metrics.map_repairs_asked, 2,
        "the rest is lost"
    );
}

/// A node with `writes` writes, a node that has requested a delta from it, and the delta's chunks.
fn delta_in_flight(writes: u32) -> (Side, Side, Vec<(SocketAddr, Vec<u8>)>) {
    let (mut a, mut b) = pair(|_| ());
    for n in 0..writes {
        a.put(&n.to_string(), &"v".repeat(300));
    }
    for _ in 0..10 {
        // Age out the recent batches, so that the response is a delta.
        a.maintain(None);
    }
    a.messages();
    b.receive_summary(&a, ModeTag::PushPull);
    for (_, ask) in b.datagrams() {
        a.take(b.peer(), &ask);
    }
    let chunks = a.datagrams();
    (a, b, chunks)
}

#[test]
fn a_delta_completes_if_its_first_chunk_arrives_last() {
    let (a, mut b, chunks) = delta_in_flight(10);
    assert!(chunks.len() > 3);
    for (_, chunk) in chunks[1..].iter().chain(&chunks[..1]) {
        assert!(b.get("9").is_none());
        b.take(a.peer(), chunk);
    }
    assert!(b.get("9").is_some());
    assert_eq!(b.messages().len(), 0, "nothing is missing");
}

#[test]
fn a_delta_with_a_gap_is_requested_again_when_chunks_stop() {
    let (a, mut b, chunks) = delta_in_flight(60);
    assert!(chunks.len() >= 16);
    let asks = |b: &mut Side| {
        b.map
            .on_gap_due(&b.context.env, &b.context.members, &mut b.context.effects);
        b.messages().len()
    };
    // Each chunk takes 50 ms on the link, and the third is lost.
    for (n, (_, chunk)) in chunks[..10].iter().enumerate() {
        b.wait(50);
        if n != 2 {
            b.take(a.peer(), chunk);
        }
        assert_eq!(asks(&mut b), 0, "the others may come, too");
    }
    b.wait(100);
    assert_eq!(asks(&mut b), 0, "it may only be late");
    b.wait(150);
    assert_eq!(asks(&mut b), 1);
}
