//! A deterministic model of UDP and TCP between hosts, with latency, loss, limited bandwidth and
//! socket buffers, firewalls, NAT, resets and black holes.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use conformance::sim::seed_offset;
use gossip_core::Instant;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

/// The send and receive buffers of one direction of a connection together.
const SOCKET_BUFFER: usize = 2 << 20;
const RETRANSMISSION: Duration = Duration::from_millis(200);
const SYN_RETRANSMISSION: Duration = Duration::from_secs(1);

/// How a host is attached to the network.
pub(super) struct Link {
    /// Where others reach the host.
    pub(super) address: SocketAddr,
    /// The source of its UDP datagrams. Its connections come from the same IP address.
    pub(super) source: SocketAddr,
    pub(super) is_listening: bool,
    pub(super) drops_syn: bool,
    pub(super) drops_udp_in: bool,
    pub(super) drops_udp_out: bool,
    /// Nothing passes in either direction.
    pub(super) is_cut: bool,
    pub(super) is_reading: bool,
    /// The rate at which the host receives on each connection.
    pub(super) bytes_per_second: Option<u32>,
    pub(super) latency: Duration,
}

/// An input from the network to a host. The numbers identify sockets.
pub(super) enum Input {
    Udp(SocketAddr, Vec<u8>),
    Accepted(usize, SocketAddr),
    Connected(usize),
    Bytes(usize, Vec<u8>),
    Writable(usize),
    Closed(usize),
    Timer,
}

enum Event {
    Deliver(usize, Input),
    Syn(usize, SocketAddr),
    /// The next segment for this socket is due.
    Segment(usize),
}

#[derive(Default)]
struct Socket {
    host: usize,
    other: Option<usize>,
    is_connected: bool,
    is_closed: bool,
    /// A firewall drops everything that it sends or is sent.
    is_filtered: bool,
    /// The segments on their way to this socket, with their arrival times. An empty one is a FIN.
    incoming: VecDeque<(Instant, Vec<u8>)>,
    incoming_bytes: usize,
}

pub(super) struct Network {
    pub(super) now: Instant,
    pub(super) links: Vec<Link>,
    pub(super) udp_loss_percent: usize,
    rng: ChaCha8Rng,
    sockets: Vec<Socket>,
    events: BTreeMap<(Instant, u64), Event>,
    sequence: u64,
}

impl Network {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            now: Instant::ORIGIN,
            links: Vec::new(),
            udp_loss_percent: 0,
            rng: ChaCha8Rng::seed_from_u64(seed ^ seed_offset().rotate_left(32)),
            sockets: Vec::new(),
            events: BTreeMap::new(),
            sequence: 0,
        }
    }

    pub(super) fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.rng.next_u32()).unwrap() % bound
    }

    pub(super) fn random<const N: usize>(&mut self) -> [u8; N] {
        let mut bytes = [0; N];
        self.rng.fill_bytes(&mut bytes);
        bytes
    }

    pub(super) fn attach(&mut self, address: SocketAddr) {
        self.links.push(Link {
            address,
            source: address,
            is_listening: false,
            drops_syn: false,
            drops_udp_in: false,
            drops_udp_out: false,
            is_cut: false,
            is_reading: true,
            bytes_per_second: None,
            latency: Duration::from_micros(500),
        });
    }

    pub(super) fn set_timer(&mut self, host: usize, at: Instant) {
        self.schedule(at, Event::Deliver(host, Input::Timer));
    }

    pub(super) fn send_udp(&mut self, host: usize, to: SocketAddr, payload: Vec<u8>) {
        let Some(target) = self
            .links
            .iter()
            .position(|it| it.address == to || it.source == to)
        else {
            return;
        };
        let is_lost = self.below(100) < self.udp_loss_percent;
        let (sender, receiver) = (&self.links[host], &self.links[target]);
        if !(is_lost || sender.drops_udp_out || receiver.drops_udp_in || self.is_cut(host, target))
        {
            let input = Input::Udp(sender.source, payload);
            self.schedule(self.arrival(host, target), Event::Deliver(target, input));
        }
    }

    pub(super) fn connect(&mut self, host: usize, to: SocketAddr) -> usize {
        let socket = self.open(host);
        self.schedule(self.arrival(host, host), Event::Syn(socket, to));
        socket
    }

    /// Returns the number of bytes that the socket accepted.
    pub(super) fn write(&mut self, socket: usize, bytes: &[u8]) -> usize {
        let own = &self.sockets[socket];
        let Some(other) = own.other.filter(|_| own.is_connected) else {
            return 0;
        };
        let free = SOCKET_BUFFER - self.sockets[other].incoming_bytes;
        // Segments end at arbitrary places.
        let len = bytes.len().min(free).min(1 + self.below(8192));
        if len > 0 {
            self.transmit(socket, other, bytes[..len].to_vec());
        }
        len
    }

    pub(super) fn close(&mut self, socket: usize) {
        if !std::mem::replace(&mut self.sockets[socket].is_closed, true)
            && let Some(other) = self.sockets[socket].other
        {
            self.transmit(socket, other, Vec::new());
        }
    }

    /// Discards a socket without notice. The other end is reset when it next sends.
    pub(super) fn forget(&mut self, socket: usize) {
        self.sockets[socket].is_closed = true;
    }

    /// Drops all further segments of the existing connections of a host, without a reset.
    pub(super) fn filter_established(&mut self, host: usize) {
        for socket in self.sockets.iter_mut().filter(|it| it.host == host) {
            socket.is_filtered = true;
        }
    }

    /// Advances to the next input of any host, or to `end`.
    pub(super) fn next(&mut self, end: Instant) -> Option<(usize, Input)> {
        while let Some(entry) = self.events.first_entry().filter(|it| it.key().0 <= end) {
            self.now = self.now.max(entry.key().0);
            let input = match entry.remove() {
                Event::Deliver(host, input) => Some((host, input)),
                Event::Syn(socket, to) => self.on_syn(socket, to),
                Event::Segment(socket) => self.on_segment(socket),
            };
            if let Some((_, Input::Connected(socket))) = input {
                self.sockets[socket].is_connected = true;
            }
            if input.is_some() {
                return input;
            }
        }
        self.now = end;
        None
    }

    fn on_syn(&mut self, socket: usize, to: SocketAddr) -> Option<(usize, Input)> {
        let host = self.sockets[socket].host;
        if self.sockets[socket].is_closed {
            return None;
        }
        let target = self.links.iter().position(|link| link.address == to);
        let Some(target) =
            target.filter(|it| !self.links[*it].drops_syn && !self.is_cut(host, *it))
        else {
            self.schedule(
                self.now.saturating_add(SYN_RETRANSMISSION),
                Event::Syn(socket, to),
            );
            return None;
        };
        let answered = self.arrival(target, host);
        if !self.links[target].is_listening {
            self.schedule(answered, Event::Deliver(host, Input::Closed(socket)));
            return None;
        }
        let other = self.open(target);
        self.sockets[socket].other = Some(other);
        self.sockets[other].other = Some(socket);
        self.sockets[other].is_connected = true;
        self.schedule(answered, Event::Deliver(host, Input::Connected(socket)));
        let port = u16::try_from(32_768 + socket % 28_000).unwrap();
        let remote = SocketAddr::new(self.links[host].source.ip(), port);
        Some((target, Input::Accepted(other, remote)))
    }

    fn on_segment(&mut self, socket: usize) -> Option<(usize, Input)> {
        let other = self.sockets[socket].other?;
        let (host, sender) = (self.sockets[socket].host, self.sockets[other].host);
        let is_closed = self.sockets[socket].is_closed;
        if is_closed && self.sockets[other].is_closed {
            self.sockets[socket].incoming.clear();
            return None;
        }
        if self.sockets[socket].is_filtered || self.sockets[other].is_filtered {
            return None;
        }
        if self.is_cut(host, sender) || !(self.links[host].is_reading || is_closed) {
            self.schedule(
                self.now.saturating_add(RETRANSMISSION),
                Event::Segment(socket),
            );
            return None;
        }
        let own = &mut self.sockets[socket];
        let (_, bytes) = own.incoming.pop_front()?;
        let was_full = own.incoming_bytes == SOCKET_BUFFER;
        own.incoming_bytes -= bytes.len();
        if let Some((next, _)) = own.incoming.front() {
            let next = *next;
            self.schedule(next, Event::Segment(socket));
        }
        if is_closed {
            self.schedule(
                self.arrival(host, sender),
                Event::Deliver(sender, Input::Closed(other)),
            );
            return None;
        }
        if was_full {
            self.schedule(self.now, Event::Deliver(sender, Input::Writable(other)));
        }
        Some(match bytes.is_empty() {
            true => (host, Input::Closed(socket)),
            false => (host, Input::Bytes(socket, bytes)),
        })
    }

    fn transmit(&mut self, from: usize, to: usize, bytes: Vec<u8>) {
        let host = self.sockets[to].host;
        let earliest = self.arrival(self.sockets[from].host, host);
        let previous = self.sockets[to].incoming.back().map(|(at, _)| *at);
        let len = u32::try_from(bytes.len()).unwrap();
        let rate = self.links[host].bytes_per_second;
        let duration = rate.map_or(Duration::ZERO, |rate| Duration::from_secs(1) * len / rate);
        let at = earliest
            .max(previous.unwrap_or(earliest))
            .saturating_add(duration);
        if previous.is_none() {
            self.schedule(at, Event::Segment(to));
        }
        self.sockets[to].incoming_bytes += bytes.len();
        self.sockets[to].incoming.push_back((at, bytes));
    }

    fn open(&mut self, host: usize) -> usize {
        self.sockets.push(Socket {
            host,
            ..Socket::default()
        });
        self.sockets.len() - 1
    }

    fn is_cut(&self, a: usize, b: usize) -> bool {
        self.links[a].is_cut || self.links[b].is_cut
    }

    fn arrival(&self, a: usize, b: usize) -> Instant {
        self.now
            .saturating_add(self.links[a].latency + self.links[b].latency)
    }

    fn schedule(&mut self, at: Instant, event: Event) {
        self.sequence += 1;
        self.events.insert((at.max(self.now), self.sequence), event);
    }
}
