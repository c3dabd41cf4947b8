//! Writes to the shared map: `gossip put`, `keep`, `resolve`, `add`, `batch` and `delete`.

use std::collections::HashSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use gossip_mio::gossip_core::{AtomicBatch, Command, Key, MAX_BATCH_BYTES, Policy, Value};

use super::input::read_value;
use super::link::Link;
use super::options::{ClientOptions, SyncOptions};
use crate::api::Empty;
use crate::api::data::{DeletePrefix, Deletion};
use crate::base::failure::Failure;
use crate::base::{entry, parse};
use crate::output::printable::count;
use crate::output::report::print_diagnostic;

/// The keys and values of a write.
#[derive(Args, Debug)]
struct Entries {
    /// KEY VALUE, or one or more KEY=VALUE. If the first argument contains =, all are KEY=VALUE,
    /// split at the first = and written one by one. Keys have up to 512 bytes, values up to 1 MiB
    #[arg(required = true, value_name = "KEY", allow_negative_numbers = true)]
    words: Vec<String>,

    /// Take the exact bytes of this file as the value, or of standard input for -. The only
    /// argument is then the key, which may contain =
    #[arg(long, value_name = "PATH")]
    file: Option<PathBuf>,
}

// The help text is on the `put` and `keep` subcommands.
#[derive(Args, Debug)]
pub(crate) struct Write {
    #[command(flatten)]
    entries: Entries,

    /// Expire the value after this time
    #[arg(long, value_name = "TIME", value_parser = parse::duration)]
    ttl: Option<Duration>,

    #[command(flatten)]
    client: ClientOptions,
}

/// Replace all siblings of a map key with one value
#[derive(Args, Debug)]
pub(crate) struct Resolve {
    #[command(flatten)]
    entries: Entries,

    #[command(flatten)]
    sync: SyncOptions,

    #[command(flatten)]
    client: ClientOptions,
}

/// Add to a counter in the shared map
///
/// A counter starts at 0, and concurrent additions on different agents all count. gossip get
/// prints the total, which saturates at the range of a signed 64-bit integer.
#[derive(Args, Debug)]
pub(crate) struct Add {
    /// The key
    #[arg(value_parser = entry::key)]
    key: Key,

    /// The amount; a negative one subtracts
    #[arg(value_name = "N", allow_negative_numbers = true, value_parser = parse_amount)]
    by: i64,

    /// If this creates the counter, expire it after this time. Later additions do not extend that
    #[arg(long, value_name = "TIME", value_parser = parse::duration)]
    ttl: Option<Duration>,

    #[command(flatten)]
    client: ClientOptions,
}

/// Write and delete several map keys atomically
///
/// Every agent applies all of the changes or none. A batch is not isolated from concurrent writes:
/// for each key, the last write wins. It holds up to 2048 keys and 4 MiB.
#[derive(Args, Debug)]
pub(crate) struct Batch {
    /// The keys to write
    #[arg(value_name = "KEY=VALUE", value_parser = parse::pair)]
    puts: Vec<(Key, Value)>,

    /// Write the exact bytes of a file, or of standard input for -; repeatable
    #[arg(long, value_name = "KEY=PATH", value_parser = parse_file)]
    file: Vec<(Key, PathBuf)>,

    /// Delete this key; repeatable
    #[arg(long, value_name = "KEY", value_parser = entry::key)]
    delete: Vec<Key>,

    /// Expire the written values after this time
    #[arg(long, value_name = "TIME", value_parser = parse::duration)]
    ttl: Option<Duration>,

    #[command(flatten)]
    sync: SyncOptions,

    #[command(flatten)]
    client: ClientOptions,
}

/// Delete a map key, or all keys with a prefix
///
/// Deleting one key fails if this agent does not know it, because other members may still have it.
#[derive(Args, Debug)]
pub(crate) struct Delete {
    /// The key
    #[arg(value_parser = entry::key, required_unless_present_any = ["prefix", "all"])]
    key: Option<Key>,

    /// Delete the keys with this prefix that the agent holds, with all their siblings. This is
    /// not atomic
    #[arg(long, value_name = "PREFIX", conflicts_with = "key")]
    prefix: Option<String>,

    /// Delete every key. An empty --prefix is refused
    #[arg(long, conflicts_with_all = ["key", "prefix"])]
    all: bool,

    #[command(flatten)]
    sync: SyncOptions,

    #[command(flatten)]
    client: ClientOptions,
}

fn parse_amount(text: &str) -> Result<i64, String> {
    let (min, max) = (i64::MIN, i64::MAX);
    text.parse()
        .map_err(|_| format!("expected a whole number from {min} to {max}"))
}

fn parse_file(text: &str) -> Result<(Key, PathBuf), String> {
    let (key, path) = text.split_once('=').ok_or("missing '=': use KEY=PATH")?;
    Ok((entry::key(key)?, path.into()))
}

fn parse_entry(key: &str, value: &str) -> Result<(Key, Value), String> {
    Ok((entry::key(key)?, entry::value(value)?))
}

impl Entries {
    fn read(&self) -> Result<Vec<(Key, Value)>, Failure> {
        let usage = |word: &str, problem: &str| {
            Failure::Usage(format!("{}: {problem}", parse::shorten(word)))
        };
        match (self.words.as_slice(), &self.file) {
            ([key], Some(path)) => {
                let key = entry::key(key).map_err(|e| usage(key, &e))?;
                Ok(vec![(key, read_value(path)?)])
            }
            (_, Some(_)) => Err(Failure::Usage(
                "--file supplies the value: give only the key".to_owned(),
            )),
            ([first, ..], None) if first.contains('=') => {
                let pair = |word: &String| match word.contains('=') {
                    true => parse::pair(word).map_err(|e| usage(word, &e.to_string())),
                    false => Err(usage(
                        word,
                        "missing '=', which the first argument has: use KEY=VALUE for all, or KEY --file PATH for a key that contains '='",
                    )),
                };
                self.words.iter().map(pair).collect()
            }
            ([key, value], None) => Ok(vec![parse_entry(key, value).map_err(|e| usage(key, &e))?]),
            ([key], None) => Err(usage(
                key,
                "the value is missing: use KEY VALUE, KEY=VALUE or KEY --file PATH",
            )),
            _ => Err(Failure::Usage(
                "too many arguments: quote a value that contains spaces, or use KEY=VALUE for several keys"
                    .to_owned(),
            )),
        }
    }

    /// Submits a command for each entry, and stops at the first failure.
    fn submit(
        &self,
        client: &ClientOptions,
        link: impl FnOnce() -> Result<Link, Failure>,
        command: impl Fn(Key, Value) -> Command,
    ) -> Result<(), Failure> {
        let entries = self.read()?;
        let (link, total) = (link()?, entries.len());
        let mut answer = String::new();
        for (done, (key, value)) in entries.into_iter().enumerate() {
            answer = link
                .command(&command(key, value))
                .inspect_err(|_| {
                    if done > 0 {
                        let sentence =
                            format!("only the first {done} of {total} keys were written");
                        print_diagnostic("warning", &sentence);
                    }
                })?
                .json;
        }
        client.confirm(&answer)
    }
}

fn batch_of(puts: Vec<(Key, Value)>, ttl: Option<Duration>) -> AtomicBatch {
    let put =
        |batch: AtomicBatch, (key, value)| batch.put_with(key, value, Policy::LastWriteWins, ttl);
    puts.into_iter().fold(AtomicBatch::new(), put)
}

impl Write {
    pub(super) fn run_as_batch(self, command: fn(AtomicBatch) -> Command) -> Result<(), Failure> {
        let batch = batch_of(self.entries.read()?, self.ttl);
        self.client.command(&command(batch))
    }

    pub(super) fn run(self, policy: Policy) -> Result<(), Failure> {
        let put = |key, value| Command::Put {
            key,
            value,
            policy,
            lifetime: self.ttl,
        };
        self.entries
            .submit(&self.client, || self.client.link(), put)
    }
}

impl Resolve {
    pub(super) fn run(self) -> Result<(), Failure> {
        let resolve = |key, value| Command::Resolve {
            key,
            value: Some(value),
        };
        self.entries.submit(
            &self.client,
            || Ok(self.sync.apply(self.client.link()?)),
            resolve,
        )
    }
}

impl Add {
    pub(super) fn run(self) -> Result<(), Failure> {
        let mut body = serde_json::json!({"key": self.key, "by": self.by});
        if let (Some(ttl), Some(fields)) = (self.ttl, body.as_object_mut()) {
            fields.insert("lifetime_s".into(), ttl.as_secs_f64().into());
        }
        let answer = self.client.link()?.post_as::<Empty>("/v1/add", &body)?;
        self.client.confirm(&answer)
    }
}

impl Batch {
    pub(super) fn run(self, command: fn(AtomicBatch) -> Command) -> Result<(), Failure> {
        self.check()?;
        let mut puts = self.puts;
        let mut total = 0;
        for (key, path) in self.file {
            let value = read_value(&path)?;
            total += value.as_bytes().len();
            if total > MAX_BATCH_BYTES {
                let sentence = "the files are larger than 4 MiB in total: split the batch";
                return Err(Failure::Usage(sentence.to_owned()));
            }
            puts.push((key, value));
        }
        let batch = batch_of(puts, self.ttl);
        let batch = self.delete.into_iter().fold(batch, AtomicBatch::delete);
        let link = self.sync.apply(self.client.link()?);
        self.client.confirm(&link.command(&command(batch))?)
    }

    fn check(&self) -> Result<(), Failure> {
        let refuse = |sentence: &str| Err(Failure::Usage(sentence.to_owned()));
        if self.puts.is_empty() && self.file.is_empty() && self.delete.is_empty() {
            return refuse("the batch is empty: add KEY=VALUE, --file or --delete");
        }
        let from_stdin = self.file.iter().filter(|(_, path)| path.as_os_str() == "-");
        if from_stdin.count() > 1 {
            return refuse("standard input can supply only one value: use files for the others");
        }
        // The order of arguments and options is lost, so no occurrence is the last.
        let (puts, files) = (self.puts.iter(), self.file.iter());
        let keys = puts.map(|put| &put.0).chain(files.map(|file| &file.0));
        let mut seen = HashSet::new();
        if let Some(key) = keys.chain(&self.delete).find(|key| !seen.insert(*key)) {
            let key = parse::shorten(key.as_str());
            return refuse(&format!("{key} is in the batch twice: give each key once"));
        }
        Ok(())
    }
}

impl Delete {
    pub(super) fn run(self) -> Result<(), Failure> {
        if let Some(key) = self.key {
            let link = self.sync.apply(self.client.link()?);
            return self
                .client
                .confirm(&link.command(&Command::Delete { key })?);
        }
        if self.prefix.as_deref() == Some("") {
            let sentence = "an empty prefix would delete every key: use --all instead to do that";
            return Err(Failure::Usage(sentence.to_owned()));
        }
        let body = DeletePrefix {
            prefix: self.prefix.unwrap_or_default(),
            all: Some(self.all),
        };
        let link = self.sync.apply(self.client.link()?).for_bulk();
        let answer = link.post_as::<Deletion>("/v1/delete_prefix", &body)?;
        if !answer.map_synced {
            let sentence = "this agent has not synced the map, so other members may have more keys: repeat after gossip wait --synced";
            print_diagnostic("warning", sentence);
        }
        Ok(self.client.report().text(&match self.client.is_json() {
            true => answer.to_string(),
            false => format!("deleted {}", count(answer.deleted, "key")),
        })?)
    }
}
