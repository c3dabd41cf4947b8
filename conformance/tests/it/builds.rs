//! Builds with the same frame version understand each other's datagrams.
//!
//! The other test vectors are regenerated from the code, but `cluster.txt` is not. It holds the
//! datagrams that release 0.12.0 sent in a small cluster, and they are replayed to nodes of this
//! build. It is recorded again only when the frame version changes, or that release is refused.

use core::fmt::Write as _;
use core::net::SocketAddr;
use core::time::Duration;
use std::{env, fs};

use conformance::testkit::{WALL, address, key, value};
use gossip_core::{
    Command, Config, DownReason, Event, Identity, Instant, JoinCause, Name, Node, NodeId, UnixTime,
};

const FILE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../gossip-core/vectors/cluster.txt"
);

/// The name and start time of each node, in milliseconds. The first is the seed.
const NODES: [(&str, u64); 4] = [("a", 0), ("b", 500), ("c", 1000), ("d", 1500)];
/// When `d` crashes. The others vote it down before `b` leaves.
const CRASHES: u64 = 7000;
const LEAVES: u64 = 13_000;
const END: u64 = 15_000;

/// The nodes that this build replaces, one at a time: `b` and `c`.
const LISTENERS: [usize; 2] = [1, 2];

fn at(millis: u64) -> Instant {
    Instant::from_origin(Duration::from_millis(millis))
}

fn start(number: usize) -> Node {
    let (name, starts) = NODES[number];
    let mut config = Config::lan();
    config.seeds = (0..number.min(1)).map(address).collect();
    // A recording cannot respond to the requests of a hand-over.
    config.leave_timeout = Duration::ZERO;
    let identity = Identity::new(name, address(number)).unwrap();
    let seed = [u8::try_from(number).unwrap(); 32];
    let wall = UnixTime::from_millis(WALL + starts);
    let mut node = Node::new(config, identity, seed, at(starts), wall).unwrap();
    // The recorded nodes start their cluster at once.
    node.skip_start_wait();
    node
}

/// The command that a node receives in this millisecond, if any.
fn command(now: u64, number: usize) -> Option<Command> {
    match (now, number) {
        (4000, 0) => Some(Command::Set {
            key: key("role"),
            value: value("db"),
        }),
        (5000, 0) => Some(Command::put(key("color"), value("red"))),
        (LEAVES, 1) => Some(Command::Leave),
        _ => None,
    }
}

/// A datagram in flight to node `to`.
struct Sent {
    now: u64,
    from: SocketAddr,
    to: usize,
    bytes: Vec<u8>,
}

/// Runs a node's command and timers for this millisecond, and returns what it sends.
fn step(node: &mut Node, number: usize, now: u64) -> Vec<Sent> {
    if let Some(command) = command(now, number) {
        node.handle_command(at(now), command).unwrap();
    }
    if node.poll_timeout().is_some_and(|due| due <= at(now)) {
        node.handle_timeout(at(now));
    }
    let mut buffer = [0; 1400];
    let mut sent = Vec::new();
    while let Some(transmit) = node.poll_transmit(at(now), &mut buffer) {
        let to = (0..NODES.len()).find(|number| address(*number) == transmit.to);
        sent.push(Sent {
            now,
            from: address(number),
            to: to.unwrap(),
            bytes: transmit.payload.to_vec(),
        });
    }
    sent
}

/// Records the datagrams sent to the listeners, one per line: the time in milliseconds, the sender,
/// the receiver and the bytes.
fn record() -> String {
    let mut nodes: [Option<Node>; NODES.len()] = [const { None }; NODES.len()];
    let mut lines = String::new();
    for now in 0..END {
        let mut under_way = Vec::new();
        for (number, place) in nodes.iter_mut().enumerate() {
            if now == NODES[number].1 {
                *place = Some(start(number));
            }
            if let Some(node) = place {
                under_way.extend(step(node, number, now));
            }
        }
        if now == CRASHES {
            nodes[3] = None;
        }
        // Datagrams arrive immediately, and replies are sent in the next millisecond.
        for Sent {
            from, to, bytes, ..
        } in under_way
        {
            if LISTENERS.contains(&to) {
                write!(lines, "{now} {from} {} ", address(to)).unwrap();
                bytes
                    .iter()
                    .for_each(|byte| write!(lines, "{byte:02x}").unwrap());
                lines.push('\n');
            }
            if let Some(node) = &mut nodes[to] {
                node.handle_datagram(at(now), from, &bytes);
            }
        }
    }
    lines
}

fn read(recording: &str) -> Vec<Sent> {
    let sent = recording.lines().map(|line| {
        let fields: Vec<&str> = line.split(' ').collect();
        let to: SocketAddr = fields[2].parse().unwrap();
        let byte = |at| u8::from_str_radix(&fields[3][at..at + 2], 16).unwrap();
        Sent {
            now: fields[0].parse().unwrap(),
            from: fields[1].parse().unwrap(),
            to: (0..NODES.len())
                .find(|number| address(*number) == to)
                .unwrap(),
            bytes: (0..fields[3].len()).step_by(2).map(byte).collect(),
        }
    });
    sent.collect()
}

/// The frame version, which is the first byte of a datagram.
fn version(sent: &[Sent]) -> Option<u8> {
    sent.first()?.bytes.first().copied()
}

/// Replays to a new node the datagrams recorded for its position. Returns the node and its events.
fn replay(listener: usize, sent: &[Sent]) -> (Node, Vec<Event>) {
    let mut node = start(listener);
    let mut events = Vec::new();
    for now in NODES[listener].1..END {
        step(&mut node, listener, now);
        for sent in sent
            .iter()
            .filter(|sent| (sent.now, sent.to) == (now, listener))
        {
            node.handle_datagram(at(now), sent.from, &sent.bytes);
        }
        events.extend(core::iter::from_fn(|| node.poll_event()));
    }
    (node, events)
}

#[test]
fn recorded_traffic_of_an_earlier_build_is_understood() {
    let ours = version(&step(&mut start(1), 1, NODES[1].1));
    let mut sent = read(&fs::read_to_string(FILE).unwrap_or_default());
    if version(&sent) != ours && env::var_os("GOSSIP_WRITE").is_some() {
        let recording = record();
        fs::write(FILE, &recording).unwrap();
        sent = read(&recording);
    }
    assert_eq!(
        version(&sent),
        ours,
        "the frame version differs from that in {FILE}. Record a cluster of this version: \
         GOSSIP_WRITE=1 cargo test -p gossip-conformance --test it -- builds"
    );
    for listener in LISTENERS {
        let (node, events) = replay(listener, &sent);
        let assert_reported = |what: &str, is_expected: &dyn Fn(&Event) -> bool| {
            assert!(
                events.iter().any(is_expected),
                "{} did not report {what}. If this build changes an encoding, raise the \
                 frame version or accept both encodings. The events were {events:#?}",
                NODES[listener].0
            );
        };
        let is = |id: &NodeId, name| *id == NodeId::of(&Name::new(name).unwrap());
        assert_reported("that it knows the members", &|event| {
            matches!(
                event,
                Event::Joined {
                    cause: JoinCause::Learned,
                    ..
                }
            )
        });
        assert_reported("an attribute", &|event| {
            let expected = (key("role"), Some(value("db")));
            matches!(event, Event::AttributeChanged { key, value, .. } if (key, value) == (&expected.0, &expected.1))
        });
        assert_reported(
            "a member that others voted down",
            &|event| matches!(event, Event::MemberDown { id, votes: 2.., reason: DownReason::Votes, .. } if is(id, "d")),
        );
        assert_reported("a departure", &|event| match event {
            Event::LeaveCompleted => listener == 1,
            Event::MemberLeft { id, .. } => is(id, "b"),
            _ => false,
        });
        let color = node.get(&key("color")).map(|read| read.value.to_vec());
        assert_eq!(color.as_deref(), Some(&b"red"[..]), "in the shared map");
        let metrics = node.metrics();
        let refused = metrics.dropped.total() - metrics.dropped.unrecognised;
        assert_eq!((refused, metrics.items_skipped), (0, 0), "{metrics:?}");
    }
}
