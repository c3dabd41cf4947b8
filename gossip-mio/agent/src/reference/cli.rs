//! `cli.md`, from the clap definitions.

use std::collections::BTreeMap;

use clap::{Arg, Command, CommandFactory};

use super::{check, codes, markdown, table};
use crate::Cli;
use crate::daemon::lines::STDIN_HELP;
use crate::help::COMMAND_GROUPS;

/// The options of all commands that contact an agent. The page lists them once.
const COMMON_OPTIONS: [&str; 5] = ["agent", "socket", "timeout", "output", "json"];

/// The length in bytes from which a repeated description becomes a link to its first occurrence.
const MIN_LINKED_LENGTH: usize = 80;

/// The first command that has each row.
type FirstUses = BTreeMap<[String; 3], String>;

/// The help of an argument, without the default that some spell out at the end.
pub(super) fn description(arg: &Arg) -> (String, Option<String>) {
    let help = arg
        .get_help()
        .unwrap_or_else(|| panic!("{arg:?} has no help"))
        .to_string();
    match help.split_once(" [default: ") {
        Some((help, default)) => (markdown(help), default.strip_suffix(']').map(Into::into)),
        None => (markdown(&help), None),
    }
}

fn row(arg: &Arg) -> [String; 3] {
    let short = arg.get_short().map(|short| format!("-{short}, "));
    let (mut help, default) = description(arg);
    let (mut defaults, mut choices) = (Vec::from_iter(default), Vec::new());
    if arg.get_action().takes_values() {
        let given = arg
            .get_default_values()
            .iter()
            .filter(|value| !value.is_empty());
        defaults.extend(given.map(|value| value.to_string_lossy().into_owned()));
        choices = arg.get_possible_values();
    }
    if !choices.is_empty() {
        help += &format!(
            ". One of {}",
            codes(choices.iter().map(|one| one.get_name()))
        );
    }
    [
        format!("`{}{arg}`", short.unwrap_or_default()),
        codes(defaults),
        help,
    ]
}

/// The row of an argument of the command `name`, without a long description that the page has.
fn linked_row(arg: &Arg, name: &str, first_uses: &mut FirstUses) -> [String; 3] {
    let row = row(arg);
    let first = first_uses
        .entry(row.clone())
        .or_insert_with(|| name.to_owned());
    let [argument, default, mut help] = row;
    if first != name && help.len() >= MIN_LINKED_LENGTH {
        help = format!("As for [`{first}`](#{})", first.replace(' ', "-"));
    }
    [argument, default, help]
}

fn arguments(rows: impl Iterator<Item = [String; 3]>) -> String {
    let rows: Vec<_> = rows.collect();
    match rows.is_empty() {
        true => String::new(),
        false => table(["Argument", "Default", "Description"], &rows) + "\n",
    }
}

/// The section of a command, followed by those of its subcommands.
fn section(parent: &str, command: &Command, first_uses: &mut FirstUses) -> String {
    let name = format!("{parent} {}", command.get_name());
    let about = command.get_long_about().or(command.get_about()).unwrap();
    let mut text = format!("### {name}\n\n");
    for paragraph in about.to_string().split("\n\n") {
        text += &format!("{}.\n\n", markdown(paragraph.trim_end_matches('.')));
    }
    let is_client = command.get_arguments().any(|arg| arg.get_id() == "agent");
    let is_own = |arg: &&Arg| {
        let id = arg.get_id().as_str();
        !(id == "help" || arg.is_global_set() || is_client && COMMON_OPTIONS.contains(&id))
    };
    // The test of `configuration.md` checks that it has every agent flag with a variable.
    let is_setting = |arg: &&Arg| name == "gossip agent" && arg.get_env().is_some();
    let (settings, others): (Vec<&Arg>, Vec<&Arg>) =
        command.get_arguments().filter(is_own).partition(is_setting);
    if !settings.is_empty() {
        let rows = settings.into_iter().map(row);
        let flags = rows.map(|[flag, ..]| flag).collect::<Vec<_>>().join(", ");
        text += &format!("[Configuration](configuration.md) describes these flags: {flags}.\n\n");
    }
    text += &arguments(others.iter().map(|arg| linked_row(arg, &name, first_uses)));
    if let Some(more) = command.get_after_help() {
        text += &format!("```text\n{more}\n```\n\n");
    }
    let children = command
        .get_subcommands()
        .filter(|one| one.get_name() != "help");
    text.extend(children.map(|child| section(&name, child, first_uses)));
    text
}

#[test]
fn the_cli_page_is_up_to_date() {
    let mut gossip = Cli::command();
    gossip.build();
    let command = |name: &str| gossip.find_subcommand(name).unwrap();
    let index = COMMAND_GROUPS.map(|(heading, names)| {
        let links = names
            .iter()
            .map(|name| format!("[`{name}`](#gossip-{name})"));
        [heading.to_owned(), links.collect::<Vec<_>>().join(", ")]
    });
    let common = command("status").get_arguments();
    let common = common.filter(|arg| arg.get_id() != "help");
    let mut first_uses = FirstUses::new();
    let groups = COMMAND_GROUPS.map(|(heading, names)| {
        let sections = names
            .iter()
            .map(|name| section("gossip", command(name), &mut first_uses));
        format!("## {heading}\n\n{}", sections.collect::<String>())
    });
    let parts = [
        ("index", table(["Group", "Commands"], &index)),
        ("common options", arguments(common.map(row))),
        ("commands", groups.concat()),
        ("stdin", format!("```text\n{STDIN_HELP}\n```")),
    ];
    check("cli", &parts);
}
