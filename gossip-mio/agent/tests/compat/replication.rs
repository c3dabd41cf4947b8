//! Each kind of data crosses between an agent of the last release and a current one.

use std::collections::BTreeMap;

use gossip_mio::gossip_core::{MAX_MAP_KEY, MAX_MAP_VALUE};
use serde_json::json;

use crate::agent::{Agent, eventually};
use crate::cluster::{Cluster, Keys, map_of, wait_until_ready};
use crate::release::{current_agent, released_agent};

/// More broadcasts of 100 bytes than a member log holds.
const BROADCASTS: usize = 150;

fn large_writes_batches_counters_and_broadcasts_cross(transport: &'static str) {
    let mut cluster = Cluster::new(Keys::None);
    cluster.flags = vec!["--transport", transport];
    let old = cluster.start(&released_agent(), "old", None);
    let new = cluster.start(&current_agent(), "new", Some(&old));
    let agents = [old, new];
    wait_until_ready(&agents);

    let mut expected = BTreeMap::from([("counter".to_owned(), json!("42"))]);
    for Agent { name, control, .. } in &agents {
        let writes = [
            (format!("{name}/large"), json!("v".repeat(MAX_MAP_VALUE))),
            (format!("{name:k<MAX_MAP_KEY$}"), json!("long key")),
        ];
        let put = |(key, value): &_| json!({ "operation": "put", "key": key, "value": value });
        let operations: Vec<_> = writes.iter().map(put).collect();
        control.post("/v1/batch", &json!({ "operations": operations }));
        expected.extend(writes);
        control.post("/v1/add", &json!({ "key": "counter", "by": 21 }));
        for number in 0..BROADCASTS {
            let broadcast = json!({ "topic": name, "payload": format!("{number:0100}") });
            control.post("/v1/broadcast", &broadcast);
        }
    }

    for (reader, writer) in agents.iter().zip(agents.iter().rev()) {
        eventually("every write", || (map_of(reader) == expected).then_some(()));
        eventually("every broadcast, in order", || {
            let events = reader.events().into_iter();
            let events =
                events.filter(|it| it["event"] == "broadcast" && it["topic"] == writer.name);
            let numbers =
                events.map(|it| it["payload"].as_str().unwrap().parse::<usize>().unwrap());
            numbers.eq(0..BROADCASTS).then_some(())
        });
    }
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn large_writes_batches_counters_and_broadcasts_cross_over_udp() {
    large_writes_batches_counters_and_broadcasts_cross("udp");
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn large_writes_batches_counters_and_broadcasts_cross_over_tcp() {
    large_writes_batches_counters_and_broadcasts_cross("tcp");
}

/// Runs a test twice, so that each version is the writer once and the reader once.
fn in_both_directions(test: impl Fn(Agent, Agent)) {
    let (old, new) = (released_agent(), current_agent());
    for (first, second) in [(&old, &new), (&new, &old)] {
        let cluster = Cluster::new(Keys::None);
        let writer = cluster.start(first, "writer", None);
        let reader = cluster.start(second, "reader", Some(&writer));
        let agents = [writer, reader];
        wait_until_ready(&agents);
        let [writer, reader] = agents;
        test(writer, reader);
    }
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn member_state_crosses_and_ends_with_its_owner() {
    in_both_directions(|mut writer, reader| {
        let value = "v".repeat(5000);
        writer.control.put_member_state("k", &value);
        let state = || reader.control.get("/v1/state/k");
        eventually("the state to arrive", || {
            (state()[0]["entries"][0]["value"] == value).then_some(())
        });
        writer.stop();
        eventually("the state to end", || (state() == json!([])).then_some(()));
    });
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn both_versions_add_to_an_expiring_counter() {
    in_both_directions(|writer, reader| {
        let wait_for_total = |agent: &Agent, total: &str| {
            eventually(&format!("the total {total} on {}", agent.name), || {
                let entry = agent.control.entries("quota").pop()?;
                (entry["value"] == total).then_some(entry)
            })
        };
        let add = json!({ "key": "quota", "by": 21, "lifetime_s": 3600 });
        writer.control.post("/v1/add", &add);
        let first = wait_for_total(&reader, "21");
        reader.control.post("/v1/add", &add);
        let second = wait_for_total(&writer, "42");
        assert!(first["expires_ms"].is_u64(), "{first}");
        assert_eq!(second["expires_ms"], first["expires_ms"]);
    });
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn either_version_confirms_writes_and_a_hand_over() {
    in_both_directions(|mut writer, reader| {
        let put = |key| json!({ "key": key, "value": "v".repeat(200_000) });
        writer.control.post("/v1/put", &put("confirmed"));
        let wait = json!({ "peers": 1, "timeout_s": 30 });
        writer.control.post("/v1/wait_replicated", &wait);
        assert!(map_of(&reader).contains_key("confirmed"));

        writer.control.post("/v1/put", &put("last"));
        let left = writer.control.post("/v1/leave", &json!({ "wait_s": 30 }));
        assert_eq!(left["hand_over"], "complete");
        assert!(map_of(&reader).contains_key("last"));
        writer.wait_for_exit();
    });
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn compressed_batches_cross_and_give_equal_hashes() {
    in_both_directions(|writer, reader| {
        let mut keys = (0..).map(|n| format!("status/{n}"));
        let value = "healthy ".repeat(40);
        eventually("the writer to compress a batch", || {
            let put = |key| json!({ "operation": "put", "key": key, "value": value });
            let batch = json!({ "operations": Vec::from_iter(keys.by_ref().take(3).map(put)) });
            writer.control.post("/v1/batch", &batch);
            let saved = (writer.control).metric("gossip_compression_saved_bytes_total");
            (saved != 0.0).then_some(())
        });
        let hash = |agent: &Agent| agent.control.metric("gossip_shared_keys_hash");
        eventually("equal maps and hashes", || {
            (map_of(&reader) == map_of(&writer) && hash(&reader) == hash(&writer)).then_some(())
        });

        // Repair is not compressed, so it would hide a batch that the reader cannot decode.
        assert_no_drops(&reader, &["malformed", "unknown", "unrecognised"]);
    });
}

fn assert_no_drops(agent: &Agent, reasons: &[&str]) {
    let (_, metrics) = agent.control.try_request("GET /metrics", "").unwrap();
    for reason in reasons {
        let line = format!("gossip_datagrams_dropped_total{{reason=\"{reason}\"}} 0");
        assert!(metrics.lines().any(|it| it == line), "{reason}: {metrics}");
    }
}

/// A value that exceeds a datagram is offered, so the importer sends notices (rule D4a).
#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn large_writes_cross_between_datacenters_that_mix_releases() {
    let mut cluster = Cluster::new(Keys::None);
    let mut agents = Vec::new();
    for datacenter in ["north", "south"] {
        cluster.flags = vec!["--datacenter", datacenter];
        for (age, program) in [("old", released_agent()), ("new", current_agent())] {
            let name = format!("{datacenter}-{age}");
            agents.push(cluster.start(&program, &name, agents.first()));
        }
    }
    wait_until_ready(&agents);
    for agent in &agents {
        let put = json!({ "key": agent.name, "value": agent.name.repeat(2000) });
        agent.control.post("/v1/put", &put);
    }
    for agent in &agents {
        eventually("the writes of every agent", || {
            let map = map_of(agent);
            let has = |name: &String| map.get(name) == Some(&json!(name.repeat(2000)));
            agents.iter().all(|it| has(&it.name)).then_some(())
        });
        // A heartbeat can arrive before its sender's log, and then counts as `unrecognised`.
        assert_no_drops(agent, &["malformed", "unknown"]);
    }
}
