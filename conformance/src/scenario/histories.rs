//! Whether a crash is detected in time, whatever happened before it.

use core::time::Duration;

use super::Outcome;
use super::cluster::{Clock, Setup, Subject, Unplayable};
use super::history::History;
use super::report::{Figure, Panel, Report, steps_up};
use crate::invariant::Violation;
use crate::sim::{Action, HostId, PendingDetection, between, nanos, pick};
use crate::stats::Sample;

/// A cluster goes through a random history of crashes, restarts and partitions. After a quiet
/// period, one more node crashes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Histories {
    /// How long the cluster runs before the scenario starts.
    pub warm_up: Duration,
    /// The maximum time to wait for all nodes to report the last crash.
    pub limit: Duration,
}

/// Range of the quiet period. It exceeds two minutes because a mass failure can affect detection
/// for that long.
const QUIET: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(130));

/// The number of intervals after its start during which a node need not report a crash.
const STARTUP_INTERVALS: u32 = 5;

/// The number of intervals within which a crash must be reported. It is scaled up for a member that
/// has flapped.
const DETECTION_INTERVALS: u32 = 6;

impl Histories {
    /// Runs the scenario.
    ///
    /// # Errors
    /// [`Unplayable`] if the setup is invalid or the cluster does not form.
    pub(crate) fn play(&self, setup: &Setup, clock: &Clock) -> Result<Outcome, Unplayable> {
        let mut cluster = setup.cluster(clock)?;
        cluster.form(setup, self.warm_up)?;
        let history = History::draw(&mut cluster.rng, setup.nodes);
        let began = cluster.world.now();
        for (after, action) in &history.script {
            cluster.world.schedule(began + *after, action.clone());
        }
        let (min, max) = QUIET;
        let quiet = Duration::from_nanos(between(&mut cluster.rng, nanos(min), nanos(max)));
        cluster.run(history.lasts + quiet);

        let settled = setup.interval.saturating_mul(STARTUP_INTERVALS);
        let (victim, mut pending) = draw_victim(&mut cluster, &history.living, settled);
        let watchers = pending.by().len();
        let flaps = pending.flaps(&cluster.world);
        let max_intervals =
            DETECTION_INTERVALS.saturating_mul(pending.timeout_factor(&cluster.world));
        let died = cluster.world.now();
        cluster.perform(Action::Crash(victim));
        let mut detections = Vec::new();
        while !pending.by().is_empty()
            && let Some(step) = cluster.step(died + self.limit)
        {
            if pending.observe(&cluster.world, step) {
                detections.push((step.host, step.at.since(died)));
            }
        }
        let never = pending.by().len();
        let last = detections.last().copied().filter(|_| never == 0);
        let allowed = setup.interval.saturating_mul(max_intervals);
        let waited = cluster.world.now().since(died);
        let silent = pending.by().first().map(|host| (*host, waited));
        if let Some((host, ago)) = silent.or(last).filter(|(_, ago)| *ago > allowed) {
            let about = pending.about();
            let violation = Violation::DeathUntold { about, ago };
            cluster.world.report(host, violation);
        }
        let times: Vec<f64> = detections
            .iter()
            .map(|(_, time)| time.as_secs_f64())
            .collect();
        let wrong = cluster.tally.wrong_downs();
        let after_heal = wrong.map(|wrong| history.since_heal(wrong.at.since(began)));
        let after_heal = after_heal.max().map(|time| time.as_secs_f64());
        let report = Report::default()
            .with("acts", history.acts.len())
            .with("history", history.to_string())
            .with("quiet_s", quiet.as_secs_f64())
            .with("living", history.living.len())
            .with("victim", victim.to_string())
            .with("watchers", watchers)
            .with("flaps", u64::from(flaps))
            .with("told_first_s", times.first().copied())
            .with("told_last_s", last.map(|(_, time)| time.as_secs_f64()))
            .with("never", never)
            .with("wrong_down", cluster.tally.wrong_downs().count())
            .with("wrong_after_mend_s", after_heal);
        let panel = Panel::new("Share of nodes that have detected the crash", "s", "share")
            .with(format!("seed {}", setup.seed), steps_up(times, watchers));
        Ok(Outcome::new(cluster, report, vec![panel]))
    }
}

/// Picks a running node at random, from those that at least one peer sees as up.
fn draw_victim(
    cluster: &mut Subject,
    living: &[HostId],
    settled: Duration,
) -> (HostId, PendingDetection) {
    let mut living = living.to_vec();
    loop {
        let drawn = pick(&mut cluster.rng, living.len());
        let victim = living.swap_remove(drawn);
        let pending = PendingDetection::of(&cluster.world, victim, settled);
        if !pending.by().is_empty() || living.is_empty() {
            return (victim, pending);
        }
    }
}

/// Summarises several runs.
pub(super) fn summary(reports: &[Report]) -> Report {
    let real = |report: &Report, key| match report.figure(key) {
        Some(Figure::Real(real)) => Some(*real),
        _ => None,
    };
    let count = |report: &Report, key| match report.figure(key) {
        Some(Figure::Count(count)) => *count,
        _ => 0,
    };
    let last = |report: &Report| real(report, "told_last_s");
    let sample: Sample = reports.iter().filter_map(last).collect();
    let detections = reports.iter().filter(|report| last(report).is_some());
    let slowest = detections.max_by(|one, other| {
        let [one, other] = [one, other].map(|report| last(report).unwrap_or(0.0));
        one.total_cmp(&other)
    });
    let never = reports.iter().filter(|report| count(report, "never") > 0);
    let seeds: Vec<String> = never
        .clone()
        .map(|report| count(report, "seed").to_string())
        .collect();
    let calm = reports.iter().filter(|report| count(report, "flaps") < 2);
    let calm: Sample = calm.filter_map(last).collect();
    Report::default()
        .with("summary", "histories".to_owned())
        .with(
            "nodes",
            reports.first().map(|report| count(report, "nodes")),
        )
        .with("runs", reports.len())
        .with("median_s", sample.percentile(50))
        .with("p99_s", sample.percentile(99))
        .with("greatest_s", sample.max())
        .with("greatest_seed", slowest.map(|report| count(report, "seed")))
        .with("greatest_with_one_flap_s", calm.max())
        .with("runs_untold", never.count())
        .with("seeds_untold", seeds.join(" "))
}
