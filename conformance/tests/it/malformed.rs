//! Corrupted and invalid datagrams are either dropped as malformed or handled harmlessly.

use std::collections::BTreeSet;

use conformance::forge::{self, Body, Known, item, message};
use conformance::invariant::View;
use conformance::testkit::{FORGER, Loopback, SECOND, address, forger, stamp};
use gossip_core::{
    Command, Dissection, Dissemination, Event, Key, MessageId, Node, QueryId, Status, Targets,
    Value,
};

/// Returns a cluster with a shared map, and one real datagram of each kind and length. Some come
/// from a second cluster without pushes, which adds map requests and deltas. Lengths are bucketed
/// by dividing by `grain`.
fn sample_datagrams(number: usize, grain: usize) -> (Loopback, Vec<Vec<u8>>) {
    let written = |dissemination| {
        let mut cluster = Loopback::formed(number, |config| config.dissemination = dissemination);
        for n in 0..number {
            cluster.put(n, &format!("key/{n}"), "value");
        }
        // A node that has just sent a request resends it twice in reply to pings, and only then
        // sends a pong.
        for _ in 0..3 {
            cluster.forge(&forger().ping(7));
        }
        cluster.pass(10 * SECOND);
        let (to, topic) = (cluster.node(1).id(), Key::new("t").unwrap());
        cluster.command(
            0,
            Command::send_acked(MessageId(1), to, topic, Value::default(), SECOND),
        );
        // Nothing answers these, so the large one is also polled.
        let one = Targets::Members(vec![to]);
        for (id, targets, size) in [(1, one.clone(), 10), (2, one, 1500), (3, Targets::All, 10)] {
            let query = Command::Query {
                id: QueryId(id),
                targets,
                name: Key::new("t").unwrap(),
                payload: Value::new(vec![7; size]).unwrap(),
                timeout: SECOND,
            };
            cluster.command(0, query);
        }
        cluster.put(0, "large", "v".repeat(1500));
        cluster.pass(3 * SECOND);
        cluster
    };
    let quiet = written(Dissemination::Periodic);
    let mut cluster = written(Dissemination::Eager);
    let heard = core::mem::take(&mut cluster.heard);
    let heard = [heard, quiet.heard].concat();
    let mut kinds: Vec<Vec<u8>> = heard.into_iter().map(|heard| heard.bytes).collect();
    let kind = |bytes: &Vec<u8>| (forge::kind(bytes).unwrap(), bytes.len() / grain);
    kinds.sort_by_key(kind);
    kinds.dedup_by_key(|bytes| kind(bytes));
    let mut seen: BTreeSet<u8> = kinds.iter().map(|bytes| kind(bytes).0).collect();
    // A name claim is absent, because there is no duplicate name. Without loss, a repair is
    // requested only after reordering and is never answered, so ignore that kind.
    seen.remove(&message::MAP_WANT);
    let expected = [
        message::HEARTBEAT,
        message::PING,
        message::PONG,
        message::EXCHANGE,
        message::PUSH,
        message::MAP_PULL,
        message::MAP_CHUNK,
        message::DIRECT,
        message::FLOW,
        message::FLOW_ACK,
        message::REQUEST,
        message::QUERY_PROGRESS,
        message::REQUEST_PART,
        message::GROUP_REQUEST,
    ];
    assert_eq!(seen, BTreeSet::from(expected));
    (cluster, kinds)
}

#[test]
#[ignore = "long"]
fn every_bit_flip_and_every_truncation_of_real_datagrams_is_refused() {
    let (mut cluster, kinds) = sample_datagrams(4, 1);
    assert!(kinds.len() > 10, "{} kinds", kinds.len());
    let before = View::of(cluster.node(0));
    let dropped = cluster.node(0).metrics().dropped.total();
    let mut given = 0;
    for datagram in kinds {
        for bit in 0..datagram.len() * 8 {
            let mut flipped = datagram.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            cluster.deliver(0, address(1), &flipped);
            given += 1;
        }
        for len in 0..datagram.len() {
            cluster.deliver(0, address(1), &datagram[..len]);
            given += 1;
        }
    }
    let refused = cluster.node(0).metrics().dropped.total() - dropped;
    assert_eq!(refused, given, "each datagram is counted");
    assert_eq!(View::of(cluster.node(0)), before, "the view is unchanged");
    assert!(cluster.settle().is_empty());
}

#[test]
#[ignore = "long"]
fn the_cluster_survives_every_bit_flip_with_a_valid_checksum() {
    // With a valid checksum, each flip is a forgery. No node may panic, and the real nodes must
    // converge again.
    let (mut cluster, kinds) = sample_datagrams(3, 32);
    for datagram in kinds {
        for bit in 0..forge::body(&datagram).len() * 8 {
            let mut body = forge::body(&datagram).to_vec();
            body[bit / 8] ^= 1 << (bit % 8);
            cluster.forge(&Body(body));
        }
        cluster.pass(1 * SECOND);
    }
    cluster.pass(120 * SECOND);
    let own: Vec<_> = cluster.nodes().map(Node::id).collect();
    for node in cluster.nodes() {
        for id in &own {
            let status = node.member(*id).map(|member| member.status());
            assert_eq!(status, Some(Status::Up), "{id} at {}", node.id());
        }
    }
    let hash = cluster.node(0).table_hash();
    assert!(cluster.nodes().all(|node| node.table_hash() == hash));
}

#[test]
#[ignore = "long"]
fn a_non_canonical_varint_is_malformed() {
    // Every message must have exactly one encoding.
    let (mut cluster, kinds) = sample_datagrams(3, 1);
    let (mut given, mut read) = (0, 0);
    for datagram in &kinds {
        let body = forge::body(datagram);
        for at in 0..body.len() {
            let mut longer = body.to_vec();
            longer[at] |= 0x80;
            longer.insert(at + 1, 0);
            let longer = Body(longer);
            let framed = cluster.framed(&longer);
            given += 1;
            // Some changes hit raw bytes instead of a varint, and produce a different valid
            // message.
            if let Ok(other) = Dissection::of(&framed) {
                assert_eq!(other.write(), framed, "byte {at} of {other}");
                read += 1;
            }
            cluster.forge(&longer);
        }
    }
    println!("{given} sent, {read} decoded");
    assert!(read < given / 2, "{read} of {given} decoded");
    cluster.pass(120 * SECOND);
    assert!(cluster.is_converged());
}

#[test]
fn forged_lengths_senders_and_regions_are_malformed_or_harmless() {
    let mut cluster = Loopback::formed(3, |_| {});
    let malformed = cluster.node(0).metrics().dropped.malformed;
    let known = Known {
        origin: FORGER,
        generation: stamp(2),
        frontier: 9,
    };
    let bad = [
        // A length that exceeds the datagram.
        forger()
            .exchange(2, 7)
            .byte(item::DELTA)
            .fixed(1)
            .fixed(1)
            .varint(0)
            .varint(1)
            .varint(1)
            .varint(0)
            .varint(u64::MAX),
        // An inverted version range, a range above the frontier, and a GC watermark above it.
        forger().exchange(2, 7).delta(known, 5, 4, 0, &[]),
        forger().exchange(2, 7).delta(known, 0, 10, 0, &[]),
        forger().exchange(2, 7).delta(known, 0, 9, 10, &[]),
        // Regions of more than 64 bits, or with bits below their prefix.
        forger().exchange(2, 7).complete(0, 65),
        forger().exchange(2, 7).complete(1, 1),
        // A heartbeat with trailing bytes.
        forger().heartbeat(1).byte(0),
        // A query refusal and a `Busy` with trailing bytes, and an unknown direct message step.
        forger().byte(message::QUERY_REFUSAL).fixed(1),
        forger()
            .byte(message::DIRECT)
            .byte(5)
            .fixed(1)
            .varint(1)
            .byte(0),
        forger().byte(message::DIRECT).byte(6).fixed(1),
        // Entries with an empty key, out of order, and above the delta's range.
        forger()
            .exchange(2, 7)
            .delta(known, 0, 9, 0, &Body::default().entry(1, 0, b"", None).0),
        forger().exchange(2, 7).delta(
            known,
            0,
            9,
            0,
            &Body::default()
                .entry(2, 0, b"a", None)
                .entry(2, 0, b"b", None)
                .0,
        ),
        forger()
            .exchange(2, 7)
            .delta(known, 0, 8, 0, &Body::default().entry(9, 0, b"a", None).0),
    ];
    let number = u64::try_from(bad.len()).unwrap();
    for body in &bad {
        assert!(cluster.forge(body).is_empty(), "no answer to {body:?}");
    }
    assert_eq!(
        cluster.node(0).metrics().dropped.malformed - malformed,
        number
    );
    // Senders with the node's own id, and with extreme ids.
    let own = Known::of(cluster.node(0), 0);
    cluster.forge(&Body::from(own.origin, own.generation).exchange(1, 7));
    cluster.forge(&Body::from(0, 0).exchange(1, 7));
    cluster.forge(&Body::from(u64::MAX, u64::MAX).exchange(255, 7));
    cluster.pass(10 * SECOND);
    assert!(cluster.is_converged());
}

#[test]
fn requests_and_parts_beyond_their_limits_are_malformed() {
    const MAX: u32 = 1 << 20;
    let mut cluster = Loopback::formed(2, |_| {});
    let [to, member] = [0, 1].map(|number| Known::of(cluster.node(number), 0));
    let from = || Body::from(member.origin, member.generation);
    let request = |size, offset| from().flow(1).request_part([1; 6], to, size, offset, "t");
    let answer = |size, offset| from().flow(1).answer_part([1; 6], size, offset);
    let mut bad = vec![
        from().request([1; 6], to, 4, "t"),
        from().request([1; 6], to, 0, ""),
        from().request([1; 6], to, 0, "t").raw(&[7; 1025]),
        from().flow(1).request([1; 6], to, 0, "t"),
        from().query_progress([1; 6], 3),
        from().query_progress([1; 6], 1).byte(0),
        from().flow(1).query_progress([1; 6], 1),
        from().request_part([1; 6], to, MAX, 0, ""),
        from().request_part([1; 6], to, MAX, 0, &"t".repeat(65)),
        request(0, 0),
        answer(MAX, 0),
    ];
    for (size, offset) in [
        (0, 0),
        (MAX + 1, 0),
        (u32::MAX, 0),
        (MAX, MAX),
        (MAX, u32::MAX),
    ] {
        bad.extend([request(size, offset).byte(7), answer(size, offset).byte(7)]);
    }
    let good = [
        from().request([1; 6], to, 2, "t").raw(&[7; 1024]),
        from().request([1; 6], to, 3, "t"),
        from().query_progress([1; 6], 1),
        from().query_progress([1; 6], 2),
        request(MAX, MAX - 1).byte(7),
        answer(MAX, MAX - 1).byte(7),
    ];
    for (bodies, expected) in [(&bad[..], 1), (&good[..], 0)] {
        for body in bodies {
            let before = cluster.node(0).metrics().dropped.malformed;
            let datagram = cluster.framed(body);
            cluster.deliver(0, address(1), &datagram);
            let malformed = cluster.node(0).metrics().dropped.malformed - before;
            assert_eq!(malformed, expected, "{body:?}");
        }
    }
}

#[test]
fn parts_that_contradict_a_request_do_not_change_it() {
    let mut cluster = Loopback::formed(2, |_| {});
    let [to, member] = [0, 1].map(|number| Known::of(cluster.node(number), 0));
    let from = || Body::from(member.origin, member.generation);
    let part = |size, offset, topic, byte| {
        let head = from().request_part([1; 6], to, size, offset, topic);
        head.raw(&[byte; 1000])
    };
    let bodies = [
        part(2000, 0, "t", 1),
        part(3000, 1000, "t", 9),
        part(2000, 1000, "other", 9),
        from().request([1; 6], to, 0, "t"),
        part(2000, 1000, "t", 1),
        part(2000, 0, "t", 9),
        part(2000, 1000, "t", 9),
    ];
    cluster.events.clear();
    for body in &bodies {
        let datagram = cluster.framed(body);
        cluster.deliver(0, address(1), &datagram);
    }
    cluster.settle();
    let requests = cluster.events.iter().filter_map(|event| match event {
        Event::Query { name, payload, .. } => Some((name.as_str(), payload.as_bytes())),
        _ => None,
    });
    assert_eq!(requests.collect::<Vec<_>>(), [("t", &[1; 2000][..])]);
}

#[test]
fn an_unknown_item_is_skipped_and_the_rest_of_its_datagram_is_used() {
    let mut cluster = Loopback::formed(3, |_| {});
    let known = Known {
        origin: FORGER,
        generation: stamp(2),
        frontier: 1,
    };
    let log = Body::default().entry(1, 0, &[1], Some(b"newer"));
    let body = forger()
        .exchange(2, 7)
        .byte(item::UNKNOWN)
        .bytes(b"who knows");
    cluster.forge(&body.delta(known, 0, 1, 0, &log.0));
    let metrics = cluster.node(0).metrics();
    assert_eq!((metrics.items_skipped, metrics.dropped.total()), (1, 0));
    assert!(cluster.node(0).members().any(|m| m.id().as_u64() == FORGER));
}
