//! `gossip state` and its routes.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};

use crate::config::File;
use crate::http::{ask, readable};
use crate::map::{assert_fails, post, ready, run, succeeded};
use crate::schema::check;

#[test]
fn a_watch_follows_a_member_from_its_first_key_until_it_leaves() {
    let (a, address) = readable("a", &["--dev"]);
    let b = ready("b", &["--seed", &a.address]);
    let mut stream = TcpStream::connect(address).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_secs(30)))
        .unwrap();
    stream
        .write_all(b"GET /v1/watch_state?prefix=shard/ HTTP/1.0\r\n\r\n")
        .unwrap();
    let lines = BufReader::new(stream).lines().map(Result::unwrap);
    let mut updates = (lines.filter(|line| line.starts_with('{')))
        .map(|line| serde_json::from_str::<Value>(&line).unwrap())
        .inspect(|update| check("state_update", update))
        .filter(|update| update["change"] == "ended" || update["entries"] != json!([]));

    run(&b, "state put shard/1=10 other=x");
    let first = updates.next().unwrap();
    assert_eq!(
        [&first["owner"]["name"], &first["change"]],
        ["b", "snapshot"]
    );
    assert_eq!(
        first["entries"],
        json!([{ "key": "shard/1", "value": "10" }])
    );
    run(&b, "state batch shard/2=20 --delete shard/1 --ttl 1h");
    let changes = json!([{ "key": "shard/1", "value": null }, { "key": "shard/2", "value": "20" }]);
    assert_eq!(updates.next().unwrap()["entries"], changes);

    assert_eq!(run(&a, "state get shard/2 --member b"), "20\n");
    assert_fails(
        &a.cli(&["state", "get", "shard/2"]),
        1,
        "not found in the state of a",
    );
    let listed = a.json(&["state", "ls", "shard/"]);
    check("state", &listed);
    assert!(listed[0]["entries"][0]["ttl_s"].as_f64().unwrap() > 3000.0);
    assert_eq!(
        run(&b, "state watch shard/ --count 1"),
        "b (up): snapshot of 1 key\nb (up): shard/2 = 20\n"
    );
    assert_eq!(run(&a, "export"), "");

    run(&b, "leave");
    let last = updates.next().unwrap();
    assert_eq!(
        [&last["owner"]["status"], &last["change"]],
        ["left", "ended"]
    );
    assert_eq!(ask(address, "GET /v1/state", "").1.trim(), "[]");
}

#[test]
#[ignore = "long"]
fn a_listing_spans_pages_and_values_keep_their_bytes() {
    let a = ready("a", &[]);
    let b = ready("b", &["--seed", &a.address]);
    let large = vec![b'x'; 1 << 20];
    for (agent, key) in [(&a, "1"), (&a, "2"), (&b, "1"), (&b, "2")] {
        succeeded(&agent.piped(&["state", "put", key, "--file", "-"], &large));
    }
    assert_eq!(
        post(&b, "/v1/wait_replicated", r#"{"peers":1,"timeout_s":30}"#).0,
        200
    );
    assert_eq!(run(&a, "state ls --timeout 30s").lines().count(), 5);

    let (key, binary) = (
        "a//b?c&d %/".to_owned() + &"k".repeat(501),
        b"\xff\0\x1b[2J\n",
    );
    succeeded(&a.piped(&["state", "put", &key, "--file", "-"], binary));
    assert_eq!(a.cli(&["state", "get", &key, "--raw"]).stdout, binary);
    assert!(!run(&a, "state ls a/").contains('\x1b'));
}

#[test]
fn a_rejected_update_names_the_limit_and_changes_nothing() {
    let settings = File::new("member-state", "[protocol]\nmax_member_state = \"1KiB\"\n");
    let a = ready("a", &["--config", settings.path()]);
    let put = r#"{"operations":[{"operation":"put","key":"old","value":"1","ttl_s":600,"tll":1}]}"#;
    assert_eq!(
        post(&a, "/v1/update_state", put).1["ignored_fields"],
        json!(["tll"])
    );
    let batch = ["state", "batch", "--file", "new=-", "--delete", "old"];
    assert_fails(&a.piped(&batch, &[b'x'; 1024]), 1, "raise max_member_state");
    assert!(a.json(&["state", "get", "old"])[0]["entries"][0]["ttl_s"].is_number());
    let findings = crate::control::stdout(&a.cli(&["doctor"]));
    assert!(
        findings.contains("persistence") && !findings.contains("--state DIR"),
        "{findings}"
    );
    run(&a, "state delete old absent");
    assert_eq!(a.json(&["state", "ls"]), json!([]));
    assert_fails(
        &a.cli(&["state", "ls", "--member", "z"]),
        1,
        "unknown member z",
    );
}

#[test]
fn a_listing_that_is_too_large_to_hold_is_complete_and_sorted_by_name() {
    let a = ready("a", &[]);
    let b = ready("b", &["--seed", &a.address]);
    for agent in [&a, &b] {
        for file in ["1=-", "2=-"] {
            let batch = ["state", "batch", "--timeout=40s", "--file", file];
            succeeded(&agent.piped(&batch, &vec![b'v'; 1 << 20]));
        }
    }
    let wait = r#"{"peers":1,"timeout_s":60}"#;
    assert_eq!(post(&b, "/v1/wait_replicated", wait).0, 200);
    let listed = run(&a, "state ls --timeout=40s");
    let rows = listed.lines().skip(1).map(|line| {
        let words: Vec<_> = line.split_whitespace().collect();
        format!("{}{}", words[0], words[2])
    });
    assert_eq!(rows.collect::<Vec<_>>(), ["a1", "a2", "b1", "b2"]);
}
