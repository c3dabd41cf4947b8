//! The logic of the fuzz targets, as plain functions. Each target is a one-line wrapper, and a
//! test replays its corpus through the same code.

// `node_target.rs` is not a module. It is a complete target, for users to copy.

mod merge;
mod phi;
mod script;
#[cfg(not(target_family = "wasm"))]
mod stream;

use core::net::SocketAddr;
use core::time::Duration;

use gossip_core::{
    Command, Compression, Config, Dissection, Event, Identity, Instant, Key, MessageId, Node,
    QueryId, Status, Targets, UnixTime, Value,
};

use crate::forge;
use crate::report::{self, Kind};
use crate::sim::Time;
use crate::swarm::documents::revision;
pub use merge::merge;
pub use phi::phi;
pub use script::script;
#[cfg(not(target_family = "wasm"))]
pub use stream::stream;

/// The wall-clock time at which fuzzed nodes start: 2026-01-01.
const WALL: UnixTime = UnixTime::from_millis(1_767_225_600_000);

/// Three nodes on a network without delay or loss.
#[derive(Debug)]
pub(crate) struct Trio {
    nodes: Vec<Node>,
    now: Instant,
    /// Every datagram sent so far, up to a bound.
    recorded: Vec<Vec<u8>>,
    /// Whether the datagrams of flows are only recorded.
    is_losing_flows: bool,
    /// Whether an injected datagram comes from the address of the member that it names.
    is_spoofing: bool,
}

/// The size of a request or an answer that needs three datagrams.
const LARGE_PAYLOAD_BYTES: usize = 3000;
/// The last bytes of the inputs that [`Trio::calling`] runs.
const CALLING_MARKS: core::ops::RangeInclusive<u8> = 168..=191;

/// The maximum number of datagrams recorded for mutation.
const MAX_RECORDED: usize = 256;
/// The maximum number of datagrams that one input may cause: a full outbox of exchange steps.
const MAX_RESPONSES: usize = 1024 * 16;
/// The time for three nodes to join or to replicate a write. It is short because every input runs
/// the setup.
const SETTLE_TIME: Duration = Duration::from_millis(1500);
/// The time by which all three are up.
const MAX_UP_TIME: Duration = Duration::from_mins(1);
/// A small phi window, for targets that do not test failure detection. A new node computes
/// quantiles for every sample count, which would otherwise dominate the run time.
const FEW_SAMPLES: u8 = 8;

impl Trio {
    /// Creates three nodes that know each other and have a few attributes.
    ///
    /// # Panics
    /// If the cluster does not form, which is a bug in the core.
    #[must_use]
    pub(crate) fn formed() -> Self {
        let mut cluster = Self::of(|config| config.compression = Compression::On);
        (0..3).for_each(|number| cluster.introduce(number));
        cluster
    }

    /// Like [`Trio::formed`], but the recorded datagrams are compressed pushes.
    fn compressing() -> Self {
        let mut cluster = Self::formed();
        cluster.recorded.clear();
        for name in ["a", "b", "c", "d"] {
            let key = Key::new(name).expect("a valid key");
            let value = Value::new(format!("{name:.^400}")).expect("a valid value");
            if let Some(first) = cluster.nodes.first_mut() {
                let accepted = first.handle_command(cluster.now, Command::put(key, value));
                accepted.expect("the map has space");
            }
        }
        cluster.pass(Duration::from_millis(10));
        cluster
            .recorded
            .retain(|it| forge::kind(it) == Some(forge::message::PUSH));
        cluster
    }

    /// Like [`Trio::formed`], but a large request and a large answer are under way. Their parts have
    /// been recorded and lost.
    fn calling() -> Self {
        let mut cluster = Self::formed();
        // Only members that are up are queried.
        while !cluster.is_up() {
            assert!(
                cluster.now < Instant::from_origin(MAX_UP_TIME),
                "the nodes come up"
            );
            cluster.pass(Duration::from_secs(1));
        }
        cluster.recorded.clear();
        cluster.is_losing_flows = true;
        cluster.is_spoofing = true;
        let target: Vec<_> = cluster.nodes.iter().skip(1).take(1).map(Node::id).collect();
        for (id, size) in [(2, 0), (3, LARGE_PAYLOAD_BYTES)] {
            let command = Command::Query {
                id: QueryId(id),
                targets: Targets::Members(target.clone()),
                name: Key::new("large").expect("a valid key"),
                payload: Value::new(vec![b'q'; size]).expect("a valid value"),
                timeout: Duration::from_secs(8),
            };
            if let Some(first) = cluster.nodes.first_mut() {
                let asked = first.handle_command(cluster.now, command);
                asked.expect("the member receives large requests");
            }
            cluster.settle(0);
        }
        // The large request is polled meanwhile.
        cluster.pass(Duration::from_millis(300));
        cluster.is_losing_flows = false;
        cluster
    }

    /// Whether every node sees every member as up.
    fn is_up(&self) -> bool {
        let mut members = self.nodes.iter().flat_map(Node::members);
        members.all(|member| member.status() == Status::Up)
    }

    /// The address from which an injected datagram comes.
    fn source_of(&self, datagram: &[u8]) -> SocketAddr {
        let named = forge::body(datagram).first_chunk().copied();
        let named = named.map(u64::from_le_bytes).filter(|_| self.is_spoofing);
        let mut ids = self.nodes.iter().map(|node| node.id().as_u64());
        address(ids.position(|id| Some(id) == named).map_or(200, narrow))
    }

    /// Creates three nodes that encrypt with a key unknown to the fuzzer.
    #[cfg(feature = "encryption")]
    fn sealed() -> Self {
        Self::of(|config| config.keys = vec![gossip_core::SecretKey::new([7; 32])])
    }

    fn of(configure: fn(&mut Config)) -> Self {
        let nodes = (0..3).map(|number| node(number, configure)).collect();
        let mut cluster = Self {
            nodes,
            now: Instant::ORIGIN,
            recorded: Vec::new(),
            is_losing_flows: false,
            is_spoofing: false,
        };
        cluster.pass(SETTLE_TIME);
        let key = Key::new("role").expect("a valid key");
        let value = Value::new("db").expect("a valid value");
        let now = cluster.now;
        for node in &mut cluster.nodes {
            assert_eq!(node.metrics().live, 3, "the cluster has formed");
            let set = Command::Set {
                key: key.clone(),
                value: value.clone(),
            };
            node.handle_command(now, set).expect("the attribute fits");
        }
        cluster.pass(SETTLE_TIME);
        cluster.ask();
        cluster.send_messages();
        cluster.write_documents();
        cluster.broadcast();
        cluster
    }

    /// Sends a broadcast from the second node, so that all have a stream.
    fn broadcast(&mut self) {
        let name = Key::new("news").expect("a valid key");
        let payload = Value::default();
        if let Some(node) = self.nodes.get_mut(1) {
            let accepted = node.handle_command(self.now, Command::Broadcast { name, payload });
            accepted.expect("the node is up");
        }
        self.pass(Duration::from_millis(10));
    }

    /// Exchanges acknowledged messages between the first two nodes, so that both have sessions.
    fn send_messages(&mut self) {
        let ids: Vec<_> = self.nodes.iter().take(2).map(Node::id).collect();
        for (number, to) in ids.into_iter().rev().enumerate() {
            let topic = Key::new("job").expect("a valid key");
            let send = Command::send_acked(MessageId(1), to, topic, Value::default(), SETTLE_TIME);
            if let Some(node) = self.nodes.get_mut(number) {
                let accepted = node.handle_command(self.now, send);
                accepted.expect("the member is up");
            }
            self.settle(number);
        }
    }

    /// Writes a long key with a large value, a batch and a broadcast, whose datagrams the fuzzer can
    /// then mutate.
    fn write_documents(&mut self) {
        let broadcast = Command::Broadcast {
            name: Key::new("deploy").expect("a valid key"),
            payload: Value::default(),
        };
        for command in [revision(2, 0, &[0, 0]), revision(1, 0, &[2000]), broadcast] {
            if let Some(first) = self.nodes.first_mut() {
                let accepted = first.handle_command(self.now, command);
                accepted.expect("all members have the capabilities");
            }
        }
        self.pass(Duration::from_millis(100));
    }

    /// Sends a query from the first node to the others.
    fn ask(&mut self) {
        let command = Command::Query {
            id: QueryId(1),
            targets: Targets::All,
            name: Key::new("who").expect("a valid key"),
            payload: Value::default(),
            timeout: SETTLE_TIME,
        };
        if let Some(first) = self.nodes.first_mut() {
            let asked = first.handle_command(self.now, command);
            asked.expect("no query is open");
        }
        self.settle(0);
    }

    /// Validates the address that fuzzed datagrams come from, by answering the node's challenge.
    fn introduce(&mut self, number: usize) {
        let stranger = || forge::Body::from(1, 1);
        let syn = self.framed(&stranger().exchange(1, 0).0);
        let Some(node) = self.nodes.get_mut(number) else {
            return;
        };
        node.handle_datagram(self.now, address(200), &syn);
        let mut buffer = vec![0; node.max_datagram()];
        let challenge = node.poll_transmit(self.now, &mut buffer);
        let challenge = challenge.expect("an unknown address is challenged").payload;
        let token = forge::body(challenge)
            .get(17..)
            .unwrap_or_default()
            .to_vec();
        let mut echo = stranger().pong();
        echo.0.extend(token);
        let echo = self.framed(&echo.0);
        if let Some(node) = self.nodes.get_mut(number) {
            node.handle_datagram(self.now, address(200), &echo);
        }
    }

    /// Advances virtual time.
    pub(crate) fn pass(&mut self, time: Duration) {
        let end = self.now.saturating_add(time);
        while let Some(due) = self.nodes.iter().filter_map(Node::poll_timeout).min() {
            if due > end {
                break;
            }
            self.now = self.now.max(due);
            for number in 0..self.nodes.len() {
                if let Some(node) = self.nodes.get_mut(number) {
                    node.handle_timeout(self.now);
                    let next = node.poll_timeout();
                    assert!(
                        next.is_none_or(|next| next > self.now),
                        "deadlines move forward"
                    );
                }
                self.settle(number);
            }
        }
        self.now = end;
    }

    /// Frames a body, with the header copied from a real datagram.
    fn framed(&self, body: &[u8]) -> Vec<u8> {
        forge::framed(self.recorded.first().map_or(&[], Vec::as_slice), body)
    }

    /// Delivers a datagram from an outside address to a node, and processes all resulting traffic.
    ///
    /// # Panics
    /// If the datagram decodes but does not encode back to the same bytes.
    pub(crate) fn deliver(&mut self, number: usize, datagram: &[u8]) {
        let number = number.checked_rem(self.nodes.len()).unwrap_or(0);
        record_step(
            self.now,
            number,
            format_args!("gets {} injected bytes", datagram.len()),
        );
        if let Ok(read) = Dissection::of(datagram) {
            record_step(self.now, number, read);
            assert_eq!(read.write(), datagram, "{read}");
        }
        let source = self.source_of(datagram);
        if let Some(node) = self.nodes.get_mut(number) {
            node.handle_datagram(self.now, source, datagram);
            // Coordinates are decoded only when they are read.
            for member in node.members() {
                let to_itself = node.estimate_rtt(member.id(), member.id());
                assert_eq!(to_itself, member.coordinate().map(|_| Duration::ZERO));
            }
        }
        self.settle(number);
    }

    /// The number of datagrams that the first node has dropped.
    fn dropped(&self) -> u64 {
        let first = self.nodes.first();
        first.map_or(0, |node| node.metrics().dropped.total())
    }

    /// Delivers a node's output, and all the traffic that it causes.
    fn settle(&mut self, number: usize) {
        let mut open = vec![number];
        let mut sent = 0_usize;
        while let Some(number) = open.pop() {
            let Some(node) = self.nodes.get_mut(number) else {
                continue;
            };
            while let Some(event) = node.poll_event() {
                report::record_event(time(self.now), number, &event);
                if let Event::Query { token, name, .. } = event {
                    let size = match name.as_str() {
                        "large" => LARGE_PAYLOAD_BYTES,
                        // One of the two responders sends a long answer.
                        _ => 100 * (number % 2),
                    };
                    let payload = Value::new(vec![b'a'; size]).expect("a valid value");
                    // The query may have ended already.
                    let _ = node.handle_command(self.now, Command::Answer { token, payload });
                }
            }
            // Larger than `max_datagram`, so that an oversized datagram is detected.
            let mut buffer = [0; 2048];
            let mut out = Vec::new();
            let limit = node.max_datagram();
            while let Some(datagram) = node.poll_transmit(self.now, &mut buffer) {
                assert!(
                    datagram.payload.len() <= limit,
                    "a datagram exceeds max_datagram"
                );
                out.push((datagram.to, datagram.payload.to_vec()));
            }
            sent = sent.saturating_add(out.len());
            assert!(sent <= MAX_RESPONSES, "one input caused too many datagrams");
            for (to, payload) in out {
                let port = usize::from(to.port());
                let is_flow = forge::kind(&payload) == Some(forge::message::FLOW);
                let is_lost = self.is_losing_flows && is_flow;
                if !is_lost && let Some(node) = self.nodes.get_mut(port.wrapping_sub(1)) {
                    node.handle_datagram(self.now, address(narrow(number)), &payload);
                    open.push(port.wrapping_sub(1));
                }
                if self.recorded.len() < MAX_RECORDED {
                    self.recorded.push(payload);
                }
            }
        }
    }
}

/// Target `decode`: arbitrary bytes, both raw and as the body of a valid frame.
///
/// # Panics
/// If a node panics or violates its contract.
pub fn decode(bytes: &[u8]) {
    report::check(bytes, &play_decode);
}

fn play_decode(bytes: &[u8]) {
    let mut cluster = Trio::formed();
    let before = cluster.dropped();
    cluster.deliver(0, bytes);
    let framed = cluster.framed(bytes);
    cluster.deliver(0, &framed);
    // If both datagrams were dropped, there are no delayed effects to wait for.
    if cluster.dropped() < before.saturating_add(2) {
        cluster.pass(Duration::from_secs(3));
    }
}

/// Target `datagrams`: real datagrams, intact or corrupted, delivered to a cluster in any order.
/// Each step takes four bytes: the datagram, the position to change, the change and the action.
/// With one extra byte, the cluster is encrypted, so datagrams are replayed instead of forged.
/// With two, the datagrams are compressed pushes. With three, of which the last is from 168 to 191,
/// they belong to large requests and answers, and come from the addresses of their senders.
///
/// # Panics
/// If a node panics or violates its contract.
pub fn datagrams(script: &[u8]) {
    report::check(script, &play_datagrams);
}

fn play_datagrams(script: &[u8]) {
    let is_sealed = cfg!(feature = "encryption") && script.len() % 4 == 1;
    let is_marked = script.last().is_some_and(|it| CALLING_MARKS.contains(it));
    let mut cluster = match is_sealed {
        #[cfg(feature = "encryption")]
        true => Trio::sealed(),
        _ if script.len() % 4 == 2 => Trio::compressing(),
        _ if script.len() % 4 == 3 && is_marked => Trio::calling(),
        _ => Trio::formed(),
    };
    let mut unread = script;
    for _ in 0..64 {
        let Some((&[which, place, change, act], rest)) = unread.split_first_chunk() else {
            break;
        };
        report::begin_step(core::mem::replace(&mut unread, rest));
        let pick = usize::from(which)
            .checked_rem(cluster.recorded.len())
            .unwrap_or(0);
        let mut datagram = cluster.recorded.get(pick).cloned().unwrap_or_default();
        let place = usize::from(place)
            .checked_rem(datagram.len().max(1))
            .unwrap_or(0);
        if let Some(byte) = datagram.get_mut(place) {
            *byte ^= change;
        }
        match act % 4 {
            1 | 2 if is_sealed => {
                let replayed = cluster.recorded.get(pick).cloned().unwrap_or_default();
                cluster.deliver(usize::from(act / 4), &replayed);
            }
            // Corrupted in transit: the checksum is wrong.
            0 => cluster.deliver(usize::from(act / 4), &datagram),
            // Forged: the checksum is valid.
            1 | 2 => {
                let framed = cluster.framed(forge::body(&datagram));
                cluster.deliver(usize::from(act / 4), &framed);
            }
            _ => cluster.pass(Duration::from_millis(u64::from(change) * 20)),
        }
    }
    cluster.pass(Duration::from_secs(10));
}

fn time(now: Instant) -> Time {
    Time::START + now.saturating_since(Instant::ORIGIN)
}

/// Records what the input does to a node.
fn record_step(now: Instant, node: usize, text: impl core::fmt::Display) {
    report::record(time(now), Some(node), Kind::Fault, text);
}

fn node(number: u16, configure: fn(&mut Config)) -> Node {
    let mut config = Config::lan();
    config.cluster = "fuzz".to_owned();
    config.seeds = vec![address(0)];
    config.window = FEW_SAMPLES;
    configure(&mut config);
    let identity = Identity::new(&format!("n{number}"), address(number)).expect("a valid identity");
    let [low, high] = number.to_le_bytes();
    let mut seed = [low; 32];
    seed[0] = high;
    Node::new(config, identity, seed, Instant::ORIGIN, WALL).expect("a valid configuration")
}

/// The address of a node. Ports start at 1, because port 0 is not a valid destination.
fn address(number: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], number.saturating_add(1)))
}

fn narrow(number: usize) -> u16 {
    u16::try_from(number).unwrap_or(u16::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forged_push_reaches_the_decompressor() {
        let mut cluster = Trio::compressing();
        let mut body = forge::body(&cluster.recorded[0]).to_vec();
        let text = Dissection::of(&cluster.recorded[0]).unwrap().to_string();
        assert!(text.contains("compressed to"), "{text}");
        // The decoded length follows the header of the push and that of the item.
        body[37] ^= 1;
        cluster.deliver(1, &cluster.framed(&body));
        assert_eq!(cluster.nodes[1].metrics().dropped.malformed, 1);
    }

    #[test]
    fn injected_parts_complete_a_large_request_and_a_large_answer() {
        let mut cluster = Trio::calling();
        let recorded = cluster.recorded.clone();
        let texts = recorded
            .iter()
            .map(|it| Dissection::of(it).unwrap().to_string());
        let text: String = texts.collect();
        for kind in [
            "wants",
            "progress of",
            "part of query",
            "part of the answer",
        ] {
            assert!(text.contains(kind), "{kind}: {text}");
        }
        let mut events = Vec::new();
        for datagram in &recorded {
            let source = cluster.source_of(datagram);
            let node = &mut cluster.nodes[usize::from(source == address(0))];
            node.handle_datagram(cluster.now, source, datagram);
            events.extend(core::iter::from_fn(|| node.poll_event()));
        }
        let large = events.iter().filter(|event| {
            matches!(event, Event::Query { payload, .. } | Event::Answer { payload, .. }
                if payload.len() == LARGE_PAYLOAD_BYTES)
        });
        assert_eq!(large.count(), 2, "{events:?}");
    }

    #[test]
    fn a_framed_body_reaches_the_message_decoder() {
        let mut cluster = Trio::formed();
        let framed = cluster.framed(b"not a message");
        cluster.deliver(0, &framed);
        let dropped = cluster.nodes[0].metrics().dropped;
        assert_eq!((dropped.malformed, dropped.total()), (1, 1));
    }
}
