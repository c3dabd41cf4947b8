//! Compares gossip with foca and chitchat on the same simulated network.
//!
//! `cargo run --release -- [NODES [RUNS]]` in this directory prints the comparison table. The
//! default is one run of 100 nodes, which takes a minute. Each cell is a median, with two
//! significant digits. With `--rest` as the first argument, it only measures forming and idle
//! clusters of gossip and foca, which is feasible for a thousand nodes.

mod chitchat;
mod foca;
mod gossip;
mod peer;
mod table;
mod trial;
mod world;

use std::alloc::System;

use cap::Cap;

use peer::Peer;
use table::Table;

/// Measures the nodes' memory.
#[global_allocator]
static ALLOCATOR: Cap<System> = Cap::new(System, usize::MAX);

const USAGE: &str =
    "usage: gossip-peers [--rest] [NODES [RUNS]]. NODES is 5 to 65536, and RUNS is at least 1";

fn main() -> Result<(), &'static str> {
    let mut arguments = std::env::args().skip(1).peekable();
    let only_idle = arguments.next_if_eq("--rest").is_some();
    let mut next = |or| {
        arguments
            .next()
            .map_or(Some(or), |number| number.parse().ok())
    };
    let (Some(nodes @ 5..=65_536), Some(runs @ 1..)) = (next(100), next(1)) else {
        return Err(USAGE);
    };
    let mut table = Table::default();
    if only_idle {
        for seed in (0..).take(runs) {
            trial::idle::<gossip::Gossip>(&mut table, nodes, seed);
            trial::idle::<foca::Foca>(&mut table, nodes, seed);
        }
        println!("{table}");
        return Ok(());
    }
    play::<gossip::Gossip>(&mut table, nodes, runs);
    play::<foca::Foca>(&mut table, nodes, runs);
    play::<chitchat::Chitchat>(&mut table, nodes, runs);
    println!("{table}");
    for setup in [
        gossip::Gossip::SETUP,
        foca::Foca::SETUP,
        chitchat::Chitchat::SETUP,
    ] {
        println!("- {setup}");
    }
    Ok(())
}

/// Measures one library.
fn play<P: Peer>(table: &mut Table, nodes: usize, runs: usize) {
    for run in 0..runs {
        eprintln!("{}, run {} of {runs}", P::LIBRARY, run + 1);
        let seed = run.try_into().expect("a number of runs fits into 64 bits");
        trial::calm::<P>(table, nodes, seed);
        for percent in [10, 30] {
            trial::loss::<P>(table, nodes, seed, percent);
        }
    }
}
