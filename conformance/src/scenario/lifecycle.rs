//! Bootstrap, a crash and a rolling replacement on one cluster, since forming a large one is slow.

use core::time::Duration;
use std::time::Instant;

use gossip_core::{AtomicBatch, Command, Node, Standing};

use super::churn::LEAVE_GRACE;
use super::cluster::{Clock, SEEDS, Setup, Subject, Unplayable};
use super::crash::detections;
use super::report::{Panel, Report};
use super::{Gauges, Outcome, ThreadTime};
use crate::num::{count, position, real};
use crate::sim::{Action, Host, HostId, Metering};
use crate::stats::Sample;
use crate::testkit::{key, value};

/// A cluster forms, one node crashes, and then others are replaced by nodes with new names. Seeds
/// neither crash nor leave.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct Lifecycle {
    /// How long the formed cluster runs before the crash.
    pub warm_up: Duration,
    /// The maximum number of nodes that are replaced.
    pub replace: u32,
    /// The time between two replacements.
    pub every: Duration,
    /// The maximum time to wait for the cluster to agree after each phase.
    pub limit: Duration,
    /// The keys of member state that each node publishes before the crash. Unless this is 0, the
    /// scenario also measures idle CPU time.
    pub state_keys: u32,
}

/// How long the cluster runs before idle CPU time is measured, and how long the measurement takes.
const IDLE_TIME: Duration = Duration::from_secs(20);

/// How often the tables are compared and the curves sampled.
const SAMPLE: Duration = Duration::from_millis(100);

impl Lifecycle {
    /// Creates the scenario.
    #[must_use]
    pub const fn new(warm_up: Duration, replace: u32, every: Duration, limit: Duration) -> Self {
        Self {
            warm_up,
            replace,
            every,
            limit,
            state_keys: 0,
        }
    }

    /// Runs the scenario.
    ///
    /// # Errors
    /// [`Unplayable`] if the setup is invalid or the cluster does not form.
    pub fn play(
        &self,
        setup: &Setup,
        clock: &Clock,
        gauges: Gauges,
    ) -> Result<Outcome, Unplayable> {
        let (heap, wall, cpu) = (gauges.heap(), Instant::now(), ThreadTime::now());
        let nodes = real(u64::from(setup.nodes));
        let mut cluster = setup.cluster(clock)?;
        cluster.world.meter().set(Metering::On);
        cluster.sampler.start(cluster.world.now(), SAMPLE);
        let formed = cluster.discover(setup)?;
        let agreed = self.agree(&mut cluster, setup.nodes.into());
        let report = Report::default()
            .with("converged_s", formed.as_secs_f64())
            .with("agreed_s", agreed.map(|after| formed.as_secs_f64() + after))
            .with(
                "join_bytes_per_node",
                real(cluster.traffic().bytes_out) / nodes,
            )
            .with(
                "join_cpu_us_per_member",
                cpu.elapsed().as_secs_f64() * 1e6 / (nodes * nodes),
            );
        cluster.run(self.warm_up);
        let heap = gauges
            .heap_since(heap)
            .map(|heap| real(heap) / (nodes * nodes));

        let idle = self.idle(&mut cluster);
        self.publish_state(&mut cluster);
        let idle_with_state = self.idle(&mut cluster);

        let mut hosts = cluster.draw(setup.nodes);
        hosts.retain(|host| host.number() >= SEEDS);
        let crash = self.crash(&mut cluster, hosts.pop());
        let idle_with_down = self.idle(&mut cluster);
        hosts.truncate(position(self.replace));
        let replacement = self.roll(&mut cluster, &hosts)?;

        let core = cluster.world.meter().core().as_secs_f64();
        let report = report
            .and(crash)
            .and(replacement)
            .with("idle_us_per_s", idle)
            .with("state_idle_us_per_s", idle_with_state)
            .with("down_idle_us_per_s", idle_with_down)
            .with("wrong_down", cluster.tally.wrong_downs().count())
            .with("heap_bytes_per_member", heap)
            .with("heap_peak_bytes", gauges.heap_peak())
            .with("cpu_s", cpu.elapsed().as_secs_f64())
            .with("core_share", core / wall.elapsed().as_secs_f64().max(1e-9));
        let panel = Panel::new("Bytes sent per node and second", "s", "bytes")
            .with(format!("seed {}", setup.seed), cluster.sampler.byte_rates());
        Ok(Outcome::new(cluster, report, vec![panel]))
    }

    fn publish_state(&self, cluster: &mut Subject) {
        if self.state_keys == 0 {
            return;
        }
        let state = (0..self.state_keys).fold(AtomicBatch::new(), |batch, number| {
            batch.put(key(&format!("key{number}")), value([b'x'; 50]))
        });
        for host in (0..cluster.world.hosts().len()).map(HostId::at) {
            cluster.perform(Action::Command(host, Command::update_state(state.clone())));
            cluster.run(SAMPLE / 5);
        }
    }

    /// The microseconds per second that an idle node takes, if member state is measured.
    fn idle(&self, cluster: &mut Subject) -> Option<f64> {
        if self.state_keys == 0 {
            return None;
        }
        cluster.run(IDLE_TIME);
        let before = cluster.world.meter().core();
        cluster.run(IDLE_TIME);
        let core = cluster.world.meter().core().saturating_sub(before);
        Some(core.div_duration_f64(IDLE_TIME) * 1e6 / real(running(cluster)))
    }

    fn crash(&self, cluster: &mut Subject, victim: Option<HostId>) -> Report {
        let began = cluster.world.now();
        if let Some(victim) = victim {
            cluster.perform(Action::Crash(victim));
        }
        let survivors = running(cluster);
        self.agree(cluster, survivors);
        let times = detections(cluster, &victim.into_iter().collect(), began);
        let is_complete = count(times.len()) == survivors;
        let sample: Sample = times.into_iter().collect();
        Report::default()
            .with("detect_p50_s", sample.percentile(50))
            .with("detect_last_s", sample.max().filter(|_| is_complete))
    }

    /// Makes each host leave in turn, and starts its replacement at the same time.
    fn roll(&self, cluster: &mut Subject, hosts: &[HostId]) -> Result<Report, Unplayable> {
        let (began, before) = (cluster.world.now(), cluster.traffic());
        let (live, downs) = (running(cluster), cluster.tally.downs().count());
        for (turn, &old) in hosts.iter().enumerate() {
            if turn > 0 {
                cluster.run(self.every);
            }
            let world = &mut cluster.world;
            let config = world.host(old).config().clone();
            let new = world.add(HostId::at(world.hosts().len()).name().as_str(), config)?;
            world.schedule(world.now() + LEAVE_GRACE, Action::Crash(old));
            cluster.perform(Action::Command(old, Command::Leave));
            cluster.perform(Action::Start(new));
        }
        let agreed = self.agree(cluster, live);
        let bytes = real(cluster.traffic().since(before).bytes_out) / real(live);
        let seconds = cluster.world.now().since(began).as_secs_f64();
        Ok(Report::default()
            .with("replaced", hosts.len())
            .with("replace_agreed_s", agreed)
            .with("replace_bytes_per_node_per_s", bytes / seconds.max(1e-9))
            .with("replace_downs", cluster.tally.downs().skip(downs).count()))
    }

    /// Runs until `live` nodes are up, have the same table and count that many live members.
    /// Returns the elapsed seconds, or `None` on timeout.
    fn agree(&self, cluster: &mut Subject, live: u64) -> Option<f64> {
        let began = cluster.world.now();
        while !is_agreed(cluster, live) {
            if cluster.world.now() >= began + self.limit {
                return None;
            }
            cluster.run(SAMPLE);
        }
        Some(cluster.world.now().since(began).as_secs_f64())
    }
}

fn is_agreed(cluster: &Subject, live: u64) -> bool {
    let nodes = cluster.world.hosts().iter().filter_map(Host::node);
    let up = nodes.filter(|node| node.standing() == Standing::Up);
    let hash = up.clone().next().map(Node::table_hash);
    let agrees = |node: &&Node| Some(node.table_hash()) == hash && node.metrics().live == live;
    count(up.take_while(agrees).count()) == live
}

fn running(cluster: &Subject) -> u64 {
    count(
        cluster
            .world
            .hosts()
            .iter()
            .filter(|host| host.runs())
            .count(),
    )
}
