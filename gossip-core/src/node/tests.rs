//! Black-box tests of a node, through its inputs, outputs and views.
//!
//! Most tests drive one node directly. Those that need peers run them in lockstep, without delay or
//! loss; the simulator covers everything else.

#[cfg(all(feature = "unstable-hosting", feature = "encryption"))]
mod affiliation;
#[cfg(feature = "map")]
mod backpressure;
#[cfg(feature = "map")]
mod batches;
mod broadcasts;
#[cfg(all(feature = "unstable-hosting", feature = "unstable"))]
mod capabilities;
#[cfg(feature = "compression")]
mod compression;
mod exchange_cost;
#[cfg(feature = "map")]
mod flows;
mod identity;
pub(crate) mod inputs;
mod joining;
#[cfg(feature = "map")]
mod large_datagrams;
#[cfg(all(feature = "map", feature = "store"))]
mod large_map;
#[cfg(all(feature = "map", feature = "std"))]
mod lateness;
mod leaving;
mod limits;
#[cfg(feature = "map")]
mod member_state;
#[cfg(all(feature = "messages", feature = "queries", feature = "unstable"))]
mod messages;
#[cfg(feature = "map")]
mod nat;
#[cfg(all(feature = "std", feature = "unstable"))]
mod outdated;
#[cfg(all(feature = "map", feature = "encryption"))]
mod overtaking;
#[cfg(feature = "unstable-hosting")]
mod padding;
mod queries;
mod readiness;
#[cfg(feature = "std")]
mod rejections;
mod settings;
#[cfg(feature = "store")]
mod storing;

use core::net::SocketAddr;
use core::time::Duration;
use std::vec::Vec;

use crate::api::command::{Command, CommandError};
use crate::api::config::Config;
use crate::api::event::Event;
use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, Identity, NodeId};
use crate::base::key_value::{Key, Value};
use crate::base::origin::Origin;
use crate::base::time::{Instant, UnixTime};
use crate::model::member_log::attribute::{
    ADDRESS, Declared, PublishedVote, STATUS, VOTES, encode_address, encode_votes,
};
use crate::model::member_log::log::Log;
use crate::model::membership::segment::Segment;
use crate::node::{Member, Node, Transmit};
use crate::protocol::trust::Source;
use crate::wire::datagram::{Encoder, Space};
use crate::wire::frame::{self, ClusterTag};
use crate::wire::message::{Delta, Item, Message, PushHead};

/// The wall clock when tests begin.
const WALL: UnixTime = UnixTime::from_millis(1_767_225_600_000);

fn at(millis: u64) -> Instant {
    Instant::from_origin(Duration::from_millis(millis))
}

fn address(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// The generation of a process that started `seconds` after the start of the test.
fn generation_after(seconds: u64) -> Generation {
    let millis = WALL.as_millis() + seconds * 1000;
    Generation::new(Stamp::at(UnixTime::from_millis(millis)))
}

fn config(change: impl FnOnce(&mut Config)) -> Config {
    let mut config = Config::lan();
    config.cluster = "test".into();
    change(&mut config);
    config
}

fn node_with(name: &str, port: u16, change: impl FnOnce(&mut Config)) -> Node {
    let identity = Identity::new(name, address(port)).unwrap();
    let mut node = Node::new(config(change), identity, [1; 32], Instant::ORIGIN, WALL).unwrap();
    node.start_alone();
    node
}

/// A node whose only seed is at this port.
fn node_with_seed(name: &str, port: u16, seed: u16) -> Node {
    node_with(name, port, |config| config.seeds = [address(seed)].into())
}

/// A node that is the first of its cluster.
fn node() -> Node {
    node_with("a", 1, |_| {})
}

fn own(node: &Node) -> Member<'_> {
    node.member(node.id()).unwrap()
}

/// Takes the next datagram that a node sends.
fn next(node: &mut Node, now: Instant) -> Option<(SocketAddr, Vec<u8>)> {
    let max = node.max_datagram();
    let mut buffer = [0; 8192];
    let Transmit { to, payload } = node.poll_transmit(now, &mut buffer)?;
    assert!(payload.len() <= max);
    Some((to, payload.to_vec()))
}

/// Takes all datagrams that a node sends.
fn sent(node: &mut Node, now: Instant) -> Vec<(SocketAddr, Vec<u8>)> {
    core::iter::from_fn(|| next(node, now)).collect()
}

/// Drains a node's datagrams and returns their destinations.
fn receivers(node: &mut Node, now: Instant) -> Vec<SocketAddr> {
    sent(node, now).into_iter().map(|(to, _)| to).collect()
}

/// Takes all events of a node.
fn events(node: &mut Node) -> Vec<Event> {
    core::iter::from_fn(|| node.poll_event()).collect()
}

fn set(node: &mut Node, key: &str, value: &[u8]) -> Result<(), CommandError> {
    let command = Command::Set {
        key: Key::new(key).unwrap(),
        value: Value::new(value).unwrap(),
    };
    node.handle_command(at(1), command)
}

fn set_seeds(node: &mut Node, now: Instant, ports: &[u16]) {
    let seeds = ports.iter().map(|port| address(*port)).collect();
    let command = Command::SetSeeds { seeds };
    node.handle_command(now, command).unwrap();
}

/// The entries of a member that is up, at this port.
fn entries_at(port: u16) -> Vec<u8> {
    let mut log = Log::new(Generation::ZERO);
    log.write(0, ADDRESS, Some(&encode_address(address(port))));
    log.write(0, STATUS, Some(Declared::Up.encode()));
    log.after(0).rest().to_vec()
}

/// Makes a node learn a member that is up at this port, and whose datagrams it accepts.
fn learn_supported(node: &mut Node, origin: u64, port: u16) {
    use crate::model::member_log::attribute::CAPABILITIES;

    let mut log = Log::new(Generation::ZERO);
    log.write(0, ADDRESS, Some(&encode_address(address(port))));
    log.write(0, CAPABILITIES, Some(&crate::Capability::own_set()));
    log.write(0, STATUS, Some(Declared::Up.encode()));
    let whole = Delta {
        upto: 3,
        frontier: 3,
        ..delta(origin, generation_after(0), log.after(0).rest())
    };
    push(node, at(1), whole);
}

/// The entries of a member at this port that publishes these votes.
fn entries_with_votes(port: u16, votes: &[PublishedVote]) -> Vec<u8> {
    let mut log = Log::new(Generation::ZERO);
    log.write(0, ADDRESS, Some(&encode_address(address(port))));
    log.write(0, VOTES, Some(&encode_votes(votes.iter(), usize::MAX)));
    log.after(0).rest().to_vec()
}

/// A vote against a member of which two entries are known.
const fn vote_against(subject: NodeId, generation: Generation) -> PublishedVote {
    PublishedVote {
        subject,
        generation,
        frontier: 2,
        age: 0,
    }
}

/// A complete delta of a log with two entries.
fn delta(origin: u64, generation: Generation, entries: &[u8]) -> Delta<'_> {
    Delta {
        origin: NodeId::from_u64(origin),
        generation,
        after: 0,
        upto: 2,
        frontier: 2,
        floor: 0,
        entries,
    }
}

/// A frame of the test cluster around a body.
fn framed(body: &[u8]) -> Vec<u8> {
    let mut buffer =
        std::vec![0; body.len() + frame::FRAME_HEADER_BYTES + frame::FRAME_TRAILER_BYTES];
    frame::body(&mut buffer).copy_from_slice(body);
    frame::seal(ClusterTag::of("test"), &mut buffer, body.len())
        .unwrap()
        .to_vec()
}

/// A datagram in which another member pushes a delta.
fn push_of(delta: Delta<'_>) -> Vec<u8> {
    let sender = Origin {
        id: NodeId::from_u64(u64::MAX),
        generation: generation_after(0),
    };
    let head = Message::Push(PushHead {
        tree: 0,
        segment: Segment::ALL,
    });
    let mut body = [0; 1350];
    let mut encoder = Encoder::new(Space::all(&mut body), sender, head).unwrap();
    assert!(encoder.item(&Item::Delta(delta)));
    let len = encoder.len();
    framed(&body[..len])
}

/// Delivers a push with one delta from a validated peer.
fn push(node: &mut Node, now: Instant, delta: Delta<'_>) {
    let from = address(9);
    let token = node.trust.token(now, from);
    let peer = Origin {
        id: NodeId::from_u64(9),
        generation: Generation::ZERO,
    };
    let source = Source {
        address: from,
        sender: peer,
    };
    let table = &mut node.members.table;
    assert!(node.trust.on_echo(now, table, source, token).is_some());
    node.handle_datagram(now, from, &push_of(delta));
}

/// Runs nodes on a network without delay, from `from` to `to` milliseconds. Returns the events of
/// each.
fn play(nodes: &mut [Node], from: u64, to: u64) -> Vec<Vec<Event>> {
    play_and_watch(nodes, from, to, |_| ())
}

/// Like [`play`], with a callback for every datagram.
fn play_and_watch(
    nodes: &mut [Node],
    from: u64,
    to: u64,
    mut watch: impl FnMut(&[u8]),
) -> Vec<Vec<Event>> {
    let mut emitted: Vec<Vec<Event>> = nodes.iter().map(|_| Vec::new()).collect();
    for now in (from..to).map(at) {
        for turn in 0..nodes.len() {
            let node = &mut nodes[turn];
            if node.poll_timeout().is_some_and(|due| due <= now) {
                node.handle_timeout(now);
            }
            let source = own(node).address();
            for (to, datagram) in sent(node, now) {
                watch(&datagram);
                let receivers = nodes.iter_mut().filter(|node| own(node).address() == to);
                for receiver in receivers {
                    receiver.handle_datagram(now, source, &datagram);
                }
            }
            emitted[turn].extend(events(&mut nodes[turn]));
        }
    }
    emitted
}
