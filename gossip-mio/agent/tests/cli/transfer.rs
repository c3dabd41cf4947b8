//! `gossip export` and `gossip import`.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::{Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::agent::{Agent, gossip};
use crate::config::File;
use crate::control::{stderr, stdout};
use crate::map::{assert_fails, post, ready, run, succeeded, with_siblings};
use crate::schema::check;

fn import(agent: &Agent, input: impl AsRef<[u8]>) -> Output {
    agent.piped(&["import", "-"], input.as_ref())
}

fn exported(agent: &Agent) -> Vec<Value> {
    let parse = |line| serde_json::from_str(line).unwrap();
    run(agent, "export").lines().map(parse).collect()
}

fn take_receipts(line: &mut Value) -> Value {
    line.as_object_mut().unwrap().remove("receipts").unwrap()
}

/// The export as `jq -c` prints it.
fn compact_export(agent: &Agent) -> String {
    exported(agent)
        .iter()
        .map(|line| line.to_string() + "\n")
        .collect()
}

fn numbered(keys: usize, value: &str) -> String {
    let line = |n| format!("{{\"key\":\"k{n:05}\",\"value\":\"{value}\"}}\n");
    (0..keys).map(line).collect()
}

#[test]
fn an_import_reproduces_an_export_and_repeats_without_effect() {
    let (a, _b) = with_siblings();
    let element = r#"{"key":"zones#eu","value":"","policy":"merge"}"#;
    assert_eq!(post(&a, "/v1/put", element).0, 200);
    succeeded(&a.piped(&["put", "binary", "--file", "-"], &[0xff; 2000]));
    run(&a, "put lease db --ttl 1h");
    run(&a, "put number 7");
    let mut original = exported(&a);
    original.iter().for_each(|line| check("record", line));
    assert!(take_receipts(&mut original[1]).is_string());
    assert_eq!(original[1], json!({ "key": "hits", "counter": 42 }));
    assert_eq!(original[5]["sibling"], true);

    let copy = ready("copy", &[]);
    run(&copy, "add hits 5");
    let file = File::new("export", &run(&a, "export"));
    let first = copy.cli(&["import", file.path()]);
    assert_eq!(succeeded(&first), "imported 6 keys\n");
    assert_eq!(stderr(&first), "");
    let second = copy.json(&["import", file.path()]);
    check("import", &second);
    assert!(second["unchanged"].as_u64() >= Some(5), "{second}");

    let mut copied = exported(&copy);
    take_receipts(&mut copied[1]);
    let expiry = |lines: &mut [Value]| lines[2]["expires_ms"].take().as_u64().unwrap();
    assert!(expiry(&mut copied).abs_diff(expiry(&mut original)) < 60_000);
    assert_eq!(copied, original);
    run(&copy, "add hits 1");
    assert_eq!(run(&copy, "get hits"), "43\n");
}

#[test]
fn counters_reach_any_total_and_expired_keys_are_skipped() {
    let a = ready("a", &[]);
    for total in [0, i64::MAX, i64::MIN, 5, -5] {
        succeeded(&import(
            &a,
            json!({ "key": "n", "counter": total }).to_string(),
        ));
        assert_eq!(run(&a, "get n --raw"), total.to_string());
    }
    let lines = r#"{"key":"old","value":"v","expires_ms":1000000000000}
        {"key":"padded","value":"007","policy":"merge"}
        {"key":"quota","counter":3,"ttl_s":3600}"#;
    assert_eq!(
        succeeded(&import(&a, lines)),
        "imported 2 keys, 1 expired\n"
    );
    let lines = exported(&a);
    assert_eq!(lines[1]["value"], "007");
    // Without receipts, a total that expires becomes a start value.
    assert!(lines[2]["value"] == "3" && lines[2]["policy"] == "merge");
    assert!(lines[2]["expires_ms"].is_u64());
}

#[test]
fn an_equal_total_of_other_increments_gets_the_receipts_of_the_export() {
    let (old, new) = (ready("old", &[]), ready("new", &[]));
    run(&old, "add hits 1000");
    run(&new, "add hits 1000");
    let export = run(&old, "export");
    assert_eq!(succeeded(&import(&new, &export)), "imported 1 key\n");
    assert_eq!(run(&new, "get hits"), "1000\n");
    assert!(succeeded(&import(&new, &export)).contains("1 unchanged"));

    let start = r#"{"key":"quota","value":"1000","policy":"merge"}"#;
    assert_eq!(post(&old, "/v1/put", start).0, 200);
    assert!(exported(&old)[1]["receipts"].is_string());
    assert!(succeeded(&import(&new, run(&old, "export"))).starts_with("imported 1 key"));

    let bare = import(&new, r#"{"key":"bare","counter":1}"#);
    assert!(stderr(&bare).contains("without receipts is counted twice"));
}

#[test]
fn an_addition_takes_a_ttl_in_the_cli_and_over_http() {
    let a = ready("a", &[]);
    run(&a, "add cli 1 --ttl 1h");
    for field in ["ttl_s", "lifetime_s"] {
        let add = json!({ "key": field, "by": 1, field: 3600 });
        assert_eq!(post(&a, "/v1/add", &add.to_string()).0, 200);
    }
    for key in ["cli", "ttl_s", "lifetime_s"] {
        run(&a, &format!("add {key} 2"));
        let read = &a.json(&["get", key])[0];
        assert!(read["value"] == "3" && read["ttl_s"].is_number(), "{read}");
    }
    run(&a, "add lasting 1");
    let refused = a.cli(&["add", "lasting", "1", "--ttl", "1h"]);
    assert!(!refused.status.success());
    assert_eq!(run(&a, "get lasting"), "1\n");
}

#[test]
fn a_bad_line_is_reported_by_number_and_nothing_is_written() {
    let (a, _b) = with_siblings();
    run(&a, "put text v");
    let before = run(&a, "export");
    let long_key = json!({ "key": "k".repeat(513), "value": "" }).to_string();
    for (line, status, reason) in [
        (r#"{"key":"k","value":"v""#, 400, "column 22"),
        ("key,value", 400, "not a JSON object"),
        (r#"{"key":"k"}"#, 400, "value is missing"),
        (r#"{"key":"k","value":5}"#, 400, "not a string"),
        (r#"{"key":"k","value":"","ttl":5}"#, 400, "unknown field"),
        (r#"{"key":5,"value":""}"#, 400, "key is not a string"),
        (r#"{"key":"k","counter":"1"}"#, 400, "64-bit integer"),
        (
            r#"{"key":"k","value":"","policy":"x"}"#,
            400,
            "keep_siblings",
        ),
        (r#"{"key":"k","value":{"hex":"x"}}"#, 400, "hexadecimal"),
        (r#"{"key":"k","key":"l"}"#, 400, "repeated"),
        (r#"{"key":"k",}"#, 400, "column 12, trailing comma"),
        (r#"{"key":"k","value":""} x"#, 400, "text follows"),
        ("{\"key\":\"k\",\"value\":\"\"}\r{}", 400, "CR alone"),
        (r#"{"key":"k","value":"","ttl_s":-1}"#, 400, "positive"),
        (
            r#"{"key":"k","value":"","expires_ms":1798761600}"#,
            400,
            "milliseconds",
        ),
        (r#"{"key":"first","value":""}"#, 400, "already on line 1"),
        (&long_key, 400, "513 bytes long"),
        (r#"{"key":"text","counter":1}"#, 409, "not a counter"),
        (r#"{"key":"hits","value":"v"}"#, 409, "is a counter"),
        (r#"{"key":"owner","value":"v"}"#, 409, "2 concurrent values"),
    ] {
        let input = format!("{{\"key\":\"first\",\"value\":\"v\"}}\n\n{line}\n");
        let output = import(&a, &input);
        assert_fails(&output, if status == 400 { 2 } else { 1 }, reason);
        assert!(stderr(&output).contains("line 3, "), "{}", stderr(&output));
        let (answered, body) = post(&a, "/v1/import", &input);
        assert_eq!(answered, status, "{body}");
        assert!(body["error"].as_str().unwrap().contains("line 3, "));
    }
    assert_fails(&a.cli(&["import", "/dev/zero"]), 2, "longer than 8 MiB");

    // The body ends at a line break, but before its declared length.
    let mut stream = UnixStream::connect(&a.socket).unwrap();
    let head = "POST /v1/import HTTP/1.1\r\nContent-Length: 999\r\n\r\n";
    write!(stream, "{head}{}", numbered(1, "v")).unwrap();
    stream.shutdown(std::net::Shutdown::Write).unwrap();
    let response = std::io::read_to_string(stream).unwrap();
    assert!(response.contains("truncated"), "{response}");
    assert_eq!(run(&a, "export"), before);
}

#[test]
#[ignore = "long"]
fn an_import_beyond_the_limits_of_the_agent_writes_nothing() {
    let settings = "[protocol]\nmax_value = 2048\nmax_map = 100000\n";
    let settings = File::new("import-limits", settings);
    let a = ready("a", &["--config", settings.path()]);
    let large = json!({ "key": "large", "value": "v".repeat(2049) });
    let input = format!("{}{large}", numbered(2, "v"));
    assert_fails(&import(&a, input), 2, "line 3, the value");
    // 4,170 of these keys fit.
    assert_fails(&import(&a, numbered(4171, "v")), 1, "max_map");
    assert_fails(&import(&a, numbered(25_000, "v")), 1, "max_map");
    assert_eq!(run(&a, "export"), "");
    succeeded(&import(&a, numbered(4170, "v")));
    assert_fails(&a.cli(&["put", "k99999", "v"]), 1, "max_map");
    succeeded(&import(&a, numbered(4170, "w")));
    assert!(compact_export(&a) == numbered(4170, "w"));
}

/// Joins `a` to `b`, and waits until `a` has everything that `b` wrote.
fn join(a: &Agent, b: &Agent) {
    run(b, "put last v");
    run(a, &format!("join {} --timeout 40s", b.address));
    let deadline = Instant::now() + Duration::from_secs(40);
    while !a.cli(&["get", "last"]).status.success() {
        assert!(Instant::now() < deadline, "the map did not arrive");
    }
}

#[test]
fn an_import_never_replaces_differing_siblings() {
    for policy in ["merge", "keep_siblings"] {
        let (a, b) = (ready("a", &[]), ready("b", &[]));
        let line = |key, value| json!({ "key": key, "value": value, "policy": policy }).to_string();
        let lease = json!({ "key": "same", "value": "v", "policy": policy, "ttl_s": 3600 });
        succeeded(&import(&a, format!("{}\n{lease}", line("doc", "a"))));
        succeeded(&import(&b, line("doc", "b") + "\n" + &line("same", "v")));
        join(&a, &b);
        let before = compact_export(&a);
        let lines: Vec<_> = before.lines().collect();
        assert_eq!(lines.len(), 4, "{before}");

        let scattered = [lines[0], lines[2], lines[3], lines[1]].join("\n");
        for input in [&before, &scattered] {
            let output = import(&a, input);
            assert_eq!(succeeded(&output), "imported 0 keys, 3 unchanged\n");
            assert_eq!(stderr(&output), "");
        }
        let other = lines[1].replace(r#""a""#, r#""c""#);
        for input in [
            line("doc", "b"),
            line("doc", "c"),
            format!("{}\n{other}", lines[0]),
        ] {
            let output = import(&a, numbered(1, "v") + &input);
            assert_fails(&output, 1, "2 concurrent values");
            assert!(stderr(&output).contains(r#"line 2, key "doc", "#));
        }
        assert_eq!(compact_export(&a), before);
    }
}

#[test]
fn an_older_sibling_is_imported_if_the_newest_has_expired() {
    let a = ready("a", &[]);
    let lines = r#"{"key":"k","value":"new","policy":"merge","expires_ms":1000000000000}
        {"key":"k","value":"old","policy":"merge","sibling":true}"#;
    assert_eq!(succeeded(&import(&a, lines)), "imported 1 key\n");
    assert_eq!(run(&a, "get k --raw"), "old");
}

#[track_caller]
fn assert_does_not_fit(agent: &Agent, input: &str) {
    let before = run(agent, "export");
    let output = import(agent, input);
    assert_fails(&output, 1, "max_map");
    assert!(run(agent, "export") == before, "{}", stderr(&output));
}

#[test]
#[ignore = "long"]
fn references_to_replaced_writes_count_against_max_map() {
    let settings = File::new("import-references", "[protocol]\nmax_map = 100000\n");
    let [a, b] = ["a", "b"].map(|name| ready(name, &["--config", settings.path()]));
    let [old, new] = ["v", "w"].map(|letter| letter.repeat(25));
    succeeded(&import(&b, numbered(2000, &old)));
    join(&a, &b);
    assert_does_not_fit(&a, &numbered(2000, &new));
    // Overwrites may exceed the limit by an eighth.
    succeeded(&import(&a, numbered(800, &new)));
    // A new value inherits the references of its key's tombstone.
    run(&a, "delete --all");
    assert_does_not_fit(&a, &numbered(2000, &new));
}

#[test]
#[ignore = "long"]
fn earlier_writes_of_the_agent_count_against_max_map() {
    let settings = File::new("import-versions", "[protocol]\nmax_map = 100000\n");
    let [a, empty] = ["a", "empty"].map(|name| ready(name, &["--config", settings.path()]));
    // Versions from 128 on take a second byte, so five keys fewer fit than on a new agent.
    succeeded(&import(&a, numbered(128, "v")));
    run(&a, "delete --all");
    assert_does_not_fit(&a, &numbered(4166, "v"));
    succeeded(&import(&a, numbered(4165, "v")));
    assert_fails(&a.cli(&["put", "k99999", "v"]), 1, "max_map");
    let full = run(&a, "export");
    succeeded(&import(&empty, &full));
    assert!(run(&empty, "export") == full);
}

#[test]
fn files_are_read_as_editors_save_them() {
    let a = ready("a", &[]);
    let plain = numbered(2, "é");
    let saved = plain.trim_end().replace('\n', " \r\n \r\n  // next\r\n");
    let saved = format!("\u{feff}# a backup\r\n{saved}");
    succeeded(&import(&a, saved));
    assert_eq!(compact_export(&a), plain);
    let marked = format!("\u{feff}{plain}");
    for encode in [u16::to_le_bytes, u16::to_be_bytes] {
        let bytes: Vec<_> = marked.encode_utf16().flat_map(encode).collect();
        assert_fails(&import(&a, &bytes[..bytes.len() - 1]), 2, "UTF-16");
        assert_fails(&import(&a, &bytes[2..]), 2, "without a byte order mark");
        run(&a, "delete --all");
        succeeded(&import(&a, bytes));
        assert_eq!(compact_export(&a), plain);
    }
    assert_fails(&import(&a, marked.repeat(2)), 2, "byte order mark");
    assert_fails(&import(&a, numbered(2, "v").replace('\n', "\r")), 2, "CR");
    let commented = format!("# a backup\n{plain}").replace('\n', "\r");
    assert_fails(&import(&a, commented), 2, "CR");
    for (line, cause) in [
        ("```json", "not a JSON object"),
        (r#"[{"key":"n","counter":3}]"#, "not a JSON object"),
        (r#"{"key":"n","counter":3,}"#, "trailing comma"),
        (r#"{"key":"n","counter":3.0}"#, "floating point"),
        (r#"{"key":"n","counter":"3"}"#, "string"),
        (r#"{"key":"n","counter":null}"#, "value is missing"),
    ] {
        assert_fails(&import(&a, line), 2, cause);
    }
    let latin1 = b"{\"key\":\"k\",\"value\":\"\xe9\"}";
    assert_fails(&import(&a, latin1), 2, "UTF-8");
}

#[test]
fn a_closed_pipe_ends_the_output_quietly() {
    let a = ready("a", &[]);
    succeeded(&import(&a, numbered(2, &"v".repeat(500_000))));
    for arguments in [
        &["export"][..],
        &["get", "k00000", "--raw"],
        &["ls", "--json"],
    ] {
        let mut child = gossip(arguments)
            .env("GOSSIP_SOCKET", &a.socket)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        let output = child.wait_with_output().unwrap();
        assert_eq!(
            (output.status.code(), stderr(&output)),
            (Some(0), String::new())
        );
    }
}

#[test]
fn a_truncated_export_fails_and_cannot_be_imported() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("a.sock");
    let listener = UnixListener::bind(&socket).unwrap();
    // An agent that stops after the first chunk, or halfway through a value.
    thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let chunk = numbered(1, "v");
            let rest = match head.contains("/v1/export") {
                true => format!("\r\n{:x}\r\n{chunk}\r\n", chunk.len()),
                false if head.contains("/v1/raw") => "Content-Length: 9\r\n\r\nhalf".to_owned(),
                false => "\r\n{}".to_owned(),
            };
            let _ = write!(stream, "HTTP/1.1 200 OK\r\n{rest}");
        }
    });
    let ask = |arguments: &[&str]| {
        let mut command = gossip(arguments);
        command.env("GOSSIP_SOCKET", &socket).output().unwrap()
    };
    let value = ask(&["get", "k", "--raw"]);
    assert_eq!((value.status.code(), value.stdout.len()), (Some(3), 0));
    let export = ask(&["export"]);
    assert_fails(&export, 1, "the export is incomplete");
    assert!(stdout(&export).starts_with(&numbered(1, "v")));
    let a = ready("a", &[]);
    assert_fails(&import(&a, export.stdout), 2, "export again");
    assert_eq!(run(&a, "export"), "");
}

#[test]
fn an_export_escapes_the_characters_that_a_terminal_obeys() {
    let a = ready("a", &[]);
    let escaped = concat!(r#"{"key":"k\u202e","value":"é\u009b\u007f"}"#, "\n");
    succeeded(&import(&a, escaped));
    assert_eq!(run(&a, "export"), escaped);
}

#[test]
fn the_limit_of_a_line_does_not_count_its_line_break() {
    let a = ready("a", &[]);
    let comment = |bytes: usize, ending| "#".repeat(bytes) + ending;
    for ending in ["\n", "\r\n"] {
        let input = comment(8 << 20, ending) + r#"{"key":"k","value":"v"}"#;
        assert!(succeeded(&import(&a, input)).contains("imported"));
        let output = import(&a, comment((8 << 20) + 1, ending));
        assert_fails(&output, 2, "longer than 8 MiB");
    }
}
