//! Exports and listings of a map that changes while they are read.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::thread;

use serde_json::{Value, json};

use crate::agent::{Agent, gossip};
use crate::control::stdout;
use crate::map::{assert_fails, post, ready, run, succeeded};
use crate::printed::date;

/// Runs a command, and calls `write` between its first byte and the rest.
fn interrupted(agent: &Agent, mut command: Command, write: impl FnOnce()) -> String {
    command.env("GOSSIP_SOCKET", &agent.socket);
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut first = [0];
    child
        .stdout
        .as_mut()
        .unwrap()
        .read_exact(&mut first)
        .unwrap();
    write();
    let rest = succeeded(&child.wait_with_output().unwrap());
    format!("{}{rest}", char::from(first[0]))
}

/// An agent whose map has three pages, each of which is more than a socket and a pipe hold.
fn with_three_pages() -> Agent {
    let a = ready("a", &[]);
    for n in 0..6 {
        let target = format!("/v1/raw/filler/{n}");
        assert_eq!(post(&a, &target, &"v".repeat(1 << 20)).0, 200);
    }
    a
}

#[test]
fn an_export_and_a_listing_show_one_instant() {
    let a = with_three_pages();
    for arguments in [&["export"][..], &["ls", "--json"]] {
        run(&a, "batch cert=old gone=old key=old --delete new");
        // Without a temporary file, the command prints while the agent is still reading the map.
        let mut command = gossip(arguments);
        command.env("TMPDIR", "/dev/null");
        let text = interrupted(&a, command, || {
            run(&a, "batch cert=new key=new new=new --delete gone");
        });
        let entries: Vec<Value> = match arguments {
            ["export"] => text.lines().map(|it| it.parse().unwrap()).collect(),
            _ => serde_json::from_str(&text).unwrap(),
        };
        let small: Vec<_> = entries
            .iter()
            .filter(|it| !it["key"].as_str().unwrap().starts_with("filler/"))
            .map(|it| json!([it["key"], it["value"]]))
            .collect();
        let expected = json!([["cert", "old"], ["gone", "old"], ["key", "old"]]);
        assert_eq!(json!(small), expected, "{arguments:?}");
        assert_eq!(entries.len(), 9);
    }
}

#[test]
fn a_slow_reader_does_not_depend_on_the_agent() {
    for arguments in [&["export"][..], &["ls", "--json"]] {
        let a = with_three_pages();
        let text = interrupted(&a, gossip(arguments), || a.signal("-KILL"));
        assert_eq!(text.matches("filler/").count(), 6, "{arguments:?}");
    }
}

#[test]
fn an_export_and_a_listing_wait_for_a_busy_agent_until_the_timeout() {
    let a = ready("a", &[]);
    run(&a, "put k v");
    for (command, route) in [("export", "/v1/export"), ("ls", "/v1/map")] {
        let busy = |refusals, timeout| {
            let folder = tempfile::tempdir().unwrap();
            let socket = folder.path().join("busy.sock");
            let listener = UnixListener::bind(&socket).unwrap();
            let agent = a.socket.clone();
            thread::spawn(move || refuse_then_relay(&listener, route, refusals, &agent));
            let mut command = gossip(&[command, "--timeout", timeout]);
            command.env("GOSSIP_SOCKET", &socket).output().unwrap()
        };
        assert_eq!(
            succeeded(&busy(2, "40s")).lines().count(),
            run(&a, command).lines().count()
        );
        assert_fails(&busy(usize::MAX, "2s"), 1, "too many exports");
    }
}

/// Refuses the first requests for a route as a busy agent does, and relays all others to `agent`.
fn refuse_then_relay(listener: &UnixListener, route: &str, mut refusals: usize, agent: &Path) {
    for mut stream in listener.incoming().map(Result::unwrap) {
        let lines = BufReader::new(&stream).lines().map(Result::unwrap);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        // A command first connects without a request, to find the agent.
        let Some(request) = head.first() else {
            continue;
        };
        if request.contains(route) && refusals > 0 {
            refusals -= 1;
            let body = json!({ "error": "too many exports and listings", "remedy": "retry later" });
            write!(stream, "HTTP/1.1 503 Service Unavailable\r\n\r\n{body}").unwrap();
        } else {
            let mut agent = UnixStream::connect(agent).unwrap();
            write!(agent, "{request}\r\nConnection: close\r\n\r\n").unwrap();
            std::io::copy(&mut agent, &mut stream).unwrap();
        }
    }
}

/// Runs `ls` against a server that has the keys `a` and `b`, but sends one per response.
fn list_single_pages(states_length: bool) -> Output {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("a.sock");
    let listener = UnixListener::bind(&socket).unwrap();
    thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let body = if head.contains("/v1/status") {
                let mut answers: Value = include_str!("answers.json").parse().unwrap();
                date(&mut answers, 1 << 40);
                answers["GET /v1/status"]["says"].take()
            } else if head.contains("after=b") {
                json!([])
            } else {
                json!([{ "key": if head.contains("after=a") { "b" } else { "a" } }])
            };
            let body = format!("{body}\n");
            let length = match states_length {
                true => format!("Content-Length: {}\r\n", body.len()),
                false => String::new(),
            };
            let _ = write!(
                stream,
                "HTTP/1.1 200 OK\r\nConnection: close\r\n{length}\r\n{body}"
            );
        }
    });
    gossip(&["ls"])
        .env("GOSSIP_SOCKET", &socket)
        .output()
        .unwrap()
}

#[test]
fn a_listing_that_was_cut_fails_and_one_of_single_pages_goes_on() {
    let cut = list_single_pages(false);
    assert_fails(&cut, 1, "the listing is incomplete");
    assert_eq!(stdout(&cut), "");
    let paged = succeeded(&list_single_pages(true));
    let keys = paged.lines().map(|line| line.split(' ').next().unwrap());
    assert_eq!(keys.collect::<Vec<_>>(), ["KEY", "a", "b"]);
}
