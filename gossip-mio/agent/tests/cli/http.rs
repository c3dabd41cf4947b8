//! The read-only HTTP listener, as monitoring systems and health probes use it.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::agent::{Agent, LIMIT, output};

/// Starts an agent with an HTTP listener, and returns the listener's address.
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

/// Sends a request, and returns the head and body of the response. Each header must end in CRLF.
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

/// Like [`ask`], but returns the status code.
fn status(address: SocketAddr, request: &str, headers: &str) -> u16 {
    let (head, _) = ask(address, request, headers);
    head.split(' ').nth(1).unwrap().parse().unwrap()
}

/// Waits for the next byte without consuming it. `None` once the stream has ended or failed.
pub(crate) fn peek(reader: &mut impl std::io::BufRead) -> Option<u8> {
    loop {
        match reader.fill_buf() {
            // The exit of another test's child process interrupts a read that has a timeout.
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            result => return result.ok()?.first().copied(),
        }
    }
}

#[test]
fn the_tcp_listener_is_read_only() {
    let (a, address) = readable("a", &["--http-max-streams=0", "--http-max-persistent=0"]);
    let (_, body) = ask(address, "GET /v1/members", "");
    let members: Value = serde_json::from_str(&body).unwrap();
    assert_eq!(members[0]["name"], "a");
    let (head, _) = ask(address, "POST /v1/leave", "");
    assert!(head.starts_with("HTTP/1.1 405 "), "{head}");
    assert!(head.contains("\r\nAllow: \r\n"), "{head}");
    // A request that a local browser sends for a page of another site.
    let foreign = "Host: evil.example\r\n";
    assert_eq!(status(address, "GET /v1/members", foreign), 403);
    assert_eq!(a.json(&["status"])["standing"], "up");

    // Silent connections lock out neither listener.
    let silent = || TcpStream::connect(address).unwrap();
    let _silent: Vec<_> = (0..32).map(|_| silent()).collect();
    assert_eq!(status(address, "GET /v1/members", ""), 200);
    assert_eq!(a.json(&["status"])["name"], "a");
}

/// Otherwise a supervisor would restart an agent just because it has many event subscribers.
#[test]
fn a_probe_is_answered_however_many_event_streams_are_open() {
    let (a, address) = readable("a", &["--dev", "--http-max-streams=24"]);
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
    // The control socket has its own connection limit.
    assert_eq!(a.json(&["status"])["name"], "a");
}

/// A client that loses power never closes its connection. `/proc/net/tcp` shows when the keepalive
/// probe is due.
#[cfg(target_os = "linux")]
#[test]
fn tcp_keepalive_probes_a_silent_client_within_a_minute() {
    const KEEPALIVE: &str = "02";
    let (_a, address) = readable("a", &[]);
    let client = TcpStream::connect(address).unwrap();
    let ports = [address, client.local_addr().unwrap()].map(|at| format!("{:04X}", at.port()));
    let deadline = Instant::now() + LIMIT;
    let hundredths = loop {
        assert!(Instant::now() < deadline, "no keepalive timer is set");
        let table = fs::read_to_string("/proc/net/tcp").unwrap();
        let mut rows = table
            .lines()
            .map(|row| row.split([' ', ':']).filter(|word| !word.is_empty()));
        // The columns are the index, two addresses with ports, the state, two queues, the timer's
        // kind and its expiry.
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
fn a_configured_token_is_required() {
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

#[test]
fn a_short_token_is_refused_off_loopback() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("token");
    let config = folder.path().join("config");
    let http = format!("[http]\nlisten = '0.0.0.0:0'\npublic = true\ntoken_file = {path:?}");
    fs::write(&config, http).unwrap();
    let config = config.to_str().unwrap();
    let short = "x".repeat(15);
    fs::write(&path, &short).unwrap();
    assert_eq!(output(&["config", "check", config]).status.code(), Some(2));
    assert!(refused(&["--config", config]).contains("fewer than 16 characters"));

    let long = "x".repeat(16);
    fs::write(&path, &long).unwrap();
    let a = Agent::start("a", &["--config", config]);
    let mut address: SocketAddr = a.json(&["status"])["http"]
        .as_str()
        .unwrap()
        .parse()
        .unwrap();
    address.set_ip([127, 0, 0, 1].into());
    let status_with = |token| {
        status(
            address,
            "GET /v1/status",
            &format!("Authorization: Bearer {token}\r\n"),
        )
    };
    assert_eq!(status_with(&long), 200);
    fs::write(&path, &short).unwrap();
    assert!(!a.cli(&["reload"]).status.success());
    assert_eq!([status_with(&short), status_with(&long)], [401, 401]);
}

/// The error output of an agent that refuses to start because of its arguments.
fn refused(more: &[&str]) -> String {
    let output = output(&[&["agent", "--name", "a", "--bind", "127.0.0.1:0"], more].concat());
    assert_eq!(output.status.code(), Some(2), "{more:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn a_non_loopback_listener_needs_http_public() {
    for address in ["0.0.0.0:0", "[::]:0", "10.0.0.1:7980"] {
        let printed = refused(&["--http", address]);
        assert!(printed.contains("allow it with --http-public"), "{printed}");
    }
    assert!(refused(&["--http-public"]).contains("--http <IP:PORT> is missing"));
    let public = Agent::start("a", &["--http", "0.0.0.0:0", "--http-public"]);
    let status = public.json(&["status"]);
    assert!(status["http"].as_str().unwrap().starts_with("0.0.0.0:"));
}

#[test]
fn metrics_are_served_in_the_prometheus_format() {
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
    // Histogram buckets are cumulative.
    let series = |name: &str| {
        let mut lines = body.lines().filter_map(|line| line.strip_prefix(name));
        lines.next().unwrap().trim().parse::<f64>().unwrap()
    };
    let buckets = ["0.001", "2.5", "+Inf"];
    let buckets =
        buckets.map(|limit| series(&format!("gossip_loop_lag_seconds_bucket{{le=\"{limit}\"}}")));
    assert!(buckets.is_sorted(), "{buckets:?}");
    assert_eq!(series("gossip_loop_lag_seconds_count"), buckets[2]);
    // `gossip metrics` shows the same data.
    let printed = |arguments: &[&str]| String::from_utf8(a.cli(arguments).stdout).unwrap();
    let exposed = printed(&["metrics", "--prometheus"]);
    assert_eq!(exposed.lines().count(), body.lines().count());
    let table = printed(&["metrics"]);
    let live = table
        .lines()
        .find(|line| line.contains("\"live\""))
        .unwrap();
    let words: Vec<_> = live.split_whitespace().collect();
    assert_eq!(words, ["gossip_members{status=\"live\"}", "1"]);
    // The table prints a hash without losing precision.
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
fn metrics_record_propagation_and_convergence_times() {
    let (a, address) = readable("a", &[]);
    let b = Agent::start("b", &["--seed", &a.address]);
    b.wait_for("map_synced", |_| true);
    let writes = "gossip_propagation_delay_seconds_count{kind=\"map\"}";
    let spread = "gossip_convergence_seconds_count";
    for (agent, name) in [(&a, "a"), (&b, "b")] {
        assert_eq!(metric(address, writes), 0.0);
        let written = agent.cli(&["put", &format!("{name}=1")]);
        assert!(written.status.success());
        a.wait_for("map_changed", |line| line["key"] == name);
    }
    // Only the remote write counts as propagated.
    assert_eq!(metric(address, writes), 1.0);
    let deadline = Instant::now() + LIMIT;
    let until = |count: f64| {
        while metric(address, spread) < count {
            assert!(Instant::now() < deadline, "no convergence was recorded");
            thread::sleep(Duration::from_millis(50));
        }
    };
    until(1.0);
    let before = metric(address, spread);
    assert!(b.cli(&["set", "role=db"]).status.success());
    until(before + 1.0);
    assert!(metric(address, "gossip_convergence_seconds_sum") < LIMIT.as_secs_f64());
}

#[test]
fn http_probes_and_the_check_command_agree() {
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
        let probe: Value = serde_json::from_str(&body).unwrap();
        let verdict = probe["verdict"].as_str().unwrap();
        assert_eq!((status(address, target, ""), verdict), expected, "{target}");
        assert!(probe["checks"].is_null());
        let output = a.cli(arguments);
        let line = format!("{verdict} {}\n", probe["text"].as_str().unwrap());
        assert_eq!(String::from_utf8(output.stdout).unwrap(), line);
        let code = if expected.0 == 200 { 0 } else { 4 };
        assert_eq!(output.status.code(), Some(code), "{arguments:?}");
    }
    let (_, body) = ask(address, "GET /readyz?verbose", "");
    let probe: Value = serde_json::from_str(&body).unwrap();
    let checks = probe["checks"].as_array().unwrap().iter();
    let checks: Vec<_> = checks.map(|one| (&one["check"], &one["verdict"])).collect();
    let expected = [("standing", "OK"), ("members", "WARN"), ("map", "OK")];
    let expected = expected.map(|(check, verdict)| (check.into(), verdict.into()));
    assert!(
        checks.into_iter().eq(expected.iter().map(|(a, b)| (a, b))),
        "{probe}"
    );
    assert_eq!(status(address, "GET /readyz?max_down=few", ""), 400);
}

#[test]
fn an_agent_is_ready_from_when_it_joins_until_it_leaves() {
    let (_waits, address) = readable("a", &["--expect", "2"]);
    assert_eq!(status(address, "GET /readyz", ""), 503);
    assert_eq!(status(address, "GET /livez", ""), 200);
    // Leaving takes a fraction of the interval, so a long interval leaves time to observe it.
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
fn a_metric_and_check_report_how_long_the_views_have_differed() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("a.toml");
    fs::write(&file, "[protocol]\nmax_state = 1024\n").unwrap();
    let (a, address) = readable("a", &["--config", file.to_str().unwrap()]);
    let b = Agent::start("b", &["--seed", &a.address]);
    a.wait_for("member_up", |line| line["name"] == "b");
    let check = || a.cli(&["check", "--unsettled", "1s"]).status.code();
    let deadline = Instant::now() + LIMIT;
    let until = |code: i32| {
        while check() != Some(code) {
            assert!(Instant::now() < deadline, "it does not exit with {code}");
        }
    };
    until(0);
    // This exceeds the `max_state` of the other agent.
    for key in 0..9 {
        let long = format!("k{key}={}", "v".repeat(1000));
        assert!(b.cli(&["set", &long]).status.success());
    }
    until(4);
    assert!(metric(address, "gossip_unsettled_seconds ") > 1.0);
    let status = a.json(&["status"]);
    assert_eq!(status["members"]["up"], 2);
    assert!(status["unsettled_s"].as_u64() >= Some(1), "{status}");
}

/// An alert or a panel with an unknown metric would never show anything.
#[test]
fn alerts_and_the_dashboard_use_only_existing_metrics() {
    let (_a, address) = readable("a", &[]);
    let (_, body) = ask(address, "GET /metrics", "");
    let described = body.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let exposed: Vec<_> = described
        .filter_map(|line| line.split(' ').next())
        .collect();
    for file in [
        include_str!("../../../ops/alerts.yml"),
        include_str!("../../../ops/alerts_test.yml"),
        include_str!("../../../ops/dashboard.json"),
    ] {
        let words = file.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let asked: Vec<_> = words.filter(|word| word.starts_with("gossip_")).collect();
        assert!(asked.len() > 10, "{asked:?}");
        for name in asked {
            // A histogram's buckets have a suffix.
            let name = name.trim_suffix("_bucket");
            assert!(exposed.contains(&name), "{name} is not exposed");
        }
    }
    let dashboard = include_str!("../../../ops/dashboard.json");
    serde_json::from_str::<Value>(dashboard).unwrap();
}
