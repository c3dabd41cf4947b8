//! Measures nodes and agents over real sockets, beside Redis, Serf and the last release, and prints
//! a Markdown table per peer. Needs Linux. `BENCHMARKING.md` describes the method.
//!
//! ```sh
//! cargo run -p gossip-bench --bin bench -- --help
//! ```
//!
//! This program only starts processes and collects figures, so it needs no optimisation. It makes
//! release builds of everything that it measures. To add a row, see `rows.rs`.

mod agents;
mod api;
mod api_cpu;
mod cluster;
mod programs;
mod redis;
mod replication;
mod rows;
mod table;
mod trial;
mod variant;
// A dependency on the simulator's package would make every benchmark compile all of it.
#[allow(dead_code, unreachable_pub, reason = "shared with the simulator")]
#[path = "../../../src/pipe.rs"]
mod pipe;

use std::path::PathBuf;
use std::process::ExitCode;
use std::thread;
use std::time::Instant;

use clap::{Parser, value_parser};
use gossip_bench::{Outcome, process};

use crate::programs::{Programs, Scope};
use crate::rows::{LINES, Line, Row, Series};
use crate::trial::{Bench, Figures, Side};
use crate::variant::Variant;

/// Benchmark gossip beside Redis, Serf and the last release
#[derive(Parser)]
struct Options {
    /// The rows to measure [default: all]
    rows: Vec<Row>,
    /// The number of runs of each side
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u8).range(1..))]
    runs: u8,
    /// Measure only these sides, separated by commas [default: all]
    #[arg(long, value_delimiter = ',')]
    sides: Vec<Side>,
    /// Measure only these variants of `cpu` and `catch-up`, separated by commas [default: all]
    #[arg(long, value_delimiter = ',')]
    variants: Vec<Variant>,
    /// The commit to compare with [default: the last one in .ci/releases]
    #[arg(long, value_name = "COMMIT")]
    baseline: Option<String>,
    /// Writes per second in the `cpu` row
    #[arg(long, default_value_t = 30_000, value_parser = value_parser!(u32).range(1..=500_000))]
    rate: u32,
    /// The size of each cluster in the `agents` row
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u16).range(3..=200))]
    agents: u16,
    /// Take `gossip` and `bench_node` from this directory instead of building the working tree
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Take the baseline's programs from this directory instead of building a commit
    #[arg(long, value_name = "DIR", conflicts_with = "baseline")]
    baseline_programs: Option<PathBuf>,
}

fn main() -> ExitCode {
    pipe::clean_up_and_exit_when_broken(process::clean_up);
    let outcome = run(&Options::parse());
    process::clean_up();
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(options: &Options) -> Outcome<()> {
    if !cfg!(target_os = "linux") {
        return Err("the benchmark reads /proc, so it needs Linux".into());
    }
    let is_selected = |side| options.sides.is_empty() || options.sides.contains(&side);
    let lines: Vec<&Line> = LINES
        .iter()
        .filter(|line| options.rows.is_empty() || options.rows.contains(&line.row))
        .filter(|line| is_selected(line.side))
        .filter(|line| {
            !matches!(line.row, Row::Cpu | Row::CatchUp)
                || options.variants.is_empty()
                || options.variants.contains(&line.variant)
        })
        .collect();
    if lines.is_empty() {
        return Err("nothing to measure in these rows: add to --sides or --variants".into());
    }
    let mut plan = rows::plan(&lines, is_selected);
    let mut notes = Vec::new();
    for (sides, program) in [
        ([Side::Redis, Side::RedisTls].as_slice(), "redis-server"),
        (&[Side::Serf], "serf"),
    ] {
        if sides.iter().any(|side| uses(&plan, *side)) && !process::is_installed(program) {
            let note = format!("`{program}` is not installed, so its figures are missing.");
            eprintln!("warning: {note} Install the Debian package of that name.");
            notes.push(note);
            for series in &mut plan {
                series.sides.retain(|side| !sides.contains(side));
            }
        }
    }

    let scope = if lines
        .iter()
        .any(|line| matches!(line.row, Row::Agents | Row::Api | Row::ApiCpu))
    {
        Scope::NodeAndAgent
    } else {
        Scope::Node
    };
    let (baseline_name, baseline) = if uses(&plan, Side::Baseline) {
        let (name, programs) = match &options.baseline_programs {
            Some(directory) => (String::from("baseline"), Programs::prebuilt(directory)?),
            None => Programs::baseline(options.baseline.as_deref(), scope)?,
        };
        (name, Some(programs))
    } else {
        (String::from("baseline"), None)
    };
    let current = match &options.programs {
        Some(directory) => Programs::prebuilt(directory)?,
        None => Programs::current(scope)?,
    };
    #[cfg(unix)]
    process::clean_up_on_signal()?;
    let bench = Bench {
        current,
        baseline,
        rate: options.rate,
        agents: options.agents,
    };

    let began = Instant::now();
    let mut failures = 0;
    for series in &mut plan {
        let name = format!("{} {:?}", series.trial.name, series.variant);
        for run in 1..=options.runs {
            for (side, outcome) in run_sides(series, &bench) {
                let prefix = format!("{name} {side:?} {run}/{}", options.runs);
                match outcome {
                    Ok(figures) => {
                        eprintln!("[{:.0?}] {prefix}: {figures:.2?}", began.elapsed());
                        series.results.add(side, &figures);
                    }
                    Err(error) => {
                        eprintln!("error: {prefix}: {error}");
                        notes.push(format!("Failed: {prefix}: {error}"));
                        failures += 1;
                    }
                }
            }
            // No side always runs first, or always after the same other side.
            series.sides.reverse();
        }
    }

    print!("{}", table::render(&plan, &baseline_name));
    println!(
        "Medians and ranges. Runs per side: {}. Cores: {}.",
        options.runs,
        thread::available_parallelism()?
    );
    for note in notes {
        println!("\n{note}");
    }
    match failures {
        0 => Ok(()),
        _ => Err(format!("{failures} of the runs failed").into()),
    }
}

fn uses(plan: &[Series], side: Side) -> bool {
    plan.iter().any(|series| series.sides.contains(&side))
}

/// Runs a trial once for each side.
fn run_sides(series: &Series, bench: &Bench) -> Vec<(Side, Outcome<Figures>)> {
    let Series { trial, sides, .. } = series;
    let run = |side| (trial.run)(bench, side, series.variant, &series.results);
    if !trial.is_concurrent {
        return sides.iter().map(|&side| (side, run(side))).collect();
    }
    thread::scope(|scope| {
        let threads: Vec<_> = sides
            .iter()
            .map(|&side| (side, scope.spawn(move || run(side))))
            .collect();
        let outcomes = threads.into_iter().map(|(side, thread)| {
            let outcome = thread.join().unwrap_or_else(|_| Err("panicked".into()));
            (side, outcome)
        });
        outcomes.collect()
    })
}
