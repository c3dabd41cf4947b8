//! The CPU time, memory and longest call of one node with a very large member table.
//!
//! ```sh
//! cargo bench -p gossip-conformance --bench large_table
//! cargo bench -p gossip-conformance --bench large_table -- 5000
//! ```
//!
//! The argument replaces the default of 66,000 members.
//!
//! The measured node joins through a real seed. All other members are scripted: they send
//! heartbeats and answer pings, and the seed answers their exchanges. A call is one input together
//! with polling its outputs, in thread CPU time.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    missing_docs,
    reason = "a benchmark may panic, and has no public API"
)]

use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use core::time::Duration;
use std::alloc::System;
use std::collections::BTreeSet;

use cap::Cap;
use conformance::forge::{self, Body, Known, framed, message};
use cpu_time::ThreadTime;
use gossip_core::{Config, Event, Identity, Instant, Node, NodeId, UnixTime};
use xxhash_rust::xxh3::xxh3_64;

#[global_allocator]
static ALLOCATOR: Cap<System> = Cap::new(System, usize::MAX);

const START_MS: u64 = 1_767_225_600_000;
/// The scripted members started an hour before the real nodes.
const BORN_MS: u64 = START_MS - 3_600_000;
/// The network delay, and the time between two changes.
const TICK_MS: u64 = 10;
/// The number of members that change in each phase.
const CHANGES: u32 = 1000;
/// Keeps the seed, which answers for all members, within the response budget of one (rule E11b).
const ANSWER_BYTES_PER_TICK: usize = 3000;
const SEED: usize = 0;
const MEASURED: usize = 1;
/// Members below this number are real nodes.
const FIRST_SCRIPTED: u32 = 2;
const FIRST_IP: u32 = Ipv4Addr::new(10, 0, 0, 1).to_bits();
/// The capability set of a current member without a map.
const CAPABILITIES: u8 = 0x73;
const UP: u8 = 1;
const LEFT: u8 = 3;

fn address(member: u32) -> SocketAddr {
    SocketAddr::from(((FIRST_IP + member).to_be_bytes(), 7946))
}

fn id(member: u32) -> u64 {
    xxh3_64(&member.to_le_bytes())
}

fn sender(member: u32) -> Body {
    Body::from(id(member), BORN_MS << 16)
}

/// What the measured node has done in a phase.
#[derive(Default)]
struct Tally {
    cpu: Duration,
    longest: Duration,
    calls: u32,
    ups: u32,
    updates: u32,
    leaves: u32,
    removals: u32,
}

#[derive(Default)]
struct Cluster {
    nodes: Vec<Node>,
    /// The start of a datagram body from each real node.
    senders: [Body; 2],
    elapsed_ms: u64,
    /// The sender, receiver and bytes of each datagram that the real nodes have sent.
    in_flight: Vec<(usize, SocketAddr, Vec<u8>)>,
    /// The scripted members to which each real node sends heartbeats.
    neighbours: BTreeSet<(usize, u32)>,
    /// A real datagram, from which the frame header is copied.
    real: Vec<u8>,
    /// The bytes of answers that count against the next ticks.
    backlog: usize,
    tally: Tally,
    /// The heap bytes of the measured node.
    heap: usize,
}

impl Cluster {
    fn now(&self) -> Instant {
        Instant::from_nanos(self.elapsed_ms * 1_000_000)
    }

    fn start_node(&mut self, members: u32) {
        let number = u8::try_from(self.nodes.len()).unwrap();
        let before = ALLOCATOR.allocated();
        let mut config = Config::lan();
        config.seeds = vec![address(0)];
        config.max_members = members + CHANGES;
        config.remove_after = Duration::from_secs(120);
        let identity = Identity::new(&format!("n{number}"), address(number.into())).unwrap();
        let wall = UnixTime::from_millis(START_MS + self.elapsed_ms);
        let node = Node::new(config, identity, [number; 32], self.now(), wall).unwrap();
        self.heap = ALLOCATOR.allocated() - before;
        self.senders[self.nodes.len()] =
            Body::from(node.id().as_u64(), node.generation().stamp().to_bits());
        self.nodes.push(node);
    }

    /// Gives a node one input and polls its outputs.
    fn call(&mut self, at: usize, input: impl FnOnce(&mut Node, Instant)) {
        let (now, mut buffer, mut ignored) = (self.now(), [0; 1400], Tally::default());
        let tally = if at == MEASURED {
            &mut self.tally
        } else {
            &mut ignored
        };
        let Some(node) = self.nodes.get_mut(at) else {
            return;
        };
        let (mut other_heap, began) = (ALLOCATOR.allocated() - self.heap, ThreadTime::now());
        input(node, now);
        while let Some(transmit) = node.poll_transmit(now, &mut buffer) {
            let before = ALLOCATOR.allocated();
            self.in_flight
                .push((at, transmit.to, transmit.payload.to_vec()));
            other_heap += ALLOCATOR.allocated() - before;
        }
        while let Some(event) = node.poll_event() {
            match event {
                Event::MemberUp { .. } => tally.ups += 1,
                Event::AttributeChanged { .. } => tally.updates += 1,
                Event::MemberLeft { .. } => tally.leaves += 1,
                Event::MemberRemoved { .. } => tally.removals += 1,
                Event::MemberDown { .. } | Event::Lagged => assert_eq!(at, SEED, "{event:?}"),
                _ => {}
            }
        }
        let took = began.elapsed();
        tally.cpu += took;
        tally.longest = tally.longest.max(took);
        tally.calls += 1;
        if at == MEASURED {
            self.heap = ALLOCATOR.allocated() - other_heap;
        }
    }

    fn deliver(&mut self, to: usize, from: u32, body: &Body) {
        let datagram = framed(&self.real, &body.0);
        self.call(to, |node, now| {
            node.handle_datagram(now, address(from), &datagram)
        });
    }

    /// Pushes a scripted member's log, with one attribute, to the real nodes.
    fn publish(&mut self, member: u32, revision: u8, status: u8) {
        let age = START_MS - BORN_MS + self.elapsed_ms;
        let [a, b, c, d] = (FIRST_IP + member).to_be_bytes();
        let [e, f] = address(member).port().to_be_bytes();
        let frontier = 5 + 2 * u64::from(revision);
        let log = Body::default()
            .entry(1, 0, &[0], Some(&[a, b, c, d, e, f]))
            .entry(2, 0, &[1], Some(format!("node-{member}").as_bytes()))
            .entry(3, 0, &[11], Some(&[CAPABILITIES]))
            .entry(frontier - 1, age, b"load", Some(&[revision]))
            .entry(frontier, age, &[2], Some(&[status]));
        let known = Known {
            origin: id(member),
            generation: BORN_MS << 16,
            frontier,
        };
        for to in 0..self.nodes.len() {
            // Only a known member may introduce an address.
            let push = self.senders[1 - to]
                .clone()
                .push()
                .delta(known, 0, frontier, 0, &log.0);
            self.deliver(to, u32::from(to == SEED), &push);
        }
    }

    /// Changes one member per tick.
    fn change(&mut self, first: u32, revision: u8, status: u8) {
        for member in first..first + CHANGES {
            self.publish(member, revision, status);
            self.tick();
        }
    }

    fn route(&mut self, from: usize, to: SocketAddr, datagram: &[u8]) {
        let IpAddr::V4(ip) = to.ip() else { return };
        let member = ip.to_bits() - FIRST_IP;
        let kind = forge::kind(datagram);
        // A node receives as many exchanges as it starts, so the measured one gets the seed's.
        if member < FIRST_SCRIPTED || from == SEED && kind == Some(message::EXCHANGE) {
            let source = address(u32::try_from(from).unwrap());
            self.call(1 - from, |node, now| {
                node.handle_datagram(now, source, datagram)
            });
        } else if from == MEASURED && kind == Some(message::EXCHANGE) {
            self.answer_for(member, datagram);
        } else if let Some(token) = forge::token(datagram) {
            let mut pong = sender(member).pong();
            pong.0.extend(token);
            self.deliver(from, member, &pong);
        } else if kind == Some(message::HEARTBEAT) {
            self.neighbours.insert((from, member));
        }
    }

    /// Lets the seed answer an exchange step in the name of a scripted member.
    fn answer_for(&mut self, member: u32, step: &[u8]) {
        if self.backlog >= ANSWER_BYTES_PER_TICK {
            return self
                .in_flight
                .push((MEASURED, address(member), step.to_vec()));
        }
        let (first, measured) = (self.in_flight.len(), address(1));
        self.call(SEED, |node, now| node.handle_datagram(now, measured, step));
        for (from, to, datagram) in self.in_flight.split_off(first) {
            if to == measured && forge::kind(&datagram) == Some(message::EXCHANGE) {
                self.backlog += datagram.len();
                let mut answer = sender(member);
                answer.0.extend(&forge::body(&datagram)[forge::SENDER..]);
                self.deliver(MEASURED, member, &answer);
            } else {
                self.in_flight.push((from, to, datagram));
            }
        }
    }

    fn tick(&mut self) {
        self.elapsed_ms += TICK_MS;
        self.backlog = self.backlog.saturating_sub(ANSWER_BYTES_PER_TICK);
        for (from, to, datagram) in core::mem::take(&mut self.in_flight) {
            self.route(from, to, &datagram);
        }
        if self.elapsed_ms.is_multiple_of(1000) {
            self.neighbours.retain(|(at, member)| {
                self.nodes[*at].phi(NodeId::from_u64(id(*member))).is_some()
            });
            for (to, member) in self.neighbours.clone() {
                self.deliver(
                    to,
                    member,
                    &sender(member).heartbeat(self.elapsed_ms / 1000),
                );
            }
        }
        for at in 0..self.nodes.len() {
            if self.nodes[at]
                .poll_timeout()
                .is_some_and(|due| due <= self.now())
            {
                self.call(at, Node::handle_timeout);
            }
        }
    }

    fn run(&mut self, seconds: u64) {
        (0..seconds * 1000 / TICK_MS).for_each(|_| self.tick());
    }

    /// Runs a phase until `is_done` holds and the tables agree, and prints its row.
    fn phase(&mut self, name: &str, act: impl FnOnce(&mut Self), is_done: impl Fn(&Tally) -> bool) {
        let began = self.elapsed_ms;
        self.tally = Tally::default();
        act(self);
        while !is_done(&self.tally)
            || self.nodes[SEED].table_hash() != self.nodes[MEASURED].table_hash()
        {
            assert!(self.elapsed_ms - began < 3_600_000, "{name} never ends");
            if self.tally.ups > 0 && self.elapsed_ms.is_multiple_of(5000) {
                let (
                    known,
                    Tally {
                        ups, cpu, longest, ..
                    },
                ) = (self.nodes[MEASURED].metrics().members, &self.tally);
                let seconds = (self.elapsed_ms - began) / 1000;
                eprintln!(
                    "{name}, {seconds} s: {known} known, {ups} reported, CPU {cpu:.1?}, longest {longest:.1?}"
                );
            }
            self.tick();
        }
        let Tally {
            cpu,
            longest,
            calls,
            ..
        } = self.tally;
        let (took, kilobytes) = (
            Duration::from_millis(self.elapsed_ms - began),
            self.heap / 1000,
        );
        println!("| {name} | {took:.1?} | {calls} | {cpu:.1?} | {longest:.1?} | {kilobytes} kB |");
    }
}

/// A cluster of `members`, except for the measured node.
fn cluster(members: u32) -> Cluster {
    let mut cluster = Cluster::default();
    cluster.start_node(members);
    // An earlier process of the measured node introduces the scripted members to the seed.
    cluster.start_node(members);
    while cluster.in_flight.is_empty() {
        cluster.tick();
    }
    (_, _, cluster.real) = cluster.in_flight.remove(0);
    cluster.run(5);
    cluster.nodes.pop();
    for member in FIRST_SCRIPTED..members {
        cluster.publish(member, 0, UP);
        cluster.in_flight.clear();
    }
    cluster.run(30);
    assert_eq!(cluster.nodes[SEED].metrics().members, u64::from(members));
    cluster
}

fn main() {
    conformance::pipe::exit_when_broken();
    let size = std::env::args().skip(1).find(|arg| !arg.starts_with('-'));
    let Ok(members @ 2000..=500_000) = size.map_or(Ok(66_000_u32), |size| size.parse()) else {
        eprintln!("error: give a number of members from 2000 to 500000");
        std::process::exit(2);
    };
    let mut cluster = cluster(members);
    println!("| {members} members | Virtual time | Calls | CPU | Longest call | Heap |");
    println!("|---|---|---|---|---|---|");
    cluster.phase(
        "join",
        |it| it.start_node(members),
        |it| it.ups >= members - 1,
    );
    // The probes that the join has queued take minutes to drain.
    cluster.phase("settling", |it| it.run(900), |_| true);
    cluster.phase("idle", |it| it.run(60), |_| true);
    cluster.phase(
        "1,000 updates",
        |it| it.change(FIRST_SCRIPTED, 1, UP),
        |it| it.updates == CHANGES,
    );
    cluster.phase(
        "1,000 joins",
        |it| it.change(members, 0, UP),
        |it| it.ups == CHANGES,
    );
    cluster.phase(
        "1,000 leaves",
        |it| it.change(FIRST_SCRIPTED, 2, LEFT),
        |it| it.leaves == CHANGES,
    );
    cluster.phase("until their removal", |_| (), |it| it.removals == CHANGES);
    cluster.phase("idle with tombstones", |it| it.run(60), |_| true);
}
