//! The builder for simulated clusters.

use core::time::Duration;

use gossip_core::{Capability, Config, Name};

use super::cluster::{Cluster, host, hosts};
use super::{MILLI, SECOND};
use crate::num::{narrow, position};
use crate::sim::network::{Bandwidth, Delay, Effect, Scope, Shape, Topology, round_robin};
use crate::sim::{Disk, Durability, HostSet, Time, World};

/// The capabilities that a device omits.
const FEATURES: [Capability; 4] = [
    Capability::Messages,
    Capability::QueryRefusals,
    Capability::Map,
    Capability::BroadcastChannel,
];

/// How long a cluster may take to converge after its warm-up.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_mins(1);

/// A builder for a simulated cluster. [`Cluster::of`] starts with these defaults:
///
/// - `Config::lan()`, and the first three nodes as seeds. A single node is its own seed;
/// - datagram links with delays of 1 to 10 ms, unlimited bandwidth, no loss, seed 1;
/// - one IPv4 address per host, and no NAT;
/// - one datacenter, and no disks;
/// - a warm-up of 20 seconds.
#[must_use]
#[derive(Clone, Debug)]
pub struct Options {
    common: Config,
    configs: Vec<Config>,
    sites: Vec<u32>,
    gateways: HostSet,
    shapes: Vec<(usize, Shape)>,
    bandwidths: Vec<(usize, Bandwidth)>,
    stale_dns: Vec<(usize, Duration)>,
    devices: Vec<usize>,
    spare: usize,
    seed: u64,
    delay: Delay,
    loss: f64,
    has_streams: bool,
    warm_up: Duration,
    disks: Option<Durability>,
}

impl Options {
    pub(super) fn of(nodes: usize) -> Self {
        let mut common = Config::lan();
        common.max_members = common.max_members.max(narrow(nodes).saturating_mul(2));
        Self {
            configs: vec![common.clone(); nodes],
            common,
            sites: vec![0; nodes],
            gateways: HostSet::default(),
            shapes: Vec::new(),
            bandwidths: Vec::new(),
            stale_dns: Vec::new(),
            devices: Vec::new(),
            spare: 0,
            seed: 1,
            delay: Delay::uniform(MILLI, 10 * MILLI),
            loss: 0.0,
            has_streams: false,
            warm_up: 20 * SECOND,
            disks: None,
        }
        .seeds(if nodes == 1 { 0..1 } else { 0..3 })
    }

    /// Changes the configuration of all nodes, including those added later.
    ///
    /// Apply a preset with [`Config::set_preset`], which keeps the seeds.
    pub fn config(mut self, change: impl Fn(&mut Config)) -> Self {
        change(&mut self.common);
        self.configs.iter_mut().for_each(change);
        self
    }

    /// Changes the configuration of each node, given its number.
    pub fn each(mut self, change: impl Fn(usize, &mut Config)) -> Self {
        for (number, config) in self.configs.iter_mut().enumerate() {
            change(number, config);
        }
        self
    }

    /// Sets the seed nodes.
    pub fn seeds(self, seeds: impl IntoIterator<Item = usize>) -> Self {
        let seeds: Vec<_> = seeds.into_iter().map(|n| host(n).address(0)).collect();
        self.config(|config| config.seeds.clone_from(&seeds))
    }

    /// Assigns the nodes round-robin to datacenters of these sizes. The first datacenter is
    /// unnamed, and the others are `dc1`, `dc2` and so on.
    pub fn datacenters(mut self, sizes: &[usize]) -> Self {
        self.sites = round_robin(sizes).take(self.configs.len()).collect();
        let sites = self.sites.clone();
        self.each(|number, config| {
            let site = sites.get(number).copied().unwrap_or(0);
            config.datacenter = datacenter(site);
        })
    }

    /// Puts each datacenter behind a firewall, through which only these nodes reach each other.
    ///
    /// The firewall is in force from the start, and [`heal`](Cluster::heal) does not remove it. The
    /// gateways become configured bridges, with each other as seeds. The other nodes get three
    /// seeds in their own datacenter. This overrides any other setting of `bridge` and `seeds`. A
    /// datacenter without a gateway has no firewall.
    ///
    /// ```
    /// use conformance::testkit::Cluster;
    ///
    /// // The even nodes are in one datacenter, and the odd ones in the other.
    /// let cluster = Cluster::of(8).datacenters(&[4, 4]).gateways(0..4).form();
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

    /// Attaches a host to the network in this way. Seeds remain the primary IPv4 addresses;
    /// [`Shape::addresses`] lists the others.
    pub fn shape(mut self, number: usize, shape: Shape) -> Self {
        self.shapes.push((number, shape));
        self
    }

    /// Limits the links of these hosts, which may include spare ones.
    pub fn bandwidth(
        mut self,
        numbers: impl IntoIterator<Item = usize>,
        bandwidth: Bandwidth,
    ) -> Self {
        let limits = numbers.into_iter().map(|number| (number, bandwidth));
        self.bandwidths.extend(limits);
        self
    }

    /// Makes the seeds of a host resolve to dead addresses for this long, from the beginning.
    pub fn stale_dns(mut self, number: usize, lasts: Duration) -> Self {
        self.stale_dns.push((number, lasts));
        self
    }

    /// Makes these nodes act like builds without default features: see [`World::build_without`].
    pub fn devices(mut self, numbers: impl IntoIterator<Item = usize>) -> Self {
        self.devices.extend(numbers);
        self
    }

    /// Adds hosts that are not started. They are numbered after the others.
    pub const fn spare(mut self, hosts: usize) -> Self {
        self.spare = hosts;
        self
    }

    /// Sets the random seed, which determines the whole run.
    pub const fn seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// Sets the one-way network delay.
    pub const fn delay(mut self, delay: Delay) -> Self {
        self.delay = delay;
        self
    }

    /// Sets the fraction of datagrams lost, from the start.
    pub const fn loss(mut self, share: f64) -> Self {
        self.loss = share;
        self
    }

    /// Connects the hosts with streams, as the `tcp` transport does. See [`World::use_streams`].
    pub const fn streams(mut self) -> Self {
        self.has_streams = true;
        self
    }

    /// Sets how long the cluster runs before the test begins.
    pub const fn warm_up(mut self, time: Duration) -> Self {
        self.warm_up = time;
        self
    }

    /// Gives every host a disk, so that its node's state survives a restart.
    pub const fn disks(mut self, durability: Durability) -> Self {
        self.disks = Some(durability);
        self
    }

    /// Starts the nodes, without advancing time.
    ///
    /// # Panics
    /// If the configuration is invalid.
    #[track_caller]
    #[must_use]
    pub fn start(mut self) -> Cluster {
        let nodes = self.configs.len();
        let topology = Topology::new(self.sites.iter().copied(), self.gateways);
        // Hosts that are added later are in the first datacenter.
        topology.configure(host(nodes + self.spare), &mut self.common);
        let mut cluster = Cluster::new(World::new(self.seed, self.delay), self.common.clone());
        let spare = core::iter::repeat_n(self.common, self.spare);
        for (number, mut config) in self.configs.into_iter().chain(spare).enumerate() {
            topology.configure(host(number), &mut config);
            let name = host(number).name();
            cluster.add_with(name.as_str(), config);
            if let Some(durability) = self.disks {
                cluster.world.equip(host(number), Disk::new(durability));
            }
        }
        cluster.world.set_topology(topology);
        for number in self.devices {
            cluster.world.build_without(host(number), &FEATURES);
        }
        for (number, shape) in self.shapes {
            cluster.world.set_shape(host(number), shape);
        }
        for (number, bandwidth) in self.bandwidths {
            cluster.set_bandwidth(number, bandwidth);
        }
        for (number, lasts) in self.stale_dns {
            cluster
                .world
                .set_stale_dns(host(number), Time::START + lasts);
        }
        if self.has_streams {
            cluster.world.use_streams();
        }
        if self.loss > 0.0 {
            cluster.disturb(Scope::Everywhere, Effect::Loss(self.loss));
        }
        for number in 0..nodes {
            cluster.start(number);
        }
        cluster
    }

    /// Starts the nodes and runs until they have converged. Events up to then are discarded.
    ///
    /// # Panics
    /// If the configuration is invalid, or convergence takes over a minute after the warm-up.
    #[track_caller]
    #[must_use]
    pub fn form(self) -> Cluster {
        let warm_up = self.warm_up;
        let mut cluster = self.start();
        cluster.pass(warm_up);
        let latest = cluster.world.now() + CONVERGENCE_TIMEOUT;
        while cluster.world.now() < latest && !cluster.is_converged() {
            cluster.pass(SECOND);
        }
        cluster.assert_converged();
        cluster.take_events();
        cluster
    }
}

/// The name of a datacenter.
pub(crate) fn datacenter(site: u32) -> Option<Name> {
    (position(site) > 0).then(|| Name::new(&format!("dc{site}")).expect("a valid name"))
}
