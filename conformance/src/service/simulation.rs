//! A simulated cluster whose nodes run a service.

use core::fmt;
use core::pin::pin;
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::sync::{Arc, Mutex};
use std::task::Wake;

use gossip_core::Status;
use gossip_net::{Builder, Config, Handle};

use super::executor::{Executor, Task, TaskId};
use super::options::Options;
use super::platform::{HostClock, Platform, Store, lock};
use crate::sim::network::{Effect, Fault, FaultId, Scope};
use crate::sim::{Disk, Durability, HostId, Network, Seeds, Stream, Time, TraceHash};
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
/// A panic in a service continues in their caller, and the seed is printed.
pub struct Simulation {
    seed: u64,
    service: Box<dyn Fn(Handle) -> Task>,
    executor: Executor,
    platform: Arc<Platform>,
    hosts: Vec<Host>,
    faults: u32,
    /// The polls since time last advanced, and that time.
    polls: (u32, Time),
}

struct Host {
    config: Config,
    clock: HostClock,
    store: Option<Store>,
    starts: u32,
    /// The handle of its latest process.
    handle: Option<Handle>,
}

impl Options {
    /// Starts all nodes, each with an instance of `service`. They have yet to join.
    ///
    /// # Panics
    /// If a node's settings are invalid.
    pub fn start<F>(self, service: impl Fn(Handle) -> F + 'static) -> Simulation
    where
        F: Future<Output = ()> + 'static,
    {
        let (seeds, nodes) = (Seeds::new(self.seed), self.configs.len());
        let platform = Platform::new(Network::new(seeds, self.delay));
        let hosts = self.configs.into_iter().enumerate().map(|(number, node)| {
            let id = HostId::at(number);
            let mut config = Config::new(id.name().as_str(), id.address(0));
            config.node = node;
            if config.node.seeds.is_empty() {
                let first = (0..nodes.min(SEED_NODES)).map(|seed| HostId::at(seed).address(0));
                config.node.seeds = first.collect();
            }
            Host {
                config,
                clock: HostClock {
                    platform: Arc::clone(&platform),
                    ahead_ms: Arc::default(),
                },
                store: self.disks.map(|durability| Store {
                    disk: Arc::new(Mutex::new(Disk::new(durability))),
                    has_crashed: Arc::default(),
                }),
                starts: 0,
                handle: None,
            }
        });
        let mut simulation = Simulation {
            seed: self.seed,
            service: Box::new(move |handle| Box::pin(service(handle))),
            executor: Executor::new(seeds.rng(Stream::Plan)),
            hosts: hosts.collect(),
            platform,
            faults: 0,
            polls: (0, Time::START),
        };
        (0..nodes).for_each(|node| simulation.restart(node));
        simulation
    }
}

/// Views.
impl Simulation {
    /// The settings for a simulation of this many nodes.
    pub fn of(nodes: usize) -> Options {
        Options::of(nodes)
    }

    /// The handle of a node's latest process, which may have stopped.
    #[must_use]
    #[track_caller]
    pub fn handle(&self, node: usize) -> Handle {
        let host = self.hosts.get(node).expect("no node has this number");
        host.handle.clone().expect("every node has been started")
    }

    /// The handles of all nodes, by number.
    #[must_use]
    pub fn handles(&self) -> Vec<Handle> {
        let handles = self.hosts.iter().filter_map(|host| host.handle.clone());
        handles.collect()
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

    /// Whether the running nodes are ready, consider exactly each other up, and have the same map.
    #[must_use]
    pub fn is_converged(&self) -> bool {
        let mut running = self.handles();
        running.retain(Handle::is_running);
        let mut ids: Vec<_> = running.iter().map(Handle::id).collect();
        ids.sort_unstable();
        let map = |handle: &Handle| handle.read(|node| node.map().summary().hash);
        running.iter().all(|handle| {
            let members = handle.members().into_iter();
            let up = members.filter(|member| member.status == Status::Up);
            let mut up: Vec<_> = up.map(|member| member.id).collect();
            up.sort_unstable();
            handle.readiness().is_ready()
                && up == ids
                && running.first().map(map) == Some(map(handle))
        })
    }

    pub(super) fn is_running(&self, task: TaskId) -> bool {
        self.executor.is_running(task)
    }
}

/// Running.
impl Simulation {
    /// Runs the nodes and their tasks for a time.
    ///
    /// # Panics
    /// If a task panics, or never waits.
    pub fn pass(&mut self, time: Duration) {
        let until = self.platform.now() + time;
        while self.step(until) {}
    }

    /// Runs until a condition holds, and returns how long that took. It is checked every 50 ms.
    ///
    /// # Panics
    /// If it does not hold `within` this time, or as [`pass`](Self::pass).
    #[track_caller]
    pub fn until(&mut self, within: Duration, holds: impl Fn(&Self) -> bool) -> Duration {
        let start = self.now();
        let has_held = self.try_until(within, holds);
        assert!(has_held, "the condition did not hold within {within:?}");
        self.now() - start
    }

    pub(super) fn try_until(&mut self, within: Duration, holds: impl Fn(&Self) -> bool) -> bool {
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
        let woken = Arc::new(Flag(AtomicBool::new(true)));
        let waker = Waker::from(Arc::clone(&woken));
        loop {
            if woken.0.swap(false, Relaxed) {
                if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker))
                {
                    return output;
                }
                self.count_poll();
            }
            if woken.0.load(Relaxed) {
                // A future that yields lets the tasks run, but not time pass.
                self.executor.poll_one();
            } else {
                let has_time = self.step(until);
                assert!(has_time, "the future did not complete within {within:?}");
            }
        }
    }

    /// Adds a task to a node's process. It is paused with the node, and dropped when that crashes.
    pub fn spawn(&mut self, node: usize, task: impl Future<Output = ()> + 'static) {
        self.spawn_task(node, Box::pin(task));
    }

    pub(super) fn spawn_task(&mut self, node: usize, task: Task) -> TaskId {
        self.host(node);
        self.executor.spawn(node, task)
    }

    /// Polls a task, or else advances time. Returns `false` once nothing is left until `until`.
    fn step(&mut self, until: Time) -> bool {
        if self.executor.poll_one().is_none() {
            return self.platform.advance(until);
        }
        self.count_poll();
        true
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

/// Faults.
impl Simulation {
    /// Kills a node's process and drops its tasks. Peers are not notified.
    #[track_caller]
    pub fn crash(&mut self, node: usize) {
        let (seeds, host) = (Seeds::new(self.seed), self.host(node));
        if let Some(store) = &host.store
            && lock(&store.disk).durability() != Durability::Synced
            && !store.has_crashed.swap(true, Relaxed)
        {
            let (host, life) = (HostId::at(node).number(), host.starts);
            lock(&store.disk).crash(&mut seeds.rng(Stream::Disk { host, life }));
        }
        self.executor.kill(node);
    }

    /// Starts a new process with a new instance of the service, from the node's disk if it has one.
    /// A process that is still running crashes first.
    ///
    /// # Panics
    /// If the node's settings are invalid.
    #[track_caller]
    pub fn restart(&mut self, node: usize) {
        self.crash(node);
        let (id, seeds) = (HostId::at(node), Seeds::new(self.seed));
        let (socket, platform) = (self.platform.bind(id), Arc::clone(&self.platform));
        let host = self.host(node);
        host.starts += 1;
        let mut builder = (Builder::new(host.config.clone()).transport(socket))
            .clock(host.clock.clone())
            .random(seeds.node(id.number(), host.starts));
        if let Some(store) = &mut host.store {
            store.has_crashed = Arc::default();
            builder = builder.storage(store.clone());
        }
        let started = builder.start();
        let (handle, _, event_loop) = started.unwrap_or_else(|error| panic!("{id}: {error}"));
        host.handle = Some(handle.clone());
        self.spawn(node, event_loop.run(move |time| platform.sleep(time)));
        self.spawn_task(node, (self.service)(handle));
    }

    /// Suspends a node's process. Its datagrams wait in its socket's buffer.
    #[track_caller]
    pub fn pause(&mut self, node: usize) {
        self.host(node);
        self.executor.paused.insert(node);
    }

    /// Resumes a paused process.
    pub fn resume(&mut self, node: usize) {
        self.executor.paused.remove(&node);
    }

    /// Sets a node's wall clock ahead of the true time, or behind it.
    #[track_caller]
    pub fn set_clock(&mut self, node: usize, ahead_ms: i64) {
        self.host(node).clock.ahead_ms.store(ahead_ms, Relaxed);
    }

    /// Partitions these nodes from the others.
    pub fn cut_off(&mut self, nodes: impl IntoIterator<Item = usize>) {
        self.disturb(Scope::Across(hosts(nodes)), Effect::Cut);
    }

    /// Adds a network fault, such as `(Scope::Everywhere, Effect::Loss(0.2))`.
    pub fn disturb(&mut self, scope: Scope, effect: Effect) {
        self.faults += 1;
        let (id, fault) = (FaultId::new(self.faults), Fault { scope, effect });
        lock(&self.platform.state).network.set(id, fault);
    }

    /// Removes all network faults.
    pub fn heal(&mut self) {
        lock(&self.platform.state).network.heal();
    }

    #[track_caller]
    fn host(&mut self, node: usize) -> &mut Host {
        self.hosts.get_mut(node).expect("no node has this number")
    }
}

struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Relaxed);
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("note: {self:?}");
        }
    }
}

impl fmt::Debug for Simulation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (f.debug_struct("Simulation"))
            .field("nodes", &self.hosts.len())
            .field("seed", &self.seed)
            .field("now", &self.now())
            .finish_non_exhaustive()
    }
}
