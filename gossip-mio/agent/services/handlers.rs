//! Event handlers: the programs configured in `[[on]]` sections.
//!
//! The event thread only matches events against the rules and queues jobs. Worker threads run the
//! programs, so a program that fails or hangs delays only other handlers.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{env, mem, thread};

use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;
use wildmatch::WildMatch;

use crate::output::report::print_diagnostic;
use crate::services::journal::Entry;
use crate::settings::rule::Rule;

/// The maximum number of programs running at once.
const MAX_RUNNING_HANDLERS: usize = 4;

/// The maximum number of queued jobs.
const MAX_QUEUED_HANDLERS: usize = 256;

/// The total size of the events of queued jobs, beyond which no more are queued.
const MAX_QUEUED_BYTES: usize = 64 << 20;

/// The time after which a program is killed.
const HANDLER_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval at which a running program is polled for exit.
const CHILD_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The longest field that is passed as an environment variable, in bytes. The OS refuses to start a
/// program whose environment is too large.
const MAX_VARIABLE_BYTES: usize = 4096;

/// A configured event handler: a program, and the events that trigger it.
#[derive(Debug)]
struct Handler {
    rule: Rule,
    /// Whether the warning about a filter on an unknown field has been printed.
    has_warned: AtomicBool,
}

impl Handler {
    fn wants(&self, event: &Value) -> bool {
        if event.get("event").and_then(Value::as_str) != Some(&self.rule.event.0) {
            return false;
        }
        self.rule.filter.iter().all(|(field, pattern)| {
            let Some(value) = event.get(field) else {
                if !self.has_warned.swap(true, Ordering::Relaxed) {
                    let event = &self.rule.event.0;
                    let sentence = format!(
                        "the handler for {event} will never run because the event has no field {field}: gossip agent --help lists the fields"
                    );
                    print_diagnostic("warning", &sentence);
                }
                return false;
            };
            WildMatch::new(&pattern.0).matches(&text(value))
        })
    }

    /// Runs the program for an event, and kills it after `timeout`.
    fn run(
        &self,
        event: &Value,
        socket: Option<&PathBuf>,
        timeout: Duration,
    ) -> Result<(), Failed> {
        let mut words = self.rule.run.0.iter();
        let program = words.next().map_or("", String::as_str);
        let mut command = Command::new(program);
        // Keep its output separate from the events on the agent's standard output.
        command.args(words).stdout(io::stderr());
        // A process group lets a timeout kill its children too.
        command.stdin(Stdio::piped()).process_group(0);
        let is_own = |name: &OsStr| name.as_encoded_bytes().starts_with(b"GOSSIP_");
        let own = env::vars_os().filter(|(name, _)| is_own(name));
        for (name, _) in own {
            command.env_remove(name);
        }
        command.envs(variables(event));
        command.envs(socket.map(|path| ("GOSSIP_SOCKET", path)));
        let begun = Instant::now();
        let mut child = command.spawn().map_err(Failed::Start)?;
        feed(&mut child, event);
        while begun.elapsed() < timeout {
            match child.try_wait() {
                Ok(None) => thread::sleep(CHILD_POLL_INTERVAL),
                Ok(Some(status)) if status.success() => return Ok(()),
                Ok(Some(status)) => return Err(Failed::Status(status.to_string())),
                Err(e) => return Err(Failed::Status(e.to_string())),
            }
        }
        // It may have exited just now.
        let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
        let _ = child.wait();
        Err(Failed::Late)
    }
}

/// Writes the event to the program's standard input, on a thread because it may never be read.
fn feed(child: &mut Child, event: &Value) {
    let Some(mut input) = child.stdin.take() else {
        return;
    };
    let line = format!("{event}\n");
    let write = move || {
        let _ = input.write_all(line.as_bytes());
    };
    // If spawning fails, the program reads an empty input.
    let _ = thread::Builder::new().name("event".to_owned()).spawn(write);
}

/// The event's fields as environment variables: `GOSSIP_EVENT`, `GOSSIP_NAME` and so on. Those
/// that are too long are left out, and named in `GOSSIP_OMITTED`.
fn variables(event: &Value) -> Vec<(String, String)> {
    let fields = event.as_object().into_iter().flatten();
    let (mut variables, mut omitted) = (Vec::new(), Vec::new());
    for (field, value) in fields {
        // Values come from other nodes, and a variable cannot contain a NUL byte.
        let value = text(value).replace('\0', "");
        match value.len() <= MAX_VARIABLE_BYTES {
            true => variables.push((format!("GOSSIP_{}", field.to_uppercase()), value)),
            false => omitted.push(field.as_str()),
        }
    }
    if !omitted.is_empty() {
        variables.push(("GOSSIP_OMITTED".to_owned(), omitted.join(",")));
    }
    variables
}

/// A field as text.
fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Why a handler failed.
#[derive(Debug)]
enum Failed {
    Start(io::Error),
    Status(String),
    Late,
}

/// Counters of handler outcomes.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(crate) done: AtomicU64,
    pub(crate) failed: AtomicU64,
    pub(crate) killed: AtomicU64,
    pub(crate) skipped: AtomicU64,
}

#[derive(Debug, Default)]
struct Work {
    waiting: VecDeque<(Arc<Handler>, Arc<Entry>)>,
    /// The total size of the events in `waiting`.
    bytes: usize,
    /// The number of worker threads.
    threads: usize,
    /// The number of jobs dropped because the queue was full, since the last warning.
    skipped: usize,
}

/// An agent's handlers and their job queue.
#[derive(Debug, Default)]
pub(crate) struct Handlers {
    all: Mutex<Vec<Arc<Handler>>>,
    work: Mutex<Work>,
    idle: Condvar,
    /// The control socket, which programs receive as `GOSSIP_SOCKET`.
    socket: Option<PathBuf>,
    pub(crate) counts: Counts,
}

impl Handlers {
    pub(crate) fn new(rules: &[Rule], socket: Option<PathBuf>) -> Self {
        let handlers = Self {
            socket,
            ..Self::default()
        };
        handlers.replace(rules);
        handlers
    }

    /// Replaces the rules. Jobs that are already queued still run.
    pub(crate) fn replace(&self, rules: &[Rule]) {
        let handler = |rule: &Rule| {
            Arc::new(Handler {
                rule: rule.clone(),
                has_warned: AtomicBool::new(false),
            })
        };
        let mut all = self.all.lock().unwrap_or_else(PoisonError::into_inner);
        *all = rules.iter().map(handler).collect();
    }

    fn work(&self) -> MutexGuard<'_, Work> {
        self.work.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a job for every handler that matches the event.
    pub(crate) fn take(self: &Arc<Self>, entry: &Arc<Entry>) {
        let all = self.all.lock().unwrap_or_else(PoisonError::into_inner);
        let wanting = all.iter().filter(|one| one.wants(&entry.object));
        let wanting: Vec<_> = wanting.map(Arc::clone).collect();
        drop(all);
        for handler in wanting {
            let mut work = self.work();
            if work.waiting.len() >= MAX_QUEUED_HANDLERS || work.bytes >= MAX_QUEUED_BYTES {
                work.skipped += 1;
                self.counts.skipped.fetch_add(1, Ordering::Relaxed);
                continue;
            }
            work.bytes += entry.bytes;
            work.waiting.push_back((handler, Arc::clone(entry)));
            if work.threads < MAX_RUNNING_HANDLERS {
                let handlers = Arc::clone(self);
                let thread = thread::Builder::new().name("handler".to_owned());
                // If spawning fails, the next event tries again.
                if thread.spawn(move || handlers.run()).is_ok() {
                    work.threads += 1;
                }
            }
        }
    }

    /// A worker thread's loop, which ends when the queue is empty.
    fn run(&self) {
        loop {
            let mut work = self.work();
            let skipped = mem::take(&mut work.skipped);
            let next = work.waiting.pop_front();
            match &next {
                Some((_, entry)) => work.bytes -= entry.bytes,
                None => work.threads -= 1,
            }
            drop(work);
            if skipped > 0 {
                let sentence = format!(
                    "{skipped} events were not passed to their handlers because {MAX_QUEUED_HANDLERS} events or 64 MiB were already queued"
                );
                print_diagnostic("warning", &sentence);
            }
            let Some((handler, entry)) = next else {
                return self.idle.notify_all();
            };
            let ended = handler.run(&entry.object, self.socket.as_ref(), HANDLER_TIMEOUT);
            let (count, message) = match ended {
                Ok(()) => (&self.counts.done, None),
                Err(Failed::Start(e)) => (&self.counts.failed, Some(format!("cannot start: {e}"))),
                Err(Failed::Status(message)) => {
                    (&self.counts.failed, Some(format!("failed: {message}")))
                }
                Err(Failed::Late) => {
                    let message = format!("was killed after {} s", HANDLER_TIMEOUT.as_secs());
                    (&self.counts.killed, Some(message))
                }
            };
            count.fetch_add(1, Ordering::Relaxed);
            if let Some(message) = message {
                let rule = &handler.rule;
                let program = rule.run.0.first().map_or("", String::as_str);
                let sentence = format!("handler {program} for {} {message}", rule.event.0);
                print_diagnostic("warning", &sentence);
            }
        }
    }

    /// Waits at most `timeout` for all jobs. Programs still running then outlive the agent.
    pub(crate) fn finish(&self, timeout: Duration) {
        let busy = |work: &mut Work| work.threads > 0;
        let _ = self.idle.wait_timeout_while(self.work(), timeout, busy);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn handler(text: &str) -> Handler {
        Handler {
            rule: toml::from_str(text).unwrap(),
            has_warned: AtomicBool::new(false),
        }
    }

    #[test]
    fn rule_matches_event_name_and_fields() {
        let down = json!({ "event": "member_down", "name": "db-1", "votes": 2, "phi": null });
        for (filter, expected) in [
            ("", true),
            ("name = 'db-*'", true),
            ("name = 'web-*'", false),
            ("name = 'db-*', votes = 2", true),
            ("votes = 3", false),
            ("phi = ''", true),
            ("nmae = '*'", false),
        ] {
            let text = format!("event = 'member_down'\nwhere = {{ {filter} }}\nrun = ['x']");
            assert_eq!(handler(&text).wants(&down), expected, "{filter}");
        }
        let up = handler("event = 'member_up'\nrun = ['x']");
        assert!(!up.wants(&down));
    }

    #[test]
    fn untrusted_fields_cannot_prevent_a_spawn() {
        let long = "x".repeat(MAX_VARIABLE_BYTES + 1);
        let event = json!({ "event": "broadcast", "payload": "a\0b", "topic": long });
        let expected = [
            ("GOSSIP_EVENT", "broadcast"),
            ("GOSSIP_PAYLOAD", "ab"),
            ("GOSSIP_OMITTED", "topic"),
        ];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(variables(&event), expected);
        let handler = handler("event = 'broadcast'\nrun = ['true']");
        assert!(handler.run(&event, None, HANDLER_TIMEOUT).is_ok());
    }

    #[test]
    fn hung_handler_is_killed_with_its_children() {
        let file = env::temp_dir().join(format!("gossip-hangs-{}", std::process::id()));
        let script = format!("sleep 60 & echo $! > {}; wait", file.display());
        let rule = format!("event = 'broadcast'\nrun = ['sh', '-c', '{script}']");
        let event = json!({ "event": "broadcast" });
        let ended = handler(&rule).run(&event, None, Duration::from_secs(1));
        assert!(matches!(ended, Err(Failed::Late)), "{ended:?}");
        let started = std::fs::read_to_string(&file).unwrap();
        std::fs::remove_file(file).unwrap();
        let started = Pid::from_raw(started.trim().parse().unwrap()).unwrap();
        // The init process may take a moment to reap the orphan.
        let begun = Instant::now();
        while rustix::process::test_kill_process(started).is_ok()
            && begun.elapsed() < HANDLER_TIMEOUT
        {
            let stat = std::fs::read_to_string(format!("/proc/{}/stat", started.as_raw_nonzero()));
            if stat.is_ok_and(|stat| stat.contains(") Z ")) {
                return;
            }
            thread::sleep(CHILD_POLL_INTERVAL);
        }
        assert!(begun.elapsed() < HANDLER_TIMEOUT, "it still runs");
    }
}
