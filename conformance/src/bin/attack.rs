//! Random attacks on clusters: see `conformance::attack`.
//!
//! ```sh
//! cargo run --release -p gossip-conformance --features encryption --bin attack -- --plans 10000
//! ```

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use std::{fs, io};

use clap::Parser;
use conformance::attack::reflection::{Liar, Victim};
use conformance::attack::{figures, reflection, replay, sockets};

/// Tests replay protection in encrypted clusters and reflection limits in plaintext ones.
#[derive(Debug, Parser)]
struct Cli {
    /// The number of plans of each kind.
    #[arg(long, default_value_t = 1000)]
    plans: u64,
    /// The seed of the first plan; later plans count up from it.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Simulated hours to observe nodes after a member is forged at a victim's address.
    #[arg(long, default_value_t = 24)]
    hours: u64,
    /// Measure the amplification figures instead, and write them into this page
    /// (SECURITY-ANALYSIS.md).
    #[arg(long, value_name = "PAGE")]
    write: Option<PathBuf>,
    /// Replay datagrams to real nodes on loopback instead, for `--minutes`.
    #[arg(long)]
    sockets: bool,
    /// The duration of the `--sockets` run.
    #[arg(long, default_value_t = 5)]
    minutes: u64,
}

/// Writes the figures into the page.
fn write(page: &Path) -> io::Result<()> {
    let text = fs::read_to_string(page)?;
    let written = figures::write(&text, &figures::table());
    fs::write(page, written.ok_or(io::ErrorKind::InvalidData)?)
}

/// Replays to real nodes.
fn attack_sockets(cli: &Cli) -> ExitCode {
    let time = Duration::from_secs(cli.minutes.saturating_mul(60));
    match sockets::replay(cli.seed, time) {
        Ok(tally) => {
            println!(
                "real nodes, {} min: {} datagrams recorded, {} replayed, {} operations; all nodes have the expected state",
                cli.minutes, tally.recorded, tally.replayed, tally.acts
            );
            ExitCode::SUCCESS
        }
        Err(difference) => {
            println!("{difference}");
            ExitCode::FAILURE
        }
    }
}

fn main() -> ExitCode {
    conformance::pipe::exit_when_broken();
    let cli = Cli::parse();
    if let Some(page) = &cli.write {
        return match write(page) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                println!("{}: {error}", page.display());
                ExitCode::FAILURE
            }
        };
    }
    if cli.sockets {
        return attack_sockets(&cli);
    }
    let seeds = || cli.seed..cli.seed.saturating_add(cli.plans);
    let (mut failed, mut recorded, mut replayed, mut beyond) = (0_u64, 0, 0, 0);
    for seed in seeds() {
        match replay::replay(seed) {
            Ok(tally) => {
                recorded += tally.recorded;
                replayed += tally.replayed;
                beyond = beyond.max(tally.beyond);
            }
            Err(difference) => {
                failed += 1;
                println!("seed {seed}: {difference}");
            }
        }
    }
    println!(
        "replays: {} plans, {recorded} datagrams recorded, {replayed} replayed; {failed} plans diverged; responses exceed requests by at most {beyond} bytes",
        cli.plans
    );
    let beyond = [Victim::Stranger, Victim::Member].map(|victim| {
        let worst = seeds().map(|seed| (reflection::answered(victim, seed), seed));
        let (worst, seed) = worst.max().unwrap_or_default();
        println!("reflection: at most {worst} bytes over the limit when spoofing a {victim:?} (seed {seed})");
        worst
    });
    for (by, nodes) in [Liar::Blind, Liar::Posing, Liar::Proven]
        .into_iter()
        .flat_map(|by| [3, 10, 30].map(|n| (by, n)))
    {
        let tally = reflection::advertised(
            by,
            nodes,
            Duration::from_secs(cli.hours.saturating_mul(3600)),
        );
        println!(
            "{by:?}: forged member at the victim's address, {nodes} nodes, {} h: {} bytes reflected for {} sent, x{:.0}, in {} datagrams",
            cli.hours,
            tally.reflected,
            tally.forged,
            tally.factor(),
            tally.datagrams
        );
    }
    if failed == 0 && beyond == [0, 0] {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
