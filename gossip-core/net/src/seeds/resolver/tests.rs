use std::sync::{Arc, Mutex};
use std::task::Wake;

use gossip_core::{Command, UnixTime};

use super::*;

const LIMIT: Duration = Duration::from_mins(1);

/// Blocks every lookup of `slow…` while a test holds it.
static SLOW: Mutex<()> = Mutex::new(());

/// Resolves `name:port` to `10.0.0.1:port`, except for `missing`.
fn mock(name: &str) -> Answer {
    let (host, port) = name.split_once(':').unwrap();
    match host {
        "missing" => return Err(io::Error::other("no such host")),
        _ if host.starts_with("slow") => drop(SLOW.lock()),
        _ => {}
    }
    Ok(vec![at(port.parse().unwrap())])
}

fn at(port: u16) -> SocketAddr {
    ([10, 0, 0, 1], port).into()
}

fn texts(seeds: &[&str]) -> Vec<String> {
    seeds.iter().map(|seed| (*seed).to_owned()).collect()
}

struct Signal(Sender<()>);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        let _ = self.0.send(());
    }
}

/// A node and its resolver in virtual time.
struct Fixture {
    resolver: Resolver,
    node: Node,
    faults: Faults,
    now: Instant,
    woken: Receiver<()>,
}

impl Fixture {
    fn new(port: u16, seeds: &[&str]) -> Self {
        let mut config = Config::new(port.to_string(), at(port));
        config.seeds = texts(seeds);
        let (signal, woken) = mpsc::channel();
        let mut resolver = Resolver::new(&config, at(port), AddressMap::new(at(port))).unwrap();
        resolver.lookup = mock;
        resolver.set_waker(Arc::new(Signal(signal)).into());
        let node = config.node(at(port), [1; 32], UnixTime::from_millis(1));
        Self {
            resolver,
            node: node.unwrap(),
            faults: Faults::default(),
            now: Instant::ORIGIN,
            woken,
        }
    }

    /// The first node of a cluster.
    fn first(port: u16) -> Self {
        let mut fixture = Self::new(port, &[]);
        fixture.node.start_alone();
        fixture
    }

    /// Runs the node's timers, without a network.
    fn run_for(&mut self, time: Duration) {
        self.now = self.now.saturating_add(time);
        while let Some(due) = self.node.poll_timeout().filter(|due| *due <= self.now) {
            self.node.handle_timeout(due);
        }
    }

    fn poll(&mut self) -> Option<Instant> {
        self.resolver
            .poll(self.now, &mut self.node, &mut self.faults)
    }

    /// Polls until at most `running` lookups are left.
    fn settle(&mut self, running: usize) -> Option<Instant> {
        loop {
            let deadline = self.poll();
            if self.resolver.running.len() <= running {
                return deadline;
            }
            self.woken.recv_timeout(LIMIT).unwrap();
        }
    }

    /// The next delays between lookups, in seconds.
    fn delays<const N: usize>(&mut self) -> [u64; N] {
        [0; N].map(|_| {
            let due = self.settle(0).unwrap();
            due.saturating_since(std::mem::replace(&mut self.now, due))
                .as_secs()
        })
    }

    /// Exchanges datagrams until the two nodes know each other.
    fn meet(&mut self, other: &mut Self) {
        let mut buffer = vec![0; self.node.max_datagram()];
        let mut send = |from: &mut Node, to: &mut Node| {
            let source = from.member(from.id()).unwrap().address();
            let target = to.member(to.id()).unwrap().address();
            while let Some(sent) = from.poll_transmit(self.now, &mut buffer) {
                if sent.to == target {
                    to.handle_datagram(self.now, source, sent.payload);
                }
            }
        };
        for _ in 0..10 {
            send(&mut self.node, &mut other.node);
            send(&mut other.node, &mut self.node);
        }
        assert_eq!(self.node.members().count(), 2);
    }
}

#[test]
fn a_joining_node_resolves_its_names_every_two_seconds() {
    let mut alone = Fixture::new(1, &["stale:2", "10.0.0.1:1"]);
    assert_eq!(alone.delays(), [2, 2, 2]);
}

/// The name may have moved to a new node, although its old address still has a member.
#[test]
fn a_member_resolves_the_name_of_a_live_seed_while_it_has_the_turn() {
    let mut a = Fixture::new(1, &["seed:2"]);
    a.settle(0);
    a.meet(&mut Fixture::first(2));
    assert_eq!(a.poll(), Some(a.now.saturating_add(LIMIT)));
    a.run_for(Duration::from_millis(500));
    assert_eq!(a.delays::<4>()[1..], [2, 2, 2]);
}

#[test]
fn a_member_that_misses_a_seed_resolves_its_names_once_per_interval() {
    let mut a = Fixture::new(1, &["stale:9", "10.0.0.1:2"]);
    a.settle(0);
    a.meet(&mut Fixture::first(2));
    a.run_for(Duration::from_secs(15));
    assert_eq!(a.delays::<4>()[1..], [1, 1, 1]);
}

#[test]
fn a_failed_lookup_is_reported_and_retried() {
    let mut a = Fixture::new(1, &["missing"]);
    assert_eq!(a.delays(), [2, 2, 2]);
    let failure = ("missing:7946".to_owned(), "no such host".to_owned());
    assert_eq!(a.faults.unresolved, [failure]);
    a.resolver.set_seeds(&[]).unwrap();
    assert_eq!((a.poll(), a.faults.unresolved), (None, vec![]));
}

#[test]
fn a_slow_name_delays_no_other_and_keeps_its_position() {
    let slow = SLOW.lock();
    let mut a = Fixture::new(1, &["slow:4", "10.0.0.1:3", "swift:2"]);
    a.settle(1);
    assert_eq!(a.node.seeds(), [at(3), at(2)]);
    drop(slow);
    a.settle(0);
    assert_eq!(a.node.seeds(), [at(4), at(3), at(2)]);
}

#[test]
fn the_previous_seeds_serve_until_a_new_name_has_resolved() {
    let slow = SLOW.lock();
    let mut a = Fixture::new(1, &["10.0.0.1:2"]);
    a.resolver.set_seeds(&texts(&["slow:3"])).unwrap();
    a.poll();
    assert_eq!(a.node.seeds(), [at(2)]);
    assert!(a.resolver.has_pending_seeds());
    drop(slow);
    a.settle(0);
    assert_eq!(a.node.seeds(), [at(3)]);
    assert!(!a.resolver.has_pending_seeds());
}

#[test]
fn a_late_answer_for_a_replaced_seed_is_ignored() {
    let slow = SLOW.lock();
    let mut a = Fixture::new(1, &["slow:2"]);
    a.poll();
    a.resolver.set_seeds(&texts(&["10.0.0.1:3"])).unwrap();
    assert!(a.resolver.set_seeds(&texts(&["no where"])).is_err());
    drop(slow);
    assert_eq!(a.settle(0), None);
    assert_eq!(a.node.seeds(), [at(3)]);
}

#[test]
fn lookups_are_bounded_however_often_the_seeds_are_replaced() {
    let slow = SLOW.lock();
    let mut a = Fixture::new(1, &[]);
    for port in 2..100 {
        a.resolver.set_seeds(&[format!("slow:{port}")]).unwrap();
        assert_eq!(a.poll(), None);
    }
    assert_eq!(a.resolver.running.len(), MAX_LOOKUPS);
    drop(slow);
    a.settle(0);
    assert_eq!(a.node.seeds(), [at(99)]);
}

#[test]
fn an_unchanged_answer_keeps_seeds_that_were_set_by_command() {
    let mut a = Fixture::new(1, &["seed:2"]);
    a.settle(0);
    let seeds = vec![at(2), at(3)];
    let command = Command::SetSeeds { seeds };
    a.node.handle_command(a.now, command).unwrap();
    a.delays::<3>();
    assert_eq!(a.node.seeds(), [at(2), at(3)]);
}

#[test]
fn a_changed_answer_keeps_seeds_that_were_added_by_command() {
    let mut a = Fixture::new(1, &["seed:2"]);
    a.settle(0);
    let seeds = vec![at(2), at(3)];
    let command = Command::SetSeeds { seeds };
    a.node.handle_command(a.now, command).unwrap();
    a.resolver.lookup = |_| Ok(vec![at(4)]);
    a.delays::<2>();
    assert_eq!(a.node.seeds(), [at(4), at(3)]);
    a.resolver.lookup = |_| Ok(vec![at(3)]);
    a.delays::<2>();
    assert_eq!(a.node.seeds(), [at(3)]);
    a.resolver.lookup = |_| Ok(vec![at(4)]);
    a.delays::<2>();
    assert_eq!(a.node.seeds(), [at(4), at(3)]);
    a.resolver.set_seeds(&texts(&["10.0.0.1:5"])).unwrap();
    a.settle(0);
    assert_eq!(a.node.seeds(), [at(5)]);
}

#[test]
fn a_long_interval_does_not_delay_the_lookups_of_a_joining_node() {
    let mut a = Fixture::new(1, &["missing"]);
    let mut config = Config::new("1", at(1));
    config.node.interval = Duration::from_secs(10);
    config.node.seeds_to_come = true;
    a.node = config
        .node(at(1), [1; 32], UnixTime::from_millis(1))
        .unwrap();
    assert_eq!(a.delays(), [2, 2]);
}

#[test]
#[cfg(not(feature = "srv"))]
fn an_srv_seed_is_refused_without_the_feature() {
    let seeds = texts(&["_gossip._udp.example"]);
    let refused = Fixture::new(1, &[]).resolver.set_seeds(&seeds);
    assert!(refused.unwrap_err().to_string().contains("`srv` feature"));
}
