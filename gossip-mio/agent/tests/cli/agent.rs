//! Starts agents on loopback, and runs client commands against them.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::Value;

pub(crate) use crate::harness::Agent;
use crate::harness::{GOSSIP, permit};

pub(crate) const LIMIT: Duration = Duration::from_secs(40);

/// The `gossip` command with a unique control socket and cluster name, because concurrent tests use
/// the same agent names.
pub(crate) fn gossip(arguments: &[&str]) -> Command {
    let mut command = Command::new(GOSSIP);
    command.args(arguments);
    command.env("GOSSIP_SOCKET", new_socket());
    command.env("GOSSIP_CLUSTER", cluster());
    permit(&mut command);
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
        command.env("GOSSIP_SOCKET", &socket).stdin(Stdio::piped());
        command.args(["agent", "--name", name, "--json"]).args(more);
        let mut agent = Self::launch(command, socket);
        agent.owns_socket = true;
        assert_eq!(agent.name, name);
        agent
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
}
