//! The `swarm` subcommand: runs a range of seeds and reports the failures.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;

use conformance::invariant::{SweepTimings, Timings};
use conformance::scenario::Report;
use conformance::sim::Time;
use conformance::stats::Sample;
use conformance::swarm::{
    Exploration, Failure, Line, NetworkFeature, Procedure, ProcedureOutcome, Recording, Trial,
};

use super::args::Swarm;
use super::failures::Failures;
use super::procedures::{self, Coverage};
use super::runs::{self, progress};
use super::saved;
use super::sweep::Sweep;

/// How much of a trace is printed: before the first violation, and after it.
const LINES_BEFORE: usize = 40;
const LINES_AFTER: usize = 10;

/// What one seed has produced. The flags may leave out either part.
struct Run {
    seed: u64,
    trial: Option<(Trial, Exploration)>,
    trial_timings: Timings,
    procedure: Option<(Procedure, ProcedureOutcome)>,
}

/// Runs all seeds and prints their results in order. Returns whether all passed.
pub(crate) fn explore(swarm: &Swarm) -> bool {
    if let Some(path) = &swarm.replay {
        return replay(swarm, path).unwrap_or_else(|error| {
            eprintln!("cannot replay {}: {error}", path.display());
            false
        });
    }
    let sweep = Sweep::new(swarm);
    let bar = progress(swarm.sweep.map_or(swarm.seeds, |time| time.as_secs()));
    let mut summary = Summary::default();
    let flags = swarm.clone();
    sweep.run(
        move |seed| run_seed(&flags, seed),
        |run| {
            bar.suspend(|| summary.add(swarm, &run));
            bar.set_position(
                swarm
                    .sweep
                    .map_or(summary.seeds, |_| bar.elapsed().as_secs()),
            );
        },
    );
    bar.finish_and_clear();
    summary.finish(swarm, sweep.first)
}

/// Runs a saved trial or procedure. Returns whether it passed.
fn replay(swarm: &Swarm, path: &Path) -> Result<bool, String> {
    let run = if swarm.procedures {
        let procedure: Procedure = saved::load(path)?;
        run(swarm, procedure.seed(), None, Some(procedure))
    } else {
        let trial: Trial = saved::load(path)?;
        run(swarm, trial.seed, Some(trial), None)
    };
    let mut summary = Summary::default();
    summary.add(swarm, &run);
    Ok(summary.finish(swarm, run.seed))
}

fn run_seed(swarm: &Swarm, seed: u64) -> Run {
    let has_trial = !swarm.procedures && !swarm.fleet && !swarm.steady;
    let trial = has_trial.then(|| Trial::draw(seed));
    #[cfg(feature = "encryption")]
    let trial = match swarm.encrypt {
        true => trial.map(Trial::encrypted),
        false => trial,
    };
    run(swarm, seed, trial, Some(procedures::draw(swarm, seed)))
}

fn run(swarm: &Swarm, seed: u64, trial: Option<Trial>, procedure: Option<Procedure>) -> Run {
    let recording = match swarm.trace {
        true => Recording::On,
        false => Recording::Off,
    };
    let mut trial_timings = Timings::default();
    let trial = trial.map(|trial| {
        let (outcome, timings) = trial.run_timed(recording);
        trial_timings = timings;
        (trial, outcome)
    });
    let procedure = procedure.map(|procedure| {
        let outcome = procedure.run(recording);
        (procedure, outcome)
    });
    Run {
        seed,
        trial,
        trial_timings,
        procedure,
    }
}

/// The totals of a sweep.
#[derive(Default)]
struct Summary {
    seeds: u64,
    failures: Failures,
    timings: SweepTimings,
    networks: BTreeMap<NetworkFeature, u64>,
    procedures: Coverage,
    recovery_times: Vec<f64>,
    steps: u64,
    virtual_s: f64,
}

impl Summary {
    /// Counts a seed and prints its results.
    fn add(&mut self, swarm: &Swarm, run: &Run) {
        self.seeds = self.seeds.saturating_add(1);
        if swarm.json {
            print_json(swarm, run);
        }
        if let Some((trial, outcome)) = &run.trial {
            self.add_cost(outcome.steps, outcome.ended);
            self.timings.add(run.seed, &run.trial_timings);
            (self.recovery_times).extend(outcome.rest.map(|time| time.as_secs_f64()));
            for feature in trial.network_features() {
                *self.networks.entry(feature).or_default() += 1;
            }
            if swarm.trace {
                print_trace(trial, &outcome.lines);
            }
            if let Some(failure) = &outcome.failure {
                self.failures.add_trial(run.seed, failure);
                print_failure(swarm, trial, failure);
            }
        }
        if let Some((procedure, outcome)) = &run.procedure {
            self.add_cost(outcome.steps, outcome.ended);
            self.timings.add(run.seed, &outcome.timings);
            self.procedures.add(procedure, outcome);
            if swarm.trace {
                print_trace(procedure, &outcome.lines);
            }
            for finding in &outcome.findings {
                self.failures.add_procedure(run.seed, &finding.failure);
            }
            if !outcome.findings.is_empty() {
                procedures::print_failure(swarm, procedure, outcome);
            }
        }
    }

    fn add_cost(&mut self, steps: u64, ended: Time) {
        self.steps = self.steps.saturating_add(steps);
        self.virtual_s += ended.as_secs_f64();
    }

    fn finish(self, swarm: &Swarm, first: u64) -> bool {
        let failed = self.failures.seeds();
        if !swarm.json {
            let times: Sample = self.recovery_times.iter().copied().collect();
            let show =
                |figure: Option<f64>| figure.map_or_else(|| "-".to_owned(), |f| format!("{f:.1}"));
            println!(
                "{} seeds from {}: {} failed; {:.0} virtual seconds, {} inputs; recovery time \
                 {} s (mean), {} s (p99), {} s (max)",
                self.seeds,
                first,
                failed.len(),
                self.virtual_s,
                self.steps,
                show(times.mean()),
                show(times.percentile(99)),
                show(times.max())
            );
            if !self.networks.is_empty() {
                let counts = self.networks.iter();
                let counts: Vec<String> = counts.map(|(what, n)| format!("{what} {n}")).collect();
                println!("seeds by network: {}", counts.join(", "));
            }
            self.procedures.print();
            print!("{}", self.timings);
            if !failed.is_empty() {
                self.failures.print();
            }
            if swarm.sweep.is_some() {
                let (kind, encrypt, seeds) = (swarm.kind_flag(), swarm.encrypt_flag(), self.seeds);
                println!("range: simulate swarm{kind}{encrypt} --seed {first} --seeds {seeds}");
            }
        }
        let missed = self.timings.check();
        for percentile in &missed {
            eprintln!("the sweep fails: {percentile}");
        }
        failed.is_empty() && missed.is_empty()
    }
}

fn print_trace(setup: &impl Display, lines: &[Line]) {
    println!("{setup}");
    for line in lines {
        println!("{:>12} {}", line.at, line.text);
    }
}

fn print_json(swarm: &Swarm, run: &Run) {
    let report = match (&run.trial, &run.procedure) {
        (Some((trial, outcome)), None) => json(swarm, trial, outcome),
        (Some((trial, outcome)), Some((procedure, result))) => json(swarm, trial, outcome)
            .with("procedure", procedure.kind().to_string())
            .with("procedure_violations", result.findings.len())
            .with("procedure_trace", result.trace.to_string()),
        (None, Some((procedure, outcome))) => procedures::json(swarm, procedure, outcome),
        (None, None) => return,
    };
    runs::print_json(&report, &format!("seed {}", run.seed));
}

fn json(swarm: &Swarm, trial: &Trial, outcome: &Exploration) -> Report {
    let violations = match &outcome.failure {
        None => 0,
        Some(Failure::Panic(_)) => 1,
        Some(Failure::Violations(found)) => found.len(),
    };
    Report::default()
        .with("scenario", "swarm".to_owned())
        .with("nodes", trial.hosts)
        .with("seed", trial.seed)
        .with("runs", swarm.seeds)
        .with("loss", 0.0)
        .with("interval_s", trial.config.interval.as_secs_f64())
        .with("episodes", trial.episodes.len())
        .with("virtual_s", outcome.ended.as_secs_f64())
        .with("rest_s", outcome.rest.map(|rest| rest.as_secs_f64()))
        .with("told_s", outcome.told.map(|time| time.as_secs_f64()))
        .with("steps", outcome.steps)
        .with("violations", violations)
        .with("trace", outcome.trace.to_string())
}

fn print_failure(swarm: &Swarm, trial: &Trial, failure: &Failure) {
    eprintln!("seed {} fails:", trial.seed);
    for line in failure.describe(trial).lines().take(20) {
        eprintln!("  {line}");
    }
    // Shrinking takes minutes, during which a sweep could not be stopped.
    if swarm.trace || swarm.shrink == 0 || swarm.sweep.is_some() {
        for line in trial.describe_network() {
            eprintln!("  {line}");
        }
        return;
    }
    let smallest = trial.shrink(failure, swarm.shrink);
    let again = smallest.run(Recording::On);
    eprintln!("{smallest}");
    let seen = again.failure.as_ref().and_then(Failure::first_seen);
    let before = again
        .lines
        .partition_point(|line| seen.is_none_or(|seen| line.at <= seen));
    let lines = again.lines.iter().skip(before.saturating_sub(LINES_BEFORE));
    for line in lines.take(before.min(LINES_BEFORE).saturating_add(LINES_AFTER)) {
        eprintln!("{:>12} {}", line.at, line.text);
    }
    if let Some(failure) = &again.failure {
        for line in failure.describe(trial).lines().take(20) {
            eprintln!("  {line}");
        }
    }
    saved::save(swarm, &format!("trial-{}", trial.seed), &smallest, "");
}
