//! Key changes for a whole cluster from one agent.

use std::assert_matches;
use std::fs;
use std::process::{Command, Output, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::agent::{Agent, cluster, gossip};
use crate::files::{assert_exits, fingerprint, write};

const OPT_IN: &str = "--accept-key-changes";

fn key(byte: &str) -> String {
    byte.repeat(32)
}

/// The key files and logs of some agents.
struct Hosts(TempDir);

impl Hosts {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap()
    }

    /// Starts an agent, with the key `0a` unless it has a key file already.
    fn start(&self, interval: &str, name: &str, more: &[&str]) -> Agent {
        let path = self.0.path().join(name);
        if !path.exists() {
            write(&self.0, name, format!("# ours\n{}\n", key("0a")));
        }
        let mut shell = Command::new("sh");
        shell.args(["-c", "exec \"$0\" \"$@\" 2>>\"$LOG\""]);
        shell.arg(env!("CARGO_BIN_EXE_gossip"));
        shell.env("LOG", self.0.path().join("log"));
        shell.env("GOSSIP_CLUSTER", cluster());
        let more = [&["--key-file", path.to_str().unwrap()], more].concat();
        Agent::spawn(shell, interval, name, &more)
    }

    /// Starts the agents a, b and c, which accept key changes.
    fn three(&self) -> [Agent; 3] {
        let a = self.start("200ms", "a", &[OPT_IN]);
        let [b, c] = ["b", "c"].map(|n| self.start("200ms", n, &[OPT_IN, "--seed", &a.address]));
        meet(&[&a, &b, &c]);
        [a, b, c]
    }

    /// Runs `keys COMMAND --cluster` with a file that holds the key.
    fn change(&self, agent: &Agent, command: &[&str], byte: &str) -> Output {
        let file = write(&self.0, byte, key(byte));
        agent.cli(&[&["keys"], command, &["--cluster", "--key-file", &file]].concat())
    }

    #[track_caller]
    fn assert_only_key(&self, names: &[&str], byte: &str) {
        for name in names {
            assert_eq!(self.read(name), format!("# ours\n{}\n", key(byte)));
        }
    }
}

#[track_caller]
fn meet(agents: &[&Agent]) {
    let count = agents.len().to_string();
    for agent in agents {
        let waited = agent.cli(&["wait", "--members", &count, "--timeout", "40s"]);
        assert_exits(&waited, 0, "");
    }
}

fn step(agent: &Agent, change: &str, byte: &str) -> Output {
    agent.cli(&["keys", change, "--cluster", &fingerprint(&key(byte))])
}

#[test]
fn a_rotation_from_one_agent_survives_a_restart_and_reveals_no_key() {
    let hosts = Hosts::new();
    let [a, b, c] = hosts.three();
    let rotated = hosts.change(&a, &["rotate"], "0b");
    assert_exits(&rotated, 0, "");
    hosts.assert_only_key(&["a", "b", "c"], "0b");
    let new = fingerprint(&key("0b"));
    let printed = String::from_utf8(rotated.stdout).unwrap();
    let last = format!("{new} is the only key on 3 members\n");
    assert!(printed.ends_with(&last), "{printed}");

    // The queries of the rotation are not events, so handlers do not receive them either.
    a.cli(&["query", "marker", "--timeout", "1s"]);
    let query = b.wait_for("query", |_| true).to_string();
    assert!(query.contains("marker"), "{query}");
    let log = hosts.read("log");
    let logged = format!("installed key {new} at the request of a");
    assert!(log.contains(&logged), "{log}");
    assert!(!log.contains("0b0b0b0b") && !log.contains("0a0a0a0a"));

    drop((a, b, c));
    let [a, ..] = &hosts.three();
    let listed = a.json(&["keys", "list"]);
    assert_eq!(listed["keys"][0]["fingerprint"], new);
    assert_eq!(listed["accept_changes"].as_array().unwrap().len(), 3);
}

#[test]
fn unsafe_steps_are_refused_and_a_partial_rotation_can_be_repeated() {
    let hosts = Hosts::new();
    let [a, b, _c] = hosts.three();
    let new = write(&hosts.0, "new", key("0b"));
    a.json(&["keys", "add", "--key-file", &new]);
    assert_exits(&step(&a, "use", "0b"), 4, "b, c (lacks the key");
    assert_exits(&step(&a, "remove", "0a"), 4, "a, b, c (uses the key");
    assert_exits(&step(&a, "remove", "0c"), 4, "no live member has");
    assert_exits(&step(&b, "remove", "0b"), 0, "");
    hosts.assert_only_key(&["a", "b", "c"], "0a");

    // A directory in place of the temporary file makes c's key file unwritable, even for root.
    assert_exits(&hosts.change(&a, &["install"], "0b"), 0, "");
    let obstruction = hosts.0.path().join("c.gossip-draft");
    fs::create_dir(&obstruction).unwrap();
    let partial = hosts.change(&a, &["rotate"], "0b");
    assert_exits(&partial, 4, "c (the agent cannot update its key file");
    assert_exits(&step(&b, "remove", "0a"), 4, ": c (uses the key");
    fs::remove_dir(obstruction).unwrap();
    for _ in 0..2 {
        assert_exits(&hosts.change(&b, &["rotate"], "0b"), 0, "");
        hosts.assert_only_key(&["a", "b", "c"], "0b");
    }
}

#[test]
fn members_that_have_not_opted_in_or_accept_plaintext_are_named() {
    let hosts = Hosts::new();
    let a = hosts.start("200ms", "a", &[OPT_IN]);
    let b = hosts.start("200ms", "b", &["--seed", &a.address]);
    let lax = [OPT_IN, "--encryption", "prefer", "--seed", &a.address];
    let c = hosts.start("200ms", "c", &lax);
    meet(&[&a, &b, &c]);
    let refused = hosts.change(&a, &["rotate"], "0b");
    assert_exits(&refused, 4, "b (not opted in");
    assert_exits(&refused, 4, "c (accepts plaintext");
    hosts.assert_only_key(&["a", "b", "c"], "0a");
    for name in ["b", "c"] {
        let report = query(&a, name, "gossip/key-claim", &Value::Null);
        assert_eq!(report["ticket"], Value::Null, "{report}");
    }
}

#[test]
#[ignore = "long"]
fn an_unreachable_member_stops_a_rotation_until_it_is_ignored() {
    let hosts = Hosts::new();
    let a = hosts.start("1s", "a", &[OPT_IN]);
    let b = hosts.start("1s", "b", &[OPT_IN, "--seed", &a.address]);
    meet(&[&a, &b]);
    b.signal("-STOP");
    assert_exits(&hosts.change(&a, &["rotate"], "0b"), 4, "b (did not answer");
    a.wait_for("member_down", |_| true);
    assert_exits(&hosts.change(&a, &["rotate"], "0b"), 4, "b (down");
    hosts.assert_only_key(&["a", "b"], "0a");
    let forced = hosts.change(&a, &["rotate", "--ignore-down"], "0b");
    assert_exits(&forced, 0, "not changed: b; they cannot rejoin");
    hosts.assert_only_key(&["a"], "0b");

    // The remedy that the warning gives.
    write(&hosts.0, "b", hosts.read("a"));
    b.signal("-CONT");
    meet(&[&a, &b]);
}

#[cfg(target_os = "linux")]
#[test]
fn a_member_that_has_left_stops_a_rotation_even_after_a_restart() {
    let hosts = Hosts::new();
    let state = hosts.0.path().join("state");
    let start = || hosts.start("200ms", "a", &[OPT_IN, "--state", state.to_str().unwrap()]);
    let mut a = start();
    let b = hosts.start("200ms", "b", &[OPT_IN, "--seed", &a.address]);
    meet(&[&a, &b]);
    b.signal("-TERM");
    a.wait_for("member_left", |_| true);
    assert_exits(&hosts.change(&a, &["rotate"], "0b"), 4, "b (left");
    let roster = || fs::read_to_string(state.join("a.members")).unwrap_or_default();
    crate::harness::until("the roster", || roster().contains("has_left"));
    a.signal("-TERM");
    a.child.wait().unwrap();
    let a = start();
    assert_exits(&a.cli(&["wait", "--synced"]), 0, "");
    assert_exits(&hosts.change(&a, &["rotate"], "0b"), 4, "b (left");
    hosts.assert_only_key(&["a", "b"], "0a");
    let forced = hosts.change(&a, &["add", "--ignore-down"], "0b");
    assert_exits(&forced, 0, "left, and not changed: b");
    assert_exits(&a.cli(&["forget", "b"]), 0, "");
    assert_exits(&hosts.change(&a, &["rotate"], "0b"), 0, "");
    hosts.assert_only_key(&["a"], "0b");
}

#[test]
fn agents_that_share_a_key_file_rotate_together() {
    let hosts = Hosts::new();
    let a = hosts.start("200ms", "a", &[OPT_IN]);
    std::os::unix::fs::symlink("a", hosts.0.path().join("b")).unwrap();
    let b = hosts.start("200ms", "b", &[OPT_IN, "--seed", &a.address]);
    meet(&[&a, &b]);
    assert_exits(&hosts.change(&a, &["rotate"], "0b"), 0, "");
    hosts.assert_only_key(&["a", "b"], "0b");
}

#[test]
#[ignore = "long"]
fn a_rotation_succeeds_if_an_agent_that_shares_the_key_file_removes_the_old_key_first() {
    let hosts = Hosts::new();
    // The rotation stops waiting for c if c is marked down, so a short pause must not cause that.
    let a = hosts.start("1s", "a", &[]);
    std::os::unix::fs::symlink("a", hosts.0.path().join("b")).unwrap();
    let [b, c] = ["b", "c"].map(|name| hosts.start("1s", name, &["--seed", &a.address]));
    meet(&[&a, &b, &c]);
    let new = write(&hosts.0, "new", key("0b"));
    assert_exits(&c.cli(&["keys", "add", "--key-file", &new]), 0, "");
    let mut rotation = gossip(&["keys", "rotate", "--wait=40s", "--key-file", &new]);
    rotation
        .env("GOSSIP_SOCKET", &a.socket)
        .stdout(Stdio::piped());
    let rotation = rotation.stderr(Stdio::piped()).spawn().unwrap();
    // The rotation now waits for c to use the new key.
    crate::harness::until("the key is saved", || {
        hosts.read("a").lines().nth(1) == Some(&key("0b"))
    });
    for (agent, change, byte) in [(&b, "remove", "0a"), (&c, "use", "0b")] {
        let arguments = ["keys", change, "--force", &fingerprint(&key(byte))];
        assert_exits(&agent.cli(&arguments), 0, "");
    }
    assert_exits(&rotation.wait_with_output().unwrap(), 0, "");
    hosts.assert_only_key(&["a"], "0b");
}

/// One member's answer to a query between agents.
fn query(from: &Agent, to: &str, topic: &str, payload: &Value) -> Value {
    let payload = payload.to_string();
    let asked = from.cli(&["query", topic, &payload, "--name", to, "--json"]);
    assert_exits(&asked, 0, "");
    let mut lines = serde_json::Deserializer::from_slice(&asked.stdout).into_iter::<Value>();
    let answer = lines.find_map(|line| line.unwrap().get("payload").cloned());
    serde_json::from_str(answer.unwrap().as_str().unwrap()).unwrap()
}

#[test]
fn a_repeated_or_delayed_request_changes_nothing() {
    let hosts = Hosts::new();
    let [a, _b, _c] = hosts.three();
    let prepare = || {
        let ticket = query(&a, "b", "gossip/key-claim", &Value::Null)["ticket"].take();
        json!({ "tickets": [ticket], "change": { "add": key("0c") } })
    };
    let is_applied = |request| {
        query(&a, "b", "gossip/key-change", request)
            .get("Ok")
            .is_some()
    };
    let request = prepare();
    assert!(is_applied(&request));
    assert!(hosts.read("b").contains(&key("0c")));
    let reused = json!({ "tickets": request["tickets"], "change": { "add": key("0d") } });
    assert!(!is_applied(&reused));

    let delayed = prepare();
    assert_exits(&hosts.change(&a, &["rotate"], "0b"), 0, "");
    assert!(!is_applied(&request) && !is_applied(&delayed));
    hosts.assert_only_key(&["a", "b", "c"], "0b");
}

#[test]
fn concurrent_rotations_leave_every_member_with_every_key_in_use() {
    let hosts = Hosts::new();
    let [a, b, c] = hosts.three();
    for _ in 0..5 {
        let rivals = [(&a, "0b"), (&b, "0c")].map(|(agent, byte)| {
            let file = write(&hosts.0, byte, key(byte));
            let mut rotate = gossip(&["keys", "rotate", "--cluster", "--key-file", &file]);
            rotate.env("GOSSIP_SOCKET", &agent.socket);
            rotate.stdout(Stdio::null()).stderr(Stdio::null());
            rotate.spawn().unwrap()
        });
        for mut rival in rivals {
            assert_matches!(rival.wait().unwrap().code(), Some(0 | 4));
        }
        let files = ["a", "b", "c"].map(|name| hosts.read(name));
        for primary in files.iter().map(|file| file.lines().nth(1).unwrap()) {
            assert!(files.iter().all(|file| file.contains(primary)), "{files:?}");
        }
    }
    assert_exits(&hosts.change(&c, &["rotate"], "0d"), 0, "");
    hosts.assert_only_key(&["a", "b", "c"], "0d");
}

#[test]
#[ignore = "long"]
fn the_manuals_steps_rotate_a_read_only_key_file() {
    let page = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../docs/operations/security.md"
    );
    let page = fs::read_to_string(page).unwrap();
    let section = page
        .split("### ")
        .find(|it| it.starts_with("With a read-only"));
    let hosts = Hosts::new();
    let source = write(&hosts.0, "keys", key("0a"));
    write(&hosts.0, "NEW", key("0b"));
    // Like systemd, this gives each process a copy that it cannot replace.
    let start = |name: &str, more: &[&str]| {
        let copy = hosts.0.path().join(name);
        fs::copy(&source, &copy).unwrap();
        fs::create_dir_all(copy.with_extension("gossip-draft")).unwrap();
        hosts.start("100ms", name, more)
    };
    let mut a = start("a", &[]);
    let new = hosts.0.path().join("NEW");
    let refused = a.cli(&["keys", "add", "--key-file", new.to_str().unwrap()]);
    assert_exits(&refused, 1, "edit its source and restart");
    for block in section.unwrap().split("```sh").skip(1) {
        let script = block
            .split_once("```")
            .unwrap()
            .0
            .replace("/etc/gossip/", "");
        let mut shell = Command::new("sh");
        shell.args(["-ec", &script]).current_dir(&hosts.0);
        assert!(shell.status().unwrap().success());
        // An agent that has taken the step must be able to join one that has not.
        let b = start(&format!("{}a", a.name), &["--seed", &a.address]);
        meet(&[&a, &b]);
        a.stop();
        a = b;
    }
    assert_eq!(hosts.read(&a.name), key("0b"));
}
