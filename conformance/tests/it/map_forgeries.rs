//! Forged messages about the shared map.

use conformance::forge::{self, Body, Known};
use conformance::testkit::{FORGER, Loopback, MILLI, SECOND, forger, key, stamp};
use gossip_core::{Dissemination, Node};

use super::draws::each_draw;

#[test]
#[ignore = "long"]
fn a_map_writer_recovers_from_a_forged_version_beyond_its_log() {
    // The draws decide whether a check or a delta reports the forgery, and whether a peer has
    // confirmed the write by then.
    each_draw(12, recover_from_a_forged_version).for_each(drop);
}

fn recover_from_a_forged_version() {
    let mut cluster = Loopback::formed(3, |_| {});
    let receiver = Known::of(cluster.node(0), 0);
    let forged = Known::of(cluster.node(1), u64::MAX);
    cluster.forge(&forger().map_delta(receiver).frontier(forged));
    assert_eq!(
        cluster.node(0).map().logs(),
        1,
        "the forged frontier is accepted"
    );
    cluster.put(1, "key", "value");
    cluster.pass(30 * SECOND);
    for node in cluster.nodes() {
        assert_eq!(node.get(&key("key")).unwrap().value, b"value");
    }
    assert_eq!(cluster.node(1).metrics().outlived, 1);
    assert_eq!(cluster.node(2).metrics().outlived, 0);
}

/// For each node, whether it has a value for the key.
fn readers(cluster: &Loopback, text: &str) -> Vec<bool> {
    let reads = |node: &Node| node.get(&key(text)).is_some();
    cluster.nodes().map(reads).collect()
}

#[test]
fn a_map_writer_recovers_from_a_forged_pruning_of_its_log() {
    // The forgery goes to the writer itself. The second one claims that none of its writes is
    // current.
    let writer = 0;
    for forgery in [Body::gone, Body::listed] {
        let mut cluster = Loopback::formed(3, |_| {});
        cluster.put(writer, "a", "value");
        cluster.put(2, "b", "value");
        cluster.pass(5 * SECOND);
        let receiver = Known::of(cluster.node(0), 0);
        let forged = Known::of(cluster.node(writer), u64::MAX);
        cluster.forge(&forgery(forger().map_delta(receiver), forged));
        cluster.pass(120 * SECOND);
        assert_eq!(readers(&cluster, "a"), [true; 3], "the value is rewritten");
        for key in ["c", "d"] {
            cluster.put(writer, key, "value");
            cluster.pass(5 * SECOND);
            assert_eq!(readers(&cluster, key), [true; 3]);
        }
        assert_eq!(readers(&cluster, "b"), [true; 3]);
        assert!(cluster.node(writer).metrics().outlived > 0);
    }
}

/// The forgery goes to another node, at various times, and has to propagate to the writer.
#[test]
#[ignore = "long"]
fn a_map_writer_recovers_from_a_forged_pruning_sent_to_another_node() {
    for delay in 0..27 {
        let mut cluster = Loopback::formed(3, |_| {});
        cluster.pass(delay * 37 * MILLI);
        cluster.put(1, "a", "value");
        cluster.put(2, "b", "value");
        cluster.pass(5 * SECOND);
        let receiver = Known::of(cluster.node(0), 0);
        let forged = Known::of(cluster.node(1), u64::MAX);
        cluster.forge(&forger().map_delta(receiver).gone(forged));
        cluster.pass(120 * SECOND);
        assert_eq!(readers(&cluster, "a"), [true; 3], "forged after {delay}");
    }
}

/// A writer that has departed cannot rewrite its values, as the threat model states.
#[test]
fn one_forged_datagram_erases_the_values_of_a_departed_writer() {
    let mut cluster = Loopback::formed(3, |_| {});
    cluster.put(2, "a", "value");
    cluster.put(1, "b", "value");
    cluster.pass(5 * SECOND);
    let receiver = Known::of(cluster.node(0), 0);
    let departed = Known::of(cluster.node(2), u64::MAX);
    cluster.stop(2);
    cluster.pass(20 * SECOND);
    assert_eq!(readers(&cluster, "a"), [true; 2]);
    let forgery = forger().map_delta(receiver).gone(departed);
    let length = forgery.0.len() + forge::HEADER + forge::TRAILER;
    assert!(length <= 130, "{length}");
    cluster.forge(&forgery);
    cluster.pass(60 * SECOND);
    // The other node loses them only if it happens to request a delta from this one.
    assert!(!readers(&cluster, "a")[0]);
    assert_eq!(readers(&cluster, "b"), [true; 2]);
}

#[test]
fn forged_future_prune_records_stay_bounded_and_block_no_writer() {
    let mut cluster = Loopback::formed(3, |config| config.max_tombstones = 64);
    cluster.put(1, "a", "value");
    cluster.pass(5 * SECOND);
    let receiver = Known::of(cluster.node(0), 0);
    let mut id = 0_u64;
    for generation in [u64::MAX, stamp(59_000), stamp(59_000)] {
        for _ in 0..20 {
            let mut body = forger().map_delta(receiver);
            for _ in 0..15 {
                id = id.wrapping_add(0x9e37_79b9_7f4a_7c15);
                body = body.gone(Known {
                    origin: id,
                    generation,
                    frontier: 1,
                });
            }
            cluster.forge(&body);
        }
        cluster.pass(5 * SECOND);
        let pruned = cluster.node(0).map().pruned_origins().count();
        assert!(pruned <= 72, "{pruned} pruned origins");
    }
    cluster.pass(60 * SECOND);
    let prune_stamp = cluster.node(0).map().summary().prune_stamp;
    assert!(prune_stamp.stamp().to_bits() <= stamp(59_000));
    // New logs start after the prune stamp, so their writes are accepted.
    for n in [2, 0] {
        let key = format!("of {n}");
        cluster.put(n, &key, "value");
        cluster.pass(60 * SECOND);
        assert_eq!(readers(&cluster, &key), [true; 3], "{key}");
    }
}

#[test]
fn a_map_request_with_the_maximum_cursor_is_answered() {
    let mut cluster = Loopback::formed(1, |_| {});
    cluster.put(0, "a", "value");
    let here = Body::default().entry(1, 0, &[0], Some(&[127, 0, 0, 1, 0, 91]));
    let member = Known {
        origin: FORGER,
        generation: stamp(1),
        frontier: 1,
    };
    cluster.forge(&forger().exchange(2, 7).delta(member, 0, 1, 0, &here.0));
    for applied in [0, 1, u64::MAX - 1, u64::MAX] {
        let pull = forger()
            .byte(forge::message::MAP_PULL)
            .varint(0)
            .fixed(0)
            .fixed(applied);
        let mut pull = pull.byte(0).byte(0).byte(0).byte(0);
        pull = pull.fixed(0).fixed(0).fixed(0).byte(1);
        let sent = cluster.forge(&pull.byte(forge::told::COMPLETE).byte(0).byte(0));
        assert!(!sent.is_empty(), "{applied}");
    }
}

#[test]
fn a_map_transfer_that_never_progresses_does_not_block_other_senders() {
    let mut cluster = Loopback::formed(2, |config| {
        config.dissemination = Dissemination::Periodic;
    });
    for n in 0..100 {
        cluster.put(1, &format!("key/{n}"), "value");
    }
    let receiver = Known::of(cluster.node(0), 0);
    let chunk = |session: u8| {
        let body = forger()
            .byte(forge::message::MAP_CHUNK)
            .byte(session)
            .byte(0)
            .byte(0)
            .byte(0);
        let body = body.fixed(receiver.origin).fixed(receiver.generation);
        let mut body = body.fixed(0).fixed(0).fixed(0).fixed(0);
        body.0.extend_from_slice(&[0; 8]);
        body.varint(1).fixed(0).byte(0)
    };
    for _ in 0..100 {
        cluster.forge(&chunk(9));
        cluster.pass(400 * MILLI);
    }
    let keys = cluster.node(0).map().keys();
    assert_eq!(keys, 100);
}

#[test]
fn a_map_delta_from_an_unvalidated_address_is_ignored() {
    let mut cluster = Loopback::formed(3, |_| {});
    let receiver = Known::of(cluster.node(0), 0);
    let log = Known::of(cluster.node(1), 9);
    cluster.forge_unproven(&forger().map_delta(receiver).frontier(log));
    assert_eq!(cluster.node(0).map().logs(), 0);
    cluster.forge(&forger().map_delta(receiver).frontier(log));
    assert_eq!(cluster.node(0).map().logs(), 1);
}

/// A delta omits what its receiver already had of a log, and the receiver has since abandoned that
/// log.
#[test]
fn a_delta_that_contested_the_local_log_is_not_applied_twice() {
    let mut cluster = Loopback::formed(3, |_| {});
    let contested = cluster.node(0).map().own();
    let receiver = Known::of(cluster.node(0), 0);
    let delta = forger()
        .map_delta(receiver)
        .frontier(Known::of(cluster.node(0), 8));
    cluster.forge(&delta);
    assert_eq!(cluster.node(0).metrics().outlived, 1);
    cluster.forge(&delta);
    assert_eq!(cluster.node(0).map().frontier(contested), 0);
}
