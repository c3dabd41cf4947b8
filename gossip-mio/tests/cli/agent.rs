//! Test agents: real `gossip agent` processes with JSON output.

use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Output, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

pub(crate) const LIMIT: Duration = Duration::from_secs(40);

/// The `gossip` command with a unique control socket and cluster name, because concurrent tests use
/// the same agent names.
pub(crate) fn gossip(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_gossip"));
    command.args(arguments);
    command.env("GOSSIP_SOCKET", new_socket());
    command.env("GOSSIP_CLUSTER", cluster());
    command
}

/// A cluster name unique to this test. The OS may give an agent the port of another test's killed
/// agent, whose peers still send to it. In a shared cluster they would meet, and one of two agents
/// with the same name would stop.
pub(crate) fn cluster() -> String {
    format!("{:?} of {}", thread::current().id(), std::process::id())
}

fn new_socket() -> PathBuf {
    static COUNT: AtomicUsize = AtomicUsize::new(0);
    let folder = std::env::temp_dir().join(format!("gossip-cli-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    folder.join(format!("{}.sock", COUNT.fetch_add(1, Ordering::Relaxed)))
}

pub(crate) fn output(arguments: &[&str]) -> Output {
    gossip(arguments).output().unwrap()
}

/// A running agent that prints JSON.
pub(crate) struct Agent {
    pub(crate) child: Child,
    input: ChildStdin,
    lines: Receiver<Value>,
    pub(crate) address: String,
    /// Its control socket.
    pub(crate) socket: PathBuf,
}

impl Agent {
    pub(crate) fn start(name: &str, more: &[&str]) -> Self {
        Self::start_at("100ms", name, more)
    }

    pub(crate) fn start_at(interval: &str, name: &str, more: &[&str]) -> Self {
        Self::spawn(gossip(&[]), interval, name, more)
    }

    pub(crate) fn spawn(command: Command, interval: &str, name: &str, more: &[&str]) -> Self {
        let more = [&["--bind", "127.0.0.1:0", "--interval", interval], more].concat();
        Self::run(command, name, &more)
    }

    /// Starts an agent with no default `--bind` or `--interval`.
    pub(crate) fn run(mut command: Command, name: &str, more: &[&str]) -> Self {
        let socket = new_socket();
        let mut child = command
            .env("GOSSIP_SOCKET", &socket)
            .args(["agent", "--name", name, "--json"])
            .args(more)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        // Forward standard error, so that a failed test shows why its agent stopped.
        let (stderr, who) = (child.stderr.take().unwrap(), name.to_owned());
        thread::spawn(move || {
            for line in BufReader::new(stderr).split(b'\n').map_while(Result::ok) {
                eprintln!("{who}: {}", String::from_utf8_lossy(&line));
            }
        });
        let input = child.stdin.take().unwrap();
        let (sender, lines) = mpsc::channel();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                let _ = sender.send(serde_json::from_str(&line).expect(&line));
            }
        });
        let mut agent = Self {
            child,
            input,
            lines,
            address: String::new(),
            socket,
        };
        let started = agent.wait_for("started", |_| true);
        assert_eq!(started["name"], name);
        agent.address = started["address"].as_str().unwrap().to_owned();
        agent
    }

    /// Reads output lines until one is an event of this kind that satisfies `wanted`.
    pub(crate) fn wait_for(&self, event: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        let deadline = Instant::now() + LIMIT;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let line = self
                .lines
                .recv_timeout(left)
                .unwrap_or_else(|e| panic!("no {event}: {e}"));
            if line["event"] == event && wanted(&line) {
                return line;
            }
        }
    }

    /// Writes a line to its standard input.
    pub(crate) fn send_line(&mut self, line: &str) {
        writeln!(self.input, "{line}").unwrap();
    }

    /// Runs a command against this agent, and returns its output.
    pub(crate) fn cli(&self, arguments: &[&str]) -> Output {
        let mut command = gossip(arguments);
        command.env("GOSSIP_SOCKET", &self.socket).output().unwrap()
    }

    /// Runs a command against this agent with these bytes on its standard input.
    pub(crate) fn piped(&self, arguments: &[&str], input: &[u8]) -> Output {
        let mut child = gossip(arguments)
            .env("GOSSIP_SOCKET", &self.socket)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        // The command may refuse the input before it has read all of it.
        let _ = child.stdin.take().unwrap().write_all(input);
        child.wait_with_output().unwrap()
    }

    /// The JSON output of a command that must succeed.
    pub(crate) fn json(&self, arguments: &[&str]) -> Value {
        let output = self.cli(&[arguments, &["--json"]].concat());
        let text = String::from_utf8(output.stdout).unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert_eq!(
            output.status.code(),
            Some(0),
            "{arguments:?}: {text}{error}"
        );
        serde_json::from_str(&text).expect(&text)
    }

    #[cfg(unix)]
    pub(crate) fn signal(&self, signal: &str) {
        let pid = self.child.id().to_string();
        let status = Command::new("kill").args([signal, &pid]).status().unwrap();
        assert!(status.success());
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = std::fs::remove_file(&self.socket);
    }
}
