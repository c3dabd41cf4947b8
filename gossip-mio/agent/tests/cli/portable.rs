//! The client commands, the API and the probes, without anything that only Unix has.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use crate::agent::{Agent, LIMIT, gossip, output};

fn run(agent: &Agent, line: &str) -> String {
    let arguments: Vec<_> = line.split(' ').chain(["--timeout", "40s"]).collect();
    let output = agent.cli(&arguments);
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// The status code of a request without a body.
fn status(address: &str, route: &str, token: &str) -> u16 {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    let request = format!("{route} HTTP/1.0\r\nAuthorization: Bearer {token}\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response.split(' ').nth(1).unwrap().parse().unwrap()
}

#[test]
fn clients_write_read_stream_and_leave() {
    let a = Agent::start("a", &[]);
    let b = Agent::start("b", &["--seed", &a.address]);
    run(&a, "wait --members 2");
    run(&b, "wait --ready");
    assert!(run(&a, "members").contains(&b.address));
    run(&a, "put color=blue");
    b.wait_for("map_changed", |line| line["new"] == "blue");
    assert_eq!(run(&b, "get color").trim(), "blue");
    assert!(run(&a, "events --since 1h --count 1").contains("started"));

    let backup = run(&b, "export").replace("blue", "green");
    let imported = b.piped(&["import", "-"], backup.as_bytes());
    assert!(imported.status.success(), "{imported:?}");
    a.wait_for("map_changed", |line| line["new"] == "green");

    run(&b, "leave");
    a.wait_for("member_left", |line| line["name"] == "b");
    assert_eq!(b.cli(&["status"]).status.code(), Some(3));
}

#[test]
fn the_http_listener_serves_probes_and_refuses_changes() {
    let a = Agent::start("a", &["--dev", "--http", "127.0.0.1:0"]);
    run(&a, "wait --ready");
    let found = a.json(&["status", "--timeout", "40s"]);
    let address = found["http"].as_str().unwrap();
    for route in ["GET /livez", "GET /readyz", "GET /metrics", "GET /v1/map"] {
        assert_eq!(status(address, route, ""), 200, "{route}");
    }
    assert_eq!(status(address, "POST /v1/leave", ""), 405);
}

#[test]
fn only_the_socket_of_a_killed_agent_is_replaced() {
    let mut a = Agent::start("a", &[]);
    let socket = a.socket.to_str().unwrap().to_owned();
    let refusal = |socket: &str| {
        let mut second = gossip(&["agent", "--name", "a", "--bind", "127.0.0.1:0"]);
        String::from_utf8(second.args(["--socket", socket]).output().unwrap().stderr).unwrap()
    };
    assert!(refusal(&socket).contains("already running"));
    let directory = tempfile::tempdir().unwrap();
    let notes = directory.path().join("notes");
    fs::write(&notes, "mine").unwrap();
    assert!(refusal(notes.to_str().unwrap()).contains("the path exists"));

    a.child.kill().unwrap();
    a.child.wait().unwrap();
    assert_eq!(
        output(&["status", "--socket", &socket]).status.code(),
        Some(3)
    );
    let _next = Agent::start("next", &["--socket", &socket]);
    assert!(run(&a, "members").contains("next"));
}

#[cfg(windows)]
#[test]
fn the_control_port_requires_the_token_of_its_file() {
    let a = Agent::start("a", &[]);
    let file: serde_json::Value = serde_json::from_slice(&fs::read(&a.socket).unwrap()).unwrap();
    let address = format!("127.0.0.1:{}", file["port"]);
    let token = file["token"].as_str().unwrap();
    for route in ["GET /livez", "GET /v1/map", "POST /v1/reload"] {
        for wrong in ["", &token[1..], &"0".repeat(token.len())] {
            assert_eq!(status(&address, route, wrong), 401, "{route}");
        }
        assert_ne!(status(&address, route, token), 401, "{route}");
    }
}
