//! Real agents as child processes, for the test targets `cli`, `compat` and `namespaces`.
//!
//! Each target has a module `agent`, which adds its own ways to start an [`Agent`]. That module also
//! defines `LIMIT`, the timeout of every wait. Only a failing test reaches it.
#![allow(dead_code, reason = "each target uses a part")]

#[cfg(unix)]
pub(crate) mod control;
mod lines;

use std::io::Write;
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::agent::LIMIT;
use lines::Lines;

/// The agent built from the working tree.
pub(crate) const GOSSIP: &str = env!("CARGO_BIN_EXE_gossip");

// Polling backs off, because each request costs an unoptimised agent much CPU time.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(20);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Lets an agent run without a store or a key, and log its values. A test of one of these defaults
/// sets or removes the variable on its command.
pub(crate) fn permit(command: &mut Command) {
    for (name, value) in [
        ("GOSSIP_IN_MEMORY", "true"),
        ("GOSSIP_ALLOW_PLAINTEXT", "true"),
        ("GOSSIP_LOG_REDACT", "false"),
    ] {
        if !command.get_envs().any(|(set, _)| set == name) {
            command.env(name, value);
        }
    }
}

/// Polls until a condition holds.
#[track_caller]
pub(crate) fn until(what: &str, holds: impl FnMut() -> bool) {
    until_within(LIMIT, what, holds);
}

#[track_caller]
pub(crate) fn until_within(limit: Duration, what: &str, mut holds: impl FnMut() -> bool) {
    let (deadline, mut pause) = (Instant::now() + limit, MIN_POLL_INTERVAL);
    while !holds() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        thread::sleep(pause);
        pause = (pause * 2).min(MAX_POLL_INTERVAL);
    }
}

/// Polls until `probe` returns a value.
#[track_caller]
pub(crate) fn eventually<T>(what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let mut found = None;
    until(what, || {
        found = probe();
        found.is_some()
    });
    found.unwrap()
}

/// A running agent of any version. Dropping it is a crash, and copies its log to the test's output.
pub(crate) struct Agent {
    pub(crate) child: Child,
    pub(crate) name: String,
    /// The address that it has bound.
    pub(crate) address: String,
    /// The program that runs its client commands.
    pub(crate) program: String,
    pub(crate) socket: PathBuf,
    /// Whether dropping the agent deletes its socket. A successor must then use another path.
    pub(crate) owns_socket: bool,
    #[cfg(unix)]
    pub(crate) control: control::Control,
    stdin: Option<ChildStdin>,
    stdout: Lines,
    stderr: Lines,
    /// The number of lines that `wait_for` has consumed.
    consumed: Mutex<usize>,
}

impl Agent {
    /// Runs a command line that selects JSON output and `socket`, and waits for the agent to start.
    #[track_caller]
    pub(crate) fn launch(mut command: Command, socket: PathBuf) -> Self {
        permit(&mut command);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut agent = Self {
            // This labels the log of an agent that fails to start.
            name: format!("{command:?}"),
            address: String::new(),
            program: GOSSIP.to_owned(),
            #[cfg(unix)]
            control: control::Control(socket.clone()),
            socket,
            owns_socket: false,
            stdin: child.stdin.take(),
            stdout: Lines::collect(child.stdout.take().unwrap()),
            stderr: Lines::collect(child.stderr.take().unwrap()),
            consumed: Mutex::new(0),
            child,
        };
        let started = agent.wait_for("started", |_| true);
        agent.name = started["name"].as_str().unwrap().to_owned();
        agent.address = started["address"].as_str().unwrap().to_owned();
        agent
    }

    /// Waits for a matching event after the one that the previous call returned.
    #[track_caller]
    pub(crate) fn wait_for(&self, kind: &str, matches: impl Fn(&Value) -> bool) -> Value {
        self.scan(&mut self.consumed.lock().unwrap(), kind, matches)
    }

    /// Waits for a matching event, unless the agent has logged one at any time.
    #[track_caller]
    pub(crate) fn wait_for_event(&self, kind: &str, matches: impl Fn(&Value) -> bool) -> Value {
        self.scan(&mut 0, kind, matches)
    }

    #[track_caller]
    fn scan(&self, next: &mut usize, kind: &str, matches: impl Fn(&Value) -> bool) -> Value {
        let deadline = Instant::now() + LIMIT;
        while let Some(line) = self.stdout.wait_for_line(*next, deadline) {
            *next += 1;
            let event = parse(&line);
            if event["event"] == kind && matches(&event) {
                return event;
            }
        }
        panic!("{} exited or timed out before {kind}", self.name);
    }

    /// All events that the agent has logged so far.
    pub(crate) fn events(&self) -> Vec<Value> {
        self.stdout.text().lines().map(parse).collect()
    }

    /// The events of one kind that the agent has logged so far.
    pub(crate) fn logged(&self, kind: &str) -> Vec<Value> {
        let events = self.events().into_iter();
        events.filter(|event| event["event"] == kind).collect()
    }

    /// What the agent has written to standard error.
    pub(crate) fn records(&self) -> String {
        self.stderr.text()
    }

    /// Writes a line to its standard input, which must be a pipe.
    pub(crate) fn send_line(&mut self, line: &str) {
        writeln!(self.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    /// Sends a signal such as `-STOP`.
    #[cfg(unix)]
    pub(crate) fn signal(&self, signal: &str) {
        let pid = self.child.id().to_string();
        let status = Command::new("kill").args([signal, &pid]).status().unwrap();
        assert!(status.success());
    }

    /// Sends SIGTERM and waits for a clean exit.
    #[cfg(unix)]
    #[track_caller]
    pub(crate) fn stop(&mut self) {
        self.signal("-TERM");
        self.wait_for_exit();
    }

    #[track_caller]
    pub(crate) fn wait_for_exit(&mut self) {
        let status = eventually("the agent exits", || self.child.try_wait().unwrap());
        assert_eq!(status.code(), Some(0), "exit code of {}", self.name);
    }

    /// Kills the process and waits for it to end.
    pub(crate) fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.kill();
        if self.owns_socket {
            let _ = std::fs::remove_file(&self.socket);
        }
        if thread::panicking() {
            // The last lines say why an agent stopped. A handler may still hold the pipe open.
            (self.stderr).wait_for_end(Instant::now() + Duration::from_secs(1));
        }
        // The test runner shows this only for a failed test.
        println!(
            "log of {}:\n{}{}",
            self.name,
            self.stdout.text(),
            self.records()
        );
    }
}

fn parse(line: &str) -> Value {
    serde_json::from_str(line).expect(line)
}
