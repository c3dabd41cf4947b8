//! Command-line spellings, the display of unusual text, member filters and RTT estimates.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::agent::{Agent, LIMIT, gossip, output};
use crate::control::{pair, stderr, stdout};
use crate::http::{ask, readable};
use crate::schema::check;
use crate::values::first_line_on_terminal;

/// The standard output of a command that must succeed.
fn printed(agent: &Agent, arguments: &[&str]) -> String {
    let output = agent.cli(arguments);
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    stdout(&output)
}

/// The error message of a command that must exit with `code`.
fn failure(agent: &Agent, arguments: &[&str], code: i32) -> String {
    let output = agent.cli(arguments);
    assert_eq!(
        output.status.code(),
        Some(code),
        "{arguments:?}: {output:?}"
    );
    stderr(&output)
}

fn names(members: &Value) -> Vec<&str> {
    let members = members.as_array().unwrap().iter();
    members.map(|one| one["name"].as_str().unwrap()).collect()
}

#[test]
fn serf_spellings_and_leading_options_work() {
    let a = Agent::start("a", &[]);
    // A flag replaces its variable under any spelling, so the comma is part of the value.
    let mut command = gossip(&[]);
    command.env("GOSSIP_SET", "x=1");
    let more = ["--join", &a.address, "-tag=zones=1,2"];
    let _b = Agent::spawn(command, "100ms", "b", &more);
    a.wait_for("attribute_changed", |line| line["value"] == "1,2");

    let socket = a.socket.to_str().unwrap();
    let found = output(&["--socket", socket, "--json", "members", "-tag", "zones=*"]);
    assert_eq!(
        names(&serde_json::from_slice(&found.stdout).unwrap()),
        ["b"]
    );
    let message = failure(&a, &["-a", "no-such-agent", "members"], 3);
    assert!(message.contains("no-such-agent"), "{message}");

    printed(&a, &["put", "foo", "bar"]);
    assert_eq!(printed(&a, &["get", "foo"]), "bar\n");
    printed(&a, &["set", "role", "web"]);
    assert_eq!(names(&a.json(&["members", "--role", "web"])), ["a"]);
    printed(&a, &["broadcast", "deploy", "v2"]);
    for (arguments, words) in [
        (&["get", "foo", "bar"][..], "unexpected argument \"bar\""),
        (&["set", "role"], "missing '=': use key=value"),
        (&["broadcast", "a=1", "b=2"], "one topic"),
        (&["members", "-stauts=up"], "did you mean --status?"),
        (&["tags", "-set", "a=1"], "gossip set"),
    ] {
        let message = failure(&a, arguments, 2);
        assert!(message.contains(words), "{message}");
    }
}

#[test]
fn every_command_names_an_unknown_member() {
    let (a, _b) = pair();
    for arguments in [
        &["query", "role", "--name", "b", "--name", "nope"][..],
        &["member", "nope"],
        &["forget", "nope"],
        &["forget", "--expel", "nope"],
        &["rtt", "nope"],
        &["rtt", "nope", "b"],
        &["members", "--near", "nope"],
    ] {
        let message = failure(&a, arguments, 1);
        assert!(message.contains("unknown member nope: "), "{message}");
    }
    assert!(printed(&a, &["query", "role", "--name", "b"]).contains("1 answered"));
}

#[test]
fn unusual_text_is_escaped_in_one_style_everywhere() {
    const TEXT: &str = "é\x1b[31m\x7f\u{202e}\n";
    // Keys cannot contain control characters.
    const KEY: &str = "k\u{202e}";
    const ESCAPED: &str = r"é\u{1b}[31m\u{7f}\u{202e}\n";
    let a = Agent::start("a", &["--set", &format!("note={TEXT}")]);
    let bytes = [TEXT.as_bytes(), b"\0\xff"].concat();
    assert!(
        a.piped(&["put", "--file", "-", KEY], &bytes)
            .status
            .success()
    );
    a.wait_for("map_changed", |line| line["key"] == KEY);

    let value = format!(r"{ESCAPED}\u{{0}}\xff");
    assert_eq!(first_line_on_terminal(&a, &["get", KEY]), value);
    assert!(printed(&a, &["ls"]).contains(&format!(r"k\u{{202e}}  {value}")));
    let event = printed(&a, &["watch", "--since", "1h", "--count", "1"]);
    assert!(
        event.contains(&format!(r"k\u{{202e}} = {value}")),
        "{event}"
    );
    assert!(printed(&a, &["members"]).contains(&format!("note={ESCAPED}")));
    assert!(failure(&a, &["member", TEXT], 1).contains(ESCAPED));
    assert_eq!(a.json(&["members"])[0]["attributes"]["note"], TEXT);

    let mut logger = gossip(&["agent", "--name", "b", "--bind", "127.0.0.1:0"])
        .args(["--interval", "100ms", "--seed", &a.address])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(logger.stdout.take().unwrap()).lines();
    let is_write = |line: &String| line.contains('é') && !line.contains("note");
    let line = lines.map(Result::unwrap).find(is_write);
    logger.kill().unwrap();
    logger.wait().unwrap();
    let line = line.unwrap();
    assert!(line.contains(&format!(r"k\u{{202e}} = {value}")), "{line}");
}

#[test]
fn members_are_aligned_and_filtered_with_all_attributes() {
    let (a, address) = readable("a", &["--dev"]);
    let more = [
        "--seed", &a.address, "--set", "zone=z 1", "--set", "role=db",
    ];
    let _b = Agent::start("東京都", &more);
    a.wait_for("attribute_changed", |_| true);
    a.wait_for("attribute_changed", |_| true);
    let table = printed(&a, &["members"]);
    assert!(
        table.contains("\na       up ") && table.contains("\n東京都  up "),
        "{table}"
    );
    assert!(table.ends_with("  role=db zone=\"z 1\"\n"), "{table}");

    let get = |query: &str| -> Value {
        serde_json::from_str(&ask(address, &format!("GET /v1/members?{query}"), "").1).unwrap()
    };
    assert_eq!(names(&get("where=zone=z*&status=alive")), ["東京都"]);
    assert_eq!(names(&get("name=a")), ["a"]);
    assert!(names(&get("status=down")).is_empty());
    check("error", &get("status=dead"));
}

#[test]
fn rtt_is_estimated_between_members_that_opt_in() {
    let a = Agent::start("a", &[]);
    let more = ["--seed", &a.address, "--coordinates"];
    let (_b, _c) = (Agent::start("b", &more), Agent::start("c", &more));
    let _d = Agent::start("d", &more[..2]);
    // Until then, members or coordinates are missing, or a peer is too slow to explain why.
    let eventually = |arguments: &[&str], words: &str| {
        let deadline = Instant::now() + LIMIT;
        loop {
            let output = a.cli(arguments);
            if (stdout(&output) + &stderr(&output)).contains(words) {
                return output;
            }
            assert!(Instant::now() < deadline, "{output:?}");
            thread::sleep(Duration::from_millis(50));
        }
    };
    eventually(&["rtt", "b", "c"], " ms (estimated)");
    let rtt = a.json(&["rtt", "b", "c"]);
    check("rtt", &rtt);
    assert!(rtt["estimated_rtt_ms"].as_f64() > Some(0.0), "{rtt}");

    let off = eventually(&["rtt", "d"], "restart a and d with --coordinates");
    assert_eq!(off.status.code(), Some(1));
    eventually(&["rtt", "b", "d"], "coordinates are off on d: ");
    eventually(&["members", "--near", "a"], "coordinates are off on a: ");

    let near = a.json(&["members", "--near", "c"]);
    check("members", &near);
    assert_eq!(names(&near), ["c", "b", "a", "d"]);
    assert_eq!(near[0]["estimated_rtt_ms"], 0.0);
    assert!(near[2]["estimated_rtt_ms"].is_null());
    eventually(&["members", "--near", "c"], "no estimate for a, d: ");
}

#[test]
fn an_estimate_that_is_not_ready_is_distinguished_from_a_missing_setting() {
    let a = Agent::start_at("60s", "a", &["--coordinates"]);
    let message = failure(&a, &["members", "--near", "a"], 1);
    assert!(message.contains("not ready yet"), "{message}");
}

#[test]
fn doctor_warns_about_a_map_that_is_not_stored() {
    let persistence = |agent: &Agent| {
        let findings = agent.json(&["doctor"]);
        let mut findings = findings.as_array().unwrap().iter();
        let one = findings.find(|one| one["check"] == "persistence").unwrap();
        format!("{} {}", one["verdict"], one["value"]).replace('"', "")
    };
    let (a, _b) = pair();
    assert_eq!(persistence(&a), "ok no --state, and the map is empty");
    printed(&a, &["put", "k=v"]);
    assert_eq!(
        persistence(&a),
        "warn the map has data, and no member stores it"
    );

    let state = tempfile::tempdir().unwrap();
    let state = state.path().to_str().unwrap();
    let c = Agent::start("c", &["--seed", &a.address, "--state", state]);
    c.wait_for("map_changed", |_| true);
    printed(&a, &["wait", "--up", "c", "--timeout", "40s"]);
    assert_eq!(
        persistence(&a),
        "warn this agent has no --state; the map is stored on c"
    );
    assert_eq!(persistence(&c), "ok this agent stores the map");
}
