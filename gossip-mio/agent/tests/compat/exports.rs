//! Exports written by a release are imported with all their contents.
//!
//! Each archive holds `exports/`, with the output of `gossip export` and `gossip store export`, and
//! `manifest.json`, with the time at which each key was written and the newest of its siblings.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::SystemTime;

use gossip_mio::gossip_core::{MAX_MAP_KEY, MAX_MAP_VALUE, UnixTime};
use serde_json::{Value, json};

use crate::agent::{Agent, command, eventually};
use crate::cluster::wait_until_ready;
use crate::release::{current_agent, record_into, released_agent, releases, tar};

const ARCHIVE: &str = "export.tar.gz";

/// From 0.11.0 on, every release has a recorded export. These earlier ones changed the format.
const EARLIER_FORMATS: [&str; 3] = ["0.3.0", "0.5.0", "0.6.0"];

pub(crate) const HOUR_S: u64 = 3600;
pub(crate) const CENTURY_S: u64 = 100 * 365 * 24 * HOUR_S;

/// Each counter, and what the two agents add to it.
const COUNTERS: [(&str, [i64; 2]); 4] = [
    ("counter/positive", [50, -8]),
    ("counter/negative", [-50, 8]),
    ("counter/zero", [7, -7]),
    // A floating-point number cannot hold this total.
    ("counter/large", [i64::MAX - 2, 1]),
];

/// Both agents write their name to these keys concurrently, with this TTL.
const SIBLINGS: [(&str, Option<u64>); 2] = [("siblings", None), ("siblings/ttl", Some(CENTURY_S))];

#[test]
fn a_recorded_export_is_imported_with_all_its_contents() {
    for release in releases() {
        if release.is_at_least(0, 11) || EARLIER_FORMATS.contains(&release.version.as_str()) {
            // Release 0.3.0 takes an integer with the policy `merge` for a counter.
            let extra_counters: &[&str] = match release.version.as_str() {
                "0.3.0" => &["merge/integer"],
                _ => &[],
            };
            check(&release.file(ARCHIVE), extra_counters);
        }
    }
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn an_export_that_the_release_writes_now_is_imported() {
    let scratch = tempfile::tempdir().unwrap();
    let into = record_into().unwrap_or_else(|| scratch.path().to_owned());
    let archive = into.join(ARCHIVE);
    write(&released_agent(), &archive);
    check(&archive, &[]);
}

/// The bodies of the puts to keys that have one writer.
fn puts() -> Vec<Value> {
    // The blocks differ, so that a misplaced one is noticed, but they compress well.
    let blocks = (0..MAX_MAP_VALUE / 1024).map(|n| format!("{n:01024}"));
    vec![
        json!({ "key": "text", "value": "blue" }),
        json!({ "key": "number", "value": "42" }),
        json!({ "key": "empty", "value": "" }),
        json!({ "key": "unicode/größe", "value": "日本語 🦀" }),
        json!({ "key": "escapes", "value": "\"\\\r\n\t \u{202e}\u{feff}\u{2028}" }),
        json!({ "key": "control", "value": "\u{0}\u{1b}\u{7f}" }),
        json!({ "key": "json", "value": r#"{"hex":"00"}"# }),
        json!({ "key": "binary", "value": { "hex": "00ff80fe0a" } }),
        json!({ "key": "largest", "value": blocks.collect::<Vec<_>>().concat() }),
        json!({ "key": "k".repeat(MAX_MAP_KEY), "value": "long key" }),
        json!({ "key": "ttl/long", "value": "lease", "lifetime_s": CENTURY_S }),
        json!({ "key": "ttl/short", "value": "lease", "lifetime_s": HOUR_S }),
        json!({ "key": "siblings/none", "value": "alone", "policy": "keep_siblings" }),
        json!({ "key": "merge/element", "value": "", "policy": "merge" }),
        json!({ "key": "merge/integer", "value": "5", "policy": "merge" }),
        json!({ "key": "merge/padded", "value": "007", "policy": "merge" }),
        json!({ "key": "merge/ttl", "value": "5", "policy": "merge", "lifetime_s": CENTURY_S }),
    ]
}

fn sibling_put(key: &str, value: &str, ttl: Option<u64>) -> Value {
    json!({ "key": key, "value": value, "policy": "keep_siblings", "lifetime_s": ttl })
}

/// Has `program` export a map with every kind of entry, and packs the result.
fn write(program: &Path, archive: &Path) {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let cluster = dir.file_name().unwrap().to_str().unwrap();
    let args = ["--cluster", cluster, "--state=state"];
    let mut agents = ["a", "b"].map(|name| Agent::start(program, dir, name, &args));
    let [a, b] = &agents;

    // Two writes are concurrent only while the agents have not met.
    for (index, agent) in agents.iter().enumerate() {
        for (key, ttl) in SIBLINGS {
            let put = sibling_put(key, &agent.name, ttl);
            agent.control.post("/v1/put", &put);
        }
        for (key, amounts) in COUNTERS {
            let add = json!({ "key": key, "by": amounts[index] });
            agent.control.post("/v1/add", &add);
        }
    }
    let seeds = json!({ "seeds": [a.address] });
    b.control.post("/v1/seeds", &seeds);
    wait_until_ready(&agents);
    for put in puts() {
        a.control.post("/v1/put", &put);
    }
    eventually("the replicas to converge", || {
        let hashes = [a, b].map(|agent| agent.control.metric("gossip_map_hash"));
        (hashes[0] == hashes[1]).then_some(())
    });
    let put = json!({ "key": "deleted", "value": "gone" });
    a.control.post("/v1/put", &put);
    a.control.post("/v1/delete", &json!({ "key": "deleted" }));

    let mut manifest = json!({});
    for (key, entry) in entries(a) {
        manifest["written_ms"][&key] = entry["written_ms"].clone();
        if SIBLINGS.iter().any(|(it, _)| *it == key) {
            manifest["newest_sibling"][&key] = entry["value"].clone();
        }
    }
    fs::write(dir.join("manifest.json"), manifest.to_string()).unwrap();
    fs::create_dir(dir.join("exports")).unwrap();
    let export = stdout(program, dir, &["export", "--socket=a.sock"]);
    fs::write(dir.join("exports/agent.jsonl"), export).unwrap();
    agents[0].stop();
    let export = stdout(program, dir, &["store", "export", "state/a.redb"]);
    fs::write(dir.join("exports/store.jsonl"), export).unwrap();
    tar("-czf", archive, dir, &["manifest.json", "exports"]);
}

#[track_caller]
pub(crate) fn stdout(program: &Path, dir: &Path, args: &[&str]) -> Vec<u8> {
    let output = command(program, dir).args(args).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args:?}: {error}");
    output.stdout
}

fn entries(agent: &Agent) -> BTreeMap<String, Value> {
    let entries = agent.control.entries("").into_iter();
    entries
        .map(|entry| (entry["key"].as_str().unwrap().to_owned(), entry))
        .collect()
}

fn check(archive: &Path, extra_counters: &[&str]) {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    tar("-xzf", archive, dir, &[]);
    let manifest = fs::read(dir.join("manifest.json")).unwrap();
    let manifest: Value = serde_json::from_slice(&manifest).unwrap();
    assert!(dir.join("exports/agent.jsonl").exists());
    for export in fs::read_dir(dir.join("exports")).unwrap() {
        let export = export.unwrap().path();
        eprintln!("importing {} of {}", export.display(), archive.display());
        check_import(&export, &manifest, extra_counters);
    }
}

/// Imports a file into an empty agent, and compares its map with what `write` has written.
fn check_import(export: &Path, manifest: &Value, extra_counters: &[&str]) {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let cluster = dir.file_name().unwrap().to_str().unwrap();
    let agents = [Agent::start(
        &current_agent(),
        dir,
        "c",
        &["--cluster", cluster],
    )];
    wait_until_ready(&agents);
    let args = [
        "import",
        "--json",
        "--socket=c.sock",
        export.to_str().unwrap(),
    ];
    let report: Value = serde_json::from_slice(&stdout(&current_agent(), dir, &args)).unwrap();
    let mut imported = entries(&agents[0]);
    assert_eq!(report["written"], imported.len());
    assert_eq!(report["siblings_skipped"], 0);
    for (key, _) in SIBLINGS {
        let siblings = agents[0].control.get(&format!("/v1/map/{key}"));
        let values = siblings
            .as_array()
            .unwrap()
            .iter()
            .map(|it| it["value"].as_str().unwrap());
        let mut values: Vec<_> = values.collect();
        values.sort_unstable();
        assert_eq!(values, ["a", "b"], "{key}");
    }

    for (key, amounts) in COUNTERS {
        let entry = imported.remove(key).expect(key);
        assert_eq!(entry["value"], (amounts[0] + amounts[1]).to_string());
        assert_eq!(entry["counter"], true, "{key}");
        assert_eq!(entry["expires_ms"], Value::Null, "{key}");
    }

    let newest = SIBLINGS.map(|(key, ttl)| {
        let value = manifest["newest_sibling"][key].as_str().unwrap();
        sibling_put(key, value, ttl)
    });
    let now_ms = UnixTime::from(SystemTime::now()).as_millis();
    let mut expired = 0;
    for put in puts().into_iter().chain(newest) {
        let key = put["key"].as_str().unwrap();
        let written_ms = manifest["written_ms"][key].as_u64().unwrap();
        let expires_ms = put["lifetime_s"]
            .as_u64()
            .map(|ttl| written_ms + ttl * 1000);
        if expires_ms.is_some_and(|at| at < now_ms) {
            expired += 1;
            continue;
        }
        let entry = imported.remove(key).expect(key);
        assert!(entry["value"] == put["value"], "the value of {key}");
        let policy = put["policy"].as_str().unwrap_or("last_write_wins");
        assert_eq!(entry["policy"], policy, "{key}");
        assert_eq!(entry["expires_ms"].as_u64(), expires_ms, "{key}");
        assert_eq!(entry["counter"], extra_counters.contains(&key), "{key}");
    }
    assert_eq!(report["expired"], expired);
    assert!(imported.is_empty(), "unexpected: {:?}", imported.keys());
}
