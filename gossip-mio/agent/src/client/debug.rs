//! `gossip debug`.

use std::fs::File;
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::Args;
use serde_json::{Map, Value, json};

use super::link::{Link, Stream, encoded, next_as};
use super::metrics::name_of;
use crate::api::cluster::{Sample, Status};
use crate::base::failure::Failure;
use crate::base::parse;
use crate::client::options::AgentSelector;
use crate::output::report::redaction::redacted;
use crate::output::report::{Format, Report, print_stderr, wall};
use crate::platform::{files, signals};

/// The interval between metrics samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The interval at which the interrupt flag is polled.
const INTERRUPT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The agent's HTTP paths that are fetched once, each with its file name in the support bundle.
const SNAPSHOT_ROUTES: [(&str, &str); 4] = [
    ("/v1/status", "status.json"),
    ("/v1/members", "members.json"),
    ("/v1/neighbours", "neighbours.json"),
    ("/v1/config", "config.json"),
];

/// Converts a response or an event to its form in the bundle.
type Filter = fn(&Value) -> Value;

/// Collect a support bundle
///
/// The bundle is a tar archive of the status, members, configuration, recent and live events, and
/// metrics sampled every second. It contains no encryption keys and no file paths. Map values,
/// attribute values and payloads are redacted; their keys and topics, and the members' names and
/// addresses are not. Ctrl-C ends the collection early and still writes the bundle.
#[derive(Args, Debug)]
pub(crate) struct Debug {
    /// How long to collect
    #[arg(long = "for", value_name = "TIME", default_value = "30s", value_parser = parse::duration)]
    length: Duration,

    /// The output file, which must not exist, or - for standard output
    /// [default: gossip-debug-NAME-TIME.tar]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,

    /// Keep map values, attribute values and payloads, which may be secret
    #[arg(long)]
    include_values: bool,

    #[command(flatten)]
    selector: AgentSelector,
}

impl Debug {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let is_piped = self.out.as_deref().is_some_and(is_stdout);
        if is_piped && io::stdout().is_terminal() {
            let sentence = "the bundle is a tar archive, and standard output is a terminal: redirect it to a file, and run kubectl exec or docker exec without -t";
            return Err(Failure::Usage(sentence.to_owned()));
        }
        let link = self.selector.link()?;
        let (filter, contents): (Filter, _) = match self.include_values {
            true => (
                Value::clone,
                "it contains values and payloads, so share it with care",
            ),
            false => (
                redacted,
                "values are redacted, but not their keys, or names and addresses",
            ),
        };
        let mut files = Vec::new();
        let name = encoded(&link.get_as::<Status>("/v1/status")?.name);
        for (target, file) in SNAPSHOT_ROUTES {
            // The bundle keeps every field, including those that this version does not know.
            let answer = filter(&link.get_as::<Value>(target)?.value);
            files.push((file, format!("{answer:#}\n")));
        }
        let events = EventCollector::begin(link.listen("/v1/events?after=0")?, filter)?;

        let is_over = signals::interrupt_flag()
            .map_err(|e| Failure::Runtime(format!("cannot listen for Ctrl-C: {e}")))?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = now.unwrap_or_default().as_secs();
        let usual = || PathBuf::from(format!("gossip-debug-{name}-{now}.tar"));
        let path = self.out.clone().unwrap_or_else(usual);
        let file = (!is_piped).then(|| create(&path)).transpose()?;

        let begun = Instant::now();
        let (metrics, last, ended) = self.watch(&link, &events, &is_over);
        let (events, count) = events.taken();
        let versions = json!({
            "program": env!("CARGO_PKG_VERSION"),
            "agent": last.and_then(|all| version(&all)),
            "system": std::env::consts::OS,
            "machine": std::env::consts::ARCH,
        });
        files.extend([
            ("versions.json", format!("{versions:#}\n")),
            ("events.jsonl", events),
            ("metrics.jsonl", metrics),
        ]);
        let seconds = begun.elapsed().as_secs();
        let summary = format!("{seconds} s and {count} events; {contents}");
        if let Some(file) = file {
            let shown = path.display();
            let written = write(file, &files, now).and_then(|file| file.sync_all());
            written.map_err(|e| Failure::Runtime(format!("cannot write {shown}: {e}")))?;
            Report::new(Format::Text).text(&format!("{shown}: {summary}"))?;
        } else {
            write(io::stdout().lock(), &files, now)?.flush()?;
            print_stderr(&[summary]);
        }
        ended
    }

    /// Samples the metrics until the time is up. Returns the samples as JSON lines, the last full
    /// response, and the error that ended sampling, if any.
    fn watch(
        &self,
        link: &Link,
        events: &EventCollector,
        is_over: &AtomicBool,
    ) -> (String, Option<Vec<Sample>>, Result<(), Failure>) {
        let (mut lines, mut last) = (String::new(), None);
        let begun = Instant::now();
        let mut progress = Progress::new(self.length);
        let mut due = Duration::ZERO;
        loop {
            let elapsed = begun.elapsed();
            if elapsed >= due {
                due += SAMPLE_INTERVAL;
                progress.show(elapsed, events.count());
                match link.get_as::<Vec<Sample>>("/v1/metrics") {
                    Ok(all) => {
                        lines += &format!("{}\n", values(&all));
                        last = Some(all.value);
                    }
                    // The signal interrupted the request.
                    Err(_) if is_over.load(Ordering::Relaxed) => return (lines, last, Ok(())),
                    // Keep the samples so far: they matter most when the agent has failed.
                    Err(failure) => return (lines, last, Err(failure)),
                }
            }
            if elapsed >= self.length || is_over.load(Ordering::Relaxed) {
                return (lines, last, Ok(()));
            }
            thread::sleep(INTERRUPT_POLL_INTERVAL);
        }
    }
}

/// The events collected in the background, as JSON lines, and their count.
struct EventCollector(Arc<Mutex<(String, usize)>>);

impl EventCollector {
    fn begin(mut stream: Stream, filter: Filter) -> Result<Self, Failure> {
        let collected = Arc::new(Mutex::new((String::new(), 0)));
        let to = Arc::clone(&collected);
        let collect_events = move || {
            while let Ok(Some(event)) = next_as::<Value>(&mut stream) {
                let event = filter(&event);
                let mut collected = to.lock().unwrap_or_else(PoisonError::into_inner);
                collected.0 += &format!("{event}\n");
                collected.1 += 1;
            }
        };
        let thread = thread::Builder::new().name("events".to_owned());
        let begun = thread.spawn(collect_events);
        begun
            .map(|_| Self(collected))
            .map_err(|e| Failure::Runtime(format!("cannot start a thread: {e}")))
    }

    fn count(&self) -> usize {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).1
    }

    fn taken(&self) -> (String, usize) {
        std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// A progress line, shown only if standard error is a terminal.
struct Progress {
    length: Duration,
    is_seen: bool,
}

impl Progress {
    fn new(length: Duration) -> Self {
        let is_seen = io::stderr().is_terminal();
        Self { length, is_seen }
    }

    fn show(&mut self, elapsed: Duration, events: usize) {
        if self.is_seen {
            let (elapsed, length) = (elapsed.as_secs(), self.length.as_secs());
            let line =
                format!("\r{elapsed} of {length} s, {events} events. Ctrl-C finishes early\x1b[K");
            // Progress output is best effort.
            let _ = io::stderr().write_all(line.as_bytes());
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_seen {
            let _ = io::stderr().write_all(b"\r\x1b[K");
        }
    }
}

/// Converts the agent's metrics response into one sample: the time, and the value of each labelled
/// series.
fn values(metrics: &[Sample]) -> Value {
    let all = metrics.iter();
    let all = all.map(|one| (name_of(one), one.value.into()));
    json!({ "time": wall(SystemTime::now()), "metrics": all.collect::<Map<_, _>>() })
}

fn version(metrics: &[Sample]) -> Option<Value> {
    let mut all = metrics.iter();
    let build = all.find(|one| one.name == "gossip_build_info")?;
    build.labels.get("version").cloned()
}

fn is_stdout(path: &Path) -> bool {
    matches!(path.to_str(), Some("-" | "/dev/stdout" | "/dev/fd/1"))
}

/// Creates a new file that only its owner can read.
fn create(path: &Path) -> Result<File, Failure> {
    let made = files::create_private(path);
    let shown = path.display();
    made.map_err(|e| match e.kind() {
        ErrorKind::AlreadyExists => {
            Failure::Usage(format!("{shown} already exists: choose another --out"))
        }
        _ => Failure::Runtime(format!(
            "cannot create {shown}: {e}; choose another --out, or --out - for standard output"
        )),
    })
}

fn write<W: Write>(to: W, files: &[(&str, String)], now: u64) -> io::Result<W> {
    let mut archive = tar::Builder::new(to);
    for (name, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(u64::try_from(text.len()).unwrap_or(u64::MAX));
        header.set_mode(0o600);
        header.set_mtime(now);
        let name = format!("gossip-debug/{name}");
        archive.append_data(&mut header, name, text.as_bytes())?;
    }
    archive.into_inner()
}
