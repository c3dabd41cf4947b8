//! State directories written by a release open with all their contents.
//!
//! Each archive holds `state/`, the directory of agent `a`, and `manifest.json`, which is what
//! that agent reported just before it ended. Checks that depend on the time restore a sans-IO node
//! with an explicit clock, so the result is the same on any date.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gossip_mio::Store;
use gossip_mio::gossip_core::{
    Config, Identity, Instant, Key, MAX_MAP_KEY, MAX_MAP_VALUE, Node, UnixTime,
};
use serde_json::{Value, json};

use crate::agent::{Agent, command, eventually};
use crate::release::{
    Release, current_agent, last_release, record_into, released_agent, releases, tar,
};

const CLUSTER: &str = "fixture";

/// The store format that the last release writes.
const FORMAT: u8 = 3;

/// Enough keys for a tree of several pages.
const BULK_KEYS: usize = 200;

/// The size of the member state of `b` in a store of format 3. It far exceeds that of `a`.
const PEER_STATE_BYTES: usize = 5000;

const TTL: Duration = Duration::from_hours(1);

/// Well above the default `max_clock_skew`.
const MARGIN: Duration = Duration::from_mins(10);

/// How the agent that wrote a directory ended.
#[derive(Clone, Copy)]
enum Shutdown {
    Closed,
    Killed,
}

impl Shutdown {
    /// The name has no suffix for the oldest format that the release writes.
    fn archive(self, release: &Release, format: u8) -> String {
        let name = match self {
            Self::Closed => "closed",
            Self::Killed => "killed",
        };
        if format == *formats(release).start() {
            format!("{name}.tar.gz")
        } else {
            format!("{name}-format-{format}.tar.gz")
        }
    }
}

/// The store formats that a release writes.
fn formats(release: &Release) -> RangeInclusive<u8> {
    match release.version.as_str() {
        "0.2.0" => 1..=1,
        "0.3.0" => 1..=2,
        _ if release.is_at_least(0, 12) => 3..=3,
        _ => 1..=3,
    }
}

fn check_recordings(shutdown: Shutdown) {
    for release in releases() {
        for format in formats(&release) {
            check(&release.file(&shutdown.archive(&release, format)), format);
        }
    }
}

#[test]
fn a_cleanly_closed_state_directory_opens_with_all_its_contents() {
    check_recordings(Shutdown::Closed);
}

#[test]
fn the_state_directory_of_a_killed_agent_opens_with_all_its_contents() {
    check_recordings(Shutdown::Killed);
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn state_directories_that_the_release_writes_now_open() {
    let scratch = tempfile::tempdir().unwrap();
    let into = record_into().unwrap_or_else(|| scratch.path().to_owned());
    let release = last_release();
    for shutdown in [Shutdown::Closed, Shutdown::Killed] {
        let archive = into.join(shutdown.archive(&release, FORMAT));
        write(&released_agent(), shutdown, &archive);
        check(&archive, FORMAT);
    }
}

/// The directory of a killed agent, whose latest writes are only in the journal of its store.
fn journal_fixture() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compat/killed-format-4.tar.gz")
}

/// Format 4 is only a marker, so the records have format 3.
#[test]
fn a_store_whose_journal_is_in_use_opens_with_all_its_contents() {
    check(&journal_fixture(), 3);
}

/// The keys with a single value and no TTL.
fn plain_values(format: u8) -> BTreeMap<String, Value> {
    let bulk = (0..BULK_KEYS).map(|n| (format!("bulk/{n:03}"), json!(format!("{n:0100}"))));
    let special = [
        ("text", json!("blue")),
        ("unicode/größe", json!("日本語")),
        ("empty", json!("")),
        ("binary", json!({ "hex": "00ff80fe0a" })),
        ("largest", json!("x".repeat(1024))),
        ("overwritten", json!("second")),
    ];
    let special = special.map(|(key, value)| (key.to_owned(), value));
    let mut values: BTreeMap<_, _> = bulk.chain(special).collect();
    if format >= 2 {
        // The blocks differ, so that a misplaced one is noticed, but they compress well.
        let blocks = (0..MAX_MAP_VALUE / 1024).map(|n| format!("{n:01024}"));
        values.extend([
            (
                "large".to_owned(),
                json!(blocks.collect::<Vec<_>>().concat()),
            ),
            ("bulk/large".to_owned(), json!("y".repeat(5000))),
            ("k".repeat(MAX_MAP_KEY), json!("long key")),
        ]);
    }
    values
}

fn attributes() -> Value {
    json!({ "role": "db", "blob": { "hex": "c328" } })
}

fn key(text: &str) -> Key {
    Key::new(text).unwrap()
}

/// Has `program` write a state directory with every kind of record, and packs it.
fn write(program: &Path, shutdown: Shutdown, archive: &Path) {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let mut a = Agent::start(
        program,
        dir,
        "a",
        &["--cluster", CLUSTER, "--state", "state"],
    );
    let b = Agent::start(program, dir, "b", &["--cluster", CLUSTER]);

    // Two writes are concurrent only while the agents have not met.
    for agent in [&a, &b] {
        let put = json!({ "key": "siblings", "value": agent.name, "policy": "keep_siblings" });
        agent.control.post("/v1/put", &put);
    }
    b.control
        .post("/v1/seeds", &json!({ "seeds": [a.address] }));
    a.wait_for_member("b", "up");

    let mut config = gossip_mio::Config::new("c", "127.0.0.1:0".parse().unwrap());
    config.node.cluster = CLUSTER.to_owned();
    config.node.interval = Duration::from_millis(200);
    config.seeds = vec![a.address.clone()];
    let (c, _events) = gossip_mio::spawn(config).unwrap();
    a.wait_for_member("c", "up");
    for (agent, by) in [(&b, 50), (&a, -8)] {
        let add = json!({ "key": "counter", "by": by });
        agent.control.post("/v1/add", &add);
    }
    for agent in [&a, &b] {
        eventually("the agent to know its cluster", || {
            (agent.control.get("/v1/status")["ready"] == true).then_some(())
        });
    }
    let put = |key| json!({ "operation": "put", "key": key, "value": "atomic" });
    let batch = json!({ "operations": [put("batch/1"), put("batch/2")] });
    b.control.post("/v1/batch", &batch);

    a.control.put_member_state("shard", "own");
    b.control
        .put_member_state("shard", &"s".repeat(PEER_STATE_BYTES));
    eventually("the member state of both agents", || {
        (a.control.get("/v1/state/shard").as_array()?.len() == 2).then_some(())
    });

    for key in ["overwritten", "deleted"] {
        let put = json!({ "key": key, "value": "first" });
        a.control.post("/v1/put", &put);
    }
    a.control.post("/v1/delete", &json!({ "key": "deleted" }));
    for (key, value) in plain_values(FORMAT) {
        let writer = if key.starts_with("bulk/") { &b } else { &a };
        let put = json!({ "key": key, "value": value });
        writer.control.post("/v1/put", &put);
    }
    let put = json!({ "key": "ttl", "value": "lease", "lifetime_s": TTL.as_secs() });
    a.control.post("/v1/put", &put);
    for (key, value) in attributes().as_object().unwrap() {
        let set = json!({ "key": key, "value": value });
        a.control.post("/v1/set", &set);
    }
    a.control
        .post("/v1/set", &json!({ "key": "unset", "value": "x" }));

    eventually("the replicas to converge", || {
        let hash = |agent: &Agent| agent.control.metric("gossip_map_hash");
        let counter = a.control.entries("counter");
        let has_counter = counter.first().is_some_and(|it| it["value"] == "42");
        (has_counter && hash(&a) == hash(&b)).then_some(())
    });
    eventually("the roster to list both peers", || {
        let roster: Value =
            serde_json::from_slice(&fs::read(dir.join("state/a.members")).ok()?).ok()?;
        (roster.as_array()?.len() == 2).then_some(())
    });
    // The response to a command means that everything before it is on disk.
    a.control.post("/v1/unset", &json!({ "key": "unset" }));

    let manifest = json!({
        "members": { "b": b.address, "c": c.local_addr() },
        "ttl_written_ms": a.control.get("/v1/map/ttl")[0]["written_ms"],
        "entries": provenance(&a),
    });
    fs::write(dir.join("manifest.json"), manifest.to_string()).unwrap();
    match shutdown {
        Shutdown::Closed => a.stop(),
        Shutdown::Killed => a.kill(),
    }
    c.shutdown();
    tar("-czf", archive, dir, &["manifest.json", "state"]);
}

/// The value, stamp and writer of every entry that has no TTL.
fn provenance(agent: &Agent) -> Value {
    let entries = agent.control.entries("").into_iter();
    let entries = entries.filter(|entry| entry["key"] != "ttl");
    entries
        .map(|entry| {
            json!([
                entry["key"],
                entry["value"],
                entry["stamp"],
                entry["writer"]
            ])
        })
        .collect()
}

/// Opens a fresh copy in each of the three ways, because opening may repair or migrate the store.
fn check(archive: &Path, format: u8) {
    eprintln!("checking {}", archive.display());
    for check in [check_library, check_agent, check_store_dump] {
        let dir = tempfile::tempdir().unwrap();
        tar("-xzf", archive, dir.path(), &[]);
        let manifest = fs::read(dir.path().join("manifest.json")).unwrap();
        let manifest = serde_json::from_slice(&manifest).unwrap();
        // The second pass reads what the first one left behind.
        check(dir.path(), format, &manifest);
        check(dir.path(), format, &manifest);
    }
}

fn check_library(dir: &Path, format: u8, manifest: &Value) {
    let mut store = Store::open(dir.join("state/a.redb"), Duration::ZERO).unwrap();
    let records = store.take_records();
    let (_, header) = records.iter().find(|(key, _)| key[..] == [0]).unwrap();
    assert_eq!(header[0], format, "the format of the store");
    let written = UnixTime::from_millis(manifest["ttl_written_ms"].as_u64().unwrap());
    let restore_after = |elapsed: Duration| {
        let mut config = Config::lan();
        config.cluster = CLUSTER.to_owned();
        let identity = Identity::new("a", "127.0.0.1:7946".parse().unwrap()).unwrap();
        let (now, wall) = (Instant::ORIGIN, written.saturating_add(elapsed));
        Node::restore(config, identity, [1; 32], now, wall, records.clone()).unwrap()
    };
    let read = |node: &Node, name: &str| {
        let reading = node.get(&key(name));
        json!(reading.map(|reading| gossip_core::Value::new(reading.value).unwrap()))
    };

    let mut node = restore_after(TTL - MARGIN);
    for (key, value) in plain_values(format) {
        assert_eq!(read(&node, &key), value, "{key}");
    }
    assert_eq!(node.count(&key("counter")), 42);
    assert!(node.is_deleted(&key("deleted")), "the tombstone is lost");
    let siblings = node.siblings(&key("siblings"));
    let siblings: BTreeSet<_> = siblings.iter().map(|sibling| sibling.value).collect();
    assert_eq!(siblings, BTreeSet::from([&b"a"[..], &b"b"[..]]));
    assert_eq!(read(&node, "ttl"), "lease");
    assert_eq!(read(&restore_after(TTL + MARGIN), "ttl"), Value::Null);

    // The node has no seeds, so it can only have these addresses from the store.
    let members = manifest["members"].as_object().unwrap().values();
    let members: BTreeSet<_> = members.map(|at| at.as_str().unwrap().to_owned()).collect();
    assert_eq!(destinations(&mut node), members);
}

/// The addresses that a node sends to in its first minute of virtual time.
fn destinations(node: &mut Node) -> BTreeSet<String> {
    let mut destinations = BTreeSet::new();
    let mut buffer = vec![0; node.max_datagram()];
    for tick in 0..600 {
        let now = Instant::from_origin(Duration::from_millis(100) * tick);
        node.handle_timeout(now);
        while let Some(transmit) = node.poll_transmit(now, &mut buffer) {
            destinations.insert(transmit.to.to_string());
        }
    }
    destinations
}

fn check_agent(dir: &Path, format: u8, manifest: &Value) {
    // Admitting only itself keeps the agent from sending to the recorded ports, which may belong
    // to another process by now.
    let args = [
        "--cluster",
        CLUSTER,
        "--state",
        "state",
        "--admit-name",
        "a",
    ];
    let mut a = Agent::start(&current_agent(), dir, "a", &args);
    assert_eq!(provenance(&a), manifest["entries"]);
    assert_eq!(a.control.member("a")["attributes"], attributes());
    let status = a.control.get("/v1/status");
    let missing = status["missing"].as_array().unwrap().iter();
    let missing: Value = missing
        .map(|member| (member["name"].as_str().unwrap(), member["address"].clone()))
        .collect();
    assert_eq!(missing, manifest["members"], "the roster");
    if format >= 3 {
        // The state of `b` is kept, but only its size is visible while `b` is not a member.
        let bytes = a.control.metric("gossip_map_member_state_bytes");
        assert!(
            bytes.as_f64().unwrap() >= f64::from(u32::try_from(PEER_STATE_BYTES).unwrap()),
            "only {bytes} bytes of member state"
        );
        let own = a.control.get("/v1/state/shard?member=a");
        assert_eq!(own, json!([]), "member state ends with its process");
    }
    // A write proves that the store is not only readable. It leaves the checked contents alone.
    a.control
        .post("/v1/set", &json!({ "key": "role", "value": "web" }));
    a.control
        .post("/v1/set", &json!({ "key": "role", "value": "db" }));
    a.stop();
}

fn check_store_dump(dir: &Path, format: u8, _manifest: &Value) {
    let mut dump = command(&current_agent(), dir);
    let output = dump
        .args(["store", "dump", "state/a.redb"])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let dump: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(dump["name"], "a");
    assert_eq!(dump["cluster"], CLUSTER);
    assert_eq!(dump["attributes"], attributes());
    for (key, value) in plain_values(format) {
        assert_eq!(dump["map"][&key], value, "{key}");
    }
    assert_eq!(dump["map"].get("deleted"), None);
}
