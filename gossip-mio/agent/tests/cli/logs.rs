//! The agent's log: its form, its levels, readers that stall, and signals during startup.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::SystemTime;

use serde_json::Value;
use tempfile::TempDir;

use crate::agent::{Agent, LIMIT, gossip};
use crate::process::ended;

/// An agent named `b` whose output is read only when the test asks for it.
struct Logging {
    child: Child,
    folder: TempDir,
}

impl Logging {
    fn start(more: &[&str]) -> Self {
        Self::start_with(tempfile::tempdir().unwrap(), more, |_| {})
    }

    fn start_with(folder: TempDir, more: &[&str], adjust: impl FnOnce(&mut Command)) -> Self {
        let mut command = gossip(&["agent", "--name", "b", "--bind", "127.0.0.1:0", "--stdin"]);
        command.args(["--interval", "100ms"]).args(more);
        command.env("GOSSIP_SOCKET", folder.path().join("socket"));
        command.current_dir(folder.path()).stdin(Stdio::piped());
        adjust(command.stdout(Stdio::piped()).stderr(Stdio::piped()));
        let child = command.spawn().unwrap();
        Self { child, folder }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn send(&self, line: &str) {
        writeln!(self.child.stdin.as_ref().unwrap(), "{line}").unwrap();
    }

    fn signal(&self, signal: &str) {
        let mut kill = Command::new("kill");
        kill.args([signal, &self.child.id().to_string()]);
        assert!(kill.status().unwrap().success());
    }

    fn ask(&self, arguments: &[&str]) -> String {
        let mut command = gossip(arguments);
        command.env("GOSSIP_SOCKET", self.path("socket"));
        let output = command.output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn stdout(&mut self) -> Lines {
        Lines::of(self.child.stdout.take().unwrap())
    }

    fn stderr(&mut self) -> Lines {
        Lines::of(self.child.stderr.take().unwrap())
    }
}

impl Drop for Logging {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

struct Lines(Receiver<String>);

impl Lines {
    fn of(stream: impl Read + Send + 'static) -> Self {
        let (sender, receiver) = mpsc::channel();
        let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
        thread::spawn(move || lines.try_for_each(|line| sender.send(line)));
        Self(receiver)
    }

    /// The lines up to and including the first that contains `part`.
    fn until(&self, part: &str) -> Vec<String> {
        let mut lines: Vec<String> = Vec::new();
        while !lines.last().is_some_and(|line| line.contains(part)) {
            let line = self.0.recv_timeout(LIMIT);
            lines.push(line.unwrap_or_else(|e| panic!("no {part} after {:?}: {e}", lines.last())));
        }
        lines
    }

    fn rest(self) -> Vec<String> {
        self.0.iter().collect()
    }
}

/// The level of a text line, which must start with the current time.
fn level(line: &str) -> &str {
    let mut words = line.split_whitespace();
    let time = words.next().unwrap();
    assert!(time.ends_with('Z'), "{line}");
    let time: jiff::Timestamp = time.parse().expect(line);
    let time = SystemTime::try_from(time).unwrap();
    assert!(SystemTime::now().duration_since(time).unwrap() < 3 * LIMIT);
    words.next().unwrap()
}

fn folder_with_config(text: &str) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("config"), text).unwrap();
    folder
}

#[test]
fn every_line_has_a_time_and_a_level_and_user_text_cannot_forge_one() {
    let forged = "x\n2026-01-01T00:00:00.000Z ERROR  forged\x1b[2J\u{202e}";
    let mut b = Logging::start(&["--color", "always", "--log-level", "trace"]);
    let (out, err) = (b.stdout(), b.stderr());
    let mut lines = out.until("ready");
    b.ask(&["put", &format!("k={forged}")]);
    b.send("bad\x1b[2J\r\u{202e}x\nleave");
    assert_eq!(ended(&mut b.child), Some(0));
    lines.extend(out.rest().into_iter().chain(err.rest()));
    for line in &lines {
        assert!(!line.contains("\x1b[2J") && !line.contains(['\r', '\u{202e}']));
        let line = anstream::adapter::strip_str(line).to_string();
        let levels = ["WARN", "INFO", "DEBUG", "TRACE"];
        assert!(levels.contains(&level(&line)), "{line}");
    }
    for part in ["forged", "ignored: \"bad", "this node has left"] {
        assert!(lines.iter().any(|line| line.contains(part)), "{lines:#?}");
    }
}

#[test]
fn the_level_filters_events_but_not_replies() {
    let mut b = Logging::start_with(tempfile::tempdir().unwrap(), &["--json"], |command| {
        command.env("GOSSIP_LOG_LEVEL", "ERROR");
    });
    let (out, err) = (b.stdout(), b.stderr());
    b.send("put k=v\nget k\nfrobnicate\nleave");
    assert_eq!(ended(&mut b.child), Some(0));
    let (out, err) = (out.rest(), err.rest());
    assert_eq!((out.len(), err.len()), (1, 1), "{out:?} {err:?}");
    let reply: Value = serde_json::from_str(&out[0]).unwrap();
    assert_eq!(reply["value"], "v");
    assert!(err[0].contains("WARN   warning: ignored: \"frobnicate"));
}

#[test]
fn a_reload_enables_library_records_that_repeat_no_event() {
    let folder = folder_with_config("");
    let mut b = Logging::start_with(folder, &["--json", "--config", "config"], |_| {});
    let (out, err) = (b.stdout(), b.stderr());
    let started: Value = serde_json::from_str(&out.until("started")[0]).unwrap();
    fs::write(b.path("config"), "[log]\nlevel = 'debug'").unwrap();
    b.signal("-HUP");
    let before = err.until("INFO   reloaded: log.level");
    assert!(!before.concat().contains("gossip::"), "{before:?}");
    let _a = Agent::start("a", &["--seed", started["address"].as_str().unwrap()]);
    out.until("member_up");
    b.send("leave");
    assert_eq!(ended(&mut b.child), Some(0));
    let records = err.rest().join("\n");
    assert!(
        records.contains("DEBUG  gossip::join: leaving"),
        "{records}"
    );
    assert!(!records.contains("member is up") && !records.contains("TRACE"));
    for line in out.rest() {
        serde_json::from_str::<Value>(&line).expect(&line);
    }
}

#[test]
fn a_burst_and_the_final_lines_reach_a_reader_that_keeps_up() {
    let mut b = Logging::start(&["--json"]);
    let out = b.stdout();
    for n in 0..2000 {
        b.send(&format!("put key{n}={}", "v".repeat(100)));
    }
    b.send("leave");
    assert_eq!(ended(&mut b.child), Some(0));
    let lines = out.rest();
    let changes = lines.iter().filter(|line| line.contains("map_changed"));
    assert_eq!(changes.count(), 2000);
    assert!(lines.last().unwrap().contains("leave_completed"));
}

/// Returns the two ends of a stream that accepts no more bytes until it is read.
fn blocked_stream() -> (OwnedFd, UnixStream) {
    let (mut writer, reader) = UnixStream::pair().unwrap();
    writer.set_nonblocking(true).unwrap();
    while writer.write(&[b'\n'; 512]).is_ok() {}
    writer.set_nonblocking(false).unwrap();
    (writer.into(), reader)
}

#[test]
fn blocked_output_stalls_no_handler_query_reload_or_exit() {
    let a = Agent::start("a", &[]);
    let rule = format!(
        "[[on]]\nevent = 'broadcast'\nrun = ['{}', 'put', 'handled=yes']\n",
        env!("CARGO_BIN_EXE_gossip")
    );
    let (writer, _reader) = blocked_stream();
    let more = ["--config", "config", "--log-level", "trace"];
    let mut b = Logging::start_with(folder_with_config(&rule), &more, |command| {
        command.args(["--seed", &a.address, "--set", "role=db"]);
        command.stdout(writer.try_clone().unwrap()).stderr(writer);
    });
    a.wait_for("member_up", |line| line["name"] == "b");
    b.send("frobnicate");
    a.cli(&["query", "role"]);
    a.wait_for("answer", |line| line["payload"] == "db");
    b.signal("-USR1");
    for zone in ["x", "y"] {
        let config = format!("{rule}[attributes]\nzone = '{zone}'");
        fs::write(b.path("config"), config).unwrap();
        b.signal("-HUP");
        a.wait_for("attribute_changed", |line| line["value"] == zone);
    }
    assert!(a.cli(&["broadcast", "deploy=v2"]).status.success());
    a.wait_for("map_changed", |line| line["key"] == "handled");
    b.signal("-TERM");
    assert_eq!(ended(&mut b.child), Some(0));
    assert!(!b.path("socket").exists());
}

#[test]
fn a_blocked_stderr_does_not_hold_up_a_fatal_error() {
    let (writer, _reader) = blocked_stream();
    let folder = folder_with_config("nonsense");
    let mut b = Logging::start_with(folder, &["--config", "config"], |command| {
        command.stderr(writer);
    });
    assert_eq!(ended(&mut b.child), Some(2));
}

#[test]
#[ignore = "long"]
fn dropped_lines_are_counted_and_reported_when_output_resumes() {
    let mut b = Logging::start(&["--json"]);
    let dropped = |b: &Logging| -> u64 {
        let metric = "gossip_log_lines_dropped_total{stream=\"stdout\"} ";
        let metrics = b.ask(&["metrics"]);
        let value = metrics.lines().find_map(|line| line.strip_prefix(metric));
        value.expect(&metrics).trim().parse().unwrap()
    };
    b.ask(&["wait", "--ready"]);
    // JSON needs six bytes for each of these.
    let value = "\x01".repeat(60_000);
    let mut sent = 0;
    while dropped(&b) == 0 {
        assert!(sent < 100, "the queue is unbounded");
        b.ask(&["put", &format!("k={sent}{value}")]);
        sent += 1;
    }
    let out = b.stdout();
    let mut lines = out.until("\"lagged\"");
    b.send("get none");
    lines.extend(out.until("\"value\""));
    let dropped = dropped(&b);
    let lines = lines.iter().map(|line| serde_json::from_str(line).unwrap());
    let lost = lines.filter_map(|line: Value| line["lost"].as_u64());
    assert_eq!(lost.sum::<u64>(), dropped);
}

/// Starts an agent that blocks reading the FIFO `fifo`, and returns the FIFO's writing end.
fn held_at_start(more: &[&str]) -> (Logging, File) {
    let folder = tempfile::tempdir().unwrap();
    let fifo = folder.path().join("fifo");
    assert!(
        Command::new("mkfifo")
            .arg(&fifo)
            .status()
            .unwrap()
            .success()
    );
    let b = Logging::start_with(folder, more, |_| {});
    // This returns once the agent has opened the other end.
    (b, File::options().write(true).open(fifo).unwrap())
}

#[test]
fn hangup_and_status_signals_during_startup_take_effect_afterwards() {
    let (mut b, fifo) = held_at_start(&["--config", "fifo"]);
    fs::write(b.path("new"), "[attributes]\nzone = 'x'").unwrap();
    fs::rename(b.path("new"), b.path("fifo")).unwrap();
    b.signal("-HUP");
    b.signal("-USR1");
    drop(fifo);
    let err = b.stderr();
    // Each signal has its own thread, so either may be first.
    let status = "members     1 up";
    if !err
        .until("reloaded: attributes.zone")
        .concat()
        .contains(status)
    {
        err.until(status);
    }
}

#[test]
fn a_stop_signal_during_startup_exits_cleanly() {
    // The key file is read after the control socket is created, just before the store opens.
    for (signal, option) in [("-TERM", "--key-file"), ("-INT", "--config")] {
        let (mut b, _fifo) = held_at_start(&[option, "fifo"]);
        b.signal(signal);
        assert_eq!(ended(&mut b.child), Some(0), "{signal}");
        b.stderr()
            .until("stopped: received a signal during startup");
        assert!(!b.path("socket").exists());
    }
}
