//! `gossip config`: validates and prints an agent's configuration.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};

use crate::base::failure::Failure;
use crate::output::report::{Format, Report, print_diagnostic};
use crate::settings::Settings;

/// Validate or print an agent config file
#[derive(Args, Debug)]
#[command(after_long_help = CONFIG_EXAMPLE)]
pub(crate) struct Options {
    #[command(subcommand)]
    task: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Validate a config file and warn about values that are not recommended
    Check {
        /// The config file
        file: PathBuf,
    },
    /// Print the effective configuration as TOML
    Print {
        /// The config file; without it, print the defaults
        file: Option<PathBuf>,
    },
}

const CONFIG_EXAMPLE: &str = "\
The file is TOML and needs only the settings that differ from gossip config print:

  preset = \"lan\"                    # lan, wan or local: the defaults for [protocol]
  name = \"node-1\"
  bind = \"10.0.0.1:7946\"
  seeds = [\"10.0.0.1:7946\", \"10.0.0.2:7946\", \"node-3.example:7946\"]
  transport = \"auto\"                # udp, tcp or auto
  state_dir = \"/var/lib/gossip\"     # survives a full cluster restart

  [attributes]
  role = \"db\"

  [encryption]
  key_file = \"/etc/gossip/keys\"

  [protocol]
  interval = \"1s\"

  [ready]                           # extra conditions for /readyz and gossip check
  members = 3                       # minimum members up, including this agent
  not_isolated = true

  [[on]]                            # an event handler; repeatable
  event = \"member_down\"             # gossip agent --help lists the events
  where = { name = \"db-*\" }         # run only if these fields match
  run = [\"/usr/local/bin/page\", \"db\"]

A handler runs without a shell. It receives the event as JSON on standard input, and its fields \
in variables such as GOSSIP_EVENT and GOSSIP_NAME. It is killed after 10 s. Up to four handlers \
run at a time, and up to 256 events are queued.

These settings have no default: name, advertise, datacenter, state_dir, encryption.key_file, \
control.socket, control.group, http.listen and http.token_file.

Flags override environment variables, which override the config file.";

pub(crate) fn run(options: Options) -> Result<ExitCode, Failure> {
    let read = |file: PathBuf| Settings::read(&file).map_err(Failure::Usage);
    let mut report = Report::new(Format::Text);
    match options.task {
        Task::Check { file } => {
            let config = read(file)?.check_with_files()?;
            for warning in config.warnings() {
                print_diagnostic("warning", &warning.to_string());
            }
        }
        Task::Print { file } => {
            let settings = file.map(read).transpose()?.unwrap_or_default();
            report.text(&settings.to_string())?;
        }
    }
    Ok(ExitCode::SUCCESS)
}
