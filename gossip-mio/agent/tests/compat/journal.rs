//! The journal of the store, which holds the latest writes of a killed agent.

use gossip_mio::Store;
use serde_json::json;

use crate::agent::Agent;
use crate::release::{current_agent, released_agent, releases, tar};

/// An agent's first commit is a checkpoint, so the later ones are only in the journal.
const PUTS_PER_RUN: usize = 5;

#[test]
fn only_a_killed_agent_of_a_release_with_a_journal_leaves_it_open() {
    for (file, is_killed) in [("closed.tar.gz", false), ("killed.tar.gz", true)] {
        for release in releases() {
            let dir = tempfile::tempdir().unwrap();
            tar("-xzf", &release.file(file), dir.path(), &[]);
            let inspection = Store::inspect(dir.path().join("state/a.redb")).unwrap();
            let expected = is_killed && release.is_at_least(0, 10);
            let version = &release.version;
            assert_eq!(inspection.has_open_journal, expected, "{version}: {file}");
        }
    }
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn either_version_recovers_the_journal_of_a_killed_agent_of_the_other() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    let cluster = dir.file_name().unwrap().to_str().unwrap();
    let args = ["--cluster", cluster, "--state=state"];
    let mut keys = Vec::new();
    let programs = [released_agent(), current_agent(), released_agent()];
    for (run, program) in programs.iter().enumerate() {
        let mut agent = Agent::start(program, dir, "a", &args);
        let entries = agent.control.entries("");
        let found: Vec<_> = entries.iter().map(|entry| entry["key"].clone()).collect();
        assert_eq!(found, keys, "run {run}");
        for index in 0..PUTS_PER_RUN {
            let key = json!(format!("{run}/{index}"));
            let put = json!({ "key": key, "value": "stored" });
            agent.control.post("/v1/put", &put);
            keys.push(key);
        }
        agent
            .control
            .post("/v1/delete", &json!({ "key": keys.remove(0) }));
        agent.kill();
    }
}
