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

/// The pause after a write, per byte of the file. It limits a mirror to 10 MB a second.
const PAUSE_PER_BYTE: Duration = Duration::from_nanos(100);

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

    /// Waits for a line, and applies all that have arrived. Fails at the stream's end.
    fn drain(&mut self, stream: &mut Stream, timeout: Duration) -> io::Result<()> {
        let mut has_line = has_input(stream, timeout)?;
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
    /// The earliest time of the next write.
    next_write: Option<Instant>,
    has_write_failed: bool,
    write_warning: Warning,
}

impl Progress {
    /// How long the mirror may wait for a line without delaying a write.
    fn read_timeout(&self, now: Instant) -> Duration {
        match self.next_write {
            // A socket refuses a timeout of zero.
            Some(at) if self.replica.is_unpublished => at.duration_since(now).max(DRAINED_AFTER),
            _ => RETRY_DELAY,
        }
    }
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
            self.publish(Instant::now(), &mut progress)?;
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
            self.publish(Instant::now(), progress)?;
        }
        loop {
            let timeout = progress.read_timeout(Instant::now());
            if progress.replica.drain(&mut stream, timeout).is_err() {
                return Ok(());
            }
            self.publish(Instant::now(), progress)?;
        }
    }

    /// Writes the newest complete state, unless the pause after the last write is still running.
    fn publish(&self, now: Instant, progress: &mut Progress) -> Result<(), Failure> {
        let is_paused = progress.next_write.is_some_and(|at| now < at);
        if !progress.replica.is_unpublished || is_paused {
            return Ok(());
        }
        let json =
            serde_json::to_string(&progress.replica.entries).map_err(io::Error::from)? + "\n";
        let hash = progress.hasher.hash_one(&json);
        // An unchanged state pauses too, because serialising it costs as much CPU time.
        let pause = PAUSE_PER_BYTE.saturating_mul(json.len().try_into().unwrap_or(u32::MAX));
        progress.next_write = Some(now + pause);
        match &self.file {
            // A write can fail after it has replaced the file.
            _ if progress.published == Some(hash) && !progress.has_write_failed => {}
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
                    progress.has_write_failed = true;
                    progress.next_write = Some(now + pause.max(RETRY_DELAY));
                    return Ok(());
                }
            }
        }
        progress.published = Some(hash);
        progress.replica.is_unpublished = false;
        progress.has_write_failed = false;
        progress.write_warning = Warning::default();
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
    use clap::Parser;
    use serde_json::json;

    use super::*;

    #[derive(Parser)]
    struct CommandLine {
        #[command(flatten)]
        mirror: Mirror,
    }

    /// Changes a key every 50 ms of virtual time, 20 times. Returns the number of writes meanwhile.
    fn count_writes(padding_bytes: usize) -> usize {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("file");
        let mirror = CommandLine::parse_from(["mirror", "", file.to_str().unwrap()]).mirror;
        let mut progress = Progress::default();
        let padding = Value::new("x".repeat(padding_bytes)).unwrap();
        progress.replica.entries.insert("padding".into(), padding);
        let (mut now, mut writes) = (Instant::now(), 0);
        for change in 1..=20 {
            now += Duration::from_millis(50);
            let entries = json!([{ "key": "n", "value": change.to_string() }]);
            let line = json!({ "change": "changes", "entries": entries, "complete": true });
            progress
                .replica
                .apply(serde_json::from_str(&line.to_string()).unwrap());
            mirror.publish(now, &mut progress).unwrap();
            let text = fs::read_to_string(&file).unwrap();
            writes += usize::from(text.starts_with(&format!(r#"{{"n":"{change}""#)));
        }
        // No further line arrives.
        let timeout = progress.read_timeout(now);
        assert!(!progress.replica.is_unpublished || timeout < Duration::from_millis(100));
        mirror.publish(now + timeout, &mut progress).unwrap();
        assert!(
            fs::read_to_string(&file)
                .unwrap()
                .starts_with(r#"{"n":"20""#)
        );
        writes
    }

    #[test]
    fn writes_are_paced_by_the_size_of_the_file_and_end_with_the_last_change() {
        assert_eq!(count_writes(10_000), 20);
        assert_eq!(count_writes(900_000), 10);
    }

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
