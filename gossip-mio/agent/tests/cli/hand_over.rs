//! The hand-over of `gossip leave`, and `gossip wait --replicated`.

use crate::agent::Agent;
use crate::control::{done, raw, stderr};

/// Two agents that have met. The second has these further arguments.
fn pair(more: &[&str]) -> (Agent, Agent) {
    let a = Agent::start("a", &[]);
    let b = Agent::start("b", &[&["--seed", &a.address], more].concat());
    done(&b, &["wait", "--members=2", "--synced", "--timeout=30s"]);
    (a, b)
}

fn post(agent: &Agent, path: &str, body: &str) -> String {
    let length = body.len();
    let head = format!("POST {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n");
    raw(
        agent,
        &format!("{head}Content-Length: {length}\r\n\r\n{body}"),
    )
}

#[test]
fn a_leave_waits_for_a_paused_peer_and_the_last_agent_leaves_without_an_error() {
    let (mut a, mut b) = pair(&["--leave-timeout=1m"]);
    a.signal("-STOP");
    let large = b.piped(&["put", "k", "--file=-"], &vec![b'v'; 500_000]);
    assert!(large.status.success(), "{}", stderr(&large));
    let early = b.cli(&["leave", "--timeout=1s"]);
    assert_eq!(early.status.code(), Some(4), "{}", stderr(&early));
    a.signal("-CONT");
    assert_eq!(b.child.wait().unwrap().code(), Some(0));
    assert!(done(&a, &["get", "k"]).len() >= 500_000);

    let last = a.cli(&["leave"]);
    assert_eq!(last.status.code(), Some(0));
    assert!(stderr(&last).contains("no member stays"), "{last:?}");
    assert_eq!(a.child.wait().unwrap().code(), Some(0));
}

#[test]
fn an_incomplete_hand_over_fails_the_command_and_the_agent_and_keeps_the_store() {
    let folder = tempfile::tempdir().unwrap();
    let state = folder.path().to_str().unwrap();
    let (a, mut b) = pair(&["--leave-timeout=200ms", "--state", state]);
    a.signal("-STOP");
    done(&b, &["put", "k=v"]);
    let left = b.cli(&["leave", "--forget"]);
    assert_eq!(left.status.code(), Some(1));
    assert!(stderr(&left).contains("map writes"), "{left:?}");
    let event = b.wait_for("hand_over_incomplete", |_| true);
    assert_eq!(event["unconfirmed"]["map"], true);
    assert_eq!(b.child.wait().unwrap().code(), Some(1));
    assert!(folder.path().join("b.redb").exists());
}

#[test]
fn forget_keeps_a_store_whose_data_no_member_has_taken() {
    let folder = tempfile::tempdir().unwrap();
    let state = ["--state", folder.path().to_str().unwrap()];
    let (a, mut b) = pair(&state);
    done(&a, &["leave"]);
    done(&b, &["put", "k=v"]);
    let left = b.cli(&["leave", "--forget"]);
    assert_eq!(left.status.code(), Some(0), "{left:?}");
    assert_eq!(b.child.wait().unwrap().code(), Some(0));
    assert!(folder.path().join("b.redb").exists());
    assert!(stderr(&left).contains("store was kept"), "{left:?}");

    let (a, mut b) = pair(&state);
    let left = b.cli(&["leave", "--forget"]);
    assert!(!stderr(&left).contains("store was kept"), "{left:?}");
    assert_eq!(b.child.wait().unwrap().code(), Some(0));
    assert!(!folder.path().join("b.redb").exists());
    assert_eq!(done(&a, &["get", "k"]).trim(), "v");
}

#[test]
fn a_script_waits_until_its_writes_are_replicated() {
    let (a, b) = pair(&[]);
    a.signal("-STOP");
    done(&b, &["put", "k=v"]);
    let unmet = b.cli(&["wait", "--replicated=1", "--timeout=200ms"]);
    assert_eq!(unmet.status.code(), Some(4));
    assert!(stderr(&unmet).contains("0 of 1"), "{unmet:?}");
    a.signal("-CONT");
    done(&b, &["wait", "--replicated=1", "--timeout=30s"]);
    assert_eq!(done(&a, &["get", "k"]).trim(), "v");

    for (body, status) in [
        (r#"{"peers":1,"timeout_s":30}"#, 200),
        (r#"{"peers":2,"timeout_s":0.1}"#, 503),
        (r#"{"peers":-1}"#, 400),
        (r#"{"peers":1,"timeout_s":61}"#, 400),
        (r#"{"peers":1,"timeout":1}"#, 400),
    ] {
        let response = post(&b, "/v1/wait_replicated", body);
        let expected = format!("HTTP/1.1 {status}");
        assert!(response.starts_with(&expected), "{body}: {response}");
    }
}

#[test]
#[ignore = "long"]
fn one_command_forgets_all_down_members_on_all_agents() {
    let (a, b) = pair(&[]);
    let killed = ["dead-1", "dead-2"].map(|name| Agent::start(name, &["--seed", &a.address]));
    for agent in [&a, &b] {
        done(agent, &["wait", "--members=4", "--timeout=30s"]);
    }
    assert_eq!(done(&a, &["forget", "--all-down"]), "no member is down\n");
    for (agent, name) in killed.iter().zip(["dead-1", "dead-2"]) {
        agent.signal("-KILL");
        for survivor in [&a, &b] {
            survivor.wait_for("member_down", |event| event["name"] == name);
        }
    }
    for wrong in [
        &["forget"][..],
        &["forget", "b", "--all-down"],
        &["forget", "--expel", "--all-down"],
    ] {
        assert_eq!(a.cli(wrong).status.code(), Some(2), "{wrong:?}");
    }
    assert_eq!(
        done(&a, &["forget", "--all-down"]),
        "dead-1 was removed from all agents\ndead-2 was removed from all agents\n"
    );
    for agent in [&a, &b] {
        assert!(!done(agent, &["members"]).contains("dead-"));
    }
}
