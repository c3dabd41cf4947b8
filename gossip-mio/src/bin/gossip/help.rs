//! The parts of `--help` that clap does not derive: command groups, events and HTTP routes.

use std::fmt::Write;

use clap::{Command, CommandFactory};

use crate::Cli;
#[cfg(unix)]
use crate::control::routes::ROUTES;
use crate::lines::STDIN_HELP;
use crate::schema;

/// Every subcommand under its heading. Commands that a platform lacks are skipped.
#[rustfmt::skip]
pub(crate) const COMMAND_GROUPS: [(&str, &[&str]); 8] = [
    ("Run a node", &["agent", "demo", "config"]),
    ("Inspect the cluster", &["status", "members", "member", "neighbours", "top", "events", "metrics"]),
    ("Shared map", &["get", "ls", "watch", "put", "keep", "resolve", "delete"]),
    ("Attributes and messages", &["set", "unset", "agree", "broadcast", "query"]),
    ("Administration", &["join", "leave", "forget", "reload", "keys", "store"]),
    ("Health checks", &["check", "wait"]),
    ("Troubleshooting", &["doctor", "reach", "debug", "dissect"]),
    ("Shell integration", &["completions", "man"]),
];

const FIRST_STEPS: &str = "\
Getting started:
  gossip demo
  gossip agent --name a --bind 127.0.0.1:7946 &
  gossip agent --name b --bind 127.0.0.1:7947 --seed 127.0.0.1:7946 &";

#[cfg(unix)]
const CLIENT_HELP: &str = "  gossip members --agent a

Most commands contact an agent on this host. If only one is running, --agent is optional. Run \
gossip help COMMAND for details.";

#[cfg(not(unix))]
const CLIENT_HELP: &str = "
The commands that contact a running agent need Unix sockets and are not available on this system.";

const EXIT_CODES: &str = "\
Exit codes: 0 success, 1 failure, 2 usage or configuration error, 3 agent not reachable, \
4 condition not met, 130 interrupted twice.";

/// The text after the options of `gossip --help`.
pub(crate) fn overview() -> String {
    format!("{FIRST_STEPS}\n{CLIENT_HELP}\n\n{EXIT_CODES}")
}

/// The command line with its subcommands listed by group, which clap cannot do by itself.
pub(crate) fn command() -> Command {
    let command = Cli::command();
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

/// The text after the options of `gossip agent --help`.
pub(crate) fn agent() -> String {
    let mut text = format!("{STDIN_HELP}\n\n{EVENTS_HELP}");
    for event in schema::events() {
        let _ = write!(text, "\n  {:<19}  {}", event.name, event.description);
        if !event.fields.is_empty() {
            let fields: Vec<_> = event.fields.iter().map(|field| field.0.as_str()).collect();
            let _ = write!(text, "\n{:23}Fields: {}", "", fields.join(", "));
        }
    }
    text += VALUE_EVENT;
    #[cfg(unix)]
    {
        text += API_HELP;
        for route in ROUTES {
            let (method, path, summary) = (route.method, route.path, route.summary);
            let _ = write!(text, "\n  {method:<4} {path:<18}  {summary}");
            if !route.input.is_empty() {
                let kind = if method == "GET" {
                    "Parameters"
                } else {
                    "Body"
                };
                let _ = write!(text, "\n{:27}{kind}: {}", "", route.input.join(", "));
            }
        }
        text += RESERVED_HELP;
    }
    text
}

const EVENTS_HELP: &str = "\
With --json, each log line is an object with t (seconds since the start), time (RFC 3339, UTC), \
event and the event's fields. Values that are not UTF-8 appear as {\"hex\": \"00ff\"}. Events:";

/// Only the agent's own output has this event, so the schema of the API does not list it.
const VALUE_EVENT: &str = "
  value                The result of get on --stdin, one line per sibling.
                       Fields: id, name, key, value, stamp, siblings, deleted";

#[cfg(unix)]
const API_HELP: &str = "

The control socket serves HTTP/1.1 and JSON, and --http serves the GET routes over TCP:
  curl --unix-socket PATH http://localhost/v1/status

Routes (optional inputs are in brackets):";

#[cfg(unix)]
const RESERVED_HELP: &str = "

Query topics that start with gossip/ are reserved. Agents answer them automatically.";

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;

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
    fn the_command_list_fits_80_columns() {
        let help = command().term_width(80).render_help().to_string();
        assert!(help.contains("\nShared map:\n  get "), "{help}");
        for line in help.lines() {
            assert!(line.chars().count() <= 80, "{line}");
        }
    }
}
