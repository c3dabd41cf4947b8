//! Times each feature through each interface at three sizes, and prints a Markdown table. Needs
//! Linux. `BENCHMARKING.md` describes the method. To add a row, see `rows.rs`.
//!
//! ```sh
//! cargo build --release -p gossip-agent -p gossip-bench --features operations --bin gossip --bin operations
//! target/release/operations --help
//! ```

mod agent;
mod api;
mod case;
mod copies;
mod embedded;
mod map;
mod members;
mod messages;
mod rows;
mod shape;
mod watches;
mod world;

use std::env;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use clap::{Parser, value_parser};
use gossip_bench::stats::number;
use gossip_bench::{Outcome, process};

use crate::case::{Case, Figure, Interface, Setup};
use crate::rows::{ROWS, Row};

/// A row is marked if its cost per unit of work grows by more than this factor.
const MAX_GROWTH: f64 = 3.0;

const HEADER: &str = "\
| Operation | Interface | Largest size | µs at 1 % | At 10 % | At 100 % | Growth | Lock (ms) | To baseline |
|---|---|---|---|---|---|---|---|---|";

/// Time each feature through each interface, at three sizes
#[derive(Parser)]
struct Options {
    /// Run only the lines whose "operation, interface" contains this text; repeatable
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,
    /// Selects the shapes of keys and values
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Shrink all sizes to this percentage, for a quick run
    #[arg(long, value_name = "PERCENT", default_value_t = 100, value_parser = value_parser!(u8).range(1..=100))]
    scale: u8,
    /// The gossip executable [default: the one beside this program]
    #[arg(long, value_name = "PATH")]
    agent: Option<PathBuf>,
    /// List the lines without running them
    #[arg(long)]
    list: bool,
}

impl Options {
    fn selects(&self, row: &Row, interface: Interface) -> bool {
        let name = format!("{}, {interface}", row.label).to_lowercase();
        self.only.is_empty()
            || self
                .only
                .iter()
                .any(|text| name.contains(&text.to_lowercase()))
    }

    fn sizes(&self, row: &Row) -> [usize; 3] {
        let largest = row.largest * usize::from(self.scale) / 100;
        [100, 10, 1].map(|divisor| (largest / divisor).max(1))
    }
}

fn main() -> ExitCode {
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
    let lines: Vec<_> = ROWS
        .iter()
        .flat_map(|row| {
            row.interfaces
                .iter()
                .map(move |interface| (row, *interface))
        })
        .filter(|(row, interface)| options.selects(row, *interface))
        .collect();
    if lines.is_empty() {
        return Err("no line matches `--only`; see `--list`".into());
    }
    let mut out = io::stdout();
    if options.list {
        for (row, interface) in lines {
            writeln!(out, "{}, {interface}", row.label)?;
        }
        return Ok(());
    }
    #[cfg(unix)]
    process::clean_up_on_signal()?;
    let agent = match &options.agent {
        Some(path) => path.clone(),
        None => env::current_exe()?.with_file_name("gossip"),
    };
    let setup = Setup::new(options.seed, agent)?;
    let began = Instant::now();
    writeln!(out, "Seed {}: {}.\n\n{HEADER}", options.seed, setup.shape)?;
    let mut failures = 0;
    for (row, interface) in lines {
        let sizes = options.sizes(row);
        let cells = cells(&setup, row, interface, sizes).unwrap_or_else(|error| {
            eprintln!("error: {}, {interface}: {error}", row.label);
            failures += 1;
            String::from("failed | | | | |")
        });
        let [.., largest] = sizes;
        let (label, noun) = (row.label, row.noun);
        writeln!(
            out,
            "| {label} | {interface} | {largest} {noun} | {cells} |"
        )?;
    }
    eprintln!("Finished in {:.0?}", began.elapsed());
    if failures > 0 {
        return Err(format!("{failures} lines failed").into());
    }
    Ok(())
}

/// Measures one line of the table.
fn cells(setup: &Setup, row: &Row, interface: Interface, sizes: [usize; 3]) -> Outcome<String> {
    let [small, medium, large] = sizes.map(|size| Case::new(setup, interface, size));
    let small = (row.run)(&small)?.micros;
    let medium = (row.run)(&medium)?.micros;
    let Figure { micros, hold } = (row.run)(&large.with_probe())?;
    let (name, baseline) = row.baseline.measure(row, &large)?;

    let growth = micros / small;
    let mark = if growth > MAX_GROWTH { "**" } else { "" };
    let hold = hold.map_or(String::from("–"), |hold| number(hold.as_secs_f64() * 1e3));
    let costs = [small, medium, micros].map(cost).join(" | ");
    let (growth, ratio) = (number(growth), number(micros / baseline.micros));
    Ok(format!(
        "{costs} | {mark}{growth}×{mark} | {hold} | {ratio}× {name}"
    ))
}

fn cost(micros: f64) -> String {
    if micros < 0.1 {
        format!("{micros:.3}")
    } else {
        number(micros)
    }
}
