//! One simulated network in virtual time, and the nodes on it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::peer::{Peer, Transmit, address, number};

/// The minimum and maximum network delay, in microseconds.
const DELAY: (u64, u64) = (1_000, 10_000);

/// Nodes of one library, and the datagrams between them.
pub struct World<P: Peer> {
    now: Duration,
    /// The scheduled events, ordered by time and then by insertion.
    queue: BTreeMap<(Duration, u64), Due<P::Datagram>>,
    order: u64,
    hosts: Vec<Host<P>>,
    rng: ChaCha8Rng,
    /// The share of datagrams that is lost.
    pub loss: f64,
    /// Whether a node's live members are sampled after each input.
    observes: bool,
    /// The cumulative counters.
    pub totals: Totals,
}

/// Counters since the start of the simulation.
#[derive(Clone, Copy, Default)]
pub struct Totals {
    /// Datagrams that all nodes have sent.
    pub datagrams: usize,
    /// Their payload, in bytes.
    pub bytes: usize,
    /// The longest of them, in bytes.
    pub longest: usize,
    /// The time spent in the nodes.
    pub took: Duration,
    /// How often a node has declared a running member dead.
    pub wrong_downs: usize,
}

enum Due<D> {
    Start(usize),
    Timeout(usize),
    Arrival {
        from: SocketAddr,
        to: usize,
        datagram: D,
    },
}

struct Host<P> {
    /// The node, while it runs.
    peer: Option<P>,
    /// The timer that is set for it.
    timer: Option<Duration>,
    /// For each node number, whether this node considers it alive.
    live: Vec<bool>,
}

impl<P: Peer> World<P> {
    /// Starts the first seed immediately, and the other nodes within a second.
    pub fn new(nodes: usize, seed: u64) -> Self {
        let hosts = (0..nodes).map(|_| Host {
            peer: None,
            timer: None,
            live: vec![false; nodes],
        });
        let mut world = Self {
            now: Duration::ZERO,
            queue: BTreeMap::new(),
            order: 0,
            hosts: hosts.collect(),
            rng: ChaCha8Rng::seed_from_u64(seed),
            loss: 0.0,
            observes: true,
            totals: Totals::default(),
        };
        world.plan(Duration::ZERO, Due::Start(0));
        for node in 1..nodes {
            let at = Duration::from_micros(world.rng.random_range(0..1_000_000));
            world.plan(at, Due::Start(node));
        }
        world
    }

    /// The time since the start of the simulation.
    pub fn now(&self) -> Duration {
        self.now
    }

    /// The running nodes.
    pub fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.hosts.len()).filter(|&node| self.hosts[node].peer.is_some())
    }

    /// Whether `node` considers `other` alive.
    pub fn sees(&self, node: usize, other: usize) -> bool {
        self.hosts[node].live[other]
    }

    /// A node's view of the value that `writer` has published.
    pub fn read(&self, node: usize, writer: usize) -> Option<String> {
        self.hosts[node].peer.as_ref()?.read(address(writer))
    }

    /// Publishes a value from a node.
    pub fn write(&mut self, node: usize, value: &str) {
        let now = self.now;
        self.give(node, |peer| peer.write(now, value));
    }

    /// Crashes a node. Returns the bytes of memory that this frees.
    pub fn kill(&mut self, node: usize) -> usize {
        let before = crate::ALLOCATOR.allocated();
        self.hosts[node].peer = None;
        before - crate::ALLOCATOR.allocated()
    }

    /// Advances virtual time.
    pub fn run(&mut self, lasts: Duration) {
        self.run_until(lasts, |_| false);
    }

    /// Advances virtual time without sampling the nodes. Sampling walks all members and evicts CPU
    /// caches, which would dominate each library's CPU time.
    pub fn run_unobserved(&mut self, lasts: Duration) {
        self.observes = false;
        self.run(lasts);
        self.observes = true;
    }

    /// Runs until a condition holds. Returns the elapsed time, or `None` on timeout.
    pub fn run_until(
        &mut self,
        limit: Duration,
        holds: impl Fn(&Self) -> bool,
    ) -> Option<Duration> {
        let began = self.now;
        while !holds(self) {
            let next = self
                .queue
                .first_entry()
                .filter(|next| next.key().0 <= began + limit);
            let Some(next) = next else {
                self.now = began + limit;
                return None;
            };
            let ((at, _), due) = next.remove_entry();
            self.now = at;
            self.happen(due);
        }
        Some(self.now - began)
    }

    fn plan(&mut self, at: Duration, due: Due<P::Datagram>) {
        self.order += 1;
        self.queue.insert((at, self.order), due);
    }

    fn happen(&mut self, due: Due<P::Datagram>) {
        let now = self.now;
        match due {
            Due::Start(node) => {
                let seed = self.rng.random();
                self.hosts[node].peer = Some(P::start(now, address(node), seed, self.hosts.len()));
                self.give(node, |_| {});
            }
            // Ignore a timer that has been replaced.
            Due::Timeout(node) if self.hosts[node].timer == Some(now) => {
                self.hosts[node].timer = None;
                self.give(node, |peer| peer.handle_timeout(now));
            }
            Due::Timeout(_) => {}
            Due::Arrival { from, to, datagram } => {
                self.give(to, |peer| peer.handle_datagram(now, from, datagram));
            }
        }
    }

    /// Passes an input to a node, and processes its output.
    fn give(&mut self, node: usize, input: impl FnOnce(&mut P)) {
        let now = self.now;
        let Some(peer) = self.hosts[node].peer.as_mut() else {
            return;
        };
        let began = Instant::now();
        input(peer);
        let sent: Vec<_> = std::iter::from_fn(|| peer.poll_transmit(now)).collect();
        let timeout = peer.poll_timeout();
        self.totals.took += began.elapsed();
        if self.observes {
            self.observe(node);
        }
        for transmit in sent {
            self.carry(node, transmit);
        }
        if let Some(at) = timeout.map(|at| at.max(now))
            && self.hosts[node].timer.is_none_or(|set| at != set)
        {
            self.hosts[node].timer = Some(at);
            self.plan(at, Due::Timeout(node));
        }
    }

    fn carry(&mut self, from: usize, transmit: Transmit<P::Datagram>) {
        let Transmit {
            to,
            length,
            datagram,
        } = transmit;
        self.totals.datagrams += 1;
        self.totals.bytes += length;
        self.totals.longest = self.totals.longest.max(length);
        let takes = Duration::from_micros(self.rng.random_range(DELAY.0..=DELAY.1));
        if !self.rng.random_bool(self.loss) {
            let due = Due::Arrival {
                from: address(from),
                to: number(to),
                datagram,
            };
            self.plan(self.now + takes, due);
        }
    }

    /// Records which members a node now considers alive.
    fn observe(&mut self, node: usize) {
        let Some(peer) = &self.hosts[node].peer else {
            return;
        };
        let mut live = vec![false; self.hosts.len()];
        for member in peer.live() {
            live[number(member)] = true;
        }
        let before = std::mem::replace(&mut self.hosts[node].live, live);
        let live = &self.hosts[node].live;
        let wrong =
            |&other: &usize| before[other] && !live[other] && self.hosts[other].peer.is_some();
        let wrong = (0..before.len()).filter(wrong).count();
        self.totals.wrong_downs += wrong;
    }
}
