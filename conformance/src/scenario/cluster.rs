//! The simulated cluster that scenarios run on.

use core::fmt;
use core::time::Duration;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use gossip_core::{Config, Dissemination, Mode, Name, Node};
use rand_chacha::ChaCha8Rng;

use super::sampler::{Sampler, live_share};
use super::tally::Tally;
use super::unanimity::Unanimity;
use crate::num::position;
use crate::sim::network::{Delay, Effect, Fault, FaultId, Scope};
use crate::sim::{
    Action, HostId, HostSet, Scrutiny, Seeds, SetupError, Step, Stream, Time, TraceHash, Traffic,
    World, between, pick,
};

/// The parameters that all scenarios share.
#[derive(Clone, Debug, PartialEq)]
pub struct Setup {
    /// The number of nodes.
    pub nodes: u32,
    /// The number of datacenters. Nodes are assigned to them round-robin.
    pub datacenters: u32,
    /// The number of nodes per datacenter that are designated to gossip with other datacenters.
    pub named_bridges: u32,
    /// The number of peers contacted per round.
    pub fanout: u8,
    /// The number of nodes that monitor each node.
    pub neighbours: u8,
    /// The interval of rounds and heartbeats.
    pub interval: Duration,
    /// The direction of anti-entropy exchanges.
    pub mode: Mode,
    /// Whether updates are pushed eagerly.
    pub dissemination: Dissemination,
    /// The maximum datagram size, in bytes.
    pub max_datagram: u16,
    /// The shared encryption key, or `None` for plaintext.
    #[cfg(feature = "encryption")]
    pub key: Option<[u8; 32]>,
    /// The probability that a datagram is lost, independently of others.
    pub loss: f64,
    /// The one-way network delay.
    pub delay: Delay,
    /// The random seed, which determines the whole run.
    pub seed: u64,
    /// Which invariants are checked during the run.
    pub scrutiny: Scrutiny,
}

impl Default for Setup {
    fn default() -> Self {
        let config = Config::lan();
        Self {
            nodes: 100,
            datacenters: 1,
            named_bridges: 0,
            fanout: config.fanout,
            neighbours: config.neighbours,
            interval: config.interval,
            mode: config.mode,
            dissemination: config.dissemination,
            max_datagram: config.max_datagram,
            #[cfg(feature = "encryption")]
            key: None,
            loss: 0.0,
            delay: Delay::uniform(Duration::from_millis(1), Duration::from_millis(10)),
            seed: 1,
            scrutiny: Scrutiny::Steps,
        }
    }
}

/// How many of the nodes are seeds (three to five are recommended).
pub(super) const SEEDS: u32 = 3;

/// All nodes start within this time, as in the benchmarks of other libraries.
const STARTS: Duration = Duration::from_secs(1);

/// A condition counts as reached only if it then holds for this many intervals.
pub(crate) const STABLE_INTERVALS: u32 = 15;

/// The ids of the faults that scenarios inject.
pub(crate) const LOSS: FaultId = FaultId::new(0);
pub(crate) const PARTITION: FaultId = FaultId::new(1);
pub(crate) const LINK: FaultId = FaultId::new(2);

impl Setup {
    /// The configuration of the nodes.
    #[must_use]
    pub(crate) fn config(&self) -> Config {
        let mut config = Config::lan();
        config.cluster = "simulation".to_owned();
        config.fanout = self.fanout;
        config.neighbours = self.neighbours;
        config.interval = self.interval;
        config.mode = self.mode;
        config.dissemination = self.dissemination;
        config.max_datagram = self.max_datagram;
        #[cfg(feature = "encryption")]
        {
            config.keys = self
                .key
                .map(gossip_core::SecretKey::new)
                .into_iter()
                .collect();
        }
        let seeds = (0..self.nodes.min(SEEDS)).map(HostId::new);
        config.seeds = seeds.map(|host| host.address(0)).collect();
        config.max_members = config.max_members.max(self.nodes.saturating_mul(2));
        config
    }

    /// Validates the setup.
    ///
    /// # Errors
    /// [`SetupError`] if the configuration is invalid.
    pub fn check(&self) -> Result<(), SetupError> {
        let mut world = World::new(self.seed, self.delay);
        world
            .add(HostId::new(0).name().as_str(), self.config())
            .map(|_| ())
    }

    /// Creates a cluster whose nodes all start within one second.
    ///
    /// # Errors
    /// [`SetupError`] if the configuration is invalid.
    pub(crate) fn cluster(&self, clock: &Clock) -> Result<Subject, SetupError> {
        self.cluster_with(clock, |_| {})
    }

    /// As [`Setup::cluster`], with a change to the configuration of each node.
    pub(crate) fn cluster_with(
        &self,
        clock: &Clock,
        change: fn(&mut Config),
    ) -> Result<Subject, SetupError> {
        let mut world = World::new(self.seed, self.delay);
        world.set_scrutiny(self.scrutiny);
        let mut rng = Seeds::new(self.seed).rng(Stream::Plan);
        let spread = crate::sim::nanos(STARTS);
        for number in 0..self.nodes {
            let mut config = self.config();
            change(&mut config);
            let site = self.site(number);
            config.bridge = number.div_euclid(self.datacenters.max(1)) < self.named_bridges;
            if self.datacenters > 1 {
                config.datacenter = Name::new(&format!("dc{site}")).ok();
            }
            let host = world.add(HostId::new(number).name().as_str(), config)?;
            world.set_site(host, site);
            let at = Time::from_nanos(between(&mut rng, 0, spread));
            world.schedule(at, Action::Start(host));
        }
        let mut cluster = Subject {
            world,
            rng,
            tally: Tally::default(),
            sampler: Sampler::default(),
            clock: clock.clone(),
        };
        if self.loss > 0.0 {
            cluster.lose(self.loss);
        }
        Ok(cluster)
    }

    /// The group that a node belongs to: its datacenter, or one of two halves of the cluster if
    /// there is only one datacenter.
    #[must_use]
    pub(crate) fn site(&self, number: u32) -> u32 {
        number % self.datacenters.max(2)
    }

    /// Converts seconds to gossip intervals.
    #[must_use]
    pub(crate) fn rounds(&self, seconds: f64) -> f64 {
        seconds / self.interval.as_secs_f64()
    }
}

/// A run's virtual time, shared with other threads for progress reports.
#[derive(Clone, Debug, Default)]
pub struct Clock(Arc<AtomicU64>);

impl Clock {
    /// The virtual time that the run has reached.
    #[must_use]
    pub fn read(&self) -> Time {
        Time::from_nanos(self.0.load(Ordering::Relaxed))
    }

    fn set(&self, now: Time) {
        self.0.store(now.as_nanos(), Ordering::Relaxed);
    }
}

/// Why a scenario could not run.
#[derive(Clone, Debug, PartialEq)]
pub enum Unplayable {
    /// The setup is invalid.
    Setup(SetupError),
    /// The nodes did not all discover each other.
    NeverFormed {
        /// The time that they were given.
        after: Duration,
        /// The fraction of pairs that knew each other at the end.
        share: f64,
    },
}

impl fmt::Display for Unplayable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Setup(error) => error.fmt(f),
            Self::NeverFormed { after, share } => write!(
                f,
                "the cluster did not form within {} virtual seconds: {:.2} % of all pairs know each other",
                after.as_secs(),
                100.0 * share
            ),
        }
    }
}

impl core::error::Error for Unplayable {}

impl From<SetupError> for Unplayable {
    fn from(error: SetupError) -> Self {
        Self::Setup(error)
    }
}

/// A simulated cluster of identical nodes, with a record of when they marked each other down or up.
#[derive(Debug)]
pub(crate) struct Subject {
    pub(crate) world: World,
    pub(crate) rng: ChaCha8Rng,
    pub(crate) tally: Tally,
    pub(crate) sampler: Sampler,
    clock: Clock,
}

/// The time limit for forming a cluster, in intervals. A thousand push-only nodes need 400 at 50 %
/// loss.
const FORMING: u32 = 600;

impl Subject {
    /// Runs the next step that is due by `until`, and records its verdicts.
    pub(crate) fn step(&mut self, until: Time) -> Option<Step> {
        let step = self.world.step(until);
        match step {
            Some(step) => self.tally.note(&self.world, step),
            None => self.clock.set(until),
        }
        self.sampler.look(&self.world);
        step
    }

    /// Performs an action, and records the resulting verdicts.
    pub(crate) fn perform(&mut self, action: Action) {
        if let Some(step) = self.world.perform(action) {
            self.tally.note(&self.world, step);
        }
    }

    /// Advances virtual time.
    pub(crate) fn run(&mut self, lasts: Duration) {
        let end = self.world.now() + lasts;
        while self.world.now() < end {
            // Run in slices, so that progress reports see the clock advance.
            let slice = end.min(self.world.now() + Duration::from_millis(100));
            while self.step(slice).is_some() {}
        }
    }

    /// Runs until a condition holds on every node. Returns the elapsed time, or `None` on timeout.
    pub(crate) fn run_until_all(
        &mut self,
        within: Duration,
        holds: impl Fn(&Node) -> bool,
    ) -> Option<Duration> {
        self.run_until_all_stay(within, Duration::ZERO, holds)
    }

    /// Runs until a condition has held on every node for `stays`. Returns the time until that
    /// period began, or `None` if it did not begin in time.
    pub(crate) fn run_until_all_stay(
        &mut self,
        within: Duration,
        stays: Duration,
        holds: impl Fn(&Node) -> bool,
    ) -> Option<Duration> {
        let began = self.world.now();
        let mut all = Unanimity::new(&self.world, &holds);
        loop {
            let end = all.since().map_or(began + within, |since| since + stays);
            if self.world.now() >= end {
                return all.since().map(|since| since.since(began));
            }
            if let Some(step) = self.step(end) {
                all.look(&self.world, step, &holds);
            }
        }
    }

    /// Runs until all nodes have discovered each other, and then for `warm_up`.
    ///
    /// # Errors
    /// [`Unplayable::NeverFormed`].
    pub(crate) fn form(
        &mut self,
        setup: &Setup,
        warm_up: Duration,
    ) -> Result<Duration, Unplayable> {
        let formed = self.discover(setup)?;
        self.run(warm_up);
        self.tally.clear();
        Ok(formed)
    }

    /// Runs until all nodes have discovered each other, and returns the elapsed time.
    pub(super) fn discover(&mut self, setup: &Setup) -> Result<Duration, Unplayable> {
        let all = u64::from(setup.nodes);
        let limit = setup.interval.saturating_mul(FORMING);
        let formed = self.run_until_all(limit, |node| node.metrics().live == all);
        formed.ok_or_else(|| Unplayable::NeverFormed {
            after: limit,
            share: self.live_share(),
        })
    }

    /// The fraction of ordered pairs of running nodes in which the first sees the second as live.
    pub(crate) fn live_share(&self) -> f64 {
        live_share(&self.world)
    }

    /// Sets the loss rate of all links.
    pub(crate) fn lose(&mut self, share: f64) {
        self.perform(Action::Set(
            LOSS,
            Fault {
                scope: Scope::Everywhere,
                effect: Effect::Loss(share),
            },
        ));
    }

    /// Picks distinct hosts uniformly at random.
    pub(crate) fn draw(&mut self, hosts: u32) -> Vec<HostId> {
        let mut all: Vec<HostId> = self.world.hosts().iter().map(|host| host.id()).collect();
        let wanted = position(hosts).min(all.len());
        (0..wanted)
            .map(|_| {
                let drawn = pick(&mut self.rng, all.len());
                all.swap_remove(drawn)
            })
            .collect()
    }

    /// Like [`Self::draw`], but returns a set.
    pub(crate) fn draw_set(&mut self, hosts: u32) -> HostSet {
        self.draw(hosts).into_iter().collect()
    }

    pub(crate) fn traffic(&self) -> Traffic {
        self.world.traffic()
    }

    /// The highest number of datagrams that any seed has sent.
    pub(crate) fn datagrams_of_a_seed(&self) -> u64 {
        let seeds = self.world.hosts().iter().take(position(SEEDS));
        let sent = seeds.map(|host| host.traffic.datagrams_out);
        sent.max().unwrap_or_default()
    }

    pub(crate) fn trace_hash(&self) -> TraceHash {
        self.world.trace_hash()
    }
}
