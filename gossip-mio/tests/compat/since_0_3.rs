//! The features that 0.3.0 added, between an agent of a release and a current one.

use std::collections::BTreeMap;
use std::fs;

use gossip_mio::gossip_core::{MAX_MAP_KEY, MAX_MAP_VALUE};
use serde_json::json;

use crate::agent::{Agent, eventually};
use crate::cluster::{Cluster, Keys, map_of, wait_until_all_are_up};
use crate::release::{current_agent, released_agent};

/// More broadcasts of 100 bytes than a member log holds.
const BROADCASTS: usize = 150;

pub(crate) fn wait_until_ready(agents: &[Agent]) {
    wait_until_all_are_up(agents);
    for agent in agents {
        eventually("the agent to be ready", || {
            (agent.control.get("/v1/status")["ready"] == true).then_some(())
        });
    }
}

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

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn either_version_adds_a_key_to_the_whole_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    let cluster = dir.file_name().unwrap().to_str().unwrap();
    let start = |program, name: &str, seed: &[&str]| {
        fs::write(dir.join(name), "0a".repeat(32)).unwrap();
        let args = [
            "--cluster",
            cluster,
            "--accept-key-changes",
            "--key-file",
            name,
        ];
        Agent::start(program, dir, name, &[&args, seed].concat())
    };
    let (released, current) = (released_agent(), current_agent());
    let old = start(&released, "old", &[]);
    let new = start(&current, "new", &["--seed", &old.address]);
    let agents = [old, new];
    wait_until_ready(&agents);

    for (agent, byte) in agents.iter().zip(["0b", "0c"]) {
        let change = json!({ "change": "add", "key": byte.repeat(32) }).to_string();
        // A step is refused if a member answers late.
        eventually("the key to be added", || {
            let answer = agent.control.try_request("POST /v1/cluster_keys", &change);
            let (status, body) = answer.unwrap();
            eprintln!("{body}");
            (status == 200).then_some(())
        });
    }
    for agent in &agents {
        let keys = fs::read_to_string(dir.join(&agent.name)).unwrap();
        assert_eq!(keys.lines().count(), 3, "{}: {keys}", agent.name);
    }
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn member_state_arrives_by_rolling_upgrade_and_can_be_rolled_back() {
    let cluster = Cluster::new(Keys::None);
    let old = cluster.start(&released_agent(), "old", None);
    let new = cluster.start(&current_agent(), "new", Some(&old));
    let agents = [old, new];
    wait_until_ready(&agents);
    let [mut old, mut new] = agents;
    let body = r#"{"operations":[{"operation":"put","key":"k","value":"v"}]}"#;
    let update = || {
        new.control
            .try_request("POST /v1/update_state", body)
            .unwrap()
    };
    assert!(
        update()
            .1
            .contains("member old does not support member state")
    );

    old.stop();
    let mut upgraded = cluster.restart(&current_agent(), &old);
    eventually("the update to be accepted", || {
        (update().0 == 200).then_some(())
    });
    eventually("the state to arrive", || {
        (upgraded.control.get("/v1/state/k")[0]["owner"]["name"] == "new").then_some(())
    });

    new.stop();
    let new = cluster.restart(&current_agent(), &new);
    new.control
        .post("/v1/put", &json!({ "key": "kept", "value": "1" }));
    for agent in [&upgraded, &new] {
        eventually("the state to be freed", || {
            (agent.control.metric("gossip_map_member_state_bytes") == 0.0).then_some(())
        });
    }
    upgraded.stop();
    let old = cluster.restart(&released_agent(), &upgraded);
    let newcomer = cluster.start(&released_agent(), "newcomer", Some(&new));
    for agent in [&old, &newcomer] {
        eventually("the map", || map_of(agent).remove("kept"));
    }
}
