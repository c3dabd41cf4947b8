//! Random schedules over the shared map: see `conformance::map`.
//!
//! ```sh
//! cargo run --release -p gossip-conformance --bin map -- --schedules 1000000
//! cargo run --release -p gossip-conformance --bin map -- --schedules 50000 --without contexts
//! ```

use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;
use conformance::map::{Budget, Missing, Score, explore, trace};
use serde_json::json;

/// Run random schedules over replicas of the shared map and count the failures.
#[derive(Debug, Parser)]
struct Cli {
    /// Number of schedules.
    #[arg(long, default_value_t = 100_000)]
    schedules: u64,
    /// Seed of the first schedule. Higher seeds add behaviour: repair from 1099511627776 (2^40),
    /// early tombstone collection from 2199023255552 (2^41), stores from 4398046511104 (2^42), TTLs
    /// and wrong clocks from 8796093022208 (2^43), merges in small steps from
    /// 17592186044416 (2^44), atomic batches, large values and long keys from 35184372088832
    /// (2^45), freeing losers from 70368744177664 (2^46), member state from 140737488355328
    /// (2^47), and frequent merges at the sender of a delta from 281474976710656 (2^48). Schedules
    /// from 1125899906842624 (2^50) fold counters, and those from 2251799813685248 (2^51) also revert
    /// replicas to snapshots. Add 4503599627370496 (2^52) to any seed to end deltas at checkpoints.
    #[arg(long, default_value_t = 1)]
    seed: u64,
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
    if cli.json {
        let mut sound = true;
        for seed in cli.seed..cli.seed.saturating_add(cli.schedules) {
            let (failure, trace) = trace(seed, missing);
            sound &= failure.is_none();
            let failure = failure.map(|failure| failure.to_string());
            let trace = trace.to_string();
            println!(
                "{}",
                json!({"seed": seed, "failure": failure, "trace": trace})
            );
        }
        return verdict(sound, missing);
    }
    let tally = Score::of(cli.seed, cli.schedules, missing, cli.until_failure);
    let seconds = started.elapsed().as_secs_f64();
    println!("without {}: {tally}, in {seconds:.0} s", missing.name());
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
