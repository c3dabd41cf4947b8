//! The cost of handling one input at a node with a thousand members.
//!
//! Run with `cargo bench -p gossip-conformance --bench node`. `simulate steady` measures whole
//! clusters, and the `allocation` test measures memory.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a benchmark may panic"
)]

mod timing;

use core::hint::black_box;
use core::net::SocketAddr;
use core::time::Duration;
use std::time::Instant as Wall;

use conformance::forge::{self, Body, Known, framed, message};
use gossip_core::{Config, Identity, Instant, Node, NodeId, UnixTime};

const WALL: UnixTime = UnixTime::from_millis(1_767_225_600_000);
/// A stamp shortly after [`WALL`].
const STAMP: u64 = (1_767_225_600_000 + 5) << 16;
const MEMBERS: u64 = 1000;
const SECOND: Duration = Duration::from_secs(1);
const EARLY_GC: usize = 1400 - forge::HEADER - forge::TRAILER;

fn address(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// Two real nodes that know each other, and 998 members that exist only in their tables.
struct Pair {
    nodes: [Node; 2],
    now: Instant,
    /// A real datagram, from which the frame header is copied.
    real: Vec<u8>,
    /// The log version up to which the fake members are known.
    frontier: u64,
}

impl Pair {
    fn new() -> Self {
        let node = |number: u16| {
            let mut config = Config::lan();
            config.seeds = vec![address(0x8000), address(0x8001)];
            let at = address(0x8000 + number);
            let identity = Identity::new(&format!("n{number}"), at).unwrap();
            let seed = [u8::try_from(number).unwrap(); 32];
            Node::new(config, identity, seed, Instant::ORIGIN, WALL).unwrap()
        };
        let mut pair = Self {
            nodes: [node(0), node(1)],
            now: Instant::ORIGIN,
            real: Vec::new(),
            frontier: 0,
        };
        for _ in 0..10 {
            pair.pass();
        }
        // A node accepts only a limited number of new members per datagram, so repeat.
        for _ in 0..3 {
            pair.teach(0..MEMBERS - 2, &[0, 1]);
        }
        pair.pass();
        let [a, b] = &pair.nodes;
        assert_eq!(a.metrics().live, MEMBERS);
        assert_eq!(a.table_hash(), b.table_hash());
        pair
    }

    /// Advances time by one second.
    fn pass(&mut self) {
        self.now = self.now.saturating_add(SECOND);
        for node in &mut self.nodes {
            node.handle_timeout(self.now);
        }
        self.carry();
    }

    /// Delivers datagrams between the two nodes until neither has any left.
    fn carry(&mut self) {
        let mut buffer = [0; 1400];
        let mut quiet = 0;
        while quiet < 2 {
            quiet = 0;
            for from in 0..2 {
                let mut silent = true;
                while let Some(transmit) = self.nodes[from].poll_transmit(self.now, &mut buffer) {
                    silent = false;
                    if self.real.is_empty() {
                        self.real = transmit.payload.to_vec();
                    }
                    let port = transmit.to.port();
                    if port == 0x8001 - u16::try_from(from).unwrap() {
                        let at = address(0x8000 + u16::try_from(from).unwrap());
                        self.nodes[1 - from].handle_datagram(self.now, at, transmit.payload);
                    }
                }
                while self.nodes[from].poll_event().is_some() {}
                quiet += usize::from(silent);
            }
        }
    }

    /// The start of a datagram body that `node` sends.
    fn from(&self, node: usize) -> Body {
        let node = &self.nodes[node];
        Body::from(node.id().as_u64(), node.generation().stamp().to_bits())
    }

    /// Datagrams with the logs of these members, each extended by one entry.
    fn updates(&self, members: impl Iterator<Item = u64>, node: usize) -> Vec<Vec<u8>> {
        let frontier = self.frontier + 3;
        let empty = self.from(node).exchange(2, 0);
        let mut datagrams = vec![empty.clone()];
        for member in members {
            let port = u16::try_from(member).unwrap().to_be_bytes();
            let log = Body::default()
                .entry(1, 0, &[0], Some(&[127, 0, 0, 1, port[0], port[1]]))
                .entry(2, 0, &[1], Some(b"some-name"))
                .entry(frontier, 0, &[2], Some(&[1]));
            let known = Known {
                origin: origin(member),
                generation: STAMP,
                frontier,
            };
            let longer = |body: &Body| body.clone().delta(known, 0, frontier, 0, &log.0);
            let last = datagrams.last_mut().unwrap();
            let fuller = longer(last);
            if fuller.0.len() <= EARLY_GC {
                *last = fuller;
            } else {
                datagrams.push(longer(&empty));
            }
        }
        let framed = |body: &Body| framed(&self.real, &body.0);
        datagrams.iter().map(framed).collect()
    }

    /// Gives `nodes` one more log entry of each of these members.
    fn teach(&mut self, members: core::ops::Range<u64>, nodes: &[usize]) {
        let mut buffer = [0; 1400];
        for node in nodes {
            let at = address(0x8001 - u16::try_from(*node).unwrap());
            for datagram in self.updates(members.clone(), 1 - node) {
                self.nodes[*node].handle_datagram(self.now, at, &datagram);
            }
            while self.nodes[*node]
                .poll_transmit(self.now, &mut buffer)
                .is_some()
            {}
            while self.nodes[*node].poll_event().is_some() {}
        }
        self.frontier += 1;
    }

    /// The second node's SYN when both tables match and there are no recent updates. That holds
    /// only between votes, because the fake members are detected as silent one after another.
    fn idle_syn(&mut self) -> Vec<u8> {
        for _ in 0..1000 {
            self.pass();
            let syn = self.syn();
            let [a, b] = &self.nodes;
            if syn.len() == MIN_SYN && a.table_hash() == b.table_hash() {
                return syn;
            }
        }
        panic!("the two nodes never become idle");
    }

    /// Runs the second node until it starts an exchange, and returns its SYN.
    fn syn(&mut self) -> Vec<u8> {
        let mut buffer = [0; 1400];
        loop {
            self.now = self.now.saturating_add(SECOND / 10);
            let now = self.now;
            self.nodes[1].handle_timeout(now);
            let mut syn = None;
            while let Some(transmit) = self.nodes[1].poll_transmit(now, &mut buffer) {
                let body = forge::body(transmit.payload);
                if body.get(forge::SENDER..forge::SENDER + 2) == Some(&[message::EXCHANGE, 1]) {
                    syn = Some(transmit.payload.to_vec());
                }
            }
            if let Some(syn) = syn {
                return syn;
            }
        }
    }
}

/// The length of a SYN that carries only the table hash.
const MIN_SYN: usize = 47;

/// Each exchange advances time. The silent members would eventually be removed, which adds
/// differences of its own, so the pair is rebuilt before that.
const EXCHANGES_PER_PAIR: u64 = 100;

/// Evenly distributed ids, like the hashes of real names.
fn origin(member: u64) -> u64 {
    (member + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// Calls `operation` repeatedly, and returns the total time.
fn repeat<T>(iterations: u64, mut operation: impl FnMut() -> T) -> Duration {
    let began = Wall::now();
    for _ in 0..iterations {
        black_box(operation());
    }
    began.elapsed()
}

fn heartbeat() {
    let mut pair = Pair::new();
    let observed: Vec<u64> = (0..MEMBERS - 2)
        .map(origin)
        .filter(|id| pair.nodes[0].phi(NodeId::from_u64(*id)).is_some())
        .collect();
    assert!(observed.len() >= 7);
    let mut counter = 0;
    let mut buffer = [0; 1400];
    timing::report("a heartbeat of a neighbour", 1, |iterations| {
        let mut took = Duration::ZERO;
        let mut left = iterations;
        while left > 0 {
            // One interval. Only the handling of heartbeats is timed, not the timers.
            counter += 1;
            let heartbeats: Vec<_> = (observed.iter().take(usize::try_from(left).unwrap_or(8)))
                .map(|id| framed(&pair.real, &Body::from(*id, STAMP).heartbeat(counter).0))
                .collect();
            pair.now = pair.now.saturating_add(SECOND);
            let node = &mut pair.nodes[0];
            node.handle_timeout(pair.now);
            while node.poll_transmit(pair.now, &mut buffer).is_some() {}
            while node.poll_event().is_some() {}
            let began = Wall::now();
            for heartbeat in &heartbeats {
                node.handle_datagram(pair.now, address(9), black_box(heartbeat));
            }
            took += began.elapsed();
            left -= u64::try_from(heartbeats.len()).unwrap();
        }
        took
    });
    let neighbour = NodeId::from_u64(observed[0]);
    timing::report("phi of a neighbour", 1, |iterations| {
        repeat(iterations, || pair.nodes[0].phi(black_box(neighbour)))
    });
}

fn exchange() {
    let mut pair = Pair::new();
    let syn = pair.idle_syn();
    let at = address(0x8001);
    timing::report("a SYN that agrees", 1, |iterations| {
        let agreements = pair.nodes[0].metrics().exchanges_in_agreement;
        let took = repeat(iterations, || {
            pair.nodes[0].handle_datagram(pair.now, at, black_box(&syn))
        });
        assert!(pair.nodes[0].metrics().exchanges_in_agreement > agreements);
        took
    });
    timing::report("a full datagram that brings nothing new", 1, |iterations| {
        pair.frontier -= 1;
        let old = pair.updates(0..40, 1);
        pair.frontier += 1;
        repeat(iterations, || {
            pair.nodes[0].handle_datagram(pair.now, at, black_box(&old[0]))
        })
    });
    let mut exchanges = 0_u64;
    timing::report("an exchange that finds ten differences", 1, |iterations| {
        let mut took = Duration::ZERO;
        for _ in 0..iterations {
            exchanges += 1;
            if exchanges.is_multiple_of(EXCHANGES_PER_PAIR) {
                pair = Pair::new();
                pair.idle_syn();
            }
            pair.teach(0..10, &[1]);
            let syn = pair.syn();
            let began = Wall::now();
            pair.nodes[0].handle_datagram(pair.now, at, &syn);
            pair.carry();
            took += began.elapsed();
            assert_eq!(pair.nodes[0].table_hash(), pair.nodes[1].table_hash());
        }
        took
    });
}

fn main() {
    conformance::pipe::exit_when_broken();
    heartbeat();
    exchange();
}
