//! No input or output does work that grows with the map. Work is counted in accesses to the
//! replica's lists, and steps are scaled down so that a few thousand keys make a large map.

use std::format;

use super::*;
use crate::base::key_value::Policy;
use crate::model::replica::accesses;

const KEYS: usize = 12_000;

/// The budget of a step: 32 writes.
const STEP: usize = 512;

/// The most accesses of one call. A single pass over the map exceeds it.
const BOUND: u64 = 6_000;

/// Two nodes with stores, and the most work that one call of either has done.
struct Pair {
    nodes: Vec<Node>,
    now: Instant,
    is_linked: bool,
    step: usize,
    max: u64,
}

impl Pair {
    /// One node that holds all keys.
    fn filled(step: usize, lifetime: Option<Duration>) -> Self {
        let mut pair = Self {
            nodes: Vec::new(),
            now: Instant::ORIGIN,
            is_linked: true,
            step,
            max: 0,
        };
        pair.start("a");
        for n in 0..KEYS {
            pair.command(Command::Put {
                key: key_of(n),
                value: Value::new("v").unwrap(),
                policy: Policy::LastWriteWins,
                lifetime,
            });
        }
        pair.run_for(10);
        pair
    }

    fn start(&mut self, name: &str) {
        let port = u16::try_from(self.nodes.len()).unwrap();
        let config = config(|config| {
            config.seeds = [address(1)].into();
            config.event_queue = 64;
            config.gc_grace = Duration::from_mins(1);
        });
        let identity = Identity::new(name, address(port + 1)).unwrap();
        let wall = WALL.saturating_add(self.now - Instant::ORIGIN);
        let records: [(&[u8], &[u8]); 0] = [];
        let seed = [name.as_bytes()[0]; 32];
        let mut node = Node::restore(config, identity, seed, self.now, wall, records).unwrap();
        node.limit_map_steps(self.step);
        self.nodes.push(node);
    }

    fn call<T>(&mut self, at: usize, call: impl FnOnce(&mut Node, Instant) -> T) -> T {
        let before = accesses();
        let result = call(&mut self.nodes[at], self.now);
        self.max = self.max.max(accesses() - before);
        result
    }

    fn command(&mut self, command: Command) {
        let result = self.call(0, |node, now| node.handle_command(now, command));
        result.unwrap();
    }

    /// Handles the next deadline, and delivers everything that follows from it.
    fn turn(&mut self) {
        let deadlines = self.nodes.iter().filter_map(Node::poll_timeout);
        self.now = self.now.max(deadlines.min().unwrap());
        for at in 0..self.nodes.len() {
            self.call(at, Node::handle_timeout);
        }
        while (0..self.nodes.len()).filter(|at| self.deliver(*at)).count() > 0 {}
    }

    fn deliver(&mut self, from: usize) -> bool {
        let mut buffer = [0; 1400];
        let sent = self.call(from, |node, now| {
            node.poll_transmit(now, &mut buffer)
                .map(|sent| sent.payload.len())
        });
        let Some(len) = sent else { return false };
        if self.is_linked && self.nodes.len() == 2 {
            let source = address(u16::try_from(from).unwrap() + 1);
            self.call(1 - from, |node, now| {
                node.handle_datagram(now, source, &buffer[..len])
            });
        }
        true
    }

    /// Runs for `seconds`, and polls the stores only at the end, when their batches are largest.
    fn run_for(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            self.turn();
        }
        for at in 0..self.nodes.len() {
            self.call(at, |node, _| node.poll_store());
        }
    }

    fn keys(&self) -> Vec<usize> {
        let nodes = self.nodes.iter();
        nodes.map(|node| node.map().writes()).collect()
    }

    fn assert_bounded(&self, operation: &str) {
        assert!(self.max < BOUND, "{operation}: {} accesses", self.max);
    }
}

fn key_of(n: usize) -> Key {
    Key::new(&format!("{:04}/{n}", n * 7919 % 10_000)).unwrap()
}

#[test]
#[ignore = "long"]
fn catch_up_collection_and_live_sets_do_bounded_work_per_call() {
    let mut pair = Pair::filled(STEP, None);
    pair.assert_bounded("filling");
    pair.start("b");
    pair.run_for(10);
    assert_eq!(pair.keys(), [KEYS, KEYS]);
    assert!(pair.nodes[1].is_map_synced());
    pair.assert_bounded("catch-up");

    pair.is_linked = false;
    for n in (0..KEYS).step_by(2) {
        pair.command(Command::Delete { key: key_of(n) });
    }
    pair.run_for(80);
    assert_eq!(pair.keys(), [KEYS / 2, KEYS]);
    assert_ne!(
        pair.nodes[0].shared_keys_hash(),
        pair.nodes[1].shared_keys_hash()
    );
    pair.assert_bounded("collection");

    pair.is_linked = true;
    pair.run_for(30);
    assert_eq!(pair.keys(), [KEYS / 2, KEYS / 2]);
    assert_eq!(pair.nodes[0].map_hash(), pair.nodes[1].map_hash());
    assert_eq!(
        pair.nodes[0].shared_keys_hash(),
        pair.nodes[1].shared_keys_hash()
    );
    pair.assert_bounded("live set");
}

#[test]
#[ignore = "long"]
fn mass_expiry_does_bounded_work_per_call() {
    let mut pair = Pair::filled(STEP, Some(Duration::from_secs(30)));
    pair.run_for(120);
    assert_eq!(pair.keys(), [0]);
    pair.assert_bounded("expiry");
}

#[test]
fn a_catch_up_in_one_step_exceeds_the_bound() {
    let mut pair = Pair::filled(usize::MAX, None);
    pair.max = 0;
    pair.start("b");
    pair.run_for(10);
    assert!(pair.max > 10 * BOUND, "{}", pair.max);
}

#[test]
#[ignore = "long"]
fn a_node_reads_none_or_all_of_a_delta_and_accepts_writes_meanwhile() {
    let mut pair = Pair::filled(STEP, None);
    pair.start("b");
    let (own, mut writes) = (Key::new("own").unwrap(), 0);
    while !pair.nodes[1].is_map_synced() {
        let node = &pair.nodes[1];
        assert!(node.get(&key_of(0)).is_none() && node.metrics().map_keys <= 1);
        if node.map().is_busy() {
            writes += 1;
            let add = Command::Add {
                key: own.clone(),
                by: 1,
            };
            pair.call(1, |node, now| node.handle_command(now, add))
                .unwrap();
            assert_eq!(pair.nodes[1].count(&own), writes);
        }
        pair.turn();
    }
    assert!(writes > 100, "{writes}");
    assert_eq!(pair.nodes[1].entries("").count(), KEYS + 1);
    pair.run_for(5);
    assert_eq!(pair.nodes[0].count(&own), writes);
}

#[test]
#[ignore = "long"]
fn other_input_does_not_postpone_the_next_step() {
    let mut pair = Pair::filled(STEP, None);
    pair.start("b");
    while !pair.nodes[1].map().is_busy() {
        pair.turn();
    }
    let node = &mut pair.nodes[1];
    let due = node.poll_timeout().unwrap();
    node.handle_datagram(due, address(9), b"noise");
    assert_eq!(node.poll_timeout(), Some(due));
}
