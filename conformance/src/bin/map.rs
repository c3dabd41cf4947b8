//! Random schedules over the shared map: see `conformance::map`.
//!
//! ```sh
//! cargo run --release -p gossip-conformance --bin map -- --schedules 1000000
//! cargo run --release -p gossip-conformance --bin map -- --schedules 50000 --without contexts
//! cargo run --release -p gossip-conformance --bin map -- --schedules 5000 --workload nodes
//! ```

use std::fs;
use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;
use conformance::map::{Budget, Missing, Schedule, Score, Workload, explore};
use serde_json::json;

/// Run random schedules over replicas of the shared map and count the failures.
#[derive(Debug, Parser)]
struct Cli {
    /// Number of schedules.
    #[arg(long, default_value_t = 100_000)]
    schedules: u64,
    /// Seed of the first schedule.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Give every seed this workload: writes, folds, reverts or nodes.
    #[arg(long, value_parser = workload, conflicts_with_all = ["replay", "explore"])]
    workload: Option<Workload>,
    /// Run the schedules in this file instead of seeds. A failure prints a line for such a file.
    #[arg(long, value_name = "FILE", value_parser = saved)]
    #[arg(conflicts_with_all = ["schedules", "seed", "explore"])]
    replay: Option<Saved>,
    /// Disable one rule, to show that schedules fail without it: lists, all-origins, contexts,
    /// atomic, causal, gaps, names, graves, deaths, batches or lives.
    #[arg(long, value_parser = rule)]
    without: Option<Missing>,
    /// Instead of random schedules, explore every state that three replicas reach with this many
    /// writes, deletes, collections, crashes and log prunings, and any number of deltas.
    #[arg(long, num_args = 5, value_names = ["W", "D", "C", "X", "B"])]
    explore: Option<Vec<u8>>,
    /// Stop at the first failure.
    #[arg(long)]
    until_failure: bool,
    /// Print one JSON line per schedule, with a hash of everything that its replicas sent.
    #[arg(long, conflicts_with_all = ["explore", "until_failure"])]
    json: bool,
}

/// The schedules of a file.
#[derive(Clone, Debug)]
struct Saved(Vec<Schedule>);

fn saved(path: &str) -> Result<Saved, String> {
    let text = fs::read_to_string(path).map_err(|error| error.to_string())?;
    let schedules = Schedule::parse_lines(&text).map_err(|error| error.to_string())?;
    Ok(Saved(schedules))
}

fn workload(name: &str) -> Result<Workload, String> {
    match name {
        "writes" => Ok(Workload::Writes),
        "folds" => Ok(Workload::Folds),
        "reverts" => Ok(Workload::Reverts),
        "nodes" => Ok(Workload::Nodes),
        _ => Err(format!(
            "unknown workload {name}: expected writes, folds, reverts or nodes"
        )),
    }
}

fn rule(name: &str) -> Result<Missing, String> {
    let known = Missing::ALL.map(Missing::name).join(", ");
    Missing::ALL
        .into_iter()
        .find(|rule| rule.name() == name)
        .ok_or_else(|| format!("unknown rule {name}: expected one of {known}"))
}

fn main() -> ExitCode {
    conformance::pipe::exit_when_broken();
    let cli = Cli::parse();
    let missing = cli.without.unwrap_or(Missing::Nothing);
    let started = Instant::now();
    if let Some([writes, deletes, collections, crashes, burials]) = cli.explore.as_deref() {
        let explored = explore(
            Budget {
                writes: *writes,
                deletes: *deletes,
                collections: *collections,
                crashes: *crashes,
                burials: *burials,
            },
            missing,
        );
        let seconds = started.elapsed().as_secs_f64();
        println!(
            "without {}: {} states, in {seconds:.0} s",
            missing.name(),
            explored.states
        );
        if let Some((failure, path)) = &explored.failure {
            println!("{failure} after {}", path.join(", "));
        }
        return verdict(explored.failure.is_none(), missing);
    }
    let schedules: Box<dyn Iterator<Item = Schedule>> = match cli.replay {
        Some(Saved(schedules)) => Box::new(schedules.into_iter()),
        None => {
            let seeds = cli.seed..cli.seed.saturating_add(cli.schedules);
            Box::new(seeds.map(|seed| Schedule::draw_with(seed, cli.workload)))
        }
    };
    if cli.json {
        let mut sound = true;
        for schedule in schedules {
            let (failure, trace) = schedule.trace(missing);
            sound &= failure.is_none();
            let failure = failure.map(|failure| failure.to_string());
            let trace = trace.to_string();
            println!(
                "{}",
                json!({"seed": schedule.seed, "failure": failure, "trace": trace})
            );
        }
        return verdict(sound, missing);
    }
    let tally = Score::of(schedules, missing, cli.until_failure);
    let seconds = started.elapsed().as_secs_f64();
    println!("without {}, in {seconds:.0} s: {tally}", missing.name());
    verdict(tally.failures.is_empty(), missing)
}

/// The run succeeds if no schedule fails with all rules enabled, or if one fails with a rule
/// disabled.
fn verdict(sound: bool, missing: Missing) -> ExitCode {
    if sound == (missing == Missing::Nothing) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
