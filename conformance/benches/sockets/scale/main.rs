//! Measures hundreds of encrypted nodes in one process on loopback sockets, beside HashiCorp
//! memberlist, and prints a Markdown table. Needs Linux with user namespaces.
//!
//! ```sh
//! cargo run --release -p gossip-bench --features nodes --bin scale -- --help
//! ```

mod cluster;
mod nodes;
mod phases;
// A dependency on the simulator's package would make every benchmark compile all of it.
#[allow(dead_code, unreachable_pub, reason = "shared with the simulator")]
#[path = "../../../src/pipe.rs"]
mod pipe;

use std::ffi::OsString;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Duration;
use std::{env, fs, thread};

use clap::{Parser, ValueEnum, value_parser};
use gossip_bench::{Outcome, process};

use crate::cluster::Cluster;
use crate::phases::{Figures, Phase, SETTLING_TIME};

/// Where Debian installs Go libraries.
const GOPATH: &str = "/usr/share/gocode";

/// Benchmark a large cluster beside HashiCorp memberlist
#[derive(Parser)]
struct Options {
    /// The phases to measure [default: all]
    phases: Vec<Phase>,
    /// The columns: names of presets, or `memberlist`, separated by commas
    #[arg(long, value_delimiter = ',', default_value = "lan,memberlist")]
    sides: Vec<String>,
    /// The size of the cluster
    #[arg(long, default_value_t = 200, value_parser = value_parser!(u32).range(3..=5000))]
    nodes: u32,
    /// The number of updates, and of crashes
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..=1000))]
    samples: u32,
    /// The length of the idle phase, and of the starvation
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u16).range(1..))]
    seconds: u16,
    /// The milliseconds per second for which a starved cluster runs
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u32).range(1..1000))]
    duty: u32,
    /// The limit of each wait in seconds, beyond which the result is `inf`
    #[arg(long, default_value_t = 400, value_parser = value_parser!(u16).range(1..))]
    timeout: u16,
    /// Run as the child process, with this preset
    #[arg(long, hide = true)]
    serve: Option<String>,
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
    if let Some(name) = &options.serve {
        return nodes::serve(nodes::preset(name)?);
    }
    if !cfg!(target_os = "linux") || cfg!(debug_assertions) {
        return Err("run this benchmark on Linux, with `cargo run --release`".into());
    }
    if options.samples + 2 > options.nodes {
        return Err("two nodes must survive the crashes: lower --samples or raise --nodes".into());
    }
    #[cfg(unix)]
    process::clean_up_on_signal()?;
    let mut programs = Vec::new();
    for side in &options.sides {
        programs.extend(program(side)?.map(|program| (side.as_str(), program)));
    }
    let mut columns = Vec::new();
    for (side, program) in programs {
        columns.push((side, measure(side, &program, options)?));
    }
    print_table(options.nodes, &columns);
    Ok(())
}

/// The command line of a side's child process, or `None` if the side is skipped.
fn program(side: &str) -> Outcome<Option<Vec<OsString>>> {
    if side != "memberlist" {
        nodes::preset(side)
            .map_err(|error| format!("--sides takes memberlist or a preset: {error}"))?;
        return Ok(Some(vec![
            env::current_exe()?.into(),
            "--serve".into(),
            side.into(),
        ]));
    }
    let library = Path::new(GOPATH).join("src/github.com/hashicorp/memberlist");
    if !process::is_installed("go") || !library.is_dir() {
        eprintln!(
            "skipping memberlist: install golang-go and golang-github-hashicorp-memberlist-dev"
        );
        return Ok(None);
    }
    let directory = process::scratch_directory()?;
    fs::write(
        directory.join("memberlist.go"),
        include_str!("memberlist.go"),
    )?;
    process::output(
        Command::new("go")
            .args(["build", "memberlist.go"])
            .envs([("GO111MODULE", "off"), ("GOPATH", GOPATH)])
            .current_dir(&directory),
    )?;
    Ok(Some(vec![directory.join("memberlist").into()]))
}

fn measure(side: &str, program: &[OsString], options: &Options) -> Outcome<Figures> {
    let mut cluster = Cluster::new(program, Duration::from_secs(options.timeout.into()))?;
    let phases = Phase::value_variants().iter().filter(|&phase| {
        *phase == Phase::Bootstrap || options.phases.is_empty() || options.phases.contains(phase)
    });
    let mut figures = Figures::new();
    for (number, phase) in phases.enumerate() {
        if number == 1 {
            thread::sleep(SETTLING_TIME);
        }
        for (label, samples) in phase.measure(&mut cluster, options)? {
            eprintln!("{side}: {label}: {samples:.2?}");
            figures.push((label, samples));
        }
        if !cluster.has_converged(&cluster.status()?) {
            eprintln!("{side}: stopping, because the cluster has not converged");
            break;
        }
    }
    Ok(figures)
}

fn print_table(nodes: u32, columns: &[(&str, Figures)]) {
    let (sides, columns): (Vec<_>, Vec<_>) = columns.iter().map(|(side, it)| (*side, it)).unzip();
    let Some(longest) = columns.iter().max_by_key(|figures| figures.len()) else {
        return;
    };
    println!("| {nodes} nodes | {} |", sides.join(" | "));
    println!("|---|{}", "---|".repeat(sides.len()));
    for (row, (label, _)) in longest.iter().enumerate() {
        let cells = columns.iter().map(|figures| {
            let samples = figures.get(row).map(|(_, samples)| samples.clone());
            cell(samples.unwrap_or_default())
        });
        println!("| {label} | {} |", Vec::from_iter(cells).join(" | "));
    }
}

/// The median, with the range if there are several samples.
fn cell(mut samples: Vec<f64>) -> String {
    samples.sort_by(f64::total_cmp);
    match (samples.as_slice(), samples.get(samples.len() / 2)) {
        ([min, .., max], Some(median)) => format!("{median:.1} ({min:.1}–{max:.1})"),
        (_, Some(only)) => format!("{only:.1}"),
        (_, None) => String::from("–"),
    }
}
