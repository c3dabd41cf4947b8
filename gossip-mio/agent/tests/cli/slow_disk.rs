//! An agent whose disk has stalled: only durable writes and reloads may wait for it.

use std::assert_matches;
use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command};

use crate::agent::{Agent, LIMIT, output};
use crate::control::stdout;
use crate::harness::until;
use crate::http::{ask, readable_at};
use crate::map::run;

/// The routes that need the disk, with their bodies.
#[rustfmt::skip]
const WAITING: &[(&str, &str)] = &[
    ("POST /v1/reload", ""),
    ("POST /v1/keys/add", r#"{"key":"0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a"}"#),
    ("POST /v1/keys/use", r#"{"fingerprint":"00000000"}"#),
    ("POST /v1/keys/remove", r#"{"fingerprint":"00000000"}"#),
    ("POST /v1/cluster_keys", r#"{"change":"use","fingerprint":"00000000"}"#),
    ("POST /v1/delete_prefix", r#"{"prefix":"old/"}"#),
    ("POST /v1/put", r#"{"key":"k","value":"v"}"#),
    ("POST /v1/raw/KEY", "v"),
    ("POST /v1/add", r#"{"key":"n","by":1}"#),
    ("POST /v1/batch", r#"{"operations":[{"operation":"put","key":"k","value":"v"}]}"#),
    ("POST /v1/resolve", r#"{"key":"k","value":"v"}"#),
    ("POST /v1/delete", r#"{"key":"doomed"}"#),
    ("POST /v1/set", r#"{"key":"k","value":"v"}"#),
    ("POST /v1/unset", r#"{"key":"k"}"#),
    ("POST /v1/set_many", r#"{"changes":[["k","v"]]}"#),
];

/// The other routes that need input or do not answer with 200: query, body and status.
#[rustfmt::skip]
const INPUTS: &[(&str, &str, &str, u16)] = &[
    ("GET /v1/rtt", "?to=NAME", "", 409),
    ("GET /v1/discovery", "?port=1", "", 200),
    ("POST /v1/import/check", "", r#"{"key":"k","value":"v"}"#, 200),
    ("POST /v1/wait_replicated", "", r#"{"peers":1,"timeout_s":30}"#, 200),
    ("POST /v1/update_state", "", r#"{"operations":[{"operation":"put","key":"k","value":"v"}]}"#, 200),
    ("POST /v1/broadcast", "", r#"{"topic":"t","payload":"p"}"#, 200),
    ("POST /v1/query", "", r#"{"topic":"t"}"#, 200),
    ("POST /v1/seeds", "", r#"{"seeds":[]}"#, 200),
    ("POST /v1/forget", "", r#"{"id":"0000000000000001"}"#, 404),
    ("POST /v1/expel", "", r#"{"name":"nobody"}"#, 404),
];

const IMPORT: &str = "POST /v1/import";
const LEAVE: &str = "POST /v1/leave";

/// Blocks an agent's system calls on the files in a directory, until it is dropped.
struct Stall {
    strace: Child,
    trace: tempfile::NamedTempFile,
}

impl Stall {
    fn begin(agent: &Agent, directory: &Path) -> Self {
        let trace = tempfile::NamedTempFile::new().unwrap();
        let mut strace = Command::new("strace");
        strace.args(["-qq", "-f", "-y", "-e", "inject=all:delay_enter=600s"]);
        strace.args(["-p", &agent.child.id().to_string(), "-o"]);
        strace.arg(trace.path()).arg("-P").arg(directory);
        strace.arg("-P").arg(directory.join("a.members"));
        for entry in fs::read_dir(directory).unwrap() {
            strace.arg("-P").arg(entry.unwrap().path());
        }
        let strace = strace.spawn().unwrap();
        let stall = Self { strace, trace };
        // The agent polls these.
        stall.wait_for("/keys");
        stall.wait_for("/token");
        stall
    }

    /// Waits until a thread is blocked on a file.
    fn wait_for(&self, file: &str) {
        until(file, || {
            fs::read_to_string(&self.trace).unwrap().contains(file)
        });
    }
}

impl Drop for Stall {
    fn drop(&mut self) {
        let _ = self.strace.kill();
        let _ = self.strace.wait();
    }
}

/// All routes, from the help, so that a new one is tested too.
fn routes() -> BTreeSet<String> {
    let help = stdout(&output(&["help", "routes"]));
    let route = |line: &str| {
        let mut words = line.split([' ', '?', '[']).filter(|word| !word.is_empty());
        let (method, path) = (words.next()?, words.next()?);
        let is_route = matches!(method, "GET" | "POST") && path.starts_with('/');
        is_route.then(|| format!("{method} {path}"))
    };
    help.lines().filter_map(route).collect()
}

fn send(agent: &Agent, route: &str, body: &str) -> UnixStream {
    let mut stream = UnixStream::connect(&agent.socket).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    let length = body.len();
    let request = format!("{route} HTTP/1.1\r\nContent-Length: {length}\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

/// The status of the response, or `None` if none arrives.
fn status(stream: UnixStream) -> Option<u16> {
    let line = BufReader::new(stream).lines().next()?.ok()?;
    line.split(' ').nth(1)?.parse().ok()
}

#[test]
#[ignore = "requires ptrace, strace"]
fn only_durable_writes_wait_for_a_stalled_disk() {
    let folder = tempfile::tempdir().unwrap();
    let disk = folder.path().canonicalize().unwrap();
    let file = |flag: &str, name: &str, contents: &str| {
        fs::write(disk.join(name), contents).unwrap();
        format!("{flag}={}", disk.join(name).display())
    };
    let keys = file("--key-file", "keys", &"0a".repeat(32));
    let token = file("--http-token-file", "token", "secret");
    let config = file("--config", "a.toml", "attributes.role = 'db'");
    let state = format!("--state={}", disk.display());
    fs::write(disk.join("unused.redb"), "a store").unwrap();
    let (a, http) = readable_at("500ms", "a", &[&keys, &token, &config, &state]);
    assert!(
        a.cli(&["batch", "KEY=v", "doomed=v", "old/1=v"])
            .status
            .success()
    );
    assert!(a.cli(&["state", "put", "KEY=v"]).status.success());

    let stall = Stall::begin(&a, &disk);
    // The member and the key are named after the placeholders of the routes.
    let peer = Agent::start_at("500ms", "NAME", &[&keys, "--seed", &a.address]);
    assert!(
        peer.cli(&["wait", "--ready", "--timeout=40s"])
            .status
            .success()
    );
    // A founder syncs again with its first peer. Until then, `/readyz` and exports answer 503.
    run(&a, "wait --members=2 --synced --timeout=40s");
    stall.wait_for("a.members");
    let mut routes = routes();
    let waiting = WAITING.iter().map(|&(route, body)| {
        assert!(routes.remove(route), "{route}");
        (route, send(&a, route, body))
    });
    let mut waiting: Vec<_> = waiting.collect();
    stall.wait_for("a.redb");

    assert!(routes.remove(IMPORT) && routes.remove(LEAVE) && routes.contains("GET /readyz"));
    for route in routes {
        let input = INPUTS.iter().find(|input| input.0 == route);
        let &(_, query, body, expected) = input.unwrap_or(&("", "", "", 200));
        let answer = status(send(&a, &format!("{route}{query}"), body));
        assert_eq!(answer, Some(expected), "{route}");
    }
    // Only now, because an import excludes the dry run of another.
    waiting.push((IMPORT, send(&a, IMPORT, r#"{"key":"i","value":"v"}"#)));
    let (head, _) = ask(http, "GET /metrics", "Authorization: Bearer secret\r\n");
    assert!(head.starts_with("HTTP/1.1 200"), "{head}");
    assert_eq!(status(send(&a, "POST /v1/raw/KEY", "v")), Some(503));
    crate::conditions::expect_condition(&a, "store_stalled", "store");

    until("the agent reports its keys to a peer", || {
        stdout(&peer.cli(&["keys", "list", "--json"])).contains(r#""held_by":["NAME","a"]"#)
    });
    let answer = stdout(&peer.cli(&["query", "role", "--name=a", "--timeout=30s"]));
    assert!(answer.contains("db"), "{answer}");
    drop(peer);
    a.wait_for("member_down", |_| true);

    drop(stall);
    for (route, stream) in waiting {
        let answer = status(stream);
        assert_matches!(answer, Some(200 | 409 | 503), "{route}: {answer:?}");
    }
    until("the roster is saved", || {
        fs::read_to_string(disk.join("a.members")).is_ok_and(|text| text.contains("NAME"))
    });
    until("the store has caught up", || {
        status(send(&a, "POST /v1/raw/KEY", "v")) == Some(200)
    });
    crate::conditions::expect_cleared(&a, "store_stalled", "store");
    let _stall = Stall::begin(&a, &disk);
    assert_eq!(status(send(&a, LEAVE, "")), Some(200));
}
