//! The cache in the simulator.

use std::time::Duration;

use conformance::service::{Service, Simulation, Spawner};
use conformance::sim::HostId;
use conformance::sim::network::{Delay, Effect, Scope};
use gossip_net::Placement;

use crate::service::{Cache, SERVE};

const SECOND: Duration = Duration::from_secs(1);
const KEYS: usize = 30;

/// A cluster, and a client that remembers its writes.
struct Test {
    cluster: Simulation<Cache>,
    /// The last acknowledged document of each key.
    written: Vec<String>,
    writes: usize,
}

impl Test {
    /// Four nodes with a document for every key.
    fn start() -> Self {
        let cluster = Simulation::of(4).start(|node| {
            let spawner = Spawner::current();
            let spawn = move |task| spawner.spawn(task);
            Service::new(Cache::new(node), async |it| it.run(spawn).await.unwrap())
                .on_terminate(async |it| it.shutdown().await.unwrap())
        });
        let mut test = Self {
            cluster,
            written: vec![String::new(); KEYS],
            writes: 0,
        };
        test.cluster.until(30 * SECOND, |it| has_servers(it, 4));
        for _ in 0..KEYS {
            test.write(0);
        }
        test
    }

    /// Overwrites the next key through a node. Most documents exceed a datagram.
    fn write(&mut self, node: usize) {
        let key = self.writes % KEYS;
        let body = format!("{} {}", self.writes, "x".repeat(200 * key));
        let reply = self.command(node, &format!("put k{key} {body}"));
        assert_eq!(reply, "OK", "k{key}");
        self.written[key] = body;
        self.writes += 1;
    }

    fn assert_reads_last_write(&mut self, node: usize, key: usize) {
        let reply = self.command(node, &format!("get k{key}"));
        assert!(reply == self.written[key], "k{key} is {reply:.80}");
    }

    /// Sends a line as a user does, and returns the reply or the error.
    fn command(&mut self, node: usize, line: &str) -> String {
        let cache = self.cluster.service(node);
        let reply = crate::execute(&cache, line);
        let reply = self.cluster.block_on(10 * SECOND, reply);
        reply.unwrap_or_else(|error| error.to_string())
    }

    /// Writes and reads through a node until a condition holds. No call may fail.
    fn load_until(&mut self, node: usize, holds: impl Fn(&Simulation<Cache>) -> bool) {
        let deadline = self.cluster.now() + 30 * SECOND;
        while !holds(&self.cluster) {
            assert!(self.cluster.now() < deadline);
            self.write(node);
            self.assert_reads_last_write(node, (self.writes - 1) % KEYS);
            self.assert_reads_last_write(node, self.writes * 7 % KEYS);
            self.cluster.pass(SECOND / 50);
        }
    }

    /// Waits until each key has exactly two copies, and reads them all.
    fn assert_settles(&mut self, node: usize) {
        self.cluster.until(30 * SECOND, |cluster| {
            (0..KEYS).all(|key| copies(cluster, key) == 2)
        });
        for key in 0..KEYS {
            self.assert_reads_last_write(node, key);
        }
    }
}

fn running(cluster: &Simulation<Cache>) -> impl Iterator<Item = Cache> {
    let nodes = (0..cluster.handles().len()).filter(|node| !cluster.has_stopped(*node));
    nodes.map(|node| cluster.service(node))
}

fn has_servers(cluster: &Simulation<Cache>, servers: usize) -> bool {
    running(cluster).all(|cache| cache.servers() == servers)
}

fn copies(cluster: &Simulation<Cache>, key: usize) -> usize {
    let key = format!("k{key}");
    let holders = running(cluster).filter(|cache| cache.keys().contains(&key));
    holders.count()
}

#[test]
#[ignore = "long"]
fn a_rolling_restart_fails_no_call_and_keeps_two_copies() {
    let mut test = Test::start();
    for node in 0..4 {
        let client = (node + 1) % 4;
        test.cluster.terminate(node);
        test.load_until(client, |it| it.has_stopped(node));
        assert!((0..KEYS).all(|key| copies(&test.cluster, key) == 2));
        test.cluster.restart(node);
        test.load_until(client, |it| has_servers(it, 4));
        test.assert_settles(node);
    }
}

#[test]
fn a_node_hands_its_documents_over_before_it_leaves() {
    let mut test = Test::start();
    let leaver = test.cluster.service(0);
    test.cluster.terminate(0);
    test.cluster.until(30 * SECOND, |_| leaver.servers() == 3);
    let others = (1..4).map(|node| test.cluster.service(node).keys().len());
    assert_eq!(others.sum::<usize>(), 2 * KEYS);
}

#[test]
fn documents_survive_one_kill_after_another() {
    let mut test = Test::start();
    for node in 1..3 {
        test.cluster.kill(node);
        // The node is not marked down yet, so these reads fall back to the second owner.
        for key in 0..KEYS {
            test.assert_reads_last_write(0, key);
        }
        test.assert_settles(0);
    }
}

#[test]
fn an_owner_that_restarts_at_once_is_filled_again() {
    let mut test = Test::start();
    for node in 0..4 {
        test.cluster.kill(node);
        test.cluster.restart(node);
        test.cluster.until(30 * SECOND, |it| has_servers(it, 4));
        test.assert_settles(node);
    }
}

#[test]
fn a_new_node_has_its_documents_before_it_takes_calls() {
    let mut test = Test::start();
    for servers in [5, 6] {
        let node = test.cluster.add_node(|_| {});
        test.load_until(0, |it| it.service(node).servers() == servers);
        let filled = test.cluster.service(node).keys();
        assert!(!filled.is_empty());
        test.assert_settles(node);
        assert_eq!(test.cluster.service(node).keys(), filled);
    }
}

#[test]
#[ignore = "long"]
fn nodes_that_start_together_serve_no_key_that_they_lack() {
    let mut test = Test::start();
    for _ in 0..8 {
        test.cluster.add_node(|_| {});
    }
    let deadline = test.cluster.now() + 30 * SECOND;
    while !has_servers(&test.cluster, 12) {
        assert!(test.cluster.now() < deadline);
        for (index, node) in test.cluster.handles().iter().enumerate() {
            let ring = node.ring(Placement::serving(SERVE));
            let held = test.cluster.service(index).keys();
            for key in (0..KEYS).map(|key| format!("k{key}")) {
                let is_owner = ring.owners(&key, 2).contains(&node.id());
                assert!(!is_owner || held.contains(&key), "node {index} lacks {key}");
            }
        }
        test.cluster.pass(SECOND / 1000);
    }
    test.assert_settles(0);
}

#[test]
#[ignore = "long"]
fn a_read_whose_ring_is_outdated_finds_the_document() {
    let mut test = Test::start();
    let (cache, expected) = (test.cluster.service(0), test.written.clone());
    // Node 0 is the last to learn of the new servers, and its requests arrive late.
    let delay = Effect::Delay(Delay::constant(SECOND / 10));
    let slow = [HostId::new(0)].into_iter().collect();
    test.cluster.disturb(Scope::Around(slow), delay);
    for _ in 0..6 {
        test.cluster.add_node(|_| {});
    }
    let deadline = test.cluster.now() + 30 * SECOND;
    while !has_servers(&test.cluster, 10) {
        assert!(test.cluster.now() < deadline);
        for (key, body) in expected.iter().cloned().enumerate().take(5) {
            let cache = cache.clone();
            test.cluster.spawn(0, async move {
                let read = cache.get(&format!("k{key}")).await.unwrap();
                assert!(read == Some(body), "k{key}");
            });
        }
        test.cluster.pass(SECOND / 20);
    }
    test.assert_settles(0);
}

#[test]
fn a_document_may_have_a_megabyte() {
    let mut test = Test::start();
    let body = "x".repeat(1_000_000);
    assert_eq!(test.command(0, &format!("put big {body}")), "OK");
    assert_ne!(test.command(0, &format!("put big {body}{body}")), "OK");
    assert!(test.command(1, "get big") == body);
    assert_eq!(test.command(1, "get other"), "not found");
}
