//! Reads of the shared map: `gossip get`, `ls` and `watch`.

use std::io::{self, Write};

use clap::Args;
use gossip_mio::gossip_core::{Key, MAX_KEY, Value};

use super::events::{Span, follow, read_stream};
use super::link::{Link, Received, encoded, next_as};
use super::listing::{LongArray, LongTable};
use super::print::screen;
use super::summary::age;
use super::values::print_values;
use crate::api::cluster::{Event, Status};
use crate::api::data::{ChangeKind, MapEntry, MapLine};
use crate::base::entry;
use crate::base::failure::Failure;
use crate::client::options::{ClientOptions, SyncOptions};
use crate::output::printable::{plain, plain_bytes, width};
use crate::output::report::{print_diagnostic, print_stderr};
use crate::output::table::{amount, head, span, tail};

/// The width of the columns of `ls` other than the key and the value.
const METADATA_CHARS: usize = 28;

const WITHHELD: &str = "waiting until this agent has found its cluster: run gossip mark-synced if it is the only member";

/// Print the value of a map key, or each sibling on its own line
///
/// For a counter, prints the total. On a terminal, control characters and invalid UTF-8 are escaped.
/// A file or a pipe gets the bytes, and a newline after text that does not end in one; use --raw for
/// the exact bytes of any value. Text is UTF-8 without control characters other than tab, CR and LF.
/// A file or a pipe gets differing siblings only if each is one line of text. The remaining TTL goes
/// to standard error.
#[derive(Args, Debug)]
pub(crate) struct Get {
    /// The key
    #[arg(value_parser = entry::key)]
    key: Key,

    /// Print the exact bytes, without a newline. Fails if the key has siblings that differ
    #[arg(long, conflicts_with_all = ["json", "output"])]
    raw: bool,

    #[command(flatten)]
    sync: SyncOptions,

    #[command(flatten)]
    client: ClientOptions,
}

/// List map keys with their values, writers and remaining TTLs
///
/// The list is the agent's map at one instant. A key with siblings shows its newest value and their
/// number. Values over 1024 bytes are shortened and shown with their size. --json has them in full.
/// A list over 1 MiB is buffered in a private temporary file. If that cannot be written, a table is
/// buffered in memory.
#[derive(Args, Debug)]
pub(crate) struct Ls {
    /// Only keys with this prefix
    #[arg(default_value = "")]
    prefix: String,

    #[command(flatten)]
    sync: SyncOptions,

    #[command(flatten)]
    client: ClientOptions,
}

/// Stream changes to the shared map
///
/// Without --snapshot, prints events with their writers. A map_lagged or lagged line marks a gap,
/// and an agent started with --watch-map reports only those prefixes.
#[derive(Args, Debug)]
pub(crate) struct Watch {
    /// Only keys with this prefix
    #[arg(default_value = "")]
    prefix: String,

    /// Start with the current entries, and always reach the latest value of every key. --count then
    /// counts complete states
    #[arg(long, conflicts_with = "since")]
    snapshot: bool,

    #[command(flatten)]
    span: Span,

    #[command(flatten)]
    sync: SyncOptions,

    #[command(flatten)]
    client: ClientOptions,
}

impl Get {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let link = self.sync.apply(self.client.link()?);
        let key = encoded(self.key.as_str());
        if self.raw {
            let mut out = io::stdout().lock();
            out.write_all(&link.bytes(&format!("/v1/raw/{key}"))?)?;
            return Ok(out.flush()?);
        }
        let values = link.get_as::<Vec<MapEntry>>(&format!("/v1/map/{key}"))?;
        if self.client.is_json() {
            return Ok(self.client.report().text(&values.to_string())?);
        }
        print_values(&Vec::from_iter(values.iter().map(value_bytes)))?;
        for value in values.iter() {
            // Scripts capture standard output as the value.
            if value.ttl_s.is_some() {
                print_stderr(&[format!("expires in {}", ttl(value.ttl_s))]);
            }
        }
        Ok(())
    }
}

impl Ls {
    pub(super) fn run(&self) -> Result<(), Failure> {
        if self.client.is_json() {
            let mut array = LongArray::new();
            self.for_each_page("", |page| array.extend(&page.json))?;
            return Ok(array.finish()?);
        }
        let key_chars = (screen().saturating_sub(METADATA_CHARS) / 2).max(METADATA_CHARS / 2);
        let titles = ["KEY", "VALUE", "SIZE", "SIBLINGS", "WRITER", "AGE", "TTL"];
        let mut report = self.client.report();
        let mut table = LongTable::new(titles);
        self.for_each_page("&preview", |page| {
            page.iter()
                .try_for_each(|entry| table.push(&row(entry, key_chars)))
        })?;
        Ok(table.print(screen(), |line| report.text(line))?)
    }

    fn for_each_page(
        &self,
        parameters: &str,
        mut visit: impl FnMut(&Received<Vec<MapEntry>>) -> io::Result<()>,
    ) -> Result<(), Failure> {
        let link = self.sync.apply(self.client.link()?);
        let prefix = encoded(&self.prefix);
        let mut range = "all".to_owned();
        loop {
            let target = format!("/v1/map?prefix={prefix}&{range}{parameters}");
            let (length, mut pages) = link.download_with_length(&target)?;
            if range == "all" {
                warn_if_unsynced(&link)?;
            }
            let mut last_key = None;
            while let Some(page) =
                next_as::<Vec<MapEntry>>(&mut pages).map_err(|e| link.incomplete("listing", &e))?
            {
                let Some(last) = page.last() else {
                    return Ok(());
                };
                last_key = Some(encoded(&last.key));
                visit(&page)?;
            }
            // A stream that ends before its empty page was cut. A response with a length is the
            // single page of an agent that has not been restarted since an upgrade.
            let (Some(_), Some(after)) = (length, last_key) else {
                return Err(link.incomplete("listing", &io::ErrorKind::UnexpectedEof.into()));
            };
            range = format!("after={after}");
        }
    }
}

impl Watch {
    pub(super) fn run(&self) -> Result<(), Failure> {
        if self.snapshot {
            return self.follow_state();
        }
        let kinds = [
            "map_changed",
            "map_conflict",
            "map_dropped",
            "map_dropped_summary",
            "map_lagged",
        ];
        // An event without a key applies to every prefix.
        let wants = |event: &Event| {
            let key = event.key.as_deref();
            key.is_none_or(|key| key.starts_with(&self.prefix))
        };
        follow(&self.client, &kinds, &[], &self.span, wants)
    }

    fn follow_state(&self) -> Result<(), Failure> {
        let link = self.sync.apply(self.client.link()?);
        let stream = link.listen(&(watch_target(&self.prefix) + "&no_wait"))?;
        if !self.sync.allow_unsynced && link.get_as::<Status>("/v1/status")?.map_withheld {
            print_diagnostic("warning", WITHHELD);
        }
        let mut report = self.client.report();
        read_stream::<MapLine>(&link, stream, &self.span.limit, |line| {
            if self.client.is_json() {
                report.text(&line.json)?;
                return Ok(line.complete);
            }
            if matches!(line.change, ChangeKind::Snapshot) {
                report.text("snapshot")?;
            }
            for entry in &line.entries {
                let key = plain(&entry.key);
                report.text(&match &entry.value {
                    Some(value) => format!("{key} = {}", plain_bytes(value.as_bytes())),
                    None => format!("{key} deleted"),
                })?;
            }
            Ok(line.complete)
        })
    }
}

pub(super) fn watch_target(prefix: &str) -> String {
    format!("/v1/watch_map?prefix={}", encoded(prefix))
}

/// Why a watch of the map would not start now.
pub(super) fn watch_delay(link: &Link) -> Result<Option<&'static str>, Failure> {
    let status = link.get_as::<Status>("/v1/status")?;
    Ok(match status.map_synced {
        Some(false) => Some("waiting until this agent has synced the map"),
        _ => status.map_withheld.then_some(WITHHELD),
    })
}

/// Warns if an answer may lack keys: it came from a stored map, or the user has allowed that.
pub(super) fn warn_if_unsynced(link: &Link) -> Result<(), Failure> {
    let status = link.get_as::<Status>("/v1/status")?.value;
    if status.map_synced == Some(false) {
        let sentence = "this agent has not synced the map, so keys may be missing";
        print_diagnostic("warning", sentence);
    }
    Ok(())
}

/// The remaining TTL of a value, or an empty string if it has none.
pub(super) fn ttl(seconds: Option<f64>) -> String {
    let ttl = seconds.and_then(|ttl| std::time::Duration::try_from_secs_f64(ttl.ceil()).ok());
    ttl.map_or_else(String::new, |ttl| span(ttl.as_secs()))
}

fn value_bytes(entry: &MapEntry) -> &[u8] {
    entry.value.as_ref().map_or(&[], Value::as_bytes)
}

fn row(entry: &MapEntry, key_chars: usize) -> [String; 7] {
    let mut value = plain_bytes(value_bytes(entry));
    let size = match entry.truncated {
        true => {
            value.push('…');
            amount(u32::try_from(entry.bytes).unwrap_or(u32::MAX).into())
        }
        false => String::new(),
    };
    let key = without_middle(plain(&entry.key), key_chars);
    let writer = plain(entry.name.as_ref().map_or("", |name| name.as_str()));
    let age = age(entry.written_ms);
    let siblings = entry.siblings.map(|it| it.to_string()).unwrap_or_default();
    [key, value, size, siblings, writer, age, ttl(entry.ttl_s)]
}

/// Shortens a long key to `columns`. It keeps both ends, because keys with a common prefix differ
/// at the end.
fn without_middle(key: String, columns: usize) -> String {
    if width(&key) <= columns.max(MAX_KEY) {
        return key;
    }
    let kept = columns.saturating_sub(1) / 2;
    format!("{}…{}", head(&key, kept), tail(&key, kept))
}
