//! A simulated cluster whose nodes share one value, and the data that the page draws.

use core::time::Duration;
use std::collections::BTreeMap;

use conformance::sim::network::{Delay, Effect, Fault, FaultId, Scope};
use conformance::sim::{Action, Doubt, Host, HostId, HostSet, Time, World};
use gossip_core::replica::Origin;
use gossip_core::{Command, Config, Dissemination, Key, Mode, Name, Node, NodeId, Value};

/// The key of the shared map that all nodes read and write.
const KEY: &str = "the colour";

/// The number of seed nodes.
const SEEDS: usize = 3;

/// The range of network delays. They are long enough to see a datagram move, but a ping's round
/// trip stays below the retry timeout of 150 ms.
const DELAY: [Duration; 2] = [Duration::from_millis(20), Duration::from_millis(60)];

const SPLIT: FaultId = FaultId::new(0);
const LOSS: FaultId = FaultId::new(1);
const DEAFNESS: FaultId = FaultId::new(2);

/// The dissemination mode.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Way {
    Push,
    Pull,
    PushPull,
    /// Push-pull, with an eager push of each write.
    Eager,
}

#[derive(Debug)]
pub(crate) struct Cluster {
    world: World,
    key: Key,
    /// The log and the version of the latest write.
    latest: Option<(Origin, u64)>,
    /// One row per datagram sent since the page last fetched them.
    sent: Vec<f64>,
}

impl Cluster {
    /// Starts all nodes. Hosts are numbered in the order of their ids, which is that of the ring.
    pub(crate) fn new(seed: u32, nodes: u32, way: Way) -> Self {
        let [min, max] = DELAY;
        let mut world = World::new(seed.into(), Delay::uniform(min, max));
        world.mark(KEY.as_bytes());
        let mut config = Config::lan();
        config.mode = match way {
            Way::Push => Mode::Push,
            Way::Pull => Mode::Pull,
            Way::PushPull | Way::Eager => Mode::PushPull,
        };
        config.dissemination = match way {
            Way::Eager => Dissemination::Eager,
            _ => Dissemination::Periodic,
        };
        let seeds = (1..=SEEDS).filter_map(|host| format!("10.0.0.{host}:7946").parse().ok());
        config.seeds = seeds.collect();
        let mut names: Vec<Name> = (0..nodes)
            .map(|number| HostId::new(number).name())
            .collect();
        names.sort_by_key(NodeId::of);
        for name in names {
            let host = world.add(name.as_str(), config.clone());
            world.perform(Action::Start(
                host.expect("the name and the settings are legal"),
            ));
        }
        Self {
            world,
            key: Key::new(KEY).expect("a valid key"),
            latest: None,
            sent: Vec::new(),
        }
    }

    /// Advances virtual time.
    pub(crate) fn run(&mut self, until: Time) {
        while self.world.step(until).is_some() {
            self.note_sent();
        }
    }

    fn act(&mut self, action: Action) {
        self.world.perform(action);
        self.note_sent();
    }

    fn note_sent(&mut self) {
        let now = self.world.now().as_secs_f64();
        for sent in self.world.sent() {
            self.sent.extend([
                f64::from(sent.from.number()),
                f64::from(sent.to.number()),
                now,
                sent.arrives.map_or(-1.0, Time::as_secs_f64),
                sent.kind.map_or(-1.0, f64::from),
                f64::from(u8::from(sent.is_marked)),
            ]);
        }
    }

    fn host(&self, number: u32) -> Option<&Host> {
        self.world.hosts().get(usize::try_from(number).ok()?)
    }

    /// Starts a process, or resumes a paused one.
    pub(crate) fn start(&mut self, host: u32) {
        if let Some(host) = self.host(host) {
            let (id, is_paused) = (host.id(), host.node().is_some());
            self.act(if is_paused {
                Action::Resume(id)
            } else {
                Action::Start(id)
            });
        }
    }

    pub(crate) fn pause(&mut self, host: u32) {
        if let Some(id) = self.host(host).map(Host::id) {
            self.act(Action::Pause(id));
        }
    }

    pub(crate) fn kill(&mut self, host: u32) {
        if let Some(id) = self.host(host).map(Host::id) {
            self.act(Action::Crash(id));
        }
    }

    /// A node writes a value from 1 to 255 under the key, or deletes the key.
    pub(crate) fn write(&mut self, host: u32, value: Option<u8>) {
        let key = self.key.clone();
        let command = match value {
            Some(value) => Command::put(key, Value::new([value]).expect("a short value")),
            None => Command::Delete { key },
        };
        if let Some(id) = self.host(host).map(Host::id) {
            self.act(Action::Command(id, command));
        }
        if let Some(map) = self.host(host).and_then(Host::node).map(Node::map) {
            self.latest = Some((map.own(), map.frontier(map.own())));
        }
    }

    fn set(&mut self, id: FaultId, scope: Scope, effect: Effect) {
        self.act(Action::Set(id, Fault { scope, effect }));
    }

    /// Partitions the `count` hosts starting at `first` from the others. A count of 0 heals the
    /// partition.
    pub(crate) fn split(&mut self, first: u32, count: u32) {
        let hosts = u32::try_from(self.world.hosts().len()).unwrap_or(u32::MAX);
        let part = (0..count.min(hosts)).map(|next| HostId::new(first.wrapping_add(next) % hosts));
        self.set(SPLIT, Scope::Across(part.collect()), Effect::Cut);
    }

    /// Loses this share of all datagrams.
    pub(crate) fn lose(&mut self, share: f64) {
        self.set(LOSS, Scope::Everywhere, Effect::Loss(share));
    }

    /// Drops all datagrams to one host, but none from it. An invalid host number removes the fault.
    pub(crate) fn deafen(&mut self, host: u32) {
        let deaf: HostSet = self.host(host).map(Host::id).into_iter().collect();
        self.set(DEAFNESS, Scope::To(deaf), Effect::Cut);
    }

    /// The datagrams sent since the last call. For each: sender, receiver, when it was sent, when it arrives (-1 if it is
    /// lost), the kind of its message, and whether it carries the key.
    pub(crate) fn take_sent(&mut self) -> Vec<f64> {
        core::mem::take(&mut self.sent)
    }

    /// For each host:
    ///
    /// 1. its process: 0 is off, 1 is running, 2 is paused;
    /// 2. the value that it reads, or 0;
    /// 3. how many other nodes suspect it;
    /// 4. how many other nodes have marked it down;
    /// 5. the bytes that it has sent;
    /// 6. whether it has received the latest write.
    pub(crate) fn hosts(&self) -> Vec<f64> {
        let hosts = self.world.hosts();
        let running = hosts.iter().filter(|host| host.runs());
        let words = running.flat_map(|host| self.world.doubted_by(host.node_id()));
        let mut against: BTreeMap<NodeId, [u32; 2]> = BTreeMap::new();
        for (about, word) in words {
            let [suspect, down] = against.entry(about).or_default();
            *(if word == Doubt::Suspect {
                suspect
            } else {
                down
            }) += 1;
        }
        let row = |host: &Host| {
            let process = match host.node() {
                None => 0,
                Some(_) if host.runs() => 1,
                Some(_) => 2,
            };
            let read = host.node().and_then(|node| node.get(&self.key));
            let value = read.and_then(|reading| reading.value.first()).copied();
            let [suspect, down] = against.get(&host.node_id()).copied().unwrap_or_default();
            let bytes = u32::try_from(host.traffic().bytes_out).unwrap_or(u32::MAX);
            let has_latest = (host.node().zip(self.latest))
                .is_some_and(|(node, (log, version))| node.map().frontier(log) >= version);
            let value = u32::from(value.unwrap_or(0));
            [process, value, suspect, down, bytes, u32::from(has_latest)].map(f64::from)
        };
        hosts.iter().flat_map(row).collect()
    }

    /// Each host's view of one host: its phi (-1 if it is not an observer), and whether it votes
    /// against it.
    pub(crate) fn opinions(&self, about: u32) -> Vec<f64> {
        let Some(about) = self.host(about).map(Host::node_id) else {
            return Vec::new();
        };
        let opinion = |node: &Node| {
            let votes = node.votes(about).any(|vote| vote.observer == node.id());
            [node.phi(about).unwrap_or(-1.0), f64::from(u8::from(votes))]
        };
        let hosts = self.world.hosts().iter();
        let opinions = hosts.map(|host| host.node().map_or([-1.0, 0.0], opinion));
        opinions.flatten().collect()
    }
}
