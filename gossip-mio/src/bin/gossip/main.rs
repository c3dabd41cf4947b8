//! The `gossip` binary: the agent, and the commands that inspect and manage a cluster.

mod agent;
mod capture;
#[cfg(unix)]
mod client;
mod config;
#[cfg(unix)]
mod control;
mod demo;
mod diagnosis;
mod dissect;
mod durable;
mod generate;
#[cfg(unix)]
mod handlers;
mod help;
mod keys;
mod lines;
mod map;
mod parse;
mod peers;
mod printable;
#[cfg(test)]
#[cfg(unix)]
mod reference;
#[cfg(unix)]
mod reload;
mod report;
mod roster;
mod schema;
#[cfg(unix)]
mod seeds;
#[cfg(unix)]
mod service;
mod settings;
mod since;
mod store;
mod story;
#[cfg(unix)]
mod table;
mod variables;

use std::fmt::{self, Display, Formatter};
use std::io;
use std::process::ExitCode;

use anstream::ColorChoice;
use clap::error::ErrorKind;
use clap::{FromArgMatches, Parser, Subcommand};
use gossip_mio::SpawnError;
use gossip_mio::gossip_core::CommandError;
use gossip_mio::gossip_core::adapter::AdvertiseError;

/// Leaderless cluster membership, failure detection and shared state over UDP
///
/// Each node gossips with a few random peers per interval. There is no leader and no server.
#[derive(Debug, Parser)]
#[command(name = "gossip", version, arg_required_else_help = true, max_term_width = 100, after_help = help::overview())]
struct Cli {
    /// When to use colours: auto, always or never. auto respects NO_COLOR
    #[arg(long, global = true, display_order = 900, value_name = "WHEN", default_value = "auto", value_parser = parse::colour)]
    color: ColorChoice,

    #[command(subcommand)]
    task: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    Agent(Box<agent::Options>),
    Config(config::Options),
    Demo(demo::Options),
    Dissect(dissect::Options),
    Completions(generate::Completions),
    Man(generate::Man),
    Store(store::Options),
    #[cfg(unix)]
    #[command(flatten)]
    Ask(Box<client::Ask>),
}

fn main() -> ExitCode {
    let command = help::command().mut_subcommand("agent", |agent| agent.mut_args(variables::read));
    let cli = command.try_get_matches();
    let cli = match cli.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        // clap reports `--help` and `--version` as errors.
        Err(e) if !e.use_stderr() => e.exit(),
        Err(e) if e.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => e.exit(),
        Err(e) => return fail(&Failure::Usage(parse::sentence(&e))),
    };
    cli.color.write_global();
    let result = match cli.task {
        Task::Agent(options) => agent::run(*options),
        Task::Config(options) => config::run(options),
        Task::Demo(options) => demo::run(&options),
        Task::Dissect(options) => dissect::run(&options),
        Task::Completions(options) => options.run(),
        Task::Man(options) => options.run(),
        Task::Store(options) => store::run(&options),
        #[cfg(unix)]
        Task::Ask(ask) => client::run(*ask),
    };
    match result {
        Ok(code) => code,
        Err(failure) => fail(&failure),
    }
}

fn fail(failure: &Failure) -> ExitCode {
    let (code, sentence) = match failure {
        Failure::Usage(sentence) => (2, sentence),
        Failure::Runtime(sentence) => (1, sentence),
        #[cfg(unix)]
        Failure::NoAgent(sentence) => (3, sentence),
        #[cfg(unix)]
        Failure::Unmet(sentence) => (4, sentence),
        #[cfg(unix)]
        Failure::UnmetReported => return ExitCode::from(4),
        Failure::StdoutClosed => return ExitCode::SUCCESS,
    };
    report::print_diagnostic("error", sentence);
    ExitCode::from(code)
}

/// Why the program exits unsuccessfully. Each message says how to fix the problem.
#[derive(Debug)]
pub(crate) enum Failure {
    /// A usage or configuration error: exit code 2.
    Usage(String),
    /// A runtime error: exit code 1.
    Runtime(String),
    /// No agent is reachable: exit code 3.
    #[cfg(unix)]
    NoAgent(String),
    /// The requested condition is not met: exit code 4.
    #[cfg(unix)]
    Unmet(String),
    /// Like `Unmet`, but the result has already been printed.
    #[cfg(unix)]
    UnmetReported,
    /// Standard output was closed, for example by `head`. No error is printed.
    StdoutClosed,
}

impl Display for Failure {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Usage(sentence) | Self::Runtime(sentence) => f.write_str(sentence),
            #[cfg(unix)]
            Self::NoAgent(sentence) | Self::Unmet(sentence) => f.write_str(sentence),
            #[cfg(unix)]
            Self::UnmetReported => Ok(()),
            Self::StdoutClosed => Ok(()),
        }
    }
}

impl From<SpawnError> for Failure {
    fn from(error: SpawnError) -> Self {
        match error {
            SpawnError::Config(_) | SpawnError::Identity(_) | SpawnError::Seed(_) => {
                Self::Usage(error.to_string())
            }
            // A lookup or a system call may succeed at the next attempt.
            SpawnError::Advertise(
                AdvertiseError::Unresolved(..) | AdvertiseError::Interfaces(_),
            ) => Self::Runtime(error.to_string()),
            SpawnError::Advertise(_) => Self::Usage(error.to_string()),
            _ => Self::Runtime(error.to_string()),
        }
    }
}

impl From<CommandError> for Failure {
    fn from(error: CommandError) -> Self {
        Self::Usage(error.to_string())
    }
}

impl From<io::Error> for Failure {
    /// A bare I/O error always comes from writing to standard output.
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::StdoutClosed,
            _ => Self::Runtime(format!("cannot write to standard output: {error}")),
        }
    }
}
