//! Recovery from continuous membership churn.

use core::time::Duration;

use gossip_core::{Command, Node, Standing};

use super::Outcome;
use super::cluster::{Clock, STABLE_INTERVALS, Setup, Subject, Unplayable};
use super::report::{Panel, Report};
use crate::num::{amount, real};
use crate::sim::network::exponential;
use crate::sim::{Action, HostId, between, chance, pick};

/// Nodes repeatedly crash or leave, and restart.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Churn {
    /// How long the cluster runs before the scenario starts.
    pub warm_up: Duration,
    /// The mean time between departures.
    pub every: Duration,
    /// The maximum downtime of a node.
    pub away: Duration,
    /// How long the churn lasts.
    pub lasts: Duration,
    /// The maximum time to wait for recovery.
    pub limit: Duration,
}

/// How often the curve is sampled.
const SAMPLE: Duration = Duration::from_millis(200);

/// The time that a leaving node has to announce its departure before its process exits.
pub(super) const LEAVE_GRACE: Duration = Duration::from_secs(3);

impl Churn {
    /// Runs the scenario.
    ///
    /// # Errors
    /// [`Unplayable`] if the setup is invalid or the cluster does not form.
    pub fn play(&self, setup: &Setup, clock: &Clock) -> Result<Outcome, Unplayable> {
        let all = u64::from(setup.nodes);
        let mut cluster = setup.cluster(clock)?;
        cluster.form(setup, self.warm_up)?;
        let began = cluster.world.now();
        let before = cluster.traffic();
        let (mut crashes, mut leaves) = (0_u64, 0_u64);
        cluster.sampler.start(began, SAMPLE);
        while cluster.world.now() < began + self.lasts {
            let wait = exponential(&mut cluster.rng, self.every);
            let left = (began + self.lasts).since(cluster.world.now());
            cluster.run(wait.min(left));
            let Some(victim) = draw_running(&mut cluster) else {
                continue;
            };
            let now = cluster.world.now();
            let away = between(&mut cluster.rng, 0, crate::sim::nanos(self.away));
            let away = Duration::from_nanos(away);
            if chance(&mut cluster.rng, 0.5) {
                crashes = crashes.saturating_add(1);
                cluster.perform(Action::Crash(victim));
                cluster.world.schedule(now + away, Action::Start(victim));
            } else {
                leaves = leaves.saturating_add(1);
                cluster
                    .world
                    .perform(Action::Command(victim, Command::Leave));
                cluster
                    .world
                    .schedule(now + LEAVE_GRACE, Action::Crash(victim));
                cluster
                    .world
                    .schedule(now + LEAVE_GRACE + away, Action::Start(victim));
            }
        }
        let traffic = cluster.traffic().since(before);
        let during = cluster.tally.wrong_downs().count();
        // Wait until every node has restarted.
        cluster.run(LEAVE_GRACE + self.away);
        let recovered = |node: &Node| node.metrics().live == all;
        let stays = setup.interval.saturating_mul(STABLE_INTERVALS);
        let recovered = cluster.run_until_all_stay(self.limit, stays, recovered);
        let node_seconds = (real(all) * self.lasts.as_secs_f64()).max(1e-9);
        let report = Report::default()
            .with("crashes", crashes)
            .with("leaves", leaves)
            .with("wrong_down", cluster.tally.wrong_downs().count())
            .with(
                "wrong_down_per_node_hour",
                amount(during) / (node_seconds / 3600.0),
            )
            .with(
                "bytes_per_node_per_s",
                real(traffic.bytes_out) / node_seconds,
            )
            .with("max_datagram", traffic.longest)
            .with(
                "all_up_after_s",
                recovered.map(|recovered| recovered.as_secs_f64()),
            )
            .with("differences", cluster.world.check_quiescence().len());
        let panel = Panel::new(
            "Live members seen by running nodes",
            "s",
            "share of running nodes",
        )
        .with(
            format!("seed {}", setup.seed),
            cluster.sampler.live_shares(),
        );
        Ok(Outcome::new(cluster, report, vec![panel]))
    }
}

/// Picks a running node that is not leaving. The first seed is never picked, so nodes can always
/// rejoin.
fn draw_running(cluster: &mut Subject) -> Option<HostId> {
    let stays = |node: &Node| matches!(node.standing(), Standing::Up | Standing::Joining);
    let hosts = cluster.world.hosts().iter().skip(1);
    let running: Vec<HostId> = hosts
        .filter(|host| host.runs() && host.node().is_some_and(stays))
        .map(|host| host.id())
        .collect();
    let drawn = pick(&mut cluster.rng, running.len());
    running.get(drawn).copied()
}
