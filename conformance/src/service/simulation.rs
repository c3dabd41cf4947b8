//! A simulated cluster whose nodes run a service.

use core::cell::RefCell;
use core::fmt;
use core::pin::pin;
use core::sync::atomic::Ordering::Relaxed;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use gossip_net::{Builder, Config, Handle};

use super::context;
use super::convergence::{Divergence, Progress, Wait};
use super::executor::{Executor, Flag, Task, TaskId};
use super::instance::{IntoService, Service};
use super::observer::Observer;
use super::options::{DiskMode, Options};
use super::platform::{HostClock, Platform, Store, lock};
use crate::report::{Kind, Recorder, Run};
use crate::sim::network::{Effect, Fault, FaultId, Scope};
use crate::sim::{Durability, HostId, Network, Seeds, Stream, Time, TraceHash};
use crate::testkit::hosts;

/// The nodes that are seeds by default.
const SEED_NODES: usize = 3;

/// The polls at one instant after which a task is taken never to wait.
const MAX_POLLS_PER_INSTANT: u32 = 1_000_000;

/// How often [`Simulation::until`] evaluates its condition.
const CONDITION_PERIOD: Duration = Duration::from_millis(50);

/// Nodes that each run an instance of a service, on a faulty network and in virtual time.
///
/// Nodes are addressed by number, and the methods panic for a number that is out of range. Nothing
/// runs outside of [`pass`](Self::pass), [`until`](Self::until) and [`block_on`](Self::block_on).
/// A panic in a service continues in their caller.
///
/// A panic on the simulation's thread prints the seed and a timeline of the faults and of the changes
/// that each node saw. For this, the first simulation wraps the process's panic hook.
///
/// `S` is the instance of a [`Service`], or the node's handle if the service is only a future.
pub struct Simulation<S = Handle> {
    seed: u64,
    start_service: Box<dyn Fn(Handle) -> Service<S>>,
    executor: Executor,
    platform: Arc<Platform>,
    hosts: Vec<Host<S>>,
    disks: Option<DiskMode>,
    faults: u32,
    recorder: Recorder,
    /// The polls since time last advanced, and that time.
    polls: (u32, Time),
    has_continuous_writes: bool,
    /// Present while `until` runs.
    wait: RefCell<Option<Wait>>,
}

struct Host<S> {
    config: Config,
    clock: HostClock,
    store: Option<Store>,
    starts: u32,
    /// Its latest process, which may have ended.
    process: Option<Process<S>>,
    /// `None` once the node of that process has stopped.
    observer: Option<Observer>,
}

struct Process<S> {
    handle: Handle,
    instance: S,
    event_loop: TaskId,
    phase: Phase,
}

enum Phase {
    /// Holds the shutdown code, if the service has any.
    Serving(Option<Task>),
    /// The shutdown code runs in this task.
    Terminating(TaskId),
    /// The service's tasks are dropped. The node may still be leaving.
    Exited,
}

impl Options {
    /// Starts all nodes. They have yet to join. The first process of node 0 has
    /// [`bootstrap`](gossip_core::Config::bootstrap), so that the cluster starts without a wait.
    ///
    /// Each process calls `service` with its handle. That is an async function, or one that returns
    /// a [`Service`].
    ///
    /// # Panics
    /// If a node's settings are invalid.
    pub fn start<F: IntoService>(
        self,
        service: impl Fn(Handle) -> F + 'static,
    ) -> Simulation<F::Instance> {
        if let Some(advice) = context::runtime_advice() {
            eprintln!("warning: {advice}");
        }
        let (seeds, nodes) = (Seeds::new(self.seed), self.configs.len());
        let mut network = Network::new(seeds, self.delay);
        network.set_topology(self.topology());
        let mut simulation = Simulation {
            seed: self.seed,
            start_service: Box::new(move |node| service(node.clone()).into_service(node)),
            executor: Executor::new(seeds.rng(Stream::Plan)),
            hosts: Vec::new(),
            disks: self.disks,
            platform: Platform::new(network),
            faults: 0,
            recorder: Recorder::default(),
            polls: (0, Time::START),
            has_continuous_writes: self.has_continuous_writes,
            wait: RefCell::new(None),
        };
        let text = format!("{nodes} nodes start with seed {}", self.seed);
        simulation.record(None, Kind::Membership, text);
        for (node, settings) in self.configs.into_iter().enumerate() {
            simulation.add_host(settings, nodes);
            simulation.start(node);
        }
        simulation
    }
}

impl Simulation {
    /// The settings for a simulation of this many nodes.
    pub fn of(nodes: usize) -> Options {
        Options::of(nodes)
    }
}

/// Views.
impl<S> Simulation<S> {
    /// The handle of a node's latest process, which may have stopped.
    #[must_use]
    #[track_caller]
    pub fn handle(&self, node: usize) -> Handle {
        self.process(node).handle.clone()
    }

    /// The handles of all nodes, by number.
    #[must_use]
    pub fn handles(&self) -> Vec<Handle> {
        (0..self.hosts.len()).map(|it| self.handle(it)).collect()
    }

    /// The instance of the service in a node's latest process, which may have stopped. A restart
    /// creates a new one.
    #[must_use]
    #[track_caller]
    pub fn service(&self, node: usize) -> S
    where
        S: Clone,
    {
        self.process(node).instance.clone()
    }

    /// Whether a node has stopped, and its service's shutdown code is not running.
    #[must_use]
    #[track_caller]
    pub fn has_stopped(&self, node: usize) -> bool {
        let process = self.process(node);
        !process.handle.is_running() && !matches!(process.phase, Phase::Terminating(_))
    }

    /// Whether a node's shutdown code has begun, and the node has yet to stop.
    pub(super) fn is_shutting_down(&self, node: usize) -> bool {
        !matches!(self.process(node).phase, Phase::Serving(_)) && !self.has_stopped(node)
    }

    /// Whether a node and its service both run.
    pub(super) fn accepts_clients(&self, node: usize) -> bool {
        let process = self.process(node);
        process.handle.is_running() && !matches!(process.phase, Phase::Exited)
    }

    #[track_caller]
    fn process(&self, node: usize) -> &Process<S> {
        let host = self.hosts.get(node).expect("no node has this number");
        host.process.as_ref().expect("every node has been started")
    }

    /// The virtual time since the start.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.platform.now().since(Time::START)
    }

    /// A hash of all datagrams so far, with their times. Equal hashes mean identical runs.
    #[must_use]
    pub fn trace_hash(&self) -> TraceHash {
        lock(&self.platform.state).trace
    }

    /// Whether the running nodes are ready, consider exactly each other up, and have the same
    /// attributes, map and member state.
    ///
    /// As a condition of [`until`](Self::until), it allows for data that never stops changing. Once
    /// attributes have differed for five seconds, or the time is up, every node only needs their
    /// earlier changes. [`Options::continuous_writes`] applies that rule to all data, at once.
    #[must_use]
    pub fn is_converged(&self) -> bool {
        let (now, running) = (self.now(), self.running());
        let mut wait = self.wait.borrow_mut();
        let Some(wait) = wait.as_mut() else {
            return Divergence::find(&running).is_none();
        };
        match wait.poll(now, &running) {
            Progress::Equal => true,
            Progress::CaughtUp if self.has_continuous_writes => true,
            Progress::CaughtUp => wait.is_grace_over(now) && Divergence::in_map(&running).is_none(),
            Progress::Behind(_) => false,
        }
    }

    pub(super) fn running(&self) -> Vec<Handle> {
        self.handles()
            .into_iter()
            .filter(Handle::is_running)
            .collect()
    }

    /// Adds an entry to the timeline.
    pub(super) fn record(&self, node: Option<usize>, kind: Kind, text: impl fmt::Display) {
        self.recorder.push(self.platform.now(), node, kind, text);
    }

    pub(super) fn is_running(&self, task: TaskId) -> bool {
        self.executor.is_running(task)
    }
}

/// Running.
impl<S> Simulation<S> {
    /// Runs the nodes and their tasks for a time.
    ///
    /// # Panics
    /// If a task panics, or never waits.
    pub fn pass(&mut self, time: Duration) {
        let until = self.platform.now() + time;
        self.recorder.enter();
        while self.step(until) {}
        context::set_time(until);
    }

    /// Runs until a condition holds, and returns how long that took. It is checked every 50 ms.
    ///
    /// # Panics
    /// If it does not hold `within` this time, or as [`pass`](Self::pass).
    #[track_caller]
    pub fn until(&mut self, within: Duration, holds: impl Fn(&Self) -> bool) -> Duration {
        let start = self.now();
        self.wait
            .replace(Some(Wait::until(start.saturating_add(within))));
        let has_held = self.try_until(within, holds);
        self.wait.take();
        assert!(has_held, "the condition did not hold within {within:?}");
        self.now() - start
    }

    pub(super) fn try_until(
        &mut self,
        within: Duration,
        mut holds: impl FnMut(&Self) -> bool,
    ) -> bool {
        let deadline = self.now().saturating_add(within);
        while !holds(self) {
            if self.now() >= deadline {
                return false;
            }
            self.pass(CONDITION_PERIOD.min(deadline - self.now()));
        }
        true
    }

    /// Runs until a future completes, and returns its output. The future may use any handles, and
    /// belongs to no node.
    ///
    /// # Panics
    /// If it does not complete `within` this time, or as [`pass`](Self::pass).
    #[track_caller]
    pub fn block_on<T>(&mut self, within: Duration, future: impl Future<Output = T>) -> T {
        let (mut future, until) = (pin!(future), self.platform.now() + within);
        self.recorder.enter();
        let woken = Flag::raised();
        let waker = Waker::from(Arc::clone(&woken));
        loop {
            if woken.take() {
                let poll = || future.as_mut().poll(&mut Context::from_waker(&waker));
                if let Poll::Ready(output) = context::enter(self.platform.now(), None, poll) {
                    return output;
                }
                self.count_poll();
            }
            if woken.is_raised() {
                // A future that yields lets the tasks run, but not time pass.
                self.poll_task();
            } else {
                let has_time = self.step(until);
                assert!(has_time, "the future did not complete within {within:?}");
            }
        }
    }

    /// Adds a task to a node's process. It is paused with the process, and dropped when that ends.
    /// The service itself uses a [`Spawner`](super::Spawner).
    pub fn spawn(&mut self, node: usize, task: impl Future<Output = ()> + 'static) {
        self.spawn_task(node, Box::pin(task));
    }

    pub(super) fn spawn_task(&mut self, node: usize, task: Task) -> TaskId {
        self.host(node);
        self.executor.spawn(node, task)
    }

    /// Runs code of a node's process.
    pub(super) fn enter<T>(&self, node: usize, code: impl FnOnce() -> T) -> T {
        self.executor.enter(self.platform.now(), node, code)
    }

    /// Polls a task, or else advances time. Returns `false` once nothing is left until `until`.
    fn step(&mut self, until: Time) -> bool {
        if self.poll_task().is_none() {
            return self.platform.advance(until);
        }
        self.count_poll();
        true
    }

    /// Polls a ready task, if there is one, and records what has changed on its node.
    fn poll_task(&mut self) -> Option<()> {
        let now = self.platform.now();
        let node = self.executor.poll_one(now)?;
        self.exit_after_shutdown(node);
        let host = self.hosts.get_mut(node)?;
        if let Some(observer) = &mut host.observer {
            observer.poll(|kind, text| self.recorder.push(now, Some(node), kind, text));
            if !host.process.as_ref()?.handle.is_running() {
                host.observer = None;
                self.record(Some(node), Kind::Membership, "has stopped");
            }
        }
        Some(())
    }

    fn count_poll(&mut self) {
        let ((polls, at), now) = (self.polls, self.platform.now());
        self.polls = (if at == now { polls + 1 } else { 0 }, now);
        assert!(
            polls < MAX_POLLS_PER_INSTANT,
            "virtual time cannot advance, because a task never waits: use Handle::sleep"
        );
    }
}

/// Adding and stopping nodes.
impl<S> Simulation<S> {
    /// Starts a further node with an instance of the service, and returns its number.
    ///
    /// It has the settings of node 0 without `bootstrap`, which `change` can then edit. Its
    /// `datacenter` decides which [firewall](Options::gateways) it is behind. In a partition that
    /// is in force, it is among the nodes that [`cut_off`](Self::cut_off) did not name.
    ///
    /// # Panics
    /// If the settings are invalid.
    pub fn add_node(&mut self, change: impl FnOnce(&mut gossip_core::Config)) -> usize {
        let first = self.hosts.first();
        let mut settings = first.map_or_else(gossip_core::Config::lan, |it| it.config.node.clone());
        settings.bootstrap = false;
        change(&mut settings);

        let node = self.hosts.len();
        let mut datacenters = self.hosts.iter().map(|it| &it.config.node.datacenter);
        let neighbour = datacenters.position(|it| *it == settings.datacenter);
        {
            let network = &mut lock(&self.platform.state).network;
            let topology = network.topology();
            let site = match neighbour {
                Some(neighbour) => topology.site(HostId::at(neighbour)),
                None => topology.unused_site(),
            };
            network.set_site(HostId::at(node), site);
        }
        self.record(Some(node), Kind::Membership, "is added");
        self.add_host(settings, node + 1);
        self.start(node);
        node
    }

    /// Adds the next host of a cluster of `nodes` nodes, without starting it.
    fn add_host(&mut self, settings: gossip_core::Config, nodes: usize) {
        let id = HostId::at(self.hosts.len());
        let mut config = Config::new(id.name().as_str(), id.address(0));
        config.node = settings;
        let state = lock(&self.platform.state);
        state.network.topology().configure(id, &mut config.node);
        if config.node.seeds.is_empty() {
            let first = (0..nodes.min(SEED_NODES)).map(|seed| HostId::at(seed).address(0));
            config.node.seeds = first.collect();
        }
        self.hosts.push(Host {
            config,
            clock: HostClock {
                platform: Arc::clone(&self.platform),
                ahead_ms: Arc::default(),
            },
            store: self.disks.map(Store::new),
            starts: 0,
            process: None,
            observer: None,
        });
    }

    /// Begins to stop a node's process gracefully, as SIGTERM does. Run the simulation until the
    /// node [has stopped](Self::has_stopped). A second call does nothing.
    ///
    /// The service's [shutdown code](Service::on_terminate) runs beside the process's other tasks.
    /// When it returns, those are dropped, and the node leaves unless it has stopped already. If
    /// the service has no shutdown code, the node leaves at once, and the tasks keep running.
    #[doc(alias = "SIGTERM")]
    #[track_caller]
    pub fn terminate(&mut self, node: usize) {
        let Phase::Serving(shutdown) = &mut self.process_mut(node).phase else {
            return;
        };
        if let Some(shutdown) = shutdown.take() {
            self.record(Some(node), Kind::Fault, "begins to shut down");
            let task = self.spawn_task(node, shutdown);
            self.process_mut(node).phase = Phase::Terminating(task);
        } else if self.handle(node).leave().is_ok() {
            self.record(Some(node), Kind::Fault, "begins to leave");
        }
    }

    /// Ends a process whose shutdown code has returned, as the end of `main` would.
    fn exit_after_shutdown(&mut self, node: usize) {
        let process = self.process(node);
        let Phase::Terminating(task) = process.phase else {
            return;
        };
        if self.executor.is_running(task) {
            return;
        }
        // A node that has stopped refuses the command.
        let _ = self.enter(node, || process.handle.leave());
        self.executor.kill(node, Some(process.event_loop));
        self.process_mut(node).phase = Phase::Exited;
        self.record(Some(node), Kind::Membership, "has shut down");
    }

    #[track_caller]
    fn process_mut(&mut self, node: usize) -> &mut Process<S> {
        let process = self.host(node).process.as_mut();
        process.expect("every node has been started")
    }
}

/// Faults.
impl<S> Simulation<S> {
    /// Ends a node's process and drops its tasks, as if its host had lost power. Peers notice only
    /// its silence. For a host that stays up, use [`kill`](Self::kill).
    #[track_caller]
    pub fn crash(&mut self, node: usize) {
        self.end_process(node, "crashes");
        let mut state = lock(&self.platform.state);
        state.refusing.remove(&HostId::at(node));
    }

    /// Like [`crash`](Self::crash), but the host stays up, and refuses datagrams until the node's
    /// next `crash` or [`restart`](Self::restart). Refusals cross the network like datagrams.
    ///
    /// Peers with [`trust_refusals`](gossip_core::Config::trust_refusals) then mark the node down
    /// without waiting for a pause to end, so a quick restart causes down events too.
    #[track_caller]
    pub fn kill(&mut self, node: usize) {
        self.end_process(node, "is killed");
        let mut state = lock(&self.platform.state);
        state.refusing.insert(HostId::at(node));
    }

    #[track_caller]
    fn end_process(&mut self, node: usize, text: &str) {
        if self.host(node).observer.take().is_some() {
            self.record(Some(node), Kind::Fault, text);
        }
        let (seeds, host) = (Seeds::new(self.seed), self.host(node));
        if let Some(store) = &host.store
            && store.mode != DiskMode::Continuous(Durability::Synced)
            && !store.has_crashed.swap(true, Relaxed)
        {
            let (host, life) = (HostId::at(node).number(), host.starts);
            lock(&store.disk).crash(&mut seeds.rng(Stream::Disk { host, life }));
        }
        self.kill_tasks(node);
    }

    fn kill_tasks(&mut self, node: usize) {
        // A node whose event loop is merely dropped would announce that it leaves.
        if let Some(process) = &mut self.host(node).process {
            context::without_logging(|| {
                process.handle.shutdown();
                process.phase = Phase::Exited;
            });
        }
        self.executor.kill(node, None);
    }

    /// Starts a new process with a new instance of the service, from the node's disk if it has one.
    /// A process that is still running crashes first.
    ///
    /// # Panics
    /// If the node's settings are invalid.
    #[track_caller]
    pub fn restart(&mut self, node: usize) {
        self.crash(node);
        self.record(Some(node), Kind::Fault, "restarts");
        self.start(node);
    }

    fn start(&mut self, node: usize) {
        self.recorder.enter();
        let now = self.platform.now();
        let (id, seeds) = (HostId::at(node), Seeds::new(self.seed));
        let (socket, platform) = (self.platform.bind(id), Arc::clone(&self.platform));
        let spawner = self.executor.begin_process(node);
        let host = self.host(node);
        host.starts += 1;
        let mut config = host.config.clone();
        // No cluster can be running before the first start of the first node.
        config.node.bootstrap |= node == 0 && host.starts == 1;
        let mut builder = (Builder::new(config).transport(socket))
            .clock(host.clock.clone())
            .random(seeds.node(id.number(), host.starts));
        if let Some(store) = &mut host.store {
            store.has_crashed = Arc::default();
            builder = builder.storage(store.clone());
        }
        let started = spawner.enter(now, || builder.start());
        let (handle, _, event_loop) = started.unwrap_or_else(|error| panic!("{id}: {error}"));
        host.observer = Some(Observer::new(&handle));
        let event_loop = event_loop.run(move |time| platform.sleep(time));
        let event_loop = self.spawn_task(node, Box::pin(event_loop));
        let start = || spawner.enter(now, || (self.start_service)(handle.clone()));
        let service = catch_unwind(AssertUnwindSafe(start)).unwrap_or_else(|panic| {
            // There is no process yet that `kill_tasks` could stop.
            context::without_logging(|| handle.shutdown());
            resume_unwind(panic)
        });
        self.spawn_task(node, service.main);
        let previous = self.host(node).process.replace(Process {
            handle,
            instance: service.instance,
            event_loop,
            phase: Phase::Serving(service.shutdown),
        });
        context::without_logging(|| drop(previous));
    }

    /// Suspends a node's process. Its datagrams wait in its socket's buffer.
    #[track_caller]
    pub fn pause(&mut self, node: usize) {
        self.host(node);
        if self.executor.paused.insert(node) {
            self.record(Some(node), Kind::Fault, "is paused");
        }
    }

    /// Resumes a paused process.
    pub fn resume(&mut self, node: usize) {
        if self.executor.paused.remove(&node) {
            self.record(Some(node), Kind::Fault, "resumes");
        }
    }

    /// Sets a node's wall clock ahead of the true time, or behind it.
    #[track_caller]
    pub fn set_clock(&mut self, node: usize, ahead_ms: i64) {
        if self.host(node).clock.ahead_ms.swap(ahead_ms, Relaxed) != ahead_ms {
            let text = format!("wall clock offset: {ahead_ms:+} ms");
            self.record(Some(node), Kind::Fault, text);
        }
    }

    /// Partitions these nodes from the others.
    pub fn cut_off(&mut self, nodes: impl IntoIterator<Item = usize>) {
        self.disturb(Scope::Across(hosts(nodes)), Effect::Cut);
    }

    /// Adds a network fault, such as `(Scope::Everywhere, Effect::Loss(0.2))`.
    pub fn disturb(&mut self, scope: Scope, effect: Effect) {
        self.faults += 1;
        let (id, fault) = (FaultId::new(self.faults), Fault { scope, effect });
        self.record(None, Kind::Fault, format_args!("network: {fault}"));
        lock(&self.platform.state).network.set(id, fault);
    }

    /// Removes all network faults. The firewall of [`Options::gateways`] stays.
    pub fn heal(&mut self) {
        self.record(None, Kind::Fault, "network: healed");
        lock(&self.platform.state).network.heal();
    }

    #[track_caller]
    fn host(&mut self, node: usize) -> &mut Host<S> {
        self.hosts.get_mut(node).expect("no node has this number")
    }
}

impl<S> Drop for Simulation<S> {
    fn drop(&mut self) {
        (0..self.hosts.len()).for_each(|node| self.kill_tasks(node));
        self.recorder.exit();
        // A captured run is one of many, and gets a report instead.
        if std::thread::panicking() && Run::update(|_| {}).is_none() {
            eprintln!("note: {self:?}");
        }
    }
}

impl<S> fmt::Debug for Simulation<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (f.debug_struct("Simulation"))
            .field("nodes", &self.hosts.len())
            .field("seed", &self.seed)
            .field("now", &self.now())
            .finish_non_exhaustive()
    }
}
