//! The agent as a process: signals, and output that blocks or fails.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use crate::agent::{Agent, LIMIT, gossip, output};

#[test]
fn a_second_signal_ends_an_agent_at_once() {
    // Leaving takes a fraction of the interval, so a long interval leaves time for a second signal.
    let mut a = Agent::start_at("60s", "a", &[]);
    a.signal("-INT");
    // An immediate duplicate, such as `timeout` sends, does not count as the second signal.
    a.signal("-INT");
    let deadline = Instant::now() + LIMIT;
    let status = loop {
        thread::sleep(Duration::from_millis(100));
        a.signal("-TERM");
        match a.child.try_wait().unwrap() {
            Some(status) => break status,
            None => assert!(Instant::now() < deadline, "the agent keeps running"),
        }
    };
    assert_eq!(status.code(), Some(130));
}

/// Blocked output delays neither signal handling nor the reload of the key file.
#[test]
fn an_agent_with_blocked_output_reloads_its_keys_and_exits_on_a_signal() {
    let folder = std::env::temp_dir().join(format!("gossip-mute-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    let path = folder.join("keys").to_str().unwrap().to_owned();
    let write = |keys: [&str; 2]| {
        let draft = folder.join("draft");
        std::fs::write(&draft, keys.map(|key| key.repeat(32)).join("\n")).unwrap();
        std::fs::rename(&draft, &path).unwrap();
    };
    write(["0a", "0a"]);
    let other = folder.join("other");
    std::fs::write(&other, "0b".repeat(32)).unwrap();
    let a = Agent::start("a", &["--key-file", other.to_str().unwrap()]);
    let mut mute = gossip(&["agent", "--name", "mute", "--interval", "100ms", "--json"])
        .args(["--bind", "127.0.0.1:0", "--stdin", "--key-file", &path])
        .args(["--seed", &a.address])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut input = mute.stdin.take().unwrap();
    // More than a pipe holds.
    for n in 0..2000 {
        writeln!(input, "put key{n}={}", "v".repeat(100)).unwrap();
    }
    write(["0b", "0a"]);
    a.wait_for("member_up", |line| line["name"] == "mute");
    let pid = mute.id().to_string();
    assert!(Command::new("kill").arg(&pid).status().unwrap().success());
    a.wait_for("member_left", |line| line["name"] == "mute");
    assert_eq!(ended(&mut mute), Some(0));
    std::fs::remove_dir_all(&folder).unwrap();
}

/// Waits for an agent to exit, and returns its exit code.
pub(crate) fn ended(agent: &mut std::process::Child) -> Option<i32> {
    let deadline = Instant::now() + LIMIT;
    loop {
        if let Some(status) = agent.try_wait().unwrap() {
            return status.code();
        }
        assert!(Instant::now() < deadline, "the agent keeps running");
        thread::sleep(Duration::from_millis(50));
    }
}

/// This happens in a terminal whose output is paused for scrolling.
#[test]
#[ignore = "long"]
fn an_agent_with_blocked_output_exits_on_leave() {
    let folder = tempfile::tempdir().unwrap();
    let place = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let (state, socket) = (place("state"), place("socket"));
    let a = Agent::start("a", &[]);
    let more = ["--json", "--stdin", "--seed", &a.address];
    let places = ["--state", &state, "--socket", &socket];
    let mut mute = spawn_with_text_output(&[more, places].concat());
    let mut input = mute.stdin.take().unwrap();
    // More than a pipe holds.
    for n in 0..2000 {
        writeln!(input, "put key{n}={}", "v".repeat(100)).unwrap();
    }
    a.wait_for("map_changed", |line| line["key"] == "key1999");
    let leave = ["leave", "--forget", "--timeout", "40s", "--socket", &socket];
    let left = output(&leave);
    assert_eq!(left.status.code(), Some(0), "{left:?}");
    assert_eq!(ended(&mut mute), Some(0));
    assert_eq!(std::fs::read_dir(&state).unwrap().count(), 0);
}

/// The cluster still needs the agent when its reader has exited or its log disk is full.
#[cfg(target_os = "linux")]
#[test]
fn an_agent_whose_output_fails_reports_it_once_and_keeps_running() {
    let a = Agent::start("a", &[]);
    let full = std::fs::File::create("/dev/full").unwrap();
    for (name, output) in [("unread", Stdio::piped()), ("full", full.into())] {
        let mut b = gossip(&["agent", "--name", name, "--interval", "100ms", "--stdin"])
            .args(["--bind", "127.0.0.1:0", "--seed", &a.address])
            .stdin(Stdio::piped())
            .stdout(output)
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        drop(b.stdout.take());
        let mut input = b.stdin.take().unwrap();
        writeln!(input, "put {name}=1").unwrap();
        let mut errors = BufReader::new(b.stderr.take().unwrap()).lines();
        let mut is_reported = || errors.any(|line| line.unwrap().contains("standard output"));
        assert!(is_reported(), "{name}");
        writeln!(input, "put {name}=2").unwrap();
        a.wait_for("map_changed", |line| {
            line["key"] == name && line["new"] == "2"
        });
        writeln!(input, "leave").unwrap();
        assert!(!is_reported(), "{name}: the failure is reported only once");
        assert_eq!(b.wait().unwrap().code(), Some(0));
    }
}

/// This is the case after logging out, for an agent started with `nohup`.
#[test]
fn an_agent_keeps_ignoring_sighup_if_it_was_started_that_way() {
    let binary = env!("CARGO_BIN_EXE_gossip");
    let mut shell = Command::new("sh");
    shell.args(["-c", "trap '' HUP; exec \"$0\" \"$@\"", binary]);
    let mut a = Agent::spawn(shell, "100ms", "a", &["--stdin"]);
    a.signal("-HUP");
    a.send_line("put k=v");
    a.wait_for("map_changed", |line| line["new"] == "v");
    a.signal("-TERM");
    a.wait_for("leave_completed", |_| true);
}

/// Starts an agent from a script that leads a new session. The file is the other end of `$TERMINAL`,
/// which becomes the session's controlling terminal if the script opens it.
#[cfg(target_os = "linux")]
fn start_in_session(script: &str, more: &[&str]) -> (Agent, std::fs::File) {
    use rustix::io::{FdFlags, fcntl_setfd};

    let (keyboard, _line) = crate::top::open_terminal(80, 24);
    fcntl_setfd(&keyboard, FdFlags::CLOEXEC).unwrap();
    let terminal = rustix::pty::ptsname(&keyboard, Vec::new()).unwrap();
    let mut session = Command::new("setsid");
    session.args(["env", "--default-signal=HUP", "sh", "-c", script]);
    session
        .arg(env!("CARGO_BIN_EXE_gossip"))
        .env("TERMINAL", terminal.to_str().unwrap());
    (Agent::spawn(session, "100ms", "a", more), keyboard)
}

#[cfg(target_os = "linux")]
#[test]
fn sighup_ends_an_agent_without_files_only_on_a_terminal() {
    for script in [
        r#"exec "$0" "$@""#,
        r#"trap '' HUP; exec "$0" "$@" 3<>"$TERMINAL""#,
    ] {
        let (mut service, _keyboard) = start_in_session(script, &["--stdin"]);
        service.signal("-HUP");
        service.send_line("put k=v");
        service.wait_for("map_changed", |line| line["new"] == "v");
    }

    let (mut trial, _keyboard) = start_in_session(r#"exec "$0" "$@" 3<>"$TERMINAL""#, &[]);
    trial.signal("-HUP");
    trial.wait_for("leave_completed", |_| true);
    assert_eq!(ended(&mut trial.child), Some(0));
}

#[cfg(target_os = "linux")]
#[test]
fn sighup_reloads_a_background_job_after_a_logout() {
    use crate::harness::{eventually, until};

    /// The agent is not the test's child, so nothing else ends it.
    struct Job(String);

    impl Job {
        fn signal(&self, signal: &str) {
            let _ = Command::new("kill").args([signal, &self.0]).status();
        }
    }

    impl Drop for Job {
        fn drop(&mut self) {
            self.signal("-KILL");
        }
    }

    let script = r#"exec 3<>"$TERMINAL"; set -m; "$0" "$@" & echo "job $!" >&2; read -r logout"#;
    let (mut shell, _keyboard) = start_in_session(script, &[]);
    let job = Job(eventually("the shell names its job", || {
        let records = shell.records();
        let id = records.lines().find_map(|line| line.strip_prefix("job "));
        id.map(str::to_owned)
    }));
    shell.send_line("");
    until("the agent notices the logout", || {
        shell.records().contains("the terminal has closed")
    });
    job.signal("-HUP");
    until("the agent tries to reload", || {
        shell.records().contains("no config file to reload")
    });
    assert!(shell.cli(&["put", "k=v"]).status.success());
}

/// Starts an agent with human-readable output, which can be read line by line.
pub(crate) fn spawn_with_text_output(more: &[&str]) -> std::process::Child {
    let base = [
        "agent",
        "--name",
        "b",
        "--bind",
        "127.0.0.1:0",
        "--interval",
        "100ms",
    ];
    let mut command = gossip(&[&base[..], more].concat());
    let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped());
    piped.stderr(Stdio::piped()).spawn().unwrap()
}

#[test]
fn an_agent_prints_its_status_on_a_signal() {
    let mut b = spawn_with_text_output(&["--no-control"]);
    let mut lines = BufReader::new(b.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains("joined")));
    let pid = b.id().to_string();
    let mut kill = Command::new("kill");
    assert!(kill.args(["-USR1", &pid]).status().unwrap().success());
    let mut status = BufReader::new(b.stderr.take().unwrap()).lines();
    for expected in ["agent       b, up, uptime ", "members     1 up"] {
        assert!(status.any(|line| line.unwrap().starts_with(expected)));
    }
    b.kill().unwrap();
    b.wait().unwrap();
}
