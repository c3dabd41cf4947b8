//! The log of a running agent: events on standard output, and `tracing` records on standard error.
//!
//! Each stream has a bounded queue and its own thread. Nothing here waits for a reader, except
//! [`flush`] and [`reply`].

mod destination;
mod level;
mod queue;
mod records;

use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{OnceLock, PoisonError, RwLock};
use std::time::Duration;

use anstream::{AutoStream, ColorChoice};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata};

use crate::output::printable::plain;
use crate::platform::system::{is_journal, unbuffered};
use destination::Destination;
pub(crate) use level::Level;
use queue::{Hooks, Queue};
use records::DIAGNOSTIC;

/// The size of each stream's queue. It holds a burst of about 70,000 small events.
const MAX_QUEUED_LOG_BYTES: usize = 16 << 20;

/// How long an exiting agent waits for the reader of each stream.
pub(crate) const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static STDOUT: OnceLock<Stream> = OnceLock::new();
static STDERR: OnceLock<Stream> = OnceLock::new();
static LEVEL: RwLock<Level> = RwLock::new(Level::Info);
/// Whether the agent has ended, so that only the program's final error can follow.
static HAS_ENDED: AtomicBool = AtomicBool::new(false);

struct Stream {
    queue: Queue,
    destination: Destination,
}

impl Stream {
    fn push(&self, level: Level, line: String) {
        self.queue.push(self.destination.adapt(level, line));
    }
}

/// Starts logging to standard error, at the default level.
pub(crate) fn start() -> io::Result<()> {
    let destination = Destination {
        has_colour: AutoStream::auto(io::stderr()).current_choice() != ColorChoice::Never,
        is_journal: is_journal(io::stderr()),
    };
    let gap = move |lines| {
        let line = format!("{}  warning: {}", Level::Warn.prefix(), describe_gap(lines));
        destination.adapt(Level::Warn, line)
    };
    let hooks = Hooks {
        gap: Box::new(gap),
        // There is nowhere to report it, except in the metrics.
        on_error: |_| {},
    };
    let out = unbuffered(io::stderr())?;
    let queue = Queue::spawn("stderr", MAX_QUEUED_LOG_BYTES, out, hooks)?;
    STDERR.get_or_init(|| Stream { queue, destination });
    tracing::subscriber::set_global_default(Subscriber).map_err(io::Error::other)
}

/// Starts logging to standard output. `gap` formats the line that reports dropped lines.
pub(crate) fn start_stdout(gap: impl Fn(u64) -> String + Send + 'static) -> io::Result<()> {
    let destination = Destination {
        has_colour: AutoStream::auto(io::stdout()).current_choice() != ColorChoice::Never,
        is_journal: is_journal(io::stdout()),
    };
    let hooks = Hooks {
        gap: Box::new(move |lines| destination.adapt(Level::Warn, gap(lines))),
        on_error: |e| {
            let sentence = format!("cannot write to standard output: {e}; the agent keeps running");
            diagnostic("warning", &sentence);
        },
    };
    let out = unbuffered(io::stdout())?;
    let queue = Queue::spawn("stdout", MAX_QUEUED_LOG_BYTES, out, hooks)?;
    STDOUT.get_or_init(|| Stream { queue, destination });
    Ok(())
}

/// The text of the line that reports dropped lines.
pub(crate) fn describe_gap(lines: u64) -> String {
    let plural = if lines == 1 { "" } else { "s" };
    format!("dropped {lines} log line{plural} because this output was blocked or failing")
}

/// The current level.
pub(crate) fn level() -> Level {
    *LEVEL.read().unwrap_or_else(PoisonError::into_inner)
}

/// Changes the level.
pub(crate) fn set_level(level: Level) {
    *LEVEL.write().unwrap_or_else(PoisonError::into_inner) = level;
    // Each call site caches whether it is enabled.
    tracing::callsite::rebuild_interest_cache();
}

/// Whether this process is a running agent.
pub(crate) fn is_running() -> bool {
    STDERR.get().is_some() && !HAS_ENDED.load(Ordering::Relaxed)
}

/// Logs a labelled message. The labels `error` and `warning` set its level.
pub(crate) fn diagnostic(kind: &str, sentence: &str) {
    match kind {
        "error" => tracing::error!(target: DIAGNOSTIC, "{kind}: {sentence}"),
        "warning" => tracing::warn!(target: DIAGNOSTIC, "{kind}: {sentence}"),
        _ => tracing::info!(target: DIAGNOSTIC, "{kind}: {sentence}"),
    }
}

/// Logs why a command on standard input was rejected, whatever the level.
pub(crate) fn rejection(sentence: &str) {
    let prefix = Level::Warn.prefix();
    to_stderr(
        Level::Warn,
        format!("{prefix}  warning: ignored: {}", plain(sentence)),
    );
}

/// Writes a line to standard error as it is, through the queue if this process is an agent.
pub(crate) fn to_stderr(level: Level, line: String) {
    let Some(stream) = STDERR.get() else {
        // There is nowhere to report a failure to write to standard error.
        let _ = anstream::stderr().write_all((line + "\n").as_bytes());
        return;
    };
    stream.push(level, line);
    if !is_running() {
        stream.queue.flush(FLUSH_TIMEOUT);
    }
}

/// Queues a line for standard output.
pub(crate) fn to_stdout(level: Level, line: String) {
    if let Some(stream) = STDOUT.get() {
        stream.push(level, line);
    }
}

/// Queues the reply to a command for standard output. Its reader expects it, so this waits for
/// space.
pub(crate) fn reply(line: String) {
    if let Some(stream) = STDOUT.get() {
        stream
            .queue
            .push_or_wait(stream.destination.adapt(Level::Info, line));
    }
}

/// The number of lines that each stream has dropped.
pub(crate) fn dropped() -> [(&'static str, u64); 2] {
    let count = |stream: &OnceLock<Stream>| stream.get().map_or(0, |s| s.queue.dropped());
    [("stdout", count(&STDOUT)), ("stderr", count(&STDERR))]
}

/// Waits at most `timeout` for each stream to write its queued lines.
pub(crate) fn flush(timeout: Duration) {
    // The libraries' records reach the subscriber through a queue of their own.
    gossip_net::internal::flush_log(timeout);
    let flush = |stream: &OnceLock<Stream>| stream.get().is_none_or(|s| s.queue.flush(timeout));
    if !flush(&STDOUT) {
        let sentence = "standard output is blocked: exiting without its last lines";
        diagnostic("warning", sentence);
    }
    flush(&STDERR);
}

/// Flushes the log. Later diagnostics have the form that they have in all other commands.
pub(crate) fn end() {
    flush(FLUSH_TIMEOUT);
    HAS_ENDED.store(true, Ordering::Relaxed);
}

/// Queues `tracing` records for standard error. Neither the agent nor the libraries use spans.
struct Subscriber;

impl tracing::Subscriber for Subscriber {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        records::is_enabled(metadata, level())
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(level().to_tracing().into())
    }

    fn event(&self, event: &Event<'_>) {
        if let Some(stream) = STDERR.get() {
            let line = records::format(event);
            stream.push(Level::from_tracing(*event.metadata().level()), line);
        }
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
