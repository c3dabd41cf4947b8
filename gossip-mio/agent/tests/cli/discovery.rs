//! Prometheus HTTP service discovery, also with a real Prometheus.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread;

use serde_json::{Value, json};

use crate::agent::{Agent, LIMIT};
use crate::harness::until;
use crate::http::{ask, readable};
use crate::schema::check;

/// Polls until `read` returns the expected value. A failed test shows what it returned instead.
#[track_caller]
fn wait_for(expected: &Value, read: impl Fn() -> Value) {
    until(&expected.to_string(), || {
        let found = read();
        println!("{found}");
        found == *expected
    });
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

#[test]
fn discovery_lists_the_live_members_that_match() {
    let (a, address) = readable("a", &["--set", "role=web"]);
    let start = |name, role| {
        let more = ["--seed", &a.address, "--set", role, "--set", "web.port=81"];
        Agent::start(name, &more)
    };
    let (b, _c) = (start("b", "role=web"), start("c", "role=db"));
    let get = |parameters: &str| {
        let (_, body) = ask(address, &format!("GET /v1/discovery?{parameters}"), "");
        serde_json::from_str::<Value>(&body).unwrap()
    };
    let targets = |parameters| -> Value {
        let summary = |one: &Value| json!([one["labels"]["__meta_gossip_name"], one["targets"]]);
        list(&get(parameters)).map(summary).collect()
    };
    let (fixed, own) = (["127.0.0.1:80"], ["127.0.0.1:81"]);
    let all = json!([["a", fixed], ["b", own], ["c", own]]);
    wait_for(&all, || targets("port_attribute=web.port&port=80"));

    let web = "where=role=w*&port_attribute=web.port";
    assert_eq!(targets(web), json!([["a", []], ["b", own]]));
    let groups = get(web);
    check("discovery", &groups);
    let error = &groups[0]["labels"]["__meta_gossip_error"];
    assert_eq!(error, "the member publishes no port");
    let labels = &groups[1]["labels"];
    assert_eq!(labels["__meta_gossip_attribute_web_port"], "81");
    assert_eq!(labels["__meta_gossip_address"], b.address);
    assert_eq!(get("where=role=none&port=80"), json!([]));

    drop(b);
    wait_for(&json!([["a", []]]), || targets(web));
}

#[test]
fn discovery_fails_until_the_agent_has_joined() {
    let (a, address) = readable("a", &["--expect", "2"]);
    let head = || ask(address, "GET /v1/discovery?port=80", "").0;
    assert!(head().starts_with("HTTP/1.1 503 "));
    let _b = Agent::start("b", &["--seed", &a.address]);
    wait_for(&json!(true), || head().starts_with("HTTP/1.1 200 ").into());
}

/// A Prometheus server on a loopback port that the system chooses.
struct Prometheus {
    process: Child,
    address: Option<SocketAddr>,
}

impl Prometheus {
    fn start(folder: &Path, config: &str) -> Self {
        fs::write(folder.join("prometheus.yml"), config).unwrap();
        let mut process = Command::new("prometheus")
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"])
            .args(["--web.listen-address=127.0.0.1:0", "--log.format=json"])
            // New targets otherwise wait up to five more seconds.
            .arg("--scrape.discovery-reload-interval=100ms")
            .current_dir(folder)
            .stderr(Stdio::piped())
            .spawn()
            .expect("prometheus is installed");
        let log = BufReader::new(process.stderr.take().unwrap());
        let mut server = Self {
            process,
            address: None,
        };
        let (sender, addresses) = mpsc::channel();
        thread::spawn(move || {
            for line in log.lines().map_while(Result::ok) {
                eprintln!("prometheus: {line}");
                let entry: Value = serde_json::from_str(&line).unwrap_or_default();
                if entry["msg"] == "Listening on" {
                    let _ = sender.send(entry["address"].as_str().unwrap().parse().unwrap());
                }
            }
        });
        server.address = Some(addresses.recv_timeout(LIMIT).unwrap());
        server
    }

    /// The data of an API response, or null while the server is starting.
    fn get(&self, path: &str) -> Value {
        let mut stream = TcpStream::connect(self.address.unwrap()).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        // HTTP/1.0 rules out a chunked response.
        write!(stream, "GET /api/v1/{path} HTTP/1.0\r\n\r\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        let (_, body) = response.split_once("\r\n\r\n").unwrap();
        serde_json::from_str::<Value>(body).unwrap_or_default()["data"].clone()
    }

    /// The health and the role of each active target, by instance.
    fn targets(&self) -> Value {
        let entry = |one: &Value| {
            let instance = one["labels"]["instance"].as_str().unwrap().to_owned();
            (instance, json!([one["health"], one["labels"]["role"]]))
        };
        list(&self.get("targets")["activeTargets"])
            .map(entry)
            .collect()
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The manual's configuration, with this test's agent and token, and shorter intervals.
fn documented_config(agent: SocketAddr, token: &str) -> String {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/operations/monitoring.md");
    let page = fs::read_to_string(page).unwrap();
    let (_, rest) = page.split_once("```yaml\n").unwrap();
    let (config, _) = rest.split_once("```").unwrap();
    let changes = [
        ("10.0.0.1:7980", &*agent.to_string()),
        ("/etc/prometheus/gossip-token", token),
        ("15s", "1s"),
    ];
    changes
        .iter()
        .fold(config.to_owned(), |config, (old, new)| {
            assert!(config.contains(old), "the manual no longer has {old}");
            config.replace(old, new)
        })
}

#[test]
#[ignore = "requires prometheus"]
fn prometheus_scrapes_three_agents_and_drops_a_killed_one() {
    let folder = tempfile::tempdir().unwrap();
    let token = folder.path().join("token");
    fs::write(&token, "secret\n").unwrap();
    let token = token.to_str().unwrap();
    let start = |name, more: &[&str]| {
        let common = ["--http-token-file", token, "--set", "role=web"];
        let (agent, address) = readable(name, &[&common, more].concat());
        let port = format!("metrics_port={}", address.port());
        assert!(agent.cli(&["set", &port]).status.success());
        (agent, address)
    };
    let (a, address) = start("a", &[]);
    let seed = ["--seed", a.address.as_str()];
    // Prometheus would reject the whole list if one of these became an invalid label.
    let odd = ["--set", "a.b=\"1\"\n", "--set", "a-b=2", "--set", "区=東"];
    let _b = start("b", &[&seed[..], &odd].concat());
    let (c, _) = start("c", &seed);
    let _portless = Agent::start("d", &[&seed[..], &["--set", "role=web"]].concat());
    let (head, _) = ask(address, "GET /v1/discovery?port=80", "");
    assert!(head.starts_with("HTTP/1.1 401 "), "{head}");

    let prometheus = Prometheus::start(folder.path(), &documented_config(address, token));
    let up = ["up", "web"];
    wait_for(&json!({ "a": up, "b": up, "c": up }), || {
        prometheus.targets()
    });
    wait_for(&json!("3"), || {
        prometheus.get("query?query=count(gossip_build_info)")["result"][0]["value"][1].clone()
    });
    c.signal("-KILL");
    wait_for(&json!({ "a": up, "b": up }), || prometheus.targets());
}
