//! Agents join, refuse and lose each other, and log that.

use std::assert_matches;

#[cfg(unix)]
use gossip_mio::gossip_core::Event;

use crate::agent::Agent;

#[cfg(unix)]
#[test]
fn agents_join_share_attributes_and_leave_on_a_signal() {
    let a = Agent::start("a", &[]);
    let mut b = Agent::start("b", &["--seed", &a.address, "--set", "role=db"]);
    let up = a.wait_for("member_up", |line| line["name"] == "b");
    let event: Event =
        serde_json::from_value(up.clone()).expect("a line is an event's public form");
    assert_matches!(event, Event::MemberUp { .. });
    assert_eq!(up["address"], b.address.as_str());
    assert_eq!(up["cause"], "joined");
    let role = a.wait_for("attribute_changed", |line| line["key"] == "role");
    assert_eq!((&role["name"], &role["value"]), (&"b".into(), &"db".into()));

    b.signal("-TERM");
    let end = a.wait_for("member_left", |_| true);
    assert_eq!(end["name"], "b");
    assert_eq!(b.child.wait().unwrap().code(), Some(0));
    b.wait_for("leave_completed", |_| true);
}

/// Both sides must report the mismatch, instead of appearing to be healthy one-node clusters.
#[cfg(unix)]
#[test]
fn a_seed_in_another_cluster_is_reported_as_silent() {
    let a = Agent::start("a", &["--cluster", "one"]);
    let first = a.wait_for("joined", |_| true);
    assert_eq!(first["cause"], "no_seeds");
    let b = Agent::start("b", &["--cluster", "two", "--seed", &a.address]);
    let alone = b.wait_for_event("not_ready", |_| true);
    assert_eq!(alone["readiness"], "no_seed_answered");
    let silent = b.wait_for("seed_silent", |_| true);
    assert_eq!(silent["seed"], a.address.as_str());
    let refused = a.wait_for("datagrams_refused", |_| true);
    let reason = refused["reason"].as_str().unwrap();
    assert!(reason.contains("another cluster"), "{reason}");
}

#[test]
fn an_agent_refuses_and_reports_peers_that_it_does_not_admit() {
    let names = ["--admit-name", "a", "--admit-name", "b"];
    let a = Agent::start("a", &[&names[..], &["--admit", "127.0.0.0/8"]].concat());
    let c = Agent::start("c", &["--seed", &a.address]);
    let refused = a.wait_for("datagrams_refused", |_| true);
    let reason = refused["reason"].as_str().unwrap();
    assert!(reason.contains("--admit"), "{reason}");
    let alone = c.wait_for_event("not_ready", |_| true);
    assert_eq!(alone["readiness"], "no_seed_answered");
    let _b = Agent::start("b", &["--seed", &a.address]);
    a.wait_for("member_up", |line| line["name"] == "b");
}

#[cfg(unix)]
#[test]
fn a_killed_agent_is_reported_down_by_name() {
    let a = Agent::start("a", &[]);
    let b = Agent::start("b", &["--seed", &a.address]);
    a.wait_for("member_up", |line| line["name"] == "b");
    b.wait_for("member_up", |line| line["name"] == "a");
    b.signal("-KILL");
    let down = a.wait_for("member_down", |_| true);
    assert_eq!(down["name"], "b");
}

#[test]
fn agents_share_keys_and_change_them_while_they_run() {
    let folder = std::env::temp_dir().join(format!("gossip-keys-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    let file = |name: &str, keys: &[&str]| {
        let keys: Vec<String> = keys.iter().map(|key| key.repeat(32)).collect();
        let path = folder.join(name);
        // Replace the file atomically, because the agent may read it at any time.
        let draft = folder.join("draft");
        std::fs::write(&draft, keys.join("\n")).unwrap();
        std::fs::rename(&draft, &path).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let a = Agent::start("a", &["--key-file", &file("a", &["0a"])]);
    let b = Agent::start(
        "b",
        &["--seed", &a.address, "--key-file", &file("b", &["0b"])],
    );
    a.wait_for("encryption_mismatch", |line| line["address"] == b.address);
    // The agent with the wrong key gets the right one, and joins.
    file("b", &["0a", "0b"]);
    a.wait_for("member_up", |line| line["name"] == "b");
    b.wait_for("member_up", |line| line["name"] == "a");
    drop((a, b));
    std::fs::remove_dir_all(&folder).unwrap();
}
