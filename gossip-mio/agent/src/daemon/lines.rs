//! The commands that `gossip agent --stdin` reads.

use std::error::Error;
use std::io;
use std::time::Duration;

use gossip_mio::Handle;
use gossip_mio::gossip_core::{Command, CommandError, Key, Node, Policy, Value};

use super::event_log::EventLog;
use crate::base::parse;
use crate::base::stream::{InputLine, LineReader};
use crate::output::report::{Line, print_diagnostic};
use crate::output::{log, map};

/// The help text that lists the commands.
pub(crate) const STDIN_HELP: &str = "\
Commands for --stdin, one per line of at most 128 KiB; # starts a comment line:
  set KEY=VALUE         Set an attribute of this node
  unset KEY             Delete an attribute of this node
  put KEY=VALUE         Write a map key; the last write wins
  keep KEY=VALUE        Write a map key; concurrent writes are kept as siblings
  get KEY               Print the values of a map key
  resolve KEY=VALUE     Replace all siblings of a map key
  delete KEY            Delete a map key
  watch PREFIX...       Log map changes only for these prefixes, or for all
  broadcast TOPIC=TEXT  Send a message to all other members
  leave                 Leave the cluster and exit";

/// A parsed input line.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum LineCommand {
    Command(Command),
    Get(Key),
}

type LineError = Box<dyn Error + Send + Sync>;

impl LineCommand {
    /// Parses a line.
    pub(crate) fn by(line: &str) -> Result<Self, LineError> {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        let pair = |usage: &str| pair(rest, usage);
        let key = |usage: &str| named(rest, usage);
        let put = |(key, value), policy| Command::Put {
            key,
            value,
            policy,
            lifetime: None,
        };
        Ok(Self::Command(match word {
            "get" => return Ok(Self::Get(key("get KEY")?)),
            "set" => {
                let (key, value) = pair("set KEY=VALUE")?;
                Command::Set { key, value }
            }
            "unset" => Command::Unset {
                key: key("unset KEY")?,
            },
            "put" => put(pair("put KEY=VALUE")?, Policy::LastWriteWins),
            "keep" => put(pair("keep KEY=VALUE")?, Policy::KeepSiblings),
            "resolve" => {
                let (key, value) = pair("resolve KEY=VALUE")?;
                let value = Some(value);
                Command::Resolve { key, value }
            }
            "delete" => Command::Delete {
                key: key("delete KEY")?,
            },
            "watch" => Command::WatchMap {
                prefixes: rest
                    .split_whitespace()
                    .map(Key::new)
                    .collect::<Result<_, _>>()?,
            },
            "broadcast" => {
                let (name, payload) = pair("broadcast TOPIC=TEXT")?;
                Command::Broadcast { name, payload }
            }
            "leave" => Command::Leave,
            _ => {
                return Err(
                    "unknown command: use set, unset, put, keep, get, resolve, delete, watch, \
                     leave or broadcast TOPIC=TEXT"
                        .into(),
                );
            }
        }))
    }

    /// Executes the command, and prints the result of a `get`.
    fn act(self, handle: &Handle, events: &EventLog) -> Result<(), LineError> {
        let needs_map = matches!(
            self,
            Self::Get(_) | Self::Command(Command::Delete { .. } | Command::Resolve { .. })
        );
        if needs_map
            && !handle.read(Node::has_cluster_map)
            && handle.wait_ready(SYNC_TIMEOUT).is_err()
        {
            let (error, remedy) = handle.read(map::unsynced_reason);
            return Err(format!("{error}: {remedy}").into());
        }
        let key = match self {
            Self::Command(Command::Delete { key }) => {
                return match handle.delete(key)? {
                    true => Ok(()),
                    false => Err(handle.read(map::unknown_key).into()),
                };
            }
            Self::Command(command) => return Ok(handle.command(command)?),
            Self::Get(key) => key,
        };
        for line in Line::values(handle, &key) {
            events.reply(&line);
        }
        Ok(())
    }
}

fn pair(text: &str, usage: &str) -> Result<(Key, Value), LineError> {
    if !text.contains('=') {
        return Err(format!("missing '=': use {usage}").into());
    }
    parse::pair(text)
}

fn named(text: &str, usage: &str) -> Result<Key, LineError> {
    if text.is_empty() {
        return Err(format!("missing key: use {usage}").into());
    }
    Ok(Key::new(text)?)
}

/// How long a line that needs the map waits for it, like a command with the default `--timeout`.
const SYNC_TIMEOUT: Duration = Duration::from_secs(15);

/// The maximum line length in bytes. Larger values need `gossip put --file`.
const MAX_LINE_BYTES: usize = 128 * 1024;

/// Executes the commands on standard input until it is closed.
pub(super) fn run_stdin_commands(handle: &Handle, events: &EventLog) {
    let mut input = LineReader::new(io::stdin().lock(), MAX_LINE_BYTES);
    loop {
        let line = match input.read() {
            Ok(Some(InputLine::Text(line))) => line,
            Ok(Some(InputLine::TooLong)) => {
                log::rejection("the line is longer than 128 KiB");
                continue;
            }
            Ok(Some(InputLine::NotUtf8)) => {
                log::rejection("the line is not valid UTF-8");
                continue;
            }
            Ok(None) => return,
            Err(e) => {
                return print_diagnostic("warning", &format!("cannot read standard input: {e}"));
            }
        };
        let line = line.trim_start();
        if line.contains('\r') {
            let sentence =
                "a CR on standard input does not end a command: end lines with LF or CRLF";
            print_diagnostic("warning", sentence);
        }
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let done = LineCommand::by(line).and_then(|asked| asked.act(handle, events));
        if let Err(error) = done {
            let remedy = match error.downcast_ref::<CommandError>() {
                Some(CommandError::Unresolved { siblings }) => format!(
                    "this key has {siblings} concurrent values: print them with get KEY, replace them with resolve KEY=VALUE"
                ),
                _ => error.to_string(),
            };
            log::rejection(&format!("{}: {remedy}", parse::shorten(line)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> Key {
        Key::new(text).unwrap()
    }

    #[test]
    fn parses_each_command() {
        let value = Value::new("b=c").unwrap();
        let put = Command::put(key("a"), value.clone());
        assert_eq!(
            LineCommand::by("put a=b=c").unwrap(),
            LineCommand::Command(put)
        );
        assert_eq!(
            LineCommand::by("get a b").unwrap(),
            LineCommand::Get(key("a b"))
        );
        let prefixes = vec![key("a"), key("b")];
        let watch = Command::WatchMap { prefixes };
        assert_eq!(
            LineCommand::by("watch a b").unwrap(),
            LineCommand::Command(watch)
        );
        let (name, payload) = (key("put"), value.clone());
        let broadcast = Command::Broadcast { name, payload };
        let asked = LineCommand::by("broadcast put=b=c").unwrap();
        assert_eq!(asked, LineCommand::Command(broadcast));
        let set = Command::Set {
            key: key("a"),
            value,
        };
        assert_eq!(
            LineCommand::by("set a=b=c").unwrap(),
            LineCommand::Command(set)
        );
    }

    #[test]
    fn invalid_line_gets_a_usage_message() {
        for (line, expected) in [
            ("put a", "missing '=': use put KEY=VALUE"),
            ("resolve", "missing '=': use resolve KEY=VALUE"),
            ("get", "missing key: use get KEY"),
            ("delete ", "missing key: use delete KEY"),
            ("unset", "missing key: use unset KEY"),
        ] {
            assert_eq!(
                LineCommand::by(line).unwrap_err().to_string(),
                expected,
                "{line}"
            );
        }
        // A typo must not be sent to the cluster.
        for line in ["hello", "", "role=db", "sett a=b"] {
            let refused = LineCommand::by(line).unwrap_err().to_string();
            assert!(
                refused.contains("unknown command: use set, unset"),
                "{line}: {refused}"
            );
        }
    }
}
