//! What an agent answers before it has synced with its cluster.

use std::net::UdpSocket;
use std::thread;

use crate::agent::Agent;
use crate::control::{raw, stdout};
use crate::harness::until;
use crate::map::{assert_fails, post, ready, run, succeeded};

/// The commands that a stored map can answer.
const NEED_MAP: [&str; 8] = [
    "get k",
    "get k --raw",
    "ls",
    "watch --snapshot --count 1",
    "resolve r=v",
    "batch --delete k",
    "import /dev/null",
    "delete r",
];

/// The commands that need a sync in this run.
const NEED_SYNC: [&str; 6] = [
    "export",
    "state get s",
    "state ls",
    "agree role",
    "query role",
    "delete --prefix p/",
];

fn unready(seed: &UdpSocket, more: &[&str]) -> Agent {
    let seed = seed.local_addr().unwrap().to_string();
    let flags = [&["--seed", &seed, "--set", "role=db"], more].concat();
    let agent = Agent::start("a", &flags);
    agent.wait_for("not_ready", |_| true);
    agent
}

#[track_caller]
fn assert_refused(agent: &Agent, line: &str) {
    let words = Vec::from_iter(line.split(' ').chain(["--timeout", "1s"]));
    let output = agent.cli(&words);
    assert_fails(&output, 4, "not ready (no seed has answered)");
    assert_fails(&output, 4, "--bootstrap");
    assert!(line == "export" || stdout(&output).is_empty(), "{line}");
}

/// Each command waits for its timeout, so they run at the same time.
fn assert_all_refused(agent: &Agent, lines: &[&str]) {
    thread::scope(|scope| {
        for line in lines {
            scope.spawn(move || assert_refused(agent, line));
        }
    });
}

#[test]
fn commands_that_depend_on_the_cluster_fail_unless_they_allow_an_unsynced_agent() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let a = unready(&silent, &[]);
    for line in [
        "put k=v p/1=v",
        "add n 1",
        "batch b=1",
        "state put s=v",
        "status",
        "members",
        "metrics",
    ] {
        run(&a, line);
    }
    let lines = [&NEED_MAP[..], &NEED_SYNC].concat();
    assert_all_refused(&a, &lines);
    assert_refused(&a, "state watch");
    assert_eq!(run(&a, "get p/1 --allow-unsynced"), "v\n");

    // An agent that is alone still does not claim that its cluster agrees.
    let agreed = a.cli(&["agree", "role", "--allow-unsynced"]);
    assert!(stdout(&agreed).contains("db"), "{agreed:?}");
    for line in lines.iter().filter(|line| !line.starts_with("agree")) {
        run(&a, &format!("{line} --allow-unsynced"));
    }
    let watched = run(&a, "state watch --count 1 --timeout 40s --allow-unsynced");
    assert!(watched.contains("s = v"), "{watched}");
}

#[test]
fn http_answers_503_and_says_when_to_retry() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let a = unready(&silent, &[]);
    let routes =
        "map map/k raw/k export state state/k agreement/k watch_map?no_wait watch_state?no_wait";
    for route in routes.split(' ') {
        let response = raw(&a, &format!("GET /v1/{route} HTTP/1.1\r\n\r\n"));
        assert!(response.starts_with("HTTP/1.1 503"), "{response}");
        assert!(response.contains("\r\nRetry-After: 1\r\n"), "{response}");
    }
    let (status, body) = post(&a, "/v1/delete_prefix", r#"{"prefix":"p/"}"#);
    assert_eq!((status, &body["unsynced"]), (503, &true.into()));
    crate::schema::check("error", &body);
}

#[test]
fn a_waiting_command_gets_the_answer_of_the_cluster() {
    let seed = ready("seed", &[]);
    run(&seed, "put k=v");
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let a = unready(&silent, &[]);
    thread::scope(|scope| {
        let waiting = scope.spawn(|| a.cli(&["get", "k", "--timeout", "40s"]));
        assert_refused(&a, "get k");
        run(&a, &format!("join {} --timeout 40s", seed.address));
        assert_eq!(succeeded(&waiting.join().unwrap()), "v\n");
    });
}

#[test]
fn a_stored_map_answers_reads_only_if_it_was_synced() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let folder = tempfile::tempdir().unwrap();
    let state = ["--state", folder.path().to_str().unwrap()];
    let mut a = unready(&silent, &state);
    run(&a, "put k=v");
    a.kill();

    let mut a = unready(&silent, &state);
    assert_refused(&a, "get k");
    let mut seed = ready("seed", &[]);
    run(&a, &format!("join {} --timeout 40s", seed.address));
    run(&a, "wait --synced --timeout 40s");
    run(&a, "put k=w");
    until("the member is recorded", || {
        folder.path().join("a.members").exists()
    });
    a.kill();
    seed.kill();

    let a = unready(&silent, &state);
    assert_all_refused(&a, &NEED_SYNC);
    assert_eq!(run(&a, "get k"), "w\n");
    assert_fails(&a.cli(&["ls"]), 0, "keys may be missing");
    for line in NEED_MAP {
        run(&a, &format!("{line} --timeout 40s"));
    }
}
