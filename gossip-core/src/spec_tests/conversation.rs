//! A recorded session between real nodes, datagram by datagram.

use core::net::SocketAddr;
use core::time::Duration;
use std::format;
use std::string::{String, ToString};
use std::vec::Vec;

use serde_json::{Value, json};

use super::datagram::{datagram, dump};
use super::document::{assert_holds, lines, put_block, read};
use super::examples::{CLUSTER, START_UNIX_MS};
use super::trace::hex;
use crate::api::event::Event;
use crate::base::key_value::{Key, Policy};
use crate::base::time::{Instant, UnixTime};
use crate::{Command, Config, Identity, Node};

pub(super) fn at(millis: u64) -> Instant {
    Instant::from_origin(Duration::from_millis(millis))
}

pub(super) fn address(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// A sent datagram.
#[derive(Clone, Debug)]
pub(super) struct Sent {
    /// Milliseconds since the start.
    pub(super) at: u64,
    pub(super) from: SocketAddr,
    pub(super) to: SocketAddr,
    pub(super) bytes: Vec<u8>,
    pub(super) is_lost: bool,
}

/// Nodes on a network without latency. The first has port 1, the second port 2, and so on.
#[derive(Default)]
pub(super) struct Network {
    pub(super) nodes: Vec<Node>,
    /// The emitted events, each with its time and its node's port.
    pub(super) events: Vec<(u64, u16, Event)>,
    /// Datagrams from the first of these ports to the second are dropped.
    pub(super) cut: Option<(u16, u16)>,
    /// The port of a crashed node.
    pub(super) dead: Option<u16>,
}

impl Network {
    /// Starts the next node.
    pub(super) fn start(&mut self, now: u64, name: &str, seeds: &[u16]) {
        let port = u16::try_from(self.nodes.len() + 1).unwrap();
        let mut config = Config::lan();
        config.cluster = CLUSTER.into();
        config.seeds = seeds.iter().map(|port| address(*port)).collect();
        let identity = Identity::new(name, address(port)).unwrap();
        let seed = [u8::try_from(port).unwrap(); 32];
        let wall = UnixTime::from_millis(START_UNIX_MS + now);
        let mut node = Node::new(config, identity, seed, at(now), wall).unwrap();
        node.start_alone();
        self.nodes.push(node);
    }

    pub(super) fn command(&mut self, now: u64, port: u16, command: Command) {
        let node = &mut self.nodes[usize::from(port) - 1];
        node.handle_command(at(now), command).unwrap();
    }

    /// Delivers a datagram, if there is a node at its address.
    pub(super) fn deliver(&mut self, now: u64, from: SocketAddr, to: SocketAddr, bytes: &[u8]) {
        if let Some(node) = self.nodes.get_mut(usize::from(to.port()) - 1) {
            node.handle_datagram(at(now), from, bytes);
        }
    }

    /// Runs everything that is due at `now`, and returns the datagrams sent.
    pub(super) fn step(&mut self, now: u64) -> Vec<Sent> {
        let mut all = Vec::new();
        loop {
            let before = all.len();
            for (turn, port) in (0..self.nodes.len()).zip(1..) {
                if self.dead == Some(port) {
                    continue;
                }
                let node = &mut self.nodes[turn];
                if node.poll_timeout().is_some_and(|due| due <= at(now)) {
                    node.handle_timeout(at(now));
                }
                let mut buffer = [0; 1400];
                while let Some(sent) = self.nodes[turn].poll_transmit(at(now), &mut buffer) {
                    let is_lost = self.cut == Some((port, sent.to.port()));
                    let sent = Sent {
                        at: now,
                        from: address(port),
                        to: sent.to,
                        bytes: sent.payload.to_vec(),
                        is_lost,
                    };
                    if !is_lost {
                        self.deliver(now, sent.from, sent.to, &sent.bytes);
                    }
                    all.push(sent);
                }
                while let Some(event) = self.nodes[turn].poll_event() {
                    self.events.push((now, port, event));
                }
            }
            if all.len() == before {
                return all;
            }
        }
    }

    pub(super) fn run(&mut self, from: u64, to: u64) -> Vec<Sent> {
        (from..to).flat_map(|now| self.step(now)).collect()
    }
}

/// The times of the scripted steps, in milliseconds.
const JOIN_AT_MS: u64 = 2000;
const WRITE_AT_MS: u64 = 62_000;
const THIRD_JOIN_AT_MS: u64 = 64_000;
const PARTITION_AT_MS: u64 = 70_000;
const HEAL_AT_MS: u64 = 76_000;
const LEAVE_AT_MS: u64 = 80_000;
const END_AT_MS: u64 = 81_000;

/// The node names, in port order.
const NAMES: [&str; 3] = ["a", "b", "c"];

/// Runs the script: `b` joins `a`, and they idle for a minute. `b` writes to the map. `c` joins.
/// Datagrams from `b` to `a` are dropped for a while, so `a` votes against `b`, which refutes the
/// vote. Then `b` leaves.
fn record() -> (Vec<Sent>, Network) {
    let mut network = Network::default();
    let mut sent = Vec::new();
    network.start(0, "a", &[]);
    for now in 0..END_AT_MS {
        match now {
            JOIN_AT_MS => network.start(now, "b", &[1]),
            WRITE_AT_MS => {
                let put = Command::Put {
                    key: Key::new("color").unwrap(),
                    value: crate::Value::new("red").unwrap(),
                    policy: Policy::LastWriteWins,
                    lifetime: None,
                };
                network.command(now, 2, put);
            }
            THIRD_JOIN_AT_MS => network.start(now, "c", &[1]),
            PARTITION_AT_MS => network.cut = Some((2, 1)),
            HEAL_AT_MS => network.cut = None,
            LEAVE_AT_MS => network.command(now, 2, Command::Leave),
            _ => {}
        }
        sent.extend(network.step(now));
    }
    (sent, network)
}

fn name_of(address: SocketAddr) -> &'static str {
    NAMES[usize::from(address.port()) - 1]
}

/// Renders a datagram as text.
fn transcript(sent: &Sent) -> String {
    let (from, to) = (name_of(sent.from), name_of(sent.to));
    let (at, len) = (sent.at, sent.bytes.len());
    format!(
        "{at} ms: {from} to {to}, {len} bytes\n{}",
        dump(&datagram(&sent.bytes))
    )
}

fn decoded(sent: &Sent) -> Value {
    datagram(&sent.bytes).value
}

/// Whether a datagram's decoded items contain this text.
fn carries(sent: &Sent, what: &str) -> bool {
    decoded(sent)["items"].to_string().contains(what)
}

#[test]
fn the_recorded_conversation_matches_real_nodes() {
    const PAGE: &str = "docs/MINIMAL.md";
    let (sent, network) = record();
    let is = |sent: &Sent, kind: &str| decoded(sent)["message"]["kind"] == kind;
    let from = |sent: &Sent, name: &str, since: u64| name_of(sent.from) == name && sent.at >= since;
    let find =
        |what: &dyn Fn(&Sent) -> bool| transcript(sent.iter().find(|sent| what(sent)).unwrap());

    let joining = sent.iter().filter(|sent| {
        sent.at >= JOIN_AT_MS
            && ["Exchange", "Ping", "Push"]
                .iter()
                .any(|kind| is(sent, kind))
    });
    let joining: Vec<String> = joining.take(5).map(transcript).collect();
    let [syn, ping, again, answer, up] = &joining[..] else {
        panic!("five datagrams");
    };
    let is_vote = |sent: &Sent| {
        from(sent, "a", PARTITION_AT_MS) && carries(sent, "\"votes\":[{") && sent.to == address(2)
    };
    let vote = sent.iter().find(|sent| is_vote(sent)).unwrap();
    let mut page = read(PAGE);
    for (name, text) in [
        ("syn", syn),
        ("ping", ping),
        ("syn-again", again),
        ("answer", answer),
        ("up", up),
        (
            "heartbeat",
            &find(&|sent| from(sent, "b", JOIN_AT_MS) && sent.bytes.len() < 20),
        ),
        (
            "rest",
            &find(&|sent| from(sent, "b", 20_000) && is(sent, "Exchange")),
        ),
        ("vote", &transcript(vote)),
        (
            "refutation",
            &find(&|sent| from(sent, "b", vote.at) && carries(sent, "\"status\":\"up\"")),
        ),
        (
            "leaving",
            &find(&|sent| from(sent, "b", LEAVE_AT_MS) && carries(sent, "leaving")),
        ),
        (
            "left",
            &find(&|sent| from(sent, "b", LEAVE_AT_MS) && carries(sent, "\"left\"")),
        ),
    ] {
        put_block(&mut page, name, text);
    }
    assert_holds(PAGE, &page);

    let mut steps: Vec<(u64, Value)> = Vec::new();
    for sent in &sent {
        let mut step = json!({
            "at": sent.at,
            "from": name_of(sent.from),
            "to": name_of(sent.to),
            "bytes": hex(&sent.bytes),
        });
        // The idle minute is repetitive, so it is not decoded.
        if !(4000..WRITE_AT_MS).contains(&sent.at) {
            step["says"] = decoded(sent);
        }
        if sent.is_lost {
            step["lost"] = true.into();
        }
        steps.push((sent.at, step));
    }
    for (at, port, event) in &network.events {
        let event = format!("{event:?}");
        let event = event.split([' ', '(']).next().unwrap_or_default();
        let node = name_of(address(*port));
        steps.push((*at, json!({ "at": at, "node": node, "event": event })));
    }
    steps.sort_by_key(|(at, _)| *at);
    let steps: Vec<Value> = steps.into_iter().map(|(_, step)| step).collect();
    let about = "A session between the nodes a, b and c of the cluster test, at 127.0.0.1:1, :2 \
        and :3. Times are milliseconds since 1767225600000. Steps are in chronological \
        order. See docs/MINIMAL.md.";
    assert_holds(
        "vectors/conversation.json",
        &lines(about, &[("steps", steps)]),
    );
}
