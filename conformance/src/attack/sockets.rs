//! Replay attacks on real gossip-mio nodes, over loopback and with encryption.
//!
//! A relay sits between the nodes like a router. The cluster knows each node by the address of one
//! relay socket, its *door*. A datagram that arrives at a door is recorded and forwarded to that
//! door's node, from the sender's door. The attacker sends recorded datagrams to any node from any
//! door, while nodes write, delete, crash, restart and rotate keys.
//!
//! Each node must show what it would without an attacker: the running members, and the writes since
//! the whole cluster was last down.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use gossip_core::{Command, Node, SecretKey, Status};
use gossip_mio::{Config, Handle};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::testkit::{key, value};

/// The number of nodes.
const NODES: usize = 5;
/// The time limit for all views to reflect an action. Detecting a crash takes several intervals of
/// 200 ms.
const TIMEOUT: Duration = Duration::from_mins(1);
/// The interval at which views are polled. The attacker replays one burst per poll.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The number of datagrams in a burst of replays.
const BURST: usize = 10;
/// An upper bound on the datagram size.
const MAX_DATAGRAM: usize = 2048;

/// The statistics of one attack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tally {
    /// The number of datagrams recorded.
    pub recorded: usize,
    /// The number of datagrams replayed.
    pub replayed: usize,
    /// The number of actions that the nodes performed.
    pub acts: usize,
}

/// A socket of the relay, and the node behind it.
#[derive(Debug)]
struct Door {
    socket: UdpSocket,
    address: SocketAddr,
    node: Mutex<Option<SocketAddr>>,
}

/// The relay between the nodes, which forwards and records all datagrams.
#[derive(Debug)]
struct Relay {
    doors: Vec<Door>,
    recorded: Mutex<Vec<Vec<u8>>>,
    is_over: AtomicBool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Relay {
    fn new() -> io::Result<Self> {
        let doors = (0..NODES).map(|_| {
            let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
            socket.set_read_timeout(Some(Duration::from_millis(50)))?;
            let address = socket.local_addr()?;
            Ok(Door {
                socket,
                address,
                node: Mutex::new(None),
            })
        });
        Ok(Self {
            doors: doors.collect::<io::Result<_>>()?,
            recorded: Mutex::new(Vec::new()),
            is_over: AtomicBool::new(false),
        })
    }

    /// Forwards the datagrams that arrive at a door, until the run ends.
    fn serve(&self, door: &Door) {
        let mut buffer = [0; MAX_DATAGRAM];
        while !self.is_over.load(Ordering::Relaxed) {
            // Ignore read timeouts, and ICMP errors from the port of a stopped node.
            let Ok((length, from)) = door.socket.recv_from(&mut buffer) else {
                continue;
            };
            let datagram = buffer.get(..length).unwrap_or_default();
            let is_sender = |door: &&Door| *lock(&door.node) == Some(from);
            if let Some(sender) = self.doors.iter().find(is_sender) {
                forward(sender, door, datagram);
                lock(&self.recorded).push(datagram.to_vec());
            }
        }
    }

    /// Replays a burst of recorded datagrams, and returns their number.
    fn attack(&self, rng: &mut ChaCha8Rng) -> usize {
        let recorded = lock(&self.recorded);
        let any = |rng: &mut ChaCha8Rng| self.doors.get(rng.random_range(0..NODES));
        for _ in 0..BURST.min(recorded.len()) {
            let datagram = recorded.get(rng.random_range(0..recorded.len()));
            if let (Some(from), Some(to), Some(datagram)) = (any(rng), any(rng), datagram) {
                forward(from, to, datagram);
            }
        }
        BURST.min(recorded.len())
    }
}

/// Sends a datagram to the node behind `to`, from the address of `from`.
fn forward(from: &Door, to: &Door, datagram: &[u8]) {
    if let Some(node) = *lock(&to.node) {
        // A failed send is equivalent to packet loss.
        drop(from.socket.send_to(datagram, node));
    }
}

/// The nodes, and the map contents that they must converge to.
struct Cluster<'a> {
    relay: &'a Relay,
    nodes: Vec<Option<Handle>>,
    keys: Vec<SecretKey>,
    written: BTreeMap<String, Vec<u8>>,
    rng: ChaCha8Rng,
    replayed: usize,
}

impl Cluster<'_> {
    fn start(&mut self, number: usize) -> Result<(), String> {
        let Some(door) = self.relay.doors.get(number) else {
            return Ok(());
        };
        let mut config = Config::new(format!("n{number}"), (Ipv4Addr::LOCALHOST, 0).into());
        config.node = gossip_core::Config::local();
        config.node.keys.clone_from(&self.keys);
        config.node.seeds = self.relay.doors.iter().map(|door| door.address).collect();
        config.advertise = Some(door.address);
        let (handle, _) = gossip_mio::spawn(config).map_err(|error| error.to_string())?;
        *lock(&door.node) = Some(handle.local_addr());
        if let Some(place) = self.nodes.get_mut(number) {
            *place = Some(handle);
        }
        Ok(())
    }

    fn stop(&mut self, number: usize) -> Result<(), String> {
        if let Some(door) = self.relay.doors.get(number) {
            *lock(&door.node) = None;
        }
        let Some(handle) = self.nodes.get_mut(number).and_then(Option::take) else {
            return Ok(());
        };
        handle.shutdown();
        handle.join().map_err(|error| error.to_string())
    }

    /// Submits a command to every running node.
    fn command_all(&self, command: &Command) -> Result<(), String> {
        let mut nodes = self.nodes.iter().flatten();
        nodes.try_for_each(|node| node.command(command.clone()).map_err(|e| e.to_string()))
    }

    /// Performs a random action, and waits until all views reflect it.
    fn act(&mut self) -> Result<(), String> {
        let number = self.rng.random_range(0..NODES);
        let name = format!("k{}", self.rng.random_range(0..6));
        match self.rng.random_range(0..16) {
            0..7 => {
                let text = self.rng.random::<u64>().to_string();
                self.command(number, Command::put(key(&name), value(&text)))?;
                self.written.insert(name, text.into_bytes());
            }
            7..10 => {
                self.command(number, Command::Delete { key: key(&name) })?;
                self.written.remove(&name);
            }
            10..12 => {
                self.stop(number)?;
                self.start(number)?;
            }
            12..14 => {
                self.stop(number)?;
                self.wait_for_convergence("a crash")?;
                self.start(number)?;
            }
            14 => {
                (0..NODES).try_for_each(|number| self.stop(number))?;
                self.written.clear();
                (0..NODES).try_for_each(|number| self.start(number))?;
            }
            _ => {
                let new = SecretKey::new(self.rng.random());
                let old = core::mem::replace(&mut self.keys, vec![new.clone()]);
                self.command_all(&Command::AddKey { key: new.clone() })?;
                self.command_all(&Command::UseKey { key: new })?;
                self.wait_for_convergence("a new key")?;
                for key in old {
                    self.command_all(&Command::RemoveKey { key })?;
                }
            }
        }
        self.wait_for_convergence("an action")
    }

    fn command(&self, number: usize, command: Command) -> Result<(), String> {
        let node = self.nodes.get(number).and_then(Option::as_ref);
        node.map_or(Ok(()), |node| node.command(command))
            .map_err(|error| error.to_string())
    }

    /// Continues the attack until every node has the expected members and map entries.
    fn wait_for_convergence(&mut self, what: &str) -> Result<(), String> {
        let begins = Instant::now();
        let runs = |node: &Option<Handle>| node.as_ref().map(|node| node.read(Node::id));
        let running: Vec<_> = self.nodes.iter().filter_map(runs).collect();
        loop {
            self.replayed += self.relay.attack(&mut self.rng);
            let differs = self.nodes.iter().flatten().find_map(|handle| {
                handle.read(|node| {
                    let up = node.members().filter(|m| m.status() == Status::Up);
                    let up: Vec<_> = up.map(|member| member.id()).collect();
                    let is_known = up.iter().all(|id| running.contains(id));
                    let entries = node.entries("");
                    let entries: BTreeMap<_, _> = entries
                        .map(|(key, read)| (key.to_owned(), read.value.to_vec()))
                        .collect();
                    let is_right = is_known && up.len() == running.len() && entries == self.written;
                    (!is_right).then(|| format!("{} shows {up:?} up and {entries:?}", node.id()))
                })
            });
            let Some(differs) = differs else {
                return Ok(());
            };
            if begins.elapsed() > TIMEOUT {
                let written = &self.written;
                return Err(format!(
                    "after {what}: {differs}, but the expected entries are {written:?}"
                ));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Attacks real nodes for `time`.
///
/// # Errors
/// If the attacker changed a node's view, or on an OS error.
pub fn replay(seed: u64, time: Duration) -> Result<Tally, String> {
    let relay = Relay::new().map_err(|error| error.to_string())?;
    let mut cluster = Cluster {
        relay: &relay,
        nodes: (0..NODES).map(|_| None).collect(),
        keys: vec![SecretKey::new([1; 32])],
        written: BTreeMap::new(),
        rng: ChaCha8Rng::seed_from_u64(seed),
        replayed: 0,
    };
    let begins = Instant::now();
    let mut acts = 0;
    let result = thread::scope(|scope| {
        for door in &relay.doors {
            scope.spawn(|| relay.serve(door));
        }
        let mut play = || {
            (0..NODES).try_for_each(|number| cluster.start(number))?;
            cluster.wait_for_convergence("the start")?;
            while begins.elapsed() < time {
                cluster.act()?;
                acts += 1;
            }
            (0..NODES).try_for_each(|number| cluster.stop(number))
        };
        let result = play();
        relay.is_over.store(true, Ordering::Relaxed);
        result
    });
    result.map(|()| Tally {
        recorded: lock(&relay.recorded).len(),
        replayed: cluster.replayed,
        acts,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replays_over_real_sockets_change_no_view() {
        let tally = replay(1, Duration::from_secs(3)).unwrap();
        assert!(tally.replayed > 100, "{tally:?}");
    }
}
