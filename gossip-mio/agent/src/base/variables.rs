//! Environment variables for the flags of `gossip agent`: `GOSSIP_KEY_FILE` sets `--key-file`.
//!
//! clap reads a variable if its flag is absent. This module adds the rules that apply only to
//! variables.

use std::env;
use std::error::Error;
use std::ffi::{OsStr, OsString};
use std::sync::OnceLock;

use clap::builder::Resettable;
use clap::{Arg, ArgAction, Command};

/// The prefix of the environment variables that stand in for flags.
pub(crate) const VARIABLE_PREFIX: &str = "GOSSIP_";

/// The flags whose variables stop the agent if they are invalid. The manual promises that it starts
/// whatever the others contain.
const STRICT_FLAGS: &str = "config name bind advertise seed expect set state datacenter bridge \
    cluster admit admit-name key-file encryption interval fanout socket no-control http \
    http-public http-token-file output";

/// The further flags that protect the cluster, and whose variables are therefore never ignored.
const SECURITY_FLAGS: &str = "transport tls-ca tls-cert tls-key tls-name accept-key-changes";

/// Configures how a flag is read from its environment variable. An empty variable counts as unset,
/// because container tooling often cannot omit one. A repeatable flag's variable is
/// comma-separated.
pub(crate) fn read(option: Arg) -> Arg {
    let Some(value) = option.get_env().and_then(env::var_os) else {
        return option;
    };
    let long = option.get_long().unwrap_or_default();
    let is_list = matches!(option.get_action(), ArgAction::Append);
    match value.is_empty() || ignored(&option).is_some() {
        true => option.env(Resettable::Reset),
        // On the command line, a comma is part of the value.
        false if is_list && !is_given(&format!("--{long}")) => option.value_delimiter(','),
        false => option,
    }
}

/// The warning for a flag's variable that is invalid, but does not keep the agent from starting.
pub(crate) fn ignored(option: &Arg) -> Option<String> {
    let (name, long) = (option.get_env()?, option.get_long()?);
    let value = env::var_os(name).filter(|value| !value.is_empty())?;
    let mut strict = STRICT_FLAGS.split(' ').chain(SECURITY_FLAGS.split(' '));
    if strict.any(|flag| flag == long) || is_given(&format!("--{long}")) {
        return None;
    }
    let alone = Arg::new("value").value_parser(option.get_value_parser().clone());
    let words = [OsStr::new("gossip"), OsStr::new("--"), &value];
    let error = Command::new("gossip")
        .arg(alone)
        .try_get_matches_from(words)
        .err()?;
    let reason = error
        .source()
        .map_or(error.kind().to_string(), ToString::to_string);
    Some(format!("{} {value:?} is ignored: {reason}", name.display()))
}

/// The variable of a flag, such as `GOSSIP_KEY_FILE` for `--key-file`.
pub(crate) fn of_flag(option: &str) -> String {
    let name = option.trim_start_matches('-').to_uppercase();
    format!("{VARIABLE_PREFIX}{}", name.replace('-', "_"))
}

/// The variable of a config key, such as `GOSSIP_ADMIT_RANGES` for `admit.ranges`.
pub(crate) fn of_key(key: &str) -> String {
    format!("{VARIABLE_PREFIX}{}", key.to_uppercase().replace('.', "_"))
}

/// Whether a flag has a value, from the command line or from its variable.
pub(crate) fn is_set(option: &str) -> bool {
    is_given(option) || env::var_os(of_flag(option)).is_some_and(|value| !value.is_empty())
}

/// Where an option's value came from, for error messages: the flag or its environment variable.
pub(crate) fn source(option: &str) -> String {
    let variable = of_flag(option);
    match option.starts_with("--") && !is_given(option) && env::var_os(&variable).is_some() {
        true => variable,
        false => option.to_owned(),
    }
}

/// The command line, with every flag in its canonical spelling.
static ARGUMENTS: OnceLock<Vec<OsString>> = OnceLock::new();

/// Records the command line that clap parses. Only the first call has an effect.
pub(crate) fn set_arguments(arguments: Vec<OsString>) {
    ARGUMENTS.get_or_init(|| arguments);
}

/// Whether a flag is on the command line.
fn is_given(option: &str) -> bool {
    let is_it = |argument: &OsStr| {
        let rest = argument.to_str().and_then(|text| text.strip_prefix(option));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('='))
    };
    let mut arguments = ARGUMENTS.get().into_iter().flatten();
    arguments.any(|argument| is_it(argument))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::Cli;

    #[test]
    fn variable_is_named_after_its_option() {
        let program = Cli::command();
        let agent = program.find_subcommand("agent").unwrap();
        let mut count = 0;
        for option in agent.get_arguments() {
            let Some(variable) = option.get_env() else {
                continue;
            };
            let long = option.get_long().unwrap().to_uppercase();
            let expected = format!("{VARIABLE_PREFIX}{}", long.replace('-', "_"));
            assert_eq!(variable, expected.as_str());
            // Kubernetes sets such variables for a service named gossip.
            let is_taken = expected.contains("_PORT") || expected.contains("_SERVICE");
            assert!(!is_taken, "{expected}");
            count += 1;
        }
        assert!(count > 20, "{count}");
    }
}
