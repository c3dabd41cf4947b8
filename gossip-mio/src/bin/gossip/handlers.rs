//! Programs that an agent starts when something happens: `[[on]]` in its file.
//!
//! The thread that tells events only compares them with the rules and puts what is to be done into a queue. Others start the
//! programs and wait for them. So a program that fails or hangs delays nobody but those behind it.

use std::collections::{BTreeMap, VecDeque};
use std::env;
use std::ffi::OsStr;
use std::io::{self, Write};
use std::mem;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use wildmatch::WildMatch;

use crate::control::journal::Entry;
use crate::parse;
use crate::report::complain;

/// How many programs run at a time.
const AT_ONCE: usize = 4;

/// How many may wait for their turn.
const WAITING: usize = 256;

/// How long a program may run.
const PATIENCE: Duration = Duration::from_secs(10);

/// How often it is looked whether a program has ended.
const LOOK: Duration = Duration::from_millis(20);

/// The longest field that becomes a variable, in bytes: systems refuse to start a program with too much in its environment.
const LONGEST: usize = 4096;

/// What to start, and when.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Rule {
    event: EventName,
    /// Patterns that fields of the event have to match.
    #[serde(rename = "where", default, skip_serializing_if = "BTreeMap::is_empty")]
    filter: BTreeMap<String, Pattern>,
    run: Program,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
struct EventName(String);

impl TryFrom<String> for EventName {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        parse::event(&text).map(Self)
    }
}

/// Text in which `*` and `?` stand for any other.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "toml::Value")]
struct Pattern(String);

impl TryFrom<toml::Value> for Pattern {
    type Error = String;

    fn try_from(value: toml::Value) -> Result<Self, String> {
        match value {
            toml::Value::String(text) => Ok(Self(text)),
            toml::Value::Integer(_) | toml::Value::Float(_) | toml::Value::Boolean(_) => {
                Ok(Self(value.to_string()))
            }
            _ => Err("expected a pattern, like \"db-*\"".to_owned()),
        }
    }
}

/// A program and its arguments. No shell reads them.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>")]
struct Program(Vec<String>);

impl TryFrom<Vec<String>> for Program {
    type Error = String;

    fn try_from(words: Vec<String>) -> Result<Self, String> {
        match words.first() {
            Some(program) if !program.is_empty() => Ok(Self(words)),
            _ => Err("the handler has no program: use run = [\"/path/to/program\"]".to_owned()),
        }
    }
}

/// A rule that an agent follows.
#[derive(Debug)]
struct Handler {
    rule: Rule,
    /// Whether it was said that the rule asks for a field that there is not.
    has_complained: AtomicBool,
}

impl Handler {
    fn wants(&self, event: &Value) -> bool {
        if event.get("event").and_then(Value::as_str) != Some(&self.rule.event.0) {
            return false;
        }
        self.rule.filter.iter().all(|(field, pattern)| {
            let Some(value) = event.get(field) else {
                if !self.has_complained.swap(true, Ordering::Relaxed) {
                    let event = &self.rule.event.0;
                    let sentence = format!(
                        "the handler for {event} will never run because the event has no field {field}: gossip agent --help lists the fields"
                    );
                    complain("warning", &sentence);
                }
                return false;
            };
            WildMatch::new(&pattern.0).matches(&text(value))
        })
    }

    /// Runs the program. Says in what way it has failed, if it has.
    fn run(
        &self,
        event: &Value,
        socket: Option<&PathBuf>,
        patience: Duration,
    ) -> Result<(), Failed> {
        let mut words = self.rule.run.0.iter();
        let program = words.next().map_or("", String::as_str);
        let mut command = Command::new(program);
        // Its output must not mix with the events that this agent prints.
        command.args(words).stdout(io::stderr());
        // What it starts in turn can be ended with it.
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
        while begun.elapsed() < patience {
            match child.try_wait() {
                Ok(None) => thread::sleep(LOOK),
                Ok(Some(status)) if status.success() => return Ok(()),
                Ok(Some(status)) => return Err(Failed::Status(status.to_string())),
                Err(e) => return Err(Failed::Status(e.to_string())),
            }
        }
        // It may have ended in this moment.
        let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
        let _ = child.wait();
        Err(Failed::Late)
    }
}

/// Writes the event to a program that may not read it.
fn feed(child: &mut Child, event: &Value) {
    let Some(mut input) = child.stdin.take() else {
        return;
    };
    let line = format!("{event}\n");
    let write = move || {
        let _ = input.write_all(line.as_bytes());
    };
    // Without a thread the program reads nothing.
    let _ = thread::Builder::new().name("event".to_owned()).spawn(write);
}

/// The fields of an event as variables: `GOSSIP_EVENT`, `GOSSIP_NAME` and so on.
fn variables(event: &Value) -> Vec<(String, String)> {
    let fields = event.as_object().into_iter().flatten();
    let named = fields.map(|(field, value)| {
        // Others choose values, and none may hold a zero byte here.
        let value = text(value).replace('\0', "");
        (format!("GOSSIP_{}", field.to_uppercase()), value)
    });
    named.filter(|(_, value)| value.len() <= LONGEST).collect()
}

/// A field as text.
fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Why a program has not done its work.
#[derive(Debug)]
enum Failed {
    Start(io::Error),
    Status(String),
    Late,
}

/// What has become of events for which there was a handler.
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
    /// How many threads run programs.
    threads: usize,
    /// How many events found no room since that was last said.
    skipped: usize,
}

/// The handlers of an agent.
#[derive(Debug, Default)]
pub(crate) struct Handlers {
    all: Mutex<Vec<Arc<Handler>>>,
    work: Mutex<Work>,
    idle: Condvar,
    /// Where programs can ask the agent.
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

    /// From now on follows these rules. What waits already is still done.
    pub(crate) fn replace(&self, rules: &[Rule]) {
        let handler = |rule: &Rule| {
            Arc::new(Handler {
                rule: rule.clone(),
                has_complained: AtomicBool::new(false),
            })
        };
        let mut all = self.all.lock().unwrap_or_else(PoisonError::into_inner);
        *all = rules.iter().map(handler).collect();
    }

    fn work(&self) -> MutexGuard<'_, Work> {
        self.work.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Has all programs started that want this event, as soon as it is their turn.
    pub(crate) fn take(self: &Arc<Self>, entry: &Arc<Entry>) {
        let all = self.all.lock().unwrap_or_else(PoisonError::into_inner);
        let wanting = all.iter().filter(|one| one.wants(&entry.object));
        let wanting: Vec<_> = wanting.map(Arc::clone).collect();
        drop(all);
        for handler in wanting {
            let mut work = self.work();
            if work.waiting.len() >= WAITING {
                work.skipped += 1;
                self.counts.skipped.fetch_add(1, Ordering::Relaxed);
                continue;
            }
            work.waiting.push_back((handler, Arc::clone(entry)));
            if work.threads < AT_ONCE {
                let handlers = Arc::clone(self);
                let thread = thread::Builder::new().name("handler".to_owned());
                // Without a thread it waits for the next event.
                if thread.spawn(move || handlers.run()).is_ok() {
                    work.threads += 1;
                }
            }
        }
    }

    /// Runs programs until none waits.
    fn run(&self) {
        loop {
            let mut work = self.work();
            let skipped = mem::take(&mut work.skipped);
            let next = work.waiting.pop_front();
            if next.is_none() {
                work.threads -= 1;
            }
            drop(work);
            if skipped > 0 {
                let sentence = format!(
                    "{skipped} events were not passed to their handlers because {WAITING} were already queued"
                );
                complain("warning", &sentence);
            }
            let Some((handler, entry)) = next else {
                return self.idle.notify_all();
            };
            let ended = handler.run(&entry.object, self.socket.as_ref(), PATIENCE);
            let (count, says) = match ended {
                Ok(()) => (&self.counts.done, None),
                Err(Failed::Start(e)) => (&self.counts.failed, Some(format!("cannot start: {e}"))),
                Err(Failed::Status(says)) => (&self.counts.failed, Some(format!("failed: {says}"))),
                Err(Failed::Late) => {
                    let says = format!("was killed after {} s", PATIENCE.as_secs());
                    (&self.counts.killed, Some(says))
                }
            };
            count.fetch_add(1, Ordering::Relaxed);
            if let Some(says) = says {
                let rule = &handler.rule;
                let program = rule.run.0.first().map_or("", String::as_str);
                let sentence = format!("handler {program} for {} {says}", rule.event.0);
                complain("warning", &sentence);
            }
        }
    }

    /// Waits until nothing is left to do, but no longer than this. Programs that run then go on without the agent.
    pub(crate) fn finish(&self, patience: Duration) {
        let busy = |work: &mut Work| work.threads > 0;
        let _ = self.idle.wait_timeout_while(self.work(), patience, busy);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn handler(text: &str) -> Handler {
        Handler {
            rule: toml::from_str(text).unwrap(),
            has_complained: AtomicBool::new(false),
        }
    }

    #[test]
    fn a_rule_wants_events_of_its_name_whose_fields_match() {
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
    fn what_others_say_cannot_keep_a_program_from_starting() {
        let long = "x".repeat(LONGEST + 1);
        let event = json!({ "event": "broadcast", "payload": "a\0b", "topic": long });
        let expected = [("GOSSIP_EVENT", "broadcast"), ("GOSSIP_PAYLOAD", "ab")];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(variables(&event), expected);
        let handler = handler("event = 'broadcast'\nrun = ['true']");
        assert!(handler.run(&event, None, PATIENCE).is_ok());
    }

    #[test]
    fn a_program_that_hangs_is_killed_with_all_that_it_has_started() {
        let file = env::temp_dir().join(format!("gossip-hangs-{}", std::process::id()));
        let script = format!("sleep 60 & echo $! > {}; wait", file.display());
        let rule = format!("event = 'broadcast'\nrun = ['sh', '-c', '{script}']");
        let event = json!({ "event": "broadcast" });
        let ended = handler(&rule).run(&event, None, Duration::from_secs(1));
        assert!(matches!(ended, Err(Failed::Late)), "{ended:?}");
        let started = std::fs::read_to_string(&file).unwrap();
        std::fs::remove_file(file).unwrap();
        let started = Pid::from_raw(started.trim().parse().unwrap()).unwrap();
        // Whoever takes in orphans may take a moment to do so.
        let begun = Instant::now();
        while rustix::process::test_kill_process(started).is_ok() && begun.elapsed() < PATIENCE {
            let stat = std::fs::read_to_string(format!("/proc/{}/stat", started.as_raw_nonzero()));
            if stat.is_ok_and(|stat| stat.contains(") Z ")) {
                return;
            }
            thread::sleep(LOOK);
        }
        assert!(begun.elapsed() < PATIENCE, "it still runs");
    }
}
