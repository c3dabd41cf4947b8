//! The `gossip` binary: the agent, and the commands that inspect and manage a cluster.

mod api;
mod arguments;
mod base;
mod client;
mod control;
mod daemon;
mod help;
mod http;
mod output;
mod platform;
#[cfg(test)]
mod reference;
mod server;
mod services;
mod settings;
mod storage;
mod tools;

use std::process::ExitCode;

use anstream::ColorChoice;
use clap::error::ErrorKind;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::base::failure::Failure;
use crate::base::{parse, variables};
use crate::daemon::agent;
use crate::output::report::{self, Format, Report};
use crate::storage::store;
use crate::tools::{config, demo, dissect, generate, keygen};

/// Leaderless cluster membership, failure detection and shared state
///
/// Each node gossips with a few random peers per interval. There is no leader and no server.
#[derive(Debug, Parser)]
#[command(name = "gossip", version, arg_required_else_help = true, max_term_width = help::MAX_WIDTH, after_help = help::overview())]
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
    Keygen(keygen::Options),
    Store(store::Options),
    #[command(flatten)]
    Ask(Box<client::Ask>),
}

fn main() -> ExitCode {
    let command = help::with_groups(Cli::command());
    let arguments = match arguments::normalised(&command, std::env::args_os()) {
        Ok(arguments) => arguments,
        Err(sentence) => return fail(&Failure::Usage(sentence)),
    };
    if let Some(text) = help::requested_topic(&arguments) {
        return match Report::new(Format::Text).text(text.trim_end()) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => fail(&error.into()),
        };
    }
    variables::set_arguments(arguments.clone());
    let command = command.mut_subcommand("agent", |agent| agent.mut_args(variables::read));
    let cli = command.try_get_matches_from(arguments);
    if (cli.iter()).any(|matches| matches.subcommand_name() == Some("agent")) {
        platform::heap::restart_with_one_heap();
    }
    for warning in cli.iter().flat_map(parse::duration_warnings) {
        report::print_diagnostic("warning", &warning);
    }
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
        Task::Completions(options) => options.run(Cli::command()),
        Task::Man(options) => options.run(Cli::command()),
        Task::Keygen(options) => keygen::run(&options),
        Task::Store(options) => store::run(&options),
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
        Failure::Choice([first, second]) => {
            report::print_diagnostic("error", first);
            (2, second)
        }
        Failure::Runtime(sentence) => (1, sentence),
        Failure::NoAgent(sentence) => (3, sentence),
        Failure::Unmet(sentence) => (4, sentence),
        Failure::UnmetReported => return ExitCode::from(4),
        Failure::StdoutClosed => return ExitCode::SUCCESS,
    };
    report::print_diagnostic("error", sentence);
    ExitCode::from(code)
}
