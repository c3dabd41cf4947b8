//! Folded counters, in stores and between an agent of the last release and a current one.

use std::path::Path;

use serde_json::json;

use crate::agent::{Agent, eventually};
use crate::cluster::{Cluster, Keys};
use crate::release::{current_agent, record_into, released_agent, releases, tar};

const ARCHIVE: &str = "killed-folded.tar.gz";

fn total(agent: &Agent) -> Option<i64> {
    let (_, body) = agent.control.try_request("GET /v1/map/hits", "").ok()?;
    let values: serde_json::Value = serde_json::from_str(&body).ok()?;
    let values = values.as_array()?.iter();
    values
        .map(|it| it["value"].as_str()?.parse::<i64>().ok())
        .sum()
}

fn wait_for_total(agent: &Agent, expected: i64) {
    let what = format!("the total {expected} on {}", agent.name);
    eventually(&what, || (total(agent) == Some(expected)).then_some(()));
}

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
    for release in releases().iter().filter(|it| it.is_at_least(0, 5)) {
        let dir = tempfile::tempdir().unwrap();
        tar("-xzf", &release.file(ARCHIVE), dir.path(), &[]);
        check(&current_agent(), dir.path(), "folded");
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
    check(&released_agent(), dir.path(), cluster);
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn a_released_agent_reads_a_folded_counter_from_a_store_and_from_a_peer() {
    let cluster = Cluster::new(Keys::None);
    let seed = cluster.start(&current_agent(), "seed", None);
    let mut writer = cluster.start(&current_agent(), "writer", Some(&seed));
    for run in 1..=8 {
        (writer.control).post("/v1/add", &json!({ "key": "hits", "by": 5 }));
        wait_for_total(&seed, 5 * run);
        writer.stop();
        writer = cluster.restart(&current_agent(), &writer);
    }
    eventually("only the fold and its anchor to remain", || {
        (writer.control.metric("gossip_map_writes") == 2.0).then_some(())
    });

    let joined = cluster.start(&released_agent(), "joined", Some(&seed));
    wait_for_total(&joined, 40);
    writer.stop();
    drop((seed, joined));
    let rolled_back = cluster.restart(&released_agent(), &writer);
    wait_for_total(&rolled_back, 40);
    let upgraded = cluster.start(&current_agent(), "upgraded", Some(&rolled_back));
    wait_for_total(&upgraded, 40);
}
