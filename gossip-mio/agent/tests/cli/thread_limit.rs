//! An agent that cannot start another thread.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;

use rustix::process::{Pid, Resource, getrlimit, prlimit};

use crate::agent::{Agent, LIMIT, gossip};
use crate::harness::until;
use crate::map::run;

/// Large enough that a limit on the address space stops a thread, but no allocation.
const STACK_BYTES: u64 = 256 << 20;

#[test]
fn a_client_without_a_thread_gets_503_and_the_agent_says_why() {
    let mut command = gossip(&[]);
    command.env("RUST_MIN_STACK", STACK_BYTES.to_string());
    let a = Agent::spawn(command, "1s", "a", &[]);
    a.wait_for("ready", |_| true);
    run(&a, "status");
    let status = fs::read_to_string(format!("/proc/{}/status", a.child.id())).unwrap();
    let mut words = status.split_whitespace().skip_while(|it| *it != "VmSize:");
    let used = words.nth(1).unwrap().parse::<u64>().unwrap() << 10;
    // Root is exempt from the limit on processes, but not from this one.
    let (pid, mut limit) = (Some(Pid::from_child(&a.child)), getrlimit(Resource::As));
    limit.current = Some(used + STACK_BYTES / 2);
    let usual = prlimit(pid, Resource::As, limit).unwrap();

    // Each stream occupies one of the threads that exist already.
    let mut streams = Vec::new();
    let refusal = loop {
        assert!(streams.len() < 16, "threads still start");
        let mut stream = UnixStream::connect(&a.socket).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        // The agent may respond and close before the request is sent.
        let _ = stream.write_all(b"GET /v1/events HTTP/1.1\r\n\r\n");
        let mut line = String::new();
        BufReader::new(&stream).read_line(&mut line).unwrap();
        if !line.contains("200") {
            break line;
        }
        streams.push(stream);
    };
    assert!(refusal.starts_with("HTTP/1.1 503"), "{refusal}");
    until("the warning", || {
        a.records().contains("cannot start a thread")
    });
    prlimit(pid, Resource::As, usual).unwrap();
    run(&a, "status");
}
