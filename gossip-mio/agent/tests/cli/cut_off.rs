//! What an agent that may be cut off withholds, and what it still serves.

use std::fs;
use std::net::UdpSocket;

use crate::agent::Agent;
use crate::harness::until;
use crate::map::{ready, run};
use crate::mirror_file::Mirror;

fn discovery(agent: &Agent, filter: &str) -> (u16, String) {
    let request = format!("GET /v1/discovery?port=80{filter}");
    agent.control.try_request(&request, "").unwrap()
}

fn lists(agent: &Agent, members: usize) -> bool {
    discovery(agent, "").1.matches("targets").count() == members
}

fn warns(agent: &Agent) -> bool {
    let warnings = agent.control.get("/v1/status")["warnings"].to_string();
    warnings.contains("gossip mark-synced")
}

/// An agent that is ready although its seed is silent.
fn lone(seed: &UdpSocket, more: &[&str]) -> Agent {
    let seed = seed.local_addr().unwrap().to_string();
    ready("a", &[&["--bootstrap", "--seed", &seed], more].concat())
}

#[test]
fn a_lone_bootstrap_node_fills_a_new_file_but_replaces_none_until_it_is_confirmed() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let a = lone(&silent, &[]);
    run(&a, "put own v");
    Mirror::start(&a.socket, None).wait_for("own");
    assert!(!warns(&a));

    let old = Mirror::start(&a.socket, Some(r#"{"good":"v"}"#));
    old.wait_for_warning("gossip mark-synced");
    assert_eq!(discovery(&a, "").0, 503);
    assert!(warns(&a));
    assert!(fs::read_to_string(&old.file).unwrap().contains("good"));

    run(&a, "mark-synced");
    old.wait_for("own");
    assert!(lists(&a, 1) && !warns(&a));
}

#[test]
fn a_stored_map_is_served_without_a_peer_but_not_exported() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let folder = tempfile::tempdir().unwrap();
    let start = || lone(&silent, &["--state", folder.path().to_str().unwrap()]);
    let mut a = start();
    run(&a, "put stored v");
    let mut b = ready("b", &["--seed", &a.address]);
    let roster = || fs::read_to_string(folder.path().join("a.members")).unwrap_or_default();
    until("the member is recorded", || !roster().is_empty());
    a.kill();
    b.kill();
    let restart = || {
        let a = start();
        Mirror::start(&a.socket, Some(r#"{"old":"v"}"#)).wait_for("stored");
        assert_eq!(discovery(&a, "").0, 503);
        assert_eq!(a.control.try_request("GET /v1/export", "").unwrap().0, 503);
        a
    };
    let mut a = restart();
    run(&a, "forget b");
    until("the cluster is scaled down", || roster() == "[]");
    a.stop();
    restart();
}

#[test]
fn a_store_that_has_never_met_a_peer_is_served_only_if_none_is_expected() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let folder = tempfile::tempdir().unwrap();
    let state = ["--state", folder.path().to_str().unwrap()];
    let mut a = lone(&silent, &state);
    run(&a, "put own v");
    a.stop();

    let mut a = lone(&silent, &state);
    let old = Mirror::start(&a.socket, Some(r#"{"good":"v"}"#));
    old.wait_for_warning("gossip mark-synced");
    assert!(fs::read_to_string(&old.file).unwrap().contains("good"));
    a.stop();

    let single = ready("a", &state);
    Mirror::start(&single.socket, Some(r#"{"old":"v"}"#)).wait_for("own");
}

#[test]
fn a_confirmation_survives_restarts_until_the_agent_meets_a_member() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let seed = silent.local_addr().unwrap().to_string();
    let folder = tempfile::tempdir().unwrap();
    let flags = ["--seed", &seed, "--state", folder.path().to_str().unwrap()];
    let mut a = Agent::start("a", &flags);
    run(&a, "mark-synced");
    run(&a, "put own v");
    a.kill();

    let mut a = ready("a", &flags);
    Mirror::start(&a.socket, Some(r#"{"old":"v"}"#)).wait_for("own");
    assert!(lists(&a, 1) && !warns(&a));
    let mut b = ready("b", &["--seed", &a.address]);
    until("both are listed", || lists(&a, 2));
    a.stop();
    b.kill();

    let a = lone(&silent, &flags[2..]);
    until("the list is withheld", || {
        discovery(&a, "").0 == 503 && warns(&a)
    });
}

#[test]
fn a_list_outlasts_remove_after_until_any_agent_forgets_its_members() {
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("a.toml");
    fs::write(&config, "[protocol]\nremove_after = '10s'").unwrap();
    let a = ready("a", &["--config", config.to_str().unwrap()]);
    let backends = ["b", "c"].map(|it| ready(it, &["--seed", &a.address, "--set", "role=web"]));
    until("all are listed", || lists(&a, 3));
    drop(backends);
    until("the backends are removed", || {
        a.control.get("/v1/members").as_array().unwrap().len() == 1
    });
    let kept = || {
        discovery(&a, "&where=role=web")
            .1
            .matches("targets")
            .count()
    };
    assert_eq!(kept(), 2);

    let newcomer = ready("d", &["--seed", &a.address]);
    run(&newcomer, "forget b");
    assert!(kept() < 2 && !newcomer.cli(&["forget", "unknown"]).status.success());
}

#[test]
fn the_survivor_of_two_keeps_only_the_list_that_the_loss_emptied() {
    let a = ready("a", &["--set", "role=web"]);
    let b = ready("b", &["--seed", &a.address, "--set", "role=db"]);
    let role = |name: &str| discovery(&b, &format!("&where=role={name}"));
    let is_empty = |name: &str| role(name).1.trim() == "[]";
    until("both are listed", || lists(&b, 2));
    drop(a);
    until("the survivor is listed", || lists(&b, 1));
    run(&b, "put later v");
    Mirror::start(&b.socket, Some(r#"{"old":"v"}"#)).wait_for("later");
    run(&b, "unset role");
    assert!(is_empty("db") && !warns(&b));
    assert!(role("web").1.contains(r#""down""#) && warns(&b));

    // The warning follows the list, although nothing requests it again.
    run(&b, "set role=web");
    assert!(!warns(&b));
    run(&b, "unset role");
    assert!(!is_empty("web") && warns(&b));
    run(&b, "forget --all-down");
    assert!(!warns(&b) && is_empty("web"));
}
