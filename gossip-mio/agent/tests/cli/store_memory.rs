//! The memory that the commands which read a store take.

use std::fs;
use std::io::Read;
use std::process::{Child, Stdio};

use serde_json::Value;

use crate::agent::gossip;
use crate::map::{post, ready};

const KEYS: usize = 100_000;

/// More than a pipe holds, so a command whose last bytes are unread is still running.
const UNREAD_BYTES: usize = 2 << 20;

fn peak_kilobytes(child: &Child) -> usize {
    let status = fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap();
    let mut words = status.split_once("VmHWM:").unwrap().1.split_whitespace();
    words.next().unwrap().parse().unwrap()
}

#[test]
#[ignore = "long"]
fn a_dump_takes_no_more_memory_than_the_agent() {
    let folder = tempfile::tempdir().unwrap();
    let state = ["--state", folder.path().to_str().unwrap()];
    let mut agent = ready("a", &state);
    let records: String = (0..KEYS)
        .map(|n| format!("{{\"key\":\"{n:020}\",\"value\":\"é\u{202e}\"}}\n"))
        .collect();
    assert_eq!(post(&agent, "/v1/import", &records).1["written"], KEYS);
    agent.stop();
    let mut agent = ready("a", &state);
    let limit = peak_kilobytes(&agent.child);
    agent.stop();

    let file = folder.path().join("a.redb");
    let mut dump = gossip(&["store", "dump", file.to_str().unwrap()])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut output = dump.stdout.take().unwrap();
    let mut json = vec![0; KEYS * 38 - UNREAD_BYTES];
    output.read_exact(&mut json).unwrap();
    let peak = peak_kilobytes(&dump);
    output.read_to_end(&mut json).unwrap();
    assert!(dump.wait().unwrap().success());
    assert!(peak <= limit, "{peak} kB, and the agent {limit} kB");

    let json = String::from_utf8(json).unwrap();
    assert_eq!(json.matches(r#""é\u202e""#).count(), KEYS);
    let dump: Value = serde_json::from_str(&json).unwrap();
    assert_eq!(dump["map"].as_object().unwrap().len(), KEYS);
}
