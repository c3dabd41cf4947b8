//! [`Trial`]: everything that determines one swarm run.

use core::time::Duration;
use std::collections::BTreeSet;

use gossip_core::{Config, Name};
use serde::{Deserialize, Serialize};

use super::episode::Episode;
use super::features::NetworkFeature;
use super::final_crash::FinalCrash;
use super::hosts::{HostSettings, Liveness};
use super::impairments::ImpairedCrash;
use super::outcome::{Exploration, Failure, Recording};
use super::shrink::shrink_with;
use super::sustained::Sustained;
use super::{draw, player};
use crate::invariant::Timings;
use crate::sim::network::{Delay, Links, Shape, Stack, Topology};
use crate::sim::{Action, Answers, Durability, HostId, Time};

/// The intervals within which the cluster must converge after the last fault.
const CONVERGENCE_INTERVALS: u32 = 200;

/// The timeouts of transfers count an interval as at least a second, and last up to 16 of those.
const MIN_CONVERGENCE_TIME: Duration = Duration::from_secs(16);

/// One swarm run: a cluster, its faults and commands, and the checks that apply.
///
/// ```
/// use conformance::swarm::{Recording, Trial};
///
/// assert_eq!(Trial::draw(2).run(Recording::Off).failure, None);
/// ```
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Trial {
    /// The seed of the run: its delays, losses and choices of peers.
    pub seed: u64,
    /// The number of hosts.
    pub hosts: usize,
    /// The nodes' configuration.
    #[serde(with = "super::file::config")]
    pub config: Config,
    /// The datacenter of each host.
    pub places: Vec<usize>,
    /// The base network delay.
    pub delay: Delay,
    /// When each host's process starts.
    pub starts: Vec<Time>,
    /// Whether hosts have disks, and of which kind.
    pub disks: Option<Durability>,
    /// The faults and commands, in no particular order.
    pub episodes: Vec<Episode>,
    /// When all faults have ended.
    pub ends: Time,
    /// The write load that replication must keep up with after convergence.
    pub sustained: Option<Sustained>,
    /// The links that break after convergence.
    pub links: Option<Links>,
    /// A crash of one more node at the end of the run, and the time allowed for detecting it.
    pub last_death: Option<FinalCrash>,
    /// How applications answer queries.
    pub answers: Answers,
    /// Settings by host number. Hosts beyond the end of the list have none of their own.
    pub host_settings: Vec<HostSettings>,
    /// The liveness checks. Safety is always checked.
    pub liveness: Liveness,
    /// Whether queries must be answered after convergence.
    pub roll_call: bool,
    /// The routes between the hosts, which stay the same for the whole run.
    pub topology: Topology,
    pub(super) impaired_crash: Option<ImpairedCrash>,
}

impl Trial {
    /// A cluster whose hosts start at once, on a plain network and without faults.
    pub(crate) fn new(seed: u64, hosts: usize, config: Config, delay: Delay) -> Self {
        Self {
            seed,
            hosts,
            config,
            places: vec![0; hosts],
            delay,
            starts: vec![Time::START; hosts],
            disks: None,
            episodes: Vec::new(),
            ends: Time::START,
            sustained: None,
            links: None,
            last_death: None,
            answers: Answers::default(),
            host_settings: Vec::new(),
            liveness: Liveness::Bounded,
            roll_call: false,
            topology: Topology::default(),
            impaired_crash: None,
        }
    }

    /// Draws a trial. Every seed draws from all features.
    ///
    /// What a seed gives may change at any time, so a regression test loads a [file](super::file).
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        draw::trial(seed)
    }

    /// The same trial for nodes that share keys.
    #[cfg(feature = "encryption")]
    #[must_use]
    pub fn encrypted(mut self) -> Self {
        self.config.keys = vec![gossip_core::SecretKey::new([7; 32])];
        super::settings::vary_keys(self.seed, &mut self.config);
        self
    }

    /// Whether a member crashes while its observers keep pausing or have other limits.
    #[must_use]
    pub const fn has_impairments(&self) -> bool {
        self.impaired_crash.is_some()
    }

    /// The configuration of a host.
    #[must_use]
    pub(crate) fn config_of(&self, host: usize) -> Config {
        let mut config = self.config.clone();
        let place = self.places.get(host).copied().unwrap_or(0);
        // The first datacenter is unnamed.
        let name = (place > 0).then(|| Name::new(&format!("dc{place}")));
        config.datacenter = name.and_then(Result::ok);
        if let Some(own) = self.host_settings.get(host) {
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
        // A trial's allowlist covers the simulated IPv4 network only.
        let has_ipv6 = self
            .host_settings
            .iter()
            .any(|own| own.shape.stack != Stack::V4);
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
            .filter(|feature| {
                self.host_settings
                    .iter()
                    .any(|host| feature.applies_to(host))
            })
            .collect()
    }

    /// One line for each host that is not on a plain network.
    #[must_use]
    pub fn describe_network(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (host, own) in self.host_settings.iter().enumerate() {
            let seeds = own.seeds.as_ref();
            let seeds = seeds.filter(|seeds| **seeds != self.config.seeds);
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
    #[must_use]
    pub fn shrink(&self, failure: &Failure, budget: usize) -> Self {
        shrink_with(self, budget, |trial| {
            let found = trial.run(Recording::Off).failure;
            found.is_some_and(|found| found.resembles(failure))
        })
    }

    /// The numbers of its episodes.
    #[must_use]
    pub(crate) fn numbers(&self) -> Vec<usize> {
        self.episodes.iter().map(|episode| episode.number).collect()
    }

    /// The time within which the cluster must converge after the last fault.
    pub(super) fn convergence_timeout(&self) -> Duration {
        (self.config.interval * CONVERGENCE_INTERVALS).max(MIN_CONVERGENCE_TIME)
    }

    /// All actions of the trial, in chronological order.
    #[must_use]
    pub fn script(&self) -> Vec<(Time, Action)> {
        let starts = self.starts.iter().enumerate();
        let mut script: Vec<(Time, Action)> = starts
            .map(|(host, &at)| (at, Action::Start(HostId::at(host))))
            .collect();
        for episode in &self.episodes {
            episode.act(self.hosts, &mut script);
        }
        script.sort_by_key(|(at, _)| *at);
        script
    }
}
