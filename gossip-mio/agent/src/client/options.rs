//! The options that all client subcommands share.

use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, FromArgMatches};
use gossip_mio::gossip_core::Command;

use crate::base::failure::Failure;
use crate::base::parse;
use crate::client::link::Link;
use crate::output::report::{Format, Output, Report};

const CONNECTION_HEADING: &str = "Connection options";

/// The options that select an agent.
#[derive(Args, Debug)]
pub(crate) struct AgentSelector {
    /// The agent to contact, if several run on this host
    #[arg(short, long, value_name = "NAME", help_heading = CONNECTION_HEADING)]
    pub(super) agent: Option<String>,

    /// The agent's control socket, if it is not in a default location. Defaults to $GOSSIP_SOCKET
    #[arg(long, value_name = "PATH", conflicts_with = "agent", help_heading = CONNECTION_HEADING)]
    pub(super) socket: Option<PathBuf>,

    /// The maximum time to wait for a response or a condition. It ends a stream only with --count
    // The default outlasts the wait before a new cluster starts, with every preset.
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = parse::duration, help_heading = CONNECTION_HEADING)]
    pub(super) timeout: Duration,
}

impl AgentSelector {
    pub(super) fn link(&self) -> Result<Link, Failure> {
        Link::find(self.agent.as_deref(), self.socket.as_deref(), self.timeout)
    }
}

/// The client's `--timeout`, unless that is only the default.
#[derive(Debug)]
pub(super) struct ExplicitTimeout(pub(super) Option<Duration>);

impl FromArgMatches for ExplicitTimeout {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_given = matches.value_source("timeout") == Some(ValueSource::CommandLine);
        Ok(Self(
            matches.get_one("timeout").copied().filter(|_| is_given),
        ))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|new| *self = new)
    }
}

impl Args for ExplicitTimeout {
    fn augment_args(command: clap::Command) -> clap::Command {
        command
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        command
    }
}

/// The option of the commands that wait until the agent has synced.
#[derive(Args, Debug)]
pub(crate) struct SyncOptions {
    /// Use what the agent has, even if it has not synced. Otherwise wait for --timeout, and then
    /// exit with 4
    #[arg(long)]
    pub(super) allow_unsynced: bool,
}

impl SyncOptions {
    pub(super) fn apply(&self, link: Link) -> Link {
        match self.allow_unsynced {
            true => link.allowing_unsynced(),
            false => link,
        }
    }
}

/// The options that select an agent and an output format.
#[derive(Args, Debug)]
pub(crate) struct ClientOptions {
    #[command(flatten)]
    pub(super) selector: AgentSelector,

    #[command(flatten)]
    pub(super) output: Output,
}

impl ClientOptions {
    pub(super) fn link(&self) -> Result<Link, Failure> {
        self.selector.link()
    }

    pub(super) fn is_json(&self) -> bool {
        self.output.format() == Format::Json
    }

    pub(super) fn report(&self) -> Report {
        Report::new(self.output.format())
    }

    /// Submits a command. Prints nothing on success, except the response with `--json`.
    pub(super) fn command(&self, command: &Command) -> Result<(), Failure> {
        self.confirm(&self.link()?.command(command)?)
    }

    /// Prints the response to a change, if `--json` is set.
    pub(super) fn confirm(&self, answer: &impl Display) -> Result<(), Failure> {
        if self.is_json() {
            self.report().text(&answer.to_string())?;
        }
        Ok(())
    }
}
