//! State directories of agents that ran with a key and a seed, in a cluster without a name. Each
//! remembers whether its map has been synced.
//!
//! The archive holds the key file `keys`, the file `seed` with the seed's address, and a state
//! directory for each of `CASES`, named after its agent.

use std::fs;
use std::path::Path;

use serde_json::json;

use crate::agent::{Agent, eventually};
use crate::release::{current_agent, record_into, released_agent, releases, tar};

const ARCHIVE: &str = "keyed.tar.gz";

/// A restored agent contacts the recorded ports, so they are on an address that only this file uses.
const BIND: &str = "127.10.0.1:0";

struct Case {
    name: &'static str,
    is_synced: bool,
    has_data: bool,
}

/// In the last two, the contents of the map do not imply whether it has been synced.
const CASES: [Case; 3] = [
    Case {
        name: "synced",
        is_synced: true,
        has_data: true,
    },
    Case {
        name: "empty",
        is_synced: true,
        has_data: false,
    },
    Case {
        name: "unsynced",
        is_synced: false,
        has_data: true,
    },
];

fn start(program: &Path, dir: &Path, name: &str) -> Agent {
    let seed = fs::read_to_string(dir.join("seed")).unwrap();
    let args = ["--key-file=keys", "--seed", &seed, "--state", name];
    Agent::start_on(BIND, program, dir, name, &args)
}

fn write(program: &Path, dir: &Path) {
    fs::write(dir.join("keys"), "7c".repeat(32)).unwrap();
    let args = ["--key-file=keys", "--bootstrap"];
    let mut seed = Agent::start_on(BIND, program, dir, "seed", &args);
    fs::write(dir.join("seed"), &seed.address).unwrap();
    let start_synced = |name| {
        let agent = start(program, dir, name);
        eventually("the agent to be ready", || {
            (agent.control.get("/v1/status")["ready"] == true).then_some(())
        });
        agent
    };
    let put = json!({ "key": "color", "value": "blue" });

    start_synced("empty").stop();

    let mut synced = start_synced("synced");
    synced.control.post("/v1/put", &put);
    synced.stop();

    seed.kill();
    let mut unsynced = start(program, dir, "unsynced");
    unsynced.control.post("/v1/put", &put);
    unsynced.kill();
}

fn check(program: &Path, dir: &Path) {
    // The second pass reads what the first one left behind.
    for case in CASES.iter().chain(&CASES) {
        let agent = start(program, dir, case.name);
        // The seed is gone, so only the store can say that the map has been synced.
        let (status, body) = agent.control.try_request("GET /v1/map", "").unwrap();
        let expected = if case.is_synced { 200 } else { 503 };
        assert_eq!(status, expected, "{}: {body}", case.name);

        let entries = agent.control.get("/v1/map?allow_unsynced");
        let values = entries.as_array().unwrap().iter();
        let values: Vec<_> = values.map(|it| it["value"].as_str().unwrap()).collect();
        let expected = Vec::from_iter(case.has_data.then_some("blue"));
        assert_eq!(values, expected, "{}", case.name);
    }
}

#[test]
fn a_recorded_store_opens_with_its_key_and_seed_and_knows_whether_it_was_synced() {
    for release in releases().iter().filter(|it| it.is_at_least(0, 12)) {
        let dir = tempfile::tempdir().unwrap();
        tar("-xzf", &release.file(ARCHIVE), dir.path(), &[]);
        check(&current_agent(), dir.path());
    }
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn stores_with_a_key_and_a_seed_survive_an_upgrade() {
    let dir = tempfile::tempdir().unwrap();
    write(&released_agent(), dir.path());
    if let Some(into) = record_into() {
        let mut members = vec!["keys", "seed"];
        members.extend(CASES.map(|case| case.name));
        tar("-czf", &into.join(ARCHIVE), dir.path(), &members);
    }
    check(&current_agent(), dir.path());
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn stores_with_a_key_and_a_seed_survive_a_rollback() {
    let dir = tempfile::tempdir().unwrap();
    write(&current_agent(), dir.path());
    check(&released_agent(), dir.path());
}
