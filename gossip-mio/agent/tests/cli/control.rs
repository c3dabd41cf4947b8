//! The control socket of a running agent, through the CLI and through raw HTTP.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::process::{Output, Stdio};
use std::time::Instant;

use serde_json::Value;

use crate::agent::{Agent, LIMIT, gossip, output};

pub(crate) fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

pub(crate) fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

/// Two agents that know each other.
pub(crate) fn pair() -> (Agent, Agent) {
    let a = Agent::start("a", &[]);
    let b = Agent::start("b", &["--seed", &a.address, "--set", "role=db"]);
    a.wait_for("attribute_changed", |line| line["name"] == "b");
    b.wait_for("member_up", |line| line["name"] == "a");
    (a, b)
}

/// Sends a raw request to an agent's control socket, and returns the response.
pub(crate) fn raw(agent: &Agent, request: &str) -> String {
    let mut stream = UnixStream::connect(&agent.socket).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    // The agent may respond and close before the whole request is sent.
    let _ = stream.write_all(request.as_bytes());
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer);
    String::from_utf8(answer).unwrap()
}

#[test]
fn members_member_and_status_describe_the_cluster() {
    let (a, b) = pair();
    let members = a.json(&["members"]);
    let seen: Vec<_> = members.as_array().unwrap().iter().collect();
    assert_eq!(seen.len(), 2);
    assert_eq!(
        (&seen[0]["name"], &seen[1]["name"]),
        (&"a".into(), &"b".into())
    );
    assert_eq!(seen[1]["address"], b.address.as_str());
    assert_eq!(seen[1]["attributes"]["role"], "db");
    assert!(seen[1]["time"].is_string() && seen[1]["since_ms"].is_u64());

    for (filter, expected) in [
        (&["--role", "d?"][..], 1),
        (&["--where", "role=*"], 1),
        (&["--where", "zone=*"], 0),
        (&["--name", "[ab]"], 0),
        (&["--name", "*"], 2),
        (&["--status", "up"], 2),
        (&["--status", "down,left"], 0),
    ] {
        let found = a.json(&[&["members"], filter].concat());
        assert_eq!(found.as_array().unwrap().len(), expected, "{filter:?}");
    }
    let table = stdout(&a.cli(&["members"]));
    let lines: Vec<_> = table.lines().collect();
    assert_eq!(lines.len(), 3, "{table}");
    assert!(lines.iter().all(|line| line.len() <= 80), "{table}");
    let words: Vec<_> = lines[0].split_whitespace().collect();
    assert_eq!(
        words,
        ["NAME", "STATUS", "ADDRESS", "SINCE", "PHI", "ATTRIBUTES"]
    );
    assert_eq!(
        lines[0].find("ATTRIBUTES"),
        lines[2].find("role=db"),
        "{table}"
    );

    let member = a.json(&["member", "b"]);
    assert_eq!(member["observers"][0]["name"], "a");
    assert!(member["rtt_ms"].as_f64() > Some(0.0), "{member}");
    assert!(member["writes"]["role"]["version"].as_u64() > Some(0));

    b.signal("-KILL");
    a.wait_for("member_down", |_| true);
    let status = a.json(&["status"]);
    assert_eq!(
        (&status["name"], &status["standing"]),
        (&"a".into(), &"up".into())
    );
    assert_eq!(
        (&status["members"]["up"], &status["members"]["down"]),
        (&1.into(), &1.into())
    );
    assert_eq!(status["unreachable"][0]["name"], "b");
    let printed = stdout(&a.cli(&["status"]));
    assert!(
        printed.contains("1 up, 1 down") && printed.contains("down        b for "),
        "{printed}"
    );

    let member = a.json(&["member", "b"]);
    assert!(member["rtt_ms"].is_null(), "{member}");
    assert_eq!(
        (&member["status"], &member["voters"][0]["name"]),
        (&"down".into(), &"a".into())
    );
    let by_id = a.json(&["member", member["id"].as_str().unwrap()]);
    assert_eq!(by_id["name"], "b");
    let unknown = a.cli(&["member", "x"]);
    assert_eq!(unknown.status.code(), Some(1));
    assert!(stderr(&unknown).contains("unknown member x: list the members"));
}

#[test]
fn an_event_cursor_gets_a_marker_and_every_event_after_an_agent_restart() {
    let first_event = |agent: &Agent, target: &str| -> Value {
        let mut stream = UnixStream::connect(&agent.socket).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        let request = format!("GET {target} HTTP/1.1\r\n\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
        let line = lines.find(|line| line.starts_with('{')).unwrap();
        serde_json::from_str(&line).unwrap()
    };
    let first = Agent::start("a", &[]);
    let heard = first_event(&first, "/v1/events?after=0");
    assert_eq!(heard["event"], "started");
    drop(first);
    let again = Agent::start("a", &[]);
    // By now it has emitted more events than were read from the first agent.
    again.wait_for("joined", |_| true);
    let gap = first_event(&again, &format!("/v1/events?after={}", heard["seq"]));
    assert_eq!(gap["event"], "lagged");
    crate::schema::check("event", &gap);
    let warning = first_event(&again, "/v1/events?kind=member-failed");
    crate::schema::check("stream_warning", &warning);
    let next = first_event(&again, &format!("/v1/events?after={}", gap["seq"]));
    assert_eq!(next["event"], "started");
    assert!(next["seq"].as_u64() > heard["seq"].as_u64());
}

#[test]
fn the_output_and_color_flags_select_the_format() {
    let a = Agent::start("a", &[]);
    let printed = |arguments: &[&str]| stdout(&a.cli(arguments));
    let is_json = |text: &str| serde_json::from_str::<Value>(text).is_ok();
    assert!(is_json(&printed(&["members", "-o", "json"])));
    assert!(!is_json(&printed(&["members", "-o", "text"])));
    let wrong = a.cli(&["members", "-o", "xml"]);
    assert_eq!(wrong.status.code(), Some(2));
    assert!(stderr(&wrong).contains("expected text or json"));
    // Output to a pipe has no colour by default.
    assert!(!printed(&["status"]).contains('\x1b'));
    assert!(printed(&["status", "--color", "always"]).contains('\x1b'));
    assert!(printed(&["--color=always", "status"]).contains('\x1b'));
    assert!(!printed(&["status", "--color", "never"]).contains('\x1b'));
}

#[test]
fn a_neighbour_is_listed_with_its_phi() {
    let (a, _b) = pair();
    let deadline = Instant::now() + LIMIT;
    loop {
        let neighbours = a.json(&["neighbours"]);
        if neighbours[0]["phi"].is_f64() {
            assert_eq!(neighbours[0]["name"], "b");
            assert_eq!(neighbours.as_array().unwrap().len(), 1);
            return;
        }
        assert!(Instant::now() < deadline, "{neighbours}");
    }
}

#[test]
fn events_shows_past_events_and_follows_new_ones() {
    let (a, b) = pair();
    let past = a.json(&[
        "events",
        "--since",
        "1h",
        "--kind",
        "member_up",
        "--count",
        "1",
    ]);
    assert_eq!(
        (&past["event"], &past["name"]),
        (&"member_up".into(), &"b".into())
    );
    let first = a.json(&["events", "--since", "1h", "--count", "1"]);
    assert_eq!(first["event"], "started");

    let mut reader = gossip(&["events", "--kind", "member_left,joined", "--since", "1h"])
        .env("GOSSIP_SOCKET", &a.socket)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(reader.stdout.take().unwrap()).lines();
    let joined = lines.next().unwrap().unwrap();
    assert!(joined.contains("started a new cluster"), "{joined}");
    b.signal("-TERM");
    let left = lines.next().unwrap().unwrap();
    let words: Vec<_> = left.split_whitespace().collect();
    assert_eq!(words[1..3], ["member_left", "b"], "{left}");

    a.signal("-KILL");
    let ended = reader.wait_with_output().unwrap();
    assert_eq!(ended.status.code(), Some(3));
    assert!(stderr(&ended).contains("has stopped"), "{}", stderr(&ended));
}

#[test]
fn raw_http_requests_are_served_and_invalid_ones_get_a_reason() {
    let a = Agent::start("a", &[]);
    let answer = raw(
        &a,
        "GET /v1/status HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
    );
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    assert!(head.starts_with("HTTP/1.1 200 OK\r\n"), "{head}");
    assert!(head.contains("Content-Type: application/json"), "{head}");
    let body: Value = serde_json::from_str(body).unwrap();
    assert_eq!(body["name"], "a");
    let flood = format!("GET / HTTP/1.1\r\nx: {}\r\n\r\n", "x".repeat(20_000));
    for (request, status, reason) in [
        ("GET /v1/secrets HTTP/1.1\r\n\r\n", "404", "GET /v1/secrets"),
        ("PUT /v1/status HTTP/1.1\r\n\r\n", "405", "method"),
        ("POST /v1/set HTTP/1.1\r\n\r\n", "400", "missing field"),
        (
            "POST /v1/set HTTP/1.1\r\nContent-Length: 999999999\r\n\r\n",
            "413",
            "at most 65536",
        ),
        ("POST /v1/add_key HTTP/1.1\r\n\r\n", "404", "add_key"),
        (&flood, "431", "8192"),
    ] {
        let answer = raw(&a, request);
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {status} ")),
            "{answer}"
        );
        let body = answer.split_once("\r\n\r\n").unwrap().1;
        let body: Value = serde_json::from_str(body).unwrap();
        assert!(
            body["error"].is_string() && body.to_string().contains(reason),
            "{body}"
        );
    }
}

#[test]
#[ignore = "long"]
fn a_silent_connection_times_out() {
    let a = Agent::start("a", &[]);
    let answer = raw(&a, "");
    assert!(answer.starts_with("HTTP/1.1 408 "), "{answer}");
    assert!(answer.contains("timed out"), "{answer}");
}

#[test]
#[ignore = "long"]
fn a_command_is_refused_while_all_connections_are_busy() {
    // With this interval, the stopped member is not marked down during the test.
    let a = Agent::start_at(
        "20s",
        "a",
        &["--http-max-streams=0", "--http-max-persistent=0"],
    );
    let b = Agent::start_at("20s", "b", &["--seed", &a.address]);
    a.wait_for("member_up", |line| line["name"] == "b");
    b.signal("-STOP");
    let body = r#"{"topic":"t","timeout_s":30}"#;
    let query = |_| {
        let mut stream = UnixStream::connect(&a.socket).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        let length = body.len();
        write!(
            stream,
            "POST /v1/query HTTP/1.1\r\nContent-Length: {length}\r\n\r\n{body}"
        )
        .unwrap();
        stream
    };
    let _queries: Vec<_> = (0..32).map(query).collect();
    // The command reports the reason, and does not treat the agent as unreachable.
    let refused = a.cli(&["put", "k=v", "--timeout", "40s"]);
    assert_eq!(refused.status.code(), Some(1));
    let reason = stderr(&refused);
    assert!(reason.contains("too many concurrent requests"), "{reason}");
}

#[test]
fn a_control_socket_is_exclusive_and_is_removed_on_exit() {
    let a = Agent::start("a", &[]);
    let mode = fs::metadata(&a.socket).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let path = a.socket.to_str().unwrap().to_owned();
    let again = [
        "agent",
        "--name",
        "a",
        "--bind",
        "127.0.0.1:0",
        "--socket",
        &path,
    ];
    let second = output(&again);
    assert_eq!(second.status.code(), Some(1));
    assert!(
        stderr(&second).contains("agent a is already running"),
        "{}",
        stderr(&second)
    );
    assert_eq!(
        a.json(&["status"])["name"],
        "a",
        "the first agent is unaffected"
    );

    // A killed agent leaves its socket behind, and the next agent replaces it.
    a.signal("-KILL");
    let mut a = a;
    a.child.wait().unwrap();
    let status = a.cli(&["status"]);
    assert_eq!(status.status.code(), Some(3));
    let printed = stderr(&status);
    assert!(
        printed.contains(&path) && printed.contains("gossip agent --name"),
        "{printed}"
    );
    let next = Agent::start("a", &["--socket", &path]);
    assert_eq!(a.json(&["status"])["name"], "a");
    next.signal("-TERM");
    next.wait_for("leave_completed", |_| true);
    let mut next = next;
    assert_eq!(next.child.wait().unwrap().code(), Some(0));
    assert!(!a.socket.exists());

    // A file that is not a socket is never removed.
    fs::write(&a.socket, "precious").unwrap();
    let refused = output(&again);
    assert_eq!(refused.status.code(), Some(1));
    assert!(
        stderr(&refused).contains("the path exists"),
        "{}",
        stderr(&refused)
    );
    assert_eq!(fs::read(&a.socket).unwrap(), b"precious");
}

#[test]
fn an_agent_is_found_by_its_name_alone() {
    let name = format!("test-{}", std::process::id());
    let mut command = gossip(&["agent", "--name", &name, "--bind", "127.0.0.1:0"]);
    let mut child = command
        .env_remove("GOSSIP_SOCKET")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.as_mut().unwrap())
        .read_line(&mut line)
        .unwrap();
    let status = output(&["status", "--agent", &name, "--json"]);
    let id = child.id().to_string();
    assert!(
        std::process::Command::new("kill")
            .arg(id)
            .status()
            .unwrap()
            .success()
    );
    assert_eq!(child.wait().unwrap().code(), Some(0));
    assert_eq!(status.status.code(), Some(0), "{}", stderr(&status));
    let status: Value = serde_json::from_str(&stdout(&status)).unwrap();
    assert_eq!(status["name"], name.as_str());
    assert_eq!(output(&["status", "--agent", &name]).status.code(), Some(3));
}

#[test]
fn an_agent_without_control_has_no_socket() {
    let a = Agent::start("a", &["--no-control"]);
    assert!(!a.socket.exists());
    assert_eq!(a.cli(&["members"]).status.code(), Some(3));
}

#[test]
fn a_command_times_out_when_the_agent_hangs() {
    let a = Agent::start("a", &[]);
    a.signal("-STOP");
    let asked = a.cli(&["status", "--timeout", "100ms"]);
    assert_eq!(asked.status.code(), Some(3));
    assert!(
        stderr(&asked).contains("did not respond within 100ms"),
        "{}",
        stderr(&asked)
    );
}

/// Runs a command that must succeed, and returns its standard output.
pub(crate) fn done(agent: &Agent, arguments: &[&str]) -> String {
    let output = agent.cli(arguments);
    assert_eq!(
        output.status.code(),
        Some(0),
        "{arguments:?}: {}",
        stderr(&output)
    );
    stdout(&output)
}

#[test]
fn commands_change_attributes_write_the_map_and_broadcast() {
    let (a, b) = pair();
    done(&b, &["set", "role=web", "zone=1"]);
    a.wait_for("attribute_changed", |line| line["value"] == "web");
    a.wait_for("attribute_changed", |line| line["value"] == "1");
    done(&b, &["unset", "zone", "role"]);
    let gone = a.wait_for("attribute_changed", |line| line["value"].is_null());
    assert_eq!(gone["name"], "b");

    assert_eq!(done(&a, &["put", "jobs/1=a=b"]), "");
    b.wait_for("map_changed", |_| true);
    assert_eq!(done(&b, &["get", "jobs/1"]), "a=b\n");
    let listed = b.json(&["ls", "jobs/"]);
    assert_eq!(
        (&listed[0]["key"], &listed[0]["name"]),
        (&"jobs/1".into(), &"a".into())
    );
    assert_eq!(done(&b, &["ls", "x"]).lines().count(), 1, "a header");
    done(&b, &["delete", "jobs/1"]);
    a.wait_for("map_changed", |line| line["new"].is_null());
    for word in ["get", "delete"] {
        let missing = a.cli(&[word, "jobs/1"]);
        assert_eq!(missing.status.code(), Some(1), "{word}");
    }
    let deleted = stderr(&a.cli(&["get", "jobs/1"]));
    assert!(deleted.contains("jobs/1 was deleted"), "{deleted}");
    let unknown = stderr(&a.cli(&["get", "jobs/2"]));
    assert!(unknown.contains("not found"), "{unknown}");

    done(&a, &["broadcast", "deploy=v5"]);
    let heard = b.wait_for("broadcast", |_| true);
    assert_eq!(
        (&heard["topic"], &heard["payload"]),
        (&"deploy".into(), &"v5".into())
    );
    let unknown = a.cli(&["forget", "x"]);
    assert_eq!(unknown.status.code(), Some(1));
    assert!(stderr(&unknown).contains("list the members with gossip members"));
    for wrong in [&["set", "role"][..], &["put", "k"], &["set"]] {
        assert_eq!(a.cli(wrong).status.code(), Some(2), "{wrong:?}");
    }
}

#[test]
fn watch_reports_map_changes_and_keep_and_resolve_write_values() {
    let a = Agent::start("a", &[]);
    for pair in ["jobs/1=a", "other=b", "jobs/2=c"] {
        done(&a, &["put", pair]);
    }
    let watched = ["watch", "jobs/", "--since", "1h", "--count", "2"];
    let printed = done(&a, &watched);
    let printed: Vec<_> = printed.lines().collect();
    assert!(printed[0].ends_with("jobs/1 = a"), "{printed:?}");
    assert!(
        printed[1].ends_with("jobs/2 = c") && printed.len() == 2,
        "{printed:?}"
    );
    done(&a, &["keep", "jobs/1=b"]);
    assert_eq!(done(&a, &["get", "jobs/1"]), "b\n");
    done(&a, &["resolve", "jobs/1=c"]);
    assert_eq!(done(&a, &["get", "jobs/1"]), "c\n");
}

#[test]
fn ls_lists_every_page_of_a_large_map() {
    let mut a = Agent::start("a", &["--stdin"]);
    for number in 0..1100 {
        a.send_line(&format!("put k{number:04}=v"));
    }
    a.wait_for("map_changed", |line| line["key"] == "k1099");
    let listed = a.json(&["ls", "k"]);
    let keys: Vec<_> = listed
        .as_array()
        .unwrap()
        .iter()
        .map(|one| one["key"].as_str().unwrap())
        .collect();
    assert_eq!(keys.len(), 1100);
    assert!(keys.is_sorted());
}

#[test]
fn members_answer_a_query_or_are_named_as_missing() {
    let (a, b) = pair();
    let answers = done(&a, &["query", "role"]);
    let lines: Vec<_> = answers.lines().collect();
    assert!(
        lines[1].starts_with("b ") && lines[1].ends_with(" db"),
        "{answers}"
    );
    assert_eq!(lines[2], "1 answered, 0 did not");
    done(
        &a,
        &["query", "role", "--where", "role=db", "--need", "all"],
    );
    b.signal("-STOP");
    let missed = a.cli(&["query", "role", "--need", "majority", "--timeout", "200ms"]);
    b.signal("-CONT");
    assert_eq!(missed.status.code(), Some(4), "{}", stderr(&missed));
    assert!(
        stdout(&missed).contains("0 answered, 1 did not: b"),
        "{}",
        stdout(&missed)
    );
}

#[test]
fn wait_blocks_until_its_conditions_hold() {
    let a = Agent::start("a", &["--set", "schema=1"]);
    done(
        &a,
        &["wait", "--members", "1", "--up", "a", "--agree", "schema"],
    );
    let late = a.cli(&["wait", "--members", "2", "--timeout", "100ms"]);
    assert_eq!(late.status.code(), Some(4));
    assert!(
        stderr(&late).contains("1 of 2 members are up"),
        "{}",
        stderr(&late)
    );
    let waits = [
        "wait",
        "--members",
        "2",
        "--up",
        "b",
        "--agree",
        "schema",
        "--timeout",
        "40s",
    ];
    let waiting = gossip(&waits)
        .env("GOSSIP_SOCKET", &a.socket)
        .spawn()
        .unwrap();
    // This agent starts alone and joins later.
    let b = Agent::start("b", &["--set", "schema=1"]);
    let printed = done(&b, &["join", &a.address]);
    assert!(printed.contains(&a.address), "{printed}");
    assert_eq!(waiting.wait_with_output().unwrap().status.code(), Some(0));
    done(&b, &["set", "schema=2"]);
    a.wait_for("attribute_changed", |line| line["value"] == "2");
    let apart = a.cli(&["wait", "--agree", "schema", "--timeout", "1ms"]);
    assert_eq!(apart.status.code(), Some(4));
    assert!(
        stderr(&apart).contains("2 different values of schema"),
        "{}",
        stderr(&apart)
    );
    assert_eq!(
        a.cli(&["wait"]).status.code(),
        Some(2),
        "a condition is required"
    );
}

#[test]
fn an_agent_that_expects_others_waits_for_them() {
    let a = Agent::start("a", &["--expect", "2"]);
    let early = a.cli(&["wait", "--synced", "--timeout", "1ms"]);
    assert_eq!(early.status.code(), Some(4), "{}", stderr(&early));
    assert_eq!(a.json(&["status"])["standing"], "joining");
    let printed = done(&a, &["status"]);
    assert!(printed.contains("2 expected"), "{printed}");
    let _b = Agent::start("b", &["--expect", "2", "--seed", &a.address]);
    done(
        &a,
        &["wait", "--members", "2", "--synced", "--timeout", "40s"],
    );
}

#[test]
fn check_applies_max_down_and_forget_removes_only_down_members() {
    let (a, b) = pair();
    assert!(done(&a, &["check"]).starts_with("OK a is up, 2 members up, 0 down"));
    let alive = a.cli(&["forget", "b"]);
    assert_eq!(alive.status.code(), Some(1));
    b.signal("-KILL");
    a.wait_for("member_down", |_| true);
    assert!(done(&a, &["check", "--max-down", "1"]).starts_with("WARN "));
    let critical = a.cli(&["check", "--max-down", "0"]);
    assert_eq!(critical.status.code(), Some(4));
    assert!(stdout(&critical).starts_with("CRIT ") && critical.stderr.is_empty());
    done(&a, &["forget", "b"]);
    assert_eq!(a.json(&["members"]).as_array().unwrap().len(), 1);
}

#[test]
fn expel_makes_a_live_member_leave_and_removes_it() {
    let (a, mut b) = pair();
    let own = a.cli(&["forget", "a", "--expel"]);
    assert_eq!(own.status.code(), Some(1), "{}", stderr(&own));
    done(&a, &["forget", "b", "--expel", "--timeout", "40s"]);
    assert_eq!(a.json(&["members"]).as_array().unwrap().len(), 1);
    assert_eq!(b.child.wait().unwrap().code(), Some(0));
}

#[test]
fn leave_returns_only_after_the_agent_has_stopped() {
    let (a, mut b) = pair();
    let mut listener = UnixStream::connect(&b.socket).unwrap();
    listener.set_read_timeout(Some(LIMIT)).unwrap();
    let request = b"GET /v1/events?after=1 HTTP/1.1\r\n\r\n";
    listener.write_all(request).unwrap();
    let mut lines = BufReader::new(listener).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.contains("\"joined\"")));
    done(&b, &["leave", "--timeout", "40s"]);
    assert!(!b.socket.exists());
    assert_eq!(b.child.wait().unwrap().code(), Some(0));
    a.wait_for("member_left", |line| line["name"] == "b");
    let last = lines.last().unwrap();
    assert!(last.contains("\"leave_completed\""), "{last}");
}

#[test]
#[ignore = "long"]
fn a_slow_event_reader_gets_lagged_and_does_not_block_the_agent() {
    let mut a = Agent::start("a", &["--stdin"]);
    let mut slow = UnixStream::connect(&a.socket).unwrap();
    slow.set_read_timeout(Some(LIMIT)).unwrap();
    let request = b"GET /v1/events?after=1 HTTP/1.1\r\n\r\n";
    slow.write_all(request).unwrap();
    let mut lines = BufReader::new(slow).lines().map(Result::unwrap);
    // The subscription is active from here on.
    assert!(lines.any(|line| line.contains("\"joined\"")));
    // More data than the socket buffer and the agent's event journal hold.
    let value = "v".repeat(1000);
    for batch in 1..=20 {
        for number in 1..=100 {
            a.send_line(&format!("put k={batch}/{number}{value}"));
        }
        // Pace the writes, so that the agent's own event queue does not overflow.
        let last = format!("{batch}/100v");
        a.wait_for("map_changed", |line| {
            line["new"].as_str().unwrap().starts_with(&last)
        });
    }
    assert_eq!(a.json(&["status"])["name"], "a");
    let lagged = lines.find(|line| line.contains("\"lagged\"")).unwrap();
    let lagged: Value = serde_json::from_str(&lagged).unwrap();
    assert!(lagged["lost"].as_u64() > Some(0), "{lagged}");
    assert!(
        lines.any(|line| line.contains(":\"20/100v")),
        "the stream continues"
    );
}

/// This is how an operator finds out why a node does not join.
#[test]
fn an_agent_without_peers_lists_the_seeds_that_do_not_answer() {
    let a = Agent::start("a", &["--cluster", "this"]);
    let b = Agent::start("b", &["--cluster", "that", "--seed", &a.address]);
    b.wait_for("seed_silent", |_| true);
    let status = stdout(&b.cli(&["status"]));
    let silent = format!("{} does not answer", a.address);
    assert!(status.contains(&silent), "{status}");
    a.wait_for("datagrams_refused", |_| true);
    let status = stdout(&a.cli(&["status"]));
    assert!(status.contains("compare --cluster"), "{status}");
}

/// The default bind address cannot reach other hosts.
#[test]
fn an_agent_that_cannot_send_reports_the_cause() {
    let a = Agent::start("a", &["--seed", "10.255.255.1:7946"]);
    let silent = a.wait_for("seed_silent", |_| true);
    let remedy = silent["remedy"].as_str().unwrap();
    assert!(remedy.contains("change --bind"), "{remedy}");
    // Other systems accept the datagram and drop it.
    if cfg!(target_os = "linux") {
        done(
            &a,
            &[
                "events",
                "--kind",
                "send_failed",
                "--since",
                "1h",
                "--count",
                "1",
            ],
        );
        let status = done(&a, &["status"]);
        assert!(
            status.contains("the operating system refused to send"),
            "{status}"
        );
    }
}
