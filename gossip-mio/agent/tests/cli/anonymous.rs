//! What the TCP listener serves if the agent has no token.

use std::net::TcpStream;

use crate::agent::{LIMIT, output};
use crate::config::File;
use crate::harness::control::exchange;
use crate::harness::until;
use crate::http::readable;
use crate::map::{ready, run, succeeded};

const OPEN: [&str; 12] = [
    "/",
    "/v1/status",
    "/v1/members",
    "/v1/members/NAME",
    "/v1/neighbours",
    "/v1/rtt",
    "/v1/discovery",
    "/v1/agreement/KEY",
    "/v1/metrics",
    "/metrics",
    "/livez",
    "/readyz",
];

/// Handlers that fail, and print what they were given.
const RULES: &str = r#"
[[on]]
watch = ""
run = ["sh", "-c", "cat >&2; exit 1"]

[[on]]
query = "topic"
run = ["sh", "-c", "cat; exit 1"]
"#;

#[test]
fn no_route_shows_a_key_a_value_or_a_payload() {
    let rules = File::new("anonymous-rules", RULES);
    let (a, address) = readable("a", &["--config", rules.path()]);
    let b = ready("b", &["--seed", &a.address]);
    for agent in [&a, &b] {
        for line in [
            "put key=hunter2 hunter2=v",
            "keep siblings=hunter2",
            "state put key=hunter2 hunter2=v",
            "broadcast topic hunter2",
        ] {
            run(agent, line);
        }
        agent.cli(&["query", "topic", "hunter2"]);
    }
    until("the data of b has arrived, and a rule has failed", || {
        let has_state = a.cli(&["state", "get", "key", "--member", "b"]);
        has_state.status.success() && run(&a, "status").contains("a handler is failing")
    });

    let help = succeeded(&output(&["help", "routes"]));
    let mut open = Vec::new();
    for line in help.lines() {
        let [method @ ("GET" | "POST"), route, ..] = *Vec::from_iter(line.split_whitespace())
        else {
            continue;
        };
        let path = route.replace("KEY", "key").replace("NAME", "b");
        let parameters = "verbose&since=1h&port=80&to=b&allow_unsynced";
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        let request = format!("{method} {path}?{parameters}");
        let (status, body) = exchange(stream, &request, "", "").unwrap();
        assert!(!body.contains("hunter2"), "{request}: {body}");
        match status {
            403 => assert!(body.contains("--http-token-file"), "{body}"),
            405 => assert_eq!(method, "POST"),
            _ => open.push(route),
        }
    }
    assert_eq!(open, OPEN);
}
