//! `gossip state`: the keys that belong to one member.

use std::io::{self, Write as _};

use clap::{Args, Subcommand};
use gossip_mio::gossip_core::{AtomicBatch, Command, Key, Status, Value};

use super::events::{Limit, read_stream};
use super::link::{Link, Received, encoded};
use super::listing::{LongArray, LongTable};
use super::map::{ttl, warn_if_unsynced};
use super::options::{ClientOptions, SyncOptions};
use super::print::screen;
use super::values::print_values;
use super::write::{Batch, Write};
use crate::api::cluster;
use crate::api::data::{ChangeKind, OwnerState, WatchLine};
use crate::base::entry;
use crate::base::failure::Failure;
use crate::output::printable::{count, plain, plain_bytes};
use crate::output::report::{print_diagnostic, print_stderr};
use crate::output::table::head;

/// The size of the states that `state ls` holds in order to sort them.
const MAX_HELD_BYTES: usize = 4 << 20;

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
    #[command(mut_arg("allow_unsynced", |flag| flag.hide(true)))]
    Batch(Batch),
    Get(Get),
    Ls(Ls),
    Watch(Watch),
}

/// Delete keys of the agent's own state atomically
#[derive(Args, Debug)]
pub(crate) struct Delete {
    /// The keys; one without a value is ignored
    #[arg(required = true, value_name = "KEY", value_parser = entry::key)]
    keys: Vec<Key>,

    #[command(flatten)]
    client: ClientOptions,
}

/// Print the value of a key in one member's state
///
/// The value is escaped only on a terminal, as with gossip get. Warns if that member is suspect or
/// down, because the value may be outdated.
#[derive(Args, Debug)]
pub(crate) struct Get {
    /// The key
    #[arg(value_parser = entry::key)]
    key: Key,

    /// The owner's name or id. Defaults to the agent itself
    #[arg(long, value_name = "NAME")]
    member: Option<String>,

    /// Print the exact bytes, without a newline
    #[arg(long, conflicts_with_all = ["json", "output"])]
    raw: bool,

    #[command(flatten)]
    sync: SyncOptions,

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
    sync: SyncOptions,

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

    /// Print a line once the agent is synced and all first snapshots have been printed
    #[arg(long)]
    marker: bool,

    #[command(flatten)]
    limit: Limit,

    #[command(flatten)]
    sync: SyncOptions,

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
        let link = self.sync.apply(self.client.link()?);
        let key = self.key.as_str();
        let own = link.get_as::<cluster::Status>("/v1/status")?.value.name;
        let member = self.member.as_deref().unwrap_or(own.as_str());
        let found = link.get_as::<Vec<OwnerState>>(&format!(
            "/v1/state/{}?member={}",
            encoded(key),
            encoded(member)
        ))?;
        warn_if_unsynced(&link)?;
        let first = found
            .first()
            .and_then(|it| Some((it.owner.status, it.entries.first()?)));
        let Some((status, entry)) = first else {
            return Err(Failure::Runtime(format!(
                "key {key} not found in the state of {member}: list the keys with gossip state ls"
            )));
        };
        if matches!(status, Status::Suspect | Status::Down) {
            let sentence = format!(
                "{} is {status}, so this is its last known value",
                plain(member)
            );
            print_diagnostic("warning", &sentence);
        }
        if self.raw {
            let mut out = io::stdout().lock();
            out.write_all(entry.value.as_bytes())?;
            return Ok(out.flush()?);
        }
        if self.client.is_json() {
            return self.client.confirm(&found);
        }
        print_values(&[entry.value.as_bytes()])?;
        if entry.ttl_s.is_some() {
            print_stderr(&[format!("expires in {}", ttl(entry.ttl_s))]);
        }
        Ok(())
    }
}

impl Ls {
    fn run(self) -> Result<(), Failure> {
        let link = self.sync.apply(self.client.link()?);
        if !self.client.is_json() {
            return self.print_table(&link);
        }
        let mut array = LongArray::new();
        self.for_each_page(&link, |page| array.extend(&page.json))?;
        Ok(array.finish()?)
    }

    /// Pages arrive in the order of ids, but the table is sorted by name. States beyond
    /// [`MAX_HELD_BYTES`] are therefore dropped, and read again in their turn.
    fn print_table(&self, link: &Link) -> Result<(), Failure> {
        let (mut owners, mut bytes) = (Vec::new(), 0);
        self.for_each_page(link, |page| {
            bytes += page.json.len();
            let is_held = owners.is_empty() || bytes <= MAX_HELD_BYTES;
            for state in page.value {
                let name = state.owner.name.as_str().to_owned();
                owners.push((name, is_held.then_some(state)));
            }
            Ok(())
        })?;
        owners.sort_by_cached_key(|(name, _)| plain(name));
        let titles = ["MEMBER", "STATUS", "KEY", "VALUE", "TTL"];
        let mut report = self.client.report();
        let mut table = LongTable::new(titles);
        for (name, held) in owners {
            let states = match held {
                Some(state) => vec![state],
                // The member may have been removed since.
                None => link.find_as(&self.target(Some(&name)))?.unwrap_or_default(),
            };
            for row in states.iter().flat_map(rows_of) {
                table.push(&row)?;
            }
        }
        Ok(table.print(screen(), |line| report.text(line))?)
    }

    fn for_each_page(
        &self,
        link: &Link,
        mut visit: impl FnMut(Received<Vec<OwnerState>>) -> io::Result<()>,
    ) -> Result<(), Failure> {
        let (target, mut after) = (self.target(self.member.as_deref()), String::new());
        loop {
            let page = link.get_as::<Vec<OwnerState>>(&format!("{target}&after={after}"))?;
            if after.is_empty() {
                warn_if_unsynced(link)?;
            }
            let Some(last) = page.last() else {
                return Ok(());
            };
            after = last.owner.id.to_string();
            visit(page)?;
        }
    }

    fn target(&self, member: Option<&str>) -> String {
        let mut target = format!("/v1/state?prefix={}", encoded(&self.prefix));
        if let Some(member) = member {
            target += &format!("&member={}", encoded(member));
        }
        target
    }
}

fn rows_of(OwnerState { owner, entries }: &OwnerState) -> impl Iterator<Item = [String; 5]> {
    entries.iter().map(|entry| {
        [
            plain(owner.name.as_str()),
            owner.status.to_string(),
            plain(&entry.key),
            short_value(&entry.value),
            ttl(entry.ttl_s),
        ]
    })
}

fn short_value(value: &Value) -> String {
    let value = plain_bytes(value.as_bytes());
    let start = head(&value, MAX_VALUE_CHARS);
    let ellipsis = if start.len() < value.len() { "…" } else { "" };
    format!("{start}{ellipsis}")
}

impl Watch {
    fn run(self) -> Result<(), Failure> {
        let (prefix, marker) = (encoded(&self.prefix), self.marker);
        let target = format!("/v1/watch_state?prefix={prefix}&marker={marker}&no_wait");
        let link = self.sync.apply(self.client.link()?);
        let mut report = self.client.report();
        let visit = |update: &Received<WatchLine>| {
            match self.client.is_json() {
                true => report.text(&update.json)?,
                false => lines_of(update).try_for_each(|line| report.text(&line))?,
            }
            Ok(true)
        };
        read_stream(&link, link.listen(&target)?, &self.limit, visit)
    }
}

fn lines_of(update: &WatchLine) -> impl Iterator<Item = String> {
    let entries = update.entries.as_deref().unwrap_or_default();
    let summary = match update.change {
        ChangeKind::Snapshot => Some(format!("snapshot of {}", count(entries.len(), "key"))),
        ChangeKind::Ended => Some("state ended".to_owned()),
        ChangeKind::Synced => Some("synced".to_owned()),
        ChangeKind::Changes => entries.is_empty().then(|| "keys unchanged".to_owned()),
    };
    let entries = entries.iter().map(|entry| match &entry.value {
        None => format!("{} deleted", plain(&entry.key)),
        Some(value) => format!("{} = {}", plain(&entry.key), short_value(value)),
    });
    summary
        .into_iter()
        .chain(entries)
        .map(|line| match &update.owner {
            Some(owner) => format!("{} ({}): {line}", plain(owner.name.as_str()), owner.status),
            None => line,
        })
}
