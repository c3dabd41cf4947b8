//! [`Trial`]: the extensible description of one swarm run.
//!
//! A trial is a base plan plus these dimensions. Each has its own random stream, so adding one
//! leaves the base plans unchanged.
//!
//! - **Settings.** Every `Config` field, including both ends of each numeric range.
//!   `every_field_of_config_is_drawn` fails when a new field is not drawn.
//! - **Capacity.** Small `max_map` and `max_state`, full logs, full maps that merge, and tombstones
//!   that are collected early.
//! - **Restarts.** TTL values, and nodes that restart from their stores with wrong clocks while
//!   connected, isolated or alone.
//! - **Documents.** In half of all trials, values of up to 70 kB, long keys and atomic batches, and
//!   sometimes a burst of 400 broadcasts.
//! - **Member state.** From seed 30,000, updates with TTLs and deletes. A watch on every node must
//!   show only states that the owner had, in order.
//! - **Sleep.** From seed 40,000, half of the hosts sleep when they are paused: the monotonic clock
//!   stops, the wall clock runs, and datagrams are lost.
//! - **Builds.** From seed 40,000, a third of the trials omit optional features on 30 % or 90 % of
//!   the nodes; two nodes keep all. Such a node advertises the reduced capabilities and, without
//!   the map, ignores map traffic. The code of its other features still runs.
//! - **Refusals.** From seed 60,000, two trials in five trust refusals. Half of their hosts refuse
//!   datagrams while their process is dead, and a quarter send a false refusal for every datagram.
//! - **Map steps.** A small work budget, so that small maps apply deltas in several steps.
//!   Deadlines grow by the time that those steps take.
//! - **Networks.** In three quarters of all trials, the network shapes of the hosts and their DNS
//!   answers.
//!
//! From seed 50,000, every tenth seed instead crashes a member among impaired observers.

use core::fmt;
use std::collections::BTreeSet;

use gossip_core::Config;

use super::features::NetworkFeature;
use super::hosts::{HostSettings, Liveness};
use super::impairments::{self, ImpairedCrash};
use super::outcome::{Exploration, Failure, Recording};
use super::plan::Plan;
use super::shrink::shrink_with;
use super::topologies::Layout;
use super::{builds, hosts, networks, player};
use crate::invariant::Timings;
use crate::sim::network::{Shape, Stack, Topology};

/// One swarm run: a [`Plan`] of faults and commands, per-host settings, and the checks that apply.
///
/// `Plan` is exhaustive and cannot grow, so new dimensions of the simulated world go here. Each is
/// drawn from a random stream of its own, which keeps [`Plan::draw`] stable for regression seeds.
///
/// ```
/// use conformance::swarm::{Recording, Trial};
///
/// assert_eq!(Trial::draw(2).run(Recording::Off).failure, None);
/// ```
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Trial {
    /// The cluster, its shared settings, and what happens to it.
    pub plan: Plan,
    /// Settings by host number. Hosts beyond the end of the list use those of the plan.
    pub hosts: Vec<HostSettings>,
    /// The liveness checks. Safety is always checked.
    pub liveness: Liveness,
    /// The routes between the hosts, which stay the same for the whole run.
    pub topology: Topology,
    pub(super) impaired_crash: Option<ImpairedCrash>,
}

impl From<Plan> for Trial {
    /// A trial that plays exactly this plan, with every check.
    fn from(plan: Plan) -> Self {
        Self {
            plan,
            hosts: Vec::new(),
            liveness: Liveness::Bounded,
            topology: Topology::default(),
            impaired_crash: None,
        }
    }
}

impl Trial {
    /// Draws a trial. Beyond [`Plan::draw`], it varies every setting over its valid range, runs
    /// maps and attribute logs at their limits, restarts nodes with wrong clocks, and puts hosts
    /// behind NATs, on several interfaces and on IPv6. From seed 40,000 on, it also builds nodes
    /// without optional features.
    ///
    /// From seed 50,000 on, every tenth seed instead crashes a member while its observers keep
    /// pausing or have other limits.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        let mut trial = Self::draw_on_plain_network(seed);
        if trial.impaired_crash.is_none() {
            networks::draw(&trial.plan, &mut trial.hosts);
        }
        trial
    }

    /// Draws the same trial as [`Trial::draw`], but with one IPv4 address per host and correct DNS.
    #[must_use]
    pub fn draw_on_plain_network(seed: u64) -> Self {
        if let Some((plan, crash)) = impairments::draw(seed) {
            return Self {
                impaired_crash: Some(crash),
                ..Self::from(plan)
            };
        }
        Self::draw_hosts(Plan::draw_for_trial(seed, None))
    }

    /// Draws a trial like [`Trial::draw`], in one of the manual's topologies: one site, several
    /// sites with all routes open, or several sites of which only the gateways reach each other.
    /// Bridges and seeds are set as the manual says, and the plan also has outages of WAN links,
    /// racks, gateways and whole sites.
    #[must_use]
    pub fn draw_with_topology(seed: u64) -> Self {
        let layout = Layout::draw(seed);
        let mut trial = Self::draw_hosts(Plan::draw_for_trial(seed, Some(&layout)));
        layout.configure(&mut trial.hosts);
        networks::draw(&trial.plan, &mut trial.hosts);
        trial.topology = layout.into_topology();
        trial
    }

    fn draw_hosts(plan: Plan) -> Self {
        let mut hosts = hosts::draw_hosts(&plan);
        builds::draw(&plan, &mut hosts);
        Self {
            hosts,
            liveness: hosts::liveness(&plan),
            topology: Topology::default(),
            impaired_crash: None,
            plan,
        }
    }

    /// The same trial for nodes that share keys.
    #[cfg(feature = "encryption")]
    #[must_use]
    pub fn encrypted(mut self) -> Self {
        self.plan = self.plan.encrypted();
        super::settings::vary_keys(self.plan.seed, &mut self.plan.config);
        self
    }

    /// The same trial with every feature on every node.
    #[must_use]
    pub fn with_full_builds(mut self) -> Self {
        for host in &mut self.hosts {
            host.omitted.clear();
        }
        self
    }

    /// The same trial with only these episodes.
    #[must_use]
    pub fn only(&self, numbers: &[usize]) -> Self {
        Self {
            plan: self.plan.only(numbers),
            ..self.clone()
        }
    }

    /// The same trial, in which a pause never stops a monotonic clock.
    #[must_use]
    pub fn without_sleep(mut self) -> Self {
        for host in &mut self.hosts {
            host.sleeps = false;
        }
        self
    }

    /// The configuration of a host.
    #[must_use]
    pub fn config_of(&self, host: usize) -> Config {
        let mut config = self.plan.config_of(host);
        if let Some(own) = self.hosts.get(host) {
            config.bridge = own.bridge;
            config.attributes.clone_from(&own.attributes);
            if let Some(seeds) = &own.seeds {
                config.seeds.clone_from(seeds);
            }
        }
        if let Some(crash) = &self.impaired_crash
            && let Some((_, impairment)) = crash.hosts.get(host)
        {
            impairment.configure(&mut config);
        }
        // A plan's allowlist covers the simulated IPv4 network only.
        let has_ipv6 = self.hosts.iter().any(|own| own.shape.stack != Stack::V4);
        if has_ipv6 && config.admit != gossip_core::Admission::everybody() {
            let range = "fd00::/8".parse().expect("a valid range");
            config.admit.allow_range(range);
        }
        config
    }

    /// The network features that at least one host has. Empty for a plain network.
    #[must_use]
    pub fn network_features(&self) -> BTreeSet<NetworkFeature> {
        let features = NetworkFeature::ALL.iter().copied();
        features
            .filter(|feature| self.hosts.iter().any(|host| feature.applies_to(host)))
            .collect()
    }

    /// One line for each host that is not on a plain network.
    #[must_use]
    pub fn describe_network(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (host, own) in self.hosts.iter().enumerate() {
            let seeds = own.seeds.as_ref();
            let seeds = seeds.filter(|seeds| **seeds != self.plan.config.seeds);
            if own.shape == Shape::DIRECT && seeds.is_none() && own.stale_dns_until.is_none() {
                continue;
            }
            let seeds = seeds.map(|seeds| format!("; seeds {seeds:?}"));
            let stale = own.stale_dns_until;
            let stale = stale.map(|until| format!("; stale DNS until {until}"));
            let (seeds, stale) = (seeds.unwrap_or_default(), stale.unwrap_or_default());
            lines.push(format!("n{host}: {}{seeds}{stale}", own.shape));
        }
        lines
    }

    /// Runs the trial and checks its invariants.
    #[must_use]
    pub fn run(&self, recording: Recording) -> Exploration {
        self.run_timed(recording).0
    }

    /// Like [`Trial::run`], but also returns the ratios to the deadlines that no guarantee states.
    #[must_use]
    pub fn run_timed(&self, recording: Recording) -> (Exploration, Timings) {
        player::run(self, recording)
    }

    /// Removes episodes as long as the trial still fails in the same way, in at most `budget` runs.
    /// Returns the smallest trial found, and its outcome if it is smaller than this one.
    #[must_use]
    pub fn shrink(&self, failure: &Failure, budget: usize) -> (Self, Option<Exploration>) {
        let run = |plan: &Plan| self.only(&plan.numbers()).run(Recording::Off);
        let (plan, outcome) = shrink_with(&self.plan, failure, budget, run);
        (self.only(&plan.numbers()), outcome)
    }
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n      {:?}", self.plan, self.plan.config)?;
        if self.topology.has_firewall() {
            let gateways = self.topology.gateways();
            write!(f, "\n      only {gateways} reach each other across sites")?;
        }
        for (host, own) in self.hosts.iter().enumerate() {
            if own.bridge {
                write!(f, "\n      n{host} is a bridge")?;
            }
            if own.sleeps {
                write!(f, "\n      n{host} sleeps while it is paused")?;
            }
            if !own.omitted.is_empty() {
                write!(f, "\n      n{host} is built without {:?}", own.omitted)?;
            }
            if let Some(units) = own.map_step {
                write!(f, "\n      n{host} works on its map in steps of {units}")?;
            }
            for (key, value) in &own.attributes {
                let len = value.as_bytes().len();
                write!(f, "\n      n{host} starts with {key} ({len} bytes)")?;
            }
        }
        if let Some(crash) = &self.impaired_crash {
            write!(f, "\n      {crash}")?;
        }
        for line in self.describe_network() {
            write!(f, "\n      {line}")?;
        }
        write!(f, "\n      liveness: {:?}", self.liveness)
    }
}
