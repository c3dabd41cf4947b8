//! `gossip state`: the keys that belong to one member.

use std::io::{self, Write as _};

use clap::{Args, Subcommand};
use gossip_mio::gossip_core::{self, AtomicBatch, Command, Key};
use serde_json::Value;

use super::events::{Limit, read_stream};
use super::link::encoded;
use super::map::{ttl, warn_if_unsynced};
use super::options::ClientOptions;
use super::print::{count, items, part, print, text};
use super::write::{Batch, Write};
use crate::base::failure::Failure;
use crate::output::report::print_stderr;
use crate::output::table::{Cell, head};

/// The width beyond which `ls` and `watch` shorten a value.
const MAX_VALUE_CHARS: usize = 1024;

#[derive(Debug, Subcommand)]
pub(crate) enum State {
    /// Write keys of the agent's own state atomically
    #[command(mut_arg("words", |words| words.help(
        "KEY VALUE, or one or more KEY=VALUE. Keys have up to 512 bytes, values up to 1 MiB"
    )))]
    Put(Write),
    Delete(Delete),
    /// Write and delete keys of the agent's own state atomically
    ///
    /// A batch holds up to 2048 keys and 4 MiB.
    Batch(Batch),
    Get(Get),
    Ls(Ls),
    Watch(Watch),
}

/// Delete keys of the agent's own state atomically
#[derive(Args, Debug)]
pub(crate) struct Delete {
    /// The keys; one without a value is ignored
    #[arg(required = true, value_name = "KEY", value_parser = Key::new)]
    keys: Vec<Key>,

    #[command(flatten)]
    client: ClientOptions,
}

/// Print the value of a key in one member's state
#[derive(Args, Debug)]
pub(crate) struct Get {
    /// The key
    #[arg(value_parser = Key::new)]
    key: Key,

    /// The owner's name or id. Defaults to the agent itself
    #[arg(long, value_name = "NAME")]
    member: Option<String>,

    /// Print the exact bytes, without a newline
    #[arg(long, conflicts_with_all = ["json", "output"])]
    raw: bool,

    #[command(flatten)]
    client: ClientOptions,
}

/// List the keys of all members, with each owner's status
#[derive(Args, Debug)]
pub(crate) struct Ls {
    /// Only keys with this prefix
    #[arg(default_value = "")]
    prefix: String,

    /// Only the keys of this member, by name or id
    #[arg(long, value_name = "NAME")]
    member: Option<String>,

    #[command(flatten)]
    client: ClientOptions,
}

/// Print the keys of all members, then stream their changes
///
/// A snapshot replaces everything that was printed of its member before.
#[derive(Args, Debug)]
pub(crate) struct Watch {
    /// Only keys with this prefix
    #[arg(default_value = "")]
    prefix: String,

    #[command(flatten)]
    limit: Limit,

    #[command(flatten)]
    client: ClientOptions,
}

impl State {
    pub(super) fn run(self) -> Result<(), Failure> {
        match self {
            Self::Put(options) => options.run_as_batch(Command::update_state),
            Self::Batch(options) => options.run(Command::update_state),
            Self::Delete(Delete { keys, client }) => {
                let batch = keys
                    .into_iter()
                    .fold(AtomicBatch::new(), AtomicBatch::delete);
                client.command(&Command::update_state(batch))
            }
            Self::Get(options) => options.run(),
            Self::Ls(options) => options.run(),
            Self::Watch(options) => options.run(),
        }
    }
}

impl Get {
    fn run(self) -> Result<(), Failure> {
        let (link, key) = (self.client.link()?, self.key.as_str());
        let status = link.get("/v1/status")?;
        warn_if_unsynced(&status);
        let own = part(&status, "name").as_str().unwrap_or_default();
        let member = self.member.as_deref().unwrap_or(own);
        let found = link.get(&format!(
            "/v1/state/{}?member={}",
            encoded(key),
            encoded(member)
        ))?;
        let Some(entry) = found.pointer("/0/entries/0") else {
            return Err(Failure::Runtime(format!(
                "key {key} not found in the state of {member}: list the keys with gossip state ls"
            )));
        };
        if self.raw {
            let value = serde_json::from_value::<gossip_core::Value>(part(entry, "value").clone());
            let mut out = io::stdout().lock();
            out.write_all(value.map_err(io::Error::from)?.as_bytes())?;
            return Ok(out.flush()?);
        }
        if self.client.is_json() {
            return self.client.confirm(&found);
        }
        self.client.report().text(&text(entry, "value"))?;
        if !part(entry, "ttl_s").is_null() {
            print_stderr(&[format!("expires in {}", ttl(entry))]);
        }
        Ok(())
    }
}

impl Ls {
    fn run(self) -> Result<(), Failure> {
        let link = self.client.link()?;
        warn_if_unsynced(&link.get("/v1/status")?);
        let mut target = format!("/v1/state?prefix={}", encoded(&self.prefix));
        if let Some(member) = &self.member {
            target += &format!("&member={}", encoded(member));
        }
        let (mut after, mut objects, mut rows) = (String::new(), Vec::new(), Vec::new());
        while let Value::Array(page) = link.get(&format!("{target}&after={after}"))?
            && let Some(last) = page.last()
        {
            after = text(part(last, "owner"), "id");
            match self.client.is_json() {
                true => objects.extend(page.iter().map(Value::to_string)),
                false => rows.extend(page.iter().flat_map(rows_of)),
            }
        }
        let mut report = self.client.report();
        if self.client.is_json() {
            return Ok(report.text(&format!("[{}]", objects.join(",")))?);
        }
        rows.sort();
        let rows: Vec<Vec<Cell>> = rows
            .into_iter()
            .map(|row| row.map(Cell::from).into())
            .collect();
        print(
            &mut report,
            &["MEMBER", "STATUS", "KEY", "VALUE", "TTL"],
            &rows,
        )
    }
}

fn rows_of(state: &Value) -> impl Iterator<Item = [String; 5]> {
    let owner = part(state, "owner");
    items(part(state, "entries")).iter().map(|entry| {
        let (name, status) = (text(owner, "name"), text(owner, "status"));
        [
            name,
            status,
            text(entry, "key"),
            short_value(entry),
            ttl(entry),
        ]
    })
}

fn short_value(entry: &Value) -> String {
    let value = text(entry, "value");
    let start = head(&value, MAX_VALUE_CHARS);
    let ellipsis = if start.len() < value.len() { "…" } else { "" };
    format!("{start}{ellipsis}")
}

impl Watch {
    fn run(self) -> Result<(), Failure> {
        let target = format!("/v1/watch_state?prefix={}", encoded(&self.prefix));
        let mut report = self.client.report();
        read_stream(&self.client, &target, &self.limit, |update| {
            match self.client.is_json() {
                true => report.text(&update.to_string())?,
                false => lines_of(update).try_for_each(|line| report.text(&line))?,
            }
            Ok(true)
        })
    }
}

fn lines_of(update: &Value) -> impl Iterator<Item = String> {
    let (owner, entries) = (part(update, "owner"), items(part(update, "entries")));
    let keys = u64::try_from(entries.len()).unwrap_or(u64::MAX);
    let summary = match part(update, "change").as_str() {
        Some("snapshot") => Some(format!("snapshot of {}", count(keys, "key"))),
        Some("ended") => Some("state ended".to_owned()),
        _ => entries.is_empty().then(|| "keys unchanged".to_owned()),
    };
    let entries = entries.iter().map(|entry| match part(entry, "value") {
        Value::Null => format!("{} deleted", text(entry, "key")),
        _ => format!("{} = {}", text(entry, "key"), short_value(entry)),
    });
    let (name, status) = (text(owner, "name"), text(owner, "status"));
    summary
        .into_iter()
        .chain(entries)
        .map(move |line| format!("{name} ({status}): {line}"))
}
