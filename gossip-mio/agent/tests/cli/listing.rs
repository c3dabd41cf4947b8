//! Exports and listings of a map that changes while they are read.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixListener;
use std::process::{Output, Stdio};
use std::thread;

use serde_json::{Value, json};

use crate::agent::{Agent, gossip};
use crate::control::stdout;
use crate::map::{assert_fails, post, ready, run, succeeded};
use crate::printed::date;

/// Runs a command, and calls `write` between its first byte and the rest.
fn interrupted(agent: &Agent, arguments: &[&str], write: impl FnOnce()) -> String {
    let mut command = gossip(arguments);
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

#[test]
fn an_export_and_a_listing_show_one_instant() {
    let a = ready("a", &[]);
    // Three pages, each of which is more than a socket and a pipe hold.
    for n in 0..6 {
        let target = format!("/v1/raw/filler/{n}");
        assert_eq!(post(&a, &target, &"v".repeat(1 << 20)).0, 200);
    }
    for arguments in [&["export"][..], &["ls", "--json"]] {
        run(&a, "batch cert=old gone=old key=old --delete new");
        let text = interrupted(&a, arguments, || {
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
    assert_fails(&cut, 3, "the listing is incomplete");
    assert_eq!(stdout(&cut), "");
    let paged = succeeded(&list_single_pages(true));
    let keys = paged.lines().map(|line| line.split(' ').next().unwrap());
    assert_eq!(keys.collect::<Vec<_>>(), ["KEY", "a", "b"]);
}
