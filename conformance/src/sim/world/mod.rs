//! The discrete-event simulation: hosts, a network and virtual time.

mod acts;
mod flow;
mod refusals;
mod streams;

use core::time::Duration;
use std::collections::BTreeMap;

use gossip_core::{
    Command, CommandError, Config, ConfigError, Event, Identity, IdentityError, Key, Node, NodeId,
    Standing, Value,
};
use rand_chacha::ChaCha8Rng;

use super::action::Action;
use super::disk::Disk;
use super::drive::{Outputs, Sent};
use super::host::{Host, Traffic};
use super::hosts::HostId;
use super::inspector::{Doubt, Finding, Inspector, Scrutiny};
use super::meter::{Marker, Meter};
use super::network::{Bandwidth, Delay, Network, Shape, Topology};
use super::parcels::Parcels;
use super::queue::{Due, Queue};
use super::seeds::{Seeds, Stream, between};
use super::time::{Time, nanos};
use super::trace::TraceHash;
#[cfg(feature = "tools")]
use crate::invariant::EventChecker;
use crate::invariant::{Broadcasts, Fate, MapView, Messages, Queries, Truth, View, Violation};
use crate::num::{narrow, position};
use streams::Connections;

/// A simulated world. One seed determines everything that happens in it.
#[derive(Debug)]
pub struct World {
    seeds: Seeds,
    now: Time,
    queue: Queue,
    parcels: Parcels,
    network: Network,
    /// `None` unless the hosts use a stream transport.
    connections: Option<Connections>,
    hosts: Vec<Host>,
    ids: BTreeMap<NodeId, HostId>,
    rng: ChaCha8Rng,
    script: Vec<Option<Action>>,
    outputs: Outputs,
    writes: BTreeMap<(NodeId, Key), Option<Value>>,
    broadcasts: Broadcasts,
    queries: Queries,
    messages: Messages,
    answers: Option<Answers>,
    inspector: Inspector,
    trace: TraceHash,
    marker: Marker,
    /// The frame header of the first datagram that a node sent, for forged datagrams.
    frame: Vec<u8>,
    meter: Meter,
    crossing: Traffic,
    steps: u64,
}

/// One step of the simulation: a node handled an input, and its outputs were drained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// The time of the step.
    pub at: Time,
    /// The node's host.
    pub host: HostId,
}

/// How all simulated applications answer queries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "tools", derive(serde::Serialize, serde::Deserialize))]
pub struct Answers {
    /// The delay before the answer.
    pub after: Duration,
    /// The answer's payload.
    pub payload: Value,
}

/// Why a host cannot be created.
#[derive(Clone, Debug, PartialEq)]
pub enum SetupError {
    /// Its name is invalid.
    Identity(IdentityError),
    /// Its configuration is invalid.
    Config(ConfigError),
}

impl core::fmt::Display for SetupError {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Identity(error) => error.fmt(f),
            Self::Config(error) => error.fmt(f),
        }
    }
}

impl core::error::Error for SetupError {}

impl World {
    /// Creates an empty world.
    #[must_use]
    pub fn new(seed: u64, delay: Delay) -> Self {
        let seeds = Seeds::new(seed);
        Self {
            seeds,
            now: Time::START,
            queue: Queue::default(),
            parcels: Parcels::default(),
            network: Network::new(seeds, delay),
            connections: None,
            hosts: Vec::new(),
            ids: BTreeMap::new(),
            rng: seeds.rng(Stream::Hosts),
            script: Vec::new(),
            outputs: Outputs::default(),
            writes: BTreeMap::new(),
            broadcasts: Broadcasts::default(),
            queries: Queries::default(),
            messages: Messages::default(),
            answers: Some(Answers::default()),
            inspector: Inspector::default(),
            trace: TraceHash::default(),
            marker: Marker::default(),
            frame: Vec::new(),
            meter: Meter::default(),
            crossing: Traffic::default(),
            steps: 0,
        }
    }

    /// Adds a host, without starting its process.
    ///
    /// # Errors
    /// [`SetupError`] if the name or the configuration is invalid.
    pub fn add(&mut self, name: &str, config: Config) -> Result<HostId, SetupError> {
        let id = HostId::at(self.hosts.len());
        let identity = Identity::new(name, id.address(0)).map_err(SetupError::Identity)?;
        let node_id = identity.id();
        let mut host = Host::new(id, name.to_owned(), node_id, config.clone());
        // Up to a day: a node must not care where its clock starts.
        host.origin = between(&mut self.rng, 0, 86_400_000_000_000);
        // Creates a throwaway node, so that an invalid configuration fails here and not at the
        // start. The previous host's configuration needs no second check.
        if self
            .hosts
            .last()
            .is_none_or(|last| *last.config() != config)
        {
            let (now, wall) = (host.instant(self.now), host.wall.read(self.now));
            Node::new(config, identity, [0; 32], now, wall).map_err(SetupError::Config)?;
        }
        self.ids.insert(node_id, id);
        self.hosts.push(host);
        Ok(id)
    }

    /// Gives a host a disk, which its node uses from its next start.
    pub(crate) fn equip(&mut self, id: HostId, disk: Disk) {
        if let Some(host) = self.host_mut(id) {
            host.disk = Some(disk);
        }
    }

    /// Changes how a host is attached to the network. If that changes the IP version of its
    /// advertised address, a running node does not notice.
    pub(crate) fn set_shape(&mut self, id: HostId, shape: Shape) {
        if let Some(host) = self.host_mut(id) {
            host.attachment.set_shape(shape);
        }
    }

    /// Sets the capacity of a host's link. Datagrams that are already queued keep their times.
    pub(crate) fn set_bandwidth(&mut self, id: HostId, bandwidth: Bandwidth) {
        if let Some(host) = self.host_mut(id) {
            host.link.bandwidth = bandwidth;
        }
    }

    /// Makes the NAT of a host replace all its mappings now.
    #[doc(hidden)]
    pub fn rebind(&mut self, id: HostId) {
        if let Some(host) = self.host_mut(id) {
            host.attachment.rebind();
        }
    }

    /// Makes a host's DNS answers stale. A process that starts before `until` has dead addresses
    /// as seeds, and gets the configured ones through [`Command::SetSeeds`] at that time.
    pub(crate) fn set_stale_dns(&mut self, id: HostId, until: Time) {
        if let Some(host) = self.host_mut(id) {
            host.stale_dns_until = until;
        }
    }

    /// Sets the work budget of a host's map steps, from its next start on.
    #[cfg(feature = "tools")]
    pub(crate) fn set_map_step(&mut self, id: HostId, units: Option<usize>) {
        if let Some(host) = self.host_mut(id) {
            host.map_step = units;
        }
    }

    /// The virtual time.
    #[must_use]
    pub const fn now(&self) -> Time {
        self.now
    }

    /// All hosts, in the order in which they were added.
    #[must_use]
    #[doc(hidden)]
    pub fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// The host with this id.
    ///
    /// # Panics
    /// If it is not in this world.
    #[must_use]
    pub fn host(&self, id: HostId) -> &Host {
        self.hosts
            .get(id.position())
            .expect("a host id comes from its own world")
    }

    /// The host of a node.
    #[must_use]
    pub(crate) fn host_of(&self, id: NodeId) -> Option<HostId> {
        self.ids.get(&id).copied()
    }

    /// The network.
    #[must_use]
    pub const fn network(&self) -> &Network {
        &self.network
    }

    /// The events emitted in the last step.
    #[must_use]
    pub fn events(&self) -> &[Event] {
        &self.outputs.events
    }

    /// The datagrams sent in the last step, except those to unused addresses.
    #[must_use]
    #[doc(hidden)]
    pub fn sent(&self) -> &[Sent] {
        &self.outputs.sent
    }

    /// The violations found so far.
    #[must_use]
    #[doc(hidden)]
    pub fn findings(&self) -> &[Finding] {
        self.inspector.findings()
    }

    /// The members that a node suspects or has marked down, according to its events.
    #[doc(hidden)]
    pub fn doubted_by(&self, by: NodeId) -> impl Iterator<Item = (NodeId, Doubt)> + '_ {
        self.inspector.doubts(by)
    }

    /// Whether a node last reported a member as down.
    #[cfg(feature = "tools")]
    pub(crate) fn has_reported_down(&self, by: NodeId, about: NodeId) -> bool {
        self.inspector.has_reported_down(by, about)
    }

    #[cfg(feature = "tools")]
    pub(crate) const fn event_checker(&mut self) -> &mut EventChecker {
        &mut self.inspector.events
    }

    /// Records a violation that the caller has found.
    #[cfg(feature = "tools")]
    pub(crate) fn report(&mut self, host: HostId, violation: Violation) {
        self.inspector.report(self.now, host, violation);
    }

    /// Sets which invariants are checked after each step.
    #[doc(hidden)]
    pub fn set_scrutiny(&mut self, scrutiny: Scrutiny) {
        self.inspector.set_scrutiny(scrutiny);
    }

    /// Sets how applications answer queries; `None` disables answers. By default, they answer
    /// immediately with an empty payload.
    #[doc(hidden)]
    pub fn set_answers(&mut self, answers: Option<Answers>) {
        self.answers = answers;
    }

    /// The hash of the run so far.
    #[must_use]
    pub const fn trace_hash(&self) -> TraceHash {
        self.trace
    }

    /// Mixes the hashes of another run into this one's.
    #[cfg(feature = "tools")]
    pub(crate) fn join_trace(&mut self, other: TraceHash) {
        self.trace.join(other);
    }

    /// The number of inputs that nodes have handled.
    #[must_use]
    #[doc(hidden)]
    pub const fn steps(&self) -> u64 {
        self.steps
    }

    /// The meter for the real time spent in nodes.
    #[doc(hidden)]
    pub const fn meter(&mut self) -> &mut Meter {
        &mut self.meter
    }

    /// Starts counting the datagrams that contain these bytes.
    pub fn mark(&mut self, bytes: &[u8]) {
        self.marker.set_pattern(bytes);
    }

    /// The number of datagrams that contained the bytes passed to `mark`.
    #[must_use]
    #[cfg(feature = "tools")]
    pub(crate) const fn marked(&self) -> u64 {
        self.marker.datagrams()
    }

    /// The total traffic of all hosts.
    #[must_use]
    #[doc(hidden)]
    pub fn traffic(&self) -> Traffic {
        self.hosts
            .iter()
            .fold(Traffic::default(), |sum, host| sum.with(host.traffic))
    }

    /// Sets the number of a host's location, such as a datacenter. The default is 0.
    pub(crate) fn set_site(&mut self, id: HostId, site: u32) {
        if let Some(host) = self.host_mut(id) {
            host.site = site;
            self.network.set_site(id, site);
        }
    }

    /// Sets the sites of all hosts and the firewalls between them. It does not change the nodes'
    /// configuration.
    pub(crate) fn set_topology(&mut self, topology: Topology) {
        for host in &mut self.hosts {
            host.site = topology.site(host.id());
        }
        self.network.set_topology(topology);
    }

    /// Sets the configuration for a host's future starts.
    ///
    /// # Errors
    /// [`SetupError`] if the configuration is invalid.
    pub(crate) fn set_config(&mut self, id: HostId, config: Config) -> Result<(), SetupError> {
        let (now, host) = (self.now, self.host(id));
        let identity = Identity::new(host.name(), host.address());
        let identity = identity.map_err(SetupError::Identity)?;
        let (instant, wall) = (host.instant(now), host.wall.read(now));
        let tried = Node::new(config.clone(), identity, [0; 32], instant, wall);
        tried.map_err(SetupError::Config)?;
        if let Some(host) = self.host_mut(id) {
            host.set_config(config);
        }
        Ok(())
    }

    /// The traffic between hosts in different locations (see `set_site`).
    #[must_use]
    #[cfg(feature = "tools")]
    pub(crate) const fn crossing(&self) -> Traffic {
        self.crossing
    }

    /// Schedules an action.
    pub fn schedule(&mut self, at: Time, action: Action) {
        let number = narrow(self.script.len());
        self.script.push(Some(action));
        self.queue.push(at.max(self.now), Due::Action(number));
    }

    /// Runs all steps up to `until`.
    pub fn run_until(&mut self, until: Time) {
        while self.step(until).is_some() {}
    }

    /// Runs the next step if one is due by `until`, and otherwise advances time to `until`.
    pub fn step(&mut self, until: Time) -> Option<Step> {
        self.outputs.begin();
        while let Some((at, due)) = self.queue.pop(until) {
            self.now = self.now.max(at);
            let stepped = match due {
                Due::Arrival(parcel) => self.arrive(parcel),
                Due::Timer(host) => self.on_timer(HostId::new(host)),
                Due::Stream(connection) => {
                    self.on_stream_ready(connection);
                    None
                }
                Due::Action(number) => {
                    let action = self.script.get_mut(position(number));
                    action.and_then(Option::take).and_then(|a| self.act(a))
                }
            };
            if let Some(host) = stepped {
                let at = self.now;
                return Some(Step { at, host });
            }
        }
        self.now = self.now.max(until);
        None
    }

    /// Performs an action now. Returns the step that it caused, if any.
    pub fn perform(&mut self, action: Action) -> Option<Step> {
        self.outputs.begin();
        let at = self.now;
        self.act(action).map(|host| Step { at, host })
    }

    /// Submits a command now, like [`Action::Command`], and returns the node's result. Returns
    /// `None` if the node is not running.
    #[doc(hidden)]
    pub fn ask(&mut self, id: HostId, command: Command) -> Option<Result<(), CommandError>> {
        self.outputs.begin();
        self.command(id, command)
    }

    /// The ground truth of the cluster. It is meaningful only after all faults have ended.
    #[must_use]
    pub(crate) fn truth(&self) -> Truth {
        let fates = self.hosts.iter().map(|host| (host.node_id(), fate(host)));
        let nodes: BTreeMap<NodeId, Fate> =
            fates.filter_map(|(id, fate)| Some((id, fate?))).collect();
        let mut truth = Truth {
            nodes,
            writes: self.writes.clone(),
            stranded: self.stranded(),
        };
        let nodes = &truth.nodes;
        truth
            .writes
            .retain(|(id, _), _| matches!(nodes.get(id), Some(Fate::Lives(_))));
        truth
    }

    /// The only live node, if its settings do not let it start a cluster alone.
    fn stranded(&self) -> Option<NodeId> {
        let is_live = |host: &&Host| matches!(fate(host), Some(Fate::Lives(_)));
        let mut live = self.hosts.iter().filter(is_live);
        let (host, None) = (live.next()?, live.next()) else {
            return None;
        };
        let (config, seeds) = (host.config(), host.node()?.seeds());
        let has_other_seed = seeds.iter().any(|seed| *seed != host.address());
        let awaits_seeds = has_other_seed || (seeds.is_empty() && config.seeds_to_come);
        (awaits_seeds && !config.bootstrap).then(|| host.node_id())
    }

    /// Checks the invariants that hold once all faults have ended and updates have spread.
    #[must_use]
    pub fn check_quiescence(&self) -> Vec<Finding> {
        let truth = self.truth();
        let mut found = Vec::new();
        let (mut first, mut first_map) = (None, None::<MapView>);
        for host in self.hosts.iter().filter(|h| truth.is_live(h.node_id())) {
            let Some(node) = host.node() else {
                continue;
            };
            let view = View::of(node);
            let mut wrong = truth.check(&view);
            if let Some(first) = &first {
                wrong.extend(Truth::compare(&view, first));
            }
            if host.has_map() {
                let map = MapView::of(node);
                // A TTL value may stay readable for a few intervals after its expiry.
                let before = Time::from_nanos(
                    (self.now.as_nanos()).saturating_sub(nanos(host.config().interval * 3)),
                );
                let wall = host.wall.read(before);
                wrong.extend(
                    self.inspector
                        .maps()
                        .check(&map, wall, |id| truth.is_live(id)),
                );
                let states = &self.inspector.member_states;
                wrong.extend(
                    states
                        .check(node, |id| truth.is_live(id))
                        .map(Violation::Map),
                );
                if let Some(first_map) = &first_map {
                    wrong.extend(match map.summary == first_map.summary {
                        true => self.inspector.maps().compare_reads(&map, first_map),
                        false => map.compare(first_map),
                    });
                }
                first_map.get_or_insert(map);
            }
            let now = self.now.since(Time::START);
            let writers = truth.nodes.keys().filter(|writer| truth.is_live(**writer));
            let missing = |writer: &NodeId| self.broadcasts.missing(host.node_id(), *writer, now);
            wrong.extend(writers.filter_map(missing));
            wrong.extend(self.queries.late(host.node_id(), now));
            wrong.extend(self.messages.late(host.node_id(), now));
            let suspected = self.inspector.suspected_by(host.node_id());
            wrong.extend(suspected.map(|about| Violation::SuspicionWithoutEnd { about }));
            found.extend(wrong.into_iter().map(|violation| Finding {
                at: self.now,
                host: host.id(),
                violation,
            }));
            first.get_or_insert(view);
        }
        found
    }

    /// Finds live replicas that have the same hash as another but read different values.
    #[cfg(feature = "tools")]
    pub(crate) fn check_equal_reads(&self) -> Vec<Finding> {
        let mut found = Vec::new();
        let mut distinct: Vec<MapView> = Vec::new();
        let lives = |host: &&Host| matches!(fate(host), Some(Fate::Lives(_)));
        for host in self.hosts.iter().filter(lives) {
            let Some(map) = host.node().map(MapView::of) else {
                continue;
            };
            let Some(equal) = distinct.iter().find(|other| other.summary == map.summary) else {
                distinct.push(map);
                continue;
            };
            let violation = self.inspector.maps().compare_reads(&map, equal);
            found.extend(violation.map(|violation| Finding {
                at: self.now,
                host: host.id(),
                violation,
            }));
        }
        found
    }

    fn host_mut(&mut self, id: HostId) -> Option<&mut Host> {
        self.hosts.get_mut(id.position())
    }
}

#[cfg(test)]
mod tests;

/// The true state of a host's node, or `None` if it never started.
fn fate(host: &Host) -> Option<Fate> {
    let Some(node) = host.node() else {
        return host.ended;
    };
    Some(match node.standing() {
        Standing::Joining | Standing::Up => Fate::Lives(node.generation()),
        Standing::Leaving => Fate::Parts,
        Standing::Left => Fate::Left,
    })
}
