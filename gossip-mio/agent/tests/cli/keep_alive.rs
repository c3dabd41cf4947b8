//! Persistent connections, and the HTTP that common clients rely on.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::thread;
use std::time::Instant;

use rustix::process::{Resource, getrlimit, setrlimit};
use serde_json::Value;

use crate::agent::{Agent, LIMIT};
use crate::http::{peek, readable};

const LOW_LIMITS: [&str; 2] = ["--http-max-streams=0", "--http-max-persistent=2"];

/// The connection limit of each listener under `LOW_LIMITS`.
const MAX_CONNECTIONS: usize = 34;

struct Client<S>(BufReader<S>);

#[derive(Debug)]
struct Response {
    status: u16,
    head: String,
    body: String,
}

impl Response {
    fn header(&self, name: &str) -> Option<&str> {
        let mut lines = self.head.lines();
        lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap()
    }
}

fn unix(agent: &Agent) -> Client<UnixStream> {
    let stream = UnixStream::connect(&agent.socket).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    Client(BufReader::new(stream))
}

fn tcp(address: SocketAddr) -> Client<TcpStream> {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    Client(BufReader::new(stream))
}

fn request(line: &str, body: &str) -> String {
    let length = body.len();
    format!("{line} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n{body}")
}

impl<S: Read + Write> Client<S> {
    fn send(&mut self, text: &str) -> &mut Self {
        self.0.get_mut().write_all(text.as_bytes()).unwrap();
        self
    }

    fn head(&mut self) -> Response {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert!(self.0.read_line(&mut head).unwrap() > 0, "closed: {head}");
        }
        let status = head.strip_prefix("HTTP/1.1 ").unwrap()[..3]
            .parse()
            .unwrap();
        let body = String::new();
        Response { status, head, body }
    }

    fn response(&mut self) -> Response {
        let mut response = self.head();
        let mut body = vec![0; response.header("Content-Length").unwrap().parse().unwrap()];
        self.0.read_exact(&mut body).unwrap();
        response.body = String::from_utf8(body).unwrap();
        response
    }

    fn ask(&mut self, line: &str, body: &str) -> Response {
        self.send(&request(line, body)).response()
    }

    /// Everything up to the end of the connection.
    fn rest(&mut self) -> String {
        std::io::read_to_string(&mut self.0).unwrap()
    }
}

#[test]
fn pipelined_requests_are_answered_in_order_on_both_listeners() {
    let (a, address) = readable("a", &["--dev"]);
    let mut client = unix(&a);
    // The body of a refused request must not be taken for the next request.
    let hidden = request("POST /v1/raw/k", "hidden");
    let requests = [
        ("POST /v1/raw/k", "first", 200),
        ("POST /v1/nothing", &hidden, 404),
        ("POST /v1/import", &hidden, 400),
        ("POST /v1/import", r#"{"key":"i","value":"v"}"#, 200),
        ("GET /livez", &hidden, 200),
    ];
    client.send(&requests.map(|(line, body, _)| request(line, body)).concat());
    for (line, _, status) in requests {
        assert_eq!(client.response().status, status, "{line}");
    }
    assert_eq!(client.send("\r\n").ask("GET /v1/raw/k", "").body, "first");

    let mut client = tcp(address);
    client.send(
        &["GET /v1/raw/k", "GET /v1/raw/i"]
            .map(|line| request(line, ""))
            .concat(),
    );
    assert_eq!(
        [client.response().body, client.response().body],
        ["first", "v"]
    );
    let refused = client.ask("POST /v1/raw/k", &request("GET /livez", ""));
    assert_eq!(
        (refused.status, refused.header("Allow")),
        (405, Some("GET, HEAD"))
    );
    assert_eq!(client.rest(), "");
}

#[test]
fn keys_and_parameters_follow_url_decoding_rules() {
    let a = Agent::start("a", &[]);
    let mut client = unix(&a);
    for (key, value) in [
        ("dir", "file"),
        ("dir/", "folder"),
        ("a%20b", "space"),
        ("a+b", "plus"),
    ] {
        assert_eq!(
            client.ask(&format!("POST /v1/raw/{key}"), value).status,
            200
        );
    }
    for (target, value) in [
        ("/v1/map/dir", "file"),
        ("/v1/map/dir/", "folder"),
        ("/v1/map?prefix=a+b", "space"),
        ("/v1/map/?prefix=a%2Bb", "plus"),
        ("http://localhost/v1/map/dir/", "folder"),
    ] {
        let found = client.ask(&format!("GET {target}"), "").json();
        assert_eq!(found[0]["value"], value, "{target}");
    }
    let error = client.ask("GET /v1/events?since=x", "").json();
    assert_eq!(error["error"], "the parameter since is invalid");
    assert!(
        error["remedy"].as_str().unwrap().contains("500ms"),
        "{error}"
    );
}

#[test]
fn head_returns_the_headers_of_get_without_a_body() {
    let (a, address) = readable("a", &["--dev"]);
    assert_eq!(unix(&a).ask("POST /v1/raw/k", "value").status, 200);
    let mut client = tcp(address);
    for target in [
        "/",
        "/livez",
        "/metrics",
        "/v1/status",
        "/v1/raw/k",
        "/v1/map/none",
    ] {
        let head = client.send(&request(&format!("HEAD {target}"), "")).head();
        let get = client.ask(&format!("GET {target}"), "");
        assert_eq!(head.status, get.status, "{target}");
        assert_eq!(head.header("Content-Type"), get.header("Content-Type"));
        assert_ne!(head.header("Content-Length").unwrap(), "0");
        assert!(head.header("Date").unwrap().ends_with(" GMT"));
    }
    for line in ["HEAD /v1/events?after=0", "HEAD /v1/export"] {
        let mut client = tcp(address);
        assert_eq!(client.send(&request(line, "")).head().status, 200);
        assert_eq!(client.rest(), "", "{line}");
    }
    let foreign = client.ask("GET http://other.example/v1/status", "");
    assert_eq!(foreign.status, 403);
}

#[test]
fn a_wrong_method_lists_the_allowed_ones() {
    let a = Agent::start("a", &[]);
    let mut client = unix(&a);
    for (line, expected) in [
        ("GET /v1/leave", (405, Some("POST"))),
        ("POST /v1/members/a", (405, Some("GET, HEAD"))),
        ("DELETE /v1/raw/a/b", (405, Some("GET, HEAD, POST"))),
        ("DELETE /v1/members/a/b", (404, None)),
        ("BREW /livez", (501, None)),
    ] {
        let response = client.ask(line, "");
        assert_eq!(
            (response.status, response.header("Allow")),
            expected,
            "{line}"
        );
    }
}

#[test]
fn chunked_bodies_are_invited_with_100_continue() {
    let a = Agent::start("a", &[]);
    let mut client = unix(&a);
    let head = "HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\nExpect: 100-continue\r\n\r\n";
    for (target, body) in [
        ("/v1/raw/k", "one two"),
        ("/v1/import", r#"{"key":"i","value":"v"}"#),
    ] {
        assert_eq!(
            client.send(&format!("POST {target} {head}")).head().status,
            100
        );
        for chunk in [&body[..3], &body[3..], ""] {
            client.send(&format!("{:x}\r\n{chunk}\r\n", chunk.len()));
        }
        assert_eq!(client.response().status, 200, "{target}");
    }
    assert_eq!(client.ask("GET /v1/raw/k", "").body, "one two");
    assert_eq!(client.ask("GET /v1/raw/i", "").body, "v");
}

#[test]
fn an_oversized_body_gets_413_and_ends_the_connection() {
    let a = Agent::start("a", &[]);
    let mut client = unix(&a);
    // Like Python, this client sends everything before it reads.
    assert_eq!(
        client.ask("POST /v1/put", &"x".repeat(20_000_000)).status,
        413
    );
    assert_eq!(client.rest(), "");
    for (target, rest) in [
        (
            "/v1/put",
            "Content-Length: 20000000\r\nExpect: 100-continue\r\n\r\n",
        ),
        (
            "/v1/import",
            "Transfer-Encoding: chunked\r\n\r\nffffffff\r\n",
        ),
    ] {
        let text = format!("POST {target} HTTP/1.1\r\nHost: a\r\n{rest}");
        let response = unix(&a).send(&text).response();
        assert_eq!(
            (response.status, response.header("Connection")),
            (413, Some("close"))
        );
    }
}

#[test]
fn http_10_gets_no_chunks_and_keep_alive_only_on_request() {
    let a = Agent::start("a", &[]);
    let mut client = unix(&a);
    client.send("POST /v1/raw/k HTTP/1.0\r\nConnection: keep-alive\r\nContent-Length: 1\r\n\r\nv");
    assert_eq!(client.response().header("Connection"), Some("keep-alive"));
    assert_eq!(
        client
            .send("GET /v1/raw/k HTTP/1.0\r\n\r\n")
            .response()
            .body,
        "v"
    );
    assert_eq!(client.rest(), "");
    let mut client = unix(&a);
    let head = client.send("GET /v1/export HTTP/1.0\r\n\r\n").head();
    assert_eq!(head.header("Transfer-Encoding"), None);
    assert_eq!(
        serde_json::from_str::<Value>(&client.rest()).unwrap()["key"],
        "k"
    );
}

#[test]
fn keep_alive_is_promised_up_to_the_limit_and_the_promise_is_kept() {
    let (_a, address) = readable("a", &[&LOW_LIMITS[..], &["--dev"]].concat());
    let [mut first, mut second, _] = ["keep-alive", "keep-alive", "close"].map(|expected| {
        let mut client = tcp(address);
        assert_eq!(
            client.ask("GET /livez", "").header("Connection"),
            Some(expected)
        );
        client
    });
    let _silent: Vec<_> = (0..MAX_CONNECTIONS).map(|_| tcp(address)).collect();
    for client in [&mut tcp(address), &mut first, &mut second] {
        assert_eq!(client.ask("GET /livez", "").status, 200);
    }
}

/// Opens streams until one is refused, and checks that the agent still serves other requests.
fn count_streams(agent: &Agent) -> usize {
    let follow = || {
        let mut client = unix(agent);
        let head = client.send(&request("GET /v1/events", "")).head();
        (head.status == 200).then_some(client)
    };
    let streams: Vec<_> = std::iter::from_fn(follow).collect();
    let refusal = unix(agent).ask("GET /v1/watch_state", "");
    assert!(
        refusal.status == 503 && refusal.body.contains("--http-max-streams"),
        "{refusal:?}"
    );
    assert_eq!(unix(agent).ask("GET /livez", "").status, 200);
    assert!(
        agent
            .cli(&["wait", "--synced", "--timeout=40s"])
            .status
            .success()
    );
    assert!(agent.cli(&["export", "--timeout=40s"]).status.success());
    streams.len()
}

#[test]
fn watchers_get_what_the_hard_descriptor_limit_allows_and_block_no_export() {
    // This process holds the other end of each stream, and macOS allows 256 descriptors by default.
    const MIN_DESCRIPTORS: u64 = 1024;
    let mut own = getrlimit(Resource::Nofile);
    own.current = own.current.map(|current| current.max(MIN_DESCRIPTORS));
    setrlimit(Resource::Nofile, own).expect("this test needs a higher ulimit -Hn");

    for (limit, expected) in [("-Sn 128", 256), ("-n 128", 21)] {
        let mut shell = std::process::Command::new("sh");
        let script = format!(r#"ulimit {limit} && exec "$0" "$@""#);
        shell.args(["-c", &script, env!("CARGO_BIN_EXE_gossip")]);
        shell.env("GOSSIP_CLUSTER", crate::agent::cluster());
        assert_eq!(
            count_streams(&Agent::spawn(shell, "100ms", "a", &[])),
            expected
        );
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_client_is_told_when_the_agent_runs_out_of_descriptors() {
    use rustix::process::{Pid, Rlimit, prlimit};

    let a = Agent::start("a", &[]);
    let limit = Rlimit {
        current: Some(64),
        maximum: Some(64),
    };
    prlimit(Some(Pid::from_child(&a.child)), Resource::Nofile, limit).unwrap();
    let mut clients = Vec::new();
    let refusal = loop {
        let mut client = unix(&a);
        match client.ask("GET /v1/members", "") {
            Response { status: 200, .. } => clients.push(client),
            refusal => break refusal,
        }
    };
    assert!(
        refusal.status == 503 && refusal.body.contains("ulimit -n"),
        "{refusal:?}"
    );
    drop(clients);
    let deadline = Instant::now() + LIMIT;
    while unix(&a).ask("GET /v1/members", "").status != 200 {
        assert!(Instant::now() < deadline, "the agent does not recover");
    }
}

#[test]
fn idle_streams_send_spaces_and_long_lines_stay_json() {
    let (a, address) = readable("a", &["--dev"]);
    let streams = ["events?kind=map_changed", "watch_state?prefix=k"].map(|target| {
        let mut client = tcp(address);
        client
            .send(&format!("GET /v1/{target}&keep_alive=1s HTTP/1.0\r\n\r\n"))
            .head();
        assert_eq!(peek(&mut client.0), Some(b' '));
        client
    });
    let value = "v".repeat(50_000);
    a.json(&["put", &format!("k={value}")]);
    a.json(&["state", "put", &format!("k={value}")]);
    let [event, update] = streams.map(|client| {
        serde_json::from_str::<Value>(&client.0.lines().next().unwrap().unwrap()).unwrap()
    });
    assert_eq!(event["key"], "k");
    assert_eq!(update["entries"][0]["value"], value);
    assert_eq!(
        tcp(address).ask("GET /v1/events?keep_alive=x", "").status,
        400
    );
}

#[test]
#[ignore = "long"]
fn keep_alives_are_the_default_and_do_not_extend_the_timeout_of_a_command() {
    let a = Agent::start("a", &[]);
    let mut proxy = unix(&a);
    proxy
        .send("GET /v1/events?kind=isolated HTTP/1.0\r\n\r\n")
        .head();
    let mut command =
        crate::agent::gossip(&["events", "--kind=isolated", "--count=1", "--timeout=18s"]);
    command.env("GOSSIP_SOCKET", &a.socket);
    let (sender, exited) = std::sync::mpsc::channel();
    thread::spawn(move || sender.send(command.output().unwrap().status.code()));
    assert_eq!(peek(&mut proxy.0), Some(b' '));
    assert_eq!(exited.recv_timeout(LIMIT), Ok(Some(4)));
}

#[test]
fn slow_senders_and_readers_do_not_lock_out_a_command() {
    let a = Agent::start("a", &LOW_LIMITS);
    assert_eq!(
        unix(&a).ask("POST /v1/raw/k", &"v".repeat(1 << 20)).status,
        200
    );
    for text in [
        "GET /v1/sta",
        "POST /v1/put HTTP/1.1\r\nContent-Length: 9\r\n\r\n{",
        &request("GET /v1/raw/k", "").repeat(4),
    ] {
        let mut slow: Vec<_> = (0..MAX_CONNECTIONS).map(|_| unix(&a)).collect();
        for client in &mut slow {
            client.send(text);
        }
        assert_eq!(a.json(&["status"])["name"], "a", "{text}");
    }
}

#[test]
fn a_closed_stream_frees_its_slot_while_its_filter_drops_every_event() {
    let a = Agent::start("a", &["--http-max-streams=24"]);
    let follow = || {
        let mut client = unix(&a);
        let status = client
            .send(&request("GET /v1/events?kind=isolated", ""))
            .head()
            .status;
        (status == 200).then_some(client)
    };
    let streams: Vec<_> = std::iter::from_fn(follow).collect();
    assert_eq!(streams.len(), 24);
    drop(streams);
    let deadline = Instant::now() + LIMIT;
    while follow().is_none() {
        assert!(Instant::now() < deadline);
        assert_eq!(
            unix(&a).ask("POST /v1/add", r#"{"key":"n","by":1}"#).status,
            200
        );
    }
}

#[test]
fn a_reload_that_waits_for_its_file_delays_no_read() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.toml");
    std::fs::write(&path, "").unwrap();
    let a = Agent::start("a", &["--config", path.to_str().unwrap()]);
    std::fs::remove_file(&path).unwrap();
    assert!(
        std::process::Command::new("mkfifo")
            .arg(&path)
            .status()
            .unwrap()
            .success()
    );
    let mut reload = unix(&a);
    reload.send(&request("POST /v1/reload", ""));
    // This returns once the agent has opened the pipe for reading.
    let pipe = std::fs::File::create(&path).unwrap();
    for line in ["GET /v1/status", "GET /v1/config", "GET /metrics"] {
        assert_eq!(unix(&a).ask(line, "").status, 200, "{line}");
    }
    drop(pipe);
    assert_eq!(reload.response().status, 200);
}

#[test]
fn more_active_clients_than_slots_lose_no_write() {
    let a = Agent::start("a", &LOW_LIMITS);
    let socket = &a.socket;
    let add = request("POST /v1/add", r#"{"key":"n","by":1}"#);
    let connect = || Client(BufReader::new(UnixStream::connect(socket).unwrap()));
    thread::scope(|scope| {
        for _ in 0..2 * MAX_CONNECTIONS {
            scope.spawn(|| {
                let (mut client, mut done) = (connect(), 0);
                while done < 4 {
                    // An evicted connection has not processed its request, so it can be repeated.
                    let is_open = client.0.get_mut().write_all(add.as_bytes()).is_ok()
                        && peek(&mut client.0).is_some();
                    let response = is_open.then(|| client.response());
                    done += usize::from(response.as_ref().is_some_and(|one| one.status == 200));
                    if response.is_none_or(|one| one.header("Connection") == Some("close")) {
                        client = connect();
                    }
                }
            });
        }
    });
    assert_eq!(
        unix(&a).ask("GET /v1/raw/n", "").body,
        (8 * MAX_CONNECTIONS).to_string()
    );
}

#[test]
fn a_command_reuses_its_connection_and_reconnects_after_an_eviction() {
    const OWNER: &str = r#"{"id":"96c20860cd93a249","name":"a","address":"127.0.0.1:1","generation":"1.0","status":"up"}"#;
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("a.sock");
    let listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    let (sender, connections) = std::sync::mpsc::channel();
    // An agent with three pages of member state, which closes each connection after two requests.
    thread::spawn(move || {
        let mut pages = 0;
        for (number, stream) in listener.incoming().map(Result::unwrap).enumerate() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            for line in lines.filter(|line| line.starts_with("GET ")).take(2) {
                let is_page = line.starts_with("GET /v1/state");
                pages += usize::from(is_page);
                let body = match (is_page, pages) {
                    (false, _) => "{}".to_owned(),
                    (true, ..=3) => format!(
                        r#"[{{"owner":{OWNER},"entries":[{{"key":"k{pages}","value":"v"}}]}}]"#
                    ),
                    (true, _) => "[]".to_owned(),
                };
                sender.send(number).unwrap();
                let length = body.len();
                write!(
                    &stream,
                    "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n{body}"
                )
                .unwrap();
            }
        }
    });
    let mut command = crate::agent::gossip(&["state", "ls", "--json"]);
    let output = command.env("GOSSIP_SOCKET", &socket).output().unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("k3"),
        "{output:?}"
    );
    let connections: Vec<_> = connections.try_iter().collect();
    assert!(
        connections.windows(2).any(|pair| pair[0] == pair[1]),
        "{connections:?}"
    );
    assert_ne!(connections.first(), connections.last());
}

#[test]
fn a_stream_that_ends_after_a_space_ends_with_json() {
    let a = Agent::start("a", &[]);
    let streams = [
        "events?kind=isolated",
        "watch_state?prefix=k",
        "watch_map?prefix=k",
    ]
    .map(|target| {
        let mut client = unix(&a);
        client
            .send(&format!("GET /v1/{target}&keep_alive=1s HTTP/1.0\r\n\r\n"))
            .head();
        while peek(&mut client.0).unwrap() != b' ' {
            client.0.skip_until(b'\n').unwrap();
        }
        client
    });
    a.signal("-TERM");
    for line in streams.into_iter().flat_map(|client| client.0.lines()) {
        assert!(line.unwrap().parse::<Value>().unwrap()["time"].is_string());
    }
}

#[test]
#[ignore = "long"]
fn the_marker_of_since_is_not_counted() {
    let a = Agent::start("a", &[]);
    let mut client = unix(&a);
    for n in 0..1100 {
        assert_eq!(
            client
                .ask("POST /v1/put", &format!(r#"{{"key":"k","value":"{n}"}}"#))
                .status,
            200
        );
        a.wait_for("map_changed", |_| true);
    }
    let printed = crate::map::run(&a, "events --since 1h --count 1");
    assert!(
        printed.contains("lagged") && printed.lines().count() == 2,
        "{printed}"
    );
}
