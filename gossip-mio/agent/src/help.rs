//! The parts of `gossip --help` that clap does not derive: command groups, first steps and topics.

use std::ffi::OsString;
use std::fmt::Write;

use clap::Command;

use crate::daemon::help::{TOPICS, topic};

pub(crate) const MAX_WIDTH: usize = 100;

/// Every subcommand under its heading. Commands that a platform lacks are skipped.
#[rustfmt::skip]
pub(crate) const COMMAND_GROUPS: [(&str, &[&str]); 8] = [
    ("Run a node", &["agent", "demo", "config"]),
    ("Inspect the cluster", &["status", "members", "member", "neighbours", "rtt", "top", "events", "metrics"]),
    ("Shared map", &["get", "ls", "watch", "mirror", "put", "keep", "resolve", "add", "batch", "delete", "export", "import"]),
    ("Attributes, member state and messages", &["set", "unset", "agree", "state", "broadcast", "query"]),
    ("Administration", &["join", "leave", "forget", "mark-synced", "reload", "keygen", "keys", "store"]),
    ("Health checks", &["check", "wait"]),
    ("Troubleshooting", &["doctor", "reach", "debug", "dissect"]),
    ("Shell integration", &["completions", "man"]),
];

const FIRST_STEPS: &str = "\
Getting started:
  gossip demo
  gossip agent --dev --name a --bind 127.0.0.1:7946 &
  gossip agent --dev --name b --bind 127.0.0.1:7947 --seed 127.0.0.1:7946 &";

const CLIENT_HELP: &str = "  gossip members --agent a

Most commands contact an agent on this host. If only one is running, --agent is optional. Run \
gossip help COMMAND for details.";

const EXIT_CODES: &str = "\
Exit codes: 0 success, 1 failure, 2 usage or configuration error, 3 agent not reachable, \
4 condition not met, 130 interrupted twice.";

/// The text after the options of `gossip --help`.
pub(crate) fn overview() -> String {
    format!("{FIRST_STEPS}\n{CLIENT_HELP}\n\n{TOPICS}\n\n{EXIT_CODES}")
}

/// The text to print if the arguments are `gossip help TOPIC`. clap has help only for commands.
pub(crate) fn requested_topic(arguments: &[OsString]) -> Option<String> {
    let text = match arguments {
        [_, help, name] if help == "help" => topic(name.to_str()?)?,
        _ => return None,
    };
    // clap wraps the text to the terminal.
    let page = Command::new("gossip").about(text).help_template("{about}");
    Some(page.max_term_width(MAX_WIDTH).render_help().to_string())
}

/// The command line with its subcommands listed by group, which clap cannot do by itself.
pub(crate) fn with_groups(command: Command) -> Command {
    let styles = command.get_styles();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    // Writing to a string cannot fail.
    for (heading, names) in COMMAND_GROUPS {
        let mut rows = String::new();
        for one in names
            .iter()
            .filter_map(|name| command.find_subcommand(name))
        {
            let (name, about) = (one.get_name(), one.get_about().cloned().unwrap_or_default());
            let _ = writeln!(rows, "  {literal}{name:<11}{literal:#}  {about}");
        }
        if !rows.is_empty() {
            let _ = write!(template, "\n{header}{heading}:{header:#}\n{rows}");
        }
    }
    let _ = write!(
        template,
        "\n{header}Options:{header:#}\n{{options}}{{after-help}}"
    );
    command.help_template(template)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::Cli;

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let command = Cli::command();
        let mut all: Vec<_> = command.get_subcommands().map(Command::get_name).collect();
        let mut grouped = COMMAND_GROUPS.map(|(_, names)| names).concat();
        all.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, all);
    }

    #[test]
    fn every_listed_topic_has_help_and_hides_no_command() {
        for line in TOPICS.lines().skip(1) {
            let words: Vec<OsString> = line.split_whitespace().take(3).map(Into::into).collect();
            let is_command = Cli::command().find_subcommand(&words[2]).is_some();
            assert_ne!(requested_topic(&words).is_some(), is_command, "{line}");
        }
    }

    #[test]
    fn the_command_list_fits_80_columns() {
        let help = with_groups(Cli::command())
            .term_width(80)
            .render_help()
            .to_string();
        assert!(help.contains("\nShared map:\n  get "), "{help}");
        for line in help.lines() {
            assert!(line.chars().count() <= 80, "{line}");
        }
    }
}
