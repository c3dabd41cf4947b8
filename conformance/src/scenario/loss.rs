//! Whether packet loss causes members to be marked down.

use core::time::Duration;

use super::Outcome;
use super::cluster::{Clock, LOSS, STABLE_INTERVALS, Setup, Unplayable};
use super::report::{Panel, Report, steps_up};
use crate::num::{amount, real};
use crate::sim::network::{Effect, Fault, Scope};
use crate::sim::{Action, HostSet, Time};

/// An idle cluster goes through a period of packet loss.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Loss {
    /// How long the cluster runs before the scenario starts.
    pub warm_up: Duration,
    /// The fraction of datagrams lost.
    pub share: f64,
    /// The affected nodes.
    pub whose: Whose,
    /// How long the loss lasts.
    pub lasts: Duration,
    /// The maximum time to wait for all members to be up again.
    pub limit: Duration,
}

/// The nodes whose datagrams are lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whose {
    /// All nodes.
    Everybody,
    /// This number of nodes, in both directions.
    Sick(u32),
}

impl Loss {
    /// Runs the scenario.
    ///
    /// # Errors
    /// [`Unplayable`] if the setup is invalid or the cluster does not form.
    pub(crate) fn play(&self, setup: &Setup, clock: &Clock) -> Result<Outcome, Unplayable> {
        let healthy = Setup {
            loss: 0.0,
            ..setup.clone()
        };
        let mut cluster = healthy.cluster(clock)?;
        cluster.form(&healthy, self.warm_up)?;
        let (scope, degraded) = match self.whose {
            Whose::Everybody => (Scope::Everywhere, HostSet::default()),
            Whose::Sick(nodes) => {
                let degraded = cluster.draw_set(nodes);
                (Scope::Around(degraded.clone()), degraded)
            }
        };
        let began = cluster.world.now();
        let effect = Effect::Loss(self.share);
        cluster
            .world
            .perform(Action::Set(LOSS, Fault { scope, effect }));
        cluster.run(self.lasts);
        let worst = cluster.live_share();
        cluster.perform(Action::Mend(LOSS));
        let during = cluster.tally.wrong_downs().count();
        let all = u64::from(setup.nodes);
        let stays = setup.interval.saturating_mul(STABLE_INTERVALS);
        let up = cluster.run_until_all_stay(self.limit, stays, |node| node.metrics().live == all);

        let after = |at: Time| at.since(began).as_secs_f64();
        let about_others = |degraded: &HostSet| {
            let wrong = cluster.tally.wrong_downs();
            wrong.filter(|s| !degraded.contains(s.subject)).count()
        };
        // A stall makes members unreachable, so these two count every verdict.
        let (by_sick, among_healthy): (Vec<_>, Vec<_>) = (cluster.tally.downs())
            .filter(|it| !degraded.contains(it.subject))
            .map(|it| it.observer)
            .partition(|observer| degraded.contains(*observer));
        let node_hours = real(all) * self.lasts.as_secs_f64() / 3600.0;
        let times: Vec<f64> = cluster.tally.wrong_downs().map(|s| after(s.at)).collect();
        let report = Report::default()
            .with("wrong_down", times.len())
            .with(
                "wrong_down_per_node_hour",
                amount(during) / node_hours.max(1e-9),
            )
            .with("wrong_down_about_others", about_others(&degraded))
            .with("down_among_healthy", among_healthy.len())
            .with("down_by_sick", by_sick.len())
            .with("live_share_at_end", worst)
            .with("all_up_after_s", up.map(|up| up.as_secs_f64()));
        let total = times.len();
        let panel = Panel::new("False positives", "s after the loss began", "share of all")
            .with(format!("seed {}", setup.seed), steps_up(times, total));
        Ok(Outcome::new(cluster, report, vec![panel]))
    }
}
