//! A cluster in virtual time, in which only the work of one member is timed.
//!
//! That member has a handle and an event loop. Its peers are bare nodes, and no socket is opened.

use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::{self, Duration, SystemTime};

use gossip_bench::Outcome;
use gossip_net::gossip_core::{Identity, Instant, UnixTime};
use gossip_net::transport::{Datagrams, Transport};
use gossip_net::{Builder, Clock, Command, EventLoop, Handle, Key, Next, Node, NodeId, Value};

use crate::embedded::config;

pub(crate) const EPOCH_MILLIS: u64 = 1_800_000_000_000;

/// The step of the clock, and the latency of the network.
const TICK_MILLIS: u64 = 1;

/// The limit for every wait, in virtual time.
const MAX_WAIT_MILLIS: u64 = 120_000;

const SETTLING_MILLIS: u64 = 3000;

/// The port of the timed member. Those of its peers follow.
const FIRST_PORT: u16 = 10_000;

fn address(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

#[derive(Clone, Debug)]
struct VirtualClock {
    start: time::Instant,
    millis: Arc<AtomicU64>,
}

impl VirtualClock {
    fn millis(&self) -> u64 {
        self.millis.load(Ordering::Relaxed)
    }

    fn instant(&self) -> Instant {
        Instant::from_nanos(self.millis() * 1_000_000)
    }
}

impl Clock for VirtualClock {
    fn now(&self) -> time::Instant {
        self.start + Duration::from_millis(self.millis())
    }

    fn wall(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(EPOCH_MILLIS + self.millis())
    }
}

struct Datagram {
    from: SocketAddr,
    to: SocketAddr,
    payload: Vec<u8>,
}

#[derive(Default)]
struct Queues {
    in_flight: Vec<Datagram>,
    /// For the timed member.
    arrived: VecDeque<Datagram>,
}

#[derive(Clone, Default)]
struct Network(Arc<Mutex<Queues>>);

impl Network {
    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn send(&self, from: SocketAddr, to: SocketAddr, payload: &[u8]) {
        let payload = payload.to_vec();
        self.queues().in_flight.push(Datagram { from, to, payload });
    }
}

impl Transport for Network {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(address(FIRST_PORT))
    }

    fn poll_send(&mut self, _: &mut Context<'_>, batch: &Datagrams) -> Poll<io::Result<usize>> {
        for (to, payload) in batch.iter() {
            self.send(address(FIRST_PORT), to, payload);
        }
        Poll::Ready(Ok(batch.len()))
    }

    fn poll_receive(&mut self, _: &mut Context<'_>, batch: &mut Datagrams) -> Poll<io::Result<()>> {
        let Some(datagram) = self.queues().arrived.pop_front() else {
            return Poll::Pending;
        };
        batch.push(datagram.from, &datagram.payload);
        Poll::Ready(Ok(()))
    }
}

struct Peer {
    node: Node,
    address: SocketAddr,
    due: Option<Instant>,
    has_input: bool,
}

impl Peer {
    fn new(port: u16, clock: &VirtualClock) -> Outcome<Self> {
        let name = format!("node-{port}");
        let mut config = config(&name).node;
        config.seeds = vec![address(FIRST_PORT)];
        for (key, value) in [("zone", port % 3), ("disks", 1 + port % 4), ("load", 0)] {
            config
                .attributes
                .push((Key::new(key)?, Value::new(value.to_string())?));
        }
        let mut seed = [0; 32];
        fastrand::Rng::with_seed(port.into()).fill(&mut seed);
        let identity = Identity::new(&name, address(port))?;
        let wall = UnixTime::from_millis(EPOCH_MILLIS + clock.millis());
        Ok(Self {
            node: Node::new(config, identity, seed, clock.instant(), wall)?,
            address: address(port),
            due: None,
            has_input: true,
        })
    }

    fn turn(&mut self, now: Instant, network: &Network, buffer: &mut [u8]) {
        if self.due.is_some_and(|due| due <= now) {
            self.node.handle_timeout(now);
        } else if !self.has_input {
            return;
        }
        while self.node.poll_event().is_some() {}
        while let Some(transmit) = self.node.poll_transmit(now, buffer) {
            network.send(self.address, transmit.to, transmit.payload);
        }
        self.due = self.node.poll_timeout();
        self.has_input = false;
    }
}

/// The time that the timed member has worked.
#[derive(Default)]
pub(crate) struct Work {
    pub(crate) total: Duration,
    pub(crate) longest: Duration,
}

impl Work {
    pub(crate) fn time<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let began = time::Instant::now();
        let result = work();
        let time = began.elapsed();
        self.total += time;
        self.longest = self.longest.max(time);
        result
    }
}

pub(crate) struct World {
    pub(crate) handle: Handle,
    pub(crate) work: Work,
    event_loop: EventLoop,
    due: Option<time::Instant>,
    clock: VirtualClock,
    network: Network,
    peers: Vec<Peer>,
    buffer: Vec<u8>,
}

impl World {
    pub(crate) fn new(peers: usize) -> Outcome<Self> {
        let clock = VirtualClock {
            start: time::Instant::now(),
            millis: Arc::default(),
        };
        let network = Network::default();
        let mut config = config("timed");
        config.node.bootstrap = true;
        let builder = Builder::new(config)
            .clock(clock.clone())
            .transport(network.clone());
        let (handle, _, event_loop) = builder.random([9; 32]).start()?;
        let ports = (FIRST_PORT + 1..).take(peers);
        let mut world = Self {
            handle,
            work: Work::default(),
            event_loop,
            due: None,
            peers: ports
                .map(|port| Peer::new(port, &clock))
                .collect::<Outcome<_>>()?,
            clock,
            network,
            buffer: vec![0; usize::from(u16::MAX)],
        };
        world.run_until(|handle| handle.read(|node| node.members().count()) > peers)?;
        world.run(SETTLING_MILLIS)?;
        Ok(world)
    }

    /// Sets an attribute of a peer to a value that it has not had.
    pub(crate) fn change(&mut self, peer: usize, key: &Key) -> Outcome<(NodeId, Value)> {
        let value = Value::new(self.clock.millis().to_string())?;
        let peer = self.peers.get_mut(peer).ok_or("no such peer")?;
        let command = Command::Set {
            key: key.clone(),
            value: value.clone(),
        };
        peer.node.handle_command(self.clock.instant(), command)?;
        peer.has_input = true;
        Ok((peer.node.id(), value))
    }

    pub(crate) fn run(&mut self, millis: u64) -> Outcome<()> {
        self.turn()?;
        (0..millis / TICK_MILLIS).try_for_each(|_| self.tick())
    }

    pub(crate) fn run_until(&mut self, is_done: impl Fn(&Handle) -> bool) -> Outcome<()> {
        self.turn()?;
        for _ in 0..MAX_WAIT_MILLIS / TICK_MILLIS {
            self.tick()?;
            if is_done(&self.handle) {
                return Ok(());
            }
        }
        Err("timed out in virtual time".into())
    }

    fn tick(&mut self) -> Outcome<()> {
        self.clock.millis.fetch_add(TICK_MILLIS, Ordering::Relaxed);
        let now = self.clock.instant();
        let datagrams = std::mem::take(&mut self.network.queues().in_flight);
        for datagram in datagrams {
            if let Some(index) = datagram.to.port().checked_sub(FIRST_PORT + 1) {
                let peer = self
                    .peers
                    .get_mut(usize::from(index))
                    .ok_or("no such peer")?;
                peer.node
                    .handle_datagram(now, datagram.from, &datagram.payload);
                peer.has_input = true;
            } else {
                self.network.queues().arrived.push_back(datagram);
                self.turn()?;
            }
        }
        for peer in &mut self.peers {
            peer.turn(now, &self.network, &mut self.buffer);
        }
        if self.due.is_some_and(|due| due <= self.clock.now()) {
            self.turn()?;
        }
        Ok(())
    }

    fn turn(&mut self) -> Outcome<()> {
        let mut context = Context::from_waker(Waker::noop());
        self.due = match self.work.time(|| self.event_loop.turn(&mut context))? {
            Next::Wait(wait) => wait.map(|wait| self.clock.now() + wait),
            _ => return Err("the event loop has stopped".into()),
        };
        Ok(())
    }
}

impl Drop for World {
    fn drop(&mut self) {
        // A leave would wait for peers that no longer run.
        self.handle.shutdown();
    }
}
