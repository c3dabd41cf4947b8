//! Runs simulations from the command line. See `simulate --help`.

mod ageing;
mod args;
mod backlog;
mod book;
mod choices;
mod experiment;
mod explore;
mod failures;
mod handles;
mod help;
mod large_value;
mod lifecycle;
mod links;
mod parse;
mod plot;
mod procedures;
mod runs;
mod saved;
mod sweep;
mod table;
mod task;
mod volume;

use std::process::ExitCode;

use args::Cli;
use cap::Cap;
use clap::Parser;
use conformance::scenario::{Gauges, Memory};
use task::Task;

/// The exit code for an invalid command line.
const USAGE: u8 = 2;

/// Counts allocations, for the memory figures.
#[global_allocator]
static ALLOCATOR: Cap<std::alloc::System> = Cap::new(std::alloc::System, usize::MAX);

fn memory() -> Memory {
    let bytes = |bytes: usize| u64::try_from(bytes).unwrap_or(u64::MAX);
    Memory {
        in_use: bytes(ALLOCATOR.allocated()),
        peak: bytes(ALLOCATOR.max_allocated()),
        allocated: bytes(ALLOCATOR.total_allocated()),
    }
}

fn main() -> ExitCode {
    conformance::pipe::exit_when_broken();
    let cli = Cli::parse();
    let gauges = Gauges {
        memory: Some(memory),
    };
    let passed = match cli.command.task() {
        Task::Play(scenario, common) => {
            if let Err(error) = common.setup().check() {
                eprintln!("error: {error}");
                return ExitCode::from(USAGE);
            }
            runs::play(&scenario, common, gauges)
        }
        Task::Explore(swarm) => explore::explore(swarm),
        Task::Volume(args) => args.run(),
        Task::Handles(args) => {
            args.run();
            true
        }
        Task::Book(folder, only) => match book::write(folder, only) {
            Ok(()) => true,
            Err(error) => {
                eprintln!("error: {error}");
                false
            }
        },
    };
    if passed {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
