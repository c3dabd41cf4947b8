//! The latency of crash detection.

use core::time::Duration;
use std::collections::BTreeMap;

use super::Outcome;
use super::cluster::{Clock, Setup, Subject, Unplayable};
use super::report::{Panel, Report, steps_up};
use super::tally::Verdict;
use crate::num::{amount, real};
use crate::sim::{Action, HostId, HostSet, Time};
use crate::stats::Sample;

/// Several nodes of an idle cluster crash at the same time.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Crash {
    /// How long the cluster runs before the crash. Detection improves with more heartbeat samples.
    pub warm_up: Duration,
    /// The number of nodes that crash.
    pub victims: u32,
    /// The maximum time to wait for the crashed nodes to be marked down.
    pub limit: Duration,
}

/// How often phi is sampled for the plot.
const SAMPLE: Duration = Duration::from_millis(100);

impl Crash {
    /// Runs the scenario.
    ///
    /// # Errors
    /// [`Unplayable`] if the setup is invalid or the cluster does not form.
    pub(crate) fn play(&self, setup: &Setup, clock: &Clock) -> Result<Outcome, Unplayable> {
        let mut cluster = setup.cluster(clock)?;
        cluster.form(setup, self.warm_up)?;
        let victims = cluster.draw(self.victims.min(setup.nodes.saturating_sub(1)));
        let began = cluster.world.now();
        for &victim in &victims {
            cluster.perform(Action::Crash(victim));
        }
        let survivors = u64::from(setup.nodes).saturating_sub(crate::num::count(victims.len()));
        let watched = victims
            .first()
            .map(|&host| cluster.world.host(host).node_id());
        cluster.sampler.start(began, SAMPLE);
        cluster.sampler.watch(watched);
        // Run until no node counts more live members than there are survivors.
        cluster.run_until_all(self.limit, |node| node.metrics().live <= survivors);
        let dead: HostSet = victims.iter().copied().collect();
        let times = detections(&cluster, &dead, began);
        let pairs = real(survivors) * amount(victims.len());
        let all = amount(times.len()) >= pairs;
        let sample: Sample = times.iter().copied().collect();
        let report = Report::default()
            .with("killed", victims.len())
            .with("detect_first_s", sample.min())
            .with("detect_p50_s", sample.percentile(50))
            .with("detect_p99_s", sample.percentile(99))
            .with("detect_last_s", sample.max().filter(|_| all))
            .with("detected_share", amount(times.len()) / pairs.max(1.0))
            .with("wrong_down", cluster.tally.wrong_downs().count());
        let name = format!("seed {}", setup.seed);
        let expected = usize::try_from(survivors).unwrap_or(usize::MAX);
        let expected = expected.saturating_mul(victims.len());
        let panels = vec![
            Panel::new("Share of crashes detected", "s after the crash", "share")
                .with(&name, steps_up(times, expected)),
            Panel::new(
                "Phi of one crashed node at its observers",
                "s after the crash",
                "phi",
            )
            .with(format!("{name}, lowest"), cluster.sampler.lowest_phi())
            .with(format!("{name}, highest"), cluster.sampler.highest_phi()),
        ];
        Ok(Outcome::new(cluster, report, panels))
    }
}

/// When each survivor first marked each crashed node down, in seconds after the crash.
pub(super) fn detections(cluster: &Subject, dead: &HostSet, began: Time) -> Vec<f64> {
    let mut first: BTreeMap<(HostId, HostId), Time> = BTreeMap::new();
    for sighting in cluster.tally.sightings() {
        if sighting.verdict == Verdict::Down && dead.contains(sighting.subject) {
            let pair = (sighting.observer, sighting.subject);
            first.entry(pair).or_insert(sighting.at);
        }
    }
    let after = |at: Time| at.since(began).as_secs_f64();
    first.into_values().map(after).collect()
}
