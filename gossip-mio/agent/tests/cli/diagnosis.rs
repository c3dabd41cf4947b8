//! What a node that cannot join, and its seed, report about the cause.

use std::fs;
use std::net::UdpSocket;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::agent::{Agent, gossip};
use crate::control::{stderr, stdout};
use crate::harness::until;
use crate::schema::check;

fn key_file(folder: &TempDir, byte: &str) -> String {
    let path = folder.path().join(byte);
    fs::write(&path, byte.repeat(32)).unwrap();
    path.to_str().unwrap().to_owned()
}

/// An address that refuses datagrams. The socket reserves the port, and receives only from itself.
#[cfg(target_os = "linux")]
fn closed_port() -> (UdpSocket, String) {
    let (socket, address) = open_port();
    socket.connect(&address).unwrap();
    (socket, address)
}

fn open_port() -> (UdpSocket, String) {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap().to_string();
    (socket, address)
}

/// The failed checks of this name, each as its value and remedy.
fn warnings(agent: &Agent, name: &str) -> Vec<String> {
    let findings = agent.json(&["doctor"]);
    check("doctor", &findings);
    let findings = findings.as_array().unwrap().iter();
    let failed = findings.filter(|one| one["check"] == name && one["verdict"] == "warn");
    failed
        .map(|one| format!("{} {}", one["value"], one["remedy"]))
        .collect()
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in {text}");
    }
}

/// Waits for an event, and checks it against the schema as the API serves it.
fn logged(agent: &Agent, event: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    let line = agent.wait_for(event, wanted);
    check(
        "event",
        &agent.json(&["events", "--kind", event, "--since", "1h", "--count", "1"]),
    );
    line
}

#[test]
fn the_seed_lists_each_reason_for_rejected_datagrams_with_its_senders() {
    let folder = tempfile::tempdir().unwrap();
    let (right, wrong) = (key_file(&folder, "0a"), key_file(&folder, "0b"));
    let admit = ["--admit-name", "seed", "--key-file", &right];
    let seed = Agent::start("seed", &admit);
    let cases: [(&str, &[&str], &str); 4] = [
        ("cluster", &["--cluster", "other"], "--cluster"),
        ("unknown_key", &["--key-file", &wrong], "unknown key"),
        ("plaintext", &[], "--key-file"),
        ("name_not_admitted", &["--key-file", &right], "--admit-name"),
    ];
    let joiners = cases.map(|(cause, flags, _)| {
        let joiner = Agent::start(cause, &[&["--seed", &seed.address], flags].concat());
        // A node of another test may send to this port, too.
        logged(&seed, "datagrams_refused", |line| line["cause"] == cause);
        joiner
    });
    for joiner in &joiners {
        let line = logged(joiner, "seed_silent", |_| true);
        assert_eq!(line["cause"], "unknown");
        let status = stdout(&joiner.cli(&["status"]));
        assert_contains(
            &status,
            &["key", "--cluster", "admit", "gossip doctor on the seed"],
        );
    }
    let found = warnings(&seed, "refused");
    assert_eq!(found.len(), cases.len(), "{found:#?}");
    for ((finding, joiner), (.., hint)) in found.iter().zip(&joiners).zip(cases) {
        assert_contains(finding, &[&joiner.address, hint, "unverified"]);
    }
}

#[test]
fn a_seed_without_a_key_reports_encrypted_datagrams() {
    let folder = tempfile::tempdir().unwrap();
    let seed = Agent::start("seed", &[]);
    let b = Agent::start(
        "b",
        &[
            "--seed",
            &seed.address,
            "--key-file",
            &key_file(&folder, "0a"),
        ],
    );
    let line = seed.wait_for("datagrams_refused", |line| line["cause"] == "encrypted");
    assert_eq!(line["senders"], json!([b.address]));
    assert_contains(
        &warnings(&seed, "refused").concat(),
        &["has no key", &b.address],
    );
}

#[test]
fn nodes_that_list_each_other_as_seeds_both_know_the_mismatch() {
    let a = Agent::start("a", &[]);
    let b = Agent::start("b", &["--cluster", "other", "--seed", &a.address]);
    a.wait_for("datagrams_refused", |_| true);
    let joined = a.json(&["join", &b.address]);
    assert_eq!(joined["outcomes"][0]["cause"], "rejected");
    let line = b.wait_for("seed_silent", |line| line["cause"] == "rejected");
    assert_contains(&line.to_string(), &["another cluster", "--cluster"]);
}

#[test]
fn a_seed_that_the_node_itself_does_not_admit_is_reported() {
    let (_socket, seed) = open_port();
    let a = Agent::start("a", &["--admit", "127.0.0.2", "--seed", &seed]);
    assert_eq!(a.wait_for("seed_silent", |_| true)["cause"], "excluded");
}

#[cfg(target_os = "linux")]
#[test]
fn a_closed_port_is_named_in_the_log_the_status_and_the_doctor() {
    let (_socket, closed) = closed_port();
    let a = Agent::start("a", &["--seed", &closed]);
    assert_eq!(a.wait_for("seed_silent", |_| true)["cause"], "port_closed");
    let expected = [&closed, "port is closed", "--bind"];
    assert_contains(&stdout(&a.cli(&["status"])), &expected);
    assert_contains(&warnings(&a, "seed").concat(), &expected);
}

#[test]
fn an_isolated_node_lists_its_dead_seed_but_not_itself() {
    let (a, b) = (Agent::start("a", &[]), Agent::start("b", &[]));
    let own = a.json(&["join", &a.address]);
    assert_eq!(own["outcomes"][0]["outcome"], "own");
    assert_eq!(a.json(&["status"])["silent_seeds"], json!([]));
    a.json(&["join", "--wait", "--timeout", "40s", &b.address]);
    a.wait_for("member_up", |line| line["name"] == "b");
    b.signal("-STOP");
    a.wait_for("isolated", |_| true);
    let status = stdout(&a.cli(&["status"]));
    assert_contains(&status, &["all other members are unreachable"]);
    let silent = &a.json(&["status"])["silent_seeds"];
    assert_eq!(silent.as_array().unwrap().len(), 1, "{silent}");
    assert_eq!(silent[0]["seed"], b.address);
    assert_eq!(silent[0]["cause"], "member_down");
}

#[cfg(target_os = "linux")]
#[test]
fn join_prints_the_outcome_and_wait_makes_it_the_exit_code() {
    let (_socket, closed) = closed_port();
    let (a, b) = (Agent::start("a", &[]), Agent::start("b", &[]));
    let waited = a.cli(&["join", "--wait", "--timeout", "2s", &closed]);
    assert_eq!(waited.status.code(), Some(4));
    assert_contains(&stderr(&waited), &["none of these seeds is a live peer"]);
    let plain = a.cli(&["join", &closed]);
    assert_eq!(plain.status.code(), Some(0));
    assert_contains(&stdout(&plain), &[&closed, "port is closed", "Next step"]);

    let joined = a.cli(&["join", "--wait", "--timeout", "40s", &closed, &b.address]);
    assert_eq!(joined.status.code(), Some(0));
    assert_contains(&stdout(&joined), &[&format!("{}: joined b", b.address)]);
    check("seeds", &a.json(&["join", &closed, &a.address, &b.address]));
    // Having a peer is not enough: one of the given seeds must answer.
    let other = a.cli(&["join", "--wait", "--timeout", "100ms", &closed]);
    assert_eq!(other.status.code(), Some(4));
}

#[test]
fn a_sync_that_stalls_on_the_address_of_the_only_seed_names_it() {
    let (_socket, advertised) = open_port();
    let seed = Agent::start("seed", &["--advertise", &advertised]);
    let b = Agent::start("b", &["--seed", &seed.address]);
    for (agent, command) in [(&b, "check"), (&b, "status"), (&seed, "check")] {
        until("the address and the remedy are named", || {
            let text = stdout(&agent.cli(&[command]));
            text.contains(&advertised) && text.contains("correct --advertise")
        });
    }
}

#[test]
fn a_node_beyond_max_members_is_advised_to_raise_it() {
    let start = |name, more: &[&str]| {
        let mut command = gossip(&[]);
        command.env("GOSSIP_PROTOCOL_MAX_MEMBERS", "2");
        Agent::spawn(command, "100ms", name, more)
    };
    let seed = start("seed", &[]);
    let _b = start("b", &["--seed", &seed.address]);
    seed.wait_for("member_up", |it| it["name"] == "b");
    let c = start("c", &["--seed", &seed.address]);
    c.wait_for("refused", |_| true);
    until("the status names the limit", || {
        stdout(&c.cli(&["status"])).contains("raise max_members")
    });
}

#[test]
fn an_unreachable_advertised_address_is_reported_on_both_nodes() {
    let (_socket, advertised) = open_port();
    let seed = Agent::start("seed", &[]);
    let b = Agent::start("b", &["--seed", &seed.address, "--advertise", &advertised]);
    let line = logged(&b, "address_unreachable", |_| true);
    assert_eq!(line["address"], advertised);
    check("status", &b.json(&["status"]));
    assert_contains(&stdout(&b.cli(&["status"])), &[&advertised, "--advertise"]);
    assert_eq!(seed.json(&["status"])["address_unreachable"], Value::Null);
    assert_contains(
        &warnings(&seed, "address").concat(),
        &[&advertised, &b.address, "--advertise"],
    );
    assert_eq!(seed.json(&["member", "b"])["source_address"], b.address);
    assert_eq!(b.json(&["member", "seed"])["source_address"], Value::Null);
    let sends_from = format!("sends from  {}", b.address);
    assert_contains(&stdout(&seed.cli(&["member", "b"])), &[&sends_from]);
}

/// The seed replies from 127.0.0.1, so nothing links it to the address that was given.
#[cfg(target_os = "linux")]
#[test]
fn a_join_through_an_address_that_no_peer_advertises_is_unconfirmed() {
    let flags = [
        "--bind",
        "0.0.0.0:0",
        "--advertise",
        "127.0.0.1",
        "--interval",
        "100ms",
    ];
    let seed = Agent::run(gossip(&[]), "seed", &flags);
    let alias = seed.address.replace("0.0.0.0", "127.0.0.2");
    let joined = Agent::start("b", &[]).cli(&["join", "--wait", "--timeout", "40s", &alias]);
    assert_eq!(joined.status.code(), Some(4));
    assert_contains(&stdout(&joined), &[&format!("{alias}: unconfirmed")]);
}
