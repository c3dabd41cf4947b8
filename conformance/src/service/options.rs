//! The settings of a simulation.

use core::time::Duration;

use gossip_core::Config;

use crate::sim::network::{Delay, Topology, round_robin};
use crate::sim::{Durability, HostId, HostSet};
use crate::testkit::{datacenter, hosts};

/// The settings of a [`Simulation`](super::Simulation).
///
/// By default the nodes are named `n0`, `n1` and so on, use [`Config::lan`] with the first three as
/// seeds, and have no disks. The one-way delay is 1 to 10 ms, and the seed is 1.
#[derive(Clone, Debug)]
#[must_use]
pub struct Options {
    pub(super) configs: Vec<Config>,
    sites: Vec<u32>,
    gateways: HostSet,
    pub(super) seed: u64,
    pub(super) delay: Delay,
    pub(super) disks: Option<DiskMode>,
    pub(super) settle_timeout: Duration,
    pub(super) has_continuous_writes: bool,
    pub(super) has_endless_clients: bool,
    pub(super) has_kills: bool,
}

/// When writes reach a disk. [`Durability`] is exhaustive, so it cannot gain a variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskMode {
    Continuous(Durability),
    OnFlush,
}

impl Options {
    pub(super) fn of(nodes: usize) -> Self {
        Self {
            configs: vec![Config::lan(); nodes],
            sites: Vec::new(),
            gateways: HostSet::default(),
            seed: 1,
            delay: Delay::uniform(Duration::from_millis(1), Duration::from_millis(10)),
            disks: None,
            settle_timeout: Duration::from_mins(2),
            has_continuous_writes: false,
            has_endless_clients: false,
            has_kills: false,
        }
    }

    /// Whether the first `nodes` nodes are as many as they expect, and include a seed.
    pub(super) fn can_form(&self, nodes: usize) -> bool {
        let has_seed = |config: &Config| {
            config.seeds.is_empty()
                || (0..nodes).any(|it| config.seeds.contains(&HostId::at(it).address(0)))
        };
        let started = || self.configs.iter().take(nodes);
        started().all(|it| usize::from(it.expect) <= nodes) && started().any(has_seed)
    }

    /// The topology of the configured nodes, which [`fuzz`](super::fuzz) may have made fewer.
    pub(super) fn topology(&self) -> Topology {
        let nodes = 0..self.configs.len();
        let sites = nodes
            .clone()
            .map(|it| self.sites.get(it).copied().unwrap_or(0));
        let gateways = self
            .gateways
            .iter()
            .filter(|it| nodes.contains(&it.position()));
        Topology::new(sites, gateways.collect())
    }

    /// Changes the settings of each node, which is given by its number. A node whose seeds stay
    /// empty gets the default ones.
    pub fn each(mut self, change: impl Fn(usize, &mut Config)) -> Self {
        for (number, config) in self.configs.iter_mut().enumerate() {
            change(number, config);
        }
        self
    }

    /// Assigns the nodes round-robin to datacenters of these sizes. The first datacenter is
    /// unnamed, and the others are `dc1`, `dc2` and so on.
    pub fn datacenters(mut self, sizes: &[usize]) -> Self {
        self.sites = round_robin(sizes).take(self.configs.len()).collect();
        let topology = self.topology();
        self.each(|number, config| {
            config.datacenter = datacenter(topology.site(HostId::at(number)))
        })
    }

    /// Puts each datacenter behind a firewall, through which only these nodes reach each other.
    ///
    /// The firewall is in force from the start, and [`heal`](super::Simulation::heal) does not remove it. The
    /// gateways become configured bridges, with each other as seeds. The other nodes get three
    /// seeds in their own datacenter. This overrides any other setting of `bridge` and `seeds`. A
    /// datacenter without a gateway has no firewall.
    ///
    /// ```
    /// use conformance::service::Simulation;
    ///
    /// // The even nodes are in one datacenter, and the odd ones in the other.
    /// let options = Simulation::of(8).datacenters(&[4, 4]).gateways(0..4);
    /// ```
    ///
    /// # Panics
    /// Unless an earlier call of [`datacenters`](Self::datacenters) has created at least two.
    #[track_caller]
    pub fn gateways(mut self, numbers: impl IntoIterator<Item = usize>) -> Self {
        assert!(
            self.sites.iter().any(|site| *site > 0),
            "gateways need at least two datacenters: call `datacenters` first"
        );
        self.gateways = hosts(numbers);
        self
    }

    /// Sets the seed nodes of every node, by their numbers. An empty list selects the default ones.
    pub fn seeds(self, seeds: impl IntoIterator<Item = usize>) -> Self {
        let hosts = seeds.into_iter().map(HostId::at);
        let addresses: Vec<_> = hosts.map(|host| host.address(0)).collect();
        self.each(|_, config| config.seeds.clone_from(&addresses))
    }

    /// Sets the seed, which determines the whole run.
    pub const fn seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// Sets the one-way delay of all datagrams.
    pub const fn delay(mut self, delay: Delay) -> Self {
        self.delay = delay;
        self
    }

    /// Gives each node a store, from which it restarts. With [`Durability::Synced`], a crash loses
    /// no accepted write, as if the service always waited for `flush`.
    pub const fn disks(mut self, durability: Durability) -> Self {
        self.disks = Some(DiskMode::Continuous(durability));
        self
    }

    /// Gives each node a store that loses, in a crash, exactly the changes since its last `flush`.
    /// A leave or a shutdown also flushes. It replaces [`disks`](Self::disks).
    pub const fn buffered_disks(mut self) -> Self {
        self.disks = Some(DiskMode::OnFlush);
        self
    }

    /// Sets how long [`fuzz`](super::fuzz) waits for the cluster to form, for its clients and
    /// shutdowns to finish, and for it to converge. The default is two minutes each.
    pub const fn settle_timeout(mut self, timeout: Duration) -> Self {
        self.settle_timeout = timeout;
        self
    }

    /// Turns half of the crashes of [`fuzz`](super::fuzz) into [kills](super::Simulation::kill). Set
    /// it if the nodes use [`Config::trust_refusals`]. It changes the runs
    /// of saved inputs.
    pub const fn kills(mut self) -> Self {
        self.has_kills = true;
        self
    }

    /// Declares that clients may run forever, for example to watch the ring. [`fuzz`](super::fuzz)
    /// still gives them the [`settle_timeout`](Self::settle_timeout), but reports no hang.
    pub const fn endless_clients(mut self) -> Self {
        self.has_endless_clients = true;
        self
    }

    /// Declares that the service writes so often that its replicas may never be equal.
    /// [`fuzz`](super::fuzz) and a wait for [convergence](super::Simulation::is_converged) then end
    /// as soon as every node holds the earlier writes, even if nodes keep overwriting each other.
    pub const fn continuous_writes(mut self) -> Self {
        self.has_continuous_writes = true;
        self
    }
}
