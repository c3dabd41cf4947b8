//! The small writes of many members share datagrams (rule M10l).

use std::time::Duration;

use conformance::scenario::{Clock, Publishing, Setup};
use conformance::sim::network::Delay;
use conformance::swarm::{Recording, Trial};
use conformance::testkit::{Cluster, MILLI, SECOND, host};
use gossip_core::Compression;

use super::figure;

const NODES: usize = 16;
const DELAY: Duration = Duration::from_millis(100);
/// The time for a direct push: two hops, and coalescing at the writer and at a delegate.
const DIRECT: Duration = Duration::from_millis(10);

/// A cluster whose nodes take turns to write, 50 times a second.
struct Publishers {
    cluster: Cluster,
    writes: usize,
}

impl Publishers {
    fn new(delay: Duration) -> Self {
        let options = Cluster::of(NODES).config(|it| it.max_push_delay = delay);
        let mut cluster = options.delay(Delay::constant(MILLI)).form();
        cluster.pass(2 * SECOND);
        let mut publishers = Self { cluster, writes: 0 };
        publishers.write(60);
        publishers
    }

    fn running(&self) -> Vec<usize> {
        let is_running = |it: &usize| self.cluster.world.host(host(*it)).node().is_some();
        (0..NODES).filter(is_running).collect()
    }

    fn write(&mut self, count: usize) {
        let running = self.running();
        for _ in 0..count {
            self.writes += 1;
            let writer = running[self.writes % running.len()];
            self.cluster
                .put_state(writer, "load", self.writes.to_string());
            self.cluster.pass(20 * MILLI);
        }
    }

    fn readers(&self, name: &str) -> usize {
        let reads = |it: &&usize| !self.cluster.read(**it, name).is_empty();
        self.running().iter().filter(reads).count()
    }

    /// The node that receives the most datagrams during the next writes.
    fn collector(&mut self) -> usize {
        let received = |it: &Self, node| it.cluster.world.host(host(node)).traffic().datagrams_in;
        let before: Vec<u64> = (0..NODES).map(|node| received(self, node)).collect();
        self.write(15);
        (0..NODES)
            .max_by_key(|node| received(self, *node) - before[*node])
            .unwrap()
    }
}

#[test]
#[ignore = "long"]
fn many_writers_share_datagrams_unless_the_delay_is_zero() {
    let [batched, direct] = [DELAY, Duration::ZERO].map(|delay| {
        let mut it = Publishers::new(delay);
        let before = it.cluster.traffic().datagrams_out;
        it.write(150);
        let sent = it.cluster.traffic().datagrams_out - before;
        it.cluster.pass(delay + DIRECT);
        it.cluster.assert_maps_agree();
        sent
    });
    assert!(2 * batched < direct, "{batched} and {direct} datagrams");
}

#[test]
#[ignore = "long"]
fn every_write_under_load_arrives_within_the_delay() {
    let mut it = Publishers::new(DELAY);
    for writer in 0..NODES {
        let name = format!("k{writer}");
        it.cluster.put(writer, &name, "v");
        it.write(6);
        assert_eq!(it.readers(&name), NODES, "{name}");
    }
}

#[test]
#[ignore = "long"]
fn a_lone_write_after_the_load_is_not_delayed() {
    let mut it = Publishers::new(DELAY);
    it.cluster.pass(6 * DELAY);
    it.cluster.put(3, "lone", "v");
    it.cluster.pass(DIRECT);
    assert_eq!(it.readers("lone"), NODES);
}

#[test]
#[ignore = "long"]
fn a_membership_change_under_load_is_not_delayed() {
    let mut it = Publishers::new(DELAY);
    it.cluster.set(3, "role", "db");
    it.cluster.pass(DIRECT);
    assert!((0..NODES).all(|viewer| it.cluster.attribute(viewer, 3, "role").is_some()));
}

#[test]
#[ignore = "long"]
fn a_replication_wait_under_load_is_not_delayed() {
    let mut it = Publishers::new(DELAY);
    // After a pause, the write is already at the collector.
    for (writer, pause) in (0..NODES).zip([0, 4].into_iter().cycle()) {
        it.cluster.put(writer, &format!("k{writer}"), "v");
        it.cluster.pass(pause * MILLI);
        let world = &mut it.cluster.world;
        let wait = world.call(host(writer), |node, now| {
            node.begin_replication_wait(now, 2)
        });
        let wait = wait.unwrap().unwrap();
        it.cluster.pass(DIRECT);
        assert_eq!(it.readers(&format!("k{writer}")), NODES, "{writer}");
        it.cluster.pass(2 * DIRECT);
        assert!(it.cluster.node(writer).replicas(&wait) >= 2, "{writer}");
        it.cluster
            .world
            .call(host(writer), |node, _| node.end_replication_wait(wait));
        it.write(7);
    }
}

#[test]
#[ignore = "long"]
fn a_writer_pushes_by_itself_if_the_collector_has_crashed() {
    let mut it = Publishers::new(DELAY);
    // The collector changes with each interval.
    while it.cluster.now().subsec_millis() >= 20 {
        it.write(1);
    }
    let collector = it.collector();
    it.cluster.crash(collector);
    it.cluster.put((collector + 1) % NODES, "k", "v");
    it.cluster.pass(DELAY + DIRECT);
    assert!(
        it.readers("k") < NODES / 2,
        "the write went to the collector"
    );
    it.cluster.pass(DELAY);
    // The collector may also be the delegate of one member.
    assert!(it.readers("k") >= NODES - 2, "{}", it.readers("k"));
}

#[test]
#[ignore = "long"]
fn members_that_answer_each_other_are_not_delayed() {
    let mut it = Publishers::new(DELAY);
    it.cluster.pass(SECOND);
    for turn in 0..60 {
        it.cluster.put(turn % 3, &format!("k{turn}"), "v");
        it.cluster.pass(DIRECT);
        assert_eq!(it.readers(&format!("k{turn}")), NODES, "{turn}");
    }
}

#[test]
#[ignore = "long"]
fn a_change_of_the_collector_does_not_reorder_the_writes_of_a_member() {
    let mut it = Publishers::new(DELAY);
    for number in 0..250 {
        it.cluster.put(5, "busy", format!("{number:0200}"));
        it.write(1);
    }
    let early: u64 = (0..NODES)
        .map(|n| it.cluster.node(n).metrics().map_runs_held_back)
        .sum();
    assert!(early < 10, "{early} batches arrived early");
}

#[test]
#[ignore = "long"]
fn a_hundred_publishers_send_a_third_of_a_packet_per_write() {
    let setup = Setup {
        nodes: 100,
        ..Setup::default()
    };
    let outcome = Publishing::new(10 * SECOND, 4 * SECOND)
        .play(&setup, &Clock::default())
        .unwrap();
    assert_eq!(outcome.findings, []);
    assert_eq!(figure(&outcome, "never"), 0.0);
    assert!(
        figure(&outcome, "packets_per_s") <= 33.0,
        "{:?}",
        outcome.report
    );
    assert!(
        figure(&outcome, "lag_mean_ms") <= 100.0,
        "{:?}",
        outcome.report
    );
}

#[test]
#[ignore = "long"]
fn a_collector_fills_datagrams_by_their_compressed_size() {
    let [plain, compressed] = [Compression::Off, Compression::On].map(|setting| {
        let options = Cluster::of(NODES).config(|it| it.compression = setting);
        let mut cluster = options.delay(Delay::constant(MILLI)).form();
        cluster.pass(2 * SECOND);
        let mut sent_after = |writes| {
            for n in 0..writes {
                cluster.put_state(n % NODES, "load", format!("{n:.<300}"));
                cluster.pass(10 * MILLI);
            }
            cluster.traffic().datagrams_out
        };
        let before = sent_after(32);
        let sent = sent_after(80) - before;
        cluster.pass(DELAY + DIRECT);
        cluster.assert_maps_agree();
        sent
    });
    assert!(3 * compressed < 2 * plain, "{compressed} of {plain}");
}

#[test]
#[ignore = "long"]
fn a_hundred_publishers_of_documents_send_less_than_they_write() {
    let setup = Setup {
        nodes: 100,
        ..Setup::default()
    };
    let mut publishing = Publishing::new(30 * SECOND, 4 * SECOND);
    publishing.documents = true;
    let outcome = publishing.play(&setup, &Clock::default()).unwrap();
    assert_eq!(outcome.findings, []);
    for (name, max) in [
        ("never", 0.0),
        ("bytes_per_s", 18_400.0),
        ("packets_per_s", 30.0),
        ("lag_mean_ms", 120.0),
    ] {
        assert!(figure(&outcome, name) <= max, "{:?}", outcome.report);
    }
}

#[test]
#[ignore = "long"]
fn swarm_trials_compress_their_writes() {
    let trials = (1..1000).map(Trial::draw);
    let small = trials.filter(|it| it.hosts <= 6 && it.config.compression == Compression::On);
    let has_compressed = small.take(12).any(|mut trial| {
        let compressed = trial.run(Recording::Off);
        assert_eq!(compressed.failure, None, "{trial}");
        trial.config.compression = Compression::Off;
        // The capability alone changes the bytes of a run, but not the number of its datagrams.
        compressed.steps != trial.run(Recording::Off).steps
    });
    assert!(has_compressed);
}

/// Text that does not compress by itself.
fn noise(seed: usize, bytes: usize) -> String {
    let mut state = u64::try_from(seed).unwrap();
    let mut next = || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        char::from(u8::try_from(state >> 58).unwrap() + b'0')
    };
    (0..bytes).map(|_| next()).collect()
}

/// A cluster that has published 100 values a second, and its datagrams for the last 80.
fn publish(value: impl Fn(usize) -> String) -> (Cluster, u64) {
    let options = Cluster::of(NODES).config(|it| it.compression = Compression::On);
    let mut cluster = options.delay(Delay::constant(MILLI)).form();
    cluster.pass(2 * SECOND);
    let [before, after] = [0..64, 64..144].map(|writes| {
        for n in writes {
            cluster.put_state(n % NODES, "load", value(n));
            cluster.pass(10 * MILLI);
        }
        cluster.traffic().datagrams_out
    });
    (cluster, after - before)
}

#[test]
#[ignore = "long"]
fn documents_of_any_size_share_datagrams_if_they_compress_together() {
    let sent = [300, 440, 500, 700, 1000].map(|bytes| {
        let fields = format!("{:.<bytes$}", noise(0, bytes.min(600)));
        let (mut cluster, sent) = publish(|n| noise(n, 30) + &fields[30..]);
        cluster.pass(DELAY + DIRECT);
        cluster.assert_maps_agree();
        sent
    });
    let direct = 80 * u64::try_from(NODES - 1).unwrap();
    assert!(
        sent.iter().all(|it| 2 * it < direct),
        "{sent:?} of {direct}"
    );
}

#[test]
#[ignore = "long"]
fn large_values_that_do_not_compress_are_not_delayed() {
    let (mut cluster, _) = publish(|n| noise(n, 700));
    cluster.put(3, "last", noise(1000, 700));
    cluster.pass(DIRECT);
    assert!((0..NODES).all(|it| !cluster.read(it, "last").is_empty()));
}
