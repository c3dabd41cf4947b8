//! `gossip config`: validates and prints an agent's configuration.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use gossip_mio::gossip_core::Config;

use crate::base::failure::Failure;
use crate::output::report::{Format, Report, print_diagnostic};
use crate::settings::{Flags, Settings, Sources};

/// Validate or print an agent config file
#[derive(Args, Debug)]
#[command(after_long_help = CONFIG_EXAMPLE)]
pub(crate) struct Options {
    #[command(subcommand)]
    task: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Validate config files with the current GOSSIP_* variables, and warn about likely mistakes
    ///
    /// Also prints acceptable_pause in seconds. If the agent is stopped, it warns of a store
    /// that the agent would refuse.
    Check {
        /// Config files and directories, merged in this order
        #[arg(value_name = "PATH", required = true)]
        paths: Vec<PathBuf>,

        /// Exit with code 2 if there are warnings
        #[arg(long)]
        strict: bool,
    },
    /// Print the merged config files as TOML, with the defaults as comments
    Print {
        /// Config files and directories; without any, print the defaults
        #[arg(value_name = "PATH")]
        paths: Vec<PathBuf>,
    },
}

const CONFIG_EXAMPLE: &str = "\
The file is TOML and needs only the settings that differ from gossip config print:

  preset = \"lan\"                    # lan, wan, local or low_traffic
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
  event = \"member_down\"             # see gossip help event-kinds
  where = { name = \"db-*\" }         # run only if these fields match
  run = [\"/usr/local/bin/page\", \"db\"]

A handler runs without a shell. It receives the event as JSON on standard input, and its fields \
in variables such as GOSSIP_EVENT and GOSSIP_NAME. Each rule handles its events one at a time, in \
order, and kills its program after 10 s unless it sets timeout. A rule with query = \"NAME\" instead \
of event answers that query: its program reads the payload and prints up to 1024 bytes within 4 s.

These settings have no default: advertise, datacenter, state_dir, former_key, encryption.key_file, \
control.socket, control.group, http.listen and http.token_file. name defaults to the host name.

Flags override environment variables, which override the config files. Every key is also a \
variable, such as GOSSIP_STATE_DIR or GOSSIP_PROTOCOL_MAX_MAP.";

pub(crate) fn run(options: Options) -> Result<ExitCode, Failure> {
    let read = |paths: &[PathBuf]| Sources::read(paths).map_err(Failure::Usage);
    match options.task {
        Task::Check { paths, strict } => {
            let count = check(&read(&paths)?)?;
            if strict && count > 0 {
                let sentence = "--strict allows no warnings: fix those above";
                return Err(Failure::Usage(sentence.to_owned()));
            }
        }
        Task::Print { paths } => {
            let text = read(&paths)?.printed().map_err(Failure::Usage)?;
            Report::new(Format::Text).text(&text)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Validates the files together with the environment. Prints the warnings and the pause tolerance,
/// and returns the number of warnings.
fn check(sources: &Sources) -> Result<usize, Failure> {
    let inspect = |settings: Result<Settings, Failure>| match settings {
        Ok(settings) => {
            let config = settings.check_with_files();
            (warnings_about(&settings, config.as_ref().ok()), config)
        }
        Err(failure) => (Vec::new(), Err(failure)),
    };
    let (mut warnings, mut config) =
        inspect(Flags::from_environment().and_then(|flags| flags.over(sources)));
    // The agent's flags may override a faulty variable, so valid files still pass.
    if let Err(failure) = &config
        && let (of_files, Ok(valid)) = inspect(sources.checked())
    {
        if warnings.is_empty() {
            warnings = of_files;
        }
        warnings.push(format!(
            "the agent does not start with these variables unless a flag overrides them: {failure}"
        ));
        config = Ok(valid);
    }
    let ranges = config.iter().flat_map(|config| config.warnings());
    warnings.extend(ranges.map(|warning| warning.to_string()));
    // A warning often explains the error.
    for warning in &warnings {
        print_diagnostic("warning", warning);
    }
    Report::new(Format::Text).text(&pause_tolerance(&config?.node))?;
    Ok(warnings.len())
}

/// A missing state directory is only a warning, because the shipped unit passes it as a flag. So is
/// a store that the agent would refuse, because flags may change that too.
fn warnings_about(settings: &Settings, config: Option<&gossip_mio::Config>) -> Vec<String> {
    let mut warnings = settings.warnings();
    let mut refusals = config
        .iter()
        .flat_map(|config| settings.store_refusals(config));
    if let Some(first) = refusals.next() {
        warnings.push(format!("the agent does not start on this host: {first}"));
        warnings.extend(refusals);
    }
    if let Err(failure) = settings.check_storage() {
        warnings.push(format!(
            "the agent does not start without state_dir, in_memory or a flag: {failure}"
        ));
    }
    warnings
}

/// `acceptable_pause` counts intervals, so a preset changes what a given value means.
fn pause_tolerance(config: &Config) -> String {
    let (intervals, interval) = (config.acceptable_pause, config.interval.as_secs_f64());
    let seconds = (intervals * interval * 1000.0).round() / 1000.0;
    format!("acceptable_pause is {seconds} s ({intervals} intervals of {interval} s)")
}
