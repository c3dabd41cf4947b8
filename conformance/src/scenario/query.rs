//! The latency and traffic of a query to all members.

use core::time::Duration;

use gossip_core::{Command, Event, Key, QueryId, Targets, Value};

use super::Outcome;
use super::cluster::{Clock, Setup, Subject, Unplayable};
use super::report::{Panel, Report, steps_up};
use crate::num::{count, position, real};
use crate::sim::{Action, Answers, HostId, between, nanos};
use crate::stats::Sample;

/// Nodes of an idle cluster take turns to query all others. Applications answer immediately.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Query {
    /// How long the cluster runs to reach steady state.
    pub warm_up: Duration,
    /// The number of queries.
    pub queries: u32,
    /// The size of each answer, in bytes.
    pub answer: usize,
    /// The query timeout.
    pub timeout: Duration,
}

/// The measurements of one query.
struct Asked {
    /// When each answer was emitted, in seconds after the query.
    answers: Vec<f64>,
    /// When the query completed, in seconds.
    done: Option<f64>,
    /// The bytes that the querying node received during the query. `sent` is what it sent.
    received: f64,
    sent: f64,
}

impl Query {
    /// Runs the scenario.
    ///
    /// # Errors
    /// [`Unplayable`] if the setup is invalid or the cluster does not form.
    pub(crate) fn play(&self, setup: &Setup, clock: &Clock) -> Result<Outcome, Unplayable> {
        let mut cluster = setup.cluster(clock)?;
        cluster.form(setup, self.warm_up)?;
        let payload = Value::new(vec![b'.'; self.answer]).unwrap_or_default();
        let after = Duration::ZERO;
        cluster.world.set_answers(Some(Answers { after, payload }));
        let asked: Vec<Asked> = (0..self.queries)
            .map(|number| self.ask(&mut cluster, setup, number))
            .collect();

        let others = position(setup.nodes.saturating_sub(1));
        let expected = others.saturating_mul(asked.len());
        let all = real(u64::from(setup.nodes.saturating_sub(1)) * u64::from(self.queries)).max(1.0);
        let times: Vec<f64> = asked
            .iter()
            .flat_map(|asked| &asked.answers)
            .copied()
            .collect();
        let answers: Sample = times.iter().copied().collect();
        let within = |seconds| real(count(times.iter().filter(|t| **t <= seconds).count())) / all;
        let done: Sample = asked.iter().filter_map(|asked| asked.done).collect();
        let each = |bytes: fn(&Asked) -> f64| {
            asked.iter().map(bytes).sum::<f64>() / real(count(times.len())).max(1.0)
        };
        let report = Report::default()
            .with("answered", real(count(times.len())) / all)
            .with("p50_s", answers.percentile(50))
            .with("p99_s", answers.percentile(99))
            .with("max_s", answers.max())
            .with("within_60ms", within(0.06))
            .with("within_1s", within(1.0))
            .with("done_mean_s", done.mean())
            .with("done_max_s", done.max())
            .with("received_per_answer", each(|asked| asked.received))
            .with("sent_per_answer", each(|asked| asked.sent))
            .with("queries", u64::from(self.queries))
            .with("wrong_down", cluster.tally.wrong_downs().count());
        let panel = Panel::new(
            "Share of nodes that have answered",
            "s after the query",
            "share",
        )
        .with(format!("seed {}", setup.seed), steps_up(times, expected));
        Ok(Outcome::new(cluster, report, vec![panel]))
    }

    /// Sends a query from a random node, and waits for it to complete.
    fn ask(&self, cluster: &mut Subject, setup: &Setup, number: u32) -> Asked {
        let wait = between(&mut cluster.rng, 0, nanos(setup.interval));
        cluster.run(Duration::from_nanos(wait));
        let asker = cluster.draw(1).first().copied().unwrap_or(HostId::new(0));
        let before = cluster.world.host(asker).traffic();
        let began = cluster.world.now();
        let command = Command::Query {
            id: QueryId(number.into()),
            targets: Targets::All,
            name: Key::new("ping").expect("a valid key"),
            payload: Value::default(),
            timeout: self.timeout,
        };
        cluster.perform(Action::Command(asker, command));
        let mut answers = Vec::new();
        let mut done = None;
        while done.is_none()
            && let Some(step) = cluster.step(began + self.timeout + setup.interval)
        {
            let since = step.at.since(began).as_secs_f64();
            for event in cluster.world.events() {
                match event {
                    Event::Answer { .. } => answers.push(since),
                    Event::QueryDone { .. } => done = Some(since),
                    _ => {}
                }
            }
        }
        let traffic = cluster.world.host(asker).traffic().since(before);
        Asked {
            answers,
            done,
            received: real(traffic.bytes_in),
            sent: real(traffic.bytes_out),
        }
    }
}
