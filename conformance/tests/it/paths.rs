//! Paths with a low MTU: data still replicates, entries that cannot pass are reported, and retries
//! are bounded.

use std::time::Duration;

use conformance::sim::network::{Effect, Scope};
use conformance::testkit::{Cluster, RecordedEvent, SECOND, hosts};
use gossip_core::Event;

/// Node 0 is behind a tunnel that drops datagrams with more than `carries` bytes of payload.
fn behind_a_tunnel(nodes: usize, carries: u64) -> Cluster {
    let mut cluster = Cluster::of(nodes).start();
    cluster.disturb(Scope::Around(hosts([0])), Effect::Longer(carries));
    cluster
}

/// Writes 20 attributes and 11 map values on each node, which exceed one datagram.
fn write(cluster: &mut Cluster) {
    for by in cluster.numbers() {
        for n in 0..20 {
            cluster.set(by, &format!("a{n}"), [b'a'; 150]);
        }
        for n in 0..10 {
            cluster.put(by, &format!("{by}-{n}"), [b'v'; 700]);
        }
        cluster.put(by, &format!("{by}-large"), [b'v'; 1024]);
    }
}

fn all_is_read(cluster: &Cluster) -> bool {
    let mut pairs = cluster
        .numbers()
        .flat_map(|by| cluster.numbers().map(move |of| (by, of)));
    pairs.all(|(by, of)| {
        cluster.attribute(by, of, "a0").is_some()
            && cluster.attribute(by, of, "a19").is_some()
            && (0..10).all(|n| !cluster.read(by, &format!("{of}-{n}")).is_empty())
            && !cluster.read(by, &format!("{of}-large")).is_empty()
    })
}

fn narrowed(event: &Event) -> bool {
    matches!(event, Event::PathNarrowed { .. })
}

/// The bytes that a node sends per second, averaged over 30 s.
fn bytes_a_second(cluster: &mut Cluster) -> u64 {
    let before = cluster.traffic().bytes_out;
    cluster.pass(30 * SECOND);
    let nodes = u64::try_from(cluster.numbers().count()).unwrap();
    (cluster.traffic().bytes_out - before) / (30 * nodes)
}

#[test]
#[ignore = "long"]
fn everything_replicates_over_a_path_with_a_low_mtu() {
    for carries in [1300, 1210, 1000, 700, 520] {
        for nodes in [2, 5, 20] {
            let mut cluster = behind_a_tunnel(nodes, carries);
            cluster.pass(10 * SECOND);
            write(&mut cluster);
            let is_safe = carries >= 1200;
            let within = if is_safe { SECOND } else { 60 * SECOND };
            cluster.until(within, all_is_read);
            // Later writes of every node replicate too.
            for by in cluster.numbers() {
                cluster.set(by, "later", by.to_string());
                cluster.put(by, &by.to_string(), "later");
            }
            cluster.until(20 * SECOND, |cluster| {
                let mut pairs = cluster
                    .numbers()
                    .flat_map(|by| cluster.numbers().map(move |of| (by, of)));
                pairs.all(|(by, of)| {
                    cluster.attribute(by, of, "later").is_some()
                        && !cluster.read(by, &of.to_string()).is_empty()
                })
            });
            cluster.pass(30 * SECOND);
            let rate = bytes_a_second(&mut cluster);
            assert!(rate < 700, "{carries} bytes, {nodes} nodes: {rate} B/s");
            let is_reported = cluster.count_events(narrowed) > 0;
            assert_ne!(is_reported, is_safe, "{carries}, {nodes}");
        }
    }
}

/// An attribute is never fragmented, so one that exceeds the path MTU cannot arrive until the path
/// recovers. That is reported, and causes little traffic.
#[test]
#[ignore = "long"]
fn an_attribute_above_the_path_mtu_is_reported_and_arrives_after_recovery() {
    let mut cluster = behind_a_tunnel(12, 900);
    cluster.pass(10 * SECOND);
    cluster.set(3, "long", [b'a'; 1020]);
    let has = |cluster: &Cluster, by| cluster.attribute(by, 3, "long").is_some();
    cluster.until(5 * SECOND, |cluster| (1..12).all(|by| has(cluster, by)));
    cluster.until(60 * SECOND, |cluster| cluster.count_events(narrowed) > 0);
    let limits: Vec<usize> = cluster.events().iter().filter_map(longest).collect();
    assert!(limits.iter().all(|limit| *limit <= 900), "{limits:?}");
    cluster.pass(120 * SECOND);
    assert!(!has(&cluster, 0));
    let rate = bytes_a_second(&mut cluster);
    assert!(rate < 1000, "{rate} bytes a second");
    cluster.heal();
    cluster.until(100 * SECOND, |cluster| has(cluster, 0));
    let widened = |event: &Event| matches!(event, Event::PathWidened { .. });
    assert!(cluster.count_events(widened) > 0);
}

fn longest(emitted: &RecordedEvent) -> Option<usize> {
    match emitted.event {
        Event::PathNarrowed { longest, .. } => Some(longest),
        _ => None,
    }
}

#[test]
#[ignore = "long"]
fn packet_loss_is_not_mistaken_for_a_low_mtu() {
    for loss in [0.1, 0.3] {
        let mut cluster = Cluster::of(12).loss(loss).form();
        for round in 0..20 {
            for by in cluster.numbers() {
                cluster.set(by, &round.to_string(), [b'a'; 400]);
            }
            cluster.pass(10 * SECOND);
        }
        assert_eq!(cluster.count_events(narrowed), 0, "{loss}");
    }
}

/// The first reply to a new node echoes its token. That echo must not displace an entry that needs
/// a large datagram.
#[test]
fn a_newcomer_promptly_learns_an_attribute_larger_than_safe_datagram() {
    for nodes in [1, 5] {
        let options = Cluster::of(nodes).config(|config| config.safe_datagram = 512);
        let mut cluster = options.form();
        cluster.set(0, "large", [b'v'; 1024]);
        cluster.pass(20 * SECOND);
        let newcomer = cluster.add("newcomer");
        cluster.start(newcomer);
        cluster.until(SECOND / 10, |cluster| {
            cluster.attribute(newcomer, 0, "large").is_some()
        });
    }
}

/// Node 0 makes five writes a second, of these sizes in turn.
fn write_steadily(cluster: &mut Cluster, sizes: &[usize], seconds: usize) {
    for (n, size) in sizes.iter().cycle().take(5 * seconds).enumerate() {
        cluster.put(0, &format!("k{}", n % 50), vec![b'v'; *size]);
        cluster.pass(SECOND / 5);
    }
}

/// Lowers the MTU around a node while the writes continue. Returns the seconds until a later write
/// is on every node, or `None` after a minute.
fn narrow(cluster: &mut Cluster, around: usize, carries: u64, sizes: &[usize]) -> Option<usize> {
    cluster.disturb(Scope::Around(hosts([around])), Effect::Longer(carries));
    write_steadily(cluster, sizes, 1);
    let marker = format!("marker-{carries}");
    cluster.put(0, &marker, vec![b'm'; sizes[0]]);
    (2..=60).find(|_| {
        write_steadily(cluster, sizes, 1);
        (cluster.numbers()).all(|by| !cluster.read(by, &marker).is_empty())
    })
}

/// Loss makes the nodes measure their paths beforehand, and lengthens each search. The sizes are
/// those of pushes, of deltas, and of a mix in which most datagrams still arrive.
#[test]
#[ignore = "long"]
fn steady_writes_resume_within_a_minute_whenever_the_mtu_shrinks() {
    let mut stalled = Vec::new();
    for (nodes, around) in [(2, 0), (3, 1)] {
        for loss in [0.0, 0.1] {
            for sizes in [&[1000][..], &[3000], &[1000, 10, 10, 10, 10]] {
                let mut cluster = Cluster::of(nodes).loss(loss).form();
                write_steadily(&mut cluster, sizes, 35);
                let took = [1000, 520].map(|to| narrow(&mut cluster, around, to, sizes));
                if took.contains(&None) {
                    stalled.push((nodes, around, loss, sizes, took));
                }
                assert!(cluster.downs().is_empty());
            }
        }
    }
    assert_eq!(stalled, []);
}

/// Each time, the flow holds encoded chunks that no longer fit.
#[test]
#[ignore = "long"]
fn a_catch_up_resumes_within_a_minute_whenever_the_mtu_shrinks() {
    let mut cluster = Cluster::of(1).form();
    for n in 0..2000 {
        cluster.put(0, &format!("k{n}"), [b'v'; 1000]);
    }
    cluster.pass(10 * SECOND);
    let newcomer = cluster.add("newcomer");
    cluster.start(newcomer);
    let received = |cluster: &Cluster| cluster.node(newcomer).metrics().bytes_in;
    for carries in [1000, 700, 520] {
        let (before, mut waited) = (received(&cluster), Duration::ZERO);
        while received(&cluster) < before + 200_000 {
            assert!(waited < 60 * SECOND, "stalled above {carries} bytes");
            cluster.pass(SECOND / 1000);
            waited += SECOND / 1000;
        }
        assert!(cluster.read(newcomer, "k1999").is_empty());
        cluster.disturb(Scope::Around(hosts([0])), Effect::Longer(carries));
    }
    cluster.until(60 * SECOND, Cluster::is_converged);
    cluster.assert_maps_agree();
}
