//! The accuracy and cost of network coordinates.

use core::time::Duration;

use super::Outcome;
use super::cluster::{Clock, LINK, Setup, Subject, Unplayable};
use super::report::{Panel, Report};
use crate::num::{amount, narrow, real};
use crate::sim::network::{Delay, Effect, Fault, FaultId, Scope, Tail};
use crate::sim::{Action, HostId, HostSet, between};
use crate::stats::Sample;

/// A cluster with coordinates runs on a network with known latencies. Its estimates are compared
/// with those, and its traffic with that of the same cluster without coordinates.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Coordinates {
    /// How long the cluster runs after it has formed. The last third counts as steady state.
    pub lasts: Duration,
}

/// The median relative error at which the estimates count as converged.
const CONVERGED_ERROR: f64 = 0.15;

/// The number of times that the error is sampled in each third of the run.
const SAMPLES_PER_THIRD: u32 = 20;

/// The minimum one-way delays between two datacenters, in milliseconds.
const WAN_DELAYS_MS: [u64; 3] = [15, 40, 50];

/// The number of classes of access links, each with its own delay.
const ACCESS_CLASSES: u64 = 8;

/// Occasional queueing on any path.
const SPIKES: Tail = Tail {
    probability: 0.01,
    least: Duration::from_millis(2),
    most: Duration::from_millis(200),
};

/// The relative errors of all pairs of nodes. A pair without an estimate has an error of 1.
struct Errors {
    all: Sample,
    within: Sample,
    across: Sample,
}

/// The latencies of the simulated network.
struct Topology<'a> {
    setup: &'a Setup,
    /// The one-way delay of each host's access link.
    access: Vec<Duration>,
}

impl<'a> Topology<'a> {
    /// Draws the access links, and adds all delays to the network.
    fn install(setup: &'a Setup, cluster: &mut Subject) -> Self {
        let delay_of = |class| Duration::from_micros(50 + 50 * class);
        let draw = |_| delay_of(between(&mut cluster.rng, 0, ACCESS_CLASSES - 1));
        let access = (0..setup.nodes).map(draw).collect();
        let topology = Self { setup, access };
        let spikes = Delay::constant(Duration::ZERO).with_tail(SPIKES);
        let mut delays = vec![(Scope::Everywhere, spikes)];
        for delay in (0..ACCESS_CLASSES).map(delay_of) {
            let hosts = topology.hosts(|host| topology.access.get(host) == Some(&delay));
            delays.push((Scope::From(hosts.clone()), Delay::constant(delay)));
            delays.push((Scope::To(hosts), Delay::constant(delay)));
        }
        let site = |site| topology.hosts(|host| topology.site(host) == site);
        for from in 0..setup.datacenters {
            for to in (0..setup.datacenters).filter(|to| *to != from) {
                let scope = Scope::Between(site(from), site(to));
                delays.push((scope, wan_delay(from, to)));
            }
        }
        let ids = (0..).map(FaultId::new).filter(|id| *id > LINK);
        for (id, (scope, delay)) in ids.zip(delays) {
            let effect = Effect::Delay(delay);
            cluster.perform(Action::Set(id, Fault { scope, effect }));
        }
        topology
    }

    fn hosts(&self, wanted: impl Fn(usize) -> bool) -> HostSet {
        let hosts = (0..self.access.len()).filter(|host| wanted(*host));
        hosts.map(HostId::at).collect()
    }

    fn site(&self, host: usize) -> u32 {
        narrow(host) % self.setup.datacenters.max(1)
    }

    /// The median RTT between two hosts, in seconds.
    fn rtt(&self, one: usize, other: usize) -> f64 {
        let access = [one, other]
            .into_iter()
            .filter_map(|it| self.access.get(it));
        let wan = wan_delay(self.site(one), self.site(other));
        let one_way = access.sum::<Duration>() + self.setup.delay.midpoint() + wan.midpoint();
        2.0 * one_way.as_secs_f64()
    }

    /// Compares the estimates of the first node with the true RTTs.
    fn errors(&self, cluster: &Subject) -> Errors {
        let hosts = cluster.world.hosts();
        let viewer = hosts.iter().find_map(|host| host.node());
        let (mut within, mut across) = (Vec::new(), Vec::new());
        for (one, from) in hosts.iter().enumerate() {
            for (other, to) in hosts.iter().enumerate().take(one) {
                let estimate = viewer.and_then(|it| it.estimate_rtt(from.node_id(), to.node_id()));
                let ratio = estimate.unwrap_or_default().as_secs_f64() / self.rtt(one, other);
                match self.site(one) == self.site(other) {
                    true => within.push((ratio - 1.0).abs()),
                    false => across.push((ratio - 1.0).abs()),
                }
            }
        }
        Errors {
            all: within.iter().chain(&across).copied().collect(),
            within: within.into_iter().collect(),
            across: across.into_iter().collect(),
        }
    }
}

/// The one-way delay between two datacenters, with up to 10 % of jitter.
fn wan_delay(from: u32, to: u32) -> Delay {
    let delays = WAN_DELAYS_MS.into_iter().cycle();
    let millis = (1..=from + to).zip(delays).last().filter(|_| from != to);
    let least = Duration::from_millis(millis.map_or(0, |(_, millis)| millis));
    Delay::uniform(least, least + least / 10)
}

/// The sum of the log versions of all nodes, which each publication raises by one.
fn versions(cluster: &Subject) -> u64 {
    let nodes = cluster.world.hosts().iter().filter_map(|host| host.node());
    let own = nodes.filter_map(|node| node.member(node.id()));
    own.map(|member| member.frontier()).sum()
}

impl Coordinates {
    /// Runs the scenario.
    ///
    /// # Errors
    /// [`Unplayable`] if the setup is invalid or the cluster does not form.
    pub fn play(&self, setup: &Setup, clock: &Clock) -> Result<Outcome, Unplayable> {
        let third = self.lasts / 3;
        let (idle, trace) = Self::idle_bytes_per_s(setup, clock)?;
        let mut cluster = setup.cluster_with(clock, |config| config.coordinates = true)?;
        cluster.world.join_trace(trace);
        let topology = Topology::install(setup, &mut cluster);
        cluster.form(setup, Duration::ZERO)?;
        let (began, formed) = (cluster.world.now(), (cluster.traffic(), versions(&cluster)));
        let (mut steady, mut converged, mut curve) = (formed, None, Vec::new());
        for sample in 0..3 * SAMPLES_PER_THIRD {
            if sample == 2 * SAMPLES_PER_THIRD {
                steady = (cluster.traffic(), versions(&cluster));
            }
            cluster.run(third / SAMPLES_PER_THIRD);
            let elapsed = cluster.world.now().since(began).as_secs_f64();
            let errors = topology.errors(&cluster);
            let medians = [&errors.within, &errors.across].map(|it| it.percentile(50));
            let is_accurate = medians.iter().flatten().all(|it| *it <= CONVERGED_ERROR);
            converged = converged.or(Some(elapsed)).filter(|_| is_accurate);
            curve.extend(errors.all.percentile(50).map(|median| (elapsed, median)));
        }
        let errors = topology.errors(&cluster);
        let nodes = amount(topology.access.len());
        let (seconds, published) = (third.as_secs_f64().max(1e-9), versions(&cluster));
        let early = real(steady.0.since(formed.0).bytes_out) / nodes;
        let late = real(cluster.traffic().since(steady.0).bytes_out) / nodes;
        let report = Report::default()
            .with("error_p50", errors.all.percentile(50))
            .with("error_p90", errors.all.percentile(90))
            .with("error_within_p50", errors.within.percentile(50))
            .with("error_across_p50", errors.across.percentile(50))
            .with("converged_s", converged)
            .with("publications_per_node", real(published - formed.1) / nodes)
            .with("steady_publications", published - steady.1)
            .with("startup_extra_bytes_per_node", early - 2.0 * seconds * idle)
            .with("extra_bytes_per_node_per_s", late / seconds - idle)
            .with("bytes_per_node_per_s_without", idle)
            .with("wrong_down", cluster.tally.wrong_downs().count());
        let panel = Panel::new("Median error of RTT estimates", "s", "relative error")
            .with(format!("seed {}", setup.seed), curve);
        Ok(Outcome::new(cluster, report, vec![panel]))
    }

    /// The bytes per second that an idle node sends in the same cluster without coordinates, and
    /// that run's trace hash.
    fn idle_bytes_per_s(
        setup: &Setup,
        clock: &Clock,
    ) -> Result<(f64, crate::sim::TraceHash), Unplayable> {
        let lasts = setup.interval.saturating_mul(30);
        let mut cluster = setup.cluster(clock)?;
        Topology::install(setup, &mut cluster);
        cluster.form(setup, 2 * lasts)?;
        let before = cluster.traffic();
        cluster.run(lasts);
        let bytes = real(cluster.traffic().since(before).bytes_out);
        let rate = bytes / f64::from(setup.nodes) / lasts.as_secs_f64();
        Ok((rate, cluster.trace_hash()))
    }
}
