//! The longest single call into a node while it works through a large map, in thread CPU time:
//!
//! ```sh
//! cargo bench -p gossip-conformance --bench catch_up
//! cargo bench -p gossip-conformance --bench catch_up -- 500000
//! ```
//!
//! The argument replaces the default sizes of 200,000 and 2,000,000 keys.
//!
//! Two nodes run with the default interval and share one virtual clock, which every call advances by
//! its CPU time. So a long call delays heartbeats, as it would on a real machine. The run fails if a
//! call takes a twentieth of the interval or more, or if a node suspects the other while they are linked.

#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a benchmark that cannot run has no result"
)]

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use cpu_time::ThreadTime;
use gossip_core::{
    Command, Config, Event, Identity, Instant, Key, Node, Policy, StoreBatch, UnixTime, Value,
};

const SIZES: [u32; 2] = [200_000, 2_000_000];
const WALL: UnixTime = UnixTime::from_millis(1_767_225_600_000);
const GC_GRACE: Duration = Duration::from_secs(600);
const TTL: Duration = Duration::from_secs(600);

/// The time between two store batches. A slow pace makes the batches large.
const STORE_PACE: Duration = Duration::from_secs(5);

/// The virtual time after which a phase counts as stuck.
const PHASE_TIMEOUT: Duration = Duration::from_secs(3 * 3600);

/// The longest call of one node in the current phase.
#[derive(Clone, Copy, Default)]
struct Longest {
    time: Duration,
    method: &'static str,
}

/// The sender, which writes all keys, and the receiver once it has started.
struct Pair {
    keys: u32,
    has_store: bool,
    nodes: Vec<Node>,
    longest: [Longest; 2],
    now: Instant,
    store_due: Instant,
    is_linked: bool,
    suspicions: u32,
    has_failed: bool,
}

fn address(at: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, u8::try_from(at + 1).unwrap()], 7946))
}

/// Consecutive numbers give keys far apart, so that the key index is filled in random order.
fn key(n: u32) -> Key {
    Key::new(&format!("session/{:08x}", n.wrapping_mul(2_654_435_761))).unwrap()
}

impl Pair {
    fn new(keys: u32, has_store: bool) -> Self {
        let mut pair = Self {
            keys,
            has_store,
            nodes: Vec::new(),
            longest: Default::default(),
            now: Instant::ORIGIN,
            store_due: Instant::ORIGIN,
            is_linked: true,
            suspicions: 0,
            has_failed: false,
        };
        pair.start("sender");
        pair
    }

    fn start(&mut self, name: &str) {
        let at = self.nodes.len();
        let mut config = Config::lan();
        config.seeds = vec![address(0)];
        config.max_map = self.keys.saturating_mul(128).max(config.max_map);
        config.gc_grace = GC_GRACE;
        let identity = Identity::new(name, address(at)).unwrap();
        let wall = WALL.saturating_add(self.now.saturating_since(Instant::ORIGIN));
        let seed = [u8::try_from(at).unwrap(); 32];
        let records: [(&[u8], &[u8]); 0] = [];
        self.nodes.push(match self.has_store {
            true => Node::restore(config, identity, seed, self.now, wall, records).unwrap(),
            false => Node::new(config, identity, seed, self.now, wall).unwrap(),
        });
    }

    fn call<T>(
        &mut self,
        at: usize,
        method: &'static str,
        call: impl FnOnce(&mut Node, Instant) -> T,
    ) -> T {
        let start = ThreadTime::now();
        let result = call(&mut self.nodes[at], self.now);
        let time = start.elapsed();
        self.now = self.now.saturating_add(time);
        if time > self.longest[at].time {
            self.longest[at] = Longest { time, method };
        }
        result
    }

    /// Gives the sender these commands, and keeps both nodes running meanwhile.
    fn write(&mut self, commands: impl Iterator<Item = Command>) {
        for (n, command) in commands.enumerate() {
            let handle = |node: &mut Node, now| node.handle_command(now, command);
            self.call(0, "handle_command", handle).unwrap();
            if n % 256 == 0 {
                self.turn();
            }
        }
    }

    fn fill(&mut self, lifetime: Option<Duration>) {
        let value = Value::new([b'v'; 32].as_slice()).unwrap();
        self.write((0..self.keys).map(|n| Command::Put {
            key: key(n),
            value: value.clone(),
            policy: Policy::LastWriteWins,
            lifetime,
        }));
    }

    /// One turn of both event loops. Returns whether a datagram was sent.
    fn turn(&mut self) -> bool {
        let stores = self.has_store && self.store_due <= self.now;
        if stores {
            self.store_due = self.now.saturating_add(STORE_PACE);
        }
        let mut has_sent = false;
        for at in 0..self.nodes.len() {
            if self.nodes[at].poll_timeout().unwrap() <= self.now {
                self.call(at, "handle_timeout", Node::handle_timeout);
            }
            has_sent |= self.transmit(at);
            while let Some(event) = self.nodes[at].poll_event() {
                let is_suspicion = matches!(
                    event,
                    Event::MemberSuspected { .. } | Event::MemberDown { .. }
                );
                self.suspicions += u32::from(is_suspicion && self.is_linked);
            }
            if stores {
                // What an adapter does under its lock. The store's own thread writes and frees the batch.
                let mut waiting = StoreBatch::default();
                self.call(at, "poll_store", |node, _| {
                    waiting.chain(node.poll_store().unwrap_or_default());
                });
            }
        }
        has_sent
    }

    fn transmit(&mut self, from: usize) -> bool {
        let (mut buffer, mut has_sent) = ([0; 2048], false);
        while let Some(len) = self.call(from, "poll_transmit", |node, now| {
            Some(node.poll_transmit(now, &mut buffer)?.payload.len())
        }) {
            has_sent = true;
            if self.is_linked && self.nodes.len() == 2 {
                self.call(1 - from, "handle_datagram", |node, now| {
                    node.handle_datagram(now, address(from), &buffer[..len]);
                });
            }
        }
        has_sent
    }

    /// Runs until the nodes hold this many writes and the stores have taken them, then prints the phase.
    fn finish(&mut self, phase: &str, writes: &[u32]) {
        let limit = self.now.saturating_add(PHASE_TIMEOUT);
        let held = |node: &Node| u32::try_from(node.map().writes()).unwrap();
        while !self.nodes.iter().map(held).eq(writes.iter().copied())
            || self.nodes.iter().any(|node| node.map().has_work())
        {
            assert!(self.now < limit, "{phase} does not end");
            self.advance();
        }
        let end = self.now.saturating_add(2 * STORE_PACE);
        while self.now < end {
            self.advance();
        }
        self.report(phase);
    }

    fn advance(&mut self) {
        if !self.turn() {
            let next = self.nodes.iter().filter_map(Node::poll_timeout).min();
            self.now = self.now.max(next.unwrap());
        }
    }

    fn report(&mut self, phase: &str) {
        let longest = std::mem::take(&mut self.longest);
        let suspicions = std::mem::take(&mut self.suspicions);
        let bound = Config::lan().interval / 20;
        self.has_failed |= suspicions > 0 || longest.iter().any(|call| call.time >= bound);
        let [sender, receiver] =
            longest.map(|call| format!("{:.1} {}", call.time.as_secs_f64() * 1e3, call.method));
        let store = if self.has_store { "yes" } else { "no" };
        let keys = self.keys;
        println!("{keys:>9}  {store:<5}  {phase:<20}  {sender:<21}  {receiver:<21}  {suspicions}");
    }
}

/// Runs all phases at one size. Returns whether any has failed.
fn run(keys: u32, has_store: bool) -> bool {
    let mut pair = Pair::new(keys, has_store);
    pair.fill(None);
    pair.finish("local writes", &[keys]);
    pair.start("receiver");
    pair.finish("catch-up", &[keys, keys]);

    // Deleting every second key makes the longest possible live set.
    pair.is_linked = false;
    pair.write(
        (0..keys)
            .step_by(2)
            .map(|n| Command::Delete { key: key(n) }),
    );
    pair.finish("tombstone collection", &[keys / 2, keys]);
    pair.is_linked = true;
    pair.finish("stale replica", &[keys / 2, keys / 2]);
    let has_failed = pair.has_failed;
    drop(pair);

    let mut pair = Pair::new(keys, has_store);
    pair.fill(Some(TTL));
    pair.start("receiver");
    pair.finish("catch-up with TTLs", &[keys, keys]);
    pair.finish("expiry", &[0, 0]);
    has_failed || pair.has_failed
}

fn main() -> ExitCode {
    conformance::pipe::exit_when_broken();
    let sizes: Vec<u32> = std::env::args()
        .filter_map(|arg| arg.parse().ok())
        .collect();
    let sizes = if sizes.is_empty() { &SIZES[..] } else { &sizes };
    println!(
        "{:>9}  store  {:<20}  {:<21}  {:<21}  suspicions",
        "keys", "phase", "sender, ms", "receiver, ms"
    );
    let mut has_failed = false;
    for keys in sizes {
        for has_store in [false, true] {
            has_failed |= run(*keys, has_store);
        }
    }
    if has_failed {
        eprintln!("a call took a twentieth of the interval or more, or a node was suspected");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
