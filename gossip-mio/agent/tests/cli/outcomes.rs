//! Exit codes, warnings and errors that must reflect what happened.

use std::io::{BufRead, BufReader, Write};
use std::net::UdpSocket;
use std::os::unix::net::UnixListener;
use std::thread;

use serde_json::{Value, json};

use crate::agent::{Agent, output};
use crate::control::raw;
use crate::map::{assert_fails, post, ready, run};
use crate::schema::check;
use crate::settings::Site;

#[test]
fn a_query_that_needs_all_needs_at_least_one() {
    let a = ready("a", &[]);
    let query = ["query", "deploy", "--need", "all", "--timeout", "40s"];
    assert_fails(&a.cli(&query), 4, "reached no other member");
    let _b = ready("b", &["--seed", &a.address]);
    run(&a, "wait --members 2 --timeout 40s");
    let filtered = [&query[..], &["--role", "none"]].concat();
    assert_fails(&a.cli(&filtered), 4, "reached no other member");
    assert_fails(&a.cli(&query), 4, "0 of 1 answered");
}

#[test]
fn ttl_s_is_an_alias_and_other_fields_are_reported() {
    let a = ready("a", &[]);
    for (fields, expires, ignored) in [
        (r#""ttl_s":3600"#, true, json!(null)),
        (r#""ttl_s":null"#, false, json!(null)),
        (r#""ttl_s":3600,"lifetime_s":null"#, true, json!(null)),
        (r#""ttl_s":3600,"lifetime_s":3600"#, true, json!(null)),
        (r#""x":[1],"ttl":null"#, false, json!(["ttl", "x"])),
    ] {
        let fields = format!(r#""key":"k","value":"v",{fields}"#);
        let batch = format!(r#"{{"operations":[{{"operation":"put",{fields}}}]}}"#);
        for (route, body) in [("/v1/put", format!("{{{fields}}}")), ("/v1/batch", batch)] {
            let (status, answer) = post(&a, route, &body);
            assert_eq!(
                (status, &answer["ignored_fields"]),
                (200, &ignored),
                "{body}"
            );
            assert_eq!(a.json(&["get", "k"])[0]["ttl_s"].is_number(), expires);
        }
    }
    assert_eq!(
        post(&a, "/v1/put", r#"{"key":"k","value":"","ttl_s":0}"#).0,
        200
    );
    let (_, deletion) = post(&a, "/v1/delete_prefix", r#"{"prefix":"k","typo":1}"#);
    assert_eq!(deletion["ignored_fields"], json!(["typo"]));
    check("deletion", &deletion);
    check("doctor", &post(&a, "/v1/doctor", r#"{"typo":1}"#).1);
}

#[test]
fn a_colon_in_the_input_does_not_split_an_error() {
    let a = ready("a", &[]);
    for path in [
        "map/",
        "raw/",
        "members/",
        "",
        "rtt?",
        "discovery?",
        "members?status=",
    ] {
        let response = raw(&a, &format!("GET /v1/{path}a:%20b HTTP/1.1\r\n\r\n"));
        let body: Value = serde_json::from_str(response.lines().last().unwrap()).unwrap();
        assert!(body["error"].as_str().unwrap().contains("a: b"), "{body}");
        assert!(body["remedy"].is_string(), "{body}");
    }
}

#[test]
fn a_colon_in_a_member_name_does_not_split_an_rtt_error() {
    let a = ready("a: b", &[]);
    let response = raw(&a, "GET /v1/rtt?to=a:%20b HTTP/1.1\r\n\r\n");
    let body: Value = serde_json::from_str(response.lines().last().unwrap()).unwrap();
    assert_eq!(body["error"], "coordinates are off on a: b");
    assert!(body["remedy"].as_str().unwrap().starts_with("restart"));
}

#[test]
fn a_reload_error_includes_its_cause() {
    let site = Site::new();
    site.write("a: b.toml", "");
    let a = site.agent(&["--config", "a: b.toml"], &[]);
    site.write("a: b.toml", "nmae = 'a'");
    let (status, body) = post(&a, "/v1/reload", "");
    let error = body["error"].as_str().unwrap();
    assert!(
        status == 409 && error.contains("a: b.toml: unknown key"),
        "{body}"
    );
    site.write("a: b.toml", "bridge = true\ndatacenter = 'x'");
    let (_, body) = post(&a, "/v1/reload", "");
    assert_eq!(body["remedy"], "restart it, or revert the change");
}

/// The input may be a key that was passed by mistake.
#[test]
fn a_malformed_fingerprint_is_not_quoted() {
    let site = Site::new();
    site.write("keys", "0a".repeat(32));
    let a = site.agent(&["--key-file", "keys"], &[]);
    let (status, body) = post(&a, "/v1/keys/use", r#"{"fingerprint":"a: b"}"#);
    assert_eq!(
        (status, &body["error"]),
        (409, &json!("invalid fingerprint"))
    );
}

#[test]
fn reads_say_that_the_agent_is_not_synced() {
    let seed = UdpSocket::bind("127.0.0.1:0").unwrap();
    let a = Agent::start("a", &["--seed", &seed.local_addr().unwrap().to_string()]);
    assert_fails(&a.cli(&["get", "k", "--allow-unsynced"]), 1, "not synced");
    assert_fails(&a.cli(&["ls", "--allow-unsynced"]), 0, "not synced");
}

#[test]
fn a_separate_value_may_contain_an_equals_sign() {
    let a = ready("a", &[]);
    run(&a, "set url /?a=b");
    assert_eq!(a.json(&["member", "a"])["attributes"]["url"], "/?a=b");
    run(&a, "broadcast deploy a=b");
}

#[test]
fn a_timeout_ends_the_wait_for_a_count_of_events() {
    let a = ready("a", &[]);
    let watch = a.cli(&["watch", "--count", "1", "--timeout", "1s"]);
    assert_fails(&watch, 4, "too few events");
}

#[test]
fn a_missing_route_is_attributed_to_an_older_agent() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("a.sock");
    let listener = UnixListener::bind(&socket).unwrap();
    thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.find(String::is_empty);
            let body = json!({ "error": "there is no GET /v1/raw/k here" });
            let _ = write!(stream, "HTTP/1.1 404 Not Found\r\n\r\n{body}");
        }
    });
    let get = output(&["get", "k", "--raw", "--socket", socket.to_str().unwrap()]);
    assert_fails(&get, 1, "the agent is older");
}

#[test]
fn guessed_commands_name_the_right_one() {
    for (guess, command) in [
        ("backup", "export"),
        ("restore", "import"),
        ("send", "broadcast"),
    ] {
        assert_fails(&output(&[guess]), 2, &format!("use gossip {command}"));
    }
}
