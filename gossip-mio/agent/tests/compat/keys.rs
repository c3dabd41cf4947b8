//! Cluster-wide key changes between an agent of the last release and a current one.

use std::fs;

use serde_json::json;

use crate::agent::{Agent, eventually};
use crate::cluster::wait_until_ready;
use crate::release::{current_agent, released_agent};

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
