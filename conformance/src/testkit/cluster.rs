//! A simulated cluster with a convenient API for tests.

use core::time::Duration;
use std::collections::BTreeSet;

use gossip_core::{AtomicBatch, Command, CommandError, Config, Event, Node, NodeId, Status};

use super::options::{Options, datacenter};
use super::{MILLI, key, value};
use crate::forge::Body;
use crate::num::count;
use crate::sim::network::{Bandwidth, Effect, Fault, FaultId, Scope};
use crate::sim::{Action, HostId, HostSet, Refusals, Time, Traffic, WallClock, World};

/// How often [`Cluster::until`] checks its condition.
const POLL_PERIOD: Duration = MILLI.saturating_mul(100);

/// A cluster in virtual time. Create one with [`Cluster::of`]; see the [module](super) for a guide.
#[derive(Debug)]
pub struct Cluster {
    /// The underlying world, for anything that this type has no method for. Events emitted while a
    /// test steps the world directly are not recorded in [`Cluster::events`].
    pub world: World,
    config: Config,
    events: Vec<RecordedEvent>,
    faults: u32,
}

/// A recorded event.
#[derive(Clone, Debug, PartialEq)]
pub struct RecordedEvent {
    /// When it was emitted.
    pub at: Time,
    /// The number of the node that emitted it.
    pub by: usize,
    /// The event.
    pub event: Event,
}

/// The host of a node.
#[must_use]
pub fn host(number: usize) -> HostId {
    HostId::at(number)
}

/// The hosts of several nodes.
#[must_use]
pub fn hosts(numbers: impl IntoIterator<Item = usize>) -> HostSet {
    numbers.into_iter().map(host).collect()
}

/// Construction.
impl Cluster {
    /// Starts building a cluster of nodes named `n0`, `n1` and so on.
    pub fn of(nodes: usize) -> Options {
        Options::of(nodes)
    }

    pub(super) const fn new(world: World, config: Config) -> Self {
        Self {
            world,
            config,
            events: Vec::new(),
            faults: 0,
        }
    }

    /// Adds a host with the common configuration, without starting it. Returns its number.
    ///
    /// # Panics
    /// If the name is invalid.
    #[track_caller]
    pub fn add(&mut self, name: &str) -> usize {
        self.add_with(name, self.config.clone())
    }

    /// Adds a host with its own configuration, without starting it. Returns its number.
    ///
    /// # Panics
    /// If the name or the configuration is invalid.
    #[track_caller]
    pub fn add_with(&mut self, name: &str, config: Config) -> usize {
        let host = self
            .world
            .add(name, config)
            .expect("a valid name and configuration");
        host.position()
    }

    /// The configuration that `add` uses.
    #[must_use]
    pub const fn config(&self) -> &Config {
        &self.config
    }
}

/// Time.
impl Cluster {
    /// Advances virtual time.
    ///
    /// # Panics
    /// If a node violates the core's contract.
    #[track_caller]
    pub fn pass(&mut self, time: Duration) {
        let end = self.world.now() + time;
        while let Some(step) = self.world.step(end) {
            self.record_events(step.host);
        }
        assert_eq!(self.world.findings(), []);
    }

    /// Advances virtual time to `time` after the start of the simulation.
    ///
    /// # Panics
    /// If a node violates the core's contract.
    #[track_caller]
    pub fn at(&mut self, time: Duration) {
        self.pass((Time::START + time).since(self.world.now()));
    }

    /// Advances virtual time until `holds` is true, checking every 100 ms. Returns the time taken.
    ///
    /// # Panics
    /// If that takes longer than `within`, or if a node violates the core's contract.
    #[track_caller]
    pub fn until(&mut self, within: Duration, holds: impl Fn(&Self) -> bool) -> Duration {
        let began = self.world.now();
        loop {
            let passed = self.world.now().since(began);
            if holds(self) {
                return passed;
            }
            assert!(
                passed < within,
                "the condition is not met within {within:?}"
            );
            self.pass(POLL_PERIOD);
        }
    }

    /// The time since the start of the simulation.
    #[must_use]
    pub const fn now(&self) -> Duration {
        self.world.now().since(Time::START)
    }
}

/// Process, clock and network faults.
impl Cluster {
    /// Performs an arbitrary action.
    pub fn act(&mut self, action: Action) {
        if let Some(step) = self.world.perform(action) {
            self.record_events(step.host);
        }
    }

    /// Starts a process. Only what its disk holds survives from an earlier run.
    pub fn start(&mut self, number: usize) {
        self.act(Action::Start(host(number)));
    }

    /// Kills a process on a host that lives, and so refuses its datagrams. See
    /// [`Config::trust_refusals`].
    pub fn kill(&mut self, number: usize) {
        self.crash(number);
        self.world
            .set_refusals(host(number), Refusals::WhileStopped);
    }

    /// Crashes a process silently, as if its host had lost power.
    pub fn crash(&mut self, number: usize) {
        self.world.set_refusals(host(number), Refusals::Never);
        self.act(Action::Crash(host(number)));
    }

    /// Crashes a process and starts it again immediately.
    pub fn restart(&mut self, number: usize) {
        self.crash(number);
        self.start(number);
    }

    /// Restarts a process as a build without these capabilities, or with all if there are none.
    pub fn restart_without(&mut self, number: usize, omitted: &[gossip_core::Capability]) {
        self.world.build_without(host(number), omitted);
        self.restart(number);
    }

    /// Pauses a process.
    pub fn pause(&mut self, number: usize) {
        self.act(Action::Pause(host(number)));
    }

    /// Puts a host to sleep until [`resume`](Self::resume). Its monotonic clock stops, while its
    /// wall clock runs.
    pub fn sleep(&mut self, number: usize) {
        self.world.set_sleeps(host(number), true);
        self.pause(number);
        self.world.set_sleeps(host(number), false);
    }

    /// Resumes a paused process.
    pub fn resume(&mut self, number: usize) {
        self.act(Action::Resume(host(number)));
    }

    /// Moves a running node's host to a new address, and informs the node.
    pub fn relocate(&mut self, number: usize) {
        self.act(Action::Move(host(number)));
        let address = self.world.host(host(number)).address();
        self.command(number, Command::SetAddress { address });
    }

    /// Sets a host's wall clock to `ahead_ms` ahead of the true time.
    pub fn set_clock(&mut self, number: usize, ahead_ms: i64) {
        self.act(Action::SetClock(host(number), WallClock { ahead_ms }));
    }

    /// Moves a stopped node to a datacenter, numbered as in [`Options::datacenters`]. With
    /// [gateways](Options::gateways), it also gets the seeds of that datacenter.
    ///
    /// # Panics
    /// If the resulting configuration is invalid.
    #[track_caller]
    pub fn set_datacenter(&mut self, number: usize, site: u32) {
        let mut config = self.world.host(host(number)).config().clone();
        config.datacenter = datacenter(site);
        self.world.set_site(host(number), site);
        let topology = self.world.network().topology();
        topology.configure(host(number), &mut config);
        let set = self.world.set_config(host(number), config);
        set.expect("a valid configuration");
    }

    /// Sets the capacity of a host's link. [`Bandwidth::UNLIMITED`] removes the limit.
    pub fn set_bandwidth(&mut self, number: usize, bandwidth: Bandwidth) {
        self.world.set_bandwidth(host(number), bandwidth);
    }

    /// Adds a network fault to the existing ones.
    pub fn disturb(&mut self, scope: Scope, effect: Effect) {
        let id = FaultId::new(self.faults);
        self.faults = self.faults.saturating_add(1);
        self.act(Action::Set(id, Fault { scope, effect }));
    }

    /// Partitions these nodes from the rest. They still reach each other.
    pub fn cut_off(&mut self, numbers: impl IntoIterator<Item = usize>) {
        self.disturb(Scope::Across(hosts(numbers)), Effect::Cut);
    }

    /// Cuts these nodes off from all others, including each other.
    pub fn isolate(&mut self, numbers: impl IntoIterator<Item = usize>) {
        self.disturb(Scope::Around(hosts(numbers)), Effect::Cut);
    }

    /// Cuts the link between two nodes, in both directions.
    pub fn break_link(&mut self, one: usize, other: usize) {
        let between = |from, to| Scope::Between(hosts([from]), hosts([to]));
        self.disturb(between(one, other), Effect::Cut);
        self.disturb(between(other, one), Effect::Cut);
    }

    /// Removes all network faults. The firewall of [`Options::gateways`] stays.
    pub fn heal(&mut self) {
        for id in 0..self.faults {
            self.act(Action::Mend(FaultId::new(id)));
        }
        self.faults = 0;
    }

    /// Sends a forged datagram to a node, from an unused address.
    ///
    /// # Panics
    /// If the cluster is encrypted, which prevents forging.
    #[track_caller]
    pub fn forge(&mut self, number: usize, body: &Body) {
        let config = self.world.host(host(number)).config().clone();
        let datagram = super::loopback::framed(config, body);
        self.act(Action::Forge(host(number), datagram));
    }
}

/// Application commands.
impl Cluster {
    /// Submits a command to a node and returns the result.
    ///
    /// # Errors
    /// The node's [`CommandError`].
    ///
    /// # Panics
    /// If the node is not running.
    #[track_caller]
    pub fn ask(&mut self, number: usize, command: Command) -> Result<(), CommandError> {
        let answer = self.world.ask(host(number), command);
        self.record_events(host(number));
        answer.expect("the node is running")
    }

    /// Submits a command that must succeed.
    ///
    /// # Panics
    /// If the node is not running or rejects the command.
    #[track_caller]
    pub fn command(&mut self, number: usize, command: Command) {
        self.ask(number, command)
            .expect("the node accepts the command");
    }

    /// Sets one of a node's attributes.
    #[track_caller]
    pub fn set(&mut self, number: usize, name: &str, to: impl AsRef<[u8]>) {
        let (key, value) = (key(name), value(to));
        self.command(number, Command::Set { key, value });
    }

    /// Deletes one of a node's attributes.
    #[track_caller]
    pub fn unset(&mut self, number: usize, name: &str) {
        self.command(number, Command::Unset { key: key(name) });
    }

    /// Broadcasts a message from a node.
    #[track_caller]
    pub fn broadcast(&mut self, number: usize, name: &str, payload: impl AsRef<[u8]>) {
        let (name, payload) = (key(name), value(payload));
        self.command(number, Command::Broadcast { name, payload });
    }

    /// Writes a map key at a node, with last-write-wins.
    #[track_caller]
    pub fn put(&mut self, number: usize, name: &str, bytes: impl AsRef<[u8]>) {
        self.command(number, Command::put(key(name), value(bytes)));
    }

    /// Deletes a map key at a node.
    #[track_caller]
    pub fn delete(&mut self, number: usize, name: &str) {
        self.command(number, Command::Delete { key: key(name) });
    }

    /// Writes a key of a node's member state.
    #[track_caller]
    pub fn put_state(&mut self, number: usize, name: &str, bytes: impl AsRef<[u8]>) {
        let update = AtomicBatch::new().put(key(name), value(bytes));
        self.command(number, Command::update_state(update));
    }

    /// Makes a node leave the cluster.
    #[track_caller]
    pub fn leave(&mut self, number: usize) {
        self.command(number, Command::Leave);
    }
}

/// The nodes' views.
impl Cluster {
    /// The numbers of all hosts, running or not.
    pub fn numbers(&self) -> impl Iterator<Item = usize> + use<> {
        0..self.world.hosts().len()
    }

    /// The node with this number.
    ///
    /// # Panics
    /// If it is not running.
    #[track_caller]
    #[must_use]
    pub fn node(&self, number: usize) -> &Node {
        let node = self.world.host(host(number)).node();
        node.expect("the node is running")
    }

    /// The id of a node, running or not.
    #[must_use]
    pub fn id(&self, number: usize) -> NodeId {
        self.world.host(host(number)).node_id()
    }

    /// The number of the node with this id.
    ///
    /// # Panics
    /// If it is not in this cluster.
    #[track_caller]
    #[must_use]
    pub fn number(&self, id: NodeId) -> usize {
        let host = self.world.host_of(id);
        host.expect("a node of this cluster").position()
    }

    /// The node numbers in the order of the ring that determines which nodes monitor each other.
    #[must_use]
    pub fn ring(&self) -> Vec<usize> {
        let mut ring: Vec<usize> = self.numbers().collect();
        ring.sort_by_key(|number| self.id(*number));
        ring
    }

    /// The status of `about` in the view of `viewer`. `None` if the viewer does not know it or is
    /// not running.
    #[must_use]
    pub fn status(&self, viewer: usize, about: usize) -> Option<Status> {
        let node = self.world.host(host(viewer)).node()?;
        Some(node.member(self.id(about))?.status())
    }

    /// Checks that every running node sees every node with the status `expected(viewer, about)`.
    ///
    /// # Errors
    /// A description of the first mismatch.
    pub fn show(&self, expected: impl Fn(usize, usize) -> Status) -> Result<(), String> {
        let runs = |number: &usize| self.world.host(host(*number)).node().is_some();
        for viewer in self.numbers().filter(runs) {
            for about in self.numbers() {
                let shown = self.status(viewer, about);
                if shown != Some(expected(viewer, about)) {
                    return Err(format!("n{viewer} shows n{about} as {shown:?}"));
                }
            }
        }
        Ok(())
    }

    /// Whether each listed node considers exactly the listed nodes alive.
    #[must_use]
    pub fn is_whole(&self, list: &[usize]) -> bool {
        list.iter().all(|viewer| {
            self.node(*viewer).metrics().live == count(list.len())
                && list.iter().all(|about| {
                    let status = self.status(*viewer, *about);
                    matches!(status, Some(Status::Up | Status::Suspect))
                })
        })
    }

    /// An attribute of `about` in the view of `viewer`.
    #[must_use]
    pub fn attribute(&self, viewer: usize, about: usize, name: &str) -> Option<String> {
        let node = self.world.host(host(viewer)).node()?;
        let bytes = node.member(self.id(about))?.attribute(&key(name))?;
        Some(String::from_utf8_lossy(bytes).into_owned())
    }

    /// A key of the member state of `owner` in the view of `viewer`.
    #[must_use]
    pub fn state(&self, viewer: usize, owner: usize, name: &str) -> Option<String> {
        let node = self.world.host(host(viewer)).node()?;
        let reading = node.member(self.id(owner))?.state(name)?;
        Some(String::from_utf8_lossy(reading.value).into_owned())
    }

    /// All concurrent values of a map key at a node, newest first.
    #[track_caller]
    #[must_use]
    pub fn read(&self, number: usize, name: &str) -> Vec<String> {
        let siblings = self.node(number).siblings(&key(name));
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        siblings.iter().map(|reading| text(reading.value)).collect()
    }

    /// Asserts that all nodes read these concurrent values for a map key.
    ///
    /// # Panics
    /// If a node reads something else or is not running.
    #[track_caller]
    pub fn assert_all_read(&self, name: &str, expected: &[&str]) {
        for number in self.numbers() {
            assert_eq!(self.read(number, name), expected, "{name} at n{number}");
        }
    }

    /// Asserts that all nodes have the same map summary.
    ///
    /// # Panics
    /// If two nodes differ or one is not running.
    #[track_caller]
    pub fn assert_maps_agree(&self) {
        for number in self.numbers() {
            let (first, other) = (self.node(0).map(), self.node(number).map());
            assert_eq!(first.summary(), other.summary(), "n0 and n{number}");
        }
    }

    /// Whether all views agree with each other and with the ground truth.
    #[must_use]
    pub fn is_converged(&self) -> bool {
        self.world.check_quiescence().is_empty()
    }

    /// Asserts that all views agree with each other and with the ground truth.
    ///
    /// # Panics
    /// If they do not.
    #[track_caller]
    pub fn assert_converged(&self) {
        assert_eq!(self.world.check_quiescence(), []);
    }

    /// The total traffic of all nodes.
    #[must_use]
    pub fn traffic(&self) -> Traffic {
        self.world.traffic()
    }
}

/// Recorded events.
impl Cluster {
    fn record_events(&mut self, by: HostId) {
        let (at, by) = (self.world.now(), by.position());
        for event in self.world.events() {
            let event = event.clone();
            self.events.push(RecordedEvent { at, by, event });
        }
    }

    /// All recorded events, in chronological order.
    #[must_use]
    pub fn events(&self) -> &[RecordedEvent] {
        &self.events
    }

    /// Removes and returns the recorded events.
    pub fn take_events(&mut self) -> Vec<RecordedEvent> {
        core::mem::take(&mut self.events)
    }

    /// The number of recorded events that match.
    #[must_use]
    pub fn count_events(&self, wanted: impl Fn(&Event) -> bool) -> usize {
        let events = self.events.iter();
        events.filter(|it| wanted(&it.event)).count()
    }

    /// Whether node `by` has emitted a matching event.
    #[must_use]
    pub fn has_emitted(&self, by: usize, wanted: impl Fn(&Event) -> bool) -> bool {
        let mut events = self.events.iter();
        events.any(|it| it.by == by && wanted(&it.event))
    }

    /// The `(observer, subject)` pairs of all recorded `MemberDown` events.
    #[must_use]
    pub fn downs(&self) -> BTreeSet<(usize, usize)> {
        let down = self.events.iter().filter_map(|it| match it.event {
            Event::MemberDown { id, .. } => Some((it.by, self.number(id))),
            _ => None,
        });
        down.collect()
    }
}
