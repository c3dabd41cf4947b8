//! Commands whose output has no reader, as in `gossip members | head -0`.

use std::assert_matches;
use std::fs;
use std::io::{self, PipeWriter};
use std::process::Stdio;
use std::time::Instant;

use crate::agent::{Agent, LIMIT, gossip};

fn broken_pipe() -> PipeWriter {
    io::pipe().unwrap().1
}

/// Runs a command line with a broken standard output, and returns its exit code.
fn run(agent: &Agent, line: &str, stderr: impl Into<Stdio>) -> Option<i32> {
    let mut child = gossip(&line.split(' ').collect::<Vec<_>>())
        .env("GOSSIP_SOCKET", &agent.socket)
        .stdin(Stdio::null())
        .stdout(broken_pipe())
        .stderr(stderr)
        .spawn()
        .unwrap();
    let deadline = Instant::now() + LIMIT;
    while Instant::now() < deadline {
        if let Some(status) = child.try_wait().unwrap() {
            return status.code();
        }
        // A stream notices the broken pipe when it has something to print.
        let change = format!("tick={:?}", Instant::now());
        assert!(agent.cli(&["put", &change]).status.success());
    }
    child.kill().unwrap();
    child.wait().unwrap();
    panic!("`{line}` keeps running");
}

#[test]
#[ignore = "long"]
fn commands_exit_quietly_when_standard_output_is_closed() {
    let agent = Agent::start("a", &["--set", "role=db"]);
    assert!(agent.cli(&["put", "key=value"]).status.success());
    let log = tempfile::NamedTempFile::new().unwrap();
    for line in [
        "--help",
        "--version",
        "help agent",
        "completions bash",
        "config print",
        "demo",
        "demo --json",
        "status",
        "status --json",
        "members",
        "members --json",
        "member a",
        "neighbours",
        "events --since 1h",
        "metrics",
        "get key",
        "ls",
        "ls --json",
        "watch",
        "export",
        "put other=value",
        "add counter 1",
        "agree role",
        "check",
        "doctor",
        "reach",
    ] {
        let code = run(&agent, line, fs::File::create(log.path()).unwrap());
        let errors = fs::read_to_string(log.path()).unwrap();
        // A health check may still report its verdict.
        assert_matches!(code, Some(0 | 4), "{line}: {code:?}: {errors}");
        assert_eq!(errors, "", "{line}");
    }
}

#[test]
fn an_error_keeps_its_exit_code_when_standard_error_is_closed() {
    let agent = Agent::start("a", &[]);
    assert_eq!(run(&agent, "--no-such-flag", broken_pipe()), Some(2));
    assert_eq!(run(&agent, "get missing", broken_pipe()), Some(1));
}
