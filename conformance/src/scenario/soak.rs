//! Whether changing network conditions ever cause a healthy member to be marked down.

use core::time::Duration;

use super::Outcome;
use super::cluster::{Clock, Setup, Subject, Unplayable};
use super::report::{Panel, Report, steps_up};
use crate::num::real;
use crate::sim::network::{Delay, Effect, Fault, FaultId, Scope};
use crate::sim::{
    Action, HostId, HostSet, Seeds, Stream, Time, between, chance, nanos, pick, unit,
};

/// A cluster goes through periods of random loss, delay and pauses.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Soak {
    /// How long the cluster runs before the scenario starts.
    pub warm_up: Duration,
    /// The duration of the run.
    pub lasts: Duration,
    /// The maximum loss rate.
    pub loss: f64,
    /// The maximum additional delay of a datagram.
    pub delay: Duration,
    /// The maximum length of a process pause.
    pub pause: Duration,
}

/// The minimum cluster size.
const MIN_NODES: u32 = 5;

/// The minimum and maximum duration of a period with fixed network conditions.
const PERIOD: (Duration, Duration) = (Duration::from_secs(10), Duration::from_mins(2));

/// The upper bound on the probability that a node pauses during one period.
const PAUSED: f64 = 0.5;

const LOST: FaultId = FaultId::new(2);
const LATE: FaultId = FaultId::new(3);

impl Soak {
    /// Runs the scenario.
    ///
    /// # Errors
    /// [`Unplayable`] if the setup is invalid or the cluster does not form.
    pub(crate) fn play(&self, setup: &Setup, clock: &Clock) -> Result<Outcome, Unplayable> {
        let mut rng = Seeds::new(setup.seed).rng(Stream::Plan);
        let max = u64::from(setup.nodes.max(MIN_NODES));
        let drawn = between(&mut rng, u64::from(MIN_NODES), max);
        let setup = Setup {
            nodes: u32::try_from(drawn).unwrap_or(MIN_NODES),
            loss: 0.0,
            ..setup.clone()
        };
        let mut cluster = setup.cluster(clock)?;
        cluster.form(&setup, self.warm_up)?;
        let began = cluster.world.now();
        let end = began + self.lasts;
        let mut periods = 0_u64;
        while cluster.world.now() < end {
            periods = periods.saturating_add(1);
            self.run_period(&mut cluster, end);
        }
        let wrong: Vec<_> = cluster.tally.wrong_downs().collect();
        let node_hours = real(drawn) * self.lasts.as_secs_f64() / 3600.0;
        let first = wrong.first().map(|s| {
            let at = s.at.since(began).as_secs_f64();
            format!("{at:.1} s: {} marks {} down", s.observer, s.subject)
        });
        let subjects: HostSet = wrong.iter().map(|s| s.subject).collect();
        let times: Vec<f64> = wrong
            .iter()
            .map(|s| s.at.since(began).as_secs_f64())
            .collect();
        let report = Report::default()
            .with("drawn_nodes", drawn)
            .with("spells", periods)
            .with("node_hours", node_hours)
            .with("wrong_down", wrong.len())
            .with("wrong_down_about", subjects.iter().count())
            .with("first_wrong", first.unwrap_or_default());
        let total = times.len();
        let panel = Panel::new("False positives", "s", "share of all")
            .with(format!("seed {}", setup.seed), steps_up(times, total));
        Ok(Outcome::new(cluster, report, vec![panel]))
    }

    /// Runs one period with random loss, delay and process pauses.
    fn run_period(&self, cluster: &mut Subject, end: Time) {
        let now = cluster.world.now();
        let (min, max) = PERIOD;
        let lasts = Duration::from_nanos(between(&mut cluster.rng, nanos(min), nanos(max)));
        let until = end.min(now + lasts);
        let scope = draw_scope(cluster);
        let effect = Effect::Loss(self.loss * unit(&mut cluster.rng));
        cluster.perform(Action::Set(LOST, Fault { scope, effect }));
        let scope = draw_scope(cluster);
        let longest = self.delay.mul_f64(unit(&mut cluster.rng));
        let effect = Effect::Delay(Delay::uniform(Duration::ZERO, longest));
        cluster.perform(Action::Set(LATE, Fault { scope, effect }));
        let often = PAUSED * unit(&mut cluster.rng);
        let hosts: Vec<HostId> = cluster.world.hosts().iter().map(|host| host.id()).collect();
        for host in hosts {
            let pause = self.pause.mul_f64(unit(&mut cluster.rng));
            let latest = nanos(until.since(now).saturating_sub(pause));
            let at = now + Duration::from_nanos(between(&mut cluster.rng, 0, latest.max(1)));
            if chance(&mut cluster.rng, often) {
                cluster.world.schedule(at, Action::Pause(host));
                cluster.world.schedule(at + pause, Action::Resume(host));
            }
        }
        cluster.run(until.since(now));
    }
}

/// Draws the scope of a fault: all links half of the time, otherwise the links to, from, or to and
/// from some nodes.
fn draw_scope(cluster: &mut Subject) -> Scope {
    let all = cluster.world.hosts().len();
    let some = u32::try_from(pick(&mut cluster.rng, all)).unwrap_or(0);
    let kind = pick(&mut cluster.rng, 6);
    let some = cluster.draw_set(some.max(1));
    match kind {
        0 => Scope::Around(some),
        1 => Scope::To(some),
        2 => Scope::From(some),
        _ => Scope::Everywhere,
    }
}
