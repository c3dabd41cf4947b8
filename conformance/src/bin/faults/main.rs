//! Mutation tests: applies each fault in `conformance/mutations/faults.toml` to a copy of the code
//! and checks that its test fails.
//!
//! ```sh
//! cargo run -p gossip-conformance --bin faults
//! cargo run -p gossip-conformance --bin faults -- vote
//! cargo run -p gossip-conformance --bin faults -- --sample 40
//! cargo run -p gossip-conformance --bin faults -- --lines
//! cargo run -p gossip-conformance --bin faults -- --lines --fix
//! ```
//!
//! A word selects the faults with that word in their name. `--lines` only checks that all apply,
//! and with `--fix` follows moved code.

mod lines;
mod list;
mod tree;
mod trial;
mod workers;

use std::num::NonZeroUsize;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use list::List;
use tree::Tree;

/// Runs mutation tests: applies each fault to a copy of the code and checks that its test fails.
#[derive(Debug, Parser)]
struct Cli {
    /// Run only the faults whose name contains this word.
    word: Option<String>,
    /// Start at this fault number, as shown by `--list`.
    #[arg(long, value_name = "N", default_value_t = 1)]
    from: usize,
    /// Use only a random sample of this many faults.
    #[arg(long, value_name = "N")]
    sample: Option<NonZeroUsize>,
    /// The seed that selects the sample.
    #[arg(long, default_value_t = 1, requires = "sample")]
    seed: u64,
    /// List the faults with their numbers.
    #[arg(long, conflicts_with = "lines")]
    list: bool,
    /// Only check that each fault still applies and that its test exists.
    #[arg(long)]
    lines: bool,
    /// Update the file of each fault whose lines have moved to exactly one other file.
    #[arg(long, requires = "lines")]
    fix: bool,
    /// The number of parallel workers. Each compiles its own copy of the workspace.
    #[arg(long, value_name = "N", default_value_t = workers::default_count())]
    workers: usize,
    /// The timeout per test, including compilation. A timeout counts as a missed fault.
    #[arg(long, value_name = "SECONDS", default_value_t = 900)]
    limit: u64,
}

fn main() -> ExitCode {
    conformance::pipe::clean_up_and_exit_when_broken(trial::kill_all);
    match run(&Cli::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the selected mode. Returns `true` if every check passed.
fn run(cli: &Cli) -> Result<bool, String> {
    let tree = Tree::of_this_repository()?;
    let list = List::read(&tree)?;
    let mut faults = list.pick(cli.word.as_deref().unwrap_or_default(), cli.from);
    if let Some(size) = cli.sample {
        faults = list::sample(faults, size.get(), cli.seed);
    }
    if faults.is_empty() {
        return Err("no fault matches: see --list".to_owned());
    }
    if cli.list {
        let width = list::width(&faults);
        for fault in faults {
            let (number, name) = (fault.number, &fault.name);
            println!(
                "{number:>3}  {name:<width$}  {}  {}",
                fault.target, fault.test
            );
        }
        return Ok(true);
    }
    if cli.lines {
        return lines::check(&tree, &list, &faults, cli.fix);
    }
    workers::run(
        &tree,
        faults,
        cli.workers.max(1),
        Duration::from_secs(cli.limit),
    )
}
