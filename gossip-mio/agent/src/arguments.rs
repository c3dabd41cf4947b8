//! Rewrites the command line before clap parses it.
//!
//! Client options may precede the subcommand, long options may have one dash, and Serf's spellings
//! are translated or explained. Only command lines that clap would reject are changed.

use std::ffi::OsString;

use clap::Command;

use crate::base::variables;
use crate::settings::tuning_key;

/// The client options that may precede the subcommand, and whether they take a value.
const LEADING_OPTIONS: [(&str, bool); 8] = [
    ("-a", true),
    ("--agent", true),
    ("--socket", true),
    ("--timeout", true),
    ("-o", true),
    ("--output", true),
    ("--json", false),
    ("--color", true),
];

/// What corresponds to one of Serf's commands or options.
#[derive(Clone, Copy)]
enum Equivalent {
    /// The same thing under another name, which is substituted.
    Renamed(&'static str),
    /// Something that needs other arguments. The text is the remedy.
    Different(&'static str),
}

use Equivalent::{Different, Renamed};

/// Serf's commands, and common guesses for which the most similar name would mislead.
#[rustfmt::skip]
const OTHER_COMMANDS: [(&str, Equivalent); 11] = [
    ("info", Renamed("status")),
    ("monitor", Renamed("events")),
    ("reachability", Renamed("reach")),
    ("version", Renamed("--version")),
    ("event", Different("use gossip broadcast TOPIC TEXT to send one, or gossip events to follow them")),
    ("force-leave", Different("use gossip forget NAME, with --expel if the member is running")),
    ("tags", Different("use gossip set KEY=VALUE or gossip unset KEY")),
    ("backup", Different("use gossip export, or gossip store export for a stopped agent")),
    ("snapshot", Different("use gossip export and gossip import")),
    ("restore", Different("use gossip import FILE")),
    ("send", Different("use gossip broadcast TOPIC TEXT, or gossip query TOPIC TEXT --name NAME for one member")),
];

/// Serf's options, by the subcommand that they are given to. The first match applies, and an empty
/// subcommand matches all.
#[rustfmt::skip]
const SERF_OPTIONS: &[(&str, &str, Equivalent)] = &[
    ("agent", "join", Renamed("seed")),
    ("agent", "retry-join", Renamed("seed")),
    ("agent", "node", Renamed("name")),
    ("agent", "tag", Renamed("set")),
    ("agent", "config-file", Different("use --config with a TOML file; see gossip config --help")),
    ("agent", "discover", Different("there is no mDNS discovery, so give --seed a DNS or SRV name")),
    ("agent", "encrypt", Different("write the key to a file and use --key-file FILE")),
    ("agent", "event-handler", Different("add an [[on]] section to the config file; see gossip config --help")),
    ("agent", "iface", Different("use --bind IP:PORT, or --advertise INTERFACE")),
    ("agent", "keyring-file", Different("use --key-file FILE, with one key per line")),
    ("agent", "profile", Different("set preset to lan, wan, local or low_traffic in the config file")),
    ("agent", "rejoin", Different("use --state DIR, with which an agent always rejoins")),
    ("agent", "retry-interval", Different("remove it, because seeds are retried until one answers")),
    ("agent", "retry-max", Different("remove it, because seeds are retried until one answers")),
    ("agent", "role", Different("use --set role=ROLE")),
    ("agent", "rpc-addr", Different("use --socket PATH, or --http IP:PORT for read-only access over TCP")),
    ("agent", "snapshot", Different("use --state DIR")),
    ("agent", "syslog", Different("the agent logs to standard output, so run it under systemd or pipe it to logger")),
    ("agent", "tags-file", Different("use --state DIR, which stores attributes")),
    ("keys", "install", Different("use gossip keys add")),
    ("keys", "list", Different("use gossip keys list")),
    ("keys", "remove", Different("use gossip keys remove")),
    ("keys", "use", Different("use gossip keys use")),
    ("members", "detailed", Renamed("long")),
    ("members", "tag", Renamed("where")),
    ("query", "node", Renamed("name")),
    ("query", "tag", Renamed("where")),
    ("", "format", Renamed("output")),
    ("", "rpc-addr", Different("commands reach a local agent over a Unix socket, so use --agent NAME or --socket PATH")),
    ("", "rpc-auth", Different("remove it, because file permissions protect the control socket")),
];

/// Returns the arguments, including the program name, as `program` defines them.
///
/// # Errors
/// A message with a remedy, for a Serf command or option that has no direct equivalent, or for a
/// setting that has no flag.
pub(crate) fn normalised(
    program: &Command,
    arguments: impl IntoIterator<Item = OsString>,
) -> Result<Vec<OsString>, String> {
    let mut arguments = arguments.into_iter().peekable();
    let mut result = Vec::from_iter(arguments.next());
    let (mut command, mut leading) = (program, Vec::new());
    while command.has_subcommands() {
        let Some(word) = arguments.peek().and_then(|word| word.to_str()) else {
            break;
        };
        if let Some(length) = leading_option_length(word) {
            leading.extend(arguments.by_ref().take(length));
            continue;
        }
        let word = match result.len() {
            1 if program.find_subcommand(word).is_none() => command_name(word)?,
            _ if command.get_name() == "state" => state_command_name(word)?,
            _ => word,
        };
        let child = command.find_subcommand(word);
        if child.is_none() && word != "--version" {
            break;
        }
        result.push(word.into());
        arguments.next();
        let Some(child) = child else { break };
        command = child;
    }
    // Without a subcommand, clap prints help or names the unknown word, and needs no options.
    if !command.is_subcommand_required_set() {
        result.append(&mut leading);
    }
    while let Some(word) = arguments.next_if(|word| word != "--") {
        let renamed = word.to_str().map(|word| option(command, word));
        result.push(renamed.transpose()?.flatten().map_or(word, Into::into));
    }
    result.extend(arguments);
    Ok(result)
}

/// The number of arguments that a leading client option occupies, if `word` starts one.
fn leading_option_length(word: &str) -> Option<usize> {
    LEADING_OPTIONS.iter().find_map(|(name, takes_value)| {
        let is_short = !name.starts_with("--");
        match word.strip_prefix(name)? {
            "" if *takes_value => Some(2),
            rest => (rest.is_empty() || rest.starts_with('=') || is_short).then_some(1),
        }
    })
}

/// Translates the name of a Serf command, and returns any other word unchanged.
fn command_name(word: &str) -> Result<&str, String> {
    match OTHER_COMMANDS.iter().find(|(name, _)| *name == word) {
        Some((_, Renamed(ours))) => Ok(ours),
        Some((_, Different(remedy))) => Err(format!("unknown command {word}: {remedy}")),
        None => Ok(word),
    }
}

/// Refuses the guesses at a subcommand of `state` for which the most similar name would mislead.
fn state_command_name(word: &str) -> Result<&str, String> {
    let meant = match word {
        "set" | "add" | "write" | "update" => "put",
        "unset" | "rm" | "remove" => "delete",
        "list" | "show" => "ls",
        _ => return Ok(word),
    };
    Err(format!("unknown command {word}: use gossip state {meant}"))
}

/// The spelling of an option that `command` accepts, or `None` to leave the word alone.
fn option(command: &Command, word: &str) -> Result<Option<String>, String> {
    let (given, value) = word.split_at(word.find('=').unwrap_or(word.len()));
    let name = match (given.strip_prefix("--"), given.strip_prefix('-')) {
        (Some(name), _) => name,
        // `-all` is `-a ll`, and must not turn into `--all`.
        (None, Some(name)) if !starts_with_short_option(command, name) => name,
        _ => return Ok(None),
    };
    let is_defined = |name| {
        let mut options = command.get_arguments();
        options.any(|option| option.get_long() == Some(name))
    };
    if command.get_name() == "agent"
        && !is_defined(name)
        && let Some(key) = tuning_key(name)
    {
        let variable = variables::of_key(&key);
        return Err(format!(
            "unknown option {given}: set {key} in the config file, or the variable {variable}"
        ));
    }
    let applies = |(of, serf, _): &&(&str, &str, _)| {
        *serf == name && (of.is_empty() || *of == command.get_name())
    };
    let ours = match SERF_OPTIONS.iter().find(applies) {
        _ if is_defined(name) => name,
        Some((.., Renamed(ours))) if is_defined(ours) => ours,
        Some((.., Different(remedy))) => return Err(format!("unknown option {given}: {remedy}")),
        // With two dashes, clap reports the whole word and suggests a similar option.
        _ if name.len() > 1 && name.starts_with(char::is_alphabetic) => name,
        _ => return Ok(None),
    };
    Ok(Some(format!("--{ours}{value}")))
}

/// Whether clap reads `-{name}` as a short option, with or without an attached value.
fn starts_with_short_option(command: &Command, name: &str) -> bool {
    let mut shorts = command.get_arguments().filter_map(clap::Arg::get_short);
    shorts.any(|short| name.starts_with(short))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::Cli;

    fn rewritten(line: &str) -> Result<String, String> {
        let words = ["gossip"].into_iter().chain(line.split(' '));
        let words = normalised(&Cli::command(), words.map(Into::into))?;
        Ok(words[1..].join(" ".as_ref()).into_string().unwrap())
    }

    #[test]
    fn other_spellings_become_command_lines_that_parse() {
        for (given, expected) in [
            ("-a x members", "members -a x"),
            ("-a members members", "members -a members"),
            ("-ax --json get k", "get -ax --json k"),
            (
                "--socket=/s keys -o json list",
                "keys list --socket=/s -o json",
            ),
            ("--timeout 1s put -- -a -b", "put --timeout 1s -- -a -b"),
            ("--color never info", "status --color never"),
            (
                "agent -node=a -join x --retry-join=y -tag k=v=w -bind 127.0.0.1:1",
                "agent --name=a --seed x --seed=y --set k=v=w --bind 127.0.0.1:1",
            ),
            (
                "members -status=alive -tag role=db -detailed -format=json",
                "members --status=alive --where role=db --long --output=json",
            ),
            ("query -node b role", "query --name b role"),
        ] {
            assert_eq!(rewritten(given).unwrap(), expected);
            let words = ["gossip"].into_iter().chain(expected.split(' '));
            Cli::command().try_get_matches_from(words).unwrap();
        }
        assert_eq!(rewritten("version").unwrap(), "--version");
        assert_eq!(rewritten("-a x help members").unwrap(), "help members");
    }

    #[test]
    fn valid_command_lines_are_unchanged() {
        for line in [
            "delete -all",
            "add k -5",
            "put k -1e3",
            "put info version",
            "put --file - k",
            "put k -- --format",
            "members -la x",
            "members -h",
            "-V",
            "keys --help",
            "reach -c3",
        ] {
            assert_eq!(rewritten(line).unwrap(), line);
        }
    }

    #[test]
    fn a_setting_without_a_flag_names_its_key_and_variable() {
        for (line, remedy) in [
            ("agent --preset wan", "GOSSIP_PRESET"),
            ("agent --phi-convict=12", "set protocol.phi_convict in"),
        ] {
            let message = rewritten(line).unwrap_err();
            assert!(message.contains(remedy), "{line}: {message}");
        }
        assert_eq!(rewritten("agent --fanout 4").unwrap(), "agent --fanout 4");
    }

    #[test]
    fn a_serf_spelling_without_an_equivalent_names_the_alternative() {
        for (line, remedy) in [
            (
                "agent -snapshot=/x",
                "unknown option -snapshot: use --state",
            ),
            ("agent --rpc-addr x", "--http"),
            ("members -rpc-addr=x", "--socket"),
            ("keys -list", "gossip keys list"),
            ("force-leave b", "gossip forget"),
        ] {
            let message = rewritten(line).unwrap_err();
            assert!(message.contains(remedy), "{line}: {message}");
        }
        // The value may be a secret.
        assert!(!rewritten("agent -encrypt=s3").unwrap_err().contains("s3"));
    }
}
