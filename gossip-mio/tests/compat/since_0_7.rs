//! The features that 0.7.0 added, between an agent of a release and a current one.

use serde_json::json;

use crate::agent::eventually;
use crate::cluster::{Cluster, Keys, map_of};
use crate::release::{current_agent, released_agent};
use crate::since_0_3::wait_until_ready;
use crate::since_0_6::assert_no_drops;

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
