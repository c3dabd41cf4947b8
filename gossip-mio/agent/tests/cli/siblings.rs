//! Siblings in imports and listings.

use std::process::Output;

use serde_json::{Value, json};

use crate::agent::Agent;
use crate::config::File;
use crate::map::{assert_fails, ready, run, succeeded, with_siblings};

/// The lines of a key with these values and policies, newest first.
pub(crate) fn lines(key: &str, values: &[(&str, &str)]) -> String {
    let mut text = String::new();
    for (value, policy) in values {
        let is_sibling = !text.is_empty();
        let line = json!({ "key": key, "value": value, "policy": policy, "sibling": is_sibling });
        text += &format!("{line}\n");
    }
    text
}

pub(crate) fn import(agent: &Agent, input: &str) -> Output {
    agent.piped(&["import", "-"], input.as_bytes())
}

#[test]
fn restored_siblings_keep_their_order_on_peers_and_after_a_restart() {
    let state = tempfile::tempdir().unwrap();
    let state = ["--state", state.path().to_str().unwrap()];
    let a = ready("a", &state);
    let b = ready("b", &["--seed", &a.address]);
    run(&a, "put kept replaced");
    let input = [
        lines("kept", &["3", "2", "1"].map(|it| (it, "keep_siblings"))),
        lines("merged", &["3", "2", "1"].map(|it| (it, "merge"))),
        lines(
            "mixed",
            &[
                ("3", "last_write_wins"),
                ("2", "merge"),
                ("1", "keep_siblings"),
            ],
        ),
    ];
    let input = input.concat();
    assert_eq!(succeeded(&import(&a, &input)), "imported 3 keys\n");
    run(&a, "wait --replicated 1 --timeout 40s");
    let export = run(&a, "export");
    for input in [&input, &export] {
        assert_eq!(
            succeeded(&import(&a, input)),
            "imported 0 keys, 3 unchanged\n"
        );
    }
    drop(a);
    let restarted = ready("a", &state);
    let copy = ready("copy", &[]);
    succeeded(&import(&copy, &export));
    for agent in [&b, &restarted, &copy] {
        for key in ["kept", "merged", "mixed"] {
            assert_eq!(run(agent, &format!("get {key}")), "3\n2\n1\n", "{key}");
        }
    }
    run(&copy, "resolve kept all");
    assert_eq!(run(&copy, "get kept"), "all\n");
}

#[test]
fn an_import_adds_the_siblings_that_an_earlier_one_has_left_out() {
    let values = ["3", "2", "1"].map(|it| (it, "keep_siblings"));
    let a = ready("a", &[]);
    for (key, earlier) in [("newest", &values[..1]), ("oldest", &values[1..])] {
        succeeded(&import(&a, &lines(key, earlier)));
        assert_eq!(
            succeeded(&import(&a, &lines(key, &values))),
            "imported 1 key\n"
        );
        assert_eq!(run(&a, &format!("get {key}")), "3\n2\n1\n");
    }
}

#[test]
fn an_import_replaces_the_siblings_of_an_earlier_one() {
    let a = ready("a", &[]);
    let b = ready("b", &["--seed", &a.address]);
    run(&a, "wait --members 2 --timeout 40s");
    for policy in ["keep_siblings", "merge"] {
        for (agent, values) in [
            (&a, &[("2", policy), ("1", policy)][..]),
            (&a, &[("4", policy), ("3", policy)]),
            (&b, &[("5", policy), ("4", policy), ("3", "keep_siblings")]),
            (&a, &[("5", "last_write_wins")]),
            (&b, &[("7", policy), ("6", policy)]),
            (&b, &[("7", policy)]),
        ] {
            let input = lines(policy, values);
            assert_eq!(succeeded(&import(agent, &input)), "imported 1 key\n");
            run(agent, "wait --replicated 1 --timeout 40s");
            for reader in [&a, &b] {
                let held = reader.json(&["get", policy]);
                let held = held.as_array().unwrap().iter();
                let held: Vec<_> = held.map(|it| [&it["value"], &it["policy"]]).collect();
                assert_eq!(json!(held), json!(values));
            }
        }
    }
}

#[test]
fn an_import_replaces_the_siblings_that_two_agents_have_imported_at_once() {
    let (a, b) = (ready("a", &[]), ready("b", &[]));
    let input = lines("k", &[("2", "keep_siblings"), ("1", "keep_siblings")]);
    for agent in [&a, &b] {
        succeeded(&import(agent, &input));
    }
    run(&b, &format!("join {}", a.address));
    run(&b, "wait --replicated 1 --timeout 40s");
    assert_eq!(a.json(&["get", "k"]).as_array().unwrap().len(), 4);
    succeeded(&import(&a, &lines("k", &[("3", "last_write_wins")])));
    assert_eq!(run(&a, "get k"), "3\n");
}

#[test]
fn siblings_with_a_ttl_can_be_imported_repeatedly() {
    let a = ready("a", &[]);
    let input = r#"{"key":"k","value":"2","policy":"keep_siblings","ttl_s":3600}
        {"key":"k","value":"1","policy":"keep_siblings","ttl_s":3600,"sibling":true}"#;
    for _ in 0..3 {
        assert_eq!(succeeded(&import(&a, input)), "imported 1 key\n");
        assert_eq!(run(&a, "get k"), "2\n1\n");
        let held = a.json(&["get", "k"]);
        assert!(held[0]["ttl_s"].is_number() && held[1]["ttl_s"].is_number());
    }
}

#[test]
fn siblings_that_cannot_all_be_kept_are_refused_before_any_write() {
    let limits = "[protocol]\nmax_members = 3\nmax_value = 2048\nmax_map = 100000\n";
    let limits = File::new("sibling-limits", limits);
    let a = ready("a", &["--config", limits.path()]);
    let large = "v".repeat(2000);
    let too_large = "v".repeat(2049);
    let counter = r#"{"key":"k","counter":1}
        {"key":"k","value":"2","policy":"merge","sibling":true}"#;
    let many = (0..26).map(|n| lines(&n.to_string(), &[(large.as_str(), "merge"); 2]));
    for (input, code, reason) in [
        (
            lines("k", &[("v", "last_write_wins"); 2]),
            2,
            "only one value",
        ),
        (counter.to_owned(), 2, "a counter has no siblings"),
        (lines("k", &[("v", "merge"); 4]), 1, "more than 3 siblings"),
        (
            lines("k", &[(&too_large, "merge"), ("v", "merge")]),
            2,
            "2048",
        ),
        (many.collect(), 1, "max_map"),
    ] {
        assert_fails(&import(&a, &input), code, reason);
        assert_eq!(run(&a, "export"), "");
    }
}

#[test]
fn ls_marks_a_key_with_siblings() {
    let (a, _b) = with_siblings();
    let table = run(&a, "ls");
    let cells = table
        .lines()
        .map(|line| line.split_whitespace().nth(2).unwrap());
    // The subtotals of the counter are not siblings.
    assert_eq!(cells.collect::<Vec<_>>(), ["SIBLINGS", "-", "2"]);
    let listed = a.json(&["ls"]);
    assert_eq!(listed[0]["siblings"], Value::Null);
    assert_eq!(listed[1]["siblings"], 2);
}
