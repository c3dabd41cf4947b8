//! Runs an agent of any version as a child process and talks to its control socket.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{env, io, thread};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

/// Bounds every wait. Only a failing test reaches it.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

// Polling backs off, because each request costs an unoptimised agent much CPU time.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(20);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(160);

/// Polls until `probe` returns a value.
#[track_caller]
pub(crate) fn eventually<T>(what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    let mut pause = MIN_POLL_INTERVAL;
    loop {
        if let Some(value) = probe() {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        thread::sleep(pause);
        pause = (pause * 2).min(MAX_POLL_INTERVAL);
    }
}

/// A command for `program` that runs in `dir` and inherits no `GOSSIP_*` variable.
pub(crate) fn command(program: &Path, dir: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"GOSSIP_") {
            command.env_remove(name);
        }
    }
    command.current_dir(dir).stdin(Stdio::null());
    command
}

/// The control socket of an agent.
#[derive(Clone, Debug)]
pub(crate) struct Control(pub(crate) PathBuf);

impl Control {
    /// Sends a request such as `GET /v1/status`, and returns the status and the body.
    pub(crate) fn try_request(&self, request: &str, body: &str) -> io::Result<(u16, String)> {
        let stream = UnixStream::connect(&self.0)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        exchange(stream, request, "", body)
    }

    /// The JSON response to a `GET` that must succeed.
    #[track_caller]
    pub(crate) fn get(&self, path: &str) -> Value {
        self.json(&format!("GET {path}"), "")
    }

    /// The JSON response to a `POST` that must succeed.
    #[track_caller]
    pub(crate) fn post(&self, path: &str, body: &Value) -> Value {
        self.json(&format!("POST {path}"), &body.to_string())
    }

    #[track_caller]
    fn json(&self, request: &str, body: &str) -> Value {
        let (status, response) = self.try_request(request, body).unwrap();
        assert_eq!(status, 200, "{request} {body}: {response}");
        serde_json::from_str(&response).expect(&response)
    }

    /// Every entry of the shared map whose key starts with `prefix`.
    pub(crate) fn entries(&self, prefix: &str) -> Vec<Value> {
        let mut entries: Vec<Value> = Vec::new();
        loop {
            let last = entries.last().and_then(|entry| entry["key"].as_str());
            let after = last.unwrap_or_default();
            let page = self.get(&format!("/v1/map?prefix={prefix}&after={after}"));
            match page.as_array().unwrap().as_slice() {
                [] => return entries,
                page => entries.extend_from_slice(page),
            }
        }
    }

    /// Writes a key of the member state. It retries, because a ready agent of 0.4.0 can refuse.
    pub(crate) fn put_member_state(&self, key: &str, value: &str) {
        let put = json!({ "operation": "put", "key": key, "value": value });
        let body = json!({ "operations": [put] }).to_string();
        eventually("member state to be accepted", || {
            let (status, _) = self.try_request("POST /v1/update_state", &body).unwrap();
            (status == 200).then_some(())
        });
    }

    /// The value of a metric without labels.
    pub(crate) fn metric(&self, name: &str) -> Value {
        let metrics = self.get("/v1/metrics");
        let mut metrics = metrics.as_array().unwrap().iter();
        metrics.find(|metric| metric["name"] == name).unwrap()["value"].clone()
    }

    /// The member with this name, or `null`.
    pub(crate) fn member(&self, name: &str) -> Value {
        let members = self.get("/v1/members");
        let mut members = members.as_array().unwrap().iter();
        let member = members.find(|member| member["name"] == name);
        member.cloned().unwrap_or_default()
    }
}

/// One HTTP request and its response. Each line of `headers` ends in CRLF.
pub(crate) fn exchange(
    mut stream: impl Read + Write,
    request: &str,
    headers: &str,
    body: &str,
) -> io::Result<(u16, String)> {
    let length = body.len();
    let message = format!(
        "{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}\
         Content-Length: {length}\r\n\r\n{body}"
    );
    stream.write_all(message.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let parsed = response.split_once("\r\n\r\n").and_then(|(head, body)| {
        let status = head.split(' ').nth(1)?.parse().ok()?;
        Some((status, body.to_owned()))
    });
    parsed.ok_or_else(|| io::Error::other(format!("not an HTTP response: {response:?}")))
}

/// A running agent. Dropping it kills the process.
#[derive(Debug)]
pub(crate) struct Agent {
    child: Child,
    events: Arc<Mutex<Vec<Value>>>,
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) control: Control,
}

impl Agent {
    /// Starts an agent on a free loopback port. Relative paths in `args` refer to `dir`.
    pub(crate) fn start(program: &Path, dir: &Path, name: &str, args: &[&str]) -> Self {
        Self::start_on("127.0.0.1:0", program, dir, name, args)
    }

    pub(crate) fn start_on(
        bind: &str,
        program: &Path,
        dir: &Path,
        name: &str,
        args: &[&str],
    ) -> Self {
        let socket = dir.join(format!("{name}.sock"));
        let mut command = command(program, dir);
        command.args(["agent", "--json", "--interval", "200ms"]);
        command.args(["--name", name, "--bind", bind]).args(args);
        command.arg("--socket").arg(&socket);
        Self::spawn(command, socket)
    }

    /// Runs a complete command line, which must select JSON output.
    pub(crate) fn spawn(mut command: Command, socket: PathBuf) -> Self {
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        // `eprintln!` goes through the test harness, which shows it only for a failed test.
        let (stderr, label) = (child.stderr.take().unwrap(), socket.clone());
        thread::spawn(move || {
            for line in BufReader::new(stderr).lines().map_while(Result::ok) {
                eprintln!("{}: {line}", label.display());
            }
        });
        let events = Arc::new(Mutex::new(Vec::new()));
        let (stdout, sink) = (child.stdout.take().unwrap(), Arc::clone(&events));
        thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                let event = serde_json::from_str(&line).unwrap_or(Value::String(line));
                sink.lock().unwrap().push(event);
            }
        });
        let mut agent = Self {
            child,
            events,
            name: String::new(),
            address: String::new(),
            control: Control(socket),
        };
        let started = eventually("the agent to start", || {
            assert_eq!(agent.child.try_wait().unwrap(), None, "{command:?} exited");
            agent.find_event("started", |_| true)
        });
        agent.name = started["name"].as_str().unwrap().to_owned();
        agent.address = started["address"].as_str().unwrap().to_owned();
        agent
    }

    /// Everything that the agent has printed so far.
    pub(crate) fn events(&self) -> Vec<Value> {
        self.events.lock().unwrap().clone()
    }

    fn find_event(&self, kind: &str, matches: impl Fn(&Value) -> bool) -> Option<Value> {
        let events = self.events.lock().unwrap();
        let mut events = events.iter();
        events
            .find(|event| event["event"] == kind && matches(event))
            .cloned()
    }

    #[track_caller]
    pub(crate) fn wait_for_event(&self, kind: &str, matches: impl Fn(&Value) -> bool) -> Value {
        let what = format!("{kind} on {}", self.name);
        eventually(&what, || self.find_event(kind, &matches))
    }

    #[track_caller]
    pub(crate) fn wait_for_member(&self, name: &str, status: &str) {
        let what = format!("{} to see {name} as {status}", self.name);
        eventually(&what, || {
            (self.control.member(name)["status"] == status).then_some(())
        });
    }

    /// Sends SIGTERM and waits for a clean exit.
    pub(crate) fn stop(&mut self) {
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
        self.wait_for_exit();
    }

    pub(crate) fn wait_for_exit(&mut self) {
        let status = eventually("the agent to exit", || self.child.try_wait().unwrap());
        assert_eq!(status.code(), Some(0), "exit code of {}", self.name);
    }

    /// Sends SIGKILL and waits for the process to end.
    pub(crate) fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.kill();
    }
}
