//! Cluster-wide key changes in a cluster that still has a member of a release.

use std::fs;

use serde_json::json;

use crate::agent::Agent;
use crate::release::{current_agent, released_agent};

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn a_member_of_an_older_release_prevents_a_cluster_wide_key_change() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    let key = "0a".repeat(32);
    fs::write(dir.join("keys"), &key).unwrap();
    let cluster = dir.file_name().unwrap().to_str().unwrap();
    let shared = ["--cluster", cluster, "--key-file", "keys"];
    let args = [&shared[..], &["--accept-key-changes"]].concat();
    let new = Agent::start(&current_agent(), dir, "new", &args);
    let args = [&shared[..], &["--seed", &new.address]].concat();
    let old = Agent::start(&released_agent(), dir, "old", &args);
    new.wait_for_member("old", "up");
    old.wait_for_member("new", "up");

    let body = json!({ "change": "add", "key": "0b".repeat(32) }).to_string();
    let answer = new.control.try_request("POST /v1/cluster_keys", &body);
    let (status, refusal) = answer.unwrap();
    assert_eq!(status, 409);
    assert!(refusal.contains("old (an older release"), "{refusal}");
    assert_eq!(fs::read_to_string(dir.join("keys")).unwrap(), key);
    let listed = old.control.post("/v1/keys", &json!({}));
    assert_eq!(listed["keys"][0]["used_by"].as_array().unwrap().len(), 2);
}
