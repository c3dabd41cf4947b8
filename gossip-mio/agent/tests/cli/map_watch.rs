//! Watches of the shared map: their lines, their rules and their memory.

use std::io::{BufRead, BufReader, Write};
use std::net::UdpSocket;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};
use std::{fs, thread};

use serde_json::{Value, json};

use crate::agent::{Agent, LIMIT, output};
use crate::config::File;
use crate::map::{assert_fails, ready, run, succeeded};
use crate::schema::check;

/// Opens a watch, and reads the response's head.
fn watch(agent: &Agent, parameters: &str) -> BufReader<UnixStream> {
    let mut stream = UnixStream::connect(&agent.socket).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    write!(stream, "GET /v1/watch_map?{parameters} HTTP/1.1\r\n\r\n").unwrap();
    let mut reader = BufReader::new(stream);
    let lines = (&mut reader).lines().map(Result::unwrap);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    assert!(head[0].contains("200"), "{head:?}");
    reader
}

fn next(watch: &mut impl BufRead) -> Value {
    watch.lines().next().unwrap().unwrap().parse().unwrap()
}

fn import(agent: &Agent, keys: usize, value: &Value) {
    let record = |n| format!("{{\"key\":\"k/{n:05}\",\"value\":{value}}}\n");
    let records: String = (0..keys).map(record).collect();
    succeeded(&agent.piped(&["import", "-"], records.as_bytes()));
}

#[test]
fn a_watch_escapes_the_characters_that_a_terminal_obeys() {
    let a = ready("a", &[]);
    let escaped = r#"{"key":"k\u202e","value":"é\u009b\n\u007f\u2028"}"#;
    succeeded(&a.piped(&["import", "-"], escaped.as_bytes()));
    let line = watch(&a, "").lines().next().unwrap().unwrap();
    assert!(line.contains(escaped), "{line:?}");
}

#[test]
fn a_watch_starts_once_the_agent_has_synced() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let a = ready("a", &[]);
    run(&a, "put k/1 v");
    let b = Agent::start("b", &["--seed", &silent.local_addr().unwrap().to_string()]);
    let mut synced = watch(&b, "prefix=k/");
    assert_eq!(next(&mut watch(&b, "allow_unsynced"))["entries"], json!([]));
    run(&b, &format!("join {} --timeout 40s", a.address));
    let first = next(&mut synced);
    check("map_update", &first);
    assert_eq!(first["entries"], json!([{ "key": "k/1", "value": "v" }]));
    assert_eq!(
        run(&b, "watch k/ --snapshot --count 1"),
        "snapshot\nk/1 = v\n"
    );
}

#[test]
#[ignore = "long"]
fn a_reader_that_stalls_within_a_snapshot_gets_a_new_one() {
    let a = ready("a", &[]);
    import(&a, 5000, &json!("v"));
    // The first line exceeds the socket's buffer, so the agent stalls once it has begun to send it.
    // With short lines, it could still be filling that buffer, and keep up with the deletes.
    import(&a, 1, &json!("v".repeat(1 << 20)));
    let mut watch = watch(&a, "");
    assert!(crate::http::peek(&mut watch).is_some());
    run(&a, "delete --prefix k/");
    assert_eq!(next(&mut watch)["complete"], false);
    let mut lines = std::iter::repeat_with(|| next(&mut watch))
        .skip_while(|line| line["change"] != "snapshot")
        .inspect(|line| assert_eq!(line["entries"], json!([])));
    assert!(lines.any(|line| line["complete"] == true));
}

#[test]
fn a_watch_rule_runs_again_after_a_failure_and_after_an_edit() {
    let result = File::new("watch-result", "");
    let path = result.path();
    let rule =
        |script: &str| format!("[[on]]\nwatch = 'k/'\nrun = ['sh', '-c', '{script}', '{path}']");
    let wait_for = |text: &str| {
        let deadline = Instant::now() + LIMIT;
        while fs::read_to_string(path).unwrap() != text {
            assert!(Instant::now() < deadline, "no run wrote {text}");
            thread::sleep(Duration::from_millis(20));
        }
    };
    let settings = File::new(
        "watch-rule",
        &rule("[ -s $0 ]; code=$?; cat >> $0; exit $code"),
    );
    let a = ready("a", &["--config", settings.path()]);
    wait_for("{}\n{}\n");
    settings.write(&rule("echo $GOSSIP_PREFIX > $0"));
    run(&a, "reload");
    wait_for("k/\n");
    check(
        "config",
        &crate::control::raw(&a, "GET /v1/config HTTP/1.0\r\n\r\n")
            .split_once("\r\n\r\n")
            .unwrap()
            .1
            .parse()
            .unwrap(),
    );
}

#[test]
#[ignore = "long"]
fn a_rule_for_one_event_gets_its_keys_after_a_burst() {
    let result = File::new("burst-result", "");
    let path = result.path();
    let run_line = format!("run = ['sh', '-c', 'echo $GOSSIP_KEY=$GOSSIP_NEW >> {path}']");
    let rule = format!("[[on]]\nevent = 'map_changed'\nwhere.key = 'k/00100'\n{run_line}");
    let settings = File::new("burst-rule", &rule);
    let a = ready("a", &["--config", settings.path()]);
    let wait_for = |last: &str| {
        let deadline = Instant::now() + LIMIT;
        while !fs::read_to_string(path).unwrap().ends_with(last) {
            assert!(Instant::now() < deadline, "no run wrote {last}");
            thread::sleep(Duration::from_millis(20));
        }
    };
    import(&a, 6000, &json!("v"));
    wait_for("k/00100=v\n");
    run(&a, "delete --prefix k/");
    wait_for("k/00100=\n");
    let runs = fs::read_to_string(path).unwrap();
    assert!(
        runs.lines().all(|run| run.starts_with("k/00100=")),
        "{runs}"
    );
}

#[test]
fn mistakes_get_a_remedy() {
    for (keys, remedy) in [
        ("watch = 'k/*'", "remove the final *"),
        ("watch = ''\nwhere.key = 'k'", "remove them"),
    ] {
        let file = File::new("watch-mistake", &format!("[[on]]\n{keys}\nrun = ['sh']"));
        assert_fails(&output(&["config", "check", file.path()]), 2, remedy);
    }
    let folder = tempfile::tempdir().unwrap();
    assert_fails(
        &output(&["mirror", "", folder.path().to_str().unwrap()]),
        2,
        "not a regular file",
    );
}

#[test]
#[ignore = "a benchmark: .ci/long -- --test cli stalled_watchers -- --ignored --nocapture"]
fn stalled_watchers_hold_little_memory() {
    for (keys, bytes) in [(70_000, 100), (4000, 1700), (500, 14_000), (7, 1_000_000)] {
        let a = ready("a", &["--watch-map", "none"]);
        import(&a, keys, &json!({ "hex": "ff".repeat(bytes) }));
        let resident_kib = || -> u64 {
            let status = fs::read_to_string(format!("/proc/{}/status", a.child.id())).unwrap();
            let mut words = status.split_once("VmRSS:").unwrap().1.split_whitespace();
            words.next().unwrap().parse().unwrap()
        };
        let before = resident_kib();
        let mut watches: Vec<_> = (0..256).map(|_| watch(&a, "")).collect();
        for watch in &mut watches {
            crate::http::peek(watch).unwrap();
        }
        // By the time that one has been served in full, the others have filled their sockets.
        while next(&mut watches[0])["complete"] == false {}
        // More changed keys would overflow the watches, which frees their names.
        import(&a, keys.min(4000), &json!({ "hex": "fe".repeat(bytes) }));
        let extra_mib = resident_kib().saturating_sub(before) >> 10;
        println!("{keys} values of {bytes} bytes: {extra_mib} MiB");
        assert!(extra_mib <= 64);
    }
}
