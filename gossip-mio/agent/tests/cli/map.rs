//! The commands and routes that read and write the shared map.

use std::process::Output;

use serde_json::{Value, json};

use crate::agent::Agent;
use crate::config::File;
use crate::control::{pair, raw, stderr, stdout};
use crate::http::{ask, readable};
use crate::schema::check;

const MIB: usize = 1 << 20;

/// An agent without peers that accepts every kind of write.
pub(crate) fn ready(name: &str, more: &[&str]) -> Agent {
    let agent = Agent::start(name, more);
    agent.wait_for("ready", |_| true);
    agent
}

/// The standard output of a command that must succeed.
#[track_caller]
pub(crate) fn succeeded(output: &Output) -> String {
    assert!(output.status.success(), "{}", stderr(output));
    stdout(output)
}

#[track_caller]
pub(crate) fn run(agent: &Agent, line: &str) -> String {
    succeeded(&agent.cli(&line.split(' ').collect::<Vec<_>>()))
}

#[track_caller]
pub(crate) fn assert_fails(output: &Output, code: i32, reason: &str) {
    let error = stderr(output);
    assert_eq!(output.status.code(), Some(code), "{error}");
    assert!(error.contains(reason), "expected {reason}: {error}");
}

/// The status and the last line of the response to a `POST`.
pub(crate) fn post(agent: &Agent, target: &str, body: &str) -> (u16, Value) {
    let length = body.len();
    let request = format!("POST {target} HTTP/1.1\r\nContent-Length: {length}\r\n\r\n{body}");
    let response = raw(agent, &request);
    let status = response.split(' ').nth(1).unwrap().parse().unwrap();
    let body = serde_json::from_str(response.lines().last().unwrap());
    (status, body.unwrap())
}

/// An agent whose key `owner` has the siblings `old` and `new`, and the peer that wrote `new`.
pub(crate) fn with_siblings() -> (Agent, Agent) {
    let (a, b) = (ready("a", &[]), ready("b", &[]));
    run(&a, "keep owner old");
    run(&b, "add hits 2");
    run(&a, "add hits 40");
    run(&b, "keep owner new");
    run(&a, &format!("join {} --timeout 40s", b.address));
    a.wait_for("map_conflict", |_| true);
    (a, b)
}

#[test]
fn put_takes_a_key_and_a_value_or_pairs() {
    let a = ready("a", &[]);
    for line in [
        "put a 1",
        "put b=2 c=x=y",
        "put d e=f",
        "put e -5",
        "put f=",
    ] {
        assert_eq!(run(&a, line), "");
    }
    let values = ["a", "b", "c", "d", "e", "f"].map(|key| run(&a, &format!("get {key} --raw")));
    assert_eq!(values, ["1", "2", "x=y", "e=f", "-5", ""]);
    succeeded(&a.piped(&["put", "x=y", "--file", "-"], b"line\r\n"));
    assert_eq!(run(&a, "get x=y --raw"), "line\r\n");
    let long_key = "k".repeat(513);
    for (arguments, reason) in [
        (&["put", "z"][..], "the value is missing"),
        (&["put", "z=1", "2"], "missing '='"),
        (&["put", "z", "two", "words"], "quote a value"),
        (&["put", "z", "1", "--file", "-"], "give only the key"),
        (&["put", "z", "--file", "/nowhere"], "cannot read /nowhere"),
        (&["put", "z", "--file", "/dev/zero"], "larger than 1048576"),
        (&["put", &long_key, "1"], "513 bytes long"),
    ] {
        assert_fails(&a.cli(arguments), 2, reason);
    }
    assert_fails(&a.cli(&["get", "z", "--raw"]), 1, "not found");
}

#[test]
#[ignore = "long"]
fn a_binary_value_of_1_mib_reaches_another_agent_exactly() {
    let (a, b) = pair();
    run(&a, "wait --ready --timeout 40s");
    let bytes: Vec<u8> = (0..MIB)
        .map(|n| (n * 31 + n / 251).to_le_bytes()[0])
        .collect();
    let key = "é".repeat(256);
    succeeded(&a.piped(&["put", &key, "--file", "-"], &bytes));
    b.wait_for("map_changed", |line| line["key"] == key.as_str());
    assert!(b.cli(&["get", &key, "--raw"]).stdout == bytes);
    let listed = run(&b, "ls");
    assert!(listed.len() < 1500 && listed.contains("1.0 MB"), "{listed}");
    let event = run(&b, "watch --since 1h --count 1");
    assert!(event.len() < 1000 && event.contains("… (1048576 bytes)"));
    let too_large = a.piped(&["put", "k", "--file", "-"], &vec![0; MIB + 1]);
    assert_fails(&too_large, 2, "larger than 1048576");
}

#[test]
fn a_page_of_large_values_is_bounded_and_ls_reads_on() {
    let (a, address) = readable("a", &["--dev"]);
    a.wait_for("ready", |_| true);
    for key in ["a", "b", "c"] {
        assert_eq!(post(&a, &format!("/v1/raw/{key}"), &key.repeat(MIB)).0, 200);
    }
    let page = |target| serde_json::from_str::<Vec<Value>>(&ask(address, target, "").1).unwrap();
    assert_eq!(page("GET /v1/map").len(), 2);
    let previews = page("GET /v1/map?preview");
    assert_eq!(previews[2]["value"], "c".repeat(48));
    assert_eq!(previews[2]["bytes"], MIB);
    check("map", &previews.into());
    assert!(a.json(&["ls"])[2]["value"] == "c".repeat(MIB));
    assert_eq!(a.json(&["ls", "none"]), json!([]));
}

#[test]
fn counters_sum_and_siblings_have_no_raw_form() {
    let (a, _b) = with_siblings();
    run(&a, "add hits -50");
    assert_eq!(run(&a, "get hits"), "-8\n");
    assert_eq!(run(&a, "get hits --raw"), "-8");
    assert_fails(&a.cli(&["add", "hits", "1.5"]), 2, "whole number");
    assert_fails(&a.cli(&["add", "owner", "1"]), 1, "not a counter");
    let siblings = a.cli(&["get", "owner", "--raw"]);
    assert_fails(&siblings, 1, "2 concurrent values");
    assert!(siblings.stdout.is_empty());
    run(&a, "resolve owner both");
    assert_eq!(run(&a, "get owner --raw"), "both");
}

#[test]
fn get_and_ls_show_the_remaining_ttl() {
    let a = ready("a", &[]);
    run(&a, "put lease db --ttl 630min");
    run(&a, "put plain v");
    let got = a.cli(&["get", "lease"]);
    assert_eq!(stdout(&got), "db\n");
    assert_eq!(stderr(&got), "expires in 10h\n");
    assert_eq!(stderr(&a.cli(&["get", "plain"])), "");
    let listed = run(&a, "ls");
    let last_cells = listed.lines().map(|line| line.rsplit(' ').next().unwrap());
    assert_eq!(last_cells.collect::<Vec<_>>(), ["TTL", "10h", "-"]);
    let ttl = a.json(&["get", "lease"])[0]["ttl_s"].as_f64().unwrap();
    assert!((36_000.0..=37_801.0).contains(&ttl), "{ttl}");
}

#[test]
fn status_shows_what_deleted_keys_take() {
    let a = ready("a", &[]);
    run(&a, "put job running");
    assert!(!run(&a, "status").contains("tombstones"));
    run(&a, "delete job");
    let bytes = a.json(&["status"])["map_dead_bytes"].as_u64().unwrap();
    assert!(run(&a, "status").contains(&format!(" {bytes} B of deleted")));
}

#[test]
fn a_batch_applies_all_changes_or_none() {
    let settings = File::new("batch", "[protocol]\nmax_value = 2048\n");
    let a = ready("a", &["--config", settings.path()]);
    run(&a, "put old 1");
    let arguments = ["batch", "a=1", "--file", "b=-", "--delete", "old"];
    assert_fails(&a.piped(&arguments, &[b'x'; 2049]), 2, "2048");
    assert_eq!(run(&a, "export"), "{\"key\":\"old\",\"value\":\"1\"}\n");
    succeeded(&a.piped(&arguments, b"2"));
    let listed = a.json(&["ls"]);
    assert_eq!(listed.as_array().unwrap().len(), 2);
    assert_eq!(listed[0]["stamp"], listed[1]["stamp"]);
    assert_eq!(listed[1]["value"], "2");
    assert_fails(&a.cli(&["batch"]), 2, "empty");
    assert_fails(&a.cli(&["batch", "a=2", "--delete", "a"]), 2, "twice");
}

#[test]
fn deleting_an_empty_prefix_needs_confirmation() {
    let (a, _b) = with_siblings();
    run(&a, "put jobs/1=a jobs/2=b jobsite=c");
    assert_fails(&a.cli(&["delete", "--prefix", ""]), 2, "--all");
    assert_eq!(post(&a, "/v1/delete_prefix", r#"{"prefix":""}"#).0, 400);
    assert_eq!(post(&a, "/v1/delete_prefix", "").0, 400);
    assert_eq!(run(&a, "delete --prefix jobs/"), "deleted 2 keys\n");
    check("deletion", &a.json(&["delete", "--prefix", "jobs/"]));
    assert_eq!(run(&a, "delete --all"), "deleted 3 keys\n");
    assert_eq!(run(&a, "export"), "");
}

#[test]
fn raw_values_are_downloads_and_oversized_bodies_get_413() {
    let (a, address) = readable("a", &["--dev"]);
    let page = "<html><b>text</b></html>";
    assert_eq!(post(&a, "/v1/raw/a/b.html?ttl=1h", page).0, 200);
    assert!(a.json(&["get", "a/b.html"])[0]["ttl_s"].is_number());
    assert_eq!(post(&a, "/v1/raw/k?tll=1h", "v").0, 400);
    let (head, body) = ask(address, "GET /v1/raw/a/b.html", "");
    assert_eq!(body, page);
    for header in [
        "application/octet-stream",
        "nosniff",
        "attachment",
        "sandbox",
    ] {
        assert!(head.contains(header), "{head}");
    }
    let value = "v".repeat(MIB + 1);
    assert_eq!(post(&a, "/v1/raw/k", &value).0, 413);
    let put = json!({ "key": "k", "value": value }).to_string();
    assert_eq!(post(&a, "/v1/put", &put).0, 413);
    let (head, _) = ask(address, "POST /v1/put", "Content-Length: 65537\r\n");
    assert!(head.starts_with("HTTP/1.1 413 "), "{head}");
}
