//! `gossip mirror`.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufRead, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, mem, thread};

use clap::Args;
use gossip_mio::gossip_core::Value;

use super::link::{Link, Stream, next_as};
use super::map::{watch_delay, watch_target};
use crate::api::data::{ChangeKind, ChangedEntry, MapLine};
use crate::base::durable;
use crate::base::failure::Failure;
use crate::client::options::ClientOptions;
use crate::http::message;
use crate::output::report::print_diagnostic;

/// The delay before a connection or a write is tried again.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A stream that is silent for this long has no backlog.
const DRAINED_AFTER: Duration = Duration::from_millis(1);

/// The longest that a stream which is never silent delays a write.
const MAX_DRAIN_TIME: Duration = Duration::from_millis(100);

/// The size of a file without keys: two braces and a line break.
const EMPTY_FILE_BYTES: u64 = 3;

const SHARING_REMEDY: &str =
    "give the file to the mirror's user, with mode 0640 and a group that both users belong to";

/// Keep a file equal to the map keys with a prefix
///
/// The file is one JSON object of keys and values, and is replaced atomically with the newest
/// state. The command runs until it is stopped, and waits for an absent agent or a full disk. If
/// the agent restarts, the file stays as it is until the agent has its cluster's map.
#[derive(Args, Debug)]
pub(crate) struct Mirror {
    /// The prefix, or "" for the whole map
    prefix: String,

    /// The file. An existing one keeps its group and mode, and a new one is private. Without it,
    /// each state is printed as a line
    file: Option<PathBuf>,

    #[command(flatten)]
    client: ClientOptions,
}

/// The newest complete state, and the lines that have followed it.
#[derive(Default)]
struct Replica {
    entries: BTreeMap<String, Value>,
    pending: BTreeMap<String, Option<Value>>,
    is_snapshot_pending: bool,
    is_unpublished: bool,
}

impl Replica {
    fn apply(&mut self, line: MapLine) {
        if matches!(line.change, ChangeKind::Snapshot) {
            self.pending.clear();
            self.is_snapshot_pending = true;
        }
        for ChangedEntry { key, value } in line.entries {
            match value.is_some() || self.entries.contains_key(&key) {
                true => self.pending.insert(key, value),
                false => self.pending.remove(&key),
            };
        }
        if !line.complete {
            return;
        }
        if mem::take(&mut self.is_snapshot_pending) {
            self.entries.clear();
        }
        for (key, value) in mem::take(&mut self.pending) {
            match value {
                Some(value) => self.entries.insert(key, value),
                None => self.entries.remove(&key),
            };
        }
        self.is_unpublished = true;
    }

    /// Waits briefly for a line, and applies all that have arrived. Fails at the stream's end.
    fn drain(&mut self, stream: &mut Stream) -> io::Result<()> {
        let mut has_line = has_input(stream, RETRY_DELAY)?;
        let deadline = Instant::now() + MAX_DRAIN_TIME;
        while has_line {
            self.apply(next_as(stream)?.ok_or(ErrorKind::UnexpectedEof)?.value);
            has_line = Instant::now() < deadline && has_input(stream, DRAINED_AFTER)?;
        }
        Ok(())
    }
}

/// Whether data or the end of the stream arrives within `timeout`.
fn has_input(stream: &mut Stream, timeout: Duration) -> io::Result<bool> {
    if !stream.buffer().is_empty() {
        return Ok(true);
    }
    message::set_read_timeout(stream.get_ref().get_ref().1, Some(timeout))?;
    let filled = stream.fill_buf().map(|_| true);
    message::set_read_timeout(stream.get_ref().get_ref().1, None)?;
    match filled {
        Err(e) if message::is_timeout(&e) || e.kind() == ErrorKind::Interrupted => Ok(false),
        filled => filled,
    }
}

/// Prints a lasting problem once.
#[derive(Default)]
struct Warning(String);

impl Warning {
    fn raise(&mut self, sentence: &str) {
        if self.0 != sentence {
            print_diagnostic("warning", sentence);
            sentence.clone_into(&mut self.0);
        }
    }
}

/// What a mirror keeps across connections.
#[derive(Default)]
struct Progress {
    replica: Replica,
    /// A hash of the last state that was published.
    published: Option<u64>,
    hasher: RandomState,
    /// When the last write failed, unless one has succeeded since.
    failed_at: Option<Instant>,
    write_warning: Warning,
}

impl Mirror {
    pub(super) fn run(&self) -> Result<(), Failure> {
        // Replacing a link or a device, such as /dev/stdout, would destroy it.
        if let Some(path) = &self.file
            && fs::symlink_metadata(path).is_ok_and(|found| !found.is_file())
        {
            return Err(Failure::Usage(format!(
                "{} is not a regular file: name one, or omit it to print",
                path.display()
            )));
        }
        let (mut progress, mut warning) = (Progress::default(), Warning::default());
        // The mirror stays with its first agent, even if others start on this host.
        let mut followed: Option<Link> = None;
        loop {
            let link = followed.clone().map_or_else(|| self.client.link(), Ok);
            match link.and_then(|link| Ok((link.listen(&self.target())?, link))) {
                Ok((stream, link)) => {
                    self.follow(followed.insert(link), stream, &mut progress)?;
                    warning.raise("the watch has ended: reconnecting");
                }
                Err(failure) if followed.is_some() || matches!(failure, Failure::NoAgent(_)) => {
                    warning.raise(&format!("{failure}; retrying"));
                }
                Err(failure) => return Err(failure),
            }
            self.publish(&mut progress)?;
            thread::sleep(RETRY_DELAY);
        }
    }

    /// A file without keys has nothing to lose, so an agent that has started a cluster may fill it.
    fn target(&self) -> String {
        let is_blank = |path: &Path| match path.metadata() {
            Ok(file) => file.len() <= EMPTY_FILE_BYTES,
            Err(error) => error.kind() == ErrorKind::NotFound,
        };
        match self.file.as_deref().is_some_and(is_blank) {
            true => watch_target(&self.prefix) + "&allow_cut_off",
            false => watch_target(&self.prefix),
        }
    }

    /// Publishes the newest complete state, until the stream ends or breaks.
    fn follow(
        &self,
        link: &Link,
        mut stream: Stream,
        progress: &mut Progress,
    ) -> Result<(), Failure> {
        let mut warning = Warning::default();
        while matches!(has_input(&mut stream, RETRY_DELAY), Ok(false)) {
            if let Ok(Some(reason)) = watch_delay(link) {
                warning.raise(reason);
            }
            self.publish(progress)?;
        }
        while progress.replica.drain(&mut stream).is_ok() {
            self.publish(progress)?;
        }
        Ok(())
    }

    fn publish(&self, progress: &mut Progress) -> Result<(), Failure> {
        let has_just_failed = progress
            .failed_at
            .is_some_and(|at| at.elapsed() < RETRY_DELAY);
        if !progress.replica.is_unpublished || has_just_failed {
            return Ok(());
        }
        let json =
            serde_json::to_string(&progress.replica.entries).map_err(io::Error::from)? + "\n";
        let hash = progress.hasher.hash_one(&json);
        match &self.file {
            // A write can fail after it has replaced the file.
            _ if progress.published == Some(hash) && progress.failed_at.is_none() => {}
            None => self.client.report().text(json.trim_end())?,
            Some(path) => {
                if let Err(error) = write(path, &json) {
                    let sentence = explain(path, &error);
                    // A mirror that has never worked is set up wrongly.
                    if progress.published.is_none() && !is_full(&error) {
                        return Err(Failure::Runtime(sentence));
                    }
                    progress
                        .write_warning
                        .raise(&format!("{sentence}; retrying"));
                    progress.failed_at = Some(Instant::now());
                    return Ok(());
                }
            }
        }
        (progress.published, progress.replica.is_unpublished) = (Some(hash), false);
        (progress.failed_at, progress.write_warning) = (None, Warning::default());
        Ok(())
    }
}

fn write(path: &Path, json: &str) -> io::Result<()> {
    if let Some(lost) = durable::replace_shared(path, json.as_bytes())? {
        let (path, reader) = (path.display(), lost.name);
        let sentence = format!(
            "{path} could not keep its owner or group, so {reader} may have lost access: if so, {SHARING_REMEDY}"
        );
        print_diagnostic("warning", &sentence);
    }
    Ok(())
}

fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded
    )
}

fn explain(path: &Path, error: &io::Error) -> String {
    let remedy = match error.kind() {
        _ if is_full(error) => "free space for a second copy of the file",
        ErrorKind::ResourceBusy => "if it is a mount point, mount its directory instead",
        ErrorKind::NotFound => "create its directory",
        ErrorKind::Other => SHARING_REMEDY,
        _ => "check that its directory is writable",
    };
    format!("cannot write {}, {error}: {remedy}", path.display())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn incomplete_lines_leave_the_last_complete_state() {
        let mut replica = Replica::default();
        for (change, key, value, complete, expected) in [
            ("snapshot", "a", Some("1"), true, json!({ "a": "1" })),
            ("changes", "a", None, false, json!({ "a": "1" })),
            ("changes", "b", Some("2"), true, json!({ "b": "2" })),
            ("changes", "c", Some("3"), false, json!({ "b": "2" })),
            ("snapshot", "d", Some("4"), false, json!({ "b": "2" })),
            ("changes", "d", None, true, json!({})),
        ] {
            let entries = json!([{ "key": key, "value": value }]);
            let line = json!({ "change": change, "entries": entries, "complete": complete });
            replica.apply(serde_json::from_str(&line.to_string()).unwrap());
            assert_eq!(json!(replica.entries), expected);
        }
    }
}
