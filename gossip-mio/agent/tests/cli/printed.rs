//! Snapshots of the commands' human-readable output. `answers.json` holds the responses of a mock
//! agent, with timestamps as negative offsets from now, in milliseconds.
//!
//! After an intended change, `INSTA_UPDATE=always cargo test` updates the snapshot.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::thread;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::Value;

use crate::agent::gossip;
use crate::control::{stderr, stdout};
use crate::schema::check;

/// Converts the relative timestamps to absolute ones.
pub(crate) fn date(answer: &mut Value, now: i64) {
    match answer {
        Value::Array(items) => items.iter_mut().for_each(|item| date(item, now)),
        Value::Object(fields) => fields.values_mut().for_each(|field| date(field, now)),
        Value::Number(age) => {
            if let Some(age) = age.as_i64().filter(|age| *age < -1_000_000) {
                *answer = (now + age).into();
            }
        }
        _ => {}
    }
}

/// Answers one request.
fn answer(mut stream: UnixStream, answers: &Value) {
    let mut request = String::new();
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    // The client only checks that the socket is listening.
    if reader.read_line(&mut request).unwrap() == 0 {
        return;
    }
    let request = request.trim_end().trim_end_matches(" HTTP/1.1");
    let request = request.trim_end_matches("?allow_unsynced=true");
    let body = match &answers[request]["says"] {
        Value::Null => "[]".to_owned(),
        // A listing ends with an empty page.
        page if request.contains("&all") => format!("{page}\n[]"),
        body => body.to_string(),
    };
    // Read the body, because closing with unread data resets the connection.
    let mut length = 0;
    for line in reader.by_ref().lines().map(Result::unwrap) {
        match line.to_lowercase().strip_prefix("content-length:") {
            Some(digits) => length = digits.trim().parse().unwrap(),
            None if line.is_empty() => break,
            None => {}
        }
    }
    reader.read_exact(&mut vec![0; length]).unwrap();
    write!(stream, "HTTP/1.1 200 OK\r\n\r\n{body}").unwrap();
}

#[test]
fn the_text_output_matches_its_snapshot() {
    let mut answers: Value = serde_json::from_str(include_str!("answers.json")).unwrap();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    date(&mut answers, i64::try_from(now.as_millis()).unwrap());
    for answer in answers.as_object().unwrap().values() {
        // The mock responses must match the schema.
        check(answer["is"].as_str().unwrap(), &answer["says"]);
    }
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("a.sock");
    let listener = UnixListener::bind(&socket).unwrap();
    thread::spawn(move || {
        for stream in listener.incoming() {
            answer(stream.unwrap(), &answers);
        }
    });
    let mut printed = String::new();
    for command in [
        "status",
        "members",
        "members --long --status down",
        "members --name x",
        "member db-1",
        "neighbours",
        "ls",
        "agree schema",
        "keys list",
        "reach",
        "doctor --strict",
        "check",
    ] {
        let arguments: Vec<_> = command.split(' ').collect();
        let output = gossip(&arguments)
            .env("GOSSIP_SOCKET", &socket)
            .output()
            .unwrap();
        let (out, error) = (stdout(&output), stderr(&output));
        let code = output.status.code().unwrap();
        printed += &format!("$ gossip {command}\n{out}{error}exit {code}\n\n");
    }
    insta::assert_snapshot!(printed);
}
