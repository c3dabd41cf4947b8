//! The targets, the errors and the timeout of `gossip query`.

use gossip_mio::{Config, RequestError};
use serde_json::{Value, json};

use crate::agent::{LIMIT, cluster};
use crate::control::{raw, stderr, stdout};
use crate::map::{assert_fails, post, ready, run};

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

#[test]
fn a_topic_without_a_handler_fails_and_a_ping_needs_none() {
    let a = ready("a", &[]);
    let _b = ready("b", &["--seed", &a.address]);
    run(&a, "wait --members 2 --timeout 40s");
    for topic in ["deploy", "gossip/pign"] {
        let query = a.cli(&["query", topic, "--need=all", "--timeout=40s"]);
        assert_fails(&query, 4, "0 of 1 answered");
        assert!(stdout(&query).contains("handler for this topic is missing"));
    }
    run(&a, "query gossip/ping --need=all --timeout=40s");
}

/// An agent of 0.12.0 gives an empty answer to a topic that it has no handler for.
#[test]
fn an_empty_answer_that_counts_gets_a_warning_unless_it_is_to_a_ping() {
    let a = ready("a", &[]);
    let _b = ready(
        "b",
        &["--seed", &a.address, "--set=blank=", "--set=role=db"],
    );
    run(&a, "wait --members 2 --timeout 40s");
    for (topic, warns) in [("blank", true), ("role", false), ("gossip/ping", false)] {
        let query = a.cli(&["query", topic, "--need=all", "--timeout=40s"]);
        assert!(query.status.success(), "{topic}");
        let has_warning = stderr(&query).contains("1 of 1 answers are empty");
        assert_eq!(has_warning, warns, "{topic}");
    }
}

#[test]
fn an_agent_and_a_library_read_the_errors_and_the_values_of_each_other() {
    const LIKE_AN_ERROR: &[u8] = b"\0gossip/error:failed:no";
    let a = ready("a", &[]);
    let mut config = Config::new("library", "127.0.0.1:0".parse().unwrap());
    config.node.cluster = cluster();
    config.seeds = vec![a.address.clone()];
    let (library, _) = gossip_mio::spawn(config).unwrap();
    let mut requests = library.serve("deploy").unwrap();
    library.wait_ready(LIMIT).unwrap();
    run(&a, "wait --members 2 --timeout 40s");

    let query = ["query", "deploy", "--need=all", "--timeout=40s", "--json"];
    let [failed, answered] = std::thread::scope(|scope| {
        scope.spawn(move || {
            requests.next().unwrap().fail("no disk");
            requests.next().unwrap().reply(LIKE_AN_ERROR);
        });
        [(); 2].map(|()| a.cli(&query))
    });
    let event = |output| {
        stdout(output)
            .lines()
            .next()
            .unwrap()
            .parse::<Value>()
            .unwrap()
    };
    assert_fails(&failed, 4, "0 of 1 answered");
    assert_eq!(event(&failed)["reason"], "no disk");
    assert_fails(&answered, 0, "");
    assert_eq!(
        event(&answered)["payload"],
        str::from_utf8(LIKE_AN_ERROR).unwrap()
    );

    let set = json!({ "key": "odd", "value": str::from_utf8(LIKE_AN_ERROR).unwrap() });
    assert_eq!(post(&a, "/v1/set", &set.to_string()).0, 200);
    let agent = serde_json::from_value(a.json(&["status"])["id"].take()).unwrap();
    let value = library.request(agent, "odd", "", LIMIT).unwrap();
    assert_eq!(value.as_bytes(), LIKE_AN_ERROR);
    let missing = RequestError::Failed("the handler for this topic is missing".into());
    assert_eq!(library.request(agent, "deploy", "", LIMIT), Err(missing));
}
