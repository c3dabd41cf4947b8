//! The event stream, for proxies and for clients that close one or both directions.

use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::time::Instant;

use serde_json::Value;
use socket2::Socket;

use crate::agent::{Agent, LIMIT};
use crate::http::{ask, readable};

/// Subscribes to map changes and reads the response's head. Returns `None` if it is refused.
fn follow(stream: impl Into<OwnedFd>) -> Option<BufReader<Socket>> {
    let mut socket = Socket::from(stream.into());
    socket.set_read_timeout(Some(LIMIT)).unwrap();
    let request = b"GET /v1/events?kind=map_changed HTTP/1.1\r\n\r\n";
    socket.write_all(request).unwrap();
    let mut reader = BufReader::new(socket);
    let lines = (&mut reader).lines().map(Result::unwrap);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    head[0].contains("200").then_some(reader)
}

#[test]
fn a_stream_turns_off_the_buffering_of_nginx() {
    let (_a, address) = readable("a", &["--dev"]);
    let (head, _) = ask(address, "HEAD /v1/events", "");
    assert!(head.contains("\r\nX-Accel-Buffering: no\r\n"), "{head}");
}

#[test]
fn a_half_closed_stream_continues_and_a_closed_one_frees_its_slot() {
    let (a, address) = readable("a", &["--dev", "--http-max-streams=24"]);
    let tcp = || follow(TcpStream::connect(address).unwrap());
    let unix = follow(UnixStream::connect(&a.socket).unwrap());
    let readers = [unix.unwrap(), tcp().unwrap()];
    for reader in &readers {
        reader.get_ref().shutdown(Shutdown::Write).unwrap();
    }
    let mut others: Vec<_> = std::iter::from_fn(tcp).collect();
    // When the newest stream's slot is free again, the older streams have been checked too.
    others.pop();
    let deadline = Instant::now() + LIMIT;
    while tcp().is_none() {
        assert!(Instant::now() < deadline, "a closed stream keeps its slot");
        a.json(&["status"]);
    }
    a.json(&["put", "k=v"]);
    for reader in readers {
        let line = reader.lines().next().expect("the stream is open").unwrap();
        assert_eq!(serde_json::from_str::<Value>(&line).unwrap()["key"], "k");
    }
}

/// Once the agent has disconnected, macOS refuses all socket options, although events remain unread.
#[test]
#[ignore = "requires strace"]
fn events_are_read_from_a_socket_that_refuses_a_timeout() {
    let a = Agent::start("a", &[]);
    a.json(&["put", "k=v"]);
    // The first two calls set the timeouts of the request.
    let output = Command::new("strace")
        .args([
            "--trace=setsockopt",
            "--inject=setsockopt:error=EINVAL:when=3+",
        ])
        .args([env!("CARGO_BIN_EXE_gossip"), "events", "--kind=map_changed"])
        .args(["--since=1h", "--count=1", "--timeout=40s"])
        .env("GOSSIP_SOCKET", &a.socket)
        .output()
        .unwrap();
    let trace = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && trace.contains("INJECTED"),
        "{trace}"
    );
}
