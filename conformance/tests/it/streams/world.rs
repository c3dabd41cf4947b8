//! Hosts that run a `Pool`, with or without a `Node`, on the simulated network. The limits are
//! checked after every step.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use gossip_core::{Command, Config, Event, Identity, Instant, Key, Node, UnixTime, Value};
use gossip_net::transport::connection_pool::{
    Action, CloseReason, ConnectionId, Mode, Options, Pool, Route, StreamLimits, StreamStatistics,
};

use super::network::{Input, Link, Network};

pub(super) const MILLISECOND: Duration = Duration::from_millis(1);
pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const UDP: Option<Mode> = None;
pub(super) const TCP: Option<Mode> = Some(Mode::Tcp);
pub(super) const AUTO: Option<Mode> = Some(Mode::Auto);
/// The control frames of a connection are exempt from the queue limits.
const CONTROL_BYTES: usize = 128;

pub(super) fn address(host: usize) -> SocketAddr {
    let [high, low] = u16::try_from(host + 1).unwrap().to_be_bytes();
    SocketAddr::from(([10, 0, high, low], 7946))
}

pub(super) struct Received {
    pub(super) at: Instant,
    pub(super) from: SocketAddr,
    pub(super) payload: Vec<u8>,
}

#[derive(Default)]
pub(super) struct Host {
    pub(super) mode: Option<Mode>,
    /// Overrides the address of its link.
    pub(super) advertised: Option<SocketAddr>,
    pub(super) limits: StreamLimits,
    /// Without a configuration the host runs no node, and records what it receives.
    pub(super) config: Option<Config>,
    pub(super) node: Option<Node>,
    pub(super) received: Vec<Received>,
    /// The members that it has marked down, and when.
    pub(super) downs: Vec<(Instant, String)>,
    pub(super) answers: usize,
    pub(super) reports: Vec<Action>,
    pub(super) closes: Vec<CloseReason>,
    pub(super) peak_outbound: usize,
    /// The segment limit of the last connection that it dialled.
    pub(super) max_segment: Option<u32>,
    pool: Option<Pool>,
    /// The socket of each connection, and whether it is outbound.
    sockets: BTreeMap<ConnectionId, (usize, bool)>,
    timer: Option<Instant>,
}

pub(super) struct World {
    pub(super) network: Network,
    pub(super) hosts: Vec<Host>,
    connections: BTreeMap<usize, ConnectionId>,
    /// The bytes that each raw socket writes once it is connected.
    scripts: BTreeMap<usize, Vec<u8>>,
}

impl World {
    /// Hosts that have not been started.
    pub(super) fn new(seed: u64, modes: &[Option<Mode>]) -> Self {
        let mut network = Network::new(seed);
        (0..modes.len()).for_each(|host| network.attach(address(host)));
        let hosts = modes.iter().map(|&mode| Host {
            mode,
            ..Host::default()
        });
        Self {
            network,
            hosts: hosts.collect(),
            connections: BTreeMap::new(),
            scripts: BTreeMap::new(),
        }
    }

    /// Running `tcp` pools without nodes.
    pub(super) fn pools(count: usize) -> Self {
        let mut world = Self::new(1, &vec![TCP; count]);
        (0..count).for_each(|host| world.start(host));
        world
    }

    /// Starts a node on every host, with the first as the seed, and waits for the cluster to form.
    pub(super) fn form(mut self) -> Self {
        for host in 0..self.hosts.len() {
            let config = self.hosts[host].config.get_or_insert_with(Config::lan);
            config.seeds = vec![address(0)];
            self.start(host);
            // Stagger the starts, so that the nodes' rounds are not synchronised.
            let pause = u32::try_from(self.network.below(2000 / self.hosts.len())).unwrap();
            self.pass(pause * MILLISECOND);
        }
        self.until(20 * SECOND, "the cluster forms", Self::is_whole);
        self.pass(10 * SECOND);
        self
    }

    pub(super) const fn now(&self) -> Instant {
        self.network.now
    }

    pub(super) fn link(&mut self, host: usize) -> &mut Link {
        &mut self.network.links[host]
    }

    pub(super) fn block_udp(&mut self, host: usize, incoming: bool, outgoing: bool) {
        let link = self.link(host);
        (link.drops_udp_in, link.drops_udp_out) = (incoming, outgoing);
    }

    /// Starts or restarts a host's process.
    pub(super) fn start(&mut self, index: usize) {
        self.kill(index);
        let (now, secret, seed) = (self.now(), self.network.random(), self.network.random());
        let host = &mut self.hosts[index];
        let link = &mut self.network.links[index];
        let advertised = host.advertised.unwrap_or(link.address);
        link.is_listening = host.mode.is_some();
        host.limits.validate().unwrap();
        let limits = host.limits;
        host.pool = host.mode.map(|mode| {
            Pool::new(Options {
                mode,
                advertised,
                limits,
                interval: SECOND,
                secret,
            })
        });
        host.node = host.config.clone().map(|config| {
            let identity = Identity::new(&format!("n{index}"), advertised).unwrap();
            let wall = UnixTime::from_millis(1_767_225_600_000 + now.as_nanos() / 1_000_000);
            Node::new(config, identity, seed, now, wall).unwrap()
        });
        self.settle(index);
    }

    /// Ends a host's process. The kernel closes its sockets.
    pub(super) fn kill(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        (host.node, host.pool) = (None, None);
        for (socket, _) in std::mem::take(&mut host.sockets).into_values() {
            self.connections.remove(&socket);
            self.network.close(socket);
        }
        self.link(index).is_listening = false;
    }

    /// Ends a host's process without closing its sockets, as a power failure does.
    pub(super) fn power_off(&mut self, index: usize) {
        for (socket, _) in self.hosts[index].sockets.values() {
            self.network.forget(*socket);
        }
        self.kill(index);
    }

    /// Resets all connections of a host.
    pub(super) fn reset(&mut self, index: usize) {
        for (socket, _) in self.hosts[index].sockets.clone().into_values() {
            self.handle(index, Input::Closed(socket));
        }
        self.settle(index);
    }

    /// Opens a connection that writes `bytes` and then neither responds nor closes.
    pub(super) fn connect_raw(&mut self, host: usize, to: SocketAddr, bytes: Vec<u8>) {
        self.scripts.insert(self.network.connect(host, to), bytes);
    }

    pub(super) fn send(&mut self, host: usize, to: SocketAddr, payload: &[u8]) {
        self.route(host, to, payload);
        self.settle(host);
    }

    pub(super) fn command(&mut self, host: usize, command: Command) {
        let now = self.now();
        let node = self.hosts[host].node.as_mut().unwrap();
        node.handle_command(now, command).unwrap();
        self.settle(host);
    }

    /// Writes a key on one node and waits until all have it.
    pub(super) fn replicate(&mut self, host: usize, key: &str, limit: Duration) {
        let key = Key::new(key).unwrap();
        self.command(
            host,
            Command::put(key.clone(), Value::new(vec![7; 500]).unwrap()),
        );
        self.until(limit, "the write replicates", |world| {
            world.nodes().all(|node| node.get(&key).is_some())
        });
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.hosts.iter().filter_map(|host| host.node.as_ref())
    }

    /// Whether every running node sees exactly as many live members as there are running nodes.
    pub(super) fn is_whole(&self) -> bool {
        let running = self.nodes().count();
        self.nodes()
            .all(|node| usize::try_from(node.metrics().live) == Ok(running))
    }

    #[track_caller]
    pub(super) fn assert_nobody_was_down(&self) {
        for (index, host) in self.hosts.iter().enumerate() {
            assert_eq!(host.downs, [], "at n{index}");
        }
    }

    pub(super) fn statistics(&self, host: usize) -> StreamStatistics {
        let pool = self.hosts[host].pool.as_ref();
        pool.map(Pool::statistics).unwrap_or_default()
    }

    pub(super) fn total(&self, figure: fn(StreamStatistics) -> u64) -> u64 {
        (0..self.hosts.len())
            .map(|host| figure(self.statistics(host)))
            .sum()
    }

    /// Runs until `is_done`, and returns how long that took.
    #[track_caller]
    pub(super) fn until(
        &mut self,
        limit: Duration,
        what: &str,
        is_done: impl Fn(&Self) -> bool,
    ) -> Duration {
        let start = self.now();
        while !is_done(self) {
            assert!(
                self.now().saturating_since(start) < limit,
                "not within {limit:?}: {what}"
            );
            self.pass(limit / 200);
        }
        self.now().saturating_since(start)
    }

    pub(super) fn pass(&mut self, time: Duration) {
        let end = self.now().saturating_add(time);
        while let Some((host, input)) = self.network.next(end) {
            self.handle(host, input);
            self.settle(host);
        }
    }

    fn handle(&mut self, index: usize, input: Input) {
        let now = self.now();
        let host = &mut self.hosts[index];
        let mut datagrams = Vec::new();
        let id = |socket| self.connections.get(&socket).copied();
        match (input, &mut host.pool) {
            (Input::Timer, _) if host.timer != Some(now) => {}
            (Input::Timer, pool) => {
                host.timer = None;
                if let Some(pool) = pool {
                    pool.handle_timeout(now);
                    assert!(
                        pool.poll_timeout().is_none_or(|next| next > now),
                        "deadlines advance"
                    );
                }
                if let Some(node) = &mut host.node {
                    node.handle_timeout(now);
                }
            }
            (Input::Udp(..), _) if host.mode == TCP => {}
            (Input::Udp(from, payload), pool) => {
                if pool
                    .as_mut()
                    .is_none_or(|pool| pool.handle_udp(now, from, &payload))
                {
                    datagrams.push((from, payload));
                }
            }
            (Input::Accepted(socket, remote), Some(pool)) => {
                let id = pool.handle_accepted(now, remote);
                host.sockets.insert(id, (socket, false));
                self.connections.insert(socket, id);
            }
            (Input::Connected(socket), _) if self.scripts.contains_key(&socket) => {
                let mut bytes = self.scripts.remove(&socket).unwrap();
                while !bytes.is_empty() {
                    bytes.drain(..self.network.write(socket, &bytes));
                }
            }
            (Input::Connected(socket) | Input::Writable(socket), Some(pool)) => {
                if let Some(id) = id(socket) {
                    pool.handle_connected(now, id);
                    flush(&mut self.network, pool, id, socket);
                }
            }
            (Input::Bytes(socket, bytes), Some(pool)) => {
                if let Some(id) = id(socket) {
                    pool.handle_bytes(now, id, &bytes, |from, it| {
                        datagrams.push((from, it.to_vec()))
                    });
                }
            }
            (Input::Closed(socket), Some(pool)) => {
                if let Some(id) = self.connections.remove(&socket) {
                    pool.handle_closed(now, id);
                    host.sockets.remove(&id);
                }
                self.network.close(socket);
            }
            (_, None) => {}
        }
        for (from, payload) in datagrams {
            match &mut host.node {
                Some(node) => node.handle_datagram(now, from, &payload),
                None => host.received.push(Received {
                    at: now,
                    from,
                    payload,
                }),
            }
        }
    }

    fn route(&mut self, host: usize, to: SocketAddr, payload: &[u8]) {
        let now = self.now();
        let pool = self.hosts[host].pool.as_mut();
        if pool.is_none_or(|pool| pool.send(now, to, payload) == Route::Udp) {
            self.network.send_udp(host, to, payload.to_vec());
        }
    }

    /// Processes all pending output of a host's node and pool.
    fn settle(&mut self, index: usize) {
        let now = self.now();
        if let Some(mut node) = self.hosts[index].node.take() {
            while let Some(event) = node.poll_event() {
                match event {
                    Event::MemberDown { name, .. } => {
                        self.hosts[index].downs.push((now, name.to_string()))
                    }
                    Event::Answer { .. } => self.hosts[index].answers += 1,
                    Event::Query { token, .. } => {
                        let payload = Value::default();
                        node.handle_command(now, Command::Answer { token, payload })
                            .unwrap();
                    }
                    _ => {}
                }
            }
            let mut buffer = [0; 2048];
            while let Some(transmit) = node.poll_transmit(now, &mut buffer) {
                self.route(index, transmit.to, transmit.payload);
            }
            self.hosts[index].node = Some(node);
        }
        self.perform_actions(index);
        let host = &mut self.hosts[index];
        let node = host.node.as_ref().and_then(Node::poll_timeout);
        let pool = host.pool.as_ref().and_then(Pool::poll_timeout);
        if let Some(due) = node.into_iter().chain(pool).min().map(|due| due.max(now))
            && host.timer.is_none_or(|timer| due < timer)
        {
            host.timer = Some(due);
            self.network.set_timer(index, due);
        }
    }

    fn perform_actions(&mut self, index: usize) {
        let now = self.now();
        let host = &mut self.hosts[index];
        let Some(pool) = &mut host.pool else { return };
        let mut has_acted = false;
        while let Some(action) = pool.poll_action(now) {
            has_acted = true;
            match action {
                Action::Connect { id, to } => {
                    host.max_segment = pool.max_segment(now, id);
                    let socket = self.network.connect(index, to);
                    host.sockets.insert(id, (socket, true));
                    self.connections.insert(socket, id);
                    let outbound = host
                        .sockets
                        .values()
                        .filter(|(_, is_outbound)| *is_outbound);
                    host.peak_outbound = host.peak_outbound.max(outbound.count());
                    assert!(host.peak_outbound <= host.limits.max_outbound);
                }
                Action::Write(id) => match host.sockets.get(&id) {
                    Some((socket, _)) => flush(&mut self.network, pool, id, *socket),
                    None => assert!(pool.output(id).is_empty(), "output without a connection"),
                },
                Action::Close { id, reason, .. } => {
                    let (socket, _) = host.sockets.remove(&id).unwrap();
                    self.connections.remove(&socket);
                    self.network.close(socket);
                    host.closes.push(reason);
                }
                Action::SendUdp { to, payload } => self.network.send_udp(index, to, payload),
                Action::FellBack(_) | Action::Recovered(_) => host.reports.push(action),
            }
        }
        if has_acted || host.node.is_none() {
            let statistics = pool.statistics();
            let [inbound, outbound, queued] = [
                statistics.inbound,
                statistics.outbound,
                statistics.queued_bytes,
            ]
            .map(|figure| usize::try_from(figure).unwrap());
            assert_eq!(inbound + outbound, host.sockets.len());
            assert!(inbound <= host.limits.max_inbound);
            assert!(
                queued <= host.limits.max_total_queue_bytes + CONTROL_BYTES * host.sockets.len()
            );
        }
    }
}

fn flush(network: &mut Network, pool: &mut Pool, id: ConnectionId, socket: usize) {
    while let len @ 1.. = network.write(socket, pool.output(id)) {
        pool.handle_written(network.now, id, len);
    }
}
