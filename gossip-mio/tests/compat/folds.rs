//! A released agent beside a folded counter.

use serde_json::json;

use crate::agent::{Agent, eventually};
use crate::cluster::{Cluster, Keys};
use crate::release::{current_agent, released_agent};

/// The values of the counter, which release 0.2.0 does not add up.
fn total(agent: &Agent) -> Option<i64> {
    let (_, body) = agent.control.try_request("GET /v1/map/hits", "").ok()?;
    let values: serde_json::Value = serde_json::from_str(&body).ok()?;
    let values = values.as_array()?.iter();
    values
        .map(|it| it["value"].as_str()?.parse::<i64>().ok())
        .sum()
}

pub(crate) fn wait_for_total(agent: &Agent, expected: i64) {
    let what = format!("the total {expected} on {}", agent.name);
    eventually(&what, || (total(agent) == Some(expected)).then_some(()));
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
