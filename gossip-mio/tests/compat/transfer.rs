//! Imports into a cluster that still has a member of a release.

use serde_json::json;

use crate::agent::{Agent, eventually};
use crate::release::{current_agent, released_agent};

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn an_import_needs_an_upgrade_only_for_large_writes() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    let cluster = ["--cluster", dir.file_name().unwrap().to_str().unwrap()];
    let new = Agent::start(&current_agent(), dir, "new", &cluster);
    let args = [&cluster[..], &["--seed", &new.address]].concat();
    let old = Agent::start(&released_agent(), dir, "old", &args);
    new.wait_for_member("old", "up");

    assert_eq!(new.control.get("/v1/status")["outdated"][0]["name"], "old");
    assert_eq!(new.control.member("new")["lacks"], json!([]));
    let lacks = new.control.member("old")["lacks"].take();
    assert!(lacks.as_array().unwrap().contains(&"large_writes".into()));

    let small = "{\"key\":\"a\",\"value\":\"v\"}\n{\"key\":\"b\",\"counter\":3}\n";
    let large = json!({ "key": "c", "value": "v".repeat(1025) });
    let import = |body: &str| new.control.try_request("POST /v1/import", body).unwrap();
    let (status, refusal) = import(&format!("{small}{large}"));
    assert_eq!(status, 409);
    assert!(refusal.contains("line 3, member old"), "{refusal}");
    assert!(new.control.entries("").is_empty());

    assert_eq!(import(small).0, 200);
    eventually("the imported keys on the old agent", || {
        (old.control.entries("").len() == 2).then_some(())
    });
}
