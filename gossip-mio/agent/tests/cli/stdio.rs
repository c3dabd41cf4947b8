//! Commands on standard input, and the lines that the agent prints.

use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

use serde_json::Value;

use crate::agent::{Agent, gossip};
#[cfg(unix)]
use crate::process::spawn_with_text_output;

#[test]
fn the_default_log_format_is_plain_columns() {
    let mut child = gossip(&["agent", "--name", "a", "--bind", "127.0.0.1:0"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.as_mut().unwrap())
        .read_line(&mut line)
        .unwrap();
    child.kill().unwrap();
    child.wait().unwrap();
    let words: Vec<_> = line.split_whitespace().collect();
    assert_eq!(words[1..4], ["INFO", "started", "a"], "{line}");
    assert!(!line.contains('\x1b'), "no colour into a pipe: {line:?}");
}

#[test]
fn lines_of_standard_input_are_broadcast_and_printed_by_the_others() {
    let reader = Agent::start("reader", &["--watch", "schema"]);
    let agreed = reader.wait_for("agreement_reached", |line| line["key"] == "schema");
    assert!(agreed["value"].is_null());
    let mut writer = gossip(&[
        "agent",
        "--name",
        "writer",
        "--interval",
        "100ms",
        "--stdin",
    ])
    .args(["--bind", "127.0.0.1:0", "--seed", &reader.address])
    .stdin(Stdio::piped())
    .stdout(Stdio::null())
    .stderr(Stdio::null())
    .spawn()
    .unwrap();
    let mut lines = writer.stdin.take().unwrap();
    lines
        .write_all(b"broadcast deploy=v5\ndeploy=v0\nbroadcast deploy=v6\n")
        .unwrap();
    for (number, text) in [(1, "v5"), (2, "v6")] {
        let line = reader.wait_for("broadcast", |_| true);
        assert_eq!(line["name"], "writer");
        assert_eq!(
            (&line["topic"], &line["payload"]),
            (&"deploy".into(), &text.into())
        );
        assert_eq!(line["number"], number);
    }
    writer.kill().unwrap();
    writer.wait().unwrap();
}

#[test]
fn agents_write_and_read_the_shared_map() {
    let mut a = Agent::start("a", &["--stdin"]);
    let mut b = Agent::start("b", &["--stdin", "--seed", &a.address]);
    a.wait_for("member_up", |line| line["name"] == "b");
    b.wait_for("member_up", |line| line["name"] == "a");
    b.send_line("put colour=red");
    let line = a.wait_for("map_changed", |_| true);
    assert_eq!(
        (&line["name"], &line["key"]),
        (&"b".into(), &"colour".into())
    );
    assert_eq!((&line["old"], &line["new"]), (&Value::Null, &"red".into()));
    a.send_line("put colour=blue");
    let line = b.wait_for("map_changed", |line| line["name"] == "a");
    assert_eq!(
        (&line["old"], &line["new"]),
        (&"red".into(), &"blue".into())
    );
    b.send_line("get colour");
    let line = b.wait_for("value", |_| true);
    assert_eq!(
        (&line["name"], &line["value"]),
        (&"a".into(), &"blue".into())
    );
    b.send_line("delete colour");
    let line = a.wait_for("map_changed", |line| line["name"] == "b");
    assert_eq!((&line["old"], &line["new"]), (&"blue".into(), &Value::Null));
    a.send_line("watch x y\nget colour");
    let line = a.wait_for("value", |_| true);
    assert_eq!(
        (&line["value"], &line["siblings"]),
        (&Value::Null, &0.into())
    );
    b.send_line("put colour=green\nput xenon=noble");
    let line = a.wait_for("map_changed", |_| true);
    assert_eq!(line["key"], "xenon", "colours are not watched any more");
}

#[cfg(unix)]
#[test]
fn concurrent_writes_of_two_agents_are_kept_until_resolved() {
    let mut a = Agent::start("a", &["--stdin"]);
    a.send_line("keep k=1");
    a.wait_for("map_changed", |_| true);
    a.signal("-STOP");
    let mut b = Agent::start("b", &["--stdin", "--seed", &a.address]);
    b.send_line("keep k=2");
    b.wait_for("map_changed", |_| true);
    a.signal("-CONT");
    for agent in [&mut a, &mut b] {
        let line = agent.wait_for("map_conflict", |_| true);
        let standing = line["standing"].as_array().unwrap().iter();
        let standing: Vec<_> = standing.map(|one| (&one["name"], &one["value"])).collect();
        let both = [(&"b".into(), &"2".into()), (&"a".into(), &"1".into())];
        assert_eq!(standing, both, "the latest first");
        agent.send_line("get k");
        for value in ["2", "1"] {
            assert_eq!(agent.wait_for("value", |_| true)["value"], value);
        }
    }
    b.send_line("put k=refused\nresolve k=3");
    let line = a.wait_for("map_changed", |line| line["new"] != "2");
    assert_eq!((&line["name"], &line["new"]), (&"b".into(), &"3".into()));
}

#[cfg(unix)]
#[test]
fn a_burst_of_conflicts_is_summarised_in_text_and_complete_in_json() {
    const KEYS: usize = 300;
    let keep = |value: u8| -> String {
        let lines = (0..KEYS).map(|key| format!("keep k{key}={value}\n"));
        lines.collect()
    };
    let last = format!("k{} = 2", KEYS - 1);
    let mut a = Agent::start("a", &["--stdin"]);
    a.send_line(keep(1).trim_end());
    a.wait_for("map_changed", |line| line["key"] == last[..4]);
    a.signal("-STOP");
    let mut b = spawn_with_text_output(&["--stdin", "--seed", &a.address]);
    b.stdin
        .as_ref()
        .unwrap()
        .write_all(keep(2).as_bytes())
        .unwrap();
    let mut lines = BufReader::new(b.stdout.take().unwrap()).lines();
    let lines = lines.by_ref().map(Result::unwrap);
    let mut lines = lines.skip_while(|line| !line.contains(&last));
    assert!(lines.next().is_some());
    a.signal("-CONT");
    let (mut reported, mut printed) = (0, 0);
    while reported < KEYS {
        let line = lines.next().unwrap();
        if line.contains("  conflict  ") {
            let (_, rest) = line.split_once(" b  ").unwrap();
            let more = rest
                .trim()
                .split_once(" more keys: list them with gossip events ");
            reported += more.map_or(1, |(count, _)| count.parse().unwrap());
            printed += 1;
        }
    }
    assert_eq!(reported, KEYS);
    assert!(printed < KEYS / 2, "{printed} lines");
    for _ in 0..KEYS {
        a.wait_for("map_conflict", |_| true);
    }
    b.kill().unwrap();
    b.wait().unwrap();
}

#[test]
fn the_limit_of_a_command_does_not_count_its_line_break() {
    let mut a = Agent::start("a", &["--stdin"]);
    for (key, excess, ending) in [("a", 0, ""), ("b", 1, ""), ("c", 0, "\r")] {
        let value = "v".repeat((128 << 10) + excess - "put k=".len());
        a.send_line(&format!("put {key}={value}{ending}"));
    }
    a.send_line("put last=v");
    for key in ["a", "c", "last"] {
        assert_eq!(a.wait_for("map_changed", |_| true)["key"], key);
    }
}
