//! What `gossip get` and `gossip state get` print to a pipe and to a terminal.

use std::io::{BufRead, BufReader};

use crate::agent::{Agent, gossip};
use crate::map::{assert_fails, ready, run, succeeded};
use crate::siblings::{import, lines};
use crate::top::open_terminal;

/// The first line that a command prints to a terminal.
pub(crate) fn first_line_on_terminal(agent: &Agent, arguments: &[&str]) -> String {
    let (screen, line) = open_terminal(80, 24);
    let mut command = gossip(arguments);
    command.env("GOSSIP_SOCKET", &agent.socket).stdout(line);
    assert!(command.status().unwrap().success());
    BufReader::new(screen).lines().next().unwrap().unwrap()
}

#[test]
fn a_pipe_gets_the_bytes_of_a_value_and_a_terminal_its_escapes() {
    let a = ready("a", &[]);
    for scope in [&[][..], &["state"]] {
        for (value, piped, shown) in [
            (&b"one\ntwo\n"[..], &b"one\ntwo\n"[..], r"one\ntwo\n"),
            (b"\x1b[2J\\", b"\x1b[2J\\", r"\u{1b}[2J\"),
            (b"a\tb\r\nc", b"a\tb\r\nc\n", r"a\tb\r\nc"),
            (
                b"\n\x02db\x10\x03",
                b"\n\x02db\x10\x03",
                r"\n\u{2}db\u{10}\u{3}",
            ),
            (b"a\x7f", b"a\x7f", r"a\u{7f}"),
            (b"\x30\x82\xff", b"\x30\x82\xff", r"0\x82\xff"),
            (b"a\0", b"a\0", r"a\u{0}"),
        ] {
            succeeded(&a.piped(&[scope, &["put", "k", "--file", "-"]].concat(), value));
            let get = [scope, &["get", "k"]].concat();
            assert_eq!(a.cli(&get).stdout, piped, "{get:?}");
            assert_eq!(first_line_on_terminal(&a, &get), shown, "{get:?}");
        }
    }
}

#[test]
fn siblings_of_several_lines_are_not_run_together() {
    let a = ready("a", &[]);
    for (key, values) in [
        ("lines", ["a\n", "b"]),
        ("equal", ["a\nb\n", "a\nb\n"]),
        ("differing", ["a\nb\n", "c"]),
    ] {
        succeeded(&import(
            &a,
            &lines(key, &values.map(|it| (it, "keep_siblings"))),
        ));
    }
    assert_eq!(run(&a, "get lines"), "a\nb\n");
    assert_eq!(run(&a, "get equal"), "a\nb\n");
    let differing = a.cli(&["get", "differing"]);
    assert_fails(&differing, 1, "2 concurrent values");
    assert!(differing.stdout.is_empty());
    let raw = a.cli(&["get", "differing", "--raw"]);
    assert_fails(&raw, 1, "gossip get --json");
    assert_eq!(a.json(&["get", "differing"])[1]["value"], "c");
}
