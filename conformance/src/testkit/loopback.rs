//! Nodes that are connected directly, without a simulated network.
//!
//! A [`Loopback`] delivers forged datagrams to a node. [`forge`](crate::forge) builds them.
//!
//! ```
//! use conformance::testkit::{Loopback, forger};
//!
//! let mut loopback = Loopback::formed(3, |_| {});
//! let answers = loopback.forge(&forger().ping(7));
//! assert_eq!(answers.len(), 1, "a ping is answered");
//! ```

use core::net::SocketAddr;
use core::time::Duration;

use gossip_core::{Command, Config, Event, Identity, Instant, Node, Status, UnixTime};

use super::{SECOND, key, value};
use crate::forge::{self, Body, HEADER};

/// The wall-clock time at which a [`Loopback`] starts, in Unix milliseconds: 2026-01-01.
pub const WALL: u64 = 1_767_225_600_000;
/// The id of the forger, the fake peer that sends forged datagrams.
pub const FORGER: u64 = 5 << 50;
/// The forger's address.
pub const FORGER_ADDRESS: ([u8; 4], u16) = ([127, 0, 0, 1], 91);
/// The size of the receive buffer, which fits any datagram.
const MAX_DATAGRAM: usize = 8192;
const PORT: u16 = 1;

/// The address of a node.
///
/// # Panics
/// If the number exceeds the port range.
#[must_use]
pub fn address(number: usize) -> SocketAddr {
    let port = u16::try_from(number).ok().and_then(|n| n.checked_add(PORT));
    SocketAddr::from((
        [127, 0, 0, 1],
        port.expect("the node number fits the port range"),
    ))
}

/// The hybrid logical clock timestamp `millis` after the start of a [`Loopback`].
#[must_use]
pub const fn stamp(millis: u64) -> u64 {
    WALL.saturating_add(millis) << 16
}

/// Starts a datagram body from the forger.
#[must_use]
pub fn forger() -> Body {
    Body::from(FORGER, stamp(1))
}

/// The forger's reply to an address validation challenge.
///
/// # Panics
/// If the datagram is not a challenge.
#[track_caller]
#[must_use]
pub fn echo(challenge: &[u8]) -> Body {
    let token = forge::token(challenge).expect("a challenge is a ping");
    let mut pong = forger().pong();
    pong.0.extend_from_slice(token);
    pong
}

/// Frames a body so that nodes with this configuration accept it.
pub(super) fn framed(mut config: Config, body: &Body) -> Vec<u8> {
    config.seeds = vec![address(1)];
    forge::framed(&header(config), &body.0)
}

/// The plaintext frame header that nodes with this configuration use.
fn header(mut config: Config) -> Vec<u8> {
    // A new node computes quantiles for each sample count, which would take most of the time.
    config.window = config.window.min(8);
    #[cfg(feature = "encryption")]
    config.keys.clear();
    let identity = Identity::new("header", address(0)).expect("a valid identity");
    let now = Instant::ORIGIN;
    let node = Node::new(config, identity, [0; 32], now, UnixTime::from_millis(WALL));
    let mut node = node.expect("a valid configuration");
    let mut buffer = vec![0; MAX_DATAGRAM];
    let first = node.poll_transmit(now, &mut buffer);
    let first = first.expect("a new node contacts its seeds");
    let header = first.payload.get(..HEADER).unwrap_or_default().to_vec();
    assert_eq!(
        header.get(1),
        Some(&0),
        "the header is that of a plaintext frame"
    );
    header
}

/// Nodes that exchange datagrams instantly, and a forger that sends them forged ones.
///
/// Node `n` has the address [`address`]`(n)`, and the forger has [`FORGER_ADDRESS`]. Datagrams to
/// any address other than a node's are returned to the test.
///
/// Advancing time does not allocate, unless datagrams and events are [recorded](Loopback::recording).
/// A [gauge](Loopback::gauge) measures the memory that one node retains.
#[derive(Debug)]
pub struct Loopback {
    nodes: Vec<Option<Node>>,
    now: Instant,
    header: Vec<u8>,
    /// Every datagram that the nodes sent while recording was on.
    pub heard: Vec<RecordedDatagram>,
    /// Every event that the nodes emitted while recording was on.
    pub events: Vec<Event>,
    is_recording: bool,
    /// Whether the forger's address has been validated.
    is_forger_validated: bool,
    gauge: Option<Gauge>,
    starts: u32,
}

/// A recorded datagram.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedDatagram {
    /// The number of the sending node.
    pub from: usize,
    /// The destination.
    pub to: SocketAddr,
    /// The payload.
    pub bytes: Vec<u8>,
}

#[derive(Debug)]
struct Gauge {
    number: usize,
    read: fn() -> usize,
    held: usize,
}

impl Loopback {
    /// Creates `slots` empty node slots.
    #[must_use]
    pub fn new(slots: usize) -> Self {
        let mut config = Config::lan();
        config.seeds = vec![address(1)];
        Self {
            nodes: core::iter::repeat_with(|| None).take(slots).collect(),
            now: Instant::ORIGIN,
            header: header(config),
            heard: Vec::new(),
            events: Vec::new(),
            is_recording: false,
            is_forger_validated: false,
            gauge: None,
            starts: 0,
        }
    }

    /// Starts recording datagrams and events.
    #[must_use]
    pub const fn recording(mut self) -> Self {
        self.is_recording = true;
        self
    }

    /// Creates a converged cluster in which node `n` has the attribute `role` set to `value of n`.
    /// Datagrams are recorded from the start, and events from now on.
    ///
    /// # Panics
    /// If the nodes do not converge.
    #[track_caller]
    #[must_use]
    pub fn formed(nodes: usize, change: impl Fn(&mut Config)) -> Self {
        let mut loopback = Self::new(nodes).recording();
        for number in 0..nodes {
            loopback.start(number, &format!("n{number}"), |config| {
                config.bootstrap = number == 0;
                change(config);
            });
        }
        loopback.pass(10 * SECOND);
        for number in 0..nodes {
            loopback.set(number, "role", format!("value of {number}"));
        }
        loopback.pass(20 * SECOND);
        assert!(loopback.is_converged(), "the nodes have not converged");
        loopback.events.clear();
        loopback
    }

    /// Starts measuring a node's memory, as the sum of the changes in `read` across its inputs.
    /// `read` typically returns the bytes that the process has allocated.
    pub const fn gauge(&mut self, number: usize, read: fn() -> usize) {
        let held = 0;
        self.gauge = Some(Gauge { number, read, held });
    }

    /// The bytes retained by the node that `gauge` measures, or 0 if there is none.
    #[must_use]
    pub fn held(&self) -> usize {
        self.gauge.as_ref().map_or(0, |gauge| gauge.held)
    }

    /// Starts a node in a slot, with the first two slots as its seeds.
    ///
    /// # Panics
    /// If the slot does not exist, or if the name or the configuration is invalid.
    #[track_caller]
    pub fn start(&mut self, number: usize, name: &str, change: impl Fn(&mut Config)) {
        let mut config = Config::lan();
        config.seeds = vec![address(0), address(1)];
        change(&mut config);
        self.header = header(config.clone());
        let seed = self.seed();
        let since = Duration::from_nanos(self.now.as_nanos());
        let wall = UnixTime::from_millis(WALL).saturating_add(since);
        let now = self.now;
        self.gauged(number, |loopback| {
            let identity = Identity::new(name, address(number)).expect("a valid identity");
            let node = Node::new(config.clone(), identity, seed, now, wall);
            let slot = loopback.nodes.get_mut(number).expect("the slot exists");
            *slot = Some(node.expect("a valid configuration"));
        });
    }

    fn seed(&mut self) -> [u8; 32] {
        let mut seed = [1; 32];
        let varied = crate::sim::seed_offset::apply(self.starts.into());
        for (byte, from) in seed.iter_mut().zip(varied.to_le_bytes()) {
            *byte ^= from;
        }
        self.starts = self.starts.saturating_add(1);
        seed
    }

    /// Crashes a node and empties its slot.
    pub fn stop(&mut self, number: usize) {
        if let Some(slot) = self.nodes.get_mut(number) {
            *slot = None;
        }
    }

    /// Calls `act` with a node and the current time. Returns `None` if the slot is empty.
    pub fn give<T>(
        &mut self,
        number: usize,
        act: impl FnOnce(&mut Node, Instant) -> T,
    ) -> Option<T> {
        let now = self.now;
        self.gauged(number, |loopback| {
            let node = loopback.nodes.get_mut(number)?.as_mut()?;
            Some(act(node, now))
        })
    }

    fn gauged<T>(&mut self, number: usize, act: impl FnOnce(&mut Self) -> T) -> T {
        let of_this = |gauge: &&mut Gauge| gauge.number == number;
        let Some(gauge) = self.gauge.as_mut().filter(of_this) else {
            return act(self);
        };
        let read = gauge.read;
        let before = read();
        let result = act(self);
        let after = read();
        if let Some(gauge) = &mut self.gauge {
            gauge.held = gauge.held.saturating_add(after).saturating_sub(before);
        }
        result
    }

    /// Submits a command that must succeed.
    ///
    /// # Panics
    /// If the slot is empty or the node rejects the command.
    #[track_caller]
    pub fn command(&mut self, number: usize, command: Command) {
        let answer = self.give(number, |node, now| node.handle_command(now, command));
        answer
            .expect("the slot has a running node")
            .expect("the node accepts the command");
    }

    /// Sets one of a node's attributes.
    #[track_caller]
    pub fn set(&mut self, number: usize, name: &str, to: impl AsRef<[u8]>) {
        let (key, value) = (key(name), value(to));
        self.command(number, Command::Set { key, value });
    }

    /// Writes a map key at a node, with last-write-wins.
    #[track_caller]
    pub fn put(&mut self, number: usize, name: &str, bytes: impl AsRef<[u8]>) {
        self.command(number, Command::put(key(name), value(bytes)));
    }

    /// Advances virtual time.
    pub fn pass(&mut self, time: Duration) {
        let end = self.now.saturating_add(time);
        while self.now < end {
            let due = self.nodes().filter_map(Node::poll_timeout).min();
            self.now = due.unwrap_or(end).min(end).max(self.now);
            for number in 0..self.nodes.len() {
                self.give(number, Node::handle_timeout);
            }
            self.settle();
        }
    }

    /// Delivers datagrams until no node has any to send. Returns those to other addresses.
    pub fn settle(&mut self) -> Vec<(SocketAddr, Vec<u8>)> {
        let mut buffer = [0; MAX_DATAGRAM];
        let mut outside = Vec::new();
        let mut from = 0;
        while from < self.nodes.len() {
            let (is_recording, mut events) = (self.is_recording, core::mem::take(&mut self.events));
            // Unrecorded events are dropped inside the gauge, so that their memory does not count.
            self.give(from, |node, _| {
                while let Some(event) = node.poll_event() {
                    if is_recording {
                        events.push(event);
                    }
                }
            });
            self.events = events;
            let sent = self.give(from, |node, now| {
                let sent = node.poll_transmit(now, &mut buffer)?;
                Some((sent.to, sent.payload.len()))
            });
            let Some((to, length)) = sent.flatten() else {
                from = from.saturating_add(1);
                continue;
            };
            let bytes = buffer.get(..length).unwrap_or_default();
            let sender = from;
            let slot = usize::from(to.port().wrapping_sub(PORT));
            if slot < self.nodes.len() {
                self.deliver(slot, address(from), bytes);
                from = from.min(slot);
            } else {
                outside.push((to, bytes.to_vec()));
            }
            if self.is_recording {
                let bytes = bytes.to_vec();
                self.heard.push(RecordedDatagram {
                    from: sender,
                    to,
                    bytes,
                });
            }
        }
        outside
    }

    /// Delivers a datagram to a node. Its replies are sent by [`Loopback::settle`].
    pub fn deliver(&mut self, number: usize, from: SocketAddr, datagram: &[u8]) {
        self.give(number, |node, now| {
            node.handle_datagram(now, from, datagram)
        });
    }

    /// Frames a body so that the nodes accept it.
    #[must_use]
    pub fn framed(&self, body: &Body) -> Vec<u8> {
        forge::framed(&self.header, &body.0)
    }

    /// Sends a forged datagram from the forger to the first node, after validating the forger's
    /// address. Returns the replies.
    pub fn forge(&mut self, body: &Body) -> Vec<(SocketAddr, Vec<u8>)> {
        self.prove();
        self.forge_unproven(body)
    }

    /// Sends a forged datagram from the forger to the first node, without validating the forger's
    /// address. Returns the replies.
    pub fn forge_unproven(&mut self, body: &Body) -> Vec<(SocketAddr, Vec<u8>)> {
        let datagram = self.framed(body);
        self.deliver(0, FORGER_ADDRESS.into(), &datagram);
        self.settle()
    }

    /// Validates the forger's address with the first node, unless that is already done.
    ///
    /// # Panics
    /// If the node sends no challenge.
    #[track_caller]
    pub fn prove(&mut self) {
        if !core::mem::replace(&mut self.is_forger_validated, true) {
            let answer = self.forge_unproven(&forger().exchange(1, 7));
            let (_, challenge) = answer.first().expect("an unknown address gets a challenge");
            self.forge_unproven(&echo(challenge));
        }
    }

    /// The node in a slot.
    ///
    /// # Panics
    /// If the slot is empty.
    #[track_caller]
    #[must_use]
    pub fn node(&self, number: usize) -> &Node {
        let node = self.nodes.get(number).and_then(Option::as_ref);
        node.expect("the slot has a running node")
    }

    /// The node in a slot, if there is one.
    #[must_use]
    pub fn running(&self, number: usize) -> Option<&Node> {
        self.nodes.get(number)?.as_ref()
    }

    /// All running nodes.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().flatten()
    }

    /// The current virtual time.
    #[must_use]
    pub const fn now(&self) -> Instant {
        self.now
    }

    /// Whether all nodes see each other as up and have the same member table hash.
    #[must_use]
    pub fn is_converged(&self) -> bool {
        let is_up = |viewer: &Node, about: &Node| {
            let member = viewer.member(about.id());
            member.is_some_and(|member| member.status() == Status::Up)
        };
        let hash = self.nodes().next().map(Node::table_hash);
        self.nodes().all(|viewer| {
            Some(viewer.table_hash()) == hash && self.nodes().all(|about| is_up(viewer, about))
        })
    }

    /// The number of recorded events that match.
    #[must_use]
    pub fn count_events(&self, wanted: impl Fn(&Event) -> bool) -> usize {
        self.events.iter().filter(|event| wanted(event)).count()
    }
}
