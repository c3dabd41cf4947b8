//! What an agent tells over TCP: to monitors, probes and other programs that only read.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::agent::{Agent, LIMIT, output};

/// An agent that can be read over TCP, and where.
pub(crate) fn readable(name: &str, more: &[&str]) -> (Agent, SocketAddr) {
    readable_at("100ms", name, more)
}

pub(crate) fn readable_at(interval: &str, name: &str, more: &[&str]) -> (Agent, SocketAddr) {
    let more = [&["--http", "127.0.0.1:0"], more].concat();
    let agent = Agent::start_at(interval, name, &more);
    let status = agent.json(&["status"]);
    let address = status["http"].as_str().unwrap().parse().unwrap();
    (agent, address)
}

/// The head and the body of the answer to a request with these headers, each of which ends its line.
pub(crate) fn ask(address: SocketAddr, request: &str, headers: &str) -> (String, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    let request = format!("{request} HTTP/1.1\r\nConnection: close\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).unwrap();
    let answer = String::from_utf8(answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.to_owned(), body.to_owned())
}

/// The status of that answer.
fn status(address: SocketAddr, request: &str, headers: &str) -> u16 {
    let (head, _) = ask(address, request, headers);
    head.split(' ').nth(1).unwrap().parse().unwrap()
}

#[test]
fn an_agent_is_read_over_tcp_and_not_changed() {
    let (a, address) = readable("a", &[]);
    let (_, body) = ask(address, "GET /v1/members", "");
    let members: Value = serde_json::from_str(&body).unwrap();
    assert_eq!(members[0]["name"], "a");
    let (head, _) = ask(address, "POST /v1/leave", "");
    assert!(head.starts_with("HTTP/1.1 405 "), "{head}");
    assert!(head.contains("\r\nAllow: \r\n"), "{head}");
    // A page of another site, which a browser on this machine shows.
    let foreign = "Host: evil.example\r\n";
    assert_eq!(status(address, "GET /v1/members", foreign), 403);
    assert_eq!(a.json(&["status"])["standing"], "up");

    // Silent connections lock out neither listener.
    let silent = || TcpStream::connect(address).unwrap();
    let _silent: Vec<_> = (0..32).map(|_| silent()).collect();
    assert_eq!(status(address, "GET /v1/members", ""), 200);
    assert_eq!(a.json(&["status"])["name"], "a");
}

/// Else whoever restarts agents that fail their probes would restart one that many follow.
#[test]
fn a_probe_is_answered_however_many_follow_events() {
    let (a, address) = readable("a", &[]);
    let follow = || {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        let request = b"GET /v1/events HTTP/1.1\r\n\r\n";
        stream.write_all(request).unwrap();
        let mut status = [0; "HTTP/1.1 200".len()];
        stream.read_exact(&mut status).unwrap();
        (status.ends_with(b"200"), stream)
    };
    let followers: Vec<_> = (0..32).map(|_| follow()).collect();
    assert_eq!(status(address, "GET /livez", ""), 200);
    assert_eq!(status(address, "GET /v1/status", ""), 200);
    let heard = followers.iter().filter(|(is_heard, _)| *is_heard);
    assert_eq!(heard.count(), 24);
    // The control socket has places of its own.
    assert_eq!(a.json(&["status"])["name"], "a");
}

/// A machine that loses its power says nothing. The system tells when it will ask whether somebody is still there.
#[cfg(target_os = "linux")]
#[test]
fn who_vanishes_without_a_word_is_looked_for_within_a_minute() {
    const KEEPALIVE: &str = "02";
    let (_a, address) = readable("a", &[]);
    let client = TcpStream::connect(address).unwrap();
    let ports = [address, client.local_addr().unwrap()].map(|at| format!("{:04X}", at.port()));
    let deadline = Instant::now() + LIMIT;
    let hundredths = loop {
        assert!(Instant::now() < deadline, "nobody looks for it");
        let table = fs::read_to_string("/proc/net/tcp").unwrap();
        let mut rows = table
            .lines()
            .map(|row| row.split([' ', ':']).filter(|word| !word.is_empty()));
        // Number, two addresses with their ports, state, two queues, the kind of timer and when it ends.
        let row = rows.find_map(|row| {
            let row: Vec<_> = row.collect();
            (row[2] == ports[0] && row[4] == ports[1]).then_some(row)
        });
        if let Some(row) = row.filter(|row| row[8] == KEEPALIVE) {
            break u64::from_str_radix(row[9], 16).unwrap();
        }
    };
    assert!(hundredths <= 6000, "{hundredths}");
}

#[test]
fn an_agent_that_has_a_token_asks_for_it() {
    let path = std::env::temp_dir().join(format!("gossip-token-{}", std::process::id()));
    fs::write(&path, "secret\n").unwrap();
    let file = path.to_str().unwrap();
    let (_a, address) = readable("a", &["--http-token-file", file]);
    assert_eq!(status(address, "GET /v1/status", ""), 401);
    let token = "Authorization: Bearer secret\r\n";
    assert_eq!(status(address, "GET /v1/status", token), 200);
    fs::write(&path, " \n").unwrap();
    let empty = refused(&["--http", "127.0.0.1:0", "--http-token-file", file]);
    fs::remove_file(&path).unwrap();
    assert!(empty.contains("is empty"), "{empty}");
}

/// What an agent says that does not start because its command line is wrong.
fn refused(more: &[&str]) -> String {
    let output = output(&[&["agent", "--name", "a", "--bind", "127.0.0.1:0"], more].concat());
    assert_eq!(output.status.code(), Some(2), "{more:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn other_machines_read_an_agent_only_if_that_is_allowed() {
    for address in ["0.0.0.0:0", "[::]:0", "10.0.0.1:7980"] {
        let told = refused(&["--http", address]);
        assert!(told.contains("allow it with --http-public"), "{told}");
    }
    assert!(refused(&["--http-public"]).contains("--http <IP:PORT> is missing"));
    let public = Agent::start("a", &["--http", "0.0.0.0:0", "--http-public"]);
    let status = public.json(&["status"]);
    assert!(status["http"].as_str().unwrap().starts_with("0.0.0.0:"));
}

#[test]
fn a_monitor_reads_the_metrics_of_an_agent() {
    let more = ["--cluster", "a \"b\"", "--expect", "1"];
    let (a, address) = readable("a", &more);
    a.wait_for("joined", |_| true);
    let (head, body) = ask(address, "GET /metrics", "");
    assert!(head.contains("Content-Type: text/plain; version=0.0.4"));
    for line in [
        "# TYPE gossip_members gauge",
        "gossip_members{status=\"live\"} 1",
        "gossip_members_expected 1",
        "gossip_standing{standing=\"up\"} 1",
        "gossip_standing{standing=\"joining\"} 0",
        "gossip_isolated 0",
        "gossip_node_info{cluster=\"a \\\"b\\\"\",datacenter=\"\"} 1",
        "# TYPE gossip_exchanges_total counter",
        "# TYPE gossip_loop_lag_seconds histogram",
    ] {
        assert!(body.lines().any(|one| one == line), "{line} in {body}");
    }
    // Each bucket of a histogram counts what is in those before it, too.
    let series = |name: &str| {
        let mut lines = body.lines().filter_map(|line| line.strip_prefix(name));
        lines.next().unwrap().trim().parse::<f64>().unwrap()
    };
    let buckets = ["0.001", "2.5", "+Inf"];
    let buckets =
        buckets.map(|limit| series(&format!("gossip_loop_lag_seconds_bucket{{le=\"{limit}\"}}")));
    assert!(buckets.is_sorted(), "{buckets:?}");
    assert_eq!(series("gossip_loop_lag_seconds_count"), buckets[2]);
    // The command shows the same.
    let told = |arguments: &[&str]| String::from_utf8(a.asked(arguments).stdout).unwrap();
    let exposed = told(&["metrics", "--prometheus"]);
    assert_eq!(exposed.lines().count(), body.lines().count());
    let table = told(&["metrics"]);
    let live = table
        .lines()
        .find(|line| line.contains("\"live\""))
        .unwrap();
    let words: Vec<_> = live.split_whitespace().collect();
    assert_eq!(words, ["gossip_members{status=\"live\"}", "1"]);
    // A hash loses nothing on its way, either.
    let hash = |text: &str| {
        let line = text
            .lines()
            .find(|line| line.starts_with("gossip_table_hash"));
        line.and_then(|line| line.split_whitespace().last())
            .map(str::to_owned)
    };
    assert_eq!(hash(&table), hash(&body));
    let metrics = a.json(&["metrics"]);
    let build = &metrics[0];
    assert_eq!(build["name"], "gossip_build_info");
    assert_eq!(build["labels"]["version"], env!("CARGO_PKG_VERSION"));
}

/// The value of a metric, or of one of its series.
pub(crate) fn metric(address: SocketAddr, name: &str) -> f64 {
    let (_, body) = ask(address, "GET /metrics", "");
    let mut lines = body.lines().filter_map(|line| line.strip_prefix(name));
    lines.next().unwrap().trim().parse().unwrap()
}

#[test]
fn a_monitor_reads_how_fast_news_reach_all() {
    let (a, address) = readable("a", &[]);
    let b = Agent::start("b", &["--seed", &a.address]);
    b.wait_for("map_synced", |_| true);
    let writes = "gossip_propagation_delay_seconds_count{kind=\"map\"}";
    let spread = "gossip_convergence_seconds_count";
    for (agent, name) in [(&a, "a"), (&b, "b")] {
        assert_eq!(metric(address, writes), 0.0);
        let written = agent.asked(&["put", &format!("{name}=1")]);
        assert!(written.status.success());
        a.wait_for("map_changed", |line| line["key"] == name);
    }
    // Its own write took no way.
    assert_eq!(metric(address, writes), 1.0);
    let deadline = Instant::now() + LIMIT;
    let until = |count: f64| {
        while metric(address, spread) < count {
            assert!(Instant::now() < deadline, "nobody knows the same");
            thread::sleep(Duration::from_millis(50));
        }
    };
    until(1.0);
    let before = metric(address, spread);
    assert!(b.asked(&["set", "role=db"]).status.success());
    until(before + 1.0);
    assert!(metric(address, "gossip_convergence_seconds_sum") < LIMIT.as_secs_f64());
}

#[test]
fn a_probe_and_the_command_are_told_the_same() {
    let (a, address) = readable("a", &[]);
    let b = Agent::start("b", &["--seed", &a.address]);
    a.wait_for("member_up", |line| line["name"] == "b");
    b.signal("-KILL");
    a.wait_for("member_down", |_| true);
    for (target, arguments, expected) in [
        ("GET /livez", &["check", "--live"][..], (200, "OK")),
        ("GET /readyz", &["check"], (200, "WARN")),
        (
            "GET /readyz?max_down=1",
            &["check", "--max-down=1"],
            (200, "WARN"),
        ),
        (
            "GET /readyz?max_down=0",
            &["check", "--max-down=0"],
            (503, "CRIT"),
        ),
    ] {
        let (_, body) = ask(address, target, "");
        let told: Value = serde_json::from_str(&body).unwrap();
        let verdict = told["verdict"].as_str().unwrap();
        assert_eq!((status(address, target, ""), verdict), expected, "{target}");
        assert!(told["checks"].is_null());
        let output = a.asked(arguments);
        let line = format!("{verdict} {}\n", told["text"].as_str().unwrap());
        assert_eq!(String::from_utf8(output.stdout).unwrap(), line);
        let code = if expected.0 == 200 { 0 } else { 4 };
        assert_eq!(output.status.code(), Some(code), "{arguments:?}");
    }
    let (_, body) = ask(address, "GET /readyz?verbose", "");
    let told: Value = serde_json::from_str(&body).unwrap();
    let checks = told["checks"].as_array().unwrap().iter();
    let checks: Vec<_> = checks.map(|one| (&one["check"], &one["verdict"])).collect();
    let expected = [("standing", "OK"), ("members", "WARN"), ("map", "OK")];
    let expected = expected.map(|(check, verdict)| (check.into(), verdict.into()));
    assert!(
        checks.into_iter().eq(expected.iter().map(|(a, b)| (a, b))),
        "{told}"
    );
    assert_eq!(status(address, "GET /readyz?max_down=few", ""), 400);
}

#[test]
fn an_agent_is_ready_from_when_it_joins_until_it_leaves() {
    let (_waits, address) = readable("a", &["--expect", "2"]);
    assert_eq!(status(address, "GET /readyz", ""), 503);
    assert_eq!(status(address, "GET /livez", ""), 200);
    // Leaving takes a share of the interval.
    let (a, address) = readable_at("60s", "a", &[]);
    a.wait_for("joined", |_| true);
    assert_eq!(status(address, "GET /readyz", ""), 200);
    a.signal("-TERM");
    let deadline = Instant::now() + LIMIT;
    while status(address, "GET /readyz", "") == 200 {
        assert!(Instant::now() < deadline);
    }
    assert_eq!(status(address, "GET /livez", ""), 200);
}

#[test]
fn a_monitor_reads_how_long_nobody_else_has_known_the_same() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("a.toml");
    fs::write(&file, "[protocol]\nmax_state = 1024\n").unwrap();
    let (a, address) = readable("a", &["--config", file.to_str().unwrap()]);
    let b = Agent::start("b", &["--seed", &a.address]);
    a.wait_for("member_up", |line| line["name"] == "b");
    let check = || a.asked(&["check", "--unsettled", "1s"]).status.code();
    let deadline = Instant::now() + LIMIT;
    let until = |code: i32| {
        while check() != Some(code) {
            assert!(Instant::now() < deadline, "it does not exit with {code}");
        }
    };
    until(0);
    // This is more than the other one takes.
    for key in 0..9 {
        let long = format!("k{key}={}", "v".repeat(1000));
        assert!(b.asked(&["set", &long]).status.success());
    }
    until(4);
    assert!(metric(address, "gossip_unsettled_seconds ") > 1.0);
    let status = a.json(&["status"]);
    assert_eq!(status["members"]["up"], 2);
    assert!(status["unsettled_s"].as_u64() >= Some(1), "{status}");
}

/// What an alert or a panel asks for has to be there, or it stays silent for ever.
#[test]
fn alerts_and_the_dashboard_ask_for_metrics_that_there_are() {
    let (_a, address) = readable("a", &[]);
    let (_, body) = ask(address, "GET /metrics", "");
    let described = body.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let exposed: Vec<_> = described
        .filter_map(|line| line.split(' ').next())
        .collect();
    for file in [
        include_str!("../../ops/alerts.yml"),
        include_str!("../../ops/alerts_test.yml"),
        include_str!("../../ops/dashboard.json"),
    ] {
        let words = file.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let asked: Vec<_> = words.filter(|word| word.starts_with("gossip_")).collect();
        assert!(asked.len() > 10, "{asked:?}");
        for name in asked {
            // One of the series of a histogram.
            let name = name.strip_suffix("_bucket").unwrap_or(name);
            assert!(exposed.contains(&name), "{name} is not exposed");
        }
    }
    let dashboard = include_str!("../../ops/dashboard.json");
    serde_json::from_str::<Value>(dashboard).unwrap();
}
