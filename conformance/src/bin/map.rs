//! Random schedules over the shared map: see `conformance::map`.
//!
//! ```sh
//! cargo run --release -p gossip-conformance --bin map -- --schedules 1000000
//! cargo run --release -p gossip-conformance --bin map -- --schedules 50000 --without contexts
//! ```

use std::process::ExitCode;
use std::time::Instant;

use clap::{Parser, ValueEnum};
use conformance::map::{self, Budget, Missing, Score, explore, trace};
use serde_json::json;

/// Run random schedules over replicas of the shared map and count the failures.
#[derive(Debug, Parser)]
struct Cli {
    /// Number of schedules.
    #[arg(long, default_value_t = 100_000)]
    schedules: u64,
    /// Seed of the first schedule. Its high bits select the kind, so a printed seed needs no --kind.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Kinds of schedule, whose bits are added to the seed. Each of repair to relay includes the
    /// kinds before it. Checkpoints combine with any other, as in `reverts,checkpoints`.
    #[arg(long, value_enum, value_delimiter = ',')]
    kind: Vec<Kind>,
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

/// The behaviour that a range of seeds adds.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    /// Repair of lost writes (2^40)
    Repair,
    /// Early tombstone collection (2^41)
    EarlyGc,
    /// Stores (2^42)
    Store,
    /// TTLs and wrong clocks (2^43)
    Expiry,
    /// Merges in small steps (2^44)
    Steps,
    /// Atomic batches, large values and long keys (2^45)
    Batches,
    /// Freeing of losing values (2^46)
    Reclaim,
    /// Member state (2^47)
    MemberState,
    /// Frequent merges at the sender of a delta (2^48)
    Relay,
    /// Folded counters (2^50)
    Folds,
    /// Folded counters, and replicas that revert to snapshots (2^51)
    Reverts,
    /// Deltas that end at checkpoints (2^52)
    Checkpoints,
}

impl Kind {
    const fn bit(self) -> u64 {
        match self {
            Self::Repair => map::REPAIR,
            Self::EarlyGc => map::EARLY_GC,
            Self::Store => map::STORE,
            Self::Expiry => map::EXPIRY,
            Self::Steps => map::STEPS,
            Self::Batches => map::BATCHES,
            Self::Reclaim => map::RECLAIM,
            Self::MemberState => map::MEMBER_STATE,
            Self::Relay => map::RELAY,
            Self::Folds => map::FOLDS,
            Self::Reverts => map::REVERTS,
            Self::Checkpoints => map::CHECKPOINTS,
        }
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
    let mut cli = Cli::parse();
    cli.seed |= cli.kind.iter().fold(0, |bits, kind| bits | kind.bit());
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
