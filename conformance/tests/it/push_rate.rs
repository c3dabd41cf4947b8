//! The rate at which one node's map writes are pushed, on clean, lossy and congested paths.

use std::time::Duration;

use conformance::sim::network::{Delay, Effect, Scope};
use conformance::testkit::{Cluster, MILLI, SECOND, hosts};
use gossip_core::{Event, Node};

const NODES: usize = 3;

/// One writer, node 0, that overwrites a thousand keys with 100-byte values.
struct Load {
    cluster: Cluster,
    /// The number of writes made by the end of each millisecond.
    written: Vec<u64>,
    /// The age, in milliseconds, of the oldest write that some node lacked in each millisecond.
    lag: Vec<usize>,
    suspicions: usize,
}

impl Load {
    fn new() -> Self {
        let delay = Delay::uniform(MILLI / 10, MILLI / 2);
        Self {
            cluster: Cluster::of(NODES).delay(delay).form(),
            written: vec![0],
            lag: Vec::new(),
            suspicions: 0,
        }
    }

    fn write(&mut self, per_second: u64, time: Duration) {
        self.lag.clear();
        for _ in 0..time.as_millis() {
            let before = *self.written.last().unwrap();
            let written = before + per_second / 1000;
            for n in before..written {
                let key = format!("key {:03}", n % 1000);
                self.cluster.put(0, &key, format!("{n:0100}"));
            }
            self.written.push(written);
            self.cluster.pass(MILLI);
            let held = (1..NODES).map(|number| frontier(self.cluster.node(number)));
            let held = held.min().unwrap();
            let complete = self.written.partition_point(|written| *written <= held);
            self.lag.push(self.written.len() - complete);
            let is_suspicion = |event: &Event| matches!(event, Event::MemberSuspected { .. });
            self.suspicions += self.cluster.count_events(is_suspicion);
            self.cluster.take_events();
        }
    }

    fn p99_lag(&mut self) -> usize {
        self.lag.sort_unstable();
        let lag = self.lag[self.lag.len() * 99 / 100];
        let (sent, skipped) = (self.sent(), self.skipped());
        println!("p99 lag {lag} ms, {sent} bytes sent, {skipped} writes not pushed");
        lag
    }

    fn skipped(&self) -> u64 {
        self.cluster.node(0).metrics().map_pushes_skipped
    }

    fn sent(&self) -> u64 {
        self.cluster.node(0).metrics().bytes_out
    }
}

fn frontier(node: &Node) -> u64 {
    node.map().frontiers().map(|log| log.frontier).sum()
}

#[test]
#[ignore = "long"]
fn a_clean_path_carries_a_hundred_thousand_writes_per_second() {
    let mut load = Load::new();
    load.write(100_000, SECOND);
    let lag = load.p99_lag();
    assert!(lag <= 25, "{lag} ms");
    assert_eq!((load.skipped(), load.suspicions), (0, 0));
}

#[test]
#[ignore = "long"]
fn light_random_loss_does_not_limit_the_push_rate() {
    let mut load = Load::new();
    load.cluster.disturb(Scope::Everywhere, Effect::Loss(0.01));
    load.write(40_000, 2 * SECOND);
    let lag = load.p99_lag();
    assert!(lag <= 100, "{lag} ms");
    assert_eq!((load.skipped(), load.suspicions), (0, 0));
}

#[test]
#[ignore = "long"]
fn a_writer_backs_off_on_a_congested_link_and_recovers() {
    const LINK_BYTES_PER_S: u64 = 8_000_000;
    let mut load = Load::new();
    let link = Effect::Bandwidth {
        bytes_per_s: LINK_BYTES_PER_S,
        buffer: 20 * MILLI,
    };
    load.cluster.disturb(Scope::From(hosts([0])), link);
    // Pushing all of this to both peers would take twice the link's capacity.
    load.write(60_000, SECOND);
    let before = load.sent();
    load.write(60_000, SECOND);
    let per_second = load.sent() - before;
    assert!(per_second <= LINK_BYTES_PER_S * 5 / 4, "{per_second} B/s");
    assert_eq!(load.suspicions, 0);
    // The link cannot carry the writes in deltas either, so the peers catch up only afterwards.
    load.cluster.pass(2 * SECOND);
    load.cluster.assert_maps_agree();

    load.cluster.heal();
    load.cluster.pass(5 * SECOND);
    load.write(60_000, SECOND / 2);
    let lag = load.p99_lag();
    assert!(lag <= 25, "{lag} ms after the congestion");
}
