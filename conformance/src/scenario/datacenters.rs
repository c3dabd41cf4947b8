//! Cross-datacenter traffic, and the effects of losing a datacenter link.

use core::time::Duration;
use std::collections::BTreeMap;

use super::Outcome;
use super::cluster::{Clock, PARTITION, STABLE_INTERVALS, Setup, Subject, Unplayable};
use super::partition::alone;
use super::report::{Panel, Report};
use super::spread::{Place, Spread, Travel};
use super::tally::Verdict;
use crate::num::{count, real};
use crate::sim::network::{Effect, Fault, Scope};
use crate::sim::{Action, HostId, HostSet, Time, Traffic};
use crate::stats::Sample;

/// Several datacenters go through an idle phase, writes, crashes and a partition. Their
/// cross-traffic is compared with that between the same groups of nodes in a single datacenter.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Datacenters {
    /// The number of datacenters.
    pub datacenters: u32,
    /// How long the cluster runs before the scenario starts.
    pub warm_up: Duration,
    /// The duration of the idle measurement, and of the partition.
    pub rests: Duration,
    /// The number of writes.
    pub writes: u32,
    /// The time limit of each phase.
    pub limit: Duration,
}

/// How often the curve is sampled.
const SAMPLE: Duration = Duration::from_millis(100);

/// The traffic between the groups of a cluster.
struct Crossing {
    /// Bytes per second when idle.
    idle: f64,
    /// Additional bytes per write.
    write: f64,
    travels: Vec<Travel>,
}

impl Datacenters {
    /// Runs the scenario.
    ///
    /// # Errors
    /// [`Unplayable`] if the setup is invalid or the cluster does not form.
    pub(crate) fn play(&self, setup: &Setup, clock: &Clock) -> Result<Outcome, Unplayable> {
        let of = |datacenters| Setup {
            datacenters,
            ..setup.clone()
        };
        let several = of(self.datacenters);
        let (single, trace) = {
            let setup = of(1);
            let mut cluster = setup.cluster(clock)?;
            // Group the hosts as in the cluster with several datacenters.
            for number in 0..setup.nodes {
                cluster
                    .world
                    .set_site(HostId::new(number), several.site(number));
            }
            cluster.form(&setup, self.warm_up)?;
            let crossing = self.crossing(&mut cluster, &setup);
            (crossing, cluster.trace_hash())
        };
        let setup = &several;
        let mut cluster = setup.cluster(clock)?;
        cluster.world.join_trace(trace);
        let formed = cluster.form(setup, self.warm_up)?;
        let crossing = self.crossing(&mut cluster, setup);
        let site = |host: HostId| setup.site(host.number());
        let arrivals = |remote: bool| -> Sample {
            let travels = crossing.travels.iter();
            let arrivals = travels.flat_map(|travel| {
                travel
                    .arrivals
                    .iter()
                    .zip([travel.writer].into_iter().cycle())
            });
            arrivals
                .filter(|((to, _), from)| (site(*to) != site(*from)) == remote)
                .map(|((_, after), _)| *after)
                .collect()
        };
        let (here, remote) = (arrivals(false), arrivals(true));
        let report = Report::default()
            .with("datacenters", u64::from(self.datacenters))
            .with("formed_s", formed.as_secs_f64())
            .with("crossing_bytes_per_s", crossing.idle)
            .with("crossing_bytes_per_s_in_one", single.idle)
            .with("rest_ratio", single.idle / crossing.idle.max(1e-9))
            .with("crossing_bytes_per_write", crossing.write)
            .with("crossing_bytes_per_write_in_one", single.write)
            .with("write_ratio", single.write / crossing.write.max(1e-9))
            .with("here_p99_s", here.percentile(99))
            .with("here_max_s", here.max())
            .with("abroad_p50_s", remote.percentile(50))
            .with("abroad_p99_s", remote.percentile(99))
            .with("abroad_max_s", remote.max())
            .with(
                "unfinished",
                crossing.travels.iter().filter(|t| t.last.is_none()).count(),
            );

        let (bridges, ordinary) = bridges(&cluster, 1);
        let one = ordinary.first().copied().into_iter().collect();
        let report = report.and(self.crash(
            &mut cluster,
            setup,
            &one,
            ["crash_seen_here_s", "crash_seen_abroad_s"],
        ));
        let keys = ["bridges_seen_here_s", "bridges_seen_abroad_s"];
        let report = report.and(self.crash(&mut cluster, setup, &bridges, keys));
        let report = report.with("wrong_down_before_cut", cluster.tally.wrong_downs().count());
        let report = report.and(self.cut(&mut cluster, setup));
        let panel = Panel::new(
            "Share of pairs that see each other live",
            "s after a datacenter is partitioned",
            "share",
        )
        .with(
            format!("seed {}", setup.seed),
            cluster.sampler.live_shares(),
        );
        Ok(Outcome::new(cluster, report, vec![panel]))
    }

    /// Measures the cross-traffic when idle, and then with writes.
    fn crossing(&self, cluster: &mut Subject, setup: &Setup) -> Crossing {
        let measure = |cluster: &Subject, before: (Time, Traffic)| {
            let lasted = cluster.world.now().since(before.0).as_secs_f64();
            let bytes = cluster.world.crossing().since(before.1).bytes_out;
            (real(bytes), lasted.max(1e-9))
        };
        let mark = |cluster: &Subject| (cluster.world.now(), cluster.world.crossing());
        let before = mark(cluster);
        cluster.run(self.rests);
        let (bytes, lasted) = measure(cluster, before);
        let idle = bytes / lasted;
        let before = mark(cluster);
        let spread = Spread {
            to: Place::Attribute,
            warm_up: Duration::ZERO,
            writes: self.writes,
            limit: self.limit,
        };
        let travels: Vec<Travel> = (0..self.writes)
            .map(|number| spread.write(cluster, setup, number))
            .collect();
        // Wait until the last write is no longer being gossiped.
        cluster.run(setup.interval.saturating_mul(10));
        let (bytes, lasted) = measure(cluster, before);
        Crossing {
            idle,
            write: (bytes - idle * lasted) / real(u64::from(self.writes.max(1))),
            travels,
        }
    }

    /// Crashes some nodes of one datacenter, measures detection, and restarts them.
    fn crash(
        &self,
        cluster: &mut Subject,
        setup: &Setup,
        victims: &HostSet,
        keys: [&'static str; 2],
    ) -> Report {
        let began = cluster.world.now();
        for victim in victims.iter() {
            cluster.perform(Action::Crash(victim));
        }
        let all = u64::from(setup.nodes);
        let survivors = all.saturating_sub(count(victims.iter().count()));
        cluster.run_until_all(self.limit, |node| node.metrics().live <= survivors);
        let mut last: BTreeMap<bool, f64> = BTreeMap::new();
        for sighting in cluster.tally.sightings() {
            if sighting.at >= began
                && sighting.verdict == Verdict::Down
                && victims.contains(sighting.subject)
            {
                let site = |host: HostId| setup.site(host.number());
                let remote = site(sighting.observer) != site(sighting.subject);
                let after = sighting.at.since(began).as_secs_f64();
                let latest = last.entry(remote).or_default();
                *latest = latest.max(after);
            }
        }
        for victim in victims.iter() {
            cluster.perform(Action::Start(victim));
        }
        cluster.run_until_all_stay(
            self.limit,
            setup.interval.saturating_mul(STABLE_INTERVALS),
            |node| node.metrics().live == all,
        );
        let [here, remote] = keys;
        Report::default()
            .with(here, last.get(&false).copied())
            .with(remote, last.get(&true).copied())
    }

    /// Partitions the first datacenter from the others, and heals the partition.
    fn cut(&self, cluster: &mut Subject, setup: &Setup) -> Report {
        let all = u64::from(setup.nodes);
        let stays = setup.interval.saturating_mul(STABLE_INTERVALS);
        let hosts = (0..setup.nodes).map(HostId::new);
        let side: HostSet = hosts
            .filter(|host| setup.site(host.number()) == 0)
            .collect();
        cluster.tally.clear();
        let began = cluster.world.now();
        cluster.sampler.start(began, SAMPLE);
        let fault = Fault {
            scope: Scope::Across(side.clone()),
            effect: Effect::Cut,
        };
        cluster.perform(Action::Set(PARTITION, fault));
        let alone = alone(cluster, &side);
        let settled = cluster.run_until_all_stay(self.limit, stays, alone);
        let during = cluster.tally.wrong_downs().count();
        let apart = cluster.live_share();
        cluster.run((began + self.rests).since(cluster.world.now()));
        cluster.tally.clear();
        cluster.perform(Action::Mend(PARTITION));
        let healed =
            cluster.run_until_all_stay(self.limit, stays, |node| node.metrics().live == all);
        Report::default()
            .with("cut_settled_s", settled.map(|after| after.as_secs_f64()))
            .with("live_share_while_cut", apart)
            .with("wrong_down_while_cut", during)
            .with("heal_s", healed.map(|after| after.as_secs_f64()))
            .with("wrong_down_after_heal", cluster.tally.wrong_downs().count())
            .with("live_share_at_end", cluster.live_share())
    }
}

/// The bridges of a datacenter, as one of its nodes sees them, and its other hosts.
fn bridges(cluster: &Subject, site: u32) -> (HostSet, Vec<HostId>) {
    let world = &cluster.world;
    let here = || world.hosts().iter().filter(move |host| host.site() == site);
    let view = here().find_map(|host| host.node());
    let is_bridge = |host: HostId| {
        let id = world.host(host).node_id();
        view.and_then(|node| node.member(id))
            .is_some_and(|member| member.is_bridge())
    };
    let hosts = here().map(|host| host.id());
    let (bridges, others): (Vec<HostId>, Vec<HostId>) = hosts.partition(|host| is_bridge(*host));
    (bridges.into_iter().collect(), others)
}
