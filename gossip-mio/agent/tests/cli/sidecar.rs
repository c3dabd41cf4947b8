//! What a service in another language relies on: streams, TTLs and bounded memory.

use std::io::{self, BufRead, BufReader, Write};
use std::net::UdpSocket;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use crate::agent::{Agent, LIMIT, output};
use crate::map::{assert_fails, post, ready, run, succeeded};
use crate::schema::check;

/// A response whose head has been read.
struct Response {
    head: String,
    body: BufReader<UnixStream>,
}

impl Response {
    fn to(agent: &Agent, line: &str, headers: &str, body: &str) -> Self {
        let mut stream = UnixStream::connect(&agent.socket).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        write!(
            stream,
            "{line} HTTP/1.1\r\nHost: gossip\r\n{headers}\r\n{body}"
        )
        .unwrap();
        let (mut head, mut body) = (String::new(), BufReader::new(stream));
        while body.read_line(&mut head).unwrap() > 2 {}
        Self { head, body }
    }

    fn get(agent: &Agent, target: &str) -> Self {
        Self::to(agent, &format!("GET {target}"), "", "")
    }

    fn line(&mut self) -> String {
        (&mut self.body).lines().next().unwrap().unwrap()
    }

    /// Reads a chunk, which must be exactly one line.
    fn chunk(&mut self) -> String {
        let (size, line) = (self.line(), self.line());
        assert_eq!(size, format!("{:x}", line.len() + 1));
        assert_eq!(self.line(), "");
        line
    }
}

#[test]
fn streams_have_one_chunk_per_line_except_for_the_cli() {
    let a = ready("a", &[]);
    run(&a, "state put k=v");
    for (line, body) in [
        ("GET /v1/watch_state", ""),
        ("GET /v1/events?after=0", ""),
        ("POST /v1/query", r#"{"topic":"t"}"#),
        ("POST /v1/import?progress", ""),
    ] {
        let send = |more| {
            Response::to(
                &a,
                line,
                &format!("Content-Length: {}\r\n{more}", body.len()),
                body,
            )
        };
        assert!(send("Connection: close\r\n").line().starts_with('{'));
        for headers in ["", "Connection: close\r\nUser-Agent: x\r\n"] {
            let mut response = send(headers);
            assert!(response.head.contains("chunked"), "{line}");
            assert!(response.chunk().starts_with('{'));
            if line.starts_with("POST") {
                assert_eq!(io::read_to_string(response.body).unwrap(), "0\r\n\r\n");
            }
        }
    }
}

#[test]
fn a_burst_of_short_and_long_events_reaches_every_stream_in_order() {
    let a = ready("a", &[]);
    let follow = || Response::get(&a, "/v1/events?kind=map_changed");
    let mut streams = [follow(), follow(), follow()];
    // Lines that streams share, that each serialises, and that wait in the backlog.
    let size = |n: usize| [1, 1, 1, 1, 5000, 1, 1, 20_000][n % 8];
    let puts = (0..41).map(|n| json!(["put", format!("k{n:02}"), "v".repeat(size(n))]));
    let batch = json!({ "operations": Vec::from_iter(puts) }).to_string();
    assert_eq!(post(&a, "/v1/batch", &batch).0, 200);
    for stream in &mut streams {
        for n in 0..41 {
            let event: Value = stream.chunk().parse().unwrap();
            assert_eq!(event["key"], format!("k{n:02}"));
            assert_eq!(event["new"].as_str().unwrap().len(), size(n));
        }
    }
}

#[test]
fn reads_say_whether_the_agent_is_synced_and_the_marker_waits_for_it() {
    let seed = UdpSocket::bind("127.0.0.1:0").unwrap();
    let a = Agent::start("a", &["--seed", &seed.local_addr().unwrap().to_string()]);
    let assert_header = |synced: bool| {
        for route in
            "map map/k raw/k state state/k watch_state members export?allow_unsynced".split(' ')
        {
            let head = Response::get(&a, &format!("/v1/{route}")).head;
            assert!(head.contains(&format!("Gossip-Synced: {synced}")), "{head}");
        }
    };
    let mut watch = Response::get(&a, "/v1/watch_state?marker");
    assert_header(false);
    run(&a, "state put k=v");
    run(&a, "state put k=w");
    run(&a, "mark-synced");
    // The watch has sent nothing before the sync.
    let first = watch.chunk();
    assert!(
        first.contains("snapshot") && first.contains(r#""w""#),
        "{first}"
    );
    let marker = std::iter::repeat_with(|| watch.chunk()).find(|line| !line.contains("owner"));
    check("state_marker", &marker.unwrap().parse().unwrap());
    assert_header(true);
    assert_eq!(run(&a, "state watch none/ --marker --count 1"), "synced\n");
    assert!(run(&a, "state watch --marker --count 2").ends_with("k = w\nsynced\n"));
}

#[test]
fn a_ttl_that_cannot_be_honoured_is_refused() {
    let a = ready("a", &[]);
    let assert_refused = |route: &str, body: &str| {
        let (status, answer) = post(&a, &format!("/v1/{route}"), body);
        assert_eq!(status, 400, "{route} {body}");
        assert!(answer.to_string().contains("ttl_s"), "{answer}");
    };
    for ttl in [
        r#""ttl_s":"30""#,
        r#""ttl_s":-1"#,
        r#""ttl_s":1e300"#,
        r#""ttl_s":1,"lifetime_s":2"#,
        r#""ttl_s":1,"ttl_s":null"#,
        r#""TTL":30"#,
        r#""expires_ms":30"#,
    ] {
        let put = format!(r#"{{"operation":"put","key":"k","value":"v",{ttl}}}"#);
        assert_refused("put", &put);
        for route in ["batch", "update_state"] {
            assert_refused(route, &format!(r#"{{"operations":[{put}]}}"#));
        }
    }
    for route in ["resolve", "set", "batch", "update_state"] {
        assert_refused(
            route,
            r#"{"key":"k","value":"v","by":1,"operations":[],"ttl_s":30}"#,
        );
    }
    for route in ["put?ttl=30s", "import?ttl=30s"] {
        assert_refused(route, r#"{"key":"k","value":"v"}"#);
    }
    assert_refused("put", r#"{"key":"k","value":{"hex":"00","ttl_s":5}}"#);
    assert_eq!(run(&a, "export"), "");
    assert_eq!(a.json(&["state", "ls"]), json!([]));
}

#[test]
fn redundant_fields_are_accepted() {
    let a = ready("a", &[]);
    for (route, body) in [
        ("/v1/delete_prefix", r#"{"prefix":"p","all":false}"#),
        (
            "/v1/put",
            r#"{"key":"k","value":"v","expires_ms":1,"ttl_s":30}"#,
        ),
        (
            "/v1/put",
            r#"{"key":"k","value":{"hex":"00","base64":null}}"#,
        ),
        (
            "/v1/batch",
            r#"{"operations":[{"operation":"delete","key":"k","policy":"merge","value":""}]}"#,
        ),
    ] {
        assert_eq!(post(&a, route, body).0, 200, "{body}");
    }
}

#[test]
fn a_repeated_field_is_refused() {
    let a = ready("a", &[]);
    let (status, answer) = post(&a, "/v1/put", r#"{"key":"k","value":"0","value":"1"}"#);
    assert_eq!(status, 400);
    assert!(answer.to_string().contains("`value`"), "{answer}");
    assert_eq!(run(&a, "export"), "");
}

#[test]
fn array_operations_are_applied_and_hex_overrides_base64() {
    let a = ready("a", &[]);
    for (route, body, value) in [
        ("/v1/batch", r#"{"operations":[["put","k","2"]]}"#, "2"),
        (
            "/v1/import",
            r#"{"key":"k","value":{"base64":"?","hex":"33"}}"#,
            "3",
        ),
    ] {
        assert_eq!(post(&a, route, body).0, 200, "{body}");
        assert_eq!(run(&a, "get k --raw"), value);
    }
}

#[test]
fn base64_values_keep_their_bytes() {
    let a = ready("a", &[]);
    succeeded(&a.piped(
        &["import", "-"],
        br#"{"key":"k","value":{"base64":"H4v/"}}"#,
    ));
    assert_eq!(a.cli(&["get", "k", "--raw"]).stdout, b"\x1f\x8b\xff");
    assert_eq!(
        post(&a, "/v1/put", r#"{"key":"k","value":{"base64":"?"}}"#).0,
        400
    );
    assert_fails(&a.piped(&["import", "-"], b"[\n"), 2, "{base64: (.value");
}

#[test]
fn mistakes_with_member_state_get_the_right_advice() {
    assert_fails(&output(&["state", "set", "k=v"]), 2, "gossip state put");
    assert_fails(
        &output(&["events", "--kind", "state_changed"]),
        2,
        "has no events",
    );
    assert_fails(
        &output(&["state", "put", &"k".repeat(513), "v"]),
        2,
        "at most 512",
    );
    let put = json!({ "operation": "put", "key": "k", "value": "v".repeat((1 << 20) + 1) });
    let body = json!({ "operations": [put] }).to_string();
    let (status, answer) = post(&ready("a", &[]), "/v1/update_state", &body);
    assert_eq!(status, 413);
    assert_eq!(answer["remedy"], "shorten it to at most 1048576");
}

#[test]
fn reading_the_state_of_a_down_owner_warns() {
    let a = ready("a", &[]);
    run(&a, "state put k=v");
    let b = ready("b", &["--seed", &a.address]);
    a.signal("-KILL");
    b.wait_for("member_down", |_| true);
    assert_fails(
        &b.cli(&["state", "get", "k", "--member", "a"]),
        0,
        "a is down",
    );
}

#[test]
fn large_bodies_share_a_limit_that_spares_small_ones() {
    let a = ready("a", &[]);
    let headers = format!("Content-Length: {}\r\nExpect: 100-continue\r\n", 32 << 20);
    let _open = ["100", "100", "503"].map(|status| {
        let response = Response::to(&a, "POST /v1/batch", &headers, "");
        assert_eq!(response.head.split(' ').nth(1), Some(status));
        response
    });
    run(&a, "put k=v");
}

#[cfg(target_os = "linux")]
fn peak_bytes(agent: &Agent) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", agent.child.id())).unwrap();
    let mut words = status.split_once("VmHWM:").unwrap().1.split_whitespace();
    words.next().unwrap().parse::<usize>().unwrap() * 1024
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "long"]
fn a_request_takes_at_most_three_times_its_size() {
    const SIZE: usize = 6 << 20;
    let put = r#"{"operation":"put","key":"k","value":""},"#;
    for (route, start, unit, end, status) in [
        ("batch", r#"{"operations":["#, put, "{}]}", 413),
        ("update_state", r#"{"operations":["#, "0,", "0]}", 400),
        ("put", r#"{"key":"k","value":["#, "0,", "0]}", 400),
        ("import", r#"{"key":"k","value":["#, "0,", "0]}", 400),
        ("batch", r#"{"operations":""#, "\x7f", "\"}", 413),
        ("batch", r#"{"operations":[],"x":["#, "0,", "0]}", 200),
        (
            "batch",
            r#"{"operations":[],"operations":["#,
            put,
            "{}]}",
            400,
        ),
    ] {
        let a = ready("a", &[]);
        let body = [start, &unit.repeat(SIZE / unit.len()), end].concat();
        let before = peak_bytes(&a);
        assert_eq!(post(&a, &format!("/v1/{route}"), &body).0, status);
        let growth = peak_bytes(&a) - before;
        assert!(growth < 3 * SIZE, "{route} {start}: {growth}");
        assert_eq!(run(&a, "export"), "");
    }
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "long"]
fn readers_of_member_state_take_at_most_three_times_their_responses() {
    let a = ready("a", &[]);
    for batch in 0..15 {
        let put =
            |n| json!({ "operation": "put", "key": format!("shard/{batch}/{n}"), "value": "1" });
        let body = json!({ "operations": Value::from_iter((0..2000).map(put)) });
        assert_eq!(post(&a, "/v1/update_state", &body.to_string()).0, 200);
    }
    let (before, mut sent) = (peak_bytes(&a), 0);
    let _open = [(); 4].map(|()| {
        let mut watch = Response::get(&a, "/v1/watch_state");
        let mut read = Response::get(&a, "/v1/state");
        sent += watch.chunk().len() + read.line().len();
        (watch, read)
    });
    let growth = peak_bytes(&a) - before;
    assert!(growth < 3 * sent, "{growth} for {sent}");
}

struct Example(Child);

impl Drop for Example {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "long"]
fn the_python_example_publishes_follows_and_reconnects() {
    let b = ready("b", &[]);
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("a.sock");
    let start = || {
        let a = ready("a", &["--seed", &b.address]);
        std::os::unix::fs::symlink(&a.socket, &socket).unwrap();
        a
    };
    let a = start();
    let (reader, writer) = UnixStream::pair().unwrap();
    reader.set_read_timeout(Some(LIMIT)).unwrap();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/sidecar.py");
    let child = Command::new("python3")
        .args([script, socket.to_str().unwrap(), "a:1"])
        .stdout(Stdio::from(std::os::fd::OwnedFd::from(writer)))
        .spawn();
    let _example = Example(child.unwrap());
    let mut lists = BufReader::new(reader)
        .lines()
        .map(|line| line.unwrap().parse::<Value>().unwrap());
    run(&b, "state put service/address=b:1");
    assert!(lists.any(|peers| peers == json!({ "a": "a:1", "b": "b:1" })));
    assert!(a.json(&["state", "get", "service/address"])[0]["entries"][0]["ttl_s"].is_number());

    drop(a);
    std::fs::remove_file(&socket).unwrap();
    run(&b, "state delete service/address");
    let _a = start();
    assert!(lists.any(|peers| peers == json!({ "a": "a:1" })));
}
