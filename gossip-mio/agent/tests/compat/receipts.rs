//! Expiring counters and the receipts of deletes, in the stores and exports of a release.
//!
//! The archive holds the state directories `a` and `b`, the directory `exports` and
//! `manifest.json`. The two stores have diverged, so a lost receipt shows as a wrong total:
//!
//! 1. `a` adds 10 to each counter, and `b` adds 30.
//! 2. `a` deletes `reused`. After that has arrived, `b` adds 5 to it.
//! 3. `a` is exported, and stops. `b` adds 2 to `deleted` and `kept`, and is killed.
//! 4. `a` starts alone, deletes `deleted`, and is killed.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use gossip_mio::Store;
use gossip_mio::gossip_core::{Config, Identity, Instant, Key, Node, UnixTime};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::agent::{Agent, eventually};
use crate::cluster::wait_until_ready;
use crate::exports::{CENTURY_S, HOUR_S, stdout};
use crate::release::{current_agent, record_into, released_agent, releases, tar};

const ARCHIVE: &str = "killed-receipts.tar.gz";

const CLUSTER: &str = "receipts";

/// Only this file uses the address, so no other test takes over the port of a stopped agent.
const BIND: &str = "127.11.0.1:0";

/// Each counter, and its TTL.
const COUNTERS: [(&str, Option<u64>); 5] = [
    ("deleted", None),
    ("kept", None),
    ("reused", None),
    ("ttl/long", Some(CENTURY_S)),
    ("ttl/short", Some(HOUR_S)),
];

#[test]
fn recorded_counters_keep_their_expiry_and_their_receipts() {
    for release in releases().iter().filter(|it| it.is_at_least(0, 12)) {
        check(&release.file(ARCHIVE));
    }
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn counters_that_the_release_writes_now_keep_their_expiry_and_their_receipts() {
    let scratch = tempfile::tempdir().unwrap();
    let into = record_into().unwrap_or_else(|| scratch.path().to_owned());
    let archive = into.join(ARCHIVE);
    write(&released_agent(), &archive);
    check(&archive);
}

fn start(program: &Path, dir: &Path, name: &str, args: &[&str]) -> Agent {
    let args = [&["--cluster", CLUSTER, "--state", name], args].concat();
    Agent::start_on(BIND, program, dir, name, &args)
}

fn add(agent: &Agent, key: &str, by: i64, ttl: Option<u64>) {
    let add = json!({ "key": key, "by": by, "lifetime_s": ttl });
    agent.control.post("/v1/add", &add);
}

fn entry(agent: &Agent, key: &str) -> Value {
    agent.control.entries(key).pop().unwrap_or_default()
}

fn wait_for_equal_maps(agents: &[Agent; 2]) {
    eventually("the replicas to converge", || {
        let [a, b] = agents
            .each_ref()
            .map(|it| it.control.metric("gossip_map_hash"));
        (a == b).then_some(())
    });
}

fn write(program: &Path, archive: &Path) {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let a = start(program, dir, "a", &["--bootstrap"]);
    let b = start(program, dir, "b", &["--seed", &a.address]);
    let agents = [a, b];
    wait_until_ready(&agents);
    for (agent, by) in agents.iter().zip([10, 30]) {
        for (key, ttl) in COUNTERS {
            add(agent, key, by, ttl);
        }
        wait_for_equal_maps(&agents);
    }

    let delete = json!({ "key": "reused" });
    agents[0].control.post("/v1/delete", &delete);
    wait_for_equal_maps(&agents);
    add(&agents[1], "reused", 5, None);
    wait_for_equal_maps(&agents);

    let [mut a, mut b] = agents;
    let manifest = json!({
        "addresses": { "a": a.address, "b": b.address },
        "written_ms": entry(&a, "reused")["written_ms"],
        "long_expires_ms": entry(&a, "ttl/long")["expires_ms"],
    });
    fs::write(dir.join("manifest.json"), manifest.to_string()).unwrap();
    fs::create_dir(dir.join("exports")).unwrap();
    let export = stdout(program, dir, &["export", "--socket=a.sock"]);
    fs::write(dir.join("exports/agent.jsonl"), export).unwrap();
    a.stop();
    let export = stdout(program, dir, &["store", "export", "a/a.redb"]);
    fs::write(dir.join("exports/store.jsonl"), export).unwrap();
    add(&b, "deleted", 2, None);
    add(&b, "kept", 2, None);
    b.kill();

    let mut a = start(program, dir, "a", &["--seed", &b.address]);
    a.control.post("/v1/delete", &json!({ "key": "deleted" }));
    a.kill();
    tar(
        "-czf",
        archive,
        dir,
        &["manifest.json", "a", "b", "exports"],
    );
}

fn unpack(archive: &Path) -> (TempDir, Value) {
    let dir = tempfile::tempdir().unwrap();
    tar("-xzf", archive, dir.path(), &[]);
    let manifest = fs::read(dir.path().join("manifest.json")).unwrap();
    (dir, serde_json::from_slice(&manifest).unwrap())
}

fn check(archive: &Path) {
    eprintln!("checking {}", archive.display());
    check_stores(archive);
    check_export(archive, "exports/agent.jsonl");
    check_export(archive, "exports/store.jsonl");
}

/// Receipts are collected after `gc_grace`, so this uses sans-IO nodes with an explicit clock.
fn check_stores(archive: &Path) {
    let (dir, manifest) = unpack(archive);
    let written = UnixTime::from_millis(manifest["written_ms"].as_u64().unwrap());
    let address = |name: &str| -> SocketAddr {
        let text = manifest["addresses"][name].as_str().unwrap();
        text.parse().unwrap()
    };
    let restore = |name: &str, elapsed_s: u64| {
        let file = dir.path().join(format!("{name}/{name}.redb"));
        let records = Store::open(file, Duration::ZERO).unwrap().take_records();
        let mut config = Config::lan();
        config.cluster = CLUSTER.to_owned();
        let identity = Identity::new(name, address(name)).unwrap();
        let seed = [name.as_bytes()[0]; 32];
        let wall = written.saturating_add(Duration::from_secs(elapsed_s));
        Node::restore(config, identity, seed, Instant::ORIGIN, wall, records).unwrap()
    };

    let mut nodes = ["a", "b"].map(|name| restore(name, HOUR_S / 2));
    assert_eq!(totals(&nodes[0]), [0, 40, 5, 40, 40]);
    assert_eq!(totals(&nodes[1]), [42, 42, 5, 40, 40]);
    run_for_a_minute(&mut nodes, ["a", "b"].map(address));
    for node in &nodes {
        // Without its receipt, the delete would leave the whole subtotal of `b`, which is 32.
        assert_eq!(totals(node), [2, 42, 5, 40, 40]);
    }
    assert_eq!(totals(&restore("b", 2 * HOUR_S)), [42, 42, 5, 40, 0]);
}

/// The total of each of `COUNTERS`.
fn totals(node: &Node) -> [i64; COUNTERS.len()] {
    COUNTERS.map(|(key, _)| node.count(&Key::new(key).unwrap()))
}

/// Connects two nodes in virtual time.
fn run_for_a_minute(nodes: &mut [Node; 2], addresses: [SocketAddr; 2]) {
    let mut buffer = vec![0; nodes[0].max_datagram()];
    for tick in 0..600 {
        let now = Instant::from_origin(Duration::from_millis(100) * tick);
        for (from, to) in [(0, 1), (1, 0)] {
            let [sender, receiver] = nodes.get_disjoint_mut([from, to]).unwrap();
            sender.handle_timeout(now);
            while let Some(transmit) = sender.poll_transmit(now, &mut buffer) {
                receiver.handle_datagram(now, addresses[from], transmit.payload);
            }
        }
    }
}

/// Restores a new cluster from an export, and lets the old host `b` return to it.
fn check_export(archive: &Path, export: &str) {
    let (dir, manifest) = unpack(archive);
    let (dir, program) = (dir.path(), current_agent());
    // Excluding `a` keeps `b` from sending to the recorded port.
    let admit = ["--admit-name=b", "--admit-name=c"];
    let c = start(&program, dir, "c", &[&admit[..], &["--bootstrap"]].concat());
    stdout(&program, dir, &["import", "--socket=c.sock", export]);
    let expiring = entry(&c, "ttl/long");
    assert_eq!(expiring["value"], "40");
    assert_eq!(expiring["counter"], true);
    // An import writes the remaining TTL, so the expiry moves by the time that the write waits.
    let imported = expiring["expires_ms"].as_u64().unwrap();
    let exported = manifest["long_expires_ms"].as_u64().unwrap();
    assert!(
        (exported..=exported + 1000).contains(&imported),
        "{imported}"
    );

    let args = [&admit[..], &["--seed", &c.address]].concat();
    let agents = [start(&program, dir, "b", &args), c];
    wait_until_ready(&agents);
    wait_for_equal_maps(&agents);
    // Without the receipts, what was counted before the export would count twice.
    for (key, total) in [("kept", "42"), ("reused", "5"), ("ttl/long", "40")] {
        assert_eq!(entry(&agents[1], key)["value"], total, "{export}: {key}");
    }
}
