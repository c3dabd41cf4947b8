//! The targets and the timeout of `gossip query`.

use serde_json::Value;

use crate::control::{raw, stderr};
use crate::map::{assert_fails, ready, run};

#[test]
fn a_target_passes_every_filter_and_globs_are_opt_in() {
    let a = ready("a", &["--set=role=db1", "--set=zone=x"]);
    let member = |name, role, zone| {
        let member = ready(name, &["--seed", &a.address, "--set", role, "--set", zone]);
        a.wait_for("attribute_changed", |line| line["name"] == name);
        member
    };
    let _b = member("b", "role=db1", "zone=x");
    let _c = member("c", "role=db*", "zone=x");
    let d = member("d", "role=db1", "zone=y");
    let answered = |filters: &str| {
        let line = format!("query role --json --need all --timeout 40s {filters}");
        let mut names: Vec<_> = (run(&a, &line).lines())
            .map(|line| serde_json::from_str::<Value>(line).unwrap())
            .filter(|event| event["event"] == "answer")
            .map(|event| event["name"].as_str().unwrap().to_owned())
            .collect();
        names.sort();
        names.concat()
    };
    for (filters, expected) in [
        ("--where role=db*", "c"),
        ("--where role=db* --where zone=x", "c"),
        ("--role db1 --where zone=x", "b"),
        ("--glob --role db*", "bcd"),
        ("--glob --where role=db? --where zone=x", "bc"),
    ] {
        assert_eq!(answered(filters), expected, "{filters}");
    }
    let unmatched = a.cli(&["query", "role", "--glob", "--where=rack=*", "--need=all"]);
    assert_fails(&unmatched, 4, "no other member matches");
    assert_fails(&a.cli(&["query", "role", "--role=d*"]), 0, "--glob");

    drop(d);
    a.wait_for("member_down", |line| line["name"] == "d");
    assert_eq!(answered("--glob --role db*"), "bc");
}

#[test]
fn a_timeout_above_the_limit_is_accepted_with_a_warning() {
    let a = ready("a", &[]);
    for (seconds, warns) in [(60, false), (61, true)] {
        let body = format!(r#"{{"topic":"q","timeout_s":{seconds}}}"#);
        let head = format!("POST /v1/query HTTP/1.1\r\nContent-Length: {}", body.len());
        let response = raw(&a, &format!("{head}\r\n\r\n{body}"));
        assert!(response.contains("query_done"), "{response}");
        assert_eq!(response.contains("at most 60 s"), warns, "{response}");
        let output = a.cli(&["query", "q", &format!("--timeout={seconds}s")]);
        assert!(output.status.success());
        assert_eq!(stderr(&output).contains("at most 60 s"), warns);
    }
}
