//! Every interface of the agent reports the same readiness.

use std::net::UdpSocket;
use std::os::unix::net::UnixDatagram;
use std::time::Instant;

use crate::agent::{Agent, LIMIT, cluster, gossip};
use crate::config::File;
use crate::control::{done, stderr, stdout};
use crate::harness::until;
use crate::http::{ask, readable};

/// A socket that never answers, and its address.
fn silent_seed() -> (UdpSocket, String) {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap().to_string();
    (socket, address)
}

#[test]
fn an_agent_with_a_wrong_key_cluster_or_seed_port_is_not_ready() {
    let seed = Agent::start("seed", &[]);
    let key = File::new("readiness-key", &"ab".repeat(32));
    let (_socket, wrong_port) = silent_seed();
    let other_cluster = format!("not {}", cluster());
    for arguments in [
        &["--seed", &seed.address, "--key-file", key.path()][..],
        &["--seed", &seed.address, "--cluster", &other_cluster],
        &["--seed", &wrong_port],
    ] {
        let (a, http) = readable("a", arguments);
        let reported = a.wait_for("not_ready", |_| true);
        assert_eq!(reported["readiness"], "no_seed_answered");

        let status = a.json(&["status"]);
        assert_eq!(status["readiness"], "no_seed_answered");
        assert!(status["ready"] == false && status["map_synced"] == false);
        assert!(ask(http, "GET /readyz", "").0.starts_with("HTTP/1.1 503"));
        assert!(ask(http, "GET /livez", "").0.starts_with("HTTP/1.1 200"));
        assert!(
            ask(http, "GET /metrics", "")
                .1
                .contains("\ngossip_ready 0\n")
        );
        let check = a.cli(&["check"]);
        assert_eq!(check.status.code(), Some(4));
        assert!(stdout(&check).contains("no seed answers"), "{check:?}");
        for condition in ["--synced", "--ready"] {
            let wait = a.cli(&["wait", condition, "--timeout", "1ms"]);
            assert_eq!(wait.status.code(), Some(4));
            assert!(stderr(&wait).contains("no seed"), "{wait:?}");
        }
        let kinds = "--kind=not_ready";
        let events = done(&a, &["events", "--since=1h", "--count=1", kinds]);
        assert!(events.contains("use --bootstrap"), "{events}");
        assert!(a.logged("joined").is_empty() && a.logged("map_synced").is_empty());
    }
}

/// Starts an agent without seeds at the address of one that has been killed.
fn restarted(interval: &str, more: &[&str]) -> Agent {
    let address = Agent::start("a", &[]).address.clone();
    let arguments = [&["--bind", &address, "--interval", interval], more].concat();
    Agent::run(gossip(&[]), "a", &arguments)
}

#[test]
fn an_agent_says_why_it_waits_before_it_starts_a_cluster() {
    let a = restarted("30s", &[]);
    let reported = a.wait_for("not_ready", |_| true);
    assert_eq!(reported["readiness"], "awaiting_cluster");
    assert_eq!(a.json(&["status"])["readiness"], "awaiting_cluster");
    for command in [
        &["status"][..],
        &["check"],
        &["wait", "--ready", "--timeout", "1ms"],
        // This timeout also applies to the request, which must not be the one to end.
        &["get", "key", "--timeout", "2s"],
    ] {
        let output = a.cli(command);
        let text = stdout(&output) + &stderr(&output);
        assert!(text.contains("a running cluster"), "{command:?}: {text}");
    }
}

#[test]
fn keys_do_not_change_before_the_agent_knows_its_members() {
    let old = File::new("readiness-old-key", &"ab".repeat(32));
    let new = File::new("readiness-new-key", &"cd".repeat(32));
    let a = restarted("30s", &["--key-file", old.path()]);
    let own = a.json(&["keys", "list"]);
    let fingerprint = own["keys"][0]["fingerprint"].as_str().unwrap();
    for command in [
        &["keys", "rotate", "--key-file", new.path(), "--wait", "1ms"][..],
        &["keys", "rotate", "--key-file", new.path(), "--cluster"],
        &["keys", "use", fingerprint],
        &["reach"],
    ] {
        let output = a.cli(&[command, &["--timeout", "1s"]].concat());
        assert_eq!(output.status.code(), Some(4), "{output:?}");
        assert!(stderr(&output).contains("a running cluster"), "{output:?}");
    }
    let held = std::fs::read_to_string(old.path()).unwrap();
    assert!(held.contains(&"ab".repeat(32)));
    done(&a, &["keys", "use", fingerprint, "--force"]);
}

#[test]
fn a_joining_member_is_named_as_one_that_cannot_report_its_keys() {
    let key = File::new("readiness-joining-key", &"ab".repeat(32));
    let a = Agent::start("a", &["--key-file", key.path()]);
    let stuck = ["--key-file", key.path(), "--expect=3", "--seed", &a.address];
    let _b = Agent::start("b", &stuck);
    until("a knows b", || {
        a.json(&["status"])["members"]["joining"] == 1
    });
    assert!(done(&a, &["keys", "list"]).contains("still joining: b"));
    let listing = a.json(&["keys", "list"]);
    let fingerprint = listing["keys"][0]["fingerprint"].as_str().unwrap();
    let refused = a.cli(&["keys", "use", fingerprint]);
    assert!(stderr(&refused).contains("still joining"), "{refused:?}");
    done(&a, &["keys", "use", fingerprint, "--skip-unverifiable"]);
}

#[test]
fn a_trial_without_seeds_starts_a_cluster_at_once() {
    done(&restarted("30s", &["--dev"]), &["wait", "--ready"]);
}

#[test]
#[ignore = "long"]
fn the_default_timeouts_outlast_the_wait_for_a_running_cluster() {
    for command in [&["wait", "--ready"][..], &["ls"], &["query", "role"]] {
        done(&restarted("1s", &[]), command);
    }
}

#[test]
fn an_agent_that_finds_its_cluster_late_becomes_ready_with_the_map() {
    let a = Agent::start("a", &[]);
    done(&a, &["put", "color=blue"]);
    let (_socket, silent) = silent_seed();
    let b = Agent::start("b", &["--seed", &silent]);
    b.wait_for("not_ready", |_| true);
    done(&b, &["join", &a.address]);
    b.wait_for("ready", |_| true);
    assert_eq!(done(&b, &["get", "color"]).trim(), "blue");
    done(&b, &["wait", "--ready", "--synced"]);
}

#[test]
fn an_agent_waits_for_a_dead_holder_until_the_operator_overrides_it() {
    let a = Agent::start("a", &[]);
    let value = "x".repeat(100_000);
    done(&a, &["put", "large", &value]);
    // The map does not fit, so the transfer is still unfinished when the holder dies.
    let small = File::new("readiness-small", "[protocol]\nmax_map = 16384");
    let (b, http) = readable(
        "b",
        &["--dev", "--seed", &a.address, "--config", small.path()],
    );
    b.wait_for("map_overflow", |_| true);
    a.signal("-KILL");
    assert_eq!(b.wait_for("map_sync_stalled", |_| true)["name"], "a");

    assert_eq!(b.json(&["status"])["missing_map_holders"][0], "a");
    assert!(ask(http, "GET /readyz", "").0.starts_with("HTTP/1.1 503"));
    assert!(
        ask(http, "GET /v1/export", "")
            .0
            .starts_with("HTTP/1.1 503")
    );
    for command in [
        &["status"][..],
        &["check"],
        &["doctor"],
        &["wait", "--synced", "--timeout", "1ms"],
    ] {
        let output = b.cli(command);
        let text = stdout(&output) + &stderr(&output);
        assert!(text.contains("gossip mark-synced"), "{command:?}: {text}");
    }
    assert_eq!(b.cli(&["export", "--timeout=1s"]).status.code(), Some(4));
    done(&b, &["export", "--allow-unsynced"]);
    let counter = b.piped(
        &["import", "-", "--allow-unsynced", "--timeout=1s"],
        br#"{"key":"n","counter":1}"#,
    );
    assert!(stderr(&counter).contains("not synced"), "{counter:?}");

    done(&b, &["mark-synced"]);
    done(&b, &["wait", "--ready", "--synced"]);
    // The agent is synced now, but still cut off.
    assert!(stderr(&b.cli(&["export", "--timeout=1s"])).starts_with("error: no seed answers"));
    let c = Agent::start("c", &[]);
    done(&b, &["join", "--wait", "--timeout", "40s", &c.address]);
    done(&b, &["wait", "--synced", "--timeout", "40s"]);
    done(&b, &["export"]);
}

#[test]
fn bootstrap_can_be_set_in_the_file_and_in_the_environment() {
    let (_socket, silent) = silent_seed();
    let file = File::new("readiness-config", "bootstrap = true");
    let a = Agent::start("a", &["--config", file.path(), "--seed", &silent]);
    a.wait_for("ready", |_| true);

    let mut command = gossip(&[]);
    command.env("GOSSIP_BOOTSTRAP", "true");
    let b = Agent::spawn(command, "100ms", "b", &["--seed", &silent]);
    b.wait_for("ready", |_| true);
}

#[test]
fn systemd_is_notified_at_once_and_gets_readiness_as_the_status() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    manager.set_read_timeout(Some(LIMIT)).unwrap();
    let mut command = gossip(&[]);
    command.env("NOTIFY_SOCKET", &path);
    let (_socket, silent) = silent_seed();
    let _a = Agent::spawn(command, "100ms", "a", &["--seed", &silent]);
    let deadline = Instant::now() + LIMIT;
    for expected in ["READY=1", "STATUS=not ready: no seed has answered;"] {
        let mut buffer = [0; 128];
        while !buffer.starts_with(expected.as_bytes()) {
            assert!(Instant::now() < deadline, "no {expected}");
            manager.recv(&mut buffer).unwrap();
        }
    }
}
