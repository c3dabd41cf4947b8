//! The parts of `gossip --help` that clap does not derive: command groups and first steps.

use std::fmt::Write;

use clap::Command;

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
  gossip agent --name a --bind 127.0.0.1:7946 &
  gossip agent --name b --bind 127.0.0.1:7947 --seed 127.0.0.1:7946 &";

const CLIENT_HELP: &str = "  gossip members --agent a

Most commands contact an agent on this host. If only one is running, --agent is optional. Run \
gossip help COMMAND for details.";

const EXIT_CODES: &str = "\
Exit codes: 0 success, 1 failure, 2 usage or configuration error, 3 agent not reachable, \
4 condition not met, 130 interrupted twice.";

/// The text after the options of `gossip --help`.
pub(crate) fn overview() -> String {
    format!("{FIRST_STEPS}\n{CLIENT_HELP}\n\n{EXIT_CODES}")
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
