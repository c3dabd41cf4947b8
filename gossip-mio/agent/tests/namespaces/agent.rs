//! An agent on a host, and the client commands that inspect it.

use std::process::{Command, Output, Stdio};
use std::time::Duration;

use serde_json::Value;

pub(crate) use crate::harness::{Agent, GOSSIP, until, until_within};
use crate::network::Host;

pub(crate) const LIMIT: Duration = Duration::from_mins(1);

/// The number of keys that `write_map` writes. Together they need several datagrams.
const KEYS: usize = 20;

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
        // Filler values have to load the links.
        command.env("GOSSIP_COMPRESSION", "off");
        command.args(flags.split_whitespace());
        command.env("GOSSIP_NAME", name);
        let socket = format!("/run/{name}.sock");
        command.env("GOSSIP_SOCKET", &socket).stdin(Stdio::null());
        let mut agent = Self::launch(command, socket.into());
        agent.program = program.to_owned();
        until("the agent starts", || {
            assert_eq!(agent.child.try_wait().unwrap(), None, "{name} has exited");
            agent.succeeds("check --live")
        });
        agent
    }

    pub(crate) fn client(&self, arguments: &str) -> Output {
        let mut command = Command::new(&self.program);
        command.args(arguments.split_whitespace());
        command.env("GOSSIP_SOCKET", &self.socket);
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
        let (status, response) = self.control.try_request(request, body).unwrap();
        // On a busy machine a commit can outlast the request. The write is accepted nevertheless.
        let is_pending = status == 503 && response.contains("applied in memory");
        assert!(
            status == 200 || is_pending,
            "{request}: {status} {response}"
        );
        response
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

    /// The value of a metric without labels.
    pub(crate) fn metric(&self, name: &str) -> f64 {
        self.control.metric(name).as_f64().unwrap()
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
