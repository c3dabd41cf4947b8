//! An agent on a host, and the client commands that inspect it.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::network::Host;

pub(crate) const GOSSIP: &str = env!("CARGO_BIN_EXE_gossip");

const LIMIT: Duration = Duration::from_secs(60);

/// The number of keys that `write_map` writes. Together they need several datagrams.
const KEYS: usize = 20;

/// Polls until a condition holds.
#[track_caller]
pub(crate) fn until(what: &str, holds: impl FnMut() -> bool) {
    until_within(LIMIT, what, holds);
}

#[track_caller]
pub(crate) fn until_within(limit: Duration, what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + limit;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        thread::sleep(Duration::from_millis(100));
    }
}

/// A running agent. Dropping it is a crash, and copies its log to the test's output.
pub(crate) struct Agent {
    name: String,
    program: String,
    child: Child,
}

impl Agent {
    /// Starts an agent with whitespace-separated flags.
    pub(crate) fn start(host: &Host, name: &str, flags: &str) -> Self {
        Self::start_program(GOSSIP, host, name, flags)
    }

    /// Starts an agent of any version. Its client commands run the same program.
    pub(crate) fn start_program(program: &str, host: &Host, name: &str, flags: &str) -> Self {
        let mut command = host.command(program);
        command.args(["agent", "--json"]);
        command.env("GOSSIP_INTERVAL", "200ms");
        if program == GOSSIP {
            // Filler values have to load the links. Earlier releases lack the setting.
            command.env("GOSSIP_COMPRESSION", "off");
        }
        command.stdout(File::create(format!("/run/{name}.log")).unwrap());
        command.stderr(File::create(format!("/run/{name}.err")).unwrap());
        command.args(flags.split_whitespace());
        command.env("GOSSIP_NAME", name);
        command.env("GOSSIP_SOCKET", format!("/run/{name}.sock"));
        let mut agent = Self {
            name: name.to_owned(),
            program: program.to_owned(),
            child: command.stdin(Stdio::null()).spawn().unwrap(),
        };
        until("the agent starts", || {
            assert_eq!(agent.child.try_wait().unwrap(), None, "{name} has exited");
            agent.succeeds("check --live")
        });
        agent
    }

    pub(crate) fn program(&self) -> &str {
        &self.program
    }

    pub(crate) fn client(&self, arguments: &str) -> Output {
        let mut command = Command::new(&self.program);
        command.args(arguments.split_whitespace());
        command.env("GOSSIP_SOCKET", format!("/run/{}.sock", self.name));
        command.output().unwrap()
    }

    pub(crate) fn succeeds(&self, arguments: &str) -> bool {
        self.client(arguments).status.success()
    }

    /// The output of a client command that must succeed.
    #[track_caller]
    pub(crate) fn stdout(&self, arguments: &str) -> String {
        let output = self.client(arguments);
        assert!(output.status.success(), "{arguments}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    #[track_caller]
    pub(crate) fn run(&self, arguments: &str) {
        self.stdout(arguments);
    }

    #[track_caller]
    pub(crate) fn json(&self, arguments: &str) -> Value {
        serde_json::from_str(&self.stdout(&format!("{arguments} --json"))).unwrap()
    }

    /// The body of the response to an HTTP request that must succeed, such as `GET /v1/status`.
    #[track_caller]
    pub(crate) fn request(&self, request: &str, body: &str) -> String {
        let mut stream = UnixStream::connect(format!("/run/{}.sock", self.name)).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        let headers = format!("Connection: close\r\nContent-Length: {}", body.len());
        let message = format!("{request} HTTP/1.1\r\n{headers}\r\n\r\n{body}");
        stream.write_all(message.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        // On a busy machine a commit can outlast the request. The write is accepted nevertheless.
        let is_pending = head.starts_with("HTTP/1.1 503") && body.contains("applied in memory");
        let is_accepted = head.starts_with("HTTP/1.1 200") || is_pending;
        assert!(is_accepted, "{request}: {response}");
        body.to_owned()
    }

    #[track_caller]
    pub(crate) fn await_exit(&mut self) {
        until("the agent exits", || {
            self.child.try_wait().unwrap().is_some()
        });
        assert!(self.child.wait().unwrap().success(), "{}", self.name);
    }

    #[track_caller]
    pub(crate) fn await_ready(&self) {
        until(&format!("{} is ready", self.name), || {
            self.succeeds("check")
        });
    }

    #[track_caller]
    pub(crate) fn await_status(&self, member: &str, status: &str) {
        until(&format!("{} sees {member} {status}", self.name), || {
            let members = self.json("members");
            let mut members = members.as_array().unwrap().iter();
            members.any(|one| one["name"] == member && one["status"] == status)
        });
    }

    fn log(&self) -> String {
        fs::read_to_string(format!("/run/{}.log", self.name)).unwrap()
    }

    /// What the agent has written to standard error.
    pub(crate) fn records(&self) -> String {
        fs::read_to_string(format!("/run/{}.err", self.name)).unwrap()
    }

    /// The events of one kind that the agent has logged.
    pub(crate) fn logged(&self, event: &str) -> Vec<Value> {
        let log = self.log();
        // The last line may be incomplete.
        let lines = log.lines().flat_map(serde_json::from_str::<Value>);
        lines.filter(|line| line["event"] == event).collect()
    }

    /// The value of a metric without labels.
    pub(crate) fn metric(&self, name: &str) -> f64 {
        let metrics = self.json("metrics");
        let mut metrics = metrics.as_array().unwrap().iter();
        let metric = metrics.find(|one| one["name"] == name).unwrap();
        metric["value"].as_f64().unwrap()
    }

    /// The number of gossip rounds that the agent has run.
    pub(crate) fn rounds(&self) -> u64 {
        let own = self.json(&format!("member {}", self.name));
        own["heartbeat"].as_u64().unwrap()
    }

    /// Waits until the agent has run this many more rounds.
    pub(crate) fn await_rounds(&self, rounds: u64) {
        let target = self.rounds() + rounds;
        until("rounds pass", || self.rounds() >= target);
    }

    /// Fills the map, and waits until the writes are too old to be pushed to a newcomer.
    pub(crate) fn write_map(&self) {
        for key in 0..KEYS {
            assert!(self.succeeds(&format!("put key{key}={}", "x".repeat(200))));
        }
        self.await_rounds(10);
    }

    /// Checks that the agent has the whole map as soon as it is ready.
    #[track_caller]
    pub(crate) fn assert_catches_up(&self) {
        self.await_ready();
        let keys = self.json("ls").as_array().unwrap().len();
        assert_eq!(keys, KEYS, "{} is ready without the map", self.name);
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        println!("log of {}:\n{}{}", self.name, self.log(), self.records());
    }
}
