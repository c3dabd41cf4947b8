//! Anti-entropy exchanges: how often they run, and peers that misreport what they hold.

use conformance::forge::{self, Body, Known};
use conformance::testkit::{Cluster, Loopback, MILLI, MINUTE, SECOND, forger, stamp};

#[test]
fn a_peer_that_falsely_claims_to_be_up_to_date_does_not_disturb_replication() {
    // The forged SYNs carry the correct table hash, although their sender holds nothing. The real
    // nodes must still replicate among themselves.
    let mut cluster = Loopback::formed(3, |_| {});
    let hash = cluster.node(0).table_hash();
    for _ in 0..20 {
        cluster.forge(&forger().exchange(1, hash));
    }
    cluster.set(2, "late", "news");
    cluster.pass(5 * SECOND);
    assert!(cluster.is_converged());
}

#[test]
fn a_peer_that_claims_versions_that_do_not_exist_causes_bounded_traffic() {
    // It claims versions of a member log, of a map writer and of an unknown node.
    let mut cluster = Loopback::formed(3, |_| {});
    cluster.put(1, "key", "value");
    cluster.pass(2 * SECOND);
    let writer = Known::of(cluster.node(1), u64::MAX);
    let stranger = Known {
        origin: 77,
        generation: stamp(1),
        frontier: u64::MAX,
    };
    let summary = |known: Known| {
        let prefix = u32::try_from(known.origin >> 32).unwrap();
        let mut item = Body::default().byte(forge::item::SUMMARY);
        item.0.extend_from_slice(&prefix.to_le_bytes());
        item.0.extend_from_slice(&[7, 7]);
        item.varint(known.frontier)
    };
    let mut sent = 0;
    for round in 0..50 {
        let mut syn = forger().exchange(1, 7 + round);
        syn.0.extend(summary(writer).0);
        syn.0.extend(summary(stranger).0);
        let syn = syn
            .byte(forge::item::MAP_TOLD)
            .byte(forge::told::FRONTIER)
            .known(writer)
            .byte(forge::item::MAP_TOLD)
            .byte(forge::told::FRONTIER)
            .known(stranger);
        sent += cluster.forge(&syn).len();
    }
    assert!(sent > 0 && sent <= 50 * 16, "{sent} datagrams");
    let metrics = cluster.node(0).metrics();
    assert_eq!((metrics.dropped.malformed, metrics.members), (0, 3));
    cluster.pass(20 * SECOND);
    assert!(cluster.is_converged());
}

#[test]
fn many_deltas_of_one_origin_are_forwarded_as_one() {
    let mut cluster = Loopback::formed(4, |_| {});
    let mut pushed = |first: u64, count: u64| {
        let body = (first..first + count).fold(forger().push(), |body, version| {
            let log = Body::default().entry(version, 0, &version.to_be_bytes(), Some(&[7; 8]));
            let known = Known {
                origin: 99 << 32,
                generation: stamp(1),
                frontier: version,
            };
            body.delta(known, version - 1, version, 0, &log.0)
        });
        // Wait, because a push that closely follows another is delayed for batching.
        cluster.pass(1 * SECOND);
        let before = cluster.node(0).metrics().datagrams_out;
        cluster.forge_unproven(&body);
        cluster.node(0).metrics().datagrams_out - before
    };
    let one = pushed(1, 1);
    assert!(one > 0);
    assert_eq!(pushed(2, 20), one);
}

#[test]
#[ignore = "long"]
fn an_idle_node_starts_one_exchange_per_round() {
    let mut cluster = Cluster::of(20).seeds([0]).form();
    let begun = |cluster: &mut Cluster, intervals: u32| {
        let exchanges = |cluster: &Cluster| -> u64 {
            let numbers = cluster.numbers();
            numbers.map(|n| cluster.node(n).metrics().exchanges).sum()
        };
        let before = exchanges(cluster);
        cluster.pass(SECOND * intervals);
        exchanges(cluster) - before
    };
    cluster.pass(MINUTE);
    let idle = begun(&mut cluster, 10);
    // Jitter can move one round of each node out of the measurement.
    assert!((180..240).contains(&idle), "{idle} in 200 rounds");
    cluster.set(3, "key", "value");
    assert_two_full_rounds(&mut cluster);
    cluster.pass(10 * SECOND);
    cluster.put(3, "key", "value");
    assert_two_full_rounds(&mut cluster);
}

/// Asserts that every node begins three exchanges in each of its next two rounds.
///
/// Rounds are counted per node, because jitter varies how many of them fall into a fixed time.
fn assert_two_full_rounds(cluster: &mut Cluster) {
    let exchanges = |cluster: &Cluster| -> Vec<u64> {
        let numbers = cluster.numbers();
        numbers
            .map(|n| cluster.node(n).metrics().exchanges)
            .collect()
    };
    // The push of the update reaches everyone.
    cluster.pass(50 * MILLI);
    let mut before = exchanges(cluster);
    let mut full_rounds = vec![0; before.len()];
    // Two of the longest intervals.
    for _ in 0..22 {
        cluster.pass(100 * MILLI);
        let after = exchanges(cluster);
        for (rounds, (after, before)) in full_rounds.iter_mut().zip(after.iter().zip(&before)) {
            *rounds += u32::from(after - before >= 3);
        }
        before = after;
    }
    assert!(full_rounds.iter().all(|n| *n >= 2), "{full_rounds:?}");
}

/// Nodes in the middle of a ring segment that missed a push agree with all their neighbours.
#[test]
#[ignore = "long"]
fn an_idle_cluster_repairs_a_push_that_a_ring_segment_missed() {
    let mut cluster = Cluster::of(40).seeds([0]).form();
    cluster.pass(MINUTE);
    let (writer, ring) = (cluster.ring()[30], cluster.ring());
    // Long enough to lose the push, but too short for most nodes to lose a heartbeat.
    cluster.cut_off(ring[..12].iter().copied());
    cluster.set(writer, "key", "value");
    cluster.pass(40 * MILLI);
    cluster.heal();
    assert_eq!(cluster.attribute(ring[6], writer, "key"), None);
    cluster.until(3 * SECOND, Cluster::is_converged);
}

#[test]
#[ignore = "long"]
fn a_syn_that_replaces_a_heartbeat_counts_as_one() {
    let mut cluster = Cluster::of(20).seeds([0]).form();
    cluster.pass(MINUTE);
    let before = cluster.traffic();
    cluster.pass(MINUTE);
    // A neighbour that missed the heartbeat would send a ping, and would then contact three peers
    // per round because of the apparent loss.
    let sent = cluster.traffic().since(before).datagrams_out;
    assert!(sent.abs_diff(20 * 60 * 8) <= 24, "{sent}");
}

/// The first node of a cluster often has no seeds. After a restart it knows no members, and cannot
/// identify the senders of heartbeats.
#[test]
#[ignore = "long"]
fn a_node_that_restarts_without_seeds_is_found_before_it_is_marked_down() {
    for first in 0..8 {
        let mut cluster = Cluster::of(12).seeds([first]).form();
        let all: Vec<usize> = cluster.numbers().collect();
        // Each restart meets its neighbours at a different point of their peer rotation.
        for _ in 0..8 {
            let next = cluster.now() + 17 * SECOND;
            cluster.restart(first);
            cluster.until(2500 * MILLI, |cluster| cluster.is_whole(&all));
            cluster.at(next);
        }
        assert!(cluster.downs().is_empty(), "n{first}");
    }
}

#[test]
fn the_syns_that_waited_during_a_pause_do_not_each_draw_the_updates() {
    let mut cluster = Cluster::of(2).streams().form();
    cluster.pause(0);
    cluster.pass(20 * SECOND);
    cluster.set(1, "update", [b'v'; 900]);
    cluster.pass(MINUTE);
    let before = cluster.node(1).metrics().bytes_out;
    cluster.resume(0);
    cluster.pass(2 * SECOND);
    cluster.assert_converged();
    let sent = cluster.node(1).metrics().bytes_out - before;
    assert!(sent < 10 * 900, "{sent} bytes");
}
