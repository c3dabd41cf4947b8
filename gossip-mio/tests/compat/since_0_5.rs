//! The features that 0.5.0 added: folded counters, and the extensions of the store's records.

use std::path::Path;

use serde_json::json;

use crate::agent::{Agent, eventually};
use crate::folds::wait_for_total;
use crate::release::{Subject, current_agent, record_into, released_agent};
use crate::state::{prepare_rollback, tar};

const ARCHIVE: &str = "killed-folded.tar.gz";

fn add(agent: &Agent, by: i64) {
    (agent.control).post("/v1/add", &json!({ "key": "hits", "by": by }));
}

/// Leaves a store of `program` in `dir` that has a fold (rule M26), a peak size (K5a) and an
/// increment that no peer holds (M23a). Its counter totals 42.
fn write(program: &Path, peer_program: &Path, dir: &Path, cluster: &str) {
    let args = ["--cluster", cluster, "--state", "state"];
    let mut a = Agent::start(program, dir, "a", &args);
    let put = json!({ "key": "ttl", "value": "lease", "ttl_s": 3600 });
    a.control.post("/v1/put", &put);
    let args = ["--cluster", cluster, "--seed", &a.address];
    let mut b = Agent::start(peer_program, dir, "b", &args);
    for run in 1..=8 {
        add(&b, 5);
        wait_for_total(&a, 5 * run);
        b.stop();
        b = Agent::start(peer_program, dir, "b", &args);
    }
    for agent in [&a, &b] {
        eventually("only the fold, its anchor and the lease to remain", || {
            (agent.control.metric("gossip_map_writes") == 3.0).then_some(())
        });
        wait_for_total(agent, 40);
    }
    b.stop();
    a.wait_for_member("b", "left");
    add(&a, 2);
    a.kill();
}

fn check(program: &Path, dir: &Path, cluster: &str) {
    // Admitting only itself keeps the agent from sending to the recorded port.
    let args = ["--cluster", cluster, "--state=state", "--admit-name=a"];
    for total in [42, 43] {
        let mut a = Agent::start(program, dir, "a", &args);
        wait_for_total(&a, total);
        add(&a, 1);
        a.kill();
    }
}

#[test]
fn a_recorded_store_keeps_its_folded_counter() {
    let current = Subject::current();
    let archives = current.versions().zip(current.recordings(ARCHIVE));
    for (_, archive) in archives.filter(|(it, _)| !matches!(*it, "0.2.0" | "0.3.0" | "0.4.0")) {
        let dir = tempfile::tempdir().unwrap();
        tar("-xzf", &archive, dir.path(), &[]);
        check(&current.program, dir.path(), "folded");
    }
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn a_counter_that_the_release_has_folded_survives_an_upgrade() {
    let dir = tempfile::tempdir().unwrap();
    write(&released_agent(), &released_agent(), dir.path(), "folded");
    if let Some(into) = record_into() {
        tar("-czf", &into.join(ARCHIVE), dir.path(), &["state"]);
    }
    check(&current_agent(), dir.path(), "folded");
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn a_mixed_cluster_folds_a_counter_that_survives_a_rollback() {
    let (dir, cluster) = (tempfile::tempdir().unwrap(), "folded-mixed");
    write(&current_agent(), &released_agent(), dir.path(), cluster);
    prepare_rollback(dir.path());
    check(&released_agent(), dir.path(), cluster);
}
